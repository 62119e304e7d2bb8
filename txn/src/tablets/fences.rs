//! Schema fences: the oldest version of each table that a read or write may have been planned with,
//! by timestamp.
//!
//! Whoever reads or writes names the versions of the schema that it was planned under. A tablet keeps the
//! oldest one that will do for each table, its *fence*, and from when on that is so: who reads at an earlier
//! timestamp is held against the fence that there was then. So a schema change puts nobody off who reads as of
//! before it, not even if the table is dropped.

use std::collections::BTreeMap;

use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

/// The version that no plan has: the table is dropped.
const DROPPED: u64 = u64::MAX;

/// By the tables' ids. A table that isn't here was never written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fences(BTreeMap<u64, Vec<Fence>>);

/// The oldest version that will do from a timestamp on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Fence {
    since: Timestamp,
    version: u64,
}

impl Fences {
    /// From `since` on, no older version of a table will do than this one.
    pub(crate) fn raise(&mut self, table: u64, version: u64, since: Timestamp) {
        let fences = self.0.entry(table).or_default();
        if fences.iter().any(|known| known.since <= since && known.version >= version) {
            return;
        }
        // Each one stands for more than the one before it.
        fences.retain(|known| known.since < since || known.version > version);
        fences.push(Fence { since, version });
        fences.sort_unstable();
    }

    /// Takes in those of another tablet.
    pub(crate) fn absorb(&mut self, others: Self) {
        for (table, fences) in others.0 {
            for Fence { since, version } in fences {
                self.raise(table, version, since);
            }
        }
    }

    /// The oldest version of a table that will do as of `at`.
    pub(crate) fn as_of(&self, table: u64, at: Timestamp) -> u64 {
        let fences = self.0.get(&table).into_iter().flatten();
        fences.take_while(|fence| fence.since <= at).last().map_or(0, |fence| fence.version)
    }

    /// When a table's fence was last raised, as of `at`.
    pub(crate) fn raised_at(&self, table: u64, at: Timestamp) -> Timestamp {
        let fences = self.0.get(&table).into_iter().flatten();
        fences.map(|fence| fence.since).rfind(|since| *since <= at).unwrap_or_default()
    }

    /// Since when a table is dropped.
    pub(crate) fn dropped(&self, table: u64) -> Option<Timestamp> {
        let last = self.0.get(&table)?.last()?;
        (last.version == DROPPED).then_some(last.since)
    }

    /// Nobody reads below the horizon any more.
    pub(crate) fn forget(&mut self, horizon: Timestamp) {
        for fences in self.0.values_mut() {
            let over = fences.iter().filter(|fence| fence.since <= horizon).count();
            fences.drain(..over.saturating_sub(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: u64 = 100;

    fn ts(nanos: u64) -> Timestamp {
        Timestamp::from_nanos(nanos)
    }

    fn fences(of: &[(u64, u64)]) -> Fences {
        let mut fences = Fences::default();
        for (since, version) in of {
            fences.raise(TABLE, *version, ts(*since));
        }
        fences
    }

    /// As of each of these times.
    fn seen(fences: &Fences) -> Vec<u64> {
        [5, 10, 15, 20, 25, 30].map(|at| fences.as_of(TABLE, ts(at))).to_vec()
    }

    #[test]
    fn each_time_has_its_own() {
        let all = fences(&[(10, 1), (12, 1), (20, 3), (30, DROPPED)]);
        assert_eq!(seen(&all), [0, 1, 1, 3, 3, DROPPED]);
        assert_eq!((all.dropped(TABLE), all.dropped(TABLE + 1)), (Some(ts(30)), None));
        assert_eq!(all.0[&TABLE].len(), 3, "what says nothing new isn't kept");
        assert_eq!(fences(&[(10, 1)]).dropped(TABLE), None);
    }

    #[test]
    fn they_need_not_come_in_order() {
        let all = [(10, 1), (20, 3), (25, 3), (30, 4)];
        let mut reversed = all;
        reversed.reverse();
        assert_eq!(fences(&reversed), fences(&all));
        let mut left = fences(&[(10, 1), (30, 4)]);
        left.absorb(fences(&[(20, 3)]));
        assert_eq!(left, fences(&all));
        // A later one that is lower says nothing.
        assert_eq!(seen(&fences(&[(20, 1), (10, 3)])), [0, 3, 3, 3, 3, 3]);
    }

    #[test]
    fn what_nobody_reads_any_more_is_forgotten() {
        let mut all = fences(&[(10, 1), (20, 3), (30, 4)]);
        all.forget(ts(9));
        assert_eq!(seen(&all), [0, 1, 1, 3, 3, 4]);
        all.forget(ts(25));
        assert_eq!(seen(&all), [0, 0, 0, 3, 3, 4]);
        all.forget(ts(99));
        assert_eq!(seen(&all), [0, 0, 0, 0, 0, 4]);
    }
}
