//! The log applier, which applies an ordered sequence of entries to a state machine.
//!
//! A tablet's replica is a deterministic state machine and one source of entries, its *feed*. The
//! feed is the replica's Raft log ([`raft`](crate::raft)), or anything else that gives every
//! replica the same entries in the same order, such as Calvin's merged sequencer log. The feed
//! decides the order and keeps entries durable; applying them is the same for all feeds.
//!
//! # Guarantees
//!
//! * Entries are applied one at a time, once each, in order. An entry at or below the last position is
//!   a bug in the feed, and ends the process.
//! * An entry's effects, its position and the feed's *memo* (Raft keeps the membership there) are one
//!   batch. A crash loses all of them or none, and loses only a suffix of the entries.
//! * An entry that does not change the data file may be applied again after a crash, because its
//!   position is recorded only with the next one that does. A state machine that remembers something
//!   of such entries persists it periodically.
//! * A closed applier begins no write, even if its feed is still delivering entries or an image.
//!
//! # Caveats
//!
//! * Applying makes nothing durable. After a crash the feed must redeliver what follows
//!   [`Applier::progress`], so it may discard an entry only after a later flush of the data file.
//! * An entry that affects several state machines of a node is applied while the others are paused.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use futures::channel::oneshot;
use meridian_storage::{DataSnapshot, DataStore, KeyRange, TabletId, WriteBatch};
use meridian_truetime::mutants;
use meridian_truetime::threads::blocking;
use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode, to_io};
use crate::snapshot::Image;
use crate::state_machine::{Members, Position, StateMachine};

/// How far a state machine has come; a record of its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The last entry that was applied.
    pub at: Option<Position>,
    /// What the feed wants to find again.
    pub memo: Vec<u8>,
}

impl Progress {
    /// Adds to a batch that a group has come so far.
    ///
    /// # Errors
    /// When it can't be encoded.
    pub(crate) fn record(&self, group: TabletId, batch: &mut WriteBatch) -> io::Result<()> {
        batch.put_record(progress_record(group), encode(self)?.to_vec());
        Ok(())
    }

    pub(crate) fn read(group: TabletId, view: &DataSnapshot) -> io::Result<Self> {
        match view.record(&progress_record(group)).map_err(to_io)? {
            Some(bytes) => decode(&bytes),
            None => Ok(Self::default()),
        }
    }
}

/// The name of a group's progress.
fn progress_record(group: TabletId) -> Vec<u8> {
    let mut name = b"feed/".to_vec();
    name.extend_from_slice(&group.get().to_be_bytes());
    name
}

/// Adds to a batch that nothing is known of a group's progress.
pub(crate) fn forget(group: TabletId, batch: &mut WriteBatch) {
    batch.delete_record(progress_record(group));
}

