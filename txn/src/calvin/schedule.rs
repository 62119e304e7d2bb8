//! The deterministic lock manager (Thomson et al., section 3): a pure state machine.
//!
//! *Inputs* (transactions and maintenance tasks) request all their locks at once, in the global
//! order. An input gets them when every earlier input that conflicts with it has finished.
//! Conflicting inputs therefore run in order, others run concurrently, and there are no deadlocks.
//!
//! The wait graph has an edge for each conflicting pair, so n inputs that wait for one key cost
//! O(n²).

use std::collections::{BTreeMap, BTreeSet};

use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;

/// A key range, with `true` for a write lock or `false` for a read lock.
pub(super) type Lock = (KeyRange, bool);

#[derive(Debug, Default)]
struct Active {
    locks: Vec<Lock>,
    /// The number of earlier inputs that this one waits for.
    before: usize,
    /// The later inputs that wait for this one.
    after: Vec<Timestamp>,
}

/// The locks that inputs hold or wait for.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    active: BTreeMap<Timestamp, Active>,
    /// For each single key, the inputs that hold or wait for its lock (`true` for a write lock).
    keys: BTreeMap<Vec<u8>, BTreeMap<Timestamp, bool>>,
    /// The range locks that each input holds or waits for.
    ranges: BTreeMap<Timestamp, Vec<Lock>>,
}

impl Schedule {
    /// The inputs that hold or wait for a conflicting lock.
    fn conflicts(&self, range: &KeyRange, writes: bool) -> impl Iterator<Item = Timestamp> {
        let inside = self.keys.range(range.start.clone()..);
        let inside = inside.take_while(|(key, _)| range.contains(key)).flat_map(|(_, held)| held);
        let on_keys = inside.filter(move |(_, also)| **also || writes).map(|(at, _)| *at);
        let meets = move |(other, also): &Lock| (*also || writes) && other.overlaps(range);
        let on_ranges = self.ranges.iter().filter(move |(_, locks)| locks.iter().any(meets));
        on_keys.chain(on_ranges.map(|(at, _)| *at))
    }

    /// The last unfinished input up to the timestamp `through` that may write to these ranges.
    pub(super) fn last_writer(&self, ranges: &[KeyRange], through: Timestamp) -> Option<Timestamp> {
        let writers = ranges.iter().flat_map(|range| self.conflicts(range, false));
        writers.filter(|writer| *writer <= through).max()
    }

    /// Requests all locks of the next input in the order. Returns whether they are granted at once.
    pub(super) fn add(&mut self, at: Timestamp, locks: Vec<Lock>) -> bool {
        let before: BTreeSet<Timestamp> =
            locks.iter().flat_map(|(range, writes)| self.conflicts(range, *writes)).collect();
        for other in &before {
            if let Some(other) = self.active.get_mut(other) {
                other.after.push(at);
            }
        }
        for (range, writes) in &locks {
            if range.is_point() {
                let held = self.keys.entry(range.start.clone()).or_default();
                *held.entry(at).or_default() |= writes;
            } else if !range.is_empty() {
                self.ranges.entry(at).or_default().push((range.clone(), *writes));
            }
        }
        let before = before.len();
        self.active.insert(at, Active { locks, before, after: Vec::new() });
        before == 0
    }

    /// Releases an input's locks, and returns the inputs that now hold all of theirs, in order.
    pub(super) fn done(&mut self, at: Timestamp) -> Vec<Timestamp> {
        let Some(Active { locks, after, .. }) = self.active.remove(&at) else { return Vec::new() };
        self.ranges.remove(&at);
        for (range, _) in locks.iter().filter(|(range, _)| range.is_point()) {
            if let Some(held) = self.keys.get_mut(&range.start) {
                held.remove(&at);
                if held.is_empty() {
                    self.keys.remove(&range.start);
                }
            }
        }
        let mut free = Vec::new();
        for next in after {
            if let Some(waiting) = self.active.get_mut(&next) {
                waiting.before -= 1;
                if waiting.before == 0 {
                    free.push(next);
                }
            }
        }
        free
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn key(key: u8) -> KeyRange {
        KeyRange::point([key])
    }

    fn range(start: u8, end: u8) -> KeyRange {
        KeyRange::new([start], Some(vec![end]))
    }

    fn at(nanos: u64) -> Timestamp {
        Timestamp::from_nanos(nanos)
    }

    #[test]
    fn readers_share_and_writers_wait_for_their_turn() {
        let mut schedule = Schedule::default();
        assert!(schedule.add(at(1), vec![(key(1), false), (key(2), true)]));
        assert!(schedule.add(at(2), vec![(key(1), false)]));
        assert!(!schedule.add(at(3), vec![(key(1), true)]));
        assert!(!schedule.add(at(4), vec![(range(0, 2), false)]), "nobody overtakes");
        assert!(schedule.add(at(5), vec![(key(3), true)]));
        assert_eq!(schedule.done(at(1)), []);
        assert_eq!(schedule.done(at(2)), [at(3)]);
        assert_eq!(schedule.done(at(3)), [at(4)]);
        assert!(!schedule.add(at(6), vec![(key(0), true)]), "a range has all keys in it");
        assert_eq!(schedule.done(at(4)), [at(6)]);
        assert_eq!([schedule.done(at(5)), schedule.done(at(6))], [[], []]);
        assert!(schedule.active.is_empty() && schedule.keys.is_empty());
        assert!(schedule.ranges.is_empty());
    }

    #[test]
    fn conflicting_inputs_are_executed_in_order_and_all_are_in_the_end() {
        for seed in 0..200 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut lock = |_| match rng.random_range(0..10_u8) {
                start @ 0..3 => (range(start, start + 4), start == 0),
                other => (key(other), rng.random_bool(0.5)),
            };
            let inputs: Vec<Vec<Lock>> =
                (0..30).map(|count| (0..count % 4).map(&mut lock).collect()).collect();
            let mut rng = StdRng::seed_from_u64(seed);
            let (mut schedule, mut running, mut over) = (Schedule::default(), vec![], vec![]);
            let mut queued = inputs.iter().enumerate();
            while over.len() < inputs.len() {
                if (running.is_empty() || rng.random_bool(0.6))
                    && let Some((index, locks)) = queued.next()
                {
                    if schedule.add(at(index as u64), locks.clone()) {
                        running.push(index);
                    }
                    continue;
                }
                let done = running.swap_remove(rng.random_range(0..running.len()));
                let free = schedule.done(at(done as u64));
                running.extend(free.iter().map(|at| usize::try_from(at.as_nanos()).expect("few")));
                over.push(done);
            }
            let conflict = |a: usize, b: usize| {
                let meets = |(x, w): &Lock| {
                    inputs[b].iter().any(|(y, v)| (*w || *v) && !x.intersect(y).is_empty())
                };
                inputs[a].iter().any(meets)
            };
            for (index, later) in over.iter().enumerate() {
                let overtaken = over[..index].iter().find(|o| *o > later && conflict(**o, *later));
                assert_eq!(overtaken, None, "seed {seed}: {later} came after it");
            }
        }
    }
}
