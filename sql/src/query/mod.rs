//! Runs SELECT, and the source queries of writes.

mod in_transaction;
pub(crate) mod lock_rows;
mod planned;
pub(crate) mod routing;
pub(crate) mod row_versions;
mod rows;
pub(crate) mod single_table;

pub(crate) use in_transaction::InTransaction;
pub(crate) use planned::{Planned, logical};
pub(crate) use rows::start;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use datafusion::common::{DataFusionError, ScalarValue};
use datafusion::sql::sqlparser::ast;
use futures::stream::{StreamExt, TryStreamExt};
use meridian_sql_types::{ColumnDescription, PgType, SqlError, SqlState};
use meridian_truetime::Timestamp;

use crate::bind::{Bound, Effects, Shape, Shown, Unbound, is_literal};
use crate::context::{Execution, Requests, StatementContext, TableUse};
use crate::error_mapping::{QueryError, Staleness, panicked, sql_error, txn_cause};
use crate::exec::rows::Output;
use crate::exec::scan::Under;
use crate::exec::scan::operator::Batches;
use crate::expr::Routine;
use crate::outcome::Outcome;
use crate::plan::Parameters;
use crate::plan::scalar::Evaluator;
use crate::plan::supplied::Supplies;
use crate::tablets::backoff::Backoff;

/// How often a query is planned again because its tablets or its snapshot had gone.
const ATTEMPTS: usize = 4;
/// How much of a result is held back while its snapshot is uncertain.
const HELD_BYTES: usize = 1 << 20;

/// Runs a query.
pub(crate) async fn select(
    context: &mut StatementContext,
    query: &Unbound<'_>,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    match with_retries(context, query, parameters).await? {
        Some(outcome) => Ok(outcome),
        None => Box::pin(in_own_block(context, query, parameters)).await,
    }
}

/// Runs an autocommit query that locks rows in a subquery, or calls user functions. Like a write, it is
/// committed before its rows are sent, and retried after a conflict.
async fn in_own_block(
    context: &mut StatementContext,
    query: &Unbound<'_>,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    let (mut again, began) = (Backoff::new(context.tablets().as_ref()), context.checkpoint());
    loop {
        context.open_series();
        context.use_block().await?;
        let error = match with_retries(context, query, parameters).await {
            Ok(Some(outcome)) => match context.confirm_catalog().await {
                Ok(()) => match context.finish().await {
                    Ok(()) => return Ok(outcome),
                    Err(error) => error,
                },
                Err(error) => error,
            },
            Ok(None) => SqlError::internal("a query is outside of its block"),
            Err(error) => context.confirm_against_locks(error).await,
        };
        if error.sqlstate != SqlState::SERIALIZATION_FAILURE || context.is_catalog_outdated() {
            return Err(error);
        }
        context.fail(&error);
        if !(context.restart(began) && again.pause().await) {
            return Err(error);
        }
        context.begin_catalog().await?;
        context.count_retry(&error);
    }
}

/// Returns `None` if the query needs a transaction block and has none.
async fn with_retries(
    context: &mut StatementContext,
    query: &Unbound<'_>,
    parameters: &Parameters,
) -> Result<Option<Outcome>, SqlError> {
    let (mut attempt, began) = (1, context.checkpoint());
    loop {
        let error = match try_select(context, query, parameters).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        match error.staleness {
            _ if attempt == ATTEMPTS => return Err(error.sql),
            // Outside of a transaction, the next attempt takes a new timestamp.
            Staleness::No
                if error.sql.sqlstate == SqlState::SNAPSHOT_TOO_OLD && !context.in_block() => {}
            Staleness::No => return Err(error.sql),
            Staleness::Certain(at) => context.revalidate(at).await?,
        }
        if !context.restart(began) {
            return Err(error.sql);
        }
        attempt += 1;
    }
}

async fn try_select(
    context: &mut StatementContext,
    query: &Unbound<'_>,
    parameters: &Parameters,
) -> Result<Option<Outcome>, QueryError> {
    let mut scope = context.scope();
    let mut bound = query.bind(&scope, parameters)?;
    let fresh = match bound.query()?.shows {
        Shown::Nothing => None,
        Shown::Names => Some(Box::pin(context.refresh_for_diagnosis()).await?),
        // The catalog version does not cover statistics and temporary tables.
        Shown::Catalog => Some(context.refresh(Timestamp::MIN).await?),
    };
    if fresh.is_some_and(|fresh| fresh.version != scope.snapshot.version) {
        scope = context.scope();
        bound = query.bind(&scope, parameters)?;
    }
    let Effects { routines, scans, .. } = &bound.effects;
    let locks_in_subqueries = !bound.subqueries().is_empty();
    // A lone `set_config` needs no transaction, so it works on a node that reaches no other.
    let sets_beside_reads =
        routines.contains(&Routine::SetConfig) && (routines.len() > 1 || *scans > 0);
    if !context.in_block()
        && (sets_beside_reads || locks_in_subqueries || routines.iter().any(|it| it.is_function()))
    {
        return Ok(None);
    }
    let uses = TableUse { reads: bound.may_read(), locks: bound.query()?.locking.clause.is_some() };
    context.begin_reads(&bound.effects.locks, uses).await?;
    let (mut execution, mut requests) = execution_calling(context, routines);
    // A query that locks rows must not return versions that the transaction has replaced.
    if let Some(writes) = context.portal_writes().filter(|_| !uses.locks && !locks_in_subqueries) {
        execution.see_only(&mut requests, writes);
    }
    requests.is_query = true;
    let evaluator = Evaluator::new(&scope, parameters, &execution.routines);
    let (Shape { columns, schema }, output) =
        open(context, &bound, (&execution, &mut requests), &evaluator).await?;
    let mut batches = output.into_batches(&schema);
    if !routines.is_empty() || locks_in_subqueries {
        // The session answers calls only while it runs the statement.
        batches = context.serve(&mut requests, rows::buffered(&execution, batches)).await?;
    }
    if context.uncertain_reads().is_some()
        && (execution.snapshot.is_some() || context.block_txn().is_none())
    {
        batches = held_back(batches).await?;
    }
    answered(columns, batches).await.map(Some)
}

