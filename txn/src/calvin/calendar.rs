//! How places in the merged order are numbered: by timestamps.
//!
//! An epoch is named by when it begins, a multiple of its length. It is divided evenly among the sequencers, and the inputs
//! of each take the timestamps from where its part begins:
//!
//! ```text
//!   epoch 70 ms                          epoch 80 ms
//!   ├─ 1st sequencer ─┼─ 2nd ──────────┼─ 1st sequencer ...
//!    a b                c                d
//! ```
//!
//! So an input's timestamp follows from its place alone, and reads at a timestamp see all before it. Neither the length
//! nor the number of sequencers ever changes.

use std::fmt;
use std::time::Duration;

use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::tablets::membership::EngineSettings;

/// The length of epochs, and how many sequencers share them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Calendar {
    /// In nanoseconds.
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
    pub(crate) fn over(self, now: Timestamp) -> Timestamp {
        self.epoch_of(now).minus(self.length())
    }

    /// How many inputs a sequencer may have in an epoch.
    pub(crate) fn most(self) -> usize {
        usize::try_from(self.length / self.sequencers).unwrap_or(usize::MAX)
    }

    /// The timestamp of a sequencer's first input in an epoch.
    pub(crate) fn first(self, epoch: Timestamp, sequencer: usize) -> Timestamp {
        let before = sequencer as u64 * (self.length / self.sequencers);
        Timestamp::from_nanos(epoch.as_nanos().saturating_add(before).saturating_add(1))
    }

    /// The epoch, the sequencer and the place there that a timestamp stands for.
    pub(crate) fn place(self, at: Timestamp) -> (Timestamp, usize, usize) {
        let epoch = self.epoch_of(at.prev());
        let (inside, share) =
            (at.prev().as_nanos() - epoch.as_nanos(), self.length / self.sequencers);
        let number = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        (epoch, number(inside / share), number(inside % share))
    }

    /// That of the input at this place behind it.
    pub(crate) fn at(first: Timestamp, place: usize) -> Timestamp {
        Timestamp::from_nanos(first.as_nanos().saturating_add(place as u64))
    }
}

/// How long epochs last where nothing else is asked for (Thomson et al., section 3.1).
pub const EPOCH: Duration = Duration::from_millis(10);

/// How transactions are sequenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CalvinOptions {
    /// How long epochs are.
    pub epoch: Duration,
    /// Into how many partitions rows are divided among the nodes of a region; with one, each node has everything.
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
    fn places_follow_each_other_by_epoch_by_sequencer_and_by_place() {
        let calendar = Calendar::new(Duration::from_micros(10), 3);
        let epoch = Timestamp::from_micros(70);
        assert_eq!(calendar.epoch_of(Timestamp::from_nanos(79_999)), epoch);
        assert_eq!(calendar.over(Timestamp::from_micros(80)), epoch);
        assert_eq!(calendar.most(), 3_333);
        let mut places = Vec::new();
        for epoch in [epoch, calendar.next(epoch)] {
            for sequencer in 0..3 {
                let first = calendar.first(epoch, sequencer);
                places.extend([0, 1, calendar.most() - 1].map(|place| Calendar::at(first, place)));
            }
        }
        assert!(places.is_sorted_by(|a, b| a < b), "{places:?}");
        assert_eq!(calendar.place(places[0]), (epoch, 0, 0));
        assert_eq!(calendar.place(places[8]), (epoch, 2, calendar.most() - 1));
        assert_eq!(calendar.place(places[10]), (calendar.next(epoch), 0, 1));
        assert!(places[..9].iter().all(|at| *at > epoch && *at <= calendar.next(epoch)));
    }
}
