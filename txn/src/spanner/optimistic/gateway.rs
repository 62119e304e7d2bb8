//! Optimistic concurrency control at the gateway.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_storage::TabletId;
use meridian_truetime::{Timestamp, TrueTime};
use meridian_truetime_macros::async_impl;

use super::ReadCheck;
use crate::api::Result;
use crate::gateway::engine::ConcurrencyControl;
use crate::gateway::transaction::Transaction;
use crate::gateway::uncertain_reads::are_unchanged;

pub(crate) struct Optimistic(pub(crate) Arc<dyn TrueTime>);

#[async_impl]
impl ConcurrencyControl for Optimistic {
    fn snapshot(&self) -> Option<Timestamp> {
        Some(self.0.now().latest)
    }

    fn is_remote(&self, _: TabletId) -> bool {
        false
    }

    /// The reads of a strong snapshot have held together at some moment of the transaction.
    async fn check_reads(&self, _: &Transaction) -> Result<()> {
        Ok(())
    }

    fn release(&self, _: &Transaction) {}
}

/// Divides the reads that a commit must validate among their tablets.
pub(crate) async fn divide_reads(txn: &Transaction) -> Result<BTreeMap<TabletId, ReadCheck>> {
    let mut checks = BTreeMap::new();
    let Some((snapshot, ranges)) = txn.unlocked_reads() else { return Ok(checks) };
    for (range, mode) in ranges {
        for tablet in txn.node.tablets(&range).await? {
            txn.held.enlist(tablet.id);
            let check =
                checks.entry(tablet.id).or_insert(ReadCheck { snapshot, ranges: Vec::new() });
            check.ranges.push((range.intersect(&tablet.range), mode));
        }
    }
    Ok(checks)
}

/// Whether the reads of a failed commit are known to be current. One tablet may have refused a key that
/// was computed from an outdated row of another.
pub(crate) async fn are_reads_current(txn: &Transaction) -> bool {
    let Some((snapshot, reads)) = txn.unlocked_reads() else { return true };
    let ranges = reads.into_iter().map(|(range, _)| range).collect();
    let now = txn.node.clock().now().latest.max(snapshot);
    are_unchanged(&txn.node, None, ranges, (snapshot, now)).await == Ok(true)
}
