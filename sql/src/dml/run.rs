//! Runs a write in a transaction, and again after a conflict or a schema change.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::StreamExt;
use meridian_sql_catalog::TableInfo;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::parse_one;
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::TxnError;

use super::returning::Returned;
use super::values::{self, Evaluator};
use super::violations::duplicate;
use super::work::{Progress, Work};
use super::writer::Written;
use super::{Dml, Verb, reading_plan, rows, source_query, with};
use crate::context::StatementContext;
use crate::error_mapping::{QueryError, Staleness, depends_on_rows};
use crate::exec::scan::Modes;
use crate::expr::Routine;
use crate::outcome::Outcome;
use crate::plan::Parameters;
use crate::query::Reading;
use crate::tablets::Transaction;
use crate::tablets::backoff::Backoff;

/// How often a statement of a block is planned again because its tablets had gone.
const PLANS: u32 = 4;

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

/// The same for EXPLAIN ANALYZE. Returns how many rows were written.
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
    match context.block_txn().cloned() {
        Some(txn) => run_in(context, &txn, statement, parameters).await,
        None => run_alone(context, statement, parameters).await,
    }
}

pub(super) fn block_txn(context: &StatementContext) -> Result<Arc<dyn Transaction>, SqlError> {
    context.block_txn().cloned().ok_or_else(|| SqlError::internal("in no transaction"))
}

