//! Bounds the memory for *inputs* (transactions and maintenance tasks) that a sequencer has logged
//! but this node has not executed yet.
//!
//! Every epoch with input is also stored in the node's data file. When execution lags, further
//! epochs wait there instead of in memory, and the executor reads them when their turn comes.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::input::Input;

/// The limit in bytes on each sequencer's inputs that wait in memory for execution. The same limit
/// applies separately to the total of all inputs that are being executed.
pub(super) const MAX_BYTES: usize = 8 << 20;

/// The input of one sequencer in one epoch.
#[derive(Debug)]
pub(super) enum EpochInput {
    InMemory {
        inputs: Vec<Input>,
        _permit: Option<OwnedSemaphorePermit>,
    },
    /// The input must be read from the data file.
    Stored,
}

impl EpochInput {
    /// Wraps inputs that a peer has relayed from a sequencer's log. They are not in the local data
    /// file, so they always stay in memory. Returns `None` if there are no inputs.
    pub(super) fn relayed(inputs: Vec<Input>) -> Option<Self> {
        (!inputs.is_empty()).then_some(Self::InMemory { inputs, _permit: None })
    }
}

/// The memory budget for one sequencer's input that awaits execution, with one permit per byte.
#[derive(Debug)]
pub(super) struct Backlog(Arc<Semaphore>);

impl Backlog {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_BYTES)))
    }

    /// Keeps a logged epoch's inputs in memory if the budget allows. Otherwise drops them and
    /// returns `Stored`, so that the executor reads them from the data file. `None` if there are no
    /// inputs.
    pub(super) fn admit(&self, inputs: Vec<Input>, bytes: usize) -> Option<EpochInput> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        (!inputs.is_empty()).then(|| match Arc::clone(&self.0).try_acquire_many_owned(bytes) {
            Ok(permit) => EpochInput::InMemory { inputs, _permit: Some(permit) },
            Err(_) => EpochInput::Stored,
        })
    }
}
