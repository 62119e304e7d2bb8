//! Counts the server's own retries by their cause.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_txn::ConflictCause;
use serde::{Deserialize, Serialize};

/// The names of [`ConflictCause`], and a last one for all else, such as a changed schema.
const CAUSES: [&str; 7] = [
    "wound",
    "deadlock",
    "write_conflict",
    "read_validation",
    "lost_locks",
    "uncertainty",
    "other",
];

/// A count for each of [`CAUSES`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Retries([u32; CAUSES.len()]);

impl Retries {
    pub(super) fn total(self) -> u32 {
        self.0.into_iter().fold(0, u32::saturating_add)
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].saturating_add(other.0[at])))
    }

    /// The causes that have occurred.
    fn by_cause(self) -> impl Iterator<Item = (&'static str, u32)> {
        CAUSES.into_iter().zip(self.0).filter(|(_, count)| *count > 0)
    }

    pub(super) fn json(self) -> String {
        let fields: Vec<_> =
            self.by_cause().map(|(name, count)| format!("\"{name}\": {count}")).collect();
        format!("{{{}}}", fields.join(", "))
    }
}

/// The server's retries since a session's last commit. It can be read while a statement runs.
#[derive(Clone, Debug, Default)]
pub struct RetryCounter(Arc<Mutex<Retries>>);

impl RetryCounter {
    /// The name and the count of each cause that has occurred.
    pub fn by_cause(&self) -> impl Iterator<Item = (&'static str, u32)> {
        self.lock().by_cause()
    }

    pub(super) fn count(&self, cause: Option<&ConflictCause>) {
        let at = cause.and_then(|cause| CAUSES.iter().position(|name| *name == cause.name()));
        let count = &mut self.lock().0[at.unwrap_or(CAUSES.len() - 1)];
        *count = count.saturating_add(1);
    }

    pub(super) fn take(&self) -> Retries {
        std::mem::take(&mut *self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Retries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
