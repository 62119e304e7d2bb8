//! Locks ranges that a transaction has read earlier, and checks that they are unchanged. It has read
//! them under a [read lease](super::leased_reads), or under locks that it has lost.

use std::collections::BTreeMap;

use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::requests::Request;
use super::tablet::reads;
use crate::api::{ConflictCause, Grant, Leased, Result, TxnLock};
use crate::failpoints;
use crate::gateway::Node;
use crate::gateway::transaction::Transaction;
use crate::gateway::transaction::locking::ask_locked;
use crate::gateway::transaction::state::GrantedLocks;

/// The most ranges in one request.
const BATCH: usize = 1_000;

/// At the gateway: takes lost locks again.
pub(super) async fn restore(txn: &Transaction, locks: Vec<GrantedLocks>) -> Result<()> {
    // Groups keep the order of their first locks, in which the application avoids deadlocks.
    let mut groups = BTreeMap::new();
    for (position, GrantedLocks { ranges, mode, savepoint, at }) in locks.into_iter().enumerate() {
        for range in ranges {
            for tablet in txn.node.tablets(&range).await? {
                let group = groups.entry((tablet.id, mode, savepoint));
                group
                    .or_insert((position, Vec::new()))
                    .1
                    .push((range.intersect(&tablet.range), at));
            }
        }
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, (position, _))| *position);
    let schema = Vec::from_iter(txn.state().schema.clone());
    let wait = txn.state().wait;
    for ((tablet, mode, savepoint), (_, ranges)) in groups {
        for ranges in ranges.chunks(BATCH) {
            let until = ranges.iter().map(|(_, at)| *at).min().unwrap_or_default();
            let request = |lock| {
                let leased = Leased { until, ranges: ranges.to_vec() };
                Request::Relock { tablet, lock, leased, schema: schema.clone() }
            };
            let mut locking = txn.request_locks(tablet, mode, wait)?;
            locking.savepoint = savepoint;
            ask_locked::<(), _, _>(txn, &locking, request).await?;
        }
    }
    Ok(())
}

/// At the tablet's leader: locks the ranges, and fails if one has changed after its timestamp.
pub(super) async fn serve(
    node: &Node,
    tablet: TabletId,
    lock: TxnLock,
    Leased { until, ranges }: Leased,
    schema: &[(u64, u64)],
) -> Result<(Grant, ())> {
    let tablet = node.tablet(tablet)?;
    let read = reads::locked(&tablet, lock, ranges.iter().map(|it| it.0.clone()).collect()).await?;
    node.env().note(failpoints::RELOCKED);
    // Fail if the garbage collection horizon is above a timestamp. A row deleted since then may
    // have lost its tombstone, which would hide the deletion.
    tablet.machine().check_horizon(until).map_err(|_| ConflictCause::LostLocks.into_error())?;
    for (table, version) in schema {
        tablet.machine().check_schema(*table, *version, Timestamp::MAX)?;
    }
    let cause =
        if lock.is_restorable { ConflictCause::LostLocks } else { ConflictCause::ReadValidation };
    for (range, until) in &ranges {
        if lock.mode.reads.differ(&read.snapshot, range, *until, Timestamp::MAX)? {
            return Err(cause.into_error());
        }
    }
    Ok((read.grant(), ()))
}
