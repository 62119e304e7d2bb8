//! DML: INSERT, UPDATE and DELETE. DataFusion runs a source query, and this module turns its rows
//! into mutations.
//!
//! A statement runs in the session's transaction, or in its own. Its source query reads under
//! locks, with update locks on the target table. For interleaved tables it also reads the parent
//! and child rows ([`interleave`]). The mutations reach the transaction together at the end, so a
//! failed statement has changed nothing.
//!
//! In a block, an insert checks at once that its key is new. An autocommit statement leaves that to
//! the commit, which saves a round trip.

mod changes;
mod checks;
mod conflict;
mod copy_from;
mod deferred;
mod foreign_keys;
mod insert;
mod interleave;
mod leader;
mod privileges;
mod returning;
mod rows;
mod source_query;
mod target;
mod update;
mod values;
mod violations;

pub(crate) use copy_from::{copied_columns, copy, lock_copied, readable_columns};
pub(crate) use deferred::check_deferred;
pub(crate) use leader::only_leader;
pub(crate) use values::next_of;

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::sql::sqlparser::ast;
use futures::StreamExt;
use meridian_sql_catalog::{ColumnInfo, TableInfo};
use meridian_sql_parser::{parse_expression, parse_one};
use meridian_sql_types::{ColumnDescription, PgType, SqlError, SqlState, assign};
use meridian_txn::{Mode, Mutation, TxnError};

use self::changes::{Changes, Stored};
use self::returning::{Joined, Returned, Returning};
use self::target::Target;
use self::violations::{duplicate, too_large};
use crate::context::StatementContext;
use crate::copy::{Copied, Record};
use crate::error_mapping::{QueryError, Staleness, depends_on_rows, sql_error, txn_error};
use crate::exec::scan::{Modes, Under};
use crate::outcome::Outcome;
use crate::plan::analyze::coerce_expression;
use crate::plan::compiled::CompiledQuery;
use crate::plan::{Inference, Parameters, Scope, result_columns, template};
use crate::query::Reading;
use crate::rewrite;
use crate::tablets::Transaction;
use crate::tablets::backoff::Backoff;

/// How often a statement of a block is planned again because its tablets had gone.
const PLANS: u32 = 4;
/// How many keys are looked up with one request.
const LOOKUPS: usize = 1_000;

/// A statement that writes, and the WITH in front of it.
#[derive(Clone, Copy)]
pub(crate) struct Dml<'a> {
    with: Option<&'a ast::With>,
    write: Verb<'a>,
    /// The statement's text, under which its compiled parts are cached.
    text: Option<&'a Arc<str>>,
}

