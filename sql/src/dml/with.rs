//! Statements of several parts: those with INSERT, UPDATE or DELETE inside WITH.
//!
//! The parts run one after the other, and later ones read the results of earlier ones from memory. A
//! WITH query that several parts read becomes a part too, so that it is evaluated once. As in
//! PostgreSQL, no part's query sees the changes of another part, and no row is changed twice.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::datatypes::Schema;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::datasource::MemTable;
use datafusion::sql::sqlparser::ast::{self, SetExpr, Statement};
use meridian_sql_parser::fold;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::walk::visit_relations;
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};

use super::returning::{Returned, Returning};
use super::writer::Written;
use super::{Dml, Verb, Work, source_query};
use crate::error_mapping::{QueryError, sql_error};
use crate::plan::{Inference, Parameters, Scope, result_columns, template};
use crate::query::{Locking, Reading};

/// The schema in which the results are found. No user can name it.
const SCHEMA: &str = "\u{1}with";

/// Whether a query is a write that has RETURNING; `None` if it is no write.
fn returns(query: &ast::Query) -> Option<bool> {
    match query.body.as_ref() {
        SetExpr::Insert(Statement::Insert(own)) => Some(own.returning.is_some()),
        SetExpr::Update(Statement::Update(own)) => Some(own.returning.is_some()),
        SetExpr::Delete(Statement::Delete(own)) => Some(own.returning.is_some()),
        _ => None,
    }
}

pub(super) fn has_writes(with: &ast::With) -> bool {
    with.cte_tables.iter().any(|own| returns(&own.query).is_some())
}

pub(super) fn has_parts(statement: &Dml<'_>) -> bool {
    let is_shared = |own| readers(statement, own) > 1;
    let reads_again = |it: Returning<'_>| it.items.iter().any(has_subquery);
    statement.with.is_some_and(|with| {
        has_writes(with)
            || statement.returning().ok().flatten().is_some_and(reads_again)
                && with.cte_tables.iter().any(is_shared)
    })
}

/// How often a piece of syntax names a WITH query.
fn mentions(syntax: &impl ast::Visit, query: &ast::Cte) -> usize {
    let (wanted, mut count) = (fold(&query.alias.name), 0);
    let _: ControlFlow<()> = visit_relations(syntax, |name| {
        count += usize::from(
            matches!(&name.0[..], [only] if only.as_ident().map(fold).as_ref() == Some(&wanted)),
        );
        ControlFlow::Continue(())
    });
    count
}

/// An upper bound for the number of separately planned queries that read a WITH query.
fn readers(statement: &Dml<'_>, query: &ast::Cte) -> usize {
    let others = statement.with.iter().flat_map(|with| &with.cte_tables);
    let others = others.filter(|other| !std::ptr::eq(*other, query));
    let in_main = match statement.write {
        Verb::Insert(insert) => mentions(insert, query),
        Verb::Update(update) => mentions(update, query),
        Verb::Delete(delete) => mentions(delete, query),
        Verb::Select(select) => (mentions(&select.body, query)
            + mentions(&select.order_by, query)
            + mentions(&select.limit_clause, query))
        .min(1),
        Verb::Copy(..) | Verb::Truncate(_) => 0,
    };
    in_main + others.map(|other| mentions(&other.query, query)).sum::<usize>()
}

/// A WITH query that runs on its own.
struct Part {
    name: String,
    /// With the WITH queries that it can see.
    statement: Statement,
    is_read: bool,
}

impl Part {
    fn dml(&self) -> Result<Dml<'_>, SqlError> {
        match (Dml::of(&self.statement), &self.statement) {
            (Some(write), _) => Ok(write),
            (None, Statement::Query(query)) => {
                Ok(Dml { with: query.with.as_ref(), write: Verb::Select(query), text: None })
            }
            _ => Err(SqlError::internal("a WITH query is no query")),
        }
    }
}

fn all_of(name: Vec<ast::Ident>) -> ast::Query {
    let all = ast::SelectItem::Wildcard(ast::WildcardAdditionalOptions::default());
    source_query::select(None, vec![all], vec![source_query::from(&name.into(), None)], None)
}

