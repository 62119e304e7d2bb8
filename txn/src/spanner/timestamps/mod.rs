//! The timestamp allocator of one tablet under one leader, as a pure state machine. It assigns
//! commit timestamps, and tracks which writes are visible and which timestamps reads have used.
//!
//! # Guarantees
//!
//! * A leader assigns increasing timestamps, above those of earlier leaders (Spanner, section 4.1.2).
//! * A read at `t` is repeatable: it raises the *high-water mark* to `t`, and all later writes get
//!   timestamps above that mark.
//! * A write is *pending*, and invisible, from the assignment of its timestamp until it is applied and its
//!   commit wait is over.
//!
//! ```text
//!   assigned   ──s1────s2────s3────s4──▶   in log order
//!   applied      x           x             (s2's result has not arrived yet)
//!   released     x                         (s3 is in commit wait)
//!                └ visible = s1: what a strong read sees without waiting
//! ```
//!
//! Log order equals timestamp order only for the commit timestamps that this allocator assigns. A
//! participant in a multi-tablet commit uses the coordinator's timestamp, and may log that commit
//! after writes with higher timestamps (see `TabletTimestamps::record_commit`).
//!
//! A *strong read* must see every acknowledged write. A write with a timestamp from this allocator
//! is acknowledged only when it is visible, so reading at `visible` suffices for those. For writes
//! whose timestamps were chosen elsewhere, the read also stays at or above `min_strong_read`.
//!
//! External consistency needs more: a write that the read misses must be ordered after every write
//! that *other* tablets acknowledged before the read began. A strong read therefore raises the
//! high-water mark to its start time, and waits for the writes to its keys that are pending below
//! that time.
//!
//! The caller *reserves* each timestamp that it uses: it ensures that the leader lease covers the
//! timestamp (`meridian_replication::raft::lease`). A new leader creates its allocator after it has
//! applied all earlier entries. Its high-water mark starts at or above the last write and every
//! timestamp that earlier leaders may have reserved.

use std::collections::BTreeMap;

use meridian_truetime::{Timestamp, mutants};

/// Assigns commit timestamps, and decides which writes are visible.
#[derive(Clone, Debug)]
pub struct TabletTimestamps {
    /// The highest timestamp of any write or read so far. Later writes get higher ones.
    high_water_mark: Timestamp,
    /// The timestamps of writes that are not visible yet. `true` means that the write has finished
    /// or failed, and waits only for earlier ones.
    pending: BTreeMap<Timestamp, bool>,
    /// No write at or below this timestamp is pending.
    visible: Timestamp,
    /// Strong reads use at least this timestamp. It can exceed `visible`, because others also
    /// acknowledge writes to these keys: an earlier leader, a two-phase commit coordinator in
    /// another tablet, or a tablet that has since been merged into this one.
    min_strong_read: Timestamp,
}

impl TabletTimestamps {
    /// The allocator of a new leader. `last_applied` is the timestamp of the earlier leaders' last
    /// write, and `earliest` is `TT.now().earliest`. Writes above `earliest` may still be in commit
    /// wait, so they stay pending until `TabletTimestamps::release_inherited` is called.
    #[must_use]
    pub fn new(last_applied: Timestamp, earliest: Timestamp) -> Self {
        // The timestamps of the writes that may still be in commit wait are unknown. Two pending
        // entries stand for them all: the lowest possible timestamp and the highest.
        let first = last_applied.min(earliest.next());
        let pending = BTreeMap::from([(first, false), (last_applied, false)]);
        Self {
            high_water_mark: last_applied,
            pending,
            visible: first.prev(),
            min_strong_read: last_applied,
        }
    }

    /// Makes the writes of earlier leaders visible. Call it once `last_applied`, the timestamp of
    /// their last write, has passed.
    pub(crate) fn release_inherited(&mut self, last_applied: Timestamp) {
        let pending = self.pending.range(..=last_applied).map(|(at, _)| *at);
        for at in pending.collect::<Vec<_>>() {
            self.release(at);
        }
    }

