//! The queue of transactions whose locks this participant has
//! [released early](crate::spanner::commit::two_phase::early_release), before logging their
//! outcomes. A background *logging task* ensures that the queued outcomes reach the log.

use std::sync::Mutex;

use meridian_truetime::Timestamp;
use tokio::sync::{Notify, oneshot};

use crate::api::TxnId;
use crate::sync::lock;

/// This many outcomes are logged without further delay, because every read looks through them.
const FULL_BATCH: usize = 32;

/// A committed transaction whose outcome is not known to be in the participant's log.
#[derive(Debug)]
pub(crate) struct UnloggedOutcome {
    pub(crate) txn: TxnId,
    pub(crate) at: Timestamp,
    /// Tells the coordinator, which runs on the same node, whether the participant has logged and
    /// applied the outcome.
    pub(crate) applied: oneshot::Sender<bool>,
}

#[derive(Debug, Default)]
pub(crate) struct UnloggedOutcomes {
    /// The outcomes that the logging task has not taken yet, or `None` while no such task runs.
    queue: Mutex<Option<Vec<UnloggedOutcome>>>,
    /// Tells the logging task not to wait for more outcomes.
    pub(crate) is_due: Notify,
}

impl UnloggedOutcomes {
    /// Queues an outcome, and returns whether the caller must start the logging task.
    pub(crate) fn push(&self, outcome: UnloggedOutcome) -> bool {
        let mut queue = lock(&self.queue);
        let is_first = queue.is_none();
        let queued = queue.get_or_insert_default();
        queued.push(outcome);
        if queued.len() >= FULL_BATCH {
            self.is_due.notify_waiters();
        }
        is_first
    }

    pub(crate) fn take(&self) -> Vec<UnloggedOutcome> {
        lock(&self.queue).as_mut().map_or_default(std::mem::take)
    }

    /// Takes the queued outcomes. If there are none, it returns `None` and the logging task must end.
    pub(crate) fn take_or_stop(&self) -> Option<Vec<UnloggedOutcome>> {
        let mut queue = lock(&self.queue);
        queue.take_if(|it| it.is_empty());
        queue.as_mut().map(std::mem::take)
    }
}
