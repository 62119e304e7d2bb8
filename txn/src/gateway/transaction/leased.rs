//! Reads of global tables under read leases. A read lease is a period in which a tablet is not
//! written, so these reads take no locks. The engine checks at the commit that they are still
//! valid.

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;

use super::Transaction;
use crate::api::{Leased, READ_LEASE, ReadAt, Result};

/// After this many leased ranges, a transaction locks its further reads. That bounds the size of
/// the request that locks the leased ranges if a lease expires.
const MAX_RANGES: usize = 4_096;

impl Transaction {
    /// The timestamp bounds for a read under a read lease, or `None` if the transaction has to lock
    /// instead.
    #[must_use]
    pub fn lease_read(&self) -> Option<ReadAt> {
        let (state, now) = (self.state(), self.node.clock().now().latest);
        let age = self.age();
        // A retry of a long transaction could outlast its leases again, so make it lock instead.
        // Wound-wait then lets it finish.
        let may_starve = age.first != self.id() && now.since(age.began) > READ_LEASE;
        let ranges: usize = state.leased.values().map(|leased| leased.ranges.len()).sum();
        (!may_starve && ranges < MAX_RANGES)
            .then_some(ReadAt::Strong { min: state.after, began: now })
    }

    /// Call this after each read. If the read may have seen a commit from after the end of one of
    /// the transaction's read leases, this locks the leased ranges and checks that they are
    /// unchanged.
    ///
    /// # Errors
    /// [`crate::TxnError::Conflict`] if they have changed.
    pub async fn check_leased_reads(&self) -> Result<()> {
        let has_passed = {
            let state = self.state();
            state.leased.values().any(|leased| leased.until < state.after)
        };
        if has_passed { self.check_locks().await } else { Ok(()) }
    }

    /// Records that the transaction has read ranges that a lease keeps unchanged from `at` to
    /// `until`.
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