/// The parts of a statement, and the WITH that is left for its main part. Queries that only read
/// become parts if `shares`.
fn split(statement: &Dml<'_>, shares: bool) -> Result<(Vec<Part>, Option<ast::With>), SqlError> {
    let with = statement.with.ok_or_else(|| SqlError::internal("no WITH"))?;
    let (mut visible, mut parts) =
        (ast::With { cte_tables: Vec::new(), ..with.clone() }, Vec::new());
    let unless_empty = |with: ast::With| Some(with).filter(|own| !own.cte_tables.is_empty());
    for (place, own) in with.cte_tables.iter().enumerate() {
        let (name, readers) = (fold(&own.alias.name), readers(statement, own));
        if with.cte_tables[..place].iter().any(|other| fold(&other.alias.name) == name) {
            let message = format!("WITH query name \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, message));
        }
        let (mut around, returns) = (visible.clone(), returns(&own.query));
        let mut query = match returns {
            Some(_) => ast::Query::clone(&own.query),
            None if shares && readers > 1 => {
                around.cte_tables.push(own.clone());
                all_of(vec![own.alias.name.clone()])
            }
            None => {
                visible.cte_tables.push(own.clone());
                continue;
            }
        };
        if query.with.as_ref().is_some_and(has_writes) {
            let message =
                "WITH clause containing a data-modifying statement must be at the top level";
            return Err(SqlError::unsupported(message));
        }
        around.recursive |= query.with.as_ref().is_some_and(|inner| inner.recursive);
        around.cte_tables.extend(query.with.take().into_iter().flat_map(|inner| inner.cte_tables));
        query.with = unless_empty(around);
        if returns != Some(false) && readers > 0 {
            let result = all_of([SCHEMA, &name].map(|it| ast::Ident::with_quote('"', it)).to_vec());
            visible.cte_tables.push(ast::Cte { query: Box::new(result), ..own.clone() });
        }
        parts.push(Part {
            name,
            statement: Statement::Query(Box::new(query)),
            is_read: readers > 0,
        });
    }
    Ok((parts, unless_empty(visible)))
}

/// A scope in which the later parts find the result of a part.
fn with_result(
    scope: &Scope,
    name: &str,
    Returned { columns, batches }: Returned,
) -> Result<Scope, SqlError> {
    let field = |(place, column): (usize, &ColumnDescription)| {
        let stored = batches.first().map_or_else(
            || column.pg_type.arrow_type(),
            |batch| batch.column(place).data_type().clone(),
        );
        column.pg_type.field(&column.name, true).with_data_type(stored)
    };
    let schema = Arc::new(Schema::new(columns.iter().enumerate().map(field).collect::<Vec<_>>()));
    let typed =
        |batch: RecordBatch| RecordBatch::try_new(Arc::clone(&schema), batch.columns().to_vec());
    let batches = batches.into_iter().map(typed).collect::<Result<_, _>>();
    let batches = batches.map_err(|error| sql_error(&error.into()))?;
    let rows = MemTable::try_new(schema, vec![batches]).map_err(|error| sql_error(&error))?;
    Ok(scope.placing((SCHEMA, name), Arc::new(rows)))
}

/// The types of a statement's parameters, and what it returns.
pub(super) fn describe(
    scope: &Scope,
    statement: &Dml<'_>,
    inference: &mut Inference,
) -> Result<Option<Arc<[ColumnDescription]>>, SqlError> {
    let ((parts, with), mut scope) = (split(statement, false)?, scope.clone());
    for part in parts {
        if let Some(columns) = part.dml()?.describe(&scope, inference)? {
            scope = with_result(&scope, &part.name, Returned { columns, batches: Vec::new() })?;
        }
    }
    Dml { with: with.as_ref(), ..*statement }.describe(&scope, inference)
}

pub(super) async fn run(
    work: &Work<'_>,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<Written, QueryError> {
    let ((parts, with), mut scope) = (split(statement, true)?, work.scope.clone());
    let main = Dml { with: with.as_ref(), text: None, ..*statement };
    let writes = parts.iter().map(Part::dml).chain([Ok(main)]).collect::<Result<Vec<_>, _>>()?;
    let table = |write: &Dml<'_>| (!write.is_select()).then(|| Ok(write.table(&scope)?.id));
    let tables = writes.iter().map(|it| table(it).transpose());
    let tables = tables.collect::<Result<Vec<_>, SqlError>>()?;
    // PostgreSQL runs a part that nothing reads after all others. That matters only if two parts
    // can meet in one row; otherwise the written order lets an interleaved parent come first.
    let is_late = |place: usize| {
        let is_rival = |other: usize| {
            other != place
                && tables[other].is_some_and(|table| Some(table) == tables[place])
                && !(writes[other].only_adds() && writes[place].only_adds())
        };
        parts.get(place).is_some_and(|part| !part.is_read) && (0..writes.len()).any(is_rival)
    };
    let (late, early): (Vec<_>, Vec<_>) = (0..writes.len()).partition(|place| is_late(*place));
    let mut result = None;
    for place in early.into_iter().chain(late.into_iter().rev()) {
        let written = Work { scope: &scope, ..*work }.write(&writes[place], parameters).await?;
        match (parts.get(place), written) {
            (None, written) => result = Some(written),
            (Some(part), Written { returned: Some(rows), .. }) => {
                scope = with_result(&scope, &part.name, rows)?;
            }
            (Some(_), _) => {}
        }
    }
    Ok(result.ok_or_else(|| SqlError::internal("the main part did not run"))?)
}

/// Runs a part that only reads.
pub(super) async fn select(
    work: &Work<'_>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Written, QueryError> {
    let execution = work.execution;
    let locking = Locking::in_writer(work.scope, query, execution.wait)?;
    let scope = locking.scope(work.scope.clone());
    let plan = template::plan(&scope, None, &locking.query, parameters)?;
    let under = locking.under(execution, &scope, parameters, work.txn).await?;
    let reading = Reading::start(execution, &scope, &plan, under).await?;
    let batches = reading.up_to(execution.max_query_memory).all().await?;
    Ok(Written { count: 0, returned: Some(Returned { columns: result_columns(&plan), batches }) })
}