/// Runs a statement as part of a transaction.
pub(super) async fn run_in(
    context: &mut StatementContext,
    txn: &Arc<dyn Transaction>,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<Written, SqlError> {
    let (mut plans, began) = (1, context.checkpoint());
    loop {
        let error = match attempt(context, txn, statement, parameters, false).await {
            Ok(written) => return Ok(watched(context, txn, written)),
            Err(error) => error,
        };
        plans += 1;
        match error.staleness {
            Staleness::Certain(at) if plans <= PLANS => context.revalidate(at).await?,
            _ => return Err(error.sql),
        }
        if !context.restart(began) {
            return Err(error.sql);
        }
    }
}

/// Runs a statement as a transaction of its own, and retries it after conflicts.
pub(super) async fn run_alone(
    context: &mut StatementContext,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Result<Written, SqlError> {
    let (mut again, began) = (Backoff::new(context.tablets().as_ref()), context.checkpoint());
    let mut age = None;
    loop {
        context.monitor.begin();
        let txn = context.begin_alone(age);
        age = Some(txn.age());
        let error = match attempt(context, &txn, statement, parameters, true).await {
            Ok(written) => match commit(context, &txn).await? {
                Ok(()) => return Ok(watched(context, &txn, written)),
                Err(error) => error,
            },
            Err(error) => {
                txn.roll_back();
                context.leave_own_block();
                error
            }
        };
        match error.staleness {
            Staleness::Certain(at) => context.revalidate(at).await?,
            Staleness::No
                if error.sql.sqlstate == SqlState::SERIALIZATION_FAILURE
                    && !context.is_catalog_outdated() => {}
            Staleness::No => return Err(error.sql),
        }
        if !(context.restart(began) && again.pause().await) {
            return Err(error.sql);
        }
        context.count_retry();
    }
}

/// Commits the transaction of an autocommit statement. Only the inner error may be retried.
async fn commit(
    context: &mut StatementContext,
    txn: &Arc<dyn Transaction>,
) -> Result<Result<(), QueryError>, SqlError> {
    if context.in_block() {
        // A user function has made it a block, which may have deferred constraints.
        let committed = context.finish().await;
        return Ok(committed.map_err(QueryError::from));
    }
    match context.commit_txn(txn).await? {
        Err(TxnError::DuplicateKey { key }) => {
            let error = context.redact(duplicate(&context.catalog(), &key));
            if !context.has_leaders() {
                // Calvin has validated the lookups before it found the key.
                context.reset_catalog();
            }
            Err(error)
        }
        committed => Ok(committed.map_err(QueryError::from)),
    }
}

/// Reports the end of a statement to EXPLAIN ANALYZE, if it is watching.
fn watched(context: &StatementContext, txn: &Arc<dyn Transaction>, written: Written) -> Written {
    if let Some(watch) = &context.watch {
        watch.ends(txn);
    }
    written
}

/// Computes what a statement changes, and hands it to the transaction.
///
/// An error that depends on rows counts only if the transaction still has all its locks. Splits and
/// changes of leaders take them away, and then its reads may not have held at one time.
async fn attempt(
    context: &mut StatementContext,
    txn: &Arc<dyn Transaction>,
    statement: &Dml<'_>,
    parameters: &Parameters,
    is_alone: bool,
) -> Result<Written, QueryError> {
    if let Some(watch) = &context.watch {
        watch.begins(txn);
    }
    let (scope, (mut execution, mut requests)) = (context.scope(), context.execution());
    if is_alone {
        let micros = u64::try_from(scope.now.timestamp_micros()).unwrap_or_default();
        requests.run_in(txn, Timestamp::from_nanos(micros * 1_000));
    }
    let (routines, has_parts) = (statement.routines(&scope), with::has_parts(statement));
    let reads_late = || {
        statement.returning().is_ok_and(|it| it.is_some_and(|it| it.items.iter().any(has_subquery)))
    };
    let may_write = routines.iter().any(|it| it.is_function() && !it.is_stable());
    if has_parts || Routine::mix_volatility(&routines) || may_write && reads_late() {
        execution.hide_later_writes(&mut requests, txn.as_ref());
    }
    let progress = Progress::new(is_alone, has_parts);
    let work = Work {
        execution: &execution,
        scope: &scope,
        txn,
        text: statement.text,
        progress: &progress,
    };
    let written = Box::pin(async {
        progress.look_at(&routines, &execution).await?;
        let written = match has_parts {
            true => Box::pin(with::run(&work, statement, parameters)).await?,
            false => work.write(statement, parameters).await?,
        };
        work.finish().await.map(|()| written)
    });
    let written = context.serve(&mut requests, written).await;
    if let Err(error) = &written
        && (depends_on_rows(&error.sql) || execution.routines.needs_block())
    {
        txn.check_locks().await.map_err(QueryError::from)?;
    }
    written.map_err(|error| QueryError { sql: context.redact(error.sql), ..error })
}

/// Deletes all rows of a table in the session's transaction. The caller also truncates all
/// interleaved and referencing tables, so their rows are not checked.
pub(crate) async fn truncate(context: &mut StatementContext, table: &str) -> Result<(), SqlError> {
    let statement = parse_one(&format!("DELETE FROM {table}"))?;
    let Some(ast::Statement::Delete(delete)) = statement.ast().map(AsRef::as_ref) else {
        return Err(SqlError::internal("no statement"));
    };
    let write = Dml { with: None, write: Verb::Truncate(delete), text: None };
    run_in(context, &block_txn(context)?, &write, &Parameters::default()).await.map(drop)
}

/// Runs a write without parameters in the session's transaction.
pub(crate) async fn run_within(context: &mut StatementContext, sql: &str) -> Result<(), SqlError> {
    let statement = parse_one(sql)?;
    let write = statement.ast().and_then(|ast| Dml::of(ast));
    let write = write.ok_or_else(|| SqlError::internal("no statement"))?;
    run_in(context, &block_txn(context)?, &write, &Parameters::default()).await.map(drop)
}

/// Adds the rows of a query to a table in the session's transaction, and returns their number.
pub(crate) async fn fill(
    context: &mut StatementContext,
    table: &ast::ObjectName,
    query: &ast::Query,
) -> Result<u64, SqlError> {
    let statement = parse_one(&format!("INSERT INTO {table} SELECT 1"))?;
    let Some(ast::Statement::Insert(insert)) = statement.ast().map(AsRef::as_ref) else {
        return Err(SqlError::internal("no statement"));
    };
    let insert = ast::Insert { source: Some(Box::new(query.clone())), ..insert.clone() };
    let write = Dml { with: None, write: Verb::Insert(&insert), text: None };
    run_in(context, &block_txn(context)?, &write, &Parameters::default()).await.map(|it| it.count)
}

/// The values of an expression over rows of a table, and their type.
pub(crate) async fn evaluate_rows(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    expr: &ast::Expr,
    columns: &[ArrayRef],
) -> Result<(ArrayRef, PgType), SqlError> {
    let scope = rows::written(&context.scope(), table, &[columns.to_vec()])?;
    let query = source_query::of_rows(table, vec![expr.clone()]);
    let plan = reading_plan(&scope, &query, &Parameters::default())?;
    let (execution, mut requests) = context.execution();
    let under = execution.under(&block_txn(context)?, Modes::default(), execution.wait);
    let read = async {
        Reading::start(&execution, &scope, &plan, under).await?.up_to(usize::MAX).all().await
    };
    let batches = context.serve(&mut requests, read).await.map_err(|error| error.sql)?;
    let parts: Vec<&dyn Array> = batches.iter().map(|batch| batch.column(0).as_ref()).collect();
    let values = datafusion::arrow::compute::concat(&parts)
        .ok()
        .filter(|values| Some(values.len()) == columns.first().map(Array::len))
        .ok_or_else(|| SqlError::unsupported("this expression must have one value for each row"))?;
    let own = PgType::of_field(plan.schema().field(0));
    Ok((values, if values::is_literal(expr) { PgType::Unknown } else { own }))
}

/// The value of an argument: an expression without columns and subqueries, converted to a type.
pub(crate) async fn evaluate(
    context: &mut StatementContext,
    expr: &ast::Expr,
    parameters: &Parameters,
    pg_type: PgType,
) -> Result<ScalarValue, SqlError> {
    let (scope, (execution, mut requests)) = (context.scope(), context.execution());
    let evaluator = Evaluator::new(&scope, parameters, &execution.routines);
    context.serve(&mut requests, evaluator.argument(expr, pg_type)).await
}
