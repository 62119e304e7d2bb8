//! The events that drive the [executor](super::executor). An *input* is a transaction or
//! maintenance task, identified by its timestamp in the global order. A node that lags too far to
//! execute its inputs restores a *checkpoint*, a copy of another replica's data.

use meridian_truetime::Timestamp;
use tokio::sync::oneshot;

use super::backlog::EpochInput;
use super::reads::Read;

/// The executor task's name in failure reports.
pub(super) const EXECUTOR: &str = "the Calvin executor";

#[derive(Debug)]
pub(super) enum Event {
    /// A sequencer has closed `epoch` and all earlier epochs: it will add no more input to them.
    /// `inputs` is its input in `epoch`, if any.
    Closed { sequencer: usize, epoch: Timestamp, inputs: Option<EpochInput> },
    /// The input with this timestamp was executed.
    Done(Timestamp),
    /// An input's execution stopped early, and this node must restore a checkpoint. Either the
    /// executor cancelled the input, or other partitions no longer have the validation results or
    /// rows that it needs.
    NeedsCheckpoint,
    /// A sequencer's log was truncated up to this timestamp. If this node's executor has not got
    /// that far, the node must restore a checkpoint.
    Truncated(Timestamp),
    /// A task waits for the execution of all inputs up to this timestamp.
    Wanted(Timestamp),
    /// This node may now delete its copy of the rows that have moved to other partitions.
    Moved,
    /// A read waits for the earlier inputs that write its keys.
    Read(Read<oneshot::Sender<()>>),
}
