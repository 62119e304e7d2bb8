//! Protected timestamps: a running read protects its snapshot from MVCC garbage collection.
//!
//! Spanner refuses reads older than the retention period. Here, as in PostgreSQL, a read or
//! read-only transaction that began within that period can finish, even if its table is dropped
//! meanwhile. The protection ends after [`LONGEST_READ`] retention periods, so that a forgotten
//! session cannot fill the disks. The read may then fail with
//! [`TxnError::TooOld`](crate::TxnError::TooOld).
//!
//! Each gateway registers its running reads in [`Readers`]. A node that wants to collect versions
//! *first* chooses a horizon h, one retention period below `TT.now().earliest`. It *then* asks all
//! gateways for their oldest read, and lowers h to the oldest timestamp t that they return.
//!
//! ```text
//!   collector  chooses h ──── asks ────┐             ┌──── collects below min(h, t)
//!   gateway         reads at t ────────┴─ returns t ─┴──── reads at t' ────▶
//! ```
//!
//! A gateway's response accounts for every running read that began before the collector asked. A
//! read that begins later normally has a timestamp less than one retention period old, which is
//! above h. Registering a read at its own gateway is therefore enough, and needs no message.
//!
//! # Limits
//!
//! * Collection runs in rounds, four per retention period. An unresponsive gateway delays it by one
//!   round. That gateway's reads may then fail, which SQL reports as a serialization failure.
//! * A read whose timestamp is already older than the retention period when it begins is protected
//!   only if its versions survive until the next round.
//! * A single-tablet read whose timestamp the leader chooses is not registered. It reads one
//!   storage snapshot, which collection does not affect.
//! * One old read holds back collection in all tablets.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_truetime::Timestamp;

use crate::sync::lock;

/// The default time for which old versions are kept.
pub const DEFAULT_RETENTION: Duration = Duration::from_hours(1);

/// A running read protects its snapshot until the snapshot is this many retention periods old.
pub const LONGEST_READ: u32 = 24;

/// The timestamps of a gateway's running reads, which garbage collection must keep readable.
#[derive(Debug, Default)]
pub struct Readers {
    /// The number of running reads at each timestamp.
    reading: Mutex<BTreeMap<Timestamp, usize>>,
    /// The garbage collection horizon that this node last computed.
    horizon: AtomicU64,
    /// The node's retention period.
    retention: Duration,
}

/// Protects a timestamp from garbage collection until this guard is dropped.
#[derive(Debug)]
pub struct Reading {
    readers: Arc<Readers>,
    at: Timestamp,
}

impl Readers {
    pub(crate) fn new(retention: Duration) -> Self {
        Self { retention, ..Self::default() }
    }

    /// Whether a read at `at` is still young enough at `now` to hold back garbage collection.
    #[must_use]
    pub fn protects(&self, at: Timestamp, now: Timestamp) -> bool {
        now.since(at) < self.retention.saturating_mul(LONGEST_READ)
    }

    /// Registers a read at a timestamp.
    #[must_use]
    pub fn read_at(self: &Arc<Self>, at: Timestamp) -> Reading {
        *lock(&self.reading).entry(at).or_default() += 1;
        Reading { readers: Arc::clone(self), at }
    }

    /// The timestamp of the oldest running read.
    #[must_use]
    pub fn oldest(&self) -> Option<Timestamp> {
        lock(&self.reading).first_key_value().map(|(at, _)| *at)
    }

    /// The garbage collection horizon that this node last computed. No protected read is below it.
    pub(crate) fn horizon(&self) -> Timestamp {
        Timestamp::from_nanos(self.horizon.load(Ordering::Acquire))
    }

    pub(crate) fn set_horizon(&self, horizon: Timestamp) {
        self.horizon.store(horizon.as_nanos(), Ordering::Release);
    }
}

impl Reading {
    /// The protected timestamp.
    #[must_use]
    pub fn at(&self) -> Timestamp {
        self.at
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        let mut reading = lock(&self.readers.reading);
        if let Some(count) = reading.get_mut(&self.at) {
            *count -= 1;
            if *count == 0 {
                reading.remove(&self.at);
            }
        }
    }
}

/// The garbage collection horizon at `now`, given the cluster's oldest running read.
pub(crate) fn horizon(now: Timestamp, retention: Duration, oldest: Timestamp) -> Timestamp {
    now.minus(retention).min(oldest.max(now.minus(retention * LONGEST_READ)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ts(seconds: u64) -> Timestamp {
        Timestamp::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn the_oldest_counts_until_its_last_reader_has_gone() {
        let readers = Arc::new(Readers::default());
        assert_eq!(readers.oldest(), None);
        let [late, old, other] = [20, 10, 10].map(|at| readers.read_at(ts(at)));
        assert_eq!(readers.oldest(), Some(ts(10)));
        drop(old);
        assert_eq!(readers.oldest(), Some(ts(10)));
        drop(other);
        assert_eq!(readers.oldest(), Some(ts(20)));
        drop(late);
        assert_eq!(readers.oldest(), None);
    }

    #[test]
    fn the_horizon_is_behind_the_retention_period_and_the_readers_but_not_for_ever() {
        let kept = |oldest| horizon(ts(1_000), Duration::from_secs(10), oldest);
        assert_eq!(kept(Timestamp::MAX), ts(990));
        assert_eq!(kept(ts(995)), ts(990));
        assert_eq!(kept(ts(950)), ts(950));
        assert_eq!(kept(ts(100)), ts(760));
    }
}
