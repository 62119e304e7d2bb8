//! The policy for automatic splits and merges, by size and by load.
//!
//! About once a second, a tablet's leader measures its size and request rate, and asks the
//! [`Policy`].
//!
//! ```text
//!   bytes                                            requests per second
//!     |  split in the middle by bytes                  |  split at the key that halves the load
//!   ==+== split_size                                 ==+== split_load
//!     |                                                |
//!     |  nothing                                       |  nothing
//!     |                                                |
//!   --+-- split_size / 4 (sum of both tablets)       --+-- split_load / 8
//!     |  merge, if cold for merge_after                |  cold
//! ```
//!
//! A tablet is split only between *directories*. A directory is a row of a top-level (root) table
//! together with the rows that are interleaved in it.
//!
//! * **By size**, the key is the boundary nearest to half of the bytes, including old versions.
//!   Finding it scans the tablet ([`middle`]), which also corrects the size estimate. A tablet with
//!   a single directory is not scanned, and is skipped until it has doubled.
//! * **By load**, the key comes from a sample of requests ([`load`]). It must leave at least a
//!   quarter of them on either side; a request that spans the key counts for neither. Without such
//!   a key, the tablet is skipped for thirty *windows*. A window is the period over which requests
//!   are counted (`load_window`).
//! * **A merge** takes the right neighbour in the same root table, if both are cold, small
//!   together, and have the same placement. Manual splits are never merged automatically
//!   ([`TabletDescriptor::sticky`](meridian_replication::TabletDescriptor::sticky)).
//!
//! The gap between the thresholds prevents flapping. The measurements are also reset when the range
//! or the leader changes, so a tablet must be hot for another window, or cold for another
//! `merge_after`. A split by size has no such delay, so that it keeps up with bulk loads.
//!
//! Automatic splits and merges use the same log commands as manual ones (`spanner::autosplit`). If
//! the tablet is moved, frozen for a merge, or changed before the command is applied, the leader
//! decides again later. A merge requires that both tablets still have the generations that the
//! leader saw, so it cannot undo a concurrent manual change.
//!
//! # Limits
//!
//! * Old versions count, so a tablet shrinks only after garbage collection.
//! * A new leader measures the tablet by reading it.
//! * Both halves of a split stay on the same nodes until [balancing](super::balance) moves them.
//!
//! Sources: CockroachDB's `pkg/kv/kvserver/split/decider.go`, `split_queue.go` and
//! `merge_queue.go`; Spanner, OSDI 2012, section 2.2, and its documentation on load-based
//! splitting.

pub(crate) mod load;
pub(crate) mod middle;

use std::time::Duration;

use meridian_truetime::Moment;
use serde::{Deserialize, Serialize};

/// The thresholds for automatic splits and merges. All nodes should use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SplitOptions {
    /// A tablet is split above this many bytes, including old versions. The default is 64 MiB.
    /// `None` disables both merges and splits by size.
    pub split_size: Option<u64>,
    /// A tablet is split above this many reads and writes per second. The default is 2,500. `None`
    /// disables splits by load.
    pub split_load: Option<u32>,
    /// The window over which requests are counted. The default is 10 s.
    pub load_window: Duration,
    /// Two neighbours are merged if each one's request rate was below `split_load / 8` for this
    /// long, and their combined size is below `split_size / 4`. The default is 5 min. `None`
    /// disables merges.
    pub merge_after: Option<Duration>,
}

impl Default for SplitOptions {
    fn default() -> Self {
        Self {
            split_size: Some(64 << 20),
            split_load: Some(2_500),
            load_window: Duration::from_secs(10),
            merge_after: Some(Duration::from_mins(5)),
        }
    }
}

impl SplitOptions {
    /// The defaults for simulations in virtual time. Splits by load are off, so that an experiment
    /// keeps the tablets that it created.
    #[must_use]
    pub fn virtual_time() -> Self {
        Self { split_load: None, ..Self::default() }
    }

    /// The combined size below which two tablets may be merged.
    fn small(&self) -> Option<u64> {
        self.split_size.map(|size| size / 4)
    }

    fn is_cold(&self, rate: f64) -> bool {
        self.split_load.is_none_or(|load| rate * 8.0 < f64::from(load))
    }
}

/// If no key divides a hot tablet's requests, the next attempt comes after this many load windows.
const UNBALANCED_WINDOWS: u32 = 30;

/// The pause after a split or merge has failed.
const RETRY: Duration = Duration::from_secs(10);

/// How often a split yields to long-running transactions that have locked only a part of the tablet.
const PATIENCE: u32 = 12;

