//! Reads of global tables under read leases, which take no locks. The engine checks them at the commit.

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;

use super::Transaction;
use crate::api::{Leased, READ_LEASE, ReadAt, TxnError};

/// A transaction locks what it reads once it has read this many ranges under leases. That bounds the
/// request that may have to lock them.
const MOST_RANGES: usize = 4_096;

impl Transaction {
    /// How it reads under a lease now, or `None` if it has to lock.
    #[must_use]
    pub fn lease_read(&self) -> Option<ReadAt> {
        let (state, now) = (self.state(), self.node.clock().now().latest);
        let age = self.age();
        // Its earlier attempts may have outlasted their leases. Under locks its age protects it.
        let may_starve = age.first != self.id() && now.since(age.began) > READ_LEASE;
        let ranges: usize = state.leased.values().map(|leased| leased.ranges.len()).sum();
        (!may_starve && ranges < MOST_RANGES)
            .then_some(ReadAt::Strong { min: state.after, began: now })
    }

    /// To be called after a read. If that may have shown a commit from after the end of one of its leases,
    /// this makes sure that the commit has not changed what was read under the lease.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if it has.
    pub async fn check_leased_reads(&self) -> Result<(), TxnError> {
        let has_passed = {
            let state = self.state();
            state.leased.values().any(|leased| leased.until < state.after)
        };
        if has_passed { self.check_locks().await } else { Ok(()) }
    }

    /// It has read ranges of a tablet that stay as they are from `at` to `until`.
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
