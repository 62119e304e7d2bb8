//! Passes the outcome of an *input* (a transaction or maintenance task) from the executor to the
//! gateway task that submitted the input.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use meridian_truetime::{Moment, Timestamp};
use tokio::sync::oneshot;

use crate::api::{Result, TxnError, TxnId};
use crate::sync::lock;

/// The result and timing of an executed input, for its gateway.
#[derive(Clone, Debug)]
pub(super) struct Executed {
    pub(super) at: Timestamp,
    /// How long the input waited for its epoch to end.
    pub(super) epoch: Duration,
    /// When this node learned the input's position in the order.
    pub(super) ordered: Moment,
    /// How long the input held its locks.
    pub(super) held: Duration,
    /// The part of `held` that was spent waiting for other partitions.
    pub(super) remote: Duration,
    /// How many partitions took part.
    pub(super) partitions: usize,
    /// If the input is a stored procedure call that ran again because its reads had changed: the
    /// new result.
    pub(super) answer: Option<Vec<u8>>,
}

pub(super) type Outcome = Result<Executed>;

#[derive(Debug, Default)]
pub(super) struct PendingOutcomes(Mutex<BTreeMap<TxnId, oneshot::Sender<Outcome>>>);

impl PendingOutcomes {
    pub(super) fn register(&self, id: TxnId) -> (Registration<'_>, oneshot::Receiver<Outcome>) {
        let (sender, receiver) = oneshot::channel();
        lock(&self.0).insert(id, sender);
        (Registration(self, id), receiver)
    }

    pub(super) fn is_awaited(&self, id: TxnId) -> bool {
        lock(&self.0).contains_key(&id)
    }

    /// Stops waiting for an input. Returns false if its outcome was already delivered.
    pub(super) fn cancel(&self, id: TxnId) -> bool {
        lock(&self.0).remove(&id).is_some()
    }

    pub(super) fn deliver(&self, id: TxnId, outcome: Outcome) {
        if let Some(waiting) = lock(&self.0).remove(&id) {
            let _ = waiting.send(outcome);
        }
    }

    /// Reports an unknown outcome for all inputs that are still awaited.
    pub(super) fn fail_all(&self, reason: &str) {
        for waiting in std::mem::take(&mut *lock(&self.0)).into_values() {
            let _ = waiting.send(Err(TxnError::Unknown { reason: reason.to_owned() }));
        }
    }
}

/// A guard that stops waiting for an input's outcome when the guard is dropped.
pub(super) struct Registration<'p>(&'p PendingOutcomes, TxnId);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.cancel(self.1);
    }
}
