//! Resumes index backfills whose node has died.
//!
//! An online backfill ([`super::index`]) takes many transactions. The catalog has a row for each
//! unfinished index, which says until when a node has claimed it, and that node renews the claim.
//! When a claim expires, the leader of the system tablet backfills the index from the start, which
//! is idempotent. It then marks the index ready, or drops it if it is unique and has duplicates.
//!
//! Claims only avoid duplicate work. Two concurrent backfills are still correct.
//!
//! # Caveats
//!
//! * If CREATE INDEX fails and the index cannot be dropped at once either, it is finished later.

use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_sql_catalog::{DEFAULT_DATABASE, build_key, build_row, build_rows, claimed_build};
use meridian_sql_types::{SqlError, SqlState};
use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;
use meridian_txn::{Mode, Node, ReadAt, SYSTEM_TABLET, ScanRequest};

use super::backfill::backfill;
use super::{Task, run_alone};
use crate::context::StatementContext;
use crate::error_mapping::txn_error;
use crate::plan::Resources;
use crate::tablets::Transaction;

/// For how long a claim holds.
const CLAIM: Duration = Duration::from_secs(30);
/// After so long it is made again.
pub(super) const RENEWAL: Duration = Duration::from_secs(10);

/// Between two looks for claims that have run out.
const INTERVAL: Duration = Duration::from_secs(10);

/// Claims an index, from the commit on.
pub(super) fn claim(
    context: &StatementContext,
    txn: &dyn Transaction,
    index: u64,
) -> Result<(), SqlError> {
    let tablets = context.tablets();
    let until = tablets.now().latest.plus(CLAIM + tablets.clock_margin() * 2);
    let (key, row) = build_row(index, until)?;
    txn.put(key, row);
    Ok(())
}

/// An index needs no claim any more: it is ready, or gone.
pub(super) fn release(txn: &dyn Transaction, index: u64) -> Result<(), SqlError> {
    txn.delete(build_key(index)?);
    Ok(())
}

/// Fills an index that is in the catalog, and has it ready; or takes it away, if `gives_up` says so of the error.
pub(super) async fn build(
    context: &mut StatementContext,
    index: u64,
    gives_up: impl Fn(&SqlError) -> bool,
) -> Result<(), SqlError> {
    match backfill(context, index).await {
        Ok(()) => run_alone(context, &mut Task::Finish(index)).await.map(drop),
        Err(error) => {
            if gives_up(&error) {
                run_alone(context, &mut Task::GiveUp(index)).await?;
            }
            Err(error)
        }
    }
}

/// Takes up what others have left, for as long as the node lives.
pub(crate) async fn resume_abandoned(resources: Weak<Resources>, node: Weak<Node>) {
    loop {
        let (Some(resources), Some(node)) = (resources.upgrade(), node.upgrade()) else { return };
        let pause = node.env().tick(INTERVAL);
        if node.leader_hint(SYSTEM_TABLET) == Some(node.id())
            && let Err(error) = take_up(&resources).await
        {
            tracing::debug!(%error, "could not resume an index backfill");
        }
        drop((resources, node));
        pause.await;
    }
}

async fn take_up(resources: &Arc<Resources>) -> Result<(), SqlError> {
    let (range, now): (KeyRange, _) = (build_rows(), resources.tablets.now());
    let at = ReadAt::Strong { min: Timestamp::MIN, began: now.latest };
    let request = ScanRequest { range, at, limit: u64::MAX, reverse: false };
    let found = resources.tablets.scan(SYSTEM_TABLET, request).await.map_err(|e| txn_error(&e))?;
    for row in found.rows {
        let (index, until) = claimed_build(&row.key, &row.value)?;
        if until >= now.earliest {
            continue;
        }
        let mut context = context_of(resources, index).await?;
        take(&mut context, index).await?;
        tracing::info!(index, "resuming an abandoned index backfill");
        context.catalog_cache().refresh(Timestamp::MIN).await?;
        let over = [SqlState::UNIQUE_VIOLATION, SqlState::UNDEFINED_OBJECT];
        let built = build(&mut context, index, |error| over.contains(&error.sqlstate)).await;
        if let Err(error) = built {
            tracing::info!(index, %error, "could not finish an abandoned index backfill");
        }
    }
    Ok(())
}

/// Claims an index whose claim has expired. Returns false if another node was first.
async fn take(context: &mut StatementContext, index: u64) -> Result<bool, SqlError> {
    let txn = context.begin_alone(None);
    let there = txn.get(vec![build_key(index)?], Mode::Update, context.lock_wait()).await;
    let there = there.map_err(|error| txn_error(&error))?.into_iter().flatten().next();
    let until = there.map(|row| claimed_build(&row.key, &row.value)).transpose()?;
    if until.is_none_or(|(_, until)| until >= context.tablets().now().earliest) {
        txn.roll_back();
        return Ok(false);
    }
    claim(context, &*txn, index)?;
    context.commit_txn(&txn).await?.map_err(|error| txn_error(&error))?;
    Ok(true)
}

/// A context in the database that has an index; in the default one if none has it.
async fn context_of(resources: &Arc<Resources>, index: u64) -> Result<StatementContext, SqlError> {
    let default = resources.catalog.refresh(Timestamp::MIN).await?;
    for id in default.snapshot.databases().map(|own| own.id).collect::<Vec<_>>() {
        if resources
            .catalog
            .of(id)
            .refresh(Timestamp::MIN)
            .await?
            .snapshot
            .relation_by_id(index)
            .is_some()
        {
            return StatementContext::in_database(resources, id);
        }
    }
    StatementContext::in_database(resources, DEFAULT_DATABASE)
}