    /// Assigns a write the timestamp `max(at_least, high_water_mark + 1)`. The write is pending
    /// until [`Self::release`] is called.
    ///
    /// # Panics
    /// If the timestamp overflows, which happens in the year 2554.
    pub fn assign(&mut self, at_least: Timestamp) -> Timestamp {
        let at = self.high_water_mark.next().max(at_least);
        assert!(at > self.high_water_mark, "the time axis has not ended");
        self.high_water_mark = at;
        self.pending.insert(at, false);
        at
    }

    /// The highest timestamp of any write or read so far. Later writes get higher ones.
    #[must_use]
    pub fn high_water_mark(&self) -> Timestamp {
        self.high_water_mark
    }

    /// Records that the write at `at` is applied and past its commit wait, or will never be
    /// applied.
    pub fn release(&mut self, at: Timestamp) {
        if let Some(released) = self.pending.get_mut(&at) {
            *released = true;
        }
        while let Some(first) = self.pending.first_entry() {
            if !first.get() {
                break;
            }
            let (at, _) = first.remove_entry();
            self.visible = self.visible.max(at);
        }
    }

    /// The timestamp up to which no write is pending.
    #[must_use]
    pub fn visible(&self) -> Timestamp {
        self.visible
    }

    /// Returns a prepare timestamp for two-phase commit: the next one above the high-water mark.
    pub(crate) fn assign_prepare(&mut self) -> Timestamp {
        self.high_water_mark = self.high_water_mark.next();
        self.high_water_mark
    }

    /// Records a commit whose timestamp was chosen by the coordinator in another tablet. Later
    /// strong reads include the commit, and later writes get higher timestamps.
    pub(crate) fn record_commit(&mut self, at: Timestamp) {
        self.raise_high_water_mark(at);
        self.min_strong_read = self.min_strong_read.max(at);
    }

    /// Raises the high-water mark, so that no later write gets a timestamp at or below `at`.
    pub(crate) fn raise_high_water_mark(&mut self, at: Timestamp) {
        self.high_water_mark = self.high_water_mark.max(at);
    }

    /// Closes and returns the highest timestamp that is at most `at_most` and below all pending
    /// writes. All writes up to the result are applied, and later writes get higher timestamps. The
    /// allocator does not track prepared transactions: the caller must keep `at_most` below them.
    pub fn close(&mut self, at_most: Timestamp) -> Timestamp {
        let pending = self.pending.first_key_value().map(|(first, _)| first.prev());
        let pending = pending.filter(|_| !mutants::is("closed-too-high"));
        let at = pending.map_or(at_most, |pending| at_most.min(pending));
        self.raise_high_water_mark(at);
        at
    }

    /// Assigns the timestamp of a merge with the right neighbour. `at_least` must exceed the
    /// neighbour's high-water mark. Later strong reads are at or above the returned timestamp.
    pub(crate) fn assign_merge(&mut self, at_least: Timestamp) -> Timestamp {
        let at = self.assign(at_least);
        self.min_strong_read = at;
        at
    }

    /// Whether a read at `at` has to wait for a write that is pending at or below it.
    #[must_use]
    pub fn must_wait(&self, at: Timestamp) -> bool {
        self.pending.first_key_value().is_some_and(|(first, _)| *first <= at)
    }

    /// The timestamps of the pending writes at or below `at`.
    pub(crate) fn pending_up_to(&self, at: Timestamp) -> impl Iterator<Item = Timestamp> {
        self.pending.range(..=at).map(|(at, _)| *at)
    }

    /// Returns the timestamp for a strong read: the lowest one that is at least `min` and includes
    /// all acknowledged writes. Later writes get higher timestamps.
    pub fn strong_read(&mut self, min: Timestamp) -> Timestamp {
        let at = self.visible.max(self.min_strong_read).max(min);
        if !mutants::is("read-raises-no-floor") {
            self.raise_high_water_mark(at);
        }
        at
    }
}

#[cfg(test)]
mod tests;
