//! Maps positions in Calvin's global order to timestamps. Each position holds one *input*: a
//! transaction or a maintenance task.
//!
//! An epoch is identified by its start time, which is a multiple of the epoch length. Its
//! timestamps are divided evenly among the sequencers, and each sequencer's inputs take consecutive
//! timestamps from the start of its share:
//!
//! ```text
//!   epoch 70 ms                          epoch 80 ms
//!   ├─ 1st sequencer ─┼─ 2nd ──────────┼─ 1st sequencer ...
//!    a b                c                d
//! ```
//!
//! A read at a timestamp therefore sees exactly the inputs up to that timestamp. The epoch length
//! and the number of sequencers never change.

use std::fmt;
use std::time::Duration;

use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::tablets::membership::EngineSettings;

/// The length of epochs, and how many sequencers share them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Calendar {
    /// The epoch length in nanoseconds.
    length: u64,
    sequencers: u64,
}

impl fmt::Display for Calendar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epochs of {:?} in {} regions", self.length(), self.sequencers)
    }
}

impl Calendar {
    pub(crate) fn new(length: Duration, sequencers: usize) -> Self {
        let length = u64::try_from(length.as_nanos()).unwrap_or(u64::MAX);
        Self { length: length.max(1_000), sequencers: (sequencers as u64).max(1) }
    }

    pub(crate) fn length(self) -> Duration {
        Duration::from_nanos(self.length)
    }

    /// The epoch that a timestamp lies in.
    pub(crate) fn epoch_of(self, at: Timestamp) -> Timestamp {
        Timestamp::from_nanos(at.as_nanos() - at.as_nanos() % self.length)
    }

    /// The epoch after this one.
    pub(crate) fn next(self, epoch: Timestamp) -> Timestamp {
        epoch.plus(self.length())
    }

    /// The last epoch that is over at this time.
    pub(crate) fn last_ended(self, now: Timestamp) -> Timestamp {
        self.epoch_of(now).minus(self.length())
    }

    /// How many inputs a sequencer may have in an epoch.
    pub(crate) fn max_inputs(self) -> usize {
        usize::try_from(self.length / self.sequencers).unwrap_or(usize::MAX)
    }

    /// The timestamp of a sequencer's first input in an epoch.
    pub(crate) fn first(self, epoch: Timestamp, sequencer: usize) -> Timestamp {
        let before = sequencer as u64 * (self.length / self.sequencers);
        Timestamp::from_nanos(epoch.as_nanos().saturating_add(before).saturating_add(1))
    }

    /// Decomposes a timestamp into its epoch, its sequencer, and its index among that sequencer's
    /// inputs.
    pub(crate) fn decompose(self, at: Timestamp) -> (Timestamp, usize, usize) {
        let epoch = self.epoch_of(at.prev());
        let (inside, share) =
            (at.prev().as_nanos() - epoch.as_nanos(), self.length / self.sequencers);
        let number = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        (epoch, number(inside / share), number(inside % share))
    }

    /// The timestamp of the input with this index, given the timestamp of input 0.
    pub(crate) fn at(first: Timestamp, index: usize) -> Timestamp {
        Timestamp::from_nanos(first.as_nanos().saturating_add(index as u64))
    }
}

/// The default epoch length (Thomson et al., section 3.1).
pub const EPOCH: Duration = Duration::from_millis(10);

/// How transactions are sequenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CalvinOptions {
    /// How long epochs are.
    pub epoch: Duration,
    /// The number of partitions into which each region's nodes divide the rows. With one, every
    /// node has all rows.
    pub partitions: usize,
}

impl From<CalvinOptions> for EngineSettings {
    fn from(CalvinOptions { epoch, partitions }: CalvinOptions) -> Self {
        let description = format!("calvin with epochs of {epoch:?} and {partitions} partitions");
        Self { description, partitions }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_ordered_by_epoch_sequencer_and_index() {
        let calendar = Calendar::new(Duration::from_micros(10), 3);
        let epoch = Timestamp::from_micros(70);
        assert_eq!(calendar.epoch_of(Timestamp::from_nanos(79_999)), epoch);
        assert_eq!(calendar.last_ended(Timestamp::from_micros(80)), epoch);
        assert_eq!(calendar.max_inputs(), 3_333);
        let mut positions = Vec::new();
        for epoch in [epoch, calendar.next(epoch)] {
            for sequencer in 0..3 {
                let first = calendar.first(epoch, sequencer);
                positions.extend(
                    [0, 1, calendar.max_inputs() - 1].map(|index| Calendar::at(first, index)),
                );
            }
        }
        assert!(positions.is_sorted_by(|a, b| a < b), "{positions:?}");
        assert_eq!(calendar.decompose(positions[0]), (epoch, 0, 0));
        assert_eq!(calendar.decompose(positions[8]), (epoch, 2, calendar.max_inputs() - 1));
        assert_eq!(calendar.decompose(positions[10]), (calendar.next(epoch), 0, 1));
        assert!(positions[..9].iter().all(|at| *at > epoch && *at <= calendar.next(epoch)));
    }
}
