//! A coordinator's bookkeeping of the writes that it holds for other tablets.

use std::sync::Mutex;

use crate::api::TxnId;
use crate::sync::lock;

/// Tracks which carried writes can be dropped, and whether any others may remain.
#[derive(Debug, Default)]
pub(crate) struct Deliveries(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The transactions whose carried writes the next entry drops. If that entry is refused, the writes
    /// become overdue and are delivered again.
    delivered: Vec<TxnId>,
    /// Whether the tablet may hold writes that no round of delivery is handling.
    is_pending: bool,
    is_delivering: bool,
}

impl Deliveries {
    /// Records that all participants have logged the writes that a transaction's entry carried.
    pub(crate) fn mark_delivered(&self, txn: TxnId) {
        lock(&self.0).delivered.push(txn);
    }

    pub(crate) fn take_delivered(&self) -> Vec<TxnId> {
        std::mem::take(&mut lock(&self.0).delivered)
    }

    /// Records that the replicated state holds writes for other tablets.
    pub(crate) fn mark_pending(&self) {
        lock(&self.0).is_pending = true;
    }

    pub(crate) fn is_pending(&self) -> bool {
        lock(&self.0).is_pending
    }

    /// Returns whether a round of delivery must run now. If so, [`Self::end_round`] must follow.
    pub(super) fn begin_round(&self) -> bool {
        let mut state = lock(&self.0);
        let begins = !state.is_delivering && std::mem::take(&mut state.is_pending);
        state.is_delivering |= begins;
        begins
    }

    pub(super) fn end_round(&self, writes_remain: bool) {
        let mut state = lock(&self.0);
        state.is_delivering = false;
        state.is_pending |= writes_remain;
    }
}
