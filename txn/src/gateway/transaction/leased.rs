//! Reads of global tables (those with a replica in every region) under read leases. A read lease is
//! a period in which a tablet is not written, so these reads take no locks. At the commit, the
//! engine checks that the reads are still valid.

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;

use super::Transaction;
use crate::api::{Leased, READ_LEASE, ReadAt, Result};

/// Once a transaction has read this many ranges under read leases, its further reads take locks. If
/// a read lease expires, the transaction must lock the ranges that it read under the lease, and
/// this limit bounds the size of that lock request.
const MAX_RANGES: usize = 4_096;

impl Transaction {
    /// The timestamp bounds for a read under a read lease, or `None` if the transaction has to lock
    /// instead.
    #[must_use]
    pub fn lease_read(&self) -> Option<ReadAt> {
        let (state, now) = (self.state(), self.node.clock().now().latest);
        let age = self.age();
        // A transaction that outlasts a read lease aborts if the rows have changed, and so could
        // each of its retries. A retry therefore takes locks once the first attempt is older than
        // one read lease. Its age then guarantees that it eventually finishes.
        let may_starve = age.first != self.id() && now.since(age.began) > READ_LEASE;
        let ranges: usize = state.leased.values().map(|leased| leased.ranges.len()).sum();
        (!may_starve && !self.is_optimistic() && state.restorable.is_none() && ranges < MAX_RANGES)
            .then_some(ReadAt::Strong { min: state.after, began: now })
    }

    /// Call this after each read. The read may have seen a commit that is later than the expiry of
    /// one of the transaction's read leases. In that case, this method locks the ranges that were
    /// read under read leases, and checks that they are unchanged. It also restores lost locks.
    ///
    /// # Errors
    /// [`crate::TxnError::Conflict`] if they have changed.
    pub async fn check_leased_reads(&self) -> Result<()> {
        self.restore_locks().await?;
        let has_passed = {
            let state = self.state();
            state.leased.values().any(|leased| leased.until < state.after)
        };
        if has_passed { self.check_locks().await } else { Ok(()) }
    }

    /// Records that the transaction has read `ranges` at timestamp `at`, under a read lease that
    /// keeps them unchanged up to timestamp `until`.
    pub fn read_under_lease(
        &self,
        tablet: TabletId,
        ranges: impl IntoIterator<Item = KeyRange>,
        (at, until): (Timestamp, Timestamp),
    ) {
        let mut state = self.state();
        state.after = state.after.max(at);
        let leased = state.leased.entry(tablet).or_insert(Leased { until, ranges: Vec::new() });
        leased.until = leased.until.min(until);
        leased.ranges.extend(ranges.into_iter().map(|range| (range, until)));
    }
}
