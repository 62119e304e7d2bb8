//! Protected timestamps: a running read keeps its snapshot from MVCC garbage collection.
//!
//! Spanner bounds reads in the past by the age of versions that are collected (Corbett et al., OSDI 2012,
//! section 4.1.4; its manual has an hour). Here, as in PostgreSQL, whoever reads at one timestamp for longer
//! than that has what is there at that timestamp kept until the read is over.
//!
//! # What is promised
//!
//! A read that began at a timestamp within the *retention period* is served to its end, however late it comes
//! to a tablet, and whatever becomes of the tablet's table meanwhile. A transaction that only reads is one
//! read. This lasts until the timestamp is [`LONGEST_READ`] retention periods old: somebody who forgets a session
//! must not fill the disks. Then the read may be refused ([`TxnError::TooOld`](crate::TxnError::TooOld)).
//!
//! # How
//!
//! A gateway has a register of the timestamps at which it reads ([`Readers`]). Whoever is about to collect
//! versions, or to end the tablets of a dropped table, *first* chooses a horizon that lies below
//! `TT.now().earliest` by the retention period; *then* it asks all gateways for the oldest timestamp in their
//! registers, and lowers the horizon to that.
//!
//! ```text
//!   collects   chooses h ──── asks ────┐          ┌──── keeps what is read at min(h, t) or above
//!   gateway         reads at t ────────┴─ says t ─┴──── reads at t' ────▶
//! ```
//!
//! A read that began before the question is in the answer. One that begins after it, at t', reads within the
//! retention period as of then, and so above h, which did as of earlier. Nothing has to be told when a read
//! begins or ends, and nothing while there is nothing to collect.
//!
//! # Caveats
//!
//! * A gateway that doesn't answer puts collection off, but only once: a quarter of the retention period. A
//!   read through one that was cut off for longer may be refused later; SQL reports that as a
//!   serialization failure.
//! * A timestamp that was older than the retention period when the read began is kept from the next question
//!   on, if it is there still.
//! * A lone read that leaves its timestamp to a leader has none to register until that has answered; what it
//!   reads then is one view of the data, which stays as it is.
//! * What is kept for one reader is kept in all tablets.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use meridian_truetime::Timestamp;

use crate::sync::lock;

/// For how long old versions are kept where nothing else is asked for.
pub const DEFAULT_RETENTION: Duration = Duration::from_hours(1);

/// What is read is kept until it is so many retention periods old.
pub const LONGEST_READ: u32 = 24;

/// The timestamps at which a gateway reads.
#[derive(Debug, Default)]
pub struct Readers {
    /// Each with how many read at it.
    reading: Mutex<BTreeMap<Timestamp, usize>>,
    /// Nobody reads below it, as far as was found out here last.
    horizon: AtomicU64,
    /// The node's retention period.
    retention: Duration,
}

/// Somebody reads at a timestamp until this is dropped.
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

    /// Somebody reads at this timestamp from here on.
    #[must_use]
    pub fn read_at(self: &Arc<Self>, at: Timestamp) -> Reading {
        *self.lock().entry(at).or_default() += 1;
        Reading { readers: Arc::clone(self), at }
    }

    /// The oldest timestamp that is read at.
    #[must_use]
    pub fn oldest(&self) -> Option<Timestamp> {
        self.lock().first_key_value().map(|(at, _)| *at)
    }

    /// Nobody in the cluster reads below it, as far as this node knows.
    pub(crate) fn horizon(&self) -> Timestamp {
        Timestamp::from_nanos(self.horizon.load(Ordering::Acquire))
    }

    pub(crate) fn set_horizon(&self, horizon: Timestamp) {
        self.horizon.store(horizon.as_nanos(), Ordering::Release);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Timestamp, usize>> {
        lock(&self.reading)
    }
}

impl Reading {
    /// When it reads.
    #[must_use]
    pub fn at(&self) -> Timestamp {
        self.at
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        let mut reading = self.readers.lock();
        if let Some(count) = reading.get_mut(&self.at) {
            *count -= 1;
            if *count == 0 {
                reading.remove(&self.at);
            }
        }
    }
}

/// What is kept at `now` if the oldest read is at that timestamp.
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