#[derive(Clone, Copy)]
enum Verb<'a> {
    Insert(&'a ast::Insert),
    Update(&'a ast::Update),
    Delete(&'a ast::Delete),
    Copy(&'a Copied, &'a [Record]),
    /// All rows go, and all that have anything to do with them.
    Truncate(&'a ast::Delete),
}

/// What a statement is about to write.
struct Write {
    target: Target,
    changes: Changes,
    /// Rows, as the command tag counts them.
    count: u64,
    /// As RETURNING sees them, if there is one, with what they were joined with behind them.
    rows: Vec<Vec<ArrayRef>>,
    joined: Joined,
}

/// What a statement has come to.
struct Written {
    count: u64,
    returned: Option<Returned>,
}

/// The transaction that a statement runs in.
struct Work<'w> {
    context: &'w StatementContext,
    scope: &'w Scope,
    txn: &'w Arc<dyn Transaction>,
    /// The statement's text, if its parts may be compiled.
    text: Option<&'w Arc<str>>,
}

impl Work<'_> {
    /// How the reading part reads, with the locks that writing to a table needs.
    fn under(&self, table: &TableInfo) -> Under {
        let mut modes = Modes::default();
        modes.set(table.id, Mode::Update);
        Under::new(self.txn, modes, self.context.lock_wait())
    }

    /// The same for the source query, which does not see what other parts of its statement have written.
    fn source_under(&self, table: &TableInfo) -> Under {
        let mut under = self.under(table);
        if let Some(with_queries) = &self.context.with_queries {
            under.own = with_queries.before.clone();
        }
        under
    }

    /// Runs the source query of an UPDATE or DELETE of a table. The query is built only if it has to
    /// be planned.
    async fn read_source(
        &self,
        (scope, table): (&Scope, &TableInfo),
        parameters: &Parameters,
        query: impl Fn() -> Result<ast::Query, SqlError>,
    ) -> Result<(Reading, Arc<[ColumnDescription]>), QueryError> {
        let (context, limit) = (self.context, self.context.max_transaction_size());
        let with_text = || query().map(|query| (query.clone(), query.to_string().into()));
        if let Some(text) = self.text
            && let Some(compiled) = CompiledQuery::of(scope, (text, parameters), with_text)
            && let Some(reading) = Reading::compiled(
                context,
                scope,
                (&compiled, parameters),
                self.source_under(table),
                limit,
            )
            .await?
        {
            return Ok((reading, Arc::clone(&compiled.columns)));
        }
        let plan = reading_plan(scope, &query()?, parameters)?;
        let reading =
            Box::pin(Reading::run(context, scope, &plan, self.source_under(table), limit)).await?;
        Ok((reading, result_columns(&plan)))
    }

    fn planned_under(&self, table: &TableInfo) -> Result<(), QueryError> {
        self.txn.planned_under(table.id, table.version).map_err(QueryError::from)
    }

    /// No changes yet.
    fn changes(&self) -> Changes {
        Changes::new(self.context.max_transaction_size())
    }

    /// A table whose rows are about to change, and its indexes.
    fn stored(&self, table: &Arc<TableInfo>) -> Result<Stored, QueryError> {
        self.planned_under(table)?;
        let stored = Stored::new(self.scope, table)?;
        stored.concerned().try_for_each(|relation| self.planned_under(relation))?;
        Ok(stored)
    }
}

/// Runs a statement, in the session's block if there is one.
pub(crate) async fn run(
    context: &mut StatementContext,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    let written = write(context, statement, parameters).await?;
    Ok(match written.returned {
        None => Outcome::Done { tag: format!("{} {}", statement.tag(), written.count) },
        Some(Returned { columns, batches }) => {
            let batches = futures::stream::iter(batches.into_iter().map(Ok)).boxed();
            Outcome::Rows { columns, batches, tag: statement.tag(), counted: true }
        }
    })
}

/// The same for EXPLAIN ANALYZE: how many rows were written.
pub(crate) async fn carry_out(
    context: &mut StatementContext,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<u64, SqlError> {
    write(context, statement, parameters).await.map(|written| written.count)
}

async fn write(
    context: &mut StatementContext,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<Written, SqlError> {
    match context.block_txn() {
        Some(txn) => {
            let txn = Arc::clone(txn);
            run_in(context, &txn, statement, parameters).await
        }
        None => run_alone(context, statement, parameters).await,
    }
}

/// Runs a statement of a transaction.
async fn run_in(
    context: &StatementContext,
    txn: &Arc<dyn Transaction>,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<Written, SqlError> {
    let mut plans = 1;
    context.begin_numbers();
    loop {
        let error = match attempt(context, txn, statement, parameters, false).await {
            Ok(written) => return Ok(watched(context, txn, written)),
            Err(error) => error,
        };
        if context.answer_numbers().await? {
            continue;
        }
        plans += 1;
        match error.staleness {
            _ if plans > PLANS => return Err(error.sql),
            Staleness::No => return Err(error.sql),
            Staleness::Certain(at) => context.revalidate(at).await?,
        }
    }
}

/// Runs a statement as a transaction of its own, as often as it takes.
async fn run_alone(
    context: &mut StatementContext,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<Written, SqlError> {
    let mut again = Backoff::new(context.tablets().as_ref());
    let mut age = None;
    context.begin_numbers();
    loop {
        context.monitor.begin();
        let txn = context.begin_alone(age);
        age = Some(txn.age());
        let error = match attempt(context, &txn, statement, parameters, true).await {
            Ok(written) => match context.commit_txn(&txn).await? {
                Ok(()) => return Ok(watched(context, &txn, written)),
                Err(TxnError::DuplicateKey { key }) => {
                    let error = context.redact(duplicate(&context.catalog(), &key));
                    if !context.has_leaders() {
                        // Calvin has validated the lookups before it found the key.
                        context.reset_catalog();
                    }
                    return Err(error);
                }
                Err(error) => QueryError::from(error),
            },
            Err(error) => {
                txn.roll_back();
                if context.answer_numbers().await? {
                    continue;
                }
                error
            }
        };
        match error.staleness {
            Staleness::Certain(at) => context.revalidate(at).await?,
            Staleness::No if error.sql.sqlstate == SqlState::SERIALIZATION_FAILURE => {}
            Staleness::No => return Err(error.sql),
        }
        if !again.pause().await {
            return Err(error.sql);
        }
        context.count_retry();
    }
}

/// Reports the end of a statement to EXPLAIN ANALYZE, if it is watching.
fn watched(context: &StatementContext, txn: &Arc<dyn Transaction>, written: Written) -> Written {
    if let Some(watch) = &context.watch {
        watch.ends(txn);
    }
    written
}

/// Deletes all rows of a table in the session's transaction. The caller also truncates all
/// interleaved and referencing tables, so their rows are not checked.
pub(crate) async fn truncate(context: &StatementContext, table: &str) -> Result<(), SqlError> {
    let txn = context.block_txn().ok_or_else(|| SqlError::internal("in no transaction"))?;
    let statement = parse_one(&format!("DELETE FROM {table}"))?;
    let Some(ast::Statement::Delete(delete)) = statement.ast().map(AsRef::as_ref) else {
        return Err(SqlError::internal("no statement"));
    };
    let none = Parameters::default();
    let write = Dml { with: None, write: Verb::Truncate(delete), text: None };
    run_in(context, txn, &write, &none).await.map(drop)
}

/// Runs a write without parameters in the session's transaction.
pub(crate) async fn run_within(context: &StatementContext, sql: &str) -> Result<(), SqlError> {
    let txn = context.block_txn().ok_or_else(|| SqlError::internal("in no transaction"))?;
    let statement = parse_one(sql)?;
    let write = statement.ast().and_then(|ast| Dml::of(ast));
    let write = write.ok_or_else(|| SqlError::internal("no statement"))?;
    let none = Parameters::default();
    run_in(context, txn, &write, &none).await.map(drop)
}

/// The values of an expression over rows of a table, and their type.
pub(crate) async fn evaluate_rows(
    context: &StatementContext,
    table: &Arc<TableInfo>,
    expr: &ast::Expr,
    columns: &[ArrayRef],
) -> Result<(ArrayRef, PgType), SqlError> {
    let txn = context.block_txn().ok_or_else(|| SqlError::internal("in no transaction"))?;
    let scope = rows::written(&context.scope(), table, &[columns.to_vec()])?;
    let plan = reading_plan(
        &scope,
        &source_query::of_rows(table, vec![expr.clone()])?,
        &Parameters::default(),
    )?;
    let under = Under::new(txn, Modes::default(), context.lock_wait());
    let read =
        Reading::run(context, &scope, &plan, under, usize::MAX).await.map_err(|error| error.sql)?;
    let parts: Vec<&dyn Array> =
        read.batches.iter().map(|batch| batch.column(0).as_ref()).collect();
    let values = datafusion::arrow::compute::concat(&parts)
        .ok()
        .filter(|values| Some(values.len()) == columns.first().map(Array::len));
    let values = values
        .ok_or_else(|| SqlError::unsupported("this expression must have one value for each row"))?;
    Ok((
        values,
        if values::is_literal(expr) {
            PgType::Unknown
        } else {
            PgType::of_field(plan.schema().field(0))
        },
    ))
}

/// Adds the rows of a query to a table, in the session's transaction; how many there are.
pub(crate) async fn fill(
    context: &StatementContext,
    table: &ast::ObjectName,
    query: &ast::Query,
) -> Result<u64, SqlError> {
    let txn = context.block_txn().ok_or_else(|| SqlError::internal("in no transaction"))?;
    let statement = parse_one(&format!("INSERT INTO {table} SELECT 1"))?;
    let Some(ast::Statement::Insert(insert)) = statement.ast().map(AsRef::as_ref) else {
        return Err(SqlError::internal("no statement"));
    };
    let source = Some(Box::new(query.clone()));
    let insert = ast::Insert { source, ..insert.clone() };
    let none = Parameters::default();
    let write = Dml { with: None, write: Verb::Insert(&insert), text: None };
    run_in(context, txn, &write, &none).await.map(|written| written.count)
}

/// Computes what a statement changes, and hands it to the transaction.
///
/// Whether it fails for the data is only known while all of the transaction's locks are there: tablets
/// that are split or led by others take them away one by one, and then what it has read before and what
/// it finds now may never have been so at one time.
async fn attempt(
    context: &StatementContext,
    txn: &Arc<dyn Transaction>,
    statement: &Dml<'_>,
    parameters: &Parameters,
    alone: bool,
) -> Result<Written, QueryError> {
    let written = compute(context, txn, statement, parameters, alone).await;
    if let Err(error) = &written
        && depends_on_rows(&error.sql)
    {
        txn.check_locks().await.map_err(QueryError::from)?;
    }
    written.map_err(|error| QueryError { sql: context.redact(error.sql), ..error })
}

async fn compute(
    context: &StatementContext,
    txn: &Arc<dyn Transaction>,
    statement: &Dml<'_>,
    parameters: &Parameters,
    alone: bool,
) -> Result<Written, QueryError> {
    if let Some(watch) = &context.watch {
        watch.begins(txn);
    }
    let scope = statement.authorized(context.scope())?;
    let work = Work { context, scope: &scope, txn, text: statement.text };
    let with = statement.with;
    let write = match statement.write {
        Verb::Insert(insert) => Box::pin(insert::plan(&work, (insert, with), parameters)).await?,
        Verb::Update(update) => {
            Box::pin(update::plan_update(&work, (update, with), parameters)).await?
        }
        Verb::Delete(delete) | Verb::Truncate(delete) => {
            Box::pin(update::plan_delete(&work, (delete, with), parameters)).await?
        }
        Verb::Copy(copied, rows) => copy_from::plan(&work, copied, rows).await?,
    };
    let Write { target, mut changes, count, rows, joined } = write;
    let table = &target.table;
    let cascade = matches!(statement.write, Verb::Delete(_));
    if !matches!(statement.write, Verb::Truncate(_)) {
        if !cascade {
            checks::verify(&work, table, &rows).await?;
            Box::pin(target.verify(&work, &rows)).await?;
        }
        // What is seldom needed takes no room on the stack.
        Box::pin(look_around(&work, table, &mut changes, cascade)).await?;
    }
    for keys in changes.doubtful().chunks(LOOKUPS) {
        let there = txn.get(keys.to_vec(), Mode::Update, context.lock_wait()).await;
        for row in there.map_err(QueryError::from)?.into_iter().flatten() {
            changes.settle(&row.key, &row.value);
        }
    }
    if !alone {
        check_new(&work, &changes).await?;
    }
    let limit = context.max_transaction_size();
    if txn.size() + changes.bytes() > limit {
        return Err(too_large(limit).into());
    }
    let returned = match statement.returning()? {
        Some(returning) => {
            Some(returning.compute(&work, &target, &joined, rows, parameters).await?)
        }
        None => None,
    };
    if !alone {
        // Once the statement has written, it cannot be planned again.
        context.confirm_catalog().await?;
    }
    let unchecked = std::mem::take(&mut changes.unchecked);
    let savepoint = (!unchecked.is_empty()).then(|| txn.savepoint());
    for mutation in changes.finish() {
        match mutation {
            Mutation::Insert { key, value } => {
                txn.insert(key.clone(), value).map_err(|_| duplicate(&scope.snapshot, &key))?;
            }
            Mutation::Put { key, value } => txn.put(key, value),
            Mutation::Delete { key } => txn.delete(key),
        }
    }
    if let Some(savepoint) = savepoint {
        Box::pin(deferred::check_entries(&work, unchecked))
            .await
            .inspect_err(|_| txn.roll_back_to(savepoint))?;
    }
    context.resources().write_counts.add(table.id, count);
    // Other statements lock each row, so spilling would only leave the leader's memory unbounded.
    if !alone && matches!(statement.write, Verb::Copy(..)) {
        txn.spill(limit).map_err(QueryError::from)?;
    }
    Ok(Written { count, returned })
}

/// Lets a transaction that goes on writing spill its changes, and refuses one that keeps too many in
/// memory.
pub(crate) fn limit_memory(
    context: &StatementContext,
    txn: &dyn Transaction,
) -> Result<(), SqlError> {
    let limit = context.max_transaction_size();
    if txn.size() > limit {
        return Err(too_large(limit));
    }
    txn.spill(limit).map_err(|error| txn_error(&error))
}

/// Looks at the rows that those which change have to do with: above and below them, and by foreign keys.
async fn look_around(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    changes: &mut Changes,
    cascade: bool,
) -> Result<(), QueryError> {
    let place = interleave::Place { work, snapshot: &work.scope.snapshot, table };
    interleave::look(&place, changes, cascade).await?;
    let settled = foreign_keys::enforce(work, changes).await;
    // A row that is there already is the first thing wrong with one that also refers to nothing.
    if let Err(error) = &settled
        && error.sql.sqlstate == SqlState::FOREIGN_KEY_VIOLATION
    {
        check_new(work, changes).await?;
    }
    settled
}

/// Looks whether the rows that are added are new, and their entries in unique indexes.
async fn check_new(work: &Work<'_>, changes: &Changes) -> Result<(), QueryError> {
    let table = |id| work.scope.snapshot.table_by_id(id);
    let is_numbered = |id| table(id).is_some_and(|table| table.shown() < table.columns.len());
    let added: Vec<_> = changes.must_be_free(is_numbered).cloned().collect();
    for keys in added.chunks(LOOKUPS) {
        let rows = work.txn.get(keys.to_vec(), Mode::Update, work.context.lock_wait()).await;
        let rows = rows.map_err(QueryError::from)?;
        if let Some(row) = rows.into_iter().flatten().next() {
            return Err(duplicate(&work.scope.snapshot, &row.key).into());
        }
    }
    Ok(())
}

impl<'a> Dml<'a> {
    /// The statement, if it writes.
    pub(crate) fn of(statement: &'a ast::Statement) -> Option<Self> {
        let (with, statement) = match statement {
            ast::Statement::Query(query) => match query.body.as_ref() {
                ast::SetExpr::Insert(write)
                | ast::SetExpr::Update(write)
                | ast::SetExpr::Delete(write) => (query.with.as_ref(), write),
                _ => return None,
            },
            statement => (None, statement),
        };
        let write = match statement {
            ast::Statement::Insert(insert) => Verb::Insert(insert),
            ast::Statement::Update(update) => Verb::Update(update),
            ast::Statement::Delete(delete) => Verb::Delete(delete),
            _ => return None,
        };
        Some(Self { with, write, text: None })
    }

    /// Lets the statement take the fast path; `text` is all of it.
    pub(crate) fn with_text(self, text: &'a Arc<str>) -> Self {
        Self { text: Some(text), ..self }
    }

    /// Whether it only adds rows, without looking at those that its table has.
    pub(crate) fn only_adds(&self) -> bool {
        matches!(self.write, Verb::Insert(insert) if insert.on.is_none())
    }

    /// Whether it has RETURNING.
    pub(crate) fn returns_rows(&self) -> bool {
        matches!(self.returning(), Ok(Some(_)))
    }

    /// The table that it writes.
    pub(crate) fn table(&self, scope: &Scope) -> Result<Arc<TableInfo>, SqlError> {
        Ok(match self.write {
            Verb::Insert(insert) => Target::of(scope, target::name(insert)?, "INSERT")?.table,
            Verb::Update(update) => update::updated(scope, update)?.table,
            Verb::Delete(delete) | Verb::Truncate(delete) => update::deleted(scope, delete)?.table,
            Verb::Copy(copied, _) => target::table(scope, &copied.table)?,
        })
    }

    /// What it is called.
    pub(crate) fn verb(&self) -> &'static str {
        match self.write {
            Verb::Insert(_) => "INSERT",
            Verb::Update(_) => "UPDATE",
            Verb::Delete(_) => "DELETE",
            Verb::Truncate(_) => "TRUNCATE",
            Verb::Copy(..) => "COPY",
        }
    }

    /// Its command tag, but for the number of rows.
    fn tag(&self) -> &'static str {
        match self.write {
            Verb::Insert(_) => "INSERT 0",
            _ => self.verb(),
        }
    }

    fn returning(&self) -> Result<Option<Returning<'a>>, SqlError> {
        match self.write {
            Verb::Insert(insert) => {
                let with_queries = |clause| Returning { with: self.with, ..clause };
                Ok(insert::returning(insert)?.map(with_queries))
            }
            Verb::Update(update) => Ok(update::returning_of_update(update, self.with)),
            Verb::Delete(delete) => update::returning_of_delete(delete, self.with),
            Verb::Copy(..) | Verb::Truncate(_) => Ok(None),
        }
    }

    /// The types of its parameters, and what it returns.
    pub(crate) fn describe(
        &self,
        scope: &Scope,
        inference: &mut Inference,
    ) -> Result<Option<Arc<[ColumnDescription]>>, SqlError> {
        let (scope, with) = (&self.authorized(scope.clone())?, self.with);
        match self.write {
            Verb::Insert(insert) => insert::infer(scope, (insert, with), inference)?,
            Verb::Update(update) => update::infer_update(scope, (update, with), inference)?,
            Verb::Delete(delete) => update::infer_delete(scope, (delete, with), inference)?,
            Verb::Copy(..) | Verb::Truncate(_) => {}
        }
        let returning = self.returning()?;
        returning.map(|returning| returning.describe(scope, inference)).transpose()
    }
}

/// Finds out whether a default can be evaluated and fits its column.
pub(crate) fn check_default(
    scope: &Scope,
    default: &str,
    column: &ColumnInfo,
) -> Result<(), SqlError> {
    let none = Parameters::default();
    let expr = parse_expression(default)?;
    if next_of(scope, None, &expr).is_some() {
        // No number is taken to find that out.
        return assign::check(PgType::Int8, column.pg_type, &column.name);
    }
    let value = |scope| values::Evaluator::new(scope, &none).value(&expr, column);
    let now = match value(scope) {
        // As in PostgreSQL, a value that does not fit its column fails only when it is used.
        Err(error) if error.sqlstate == SqlState::STRING_DATA_RIGHT_TRUNCATION => return Ok(()),
        now => now?,
    };
    if let Cow::Owned(stored) = scope.for_stored_expressions()
        && values::is_literal(&expr)
        && value(&stored).ok() != Some(now)
    {
        return Err(depends_on_date_style());
    }
    check_date_style(scope, &expr, &datafusion::common::DFSchema::empty())
}

/// Refuses to store an expression whose constants would later be read as other dates.
pub(crate) fn check_date_style(
    scope: &Scope,
    expr: &ast::Expr,
    schema: &datafusion::common::DFSchema,
) -> Result<(), SqlError> {
    let Cow::Owned(stored) = scope.for_stored_expressions() else { return Ok(()) };
    let planned = |scope: &Scope| {
        let planned = scope.plan_expression(expr.clone(), schema, &[]).ok()?;
        // Only the constants are read differently.
        coerce_expression(planned, schema, (&scope.format, &stored.format)).ok()
    };
    if planned(scope) == planned(&stored) { Ok(()) } else { Err(depends_on_date_style()) }
}

fn depends_on_date_style() -> SqlError {
    SqlError::unsupported(
        "a date that depends on DateStyle is not supported in a table's definition",
    )
    .hint("Write it as YYYY-MM-DD.")
}

/// The value of an expression without columns, as one of that type.
pub(crate) fn evaluate(
    scope: &Scope,
    expr: &ast::Expr,
    parameters: &Parameters,
    pg_type: PgType,
) -> Result<ScalarValue, SqlError> {
    if pg_type.is_array() {
        // Unlike a column, it may have several dimensions.
        return values::Evaluator::new(scope, parameters).array(expr, pg_type);
    }
    let name = "parameter".to_owned();
    let column = ColumnInfo { id: 0, name, pg_type, nullable: true, default: None };
    values::Evaluator::new(scope, parameters).value(expr, &column)
}

/// What EXPLAIN says of a write: what it does, to which table, and the physical plan of the reading part.
pub(crate) async fn explain(
    context: &StatementContext,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<(&'static str, Arc<TableInfo>, Option<Arc<dyn ExecutionPlan>>), SqlError> {
    let (scope, with) = (statement.authorized(context.scope())?, statement.with);
    let (verb, table, plan) = match statement.write {
        Verb::Insert(insert) => {
            let (table, plan) = insert::reading(&scope, (insert, with), parameters)?;
            ("Insert", table, plan)
        }
        Verb::Update(update) => {
            let (table, plan) = update::reading_of_update(&scope, (update, with), parameters)?;
            ("Update", table, Some(plan))
        }
        Verb::Delete(delete) => {
            let (table, plan) = update::reading_of_delete(&scope, (delete, with), parameters)?;
            ("Delete", table, Some(plan))
        }
        Verb::Copy(..) | Verb::Truncate(_) => {
            return Err(SqlError::internal("this write is not explained"));
        }
    };
    let physical = match plan {
        Some(plan) => {
            let physical = scope.physical(&plan).await;
            Some(physical.map_err(|e| sql_error(&e))?)
        }
        None => None,
    };
    Ok((verb, table, physical))
}

/// The types of parameters in the reading part of a write. If all are known, its plan is kept for when it runs.
fn infer_reading(
    scope: &Scope,
    query: &ast::Query,
    inference: &mut Inference,
) -> Result<(), SqlError> {
    if inference.is_complete() {
        let text = Some(query.to_string().into());
        return template::template(scope, text, query, &inference.fields()).map(drop);
    }
    let plan = scope.plan_query(rewrite::rewritten(query)?, &inference.fields())?;
    inference.learn(&plan)
}

/// The plan of the reading part of a write, with its parameters in place.
fn reading_plan(
    scope: &Scope,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<LogicalPlan, SqlError> {
    template::plan(scope, Some(query.to_string().into()), query, parameters)
}
