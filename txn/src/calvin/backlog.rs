//! Bounds the memory for input that is logged but not executed.
//!
//! Every epoch with input is also a record of the data file. When execution lags, further epochs wait
//! there instead of in memory, and the executor reads them when their turn comes.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::input::Input;

/// The most bytes of input that wait in memory for each sequencer, and that are being executed.
pub(super) const MAX_BYTES: usize = 8 << 20;

/// The input of one sequencer in one epoch.
#[derive(Debug)]
pub(super) enum EpochInput {
    InMemory {
        inputs: Vec<Input>,
        _permit: Option<OwnedSemaphorePermit>,
    },
    /// It is in the epoch's record.
    Stored,
}

impl EpochInput {
    /// Input that is not stored on this node; `None` if it is empty.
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

    /// Keeps stored input of this size in memory too, if there is room. `None` if it is empty.
    pub(super) fn admit(&self, inputs: Vec<Input>, bytes: usize) -> Option<EpochInput> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        (!inputs.is_empty()).then(|| match Arc::clone(&self.0).try_acquire_many_owned(bytes) {
            Ok(permit) => EpochInput::InMemory { inputs, _permit: Some(permit) },
            Err(_) => EpochInput::Stored,
        })
    }
}
