//! Schema fences: for each table and timestamp, the oldest schema version that is accepted.
//!
//! Every read and write names the schema versions that it was planned under. A tablet refuses the
//! request if a version is below the table's *fence* at the request's timestamp. Reads at
//! timestamps before a schema change therefore keep working, even after the table is dropped.

use std::collections::BTreeMap;

use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

/// The fence of a dropped table, which is above every real schema version.
const DROPPED: u64 = u64::MAX;

/// The fences of each table in timestamp order, by table id. A table without an entry accepts any
/// version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fences(BTreeMap<u64, Vec<Fence>>);

/// From `since` on, schema versions below `version` are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Fence {
    since: Timestamp,
    version: u64,
}

/// The last of a table's fences that was raised at or before `at`.
fn in_force(fences: &[Fence], at: Timestamp) -> Option<&Fence> {
    fences[..fences.partition_point(|fence| fence.since <= at)].last()
}

impl Fences {
    /// Refuses a table's schema versions below `version`, from `since` on.
    pub(crate) fn raise(&mut self, table: u64, version: u64, since: Timestamp) {
        let fences = self.0.entry(table).or_default();
        if in_force(fences, since).is_some_and(|known| known.version >= version) {
            return;
        }
        // Keep the versions strictly increasing with time.
        fences.retain(|known| known.since < since || known.version > version);
        fences.push(Fence { since, version });
        fences.sort_unstable();
    }

    /// Adds the fences of a merged tablet.
    pub(crate) fn absorb(&mut self, others: Self) {
        for (table, fences) in others.0 {
            for Fence { since, version } in fences {
                self.raise(table, version, since);
            }
        }
    }

    /// The oldest schema version of a table that is accepted at `at`.
    pub(crate) fn as_of(&self, table: u64, at: Timestamp) -> u64 {
        self.fence(table, at).map_or(0, |fence| fence.version)
    }

    /// The last time at or before `at` when the table's fence was raised, or timestamp 0 if none.
    pub(crate) fn raised_at(&self, table: u64, at: Timestamp) -> Timestamp {
        self.fence(table, at).map_or_default(|fence| fence.since)
    }

    fn fence(&self, table: u64, at: Timestamp) -> Option<&Fence> {
        in_force(self.0.get(&table)?, at)
    }

    /// When a table was dropped, if it was.
    pub(crate) fn dropped(&self, table: u64) -> Option<Timestamp> {
        let last = self.0.get(&table)?.last()?;
        (last.version == DROPPED).then_some(last.since)
    }

    /// Removes the fences that only reads below the garbage collection horizon would need.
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

    /// The fence at each of six timestamps.
    fn seen(fences: &Fences) -> Vec<u64> {
        [5, 10, 15, 20, 25, 30].map(|at| fences.as_of(TABLE, ts(at))).to_vec()
    }

    #[test]
    fn the_fence_depends_on_the_timestamp() {
        let all = fences(&[(10, 1), (12, 1), (20, 3), (30, DROPPED)]);
        assert_eq!(seen(&all), [0, 1, 1, 3, 3, DROPPED]);
        assert_eq!((all.dropped(TABLE), all.dropped(TABLE + 1)), (Some(ts(30)), None));
        assert_eq!(all.0[&TABLE].len(), 3, "what says nothing new isn't kept");
        assert_eq!(fences(&[(10, 1)]).dropped(TABLE), None);
    }

    #[test]
    fn fences_can_be_raised_in_any_order() {
        let all = [(10, 1), (20, 3), (25, 3), (30, 4)];
        let mut reversed = all;
        reversed.reverse();
        assert_eq!(fences(&reversed), fences(&all));
        let mut left = fences(&[(10, 1), (30, 4)]);
        left.absorb(fences(&[(20, 3)]));
        assert_eq!(left, fences(&all));
        // A later fence with a lower version has no effect.
        assert_eq!(seen(&fences(&[(20, 1), (10, 3)])), [0, 3, 3, 3, 3, 3]);
    }

    #[test]
    fn fences_below_the_horizon_are_removed() {
        let mut all = fences(&[(10, 1), (20, 3), (30, 4)]);
        all.forget(ts(9));
        assert_eq!(seen(&all), [0, 1, 1, 3, 3, 4]);
        all.forget(ts(25));
        assert_eq!(seen(&all), [0, 0, 0, 3, 3, 4]);
        all.forget(ts(99));
        assert_eq!(seen(&all), [0, 0, 0, 0, 0, 4]);
    }
}
