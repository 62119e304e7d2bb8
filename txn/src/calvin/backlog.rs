//! Bounds the memory for input that is logged but not executed.
//!
//! Every epoch with input is also stored in the node's data file. When execution lags, further
//! epochs wait there instead of in memory, and the executor reads them when their turn comes.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::input::Input;

/// The memory limit for each sequencer's waiting input, and separately for all input that is being
/// executed.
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
    /// Input that a peer has relayed. It is not in the data file, so it always stays in memory.
    /// `None` if it is empty.
    pub(super) fn relayed(inputs: Vec<Input>) -> Option<Self> {
        (!inputs.is_empty()).then_some(Self::InMemory { inputs, _permit: None })
    }
}

/// One sequencer's share of memory.
#[derive(Debug)]
pub(super) struct Backlog(Arc<Semaphore>);

impl Backlog {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_BYTES)))
    }

    /// Keeps a logged epoch's inputs in memory if the budget allows, and otherwise refers to the
    /// data file. `None` if there are no inputs.
    pub(super) fn admit(&self, inputs: Vec<Input>, bytes: usize) -> Option<EpochInput> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        (!inputs.is_empty()).then(|| match Arc::clone(&self.0).try_acquire_many_owned(bytes) {
            Ok(permit) => EpochInput::InMemory { inputs, _permit: Some(permit) },
            Err(_) => EpochInput::Stored,
        })
    }
}
