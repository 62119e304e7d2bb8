//! Counts the stored rows that fragments read before they filter, for EXPLAIN ANALYZE.
//!
//! The released types of a fragment and its result cannot gain a field, so a fragment finds its counter
//! in the task that opens it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

tokio::task_local! {
    static CURRENT: RowsRead;
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RowsRead(Arc<AtomicU64>);

impl RowsRead {
    /// Counts the rows of the fragments that a future opens, whenever they are read.
    pub(crate) fn of<F: Future>(&self, opening: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), opening)
    }

    /// The counter for a fragment that is being opened.
    pub(crate) fn current() -> Self {
        CURRENT.try_with(Clone::clone).unwrap_or_default()
    }

    pub(crate) fn add(&self, rows: u64) {
        self.0.fetch_add(rows, Ordering::Relaxed);
    }

    /// The count since the last call.
    pub(crate) fn take(&self) -> u64 {
        self.0.swap(0, Ordering::Relaxed)
    }
}