/// A tablet's size and load, as measured by its leader.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TabletStats {
    /// The size of the tablet's rows in bytes, or `None` until the leader has counted them.
    pub(crate) size: Option<u64>,
    /// Requests per second over the last `load_window`.
    pub(crate) rate: f64,
    /// How long the tablet's request rate has been low enough for a merge.
    pub(crate) cold_for: Duration,
}

/// What a leader should do with a tablet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Nothing,
    /// Split at the key that halves the size.
    SplitBySize,
    /// Split at the key that halves the sampled requests.
    SplitByLoad,
    /// Merge with the right neighbour, if the neighbour also [qualifies](Policy::may_merge).
    Merge,
}

/// Decides when to split or merge one tablet. It is reset when the tablet's leader or range
/// changes.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    options: SplitOptions,
    cold_since: Option<Moment>,
    /// The size that the tablet must exceed before the next attempt to split it by size.
    size_floor: u64,
    /// The earliest time for the next split by load.
    load_again: Option<Moment>,
    /// The earliest time for the next merge.
    merge_again: Moment,
    /// The earliest time for any action, after a failure.
    again: Moment,
    /// How often a split has yielded to a long-running transaction.
    yields: u32,
}

impl Policy {
    pub(crate) fn new(options: SplitOptions, now: Moment) -> Self {
        Self {
            options,
            cold_since: Some(now),
            size_floor: 0,
            load_again: None,
            merge_again: now,
            again: now,
            yields: 0,
        }
    }

    /// Records a measurement, and returns it together with how long the tablet has been cold.
    pub(crate) fn measured(&mut self, now: Moment, size: Option<u64>, rate: f64) -> TabletStats {
        self.cold_since =
            if self.options.is_cold(rate) { self.cold_since.or(Some(now)) } else { None };
        let cold_for = self.cold_since.map_or(Duration::ZERO, |since| now.since(since));
        TabletStats { size, rate, cold_for }
    }

    pub(crate) fn decide(&self, now: Moment, stats: &TabletStats) -> Decision {
        if now < self.again {
            return Decision::Nothing;
        }
        let is_hot = self.options.split_load.is_some_and(|load| stats.rate > f64::from(load));
        if stats.size.is_some_and(|size| size > self.size_floor && self.is_large(size)) {
            Decision::SplitBySize
        } else if is_hot && self.load_again.is_none_or(|again| now >= again) {
            Decision::SplitByLoad
        } else if now >= self.merge_again && self.is_ready(stats, 0) {
            Decision::Merge
        } else {
            Decision::Nothing
        }
    }

    /// Whether a tablet of this size should be split.
    pub(crate) fn is_large(&self, size: u64) -> bool {
        self.options.split_size.is_some_and(|split| size > split)
    }

    /// Whether the tablet should be merged with its right neighbour.
    pub(crate) fn may_merge(&self, left: &TabletStats, right: &TabletStats) -> bool {
        let (Some(left_size), Some(right_size)) = (left.size, right.size) else { return false };
        self.is_ready(left, right_size) && self.is_ready(right, left_size)
    }

    fn is_ready(&self, stats: &TabletStats, others: u64) -> bool {
        let is_small =
            stats.size.zip(self.options.small()).is_some_and(|(size, small)| size + others < small);
        is_small && self.options.merge_after.is_some_and(|after| stats.cold_for >= after)
    }

    /// Whether the rate is above half of the split threshold, so that requests should be sampled.
    pub(crate) fn is_warm(&self, rate: f64) -> bool {
        self.options.split_load.is_some_and(|load| rate * 2.0 > f64::from(load))
    }

    /// Records that the tablet is a single directory, and postpones splits by size until `size` has
    /// doubled. Returns true if no split by size was postponed before, so that the caller logs the
    /// problem only once.
    pub(crate) fn one_directory(&mut self, size: u64) -> bool {
        let first = self.size_floor == 0;
        self.size_floor = size.saturating_mul(2);
        first
    }

    /// Records that a full scan found only `counted` bytes where the estimate was `size`. The
    /// tablet is thus `split_size - counted` bytes short of a split. The next attempt waits until
    /// the estimate has grown by more than that.
    pub(crate) fn smaller(&mut self, size: u64, counted: u64) {
        let missing = self.options.split_size.unwrap_or(u64::MAX).saturating_sub(counted);
        self.size_floor = size.saturating_add(missing);
    }

    /// Records that no key divides the tablet's requests, and postpones splits by load. Returns
    /// true the first time, so that the caller logs the problem only once.
    pub(crate) fn unbalanced(&mut self, now: Moment) -> bool {
        let again = now.plus(self.options.load_window * UNBALANCED_WINDOWS);
        self.load_again.replace(again).is_none()
    }

