//! Drives the [`Coordinator`] state machine, and wakes the commits that wait for their votes.

use std::collections::BTreeMap;
use std::sync::Mutex;

use meridian_truetime::Moment;
use tokio::sync::oneshot;

use crate::api::{Result, TxnError, TxnId};
use crate::spanner::commit::two_phase::coordinator::{Coordinator, Effect};
use crate::spanner::commit::two_phase::messages::{Commit, Vote};
use crate::sync::lock;

/// The two-phase commit coordinator of one tablet's leader.
#[derive(Debug, Default)]
pub(crate) struct CoordinatorDriver(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    machine: Coordinator,
    /// For each commit that waits for votes, the channel on which it gets the result: the commit
    /// timestamps that all participants accept, or the reason to abort.
    waiting: BTreeMap<TxnId, oneshot::Sender<Vote>>,
    /// Whether the leader's term has ended.
    is_closed: bool,
}

impl CoordinatorDriver {
    /// Gives access to the state machine. Unlike [`Self::step`], this does not wake a waiting
    /// commit, so an [`Effect::Commit`] or [`Effect::Abort`] must still go through `step`.
    pub(crate) fn with<T>(&self, run: impl FnOnce(&mut Coordinator) -> T) -> T {
        run(&mut lock(&self.0).machine)
    }

    /// Passes an event to the state machine. If that completes a transaction's voting, the result
    /// goes to the waiting commit. Returns whether the event has aborted the transaction.
    pub(crate) fn step(&self, event: impl FnOnce(&mut Coordinator) -> Option<Effect>) -> bool {
        let mut state = lock(&self.0);
        let (txn, result) = match event(&mut state.machine) {
            Some(Effect::Commit(txn, interval)) => (txn, Ok(interval)),
            Some(Effect::Abort(txn, error)) => (txn, Err(error)),
            Some(Effect::Notify(_) | Effect::Forget(_)) | None => return false,
        };
        let is_aborted = result.is_err();
        if let Some(waiter) = state.waiting.remove(&txn) {
            let _ = waiter.send(result);
        }
        is_aborted
    }

    /// Registers a commit request. The returned channel delivers the interval of commit timestamps
    /// that all participants accept, or the reason to abort.
    pub(crate) fn begin(&self, commit: &Commit, now: Moment) -> Result<oneshot::Receiver<Vote>> {
        let (txn, mut state) = (commit.part.txn.id, lock(&self.0));
        if state.is_closed {
            return Err(TxnError::Conflict);
        }
        if !state.machine.begin(txn, commit.participants.clone(), commit.expires, now) {
            return Err(TxnError::Unknown { reason: "it is being committed".to_owned() });
        }
        let (waiter, result) = oneshot::channel();
        state.waiting.insert(txn, waiter);
        drop(state);
        // Evaluate the votes now, because a vote to abort may have arrived before the request.
        self.step(|machine| machine.evaluate(txn));
        Ok(result)
    }

    /// Forgets the request and the votes of a transaction.
    pub(crate) fn end(&self, txn: TxnId) {
        let mut state = lock(&self.0);
        state.machine.end(txn);
        state.waiting.remove(&txn);
    }

    pub(super) fn close(&self) {
        let mut state = lock(&self.0);
        state.is_closed = true;
        state.waiting.clear();
    }
}
