//! The events that drive the [executor](super::executor).

use meridian_truetime::Timestamp;
use tokio::sync::oneshot;

use super::backlog::EpochInput;
use super::reads::Read;

/// The name under which its failure is reported.
pub(super) const EXECUTOR: &str = "the Calvin executor";

/// What the executor hears of.
#[derive(Debug)]
pub(super) enum Event {
    /// A sequencer has closed an epoch and all before it.
    Closed { sequencer: usize, epoch: Timestamp, inputs: Option<EpochInput> },
    /// The input at this place is done.
    Done(Timestamp),
    /// An input can't be done here any more: others have forgotten what this node has to know of it.
    Lost,
    /// A sequencer's inputs up to this one, or some of them, may never be heard of: they aren't kept any more.
    Forgotten(Timestamp),
    /// Somebody waits until everything up to there is executed.
    Wanted(Timestamp),
    /// Nobody needs rows any more that have gone to other partitions.
    Moved,
    /// Somebody wants to know when rows are as they will be as of a timestamp.
    Read(Read<oneshot::Sender<()>>),
}