    /// Schedules the next merge attempt for when the right neighbour will have been cold for
    /// `merge_after`. `right` is that neighbour's measurement, if known. If it is unknown, or the
    /// neighbour has been cold that long already, the attempt comes at `now + merge_after`.
    pub(crate) fn postpone_merge(&mut self, now: Moment, right: Option<&TabletStats>) {
        let after = self.options.merge_after.unwrap_or_default();
        let missing = right.map(|right| after.saturating_sub(right.cold_for));
        let again = missing.filter(|missing| !missing.is_zero());
        self.merge_again = now.plus(again.unwrap_or(after));
    }

    /// Records that a split or merge has failed.
    pub(crate) fn failed(&mut self, now: Moment) {
        self.again = now.plus(RETRY);
    }

    /// Records that a split has yielded to a long-running transaction.
    pub(crate) fn yielded(&mut self) {
        self.yields = self.yields.saturating_add(1);
    }

    /// Whether a split should still yield to every long-running transaction.
    pub(crate) fn is_patient(&self) -> bool {
        self.yields < PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A policy with a manual clock.
    struct Fixture {
        now: Moment,
        policy: Policy,
        stats: TabletStats,
    }

    impl Fixture {
        fn of(options: SplitOptions) -> Self {
            let now = Moment::START;
            let stats = TabletStats { size: None, rate: 0.0, cold_for: Duration::ZERO };
            Self { now, policy: Policy::new(options, now), stats }
        }

        fn begins() -> Self {
            Self::of(SplitOptions::default())
        }

        /// Advances the clock, records a measurement, and returns the decision.
        fn after(&mut self, seconds: u64, size: impl Into<Option<u64>>, rate: f64) -> Decision {
            self.now = self.now.plus(Duration::from_secs(seconds));
            self.stats = self.policy.measured(self.now, size.into(), rate);
            self.policy.decide(self.now, &self.stats)
        }
    }

    #[test]
    fn a_tablet_that_grows_is_split_by_size() {
        let mut fixture = Fixture::begins();
        assert_eq!(fixture.after(1, None, 10.0), Decision::Nothing, "it is being counted");
        assert_eq!(fixture.after(1, 60 * MIB, 10.0), Decision::Nothing);
        assert_eq!(fixture.after(1, 64 * MIB, 10.0), Decision::Nothing);
        assert_eq!(fixture.after(1, 64 * MIB + 1, 10.0), Decision::SplitBySize);
        // A failed split is not retried at once.
        fixture.policy.failed(fixture.now);
        assert_eq!(fixture.after(5, 70 * MIB, 10.0), Decision::Nothing);
        assert_eq!(fixture.after(5, 70 * MIB, 10.0), Decision::SplitBySize);
        // After the split, a half that keeps growing is split again without delay.
        let mut half = Fixture::begins();
        assert_eq!(half.after(1, 35 * MIB, 10.0), Decision::Nothing);
        assert_eq!(half.after(1, 65 * MIB, 10.0), Decision::SplitBySize);
    }

    #[test]
    fn one_large_directory_is_left_alone_until_it_has_doubled() {
        let mut fixture = Fixture::begins();
        assert_eq!(fixture.after(1, 70 * MIB, 0.0), Decision::SplitBySize);
        assert!(fixture.policy.one_directory(70 * MIB), "the first time is logged");
        assert_eq!(fixture.after(1, 71 * MIB, 0.0), Decision::Nothing);
        assert_eq!(fixture.after(3_600, 140 * MIB, 0.0), Decision::Nothing);
        assert_eq!(fixture.after(1, 141 * MIB, 0.0), Decision::SplitBySize);
        assert!(!fixture.policy.one_directory(141 * MIB), "the second is not");
        assert_eq!(fixture.after(1, 142 * MIB, 0.0), Decision::Nothing);
    }

    #[test]
    fn an_overestimated_size_raises_the_threshold() {
        let mut fixture = Fixture::begins();
        assert_eq!(fixture.after(1, 65 * MIB, 0.0), Decision::SplitBySize);
        fixture.policy.smaller(65 * MIB, 60 * MIB);
        assert_eq!(fixture.after(1, 69 * MIB, 0.0), Decision::Nothing);
        assert_eq!(fixture.after(1, 70 * MIB, 0.0), Decision::SplitBySize);
    }

    #[test]
    fn a_hot_tablet_is_split_by_load_and_an_indivisible_one_is_left_alone() {
        let mut fixture = Fixture::begins();
        assert_eq!(fixture.after(10, MIB, 1_000.0), Decision::Nothing);
        assert!(!fixture.policy.is_warm(1_000.0) && fixture.policy.is_warm(1_500.0));
        assert_eq!(fixture.after(10, MIB, 2_500.0), Decision::Nothing);
        assert_eq!(fixture.after(1, MIB, 2_600.0), Decision::SplitByLoad);
        assert!(fixture.policy.unbalanced(fixture.now), "the first time is logged");
        assert_eq!(fixture.after(299, MIB, 5_000.0), Decision::Nothing);
        assert_eq!(fixture.after(1, MIB, 5_000.0), Decision::SplitByLoad);
        assert!(!fixture.policy.unbalanced(fixture.now), "the second is not");
        // A split by size is still possible.
        assert_eq!(fixture.after(1, 65 * MIB, 5_000.0), Decision::SplitBySize);
    }

    #[test]
    fn small_cold_neighbours_are_merged() {
        let (mut left, mut right) = (Fixture::begins(), Fixture::begins());
        assert_eq!(left.after(299, 7 * MIB, 100.0), Decision::Nothing);
        assert_eq!(left.after(1, 7 * MIB, 100.0), Decision::Merge);
        right.after(300, 8 * MIB, 300.0);
        assert!(left.policy.may_merge(&left.stats, &right.stats));
        // No merge if the combined size reaches a quarter of the split size, or is unknown.
        for size in [Some(9 * MIB), None] {
            right.after(0, size, 300.0);
            assert!(!left.policy.may_merge(&left.stats, &right.stats));
        }
        // The right tablet's rate briefly exceeds `split_load / 8`, so that tablet must be cold for
        // another five minutes before a merge.
        right.after(0, 8 * MIB, 313.0);
        right.after(60, 8 * MIB, 300.0);
        assert!(!left.policy.may_merge(&left.stats, &right.stats));
        right.after(100, 8 * MIB, 300.0);
        assert!(!left.policy.may_merge(&left.stats, &right.stats));
        // The left tablet waits until its neighbour has been cold for long enough.
        left.policy.postpone_merge(left.now, Some(&right.stats));
        assert_eq!(left.after(199, 7 * MIB, 100.0), Decision::Nothing);
        assert_eq!(left.after(1, 7 * MIB, 100.0), Decision::Merge);
        right.after(200, 8 * MIB, 300.0);
        assert!(left.policy.may_merge(&left.stats, &right.stats));
        // If the merge does not happen, the next attempt comes a full `merge_after` later.
        left.policy.postpone_merge(left.now, Some(&right.stats));
        assert_eq!(left.after(299, 7 * MIB, 100.0), Decision::Nothing);
        assert_eq!(left.after(1, 7 * MIB, 100.0), Decision::Merge);
    }

    #[test]
    fn nothing_flaps() {
        // The halves of a split by size are too large to be merged.
        let (mut left, mut right) = (Fixture::begins(), Fixture::begins());
        assert_eq!(left.after(86_400, 32 * MIB, 0.0), Decision::Nothing);
        right.after(86_400, 32 * MIB, 0.0);
        assert!(!left.policy.may_merge(&left.stats, &right.stats));
        // The halves of a split by load must be cold for five minutes before they merge. That time
        // counts from the first cold measurement.
        let mut half = Fixture::begins();
        assert_eq!(half.after(600, MIB, 1_250.0), Decision::Nothing);
        assert_eq!(half.after(299, MIB, 100.0), Decision::Nothing);
        assert_eq!(half.after(299, MIB, 100.0), Decision::Nothing);
        assert_eq!(half.after(1, MIB, 100.0), Decision::Merge);
        // The result of a merge is neither large nor hot enough to be split.
        let mut merged = Fixture::begins();
        assert_eq!(merged.after(1, 16 * MIB, 2.0 * 312.0), Decision::Nothing);
    }

    #[test]
    fn disabled_rules_make_no_decisions() {
        let all_off =
            SplitOptions { split_size: None, split_load: None, ..SplitOptions::default() };
        let mut fixture = Fixture::of(all_off);
        assert_eq!(fixture.after(600, 1_000 * MIB, 1e6), Decision::Nothing);
        assert_eq!(fixture.after(600, 0, 0.0), Decision::Nothing);
        assert!(!fixture.policy.is_warm(1e6));
        let mut fixture =
            Fixture::of(SplitOptions { merge_after: None, ..SplitOptions::default() });
        assert_eq!(fixture.after(86_400, 0, 0.0), Decision::Nothing);
        // The options for virtual time have no `split_load`, so a tablet is cold at any rate.
        let mut fixture = Fixture::of(SplitOptions::virtual_time());
        assert_eq!(fixture.after(300, 0, 1e6), Decision::Merge);
    }
}
