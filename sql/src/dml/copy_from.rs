//! Inserts the rows of COPY FROM.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, BooleanArray};

use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::TableInfo;
use meridian_sql_catalog::codec::{self, display, whole_table};
use meridian_sql_parser::fold;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_types::{PgType, SqlError, SqlState, binary, text};

use super::changes::part;
use super::run::{block_txn, run_alone, run_in};
use super::target::{self, Target};
use super::values::{Defaults, Evaluator};
use super::writer::{Writer, Written};
use super::{Dml, Verb, Work, reading_plan, rows, source_query};
use crate::context::StatementContext;
use crate::copy::{Copied, Field as Given, Record};
use crate::error_mapping::{QueryError, sql_error, txn_error};
use crate::plan::compiled::stored::generate;
use crate::plan::{Parameters, Scope};
use crate::tablets::Transaction;

fn no_parameters() -> Parameters {
    Parameters::default()
}

/// The table that a COPY fills, and the names of the columns that come; the condition makes sense.
pub(crate) fn copied_columns(
    scope: &Scope,
    table: &ast::ObjectName,
    columns: &[ast::Ident],
    filter: Option<&ast::Expr>,
) -> Result<(Arc<TableInfo>, Vec<String>), SqlError> {
    let reference =
        object_name_to_table_reference(table.clone(), true).map_err(|e| sql_error(&e))?;
    if scope.view_named(&reference).is_some() {
        let message = format!("cannot copy to view \"{}\"", reference.table());
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .hint("To enable copying to a view, provide an INSTEAD OF INSERT trigger."));
    }
    let table = target::table(scope, table)?;
    scope.require_usage(&table.schema)?;
    scope.require(table.id, "a")?;
    let positions = target::copied(&scope.snapshot, &table, columns)?;
    if let Some(filter) = filter {
        condition(scope, &table, filter, &[])?;
    }
    let names = positions.into_iter().map(|position| table.columns[position].name.clone());
    let names = names.collect();
    Ok((table, names))
}

/// A table's name and all of its columns.
type Columns = (String, Vec<String>);

/// The columns of a table that is read, if it is known, and the names of those that are copied.
pub(crate) fn readable_columns(
    scope: &Scope,
    table: &ast::ObjectName,
    columns: &[ast::Ident],
) -> Result<(Option<Columns>, Vec<String>), SqlError> {
    let reference =
        object_name_to_table_reference(table.clone(), true).map_err(|e| sql_error(&e))?;
    let mut names: Vec<String> = Vec::new();
    for name in columns.iter().map(fold) {
        if names.contains(&name) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        names.push(name);
    }
    // Planning the statement will report the error.
    let Ok(provider) = scope.resolve(&reference) else { return Ok((None, names)) };
    let schema = provider.schema();
    let all: Vec<String> = schema.fields().iter().map(|field| field.name().clone()).collect();
    if let Some(table) = scope.table_named(&reference).filter(|_| names.is_empty()) {
        names.extend(
            target::copied(&scope.snapshot, &table, &[])?
                .into_iter()
                .map(|at| table.columns[at].name.clone()),
        );
    } else if names.is_empty() {
        names.clone_from(&all);
    }
    Ok((Some((reference.table().to_owned(), all)), names))
}

/// Keeps others out of a table of which very many rows are added: one lock in place of theirs.
pub(crate) async fn lock_copied(
    context: &StatementContext,
    copied: &Copied,
) -> Result<(), SqlError> {
    let table = target::table(&context.scope(), &copied.table)?;
    let Some(txn) = context.block_txn() else { return Ok(()) };
    let locked = txn.lock(&whole_table(&table), context.lock_wait()).await;
    locked.map_err(|error| txn_error(&error))
}

fn adding<'a>(copied: &'a Copied, rows: &'a [Record]) -> Dml<'a> {
    Dml { with: None, write: Verb::Copy(copied, rows), text: None }
}

/// Adds rows that a client copies, in the session's transaction or in one of their own; how many there are.
pub(crate) async fn copy(
    context: &mut StatementContext,
    copied: &Copied,
    alone: bool,
) -> Result<u64, SqlError> {
    let (copy, none) = (adding(copied, &copied.rows), no_parameters());
    if !alone {
        let txn = block_txn(context)?;
        return match run_in(context, &txn, &copy, &none).await {
            Ok(written) => Ok(written.count),
            Err(error) => Err(first_wrong(context, &txn, copied, error).await),
        };
    }
    let written = loop {
        let attempt = context.begin_attempt();
        let written = match run_alone(context, &copy, &none).await {
            Err(error) => Err(context.confirm_error(error).await),
            written => written,
        };
        if written.is_ok() || !context.replan(attempt) {
            break written;
        }
    };
    match written {
        Ok(written) => Ok(written.count),
        Err(error) => {
            let txn = context.begin_alone(None);
            let error = first_wrong(context, &txn, copied, error).await;
            txn.roll_back();
            context.leave_own_block();
            Err(error)
        }
    }
}

/// What is wrong with the first row that can't be added, after all together have failed with that error.
async fn first_wrong(
    context: &mut StatementContext,
    txn: &Arc<dyn Transaction>,
    copied: &Copied,
    error: SqlError,
) -> SqlError {
    let for_a_row = |error: &SqlError| {
        ["0A", "22", "23"].iter().any(|class| error.sqlstate.code().starts_with(class))
    };
    let (mut rest, mut size) = (copied.rows.as_slice(), copied.rows.len());
    if !for_a_row(&error) {
        return error;
    }
    while !rest.is_empty() {
        let (rows, behind) = rest.split_at(size.clamp(1, rest.len()));
        match run_in(context, txn, &adding(copied, rows), &no_parameters()).await {
            Ok(_) => rest = behind,
            Err(error) if rows.len() == 1 => return copied.blame(&rows[0], error),
            Err(error) if !for_a_row(&error) => return error,
            Err(_) => size = rows.len() / 2,
        }
    }
    error
}

