//! SELECT ... SKIP LOCKED.
//!
//! The query runs twice. The first run takes no locks and ignores the limit, and yields the keys of
//! the candidate rows in order. These are locked one by one without waiting, until there are
//! enough. The second run reads only the locked rows; one that no longer matches is not returned,
//! and stays locked. A row of a join is returned if it can be locked in all tables of the clause.
//!
//! As in PostgreSQL, the result is not serializable, but access to the locked rows is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::logical_expr::{FetchType, LogicalPlan, LogicalPlanBuilder, SkipType};
use datafusion::optimizer::OptimizerRule;
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::physical_plan::ExecutionPlan;
use futures::stream;
use futures::stream::{StreamExt, TryStreamExt};
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_types::SqlError;
use meridian_txn::{TxnError, Wait};

use super::planned::logical;
use super::{physical, start};
use crate::bind::{Locking, SkipLocked, Skipping};
use crate::context::Execution;
use crate::error_mapping::QueryError;
use crate::exec::scan::{Keys, Reads, ScanExec, Under};
use crate::expr::Routine;
use crate::plan::Scope;
use crate::plan::scalar::Evaluator;
use crate::plan::supplied::Supplies;
use crate::plan::template::with_values;
use crate::tablets::Transaction;

/// How many rows are asked for at a time, where many are wanted.
const AT_ONCE: usize = 16;

/// A row of the table with that place in the list, by its key.
type Place = (usize, Vec<u8>);

/// How a query reads in a transaction. One that skips locked rows chooses and locks its rows here.
pub(crate) async fn locked_reads(
    locking: &Locking,
    execution: &Execution,
    evaluator: &Evaluator<'_>,
    supplies: &Supplies,
    txn: &Arc<dyn Transaction>,
) -> Result<Under, QueryError> {
    let under = execution.under(txn, locking.modes.clone(), locking.wait(execution.wait));
    let Some(skips) = &locking.skips else { return Ok(under) };
    let locked = Box::pin(lock(skips, execution, evaluator, supplies, &under)).await?;
    Ok(under.only(locked))
}

/// Locks the rows that the query is to return, and returns their keys.
async fn lock(
    skips: &SkipLocked,
    execution: &Execution,
    evaluator: &Evaluator<'_>,
    supplies: &Supplies,
    Under { txn, own, .. }: &Under,
) -> Result<Keys, QueryError> {
    let (scope, skipping) = (evaluator.scope, skips.tables.as_slice());
    let mut wanted = limit(&with_values(skips.unoptimized.clone(), &evaluator.parameters.values)?);
    let candidates = only_keys(scope, logical(&skips.candidates, evaluator, supplies)?, skipping)?;
    let physical = physical(evaluator, &candidates).await?;
    if skipping.iter().any(|of| scans(physical.as_ref(), &of.table) > 1) {
        let message = "SKIP LOCKED of a table that is read twice is not supported";
        return Err(SqlError::unsupported(message).into());
    }
    let scans = execution.scans(Reads::Beside(execution.present().await?, own.clone()));
    let mut batches = start(execution, scope, physical, Some(scans))?;
    let (mut locked, mut refused) = (BTreeSet::new(), BTreeSet::new());
    while wanted > 0
        && let Some(batch) = batches.try_next().await?
    {
        let mut rows = places(&batch, skipping)?;
        rows.reverse();
        while wanted > 0 && !rows.is_empty() {
            let some = rows.split_off(rows.len().saturating_sub(wanted.min(AT_ONCE)));
            let is_new = |place: &&Place| !locked.contains(*place) && !refused.contains(*place);
            let new: BTreeSet<Place> = some.iter().flatten().filter(is_new).cloned().collect();
            let tries = stream::iter(new).map(|(of, key)| async move {
                let wait = Wait::For(Duration::ZERO);
                match txn.get(vec![key.clone()], skipping[of].mode, wait).await {
                    Ok(_) => Ok(((of, key), true)),
                    Err(TxnError::Locked) => Ok(((of, key), false)),
                    Err(error) => Err(error),
                }
            });
            let tried: Vec<(Place, bool)> = tries.buffered(AT_ONCE).try_collect().await?;
            for (place, granted) in tried {
                if granted { &mut locked } else { &mut refused }.insert(place);
            }
            let is_locked = |row: &&Vec<Place>| row.iter().all(|place| locked.contains(place));
            wanted -= some.iter().filter(is_locked).count();
        }
    }
    let mut keys: Keys = skipping.iter().map(|of| (of.table.id, BTreeSet::new())).collect();
    for (of, key) in locked {
        keys.entry(skipping[of].table.id).or_default().insert(key);
    }
    Ok(keys)
}

/// How many rows the query returns at most, with those that it leaves out before them.
fn limit(plan: &LogicalPlan) -> usize {
    match plan {
        LogicalPlan::Limit(limit) => match (limit.get_skip_type(), limit.get_fetch_type()) {
            (Ok(SkipType::Literal(skip)), Ok(FetchType::Literal(Some(fetch)))) => {
                skip.saturating_add(fetch)
            }
            _ => usize::MAX,
        },
        _ => usize::MAX,
    }
}

/// Drops the select list in front of the keys if it calls routines, which only the second run may do.
fn only_keys(
    scope: &Scope,
    plan: LogicalPlan,
    skipping: &[Skipping],
) -> Result<LogicalPlan, QueryError> {
    if Routine::all_in(&plan).is_empty() {
        return Ok(plan);
    }
    let width = plan.schema().fields().len();
    let keys: usize = skipping.iter().map(|of| of.table.primary_key.len()).sum();
    let plan = LogicalPlanBuilder::from(plan).select(width - keys..width)?.build()?;
    // The optimizer itself would keep the calls.
    Ok(scope.optimize(&OptimizeProjections::new().rewrite(plan, scope.state())?.data)?)
}

/// Where the rows of a result come from, by the columns that it has for this.
fn places(batch: &RecordBatch, skipping: &[Skipping]) -> Result<Vec<Vec<Place>>, SqlError> {
    let mut rows = vec![Vec::with_capacity(skipping.len()); batch.num_rows()];
    let mut end = batch.num_columns();
    for (of, Skipping { table, .. }) in skipping.iter().enumerate().rev() {
        let columns = end - table.primary_key.len()..end;
        end = columns.start;
        let keys = codec::row_codec(table)?.keys_of(&batch.columns()[columns])?;
        for (row, key) in rows.iter_mut().zip(keys) {
            row.push((of, key));
        }
    }
    Ok(rows)
}

fn scans(plan: &dyn ExecutionPlan, table: &TableInfo) -> usize {
    let here = plan.downcast_ref::<ScanExec>().is_some_and(|scan| scan.scan().table.id == table.id);
    let below: usize = plan.children().into_iter().map(|child| scans(child.as_ref(), table)).sum();
    usize::from(here) + below
}
