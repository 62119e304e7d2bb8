//! Notices when a node can no longer work, so that it is restarted instead of staying half alive.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use meridian_storage::{Health, StorageError};
use tokio::sync::watch;

/// Why a node must stop.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    /// Its disk has failed, is full or holds damaged data.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A task without which it cannot work has ended.
    #[error("{task} has failed: {reason}")]
    Task {
        /// The task.
        task: String,
        /// Its error or panic message.
        reason: String,
    },
}

/// Collects the first failure of a node. Clones share it.
#[derive(Clone, Debug)]
pub struct Watchdog {
    health: Health,
    first: Arc<watch::Sender<Option<Failure>>>,
}

impl Watchdog {
    pub(crate) fn new(health: Health) -> Self {
        Self { health, first: Arc::default() }
    }

    /// Records that the node must stop.
    pub fn report(&self, failure: Failure) {
        self.first.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(failure);
            is_first
        });
    }

    /// Records that a vital task has failed.
    pub fn task_failed(&self, task: impl ToString, reason: impl ToString) {
        self.report(Failure::Task { task: task.to_string(), reason: reason.to_string() });
    }

    /// Wraps a task without which the node cannot work, so that its panic stops the node.
    pub fn vital<F>(&self, name: &'static str, task: F) -> impl Future<Output = ()> + Send + use<F>
    where
        F: Future<Output = ()> + Send,
    {
        let watchdog = self.clone();
        AssertUnwindSafe(task).catch_unwind().map(move |ended| {
            if let Err(panic) = ended {
                watchdog.task_failed(name, panic_message(&*panic));
            }
        })
    }

    /// Waits for the first failure. Tasks also fail when the storage does; then that is the cause.
    pub async fn failed(&self) -> Failure {
        let mut reports = self.first.subscribe();
        let reported = async { reports.wait_for(Option::is_some).await.ok()?.clone() };
        tokio::select! {
            biased;
            error = self.health.failed() => error.into(),
            Some(failure) = reported => self.health.damage().map_or(failure, Failure::Storage),
        }
    }
}

/// The text that a panic was raised with.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("it panicked: {}", text.unwrap_or("no reason given"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_panic_of_a_vital_task_is_the_failure() {
        let watchdog = Watchdog::new(Health::default());
        watchdog.vital("a task that returns", async {}).now_or_never();
        assert!(watchdog.failed().now_or_never().is_none());
        watchdog.vital("the first", async { panic!("told to") }).now_or_never();
        watchdog.task_failed("the second", "a consequence");
        let failure = watchdog.failed().now_or_never().expect("it has failed");
        assert_eq!(failure.to_string(), "the first has failed: it panicked: told to");
    }
}
