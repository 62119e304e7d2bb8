//! A coordinator's bookkeeping of the writes that it holds for other tablets. In one-entry commit,
//! the coordinator logs its participants' writes. They are *delivered* once the participants have
//! logged them too. A periodic task on the coordinator's leader sends overdue writes to their
//! participants.

use std::sync::Mutex;

use crate::api::TxnId;
use crate::sync::lock;

/// Tracks the writes that a one-entry coordinator stores until its participants have logged them.
#[derive(Debug, Default)]
pub(crate) struct Deliveries(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The transactions whose participants have logged their writes. The next log entry deletes the
    /// coordinator's copy of the writes; if that entry fails, the copy remains, and the periodic
    /// task sends it to the participants again.
    delivered: Vec<TxnId>,
    /// Whether the periodic task must look for writes to send to participants.
    is_pending: bool,
    is_delivering: bool,
}

impl Deliveries {
    /// Records that all participants of a one-entry commit have logged their writes.
    pub(crate) fn mark_delivered(&self, txn: TxnId) {
        lock(&self.0).delivered.push(txn);
    }

    pub(crate) fn take_delivered(&self) -> Vec<TxnId> {
        std::mem::take(&mut lock(&self.0).delivered)
    }

    /// Notifies the periodic task that the coordinator has stored writes for other tablets.
    pub(crate) fn mark_pending(&self) {
        lock(&self.0).is_pending = true;
    }

    pub(crate) fn is_pending(&self) -> bool {
        lock(&self.0).is_pending
    }

    /// Returns whether the periodic task should send pending writes to their participants now. If
    /// so, [`Self::end_round`] must follow.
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
