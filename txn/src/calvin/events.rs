//! The events that drive the [executor](super::executor).

use meridian_truetime::Timestamp;
use tokio::sync::oneshot;

use super::backlog::EpochInput;
use super::reads::Read;

/// The executor task's name in failure reports.
pub(super) const EXECUTOR: &str = "the Calvin executor";

#[derive(Debug)]
pub(super) enum Event {
    /// A sequencer has closed an epoch and all before it.
    Closed { sequencer: usize, epoch: Timestamp, inputs: Option<EpochInput> },
    /// The input with this timestamp was executed.
    Done(Timestamp),
    /// An input cannot be executed, because other partitions no longer have the votes or rows that
    /// it needs. This node must restore a checkpoint.
    NeedsCheckpoint,
    /// A sequencer's log was truncated up to this timestamp. If this node's executor has not got
    /// that far, the node must restore a checkpoint.
    Truncated(Timestamp),
    /// A task waits for the execution of all inputs up to this timestamp.
    Wanted(Timestamp),
    /// The rows that have moved to other partitions may now be deleted.
    Moved,
    /// A read waits for the earlier inputs that write its keys.
    Read(Read<oneshot::Sender<()>>),
}
