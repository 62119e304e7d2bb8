//! What the clients of all nodes are doing: the data of `pg_stat_activity` and `pg_locks`.
//!
//! Each node lists its connections in a [`Registry`], where their sessions publish a [`Status`].
//! Nothing crosses the network until a statement reads one of the views. Its [`Observer`] then asks
//! the [`service`] of every node, and merges the answers into a [`Survey`].

pub(crate) mod pid;
mod registry;
pub(crate) mod service;
mod status;
mod survey;

pub(crate) use registry::Registry;
pub use registry::{Registration, Signal};
pub(crate) use status::{QueryText, State, Status, WaitEvent, prefix};
pub(crate) use survey::{Observer, Survey};

use std::sync::{Mutex, MutexGuard, PoisonError};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