/// Starts one execution of a query, at a timestamp or in the session's transaction.
pub(crate) async fn open(
    context: &mut StatementContext,
    bound: &Bound,
    (execution, requests): (&Execution, &mut Requests),
    evaluator: &Evaluator<'_>,
) -> Result<(Shape, Output), QueryError> {
    let (source, mut supplies) = (bound.query()?, Supplies::new());
    let nested = bound.subqueries().iter().find_map(|(_, it)| it.locking.clause);
    if let Some(clause) = source.locking.clause.or(nested) {
        context.check_may_write(&format!("SELECT {clause}"))?;
    }
    if execution.snapshot.is_some() && source.locking.has_system_catalog {
        let message = "locking rows of a system catalog is supported only at SERIALIZABLE";
        return Err(SqlError::unsupported(message).into());
    }
    let by_row = source.locking.by_row(execution.snapshot.is_some())?.is_some();
    let is_retry = context.tries_again();
    // An autocommit query holds its locks until its rows are read.
    let alone = || (by_row || nested.is_some()).then(|| context.begin_alone(None));
    let Some(txn) = context.block_txn().cloned().or_else(alone) else {
        let planned = context.serve(requests, Planned::new(source, evaluator, &supplies)).await?;
        let scans = context.reading(planned.survey()).await?;
        return Ok((planned.shape.clone(), planned.start(execution, evaluator, || scans)?));
    };
    let run = InTransaction { execution, evaluator, txn: &txn };
    let started = async {
        run.supply(bound.subqueries(), &mut supplies).await?;
        if by_row {
            let (shape, rows) = Box::pin(run.collect(source, &supplies)).await?;
            return Ok((shape, rows.into_output()?));
        }
        let under = || {
            let under = run.under(source);
            if is_retry { Under { modes: under.modes.for_writing(), ..under } } else { under }
        };
        run.start(source, &supplies, under).await
    };
    context.serve(requests, started).await
}

/// The value of an argument: an expression without columns and subqueries, converted to a type.
pub(crate) async fn evaluate(
    context: &mut StatementContext,
    expr: &ast::Expr,
    parameters: &Parameters,
    pg_type: PgType,
) -> Result<ScalarValue, SqlError> {
    let reads = !(is_literal(expr) || matches!(expr, ast::Expr::Value(_)));
    context.begin_reads(&BTreeMap::new(), TableUse { reads, locks: reads }).await?;
    let (scope, (execution, mut requests)) = (context.scope(), context.execution());
    requests.is_query = true;
    let evaluator = Evaluator::new(&scope, parameters, &execution.routines);
    context.serve(&mut requests, evaluator.argument(expr, pg_type)).await
}

/// Begins the execution of a query that calls these routines.
pub(crate) fn execution_calling(
    context: &StatementContext,
    routines: &[Routine],
) -> (Execution, Requests) {
    let (mut execution, mut requests) = context.execution();
    if let Some(txn) = context.block_txn().filter(|_| Routine::mix_volatility(routines)) {
        execution.hide_later_writes(&mut requests, txn.as_ref());
    }
    (execution, requests)
}

/// Reads the first rows ahead, because a query cannot restart after an uncertain read once it has sent any.
async fn held_back(mut batches: Batches) -> Result<Batches, DataFusionError> {
    let (mut held, mut size) = (Vec::new(), 0);
    while size < HELD_BYTES {
        match batches.next().await {
            Some(Ok(batch)) => {
                size += batch.get_array_memory_size();
                held.push(Ok(batch));
            }
            Some(Err(error)) if txn_cause(&error).is_some() => return Err(error),
            // A cursor may never fetch the row that fails.
            last => return Ok(futures::stream::iter(held.into_iter().chain(last)).boxed()),
        }
    }
    Ok(futures::stream::iter(held).chain(batches).boxed())
}

/// Rows on their way to a client.
async fn answered(
    columns: Arc<[ColumnDescription]>,
    mut batches: Batches,
) -> Result<Outcome, QueryError> {
    // Until its first batch, the query can be planned again.
    let first = batches.try_next().await?;
    let rest = futures::stream::iter(first.map(Ok)).chain(batches);
    let rest = AssertUnwindSafe(rest.map_err(|e: DataFusionError| sql_error(&e))).catch_unwind();
    let batches = rest.map(|batch| batch.unwrap_or_else(|panic| Err(panicked(&*panic)))).boxed();
    Ok(Outcome::Rows { columns, batches, tag: "SELECT", counted: true })
}