/// Inserts some of the rows of a COPY.
pub(super) async fn run(
    work: &Work<'_>,
    statement: &Dml<'_>,
    copied: &Copied,
    given: &[Record],
) -> Result<Written, QueryError> {
    let scope = work.scope;
    let table = target::table(scope, &copied.table)?;
    let targets = target::copied(&scope.snapshot, &table, &copied.columns)?;
    let malformed = |message| SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message);
    if let Some(row) = given.iter().find(|row| row.fields.len() > targets.len()) {
        let message = "extra data after last expected column".to_owned();
        return Err(copied.blame(row, malformed(message)).into());
    }
    let parameters = no_parameters();
    let columns = {
        let column = |position: usize, source: usize| {
            let pg_type = table.columns[position].pg_type;
            let null = ScalarValue::try_from(&pg_type.arrow_type()).map_err(|e| sql_error(&e))?;
            let value = |row: &Record| {
                let value = match row.fields.get(source) {
                    Some(Given::Text(value)) => text::parse_stored(pg_type, value, &scope.format),
                    Some(Given::Binary(value)) => match binary::decode(pg_type, value) {
                        // A number has its scale with it, as a text has.
                        Ok(value) if pg_type == PgType::UnboundedNumeric || pg_type.is_array() => {
                            text::parse_stored(pg_type, &display(&value, pg_type), &scope.format)
                        }
                        value => value,
                    },
                    Some(Given::Null) => return Ok(null.clone()),
                    None => {
                        let column = &copied.names[source];
                        let message = format!("missing data for column \"{column}\"");
                        return Err(copied.blame(row, malformed(message)));
                    }
                };
                value.map_err(|error| error.context(copied.place(row, source)))
            };
            let values: Result<Vec<_>, _> = given.iter().map(value).collect();
            ScalarValue::iter_to_array(values?).map_err(|e| sql_error(&e))
        };
        let evaluator = Evaluator::new(scope, &parameters, &work.execution.routines);
        let (defaults, mut columns) = (Defaults::new(&evaluator, &table), Vec::new());
        for position in 0..table.columns.len() {
            columns.push(match targets.iter().position(|&target| target == position) {
                Some(source) => column(position, source)?,
                None => defaults.array(&table, position, given.len()).await?,
            });
        }
        columns
    };
    let mut columns = match &copied.filter {
        Some(filter) => part(&columns, &wanted(work, &table, filter, &columns).await?)?,
        None => columns,
    };
    generate(scope, &table, &mut columns)?;
    let target = Target::itself(&table);
    let mut writer = Writer::new(work, statement, &target, &parameters)?;
    work.stored(&table)?.add(&columns, &mut writer.changes)?;
    writer.add(columns).await?;
    writer.finish().await
}

/// For which of these rows the condition is true.
async fn wanted(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    filter: &ast::Expr,
    columns: &[ArrayRef],
) -> Result<BooleanArray, QueryError> {
    let (scope, plan) = condition(work.scope, table, filter, columns)?;
    let mut wanted = Vec::new();
    for batch in work.read(&scope, &plan, table).await? {
        let met = batch.column(0).as_any().downcast_ref::<BooleanArray>();
        let is_met = |row| Some(met.is_some_and(|met| met.is_valid(row) && met.value(row)));
        wanted.extend((0..batch.num_rows()).map(is_met));
    }
    Ok(BooleanArray::from(wanted))
}

/// The same scope, in which a table has these rows. Any column may be NULL: that is looked at later.
fn as_they_came(
    scope: &Scope,
    table: &Arc<TableInfo>,
    columns: &[ArrayRef],
) -> Result<Scope, SqlError> {
    let schema = codec::nullable_schema(table);
    let mut batches = Vec::new();
    if let Some(first) = columns.first() {
        let options = RecordBatchOptions::new().with_row_count(Some(first.len()));
        let shown = columns[..table.shown()].to_vec();
        let batch = RecordBatch::try_new_with_options(Arc::clone(&schema), shown, &options);
        batches.push(batch.map_err(|error| sql_error(&error.into()))?);
    }
    rows::replace(scope, table, schema, batches)
}

/// The plan that finds out for which of these rows the condition of a COPY is true, and where it is planned.
fn condition(
    scope: &Scope,
    table: &Arc<TableInfo>,
    filter: &ast::Expr,
    columns: &[ArrayRef],
) -> Result<(Scope, LogicalPlan), SqlError> {
    if has_subquery(filter) {
        return Err(SqlError::unsupported("cannot use subquery in COPY FROM WHERE condition"));
    }
    let query = source_query::of_rows(table, vec![filter.clone()]);
    let scope = as_they_came(scope, table, columns)?;
    let plan = reading_plan(&scope, &query, &no_parameters())?;
    for (what, state, found) in [
        ("aggregate", SqlState::GROUPING_ERROR, {
            plan.exists(|plan| Ok(matches!(plan, LogicalPlan::Aggregate(_))))
        }),
        ("window", SqlState::WINDOWING_ERROR, {
            plan.exists(|plan| Ok(matches!(plan, LogicalPlan::Window(_))))
        }),
    ] {
        if found.unwrap_or(true) {
            let message = format!("{what} functions are not allowed in COPY FROM WHERE conditions");
            return Err(SqlError::new(state, message));
        }
    }
    match PgType::of_field(plan.schema().field(0)) {
        PgType::Bool | PgType::Unknown => Ok((scope, plan)),
        other => {
            let message = format!("argument of WHERE must be type boolean, not type {other}");
            Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message))
        }
    }
}