/// One entry of a feed.
#[derive(Clone, Copy, Debug)]
pub enum Entry<'e> {
    /// Only takes a position.
    Nothing,
    /// A command of the state machine.
    Command(&'e [u8]),
    /// The group has other members from here on.
    Members(&'e Members),
}

/// Held while something is applied.
enum Guards<'l> {
    #[expect(dead_code, reason = "held")]
    Shared(RwLockReadGuard<'l, ()>),
    #[expect(dead_code, reason = "held")]
    Alone(RwLockWriteGuard<'l, ()>),
}

impl<'l> Guards<'l> {
    fn take(applying: &'l RwLock<()>, alone: bool) -> Self {
        if alone {
            Self::Alone(blocking(|| applying.write().unwrap_or_else(PoisonError::into_inner)))
        } else {
            let wait = || applying.read().unwrap_or_else(PoisonError::into_inner);
            Self::Shared(applying.try_read().unwrap_or_else(|_| blocking(wait)))
        }
    }
}

/// Waits until everything that a data file was given is durable.
pub(crate) async fn flush(data: &DataStore) -> io::Result<()> {
    let (done, durable) = oneshot::channel();
    data.flush(Box::new(move |result| {
        let _ = done.send(result);
    }));
    durable.await.map_err(io::Error::other)?.map_err(to_io)
}

/// Applies what a feed delivers to one state machine.
#[derive(Debug)]
pub struct Applier {
    group: TabletId,
    data: DataStore,
    machine: Arc<dyn StateMachine>,
    /// Held alone by what concerns several groups of the node.
    applying: Arc<RwLock<()>>,
    progress: Mutex<Progress>,
    /// Read only while `applying` is held.
    is_closed: AtomicBool,
}

impl Applier {
    /// Takes up where the data file left off. `applying` is shared by all groups of a node.
    ///
    /// # Errors
    /// When the data file can't be read.
    pub fn open(
        group: TabletId,
        data: DataStore,
        machine: Arc<dyn StateMachine>,
        applying: Arc<RwLock<()>>,
    ) -> io::Result<Self> {
        let progress = Progress::read(group, &data.snapshot().map_err(to_io)?)?;
        let (progress, is_closed) = (Mutex::new(progress), false.into());
        Ok(Self { group, data, machine, applying, progress, is_closed })
    }

    /// Refuses all further entries and images. To wait for one that is being applied, lock `applying`.
    pub(crate) fn close(&self) {
        self.is_closed.store(!mutants::is("closed-replica-applies"), Ordering::Relaxed);
    }

    /// Locks `applying`. Fails if the replica may no longer change the data file or claim keys.
    fn begin_write(&self, alone: bool) -> io::Result<Guards<'_>> {
        let guards = Guards::take(&self.applying, alone);
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(io::Error::other("the replica is closed"));
        }
        if self.machine.is_over() {
            return Err(io::Error::other("another tablet has taken over what this replica held"));
        }
        Ok(guards)
    }

    /// Claims the key range of an image that is being received, given its records.
    ///
    /// # Errors
    /// When the applier is closed, or another replica owns the rows.
    pub(crate) fn offer(&self, records: &[(Vec<u8>, Vec<u8>)]) -> io::Result<()> {
        let _guards = self.begin_write(false)?;
        self.machine.offered(records).map(drop)
    }

    /// The group whose replica it is.
    #[must_use]
    pub fn group(&self) -> TabletId {
        self.group
    }

    /// Whether a command concerns other state machines of the node.
    pub(crate) fn concerns_others(&self, command: &[u8]) -> bool {
        self.machine.concerns_others(command)
    }

    /// The rows that belong to the state now.
    pub(crate) fn range(&self) -> io::Result<Option<KeyRange>> {
        self.machine.range(&self.data.snapshot().map_err(to_io)?)
    }

    /// How far the state machine has come. The feed goes on after it.
    #[must_use]
    pub fn progress(&self) -> Progress {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_progress(&self, progress: Progress) {
        *self.progress.lock().unwrap_or_else(PoisonError::into_inner) = progress;
    }

    /// Applies the entry at a position, and keeps `memo` instead of the last one, if there is one.
    /// What the command answered.
    ///
    /// # Errors
    /// When the data file fails, the applier is closed, or another state machine has taken over its rows.
    ///
    /// # Panics
    /// When the feed repeats itself.
    pub fn apply(
        &self,
        at: Position,
        entry: Entry<'_>,
        memo: Option<Vec<u8>>,
    ) -> io::Result<Bytes> {
        let concerns_others = match entry {
            Entry::Command(command) => self.machine.concerns_others(command),
            _ => false,
        };
        let _guards = self.begin_write(concerns_others)?;
        let mut progress = self.progress();
        let repeats = mutants::is("applied-twice") && progress.at == Some(at);
        assert!(progress.at < Some(at) || repeats, "an entry is applied once, in order");
        let mut batch = WriteBatch::default();
        let mut answer = Bytes::new();
        match entry {
            Entry::Nothing => {}
            Entry::Command(command) => {
                let view = self.data.snapshot().map_err(to_io)?;
                answer = self.machine.apply(at, command, &view, &mut batch);
            }
            Entry::Members(members) => self.machine.members_changed(members, &mut batch),
        }
        progress.at = Some(at);
        let silent = batch.is_empty() && memo.is_none();
        if let Some(memo) = memo {
            progress.memo = memo;
        }
        if !silent {
            progress.record(self.group, &mut batch)?;
            self.data.commit(batch).map_err(to_io)?;
        }
        self.machine.committed();
        self.set_progress(progress);
        Ok(answer)
    }

    /// An image of the state and the progress that belongs to it, which is durable by then.
    ///
    /// # Errors
    /// When the data file fails, or the state machine is blank.
    pub(crate) async fn image(&self) -> io::Result<(Progress, Image)> {
        let view = self.data.snapshot().map_err(to_io)?;
        // Both as of the view: they may have changed since.
        let progress = Progress::read(self.group, &view)?;
        let range = self.machine.range(&view)?;
        flush(&self.data).await?;
        let range = range.ok_or_else(|| io::Error::other("a blank replica"))?;
        Ok((progress, Image::of(view, range, self.machine.records())))
    }

    /// Replaces the state by an image, durably.
    ///
    /// # Errors
    /// When the image is incomplete, the data file fails, the applier is closed, or another replica owns the rows.
    pub(crate) async fn install(&self, progress: Progress, image: Image) -> io::Result<()> {
        blocking(|| image.verify())?;
        {
            let _guards = self.begin_write(true)?;
            let old = self.data.snapshot().map_err(to_io)?;
            let records = image.records()?;
            let incoming = self.machine.offered(&records)?;
            let ranges = self.machine.own(&old)?.into_iter().chain([incoming]);
            let mut batch = WriteBatch::default();
            self.machine.take_over(&records, &old, &mut batch)?;
            ranges.for_each(|range| batch.clear_range(range));
            for record in old.records(&self.machine.records()).map_err(to_io)? {
                batch.delete_record(record.map_err(to_io)?.0);
            }
            drop(old);
            progress.record(self.group, &mut batch)?;
            self.data.replace(batch, &mut image.into_batches()).map_err(to_io)?;
            tracing::info!(tablet = %self.group, at = ?progress.at, "installs an image");
            self.machine.restored(&self.data.snapshot().map_err(to_io)?)?;
            self.set_progress(progress);
        }
        flush(&self.data).await
    }
}

#[cfg(test)]
mod tests;
