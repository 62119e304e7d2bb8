//! Whether a node's storage works, for the code that restarts or repairs the node.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::disk::watched::PendingIo;
use crate::error::StorageError;

/// The condition of one open [`Storage`](crate::Storage). Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Health(Arc<Reports>);

#[derive(Debug, Default)]
struct Reports {
    failure: FirstError,
    damage: FirstError,
    pending: Option<Arc<PendingIo>>,
}

impl Health {
    pub(crate) fn watching(pending: Arc<PendingIo>) -> Self {
        Self(Arc::new(Reports { pending: Some(pending), ..Reports::default() }))
    }

    /// If the disk is stalled, or just was, how long a read, write or sync has taken.
    #[must_use]
    pub fn stall(&self) -> Option<Duration> {
        self.0.pending.as_ref()?.stall()
    }

    /// Reports files that are readable but must not be used, for example because they are outdated.
    pub fn report_unusable(&self, file: &str, detail: &str) {
        self.report_failure(&StorageError::damaged(file, detail));
    }

    /// The error after which the storage must be opened again, if there was one.
    #[must_use]
    pub fn failure(&self) -> Option<StorageError> {
        self.0.failure.get()
    }

    /// Waits for [`Health::failure`].
    pub async fn failed(&self) -> StorageError {
        self.0.failure.wait().await
    }

    /// The first damage that was found. Damage to the data file that only a read has met is no
    /// failure: the other pages can still be read and written.
    #[must_use]
    pub fn damage(&self) -> Option<StorageError> {
        self.0.damage.get()
    }

    /// Waits for [`Health::damage`].
    pub async fn damaged(&self) -> StorageError {
        self.0.damage.wait().await
    }

    pub(crate) fn report_failure(&self, error: &StorageError) {
        match error {
            StorageError::Stopped { cause } => self.report_failure(cause),
            error => {
                if error.is_damage() {
                    self.report_damage(error);
                }
                self.0.failure.set(error);
            }
        }
    }

    pub(crate) fn report_damage(&self, error: &StorageError) {
        self.0.damage.set(error);
    }
}

/// Keeps the first error that it is given.
#[derive(Debug, Default)]
struct FirstError(watch::Sender<Option<StorageError>>);

impl FirstError {
    fn get(&self) -> Option<StorageError> {
        self.0.borrow().clone()
    }

    fn set(&self, error: &StorageError) {
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert_with(|| error.clone());
            is_first
        });
    }

    async fn wait(&self) -> StorageError {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(error) = self.get() {
                return error;
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }
}
