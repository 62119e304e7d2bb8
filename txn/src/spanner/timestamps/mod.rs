//! The timestamp allocator of one tablet under one leader. It assigns commit timestamps, and tracks
//! which are visible and which were promised to readers.
//!
//! # What is promised
//!
//! * Commit timestamps of a tablet increase in the order of its log (Spanner, OSDI 2012, section
//!   4.1.2: a leader assigns monotonically increasing timestamps, also across leaders).
//! * A read at t sees every write with a timestamp up to t, now and whenever it is repeated: reading
//!   raises the floor to t, so that no later write gets a timestamp at or below it.
//! * A version is invisible until its timestamp has certainly passed: it is *pending* from when its
//!   timestamp is assigned until it was applied and its commit wait is over.
//!
//! ```text
//!   assigned   ──s1────s2────s3────s4──▶   log order = timestamp order
//!   applied      x           x             (s2's answer isn't in yet)
//!   released     x                         (s3's commit wait goes on)
//!                └ visible = s1: what a strong read sees without waiting
//! ```
//!
//! Writes are acknowledged when they are visible, that is in the order of their timestamps; so a
//! strong read at `visible` has seen everything that was acknowledged in this tablet before it began.
//! That isn't enough: what it has missed must also come after what was acknowledged elsewhere. So a
//! strong read first waits for writes to its keys that have a timestamp up to when it began, and keeps
//! later ones from getting such a timestamp (`ReadAt::Strong`).
//!
//! The allocator belongs to one term of one leader. It is created after the new leader has applied
//! everything of earlier terms, and its floor is what that leader has to stay above: the last applied
//! timestamp, and the end of the earlier leaders' leases or what they said that they had taken
//! (`meridian_replication::raft::lease`). Whatever it assigns or promises is taken within the present
//! lease, so that the next leader stays above it in turn.

use std::collections::BTreeMap;

use meridian_truetime::{Timestamp, mutants};

/// Assigns timestamps and says what may be seen.
#[derive(Clone, Debug)]
pub struct TabletTimestamps {
    /// Everything that was assigned or promised to a reader; the next timestamp is above it.
    floor: Timestamp,
    /// Assigned and not yet visible; `true` once released.
    pending: BTreeMap<Timestamp, bool>,
    /// Every write at or below is visible or will never be.
    visible: Timestamp,
    /// Strong reads are no older: up to here, an earlier leader, or that of a tablet that was taken
    /// in, may have acknowledged writes.
    least: Timestamp,
}

impl TabletTimestamps {
    /// For a leader whose last applied write has the timestamp `last_applied`. What is above `earliest`,
    /// `TT.now().earliest`, has not certainly passed: it begins as pending, up to the last write.
    /// [`TabletTimestamps::inherited`] says that it has.
    #[must_use]
    pub fn new(last_applied: Timestamp, earliest: Timestamp) -> Self {
        let first = last_applied.min(earliest.next());
        let pending = BTreeMap::from([(first, false), (last_applied, false)]);
        Self { floor: last_applied, pending, visible: first.prev(), least: last_applied }
    }

    /// All that earlier leaders wrote has certainly passed; `last_applied` is the last of it.
    pub fn inherited(&mut self, last_applied: Timestamp) {
        let pending = self.pending.range(..=last_applied).map(|(at, _)| *at);
        for at in pending.collect::<Vec<_>>() {
            self.release(at);
        }
    }

    /// A timestamp for the next write: no lower than `at_least` (`TT.now().latest` when the request
    /// came in) and above everything assigned or promised before. Pending until released.
    ///
    /// # Panics
    /// At the end of the time axis, in the year 2554.
    pub fn assign(&mut self, at_least: Timestamp) -> Timestamp {
        let at = self.floor.next().max(at_least);
        assert!(at > self.floor, "the time axis has not ended");
        self.floor = at;
        self.pending.insert(at, false);
        at
    }

    /// Everything up to here was assigned or promised.
    #[must_use]
    pub fn floor(&self) -> Timestamp {
        self.floor
    }

    /// The write at `at` was applied and its wait is over, or it will never be applied.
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

    /// Everything at or below was released.
    #[must_use]
    pub fn visible(&self) -> Timestamp {
        self.visible
    }

    /// The lowest timestamp that a transaction may get that is about to commit here together with
    /// others; no write gets it that isn't of such a transaction.
    pub fn vote(&mut self) -> Timestamp {
        self.floor = self.floor.next();
        self.floor
    }

    /// What a transaction has written at that timestamp, here and elsewhere, is applied here: strong
    /// reads are no older.
    pub fn learn(&mut self, at: Timestamp) {
        self.promise(at);
        self.least = self.least.max(at);
    }

    /// Promises that no later write gets a timestamp at or below `at`.
    pub fn promise(&mut self, at: Timestamp) {
        self.floor = self.floor.max(at);
    }

    /// Closes a timestamp, the highest up to `at_most` that lies below everything that is pending: no
    /// later write gets it or one below, and whatever has is applied here.
    pub fn close(&mut self, at_most: Timestamp) -> Timestamp {
        let pending = self.pending.first_key_value().map(|(first, _)| first.prev());
        let pending = pending.filter(|_| !mutants::is("closed-too-high"));
        let at = pending.map_or(at_most, |pending| at_most.min(pending));
        self.promise(at);
        at
    }

    /// A timestamp, pending, for taking in another tablet, above everything that was assigned or
    /// promised there too. Strong reads are no older from here on.
    pub fn absorb(&mut self, at_least: Timestamp) -> Timestamp {
        let at = self.assign(at_least);
        self.least = at;
        at
    }

    /// Whether a read at `at` has to wait for a write that is pending at or below it.
    #[must_use]
    pub fn must_wait(&self, at: Timestamp) -> bool {
        self.pending.first_key_value().is_some_and(|(first, _)| *first <= at)
    }

    /// The timestamp of a strong read that has to see everything up to `min`: the newest that needs
    /// no wait, if that is enough.
    pub fn strong_read(&mut self, min: Timestamp) -> Timestamp {
        let at = self.visible.max(self.least).max(min);
        if !mutants::is("read-raises-no-floor") {
            self.promise(at);
        }
        at
    }
}

#[cfg(test)]
mod tests;
