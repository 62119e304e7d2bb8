//! A node's queue of table locks, as its tasks share it.

use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

use super::queue::Queue;
use crate::sync::lock;

#[derive(Debug, Default)]
pub(crate) struct SharedQueue {
    queue: Mutex<Queue>,
    pub(super) changed: Notify,
}

impl SharedQueue {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Queue> {
        lock(&self.queue)
    }
}
