//! Merges the sequencers' logs into one global order: a pure state machine.
//!
//! Each log is a *lane*. The next inputs (transactions and maintenance tasks) come from the lane
//! whose next possible timestamp is lowest. Until that lane's sequencer has *closed* (logged) the
//! epoch of that timestamp, it may still add inputs to the epoch, so all other lanes wait.

use std::collections::VecDeque;

use meridian_truetime::Timestamp;

use super::calendar::Calendar;

#[derive(Debug)]
struct Lane<P> {
    /// The last epoch that is closed.
    closed: Timestamp,
    /// The sequencer's inputs that have not been merged yet, by epoch.
    parts: VecDeque<(Timestamp, P)>,
}

/// Merges the sequencers' logs by epoch, and within an epoch by sequencer.
#[derive(Debug)]
pub(super) struct Merge<P> {
    calendar: Calendar,
    lanes: Vec<Lane<P>>,
}

impl<P> Merge<P> {
    pub(super) fn new(calendar: Calendar, sequencers: usize) -> Self {
        let lane = |_| Lane { closed: Timestamp::MIN, parts: VecDeque::new() };
        Self { calendar, lanes: (0..sequencers).map(lane).collect() }
    }

    /// Records that a sequencer has closed all epochs up to `epoch`. `part` is its input in that
    /// epoch, if any.
    pub(super) fn close(&mut self, sequencer: usize, epoch: Timestamp, part: Option<P>) {
        let Some(lane) = self.lanes.get_mut(sequencer) else { return };
        if epoch > lane.closed {
            lane.closed = epoch;
            lane.parts.extend(part.map(|part| (epoch, part)));
        }
    }

    /// Takes the next inputs in the global order, with their first timestamp. `None` if they are
    /// not known yet.
    pub(super) fn next(&mut self) -> Option<(Timestamp, P)> {
        let (first, sequencer) = self.earliest()?;
        let (_, part) = self.lanes[sequencer].parts.pop_front()?;
        Some((first, part))
    }

    /// The lowest timestamp at which [`Self::next`] can still return an input.
    pub(super) fn frontier(&self) -> Timestamp {
        self.earliest().map_or(Timestamp::MIN, |(first, _)| first)
    }

    /// Finds the sequencer that has yet to close an epoch, and so blocks either other sequencers'
    /// inputs or a read at `wanted`. Returns its index, its last closed epoch, and the epoch that
    /// it has to close.
    pub(super) fn missing(&self, wanted: Timestamp) -> Option<(usize, Timestamp, Timestamp)> {
        let (frontier, sequencer) = self.earliest()?;
        let lane = &self.lanes[sequencer];
        let waiting = self.lanes.iter().filter_map(|lane| Some(lane.parts.front()?.0)).min();
        let wanted = (frontier <= wanted).then(|| self.calendar.epoch_of(wanted));
        let waiting = waiting.max(wanted)?;
        lane.parts.is_empty().then_some((sequencer, lane.closed, waiting))
    }

    fn earliest(&self) -> Option<(Timestamp, usize)> {
        let next = |(sequencer, lane): (usize, &Lane<P>)| {
            let known = lane.parts.front().map(|(epoch, _)| *epoch);
            let epoch = known.unwrap_or_else(|| self.calendar.next(lane.closed));
            (self.calendar.first(epoch, sequencer), sequencer)
        };
        self.lanes.iter().enumerate().map(next).min()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn ms(millis: u64) -> Timestamp {
        Timestamp::from_micros(millis * 1_000)
    }

    fn calendar() -> Calendar {
        Calendar::new(Duration::from_millis(10), 2)
    }

    #[test]
    fn an_epoch_waits_for_all_sequencers_that_come_before() {
        let (mut merge, first) = (Merge::new(calendar(), 2), |ms_, s| calendar().first(ms(ms_), s));
        merge.close(1, ms(20), Some("b"));
        assert_eq!(merge.next(), None);
        merge.close(0, ms(10), None);
        assert_eq!(merge.next(), None, "the first one may have something in epoch 20, too");
        assert_eq!(merge.missing(ms(0)), Some((0, ms(10), ms(20))));
        merge.close(0, ms(20), Some("a"));
        assert_eq!(merge.next(), Some((first(20, 0), "a")));
        assert_eq!(merge.next(), Some((first(20, 1), "b")));
        assert_eq!((merge.next(), merge.frontier()), (None, first(30, 0)));
        assert_eq!(merge.missing(ms(30)), None, "nobody waits");
        assert_eq!(merge.missing(ms(45)), Some((0, ms(20), ms(40))));
        // The first sequencer's input does not wait for the second sequencer's share of the same
        // epoch.
        merge.close(0, ms(30), Some("c"));
        assert_eq!(merge.next(), Some((first(30, 0), "c")));
        assert_eq!(merge.frontier(), first(30, 1));
    }

    #[test]
    fn the_merged_order_does_not_depend_on_arrival_order() {
        let parts: Vec<(usize, u64)> = vec![(0, 10), (0, 20), (0, 50), (1, 20), (1, 40), (1, 60)];
        let orders = (0_usize..64).map(|choice| {
            let (mut merge, mut out) = (Merge::new(calendar(), 2), Vec::new());
            let mut lanes = [&parts[..3], &parts[3..]].map(<[_]>::iter);
            for step in 0..12 {
                let from = (choice >> (step % 6)) & 1;
                let next = lanes[from].next().map(|part| (from, part));
                let next = next.or_else(|| lanes[1 - from].next().map(|part| (1 - from, part)));
                if let Some((lane, part)) = next {
                    merge.close(lane, ms(part.1), Some(part));
                }
                out.extend(std::iter::from_fn(|| merge.next()));
            }
            out
        });
        let orders: Vec<_> = orders.collect();
        assert_eq!(orders[0].len(), 5, "epoch 60 waits for the first sequencer");
        assert!(orders[0].is_sorted_by(|a, b| a.0 < b.0));
        assert!(orders.iter().all(|order| *order == orders[0]));
    }
}
