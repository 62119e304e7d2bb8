//! Decides when a read can proceed although some inputs before its timestamp are unfinished: a pure
//! state machine. An *input* is a transaction or maintenance task in the global order.
//!
//! Rows are versioned, so later inputs never affect a read. A read waits only for the earlier
//! inputs that may write its keys. The [`Schedule`] knows these writers once all earlier inputs
//! have requested their locks. Reads cannot deadlock, because they only wait for earlier inputs.
//! The rule applies to the reads of clients and to those of stored procedures that the executor
//! runs, on any partition (Thomson et al., section 3.2).

use std::collections::BTreeMap;

use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;

use super::schedule::Schedule;

/// A read of some ranges at a timestamp.
#[derive(Debug)]
pub(super) struct Read<R> {
    pub(super) at: Timestamp,
    pub(super) ranges: Vec<KeyRange>,
    pub(super) reader: R,
}

/// The reads that wait for earlier inputs.
#[derive(Debug)]
pub(super) struct Reads<R> {
    /// Reads that wait until all inputs up to their timestamp have requested their locks.
    due: BTreeMap<Timestamp, Vec<Read<R>>>,
    /// Reads that wait for a conflicting writer, by that writer's timestamp.
    blocked: BTreeMap<Timestamp, Vec<Read<R>>>,
}

impl<R> Reads<R> {
    pub(super) fn new() -> Self {
        Self { due: BTreeMap::new(), blocked: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, read: Read<R>) {
        self.due.entry(read.at).or_default().push(read);
    }

    /// Records that an input is finished, so that the reads it blocked are checked again.
    pub(super) fn done(&mut self, at: Timestamp) {
        for read in self.blocked.remove(&at).unwrap_or_default() {
            self.add(read);
        }
    }

    /// Takes the reads that can proceed. Every input below `frontier` must be finished or in the
    /// schedule.
    pub(super) fn ready(&mut self, frontier: Timestamp, schedule: &Schedule) -> Vec<R> {
        let mut ready = Vec::new();
        while let Some(due) = self.due.first_entry().filter(|due| *due.key() < frontier) {
            for read in due.remove() {
                match schedule.last_writer(&read.ranges, read.at) {
                    Some(writer) => self.blocked.entry(writer).or_default().push(read),
                    None => ready.push(read.reader),
                }
            }
        }
        ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_waits_only_for_earlier_writers_of_its_rows() {
        let (at, key) = (Timestamp::from_nanos, |key: u8| KeyRange::point([key]));
        let (mut schedule, mut reads) = (Schedule::default(), Reads::new());
        schedule.add(at(1), vec![(key(1), true), (key(3), false)]);
        schedule.add(at(2), vec![(key(2), true)]);
        schedule.add(at(4), vec![(key(3), true)]);
        let both = KeyRange::new([1], Some(vec![3]));
        for (reader, place, range) in [("both", 3, both), ("free", 3, key(3)), ("late", 5, key(9))]
        {
            reads.add(Read { at: at(place), ranges: vec![range], reader });
        }
        assert_eq!(reads.ready(at(5), &schedule), ["free"]);
        for (done, ready) in [(2, vec![]), (1, vec!["both"])] {
            schedule.done(at(done));
            reads.done(at(done));
            assert_eq!(reads.ready(at(5), &schedule), ready);
        }
        assert_eq!(reads.ready(at(6), &schedule), ["late"]);
    }
}
