//! Runs a write in a transaction, and again after a conflict or a schema change.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_sql_catalog::codec;
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{Mode, TxnError};

use super::copy_from::CopiedRows;
use super::violations::duplicate;
use super::work::{LOOKUPS, Work, Written};
use crate::bind::Unbound;
use crate::context::{StatementContext, TableUse};
use crate::error_mapping::{QueryError, Staleness, depends_on_rows};
use crate::expr::Routine;
use crate::plan::Parameters;
use crate::reply::Reply;
use crate::tablets::Transaction;
use crate::tablets::backoff::Backoff;

/// How often a statement of a block is planned again because its tablets had gone.
const PLANS: u32 = 4;

/// A write with its arguments. Each attempt binds it, because the catalog may have changed.
#[derive(Clone, Copy)]
pub(super) struct Invocation<'a> {
    pub(super) statement: Unbound<'a>,
    pub(super) parameters: &'a Parameters,
    pub(super) copied: Option<CopiedRows<'a>>,
}

/// Runs a statement, in the session's block if there is one.
pub(crate) async fn run(
    context: &mut StatementContext,
    statement: &Unbound<'_>,
    parameters: &Parameters,
) -> Result<Reply, SqlError> {
    let Written { count, returned, .. } =
        write(context, &Invocation { statement: *statement, parameters, copied: None }).await?;
    let tag = Some(statement.verb()).filter(|it| *it != "INSERT").unwrap_or("INSERT 0");
    Ok(Reply::Written { tag, count, returned })
}

/// The same for EXPLAIN ANALYZE and schema changes. Returns how many rows were written.
pub(crate) async fn count(
    context: &mut StatementContext,
    statement: Unbound<'_>,
    parameters: &Parameters,
) -> Result<u64, SqlError> {
    write(context, &Invocation { statement, parameters, copied: None }).await.map(|it| it.count)
}

async fn write(context: &mut StatementContext, call: &Invocation<'_>) -> Result<Written, SqlError> {
    match context.block_txn().cloned() {
        Some(txn) => run_in(context, &txn, call).await,
        None => Box::pin(run_alone(context, call)).await,
    }
}

pub(super) fn block_txn(context: &StatementContext) -> Result<Arc<dyn Transaction>, SqlError> {
    context.block_txn().cloned().ok_or_else(|| SqlError::internal("in no transaction"))
}

/// Runs a statement as part of a transaction.
pub(super) async fn run_in(
    context: &mut StatementContext,
    txn: &Arc<dyn Transaction>,
    call: &Invocation<'_>,
) -> Result<Written, SqlError> {
    let (mut plans, began) = (1, context.checkpoint());
    loop {
        let error = match attempt(context, txn, call, false).await {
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
    call: &Invocation<'_>,
) -> Result<Written, SqlError> {
    let (mut again, began) = (Backoff::new(context.tablets().as_ref()), context.checkpoint());
    let mut age = None;
    loop {
        context.monitor.begin();
        let txn = context.begin_alone(age);
        age = Some(txn.age());
        context.apply_isolation(txn.as_ref()).await;
        let outcome = match attempt(context, &txn, call, true).await {
            Ok(written) => commit(context, &txn, &written.new_keys).await?.map(|()| written),
            Err(error) => {
                txn.roll_back();
                context.leave_own_block();
                Err(error)
            }
        };
        context.keep_table_locks(0);
        let error = match outcome {
            Ok(written) => return Ok(watched(context, &txn, written)),
            Err(error) => error,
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
        context.count_retry(&error.sql);
    }
}

/// Commits the transaction of an autocommit statement. Only the inner error may be retried.
async fn commit(
    context: &mut StatementContext,
    txn: &Arc<dyn Transaction>,
    new_keys: &[Vec<u8>],
) -> Result<Result<(), QueryError>, SqlError> {
    if context.in_block() {
        // A user function has made it a block, which may have deferred constraints.
        let committed = context.finish().await;
        return Ok(committed.map_err(QueryError::from));
    }
    match context.commit_txn(txn).await? {
        Err(TxnError::DuplicateKey { key }) => {
            let earlier = Box::pin(earlier_duplicate(context, new_keys, &key)).await;
            let key = earlier.unwrap_or(key);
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

/// Looks for a violation of a constraint that PostgreSQL checks before the one of `found`. The tablets
/// check their keys at the same time, so the commit reports whichever duplicate it hears of first.
async fn earlier_duplicate(
    context: &StatementContext,
    new_keys: &[Vec<u8>],
    found: &[u8],
) -> Option<Vec<u8>> {
    let catalog = context.catalog();
    let relation = |key: &[u8]| codec::table_of(&catalog, key).map(|it| it.id);
    let earlier = new_keys.iter().take_while(|key| relation(key) != relation(found));
    let earlier: Vec<_> = earlier.cloned().collect();
    if earlier.is_empty() {
        return None;
    }
    let (txn, mut first) = (context.begin_alone(None), None);
    for keys in earlier.chunks(LOOKUPS) {
        // If the read fails, `found` is still a violation to report.
        let Ok(rows) = txn.get(keys.to_vec(), Mode::Shared, context.lock_wait()).await else {
            break;
        };
        first = rows.into_iter().flatten().next();
        if first.is_some() {
            break;
        }
    }
    txn.roll_back();
    first.map(|row| row.key)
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
    call: &Invocation<'_>,
    is_autocommit: bool,
) -> Result<Written, QueryError> {
    if let Some(watch) = &context.watch {
        watch.begins(txn);
    }
    let scope = context.scope();
    let bound = call.statement.bind(&scope, call.parameters)?;
    context
        .begin_reads(&bound.effects.locks, TableUse { reads: bound.may_read(), locks: true })
        .await?;
    let (mut execution, mut requests) = context.execution();
    if is_autocommit {
        let micros = u64::try_from(scope.now.timestamp_micros()).unwrap_or_default();
        requests.run_in(txn, Timestamp::from_nanos(micros * 1_000));
    }
    let (routines, reads_late) =
        (&bound.effects.routines, bound.main().result().is_some_and(|it| it.scans > 0));
    // A referential action may fire the triggers of another table.
    let may_write = routines.iter().any(|it| it.is_function() && !it.is_stable())
        || bound.writes().any(|it| !(it.operations.is_empty() && it.table.referenced.is_empty()));
    let writes_first =
        bound.writes().any(|write| write.triggers().any(|it| it.is_before && !it.is_for_rows));
    if bound.parts.len() > 1
        || Routine::mix_volatility(routines)
        || may_write && reads_late
        || writes_first
    {
        execution.hide_later_writes(&mut requests, txn.as_ref());
    }
    let mut work = Work::new(&execution, &scope, call.parameters, txn);
    work.is_autocommit = is_autocommit;
    let written: BoxFuture<'_, _> = Box::pin(work.run(&bound, call.copied));
    let written = context.serve(&mut requests, written).await;
    if let Err(error) = &written
        && (depends_on_rows(&error.sql) || execution.routines.needs_block())
    {
        txn.check_locks().await.map_err(QueryError::from)?;
    }
    written.map_err(|error| QueryError { sql: context.redact(error.sql), ..error })
}
