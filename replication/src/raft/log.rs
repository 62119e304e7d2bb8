//! Implements openraft's log storage on a group's part of the node's log file.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use futures::channel::oneshot;
use futures::{Stream, StreamExt, TryStreamExt};
use meridian_storage::{LogMeta, LogStore, StorageError, TabletId};
use meridian_truetime::mutants;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};

use super::types::{Entry, LogId, RaftTypes, Vote};
use crate::codec::{decode, encode, to_io};

/// One group's part of a node's [`LogStore`].
#[derive(Clone, Debug)]
pub(crate) struct GroupLog {
    store: LogStore,
    group: TabletId,
    /// A commit index that is not stored yet. The next append writes it.
    committed: Option<Bytes>,
}

impl GroupLog {
    pub(crate) fn new(store: LogStore, group: TabletId) -> Self {
        Self { store, group, committed: None }
    }

    /// Runs one operation of the store and waits until it is durable.
    fn durably(
        &self,
        operation: impl FnOnce(&LogStore, TabletId, meridian_storage::Done),
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        let (done, durable) = oneshot::channel();
        operation(
            &self.store,
            self.group,
            Box::new(move |result| {
                let _ = done.send(result);
            }),
        );
        async move {
            match durable.await {
                Ok(result) => result.map_err(to_io),
                Err(oneshot::Canceled) => Err(io::Error::other("the log's writer has stopped")),
            }
        }
    }

    pub(super) fn meta<T: serde::de::DeserializeOwned>(
        &self,
        meta: LogMeta,
    ) -> io::Result<Option<T>> {
        match self.store.meta(self.group, meta) {
            Some(bytes) => decode(&bytes).map(Some),
            None => Ok(None),
        }
    }

    /// If a removal or a [`rebuild`](super::rebuild) once erased this log: the last entry that the
    /// replica may have acknowledged before then. The replica must not vote for a candidate whose
    /// log ends before that entry.
    pub(super) fn floor(&self) -> io::Result<Option<LogId>> {
        self.meta(LogMeta::Floor)
    }

    /// The ID of the last entry. If the log is empty, the ID of the last purged entry.
    pub(super) fn last_log_id(&self) -> io::Result<Option<LogId>> {
        let Some((_, last)) = self.store.bounds(self.group) else {
            return self.meta(LogMeta::Purged);
        };
        let entries = self.store.entries(self.group, last..last + 1).map_err(to_io)?;
        let Some((_, bytes)) = entries.first() else {
            return Err(io::Error::other("the log's last entry is missing"));
        };
        Ok(Some(decode::<Entry>(bytes)?.log_id()))
    }

    /// Removes the log, but records its last position. If the node gets a replica of this group
    /// again, that replica must not vote for a candidate with a shorter log.
    pub(super) async fn remove(&self) -> io::Result<()> {
        let Some(last) = self.last_log_id()? else { return Ok(()) };
        if self.floor()? < Some(last) && !mutants::is("removal-forgets-floor") {
            // No need to wait here: writes become durable in order, and the removal is awaited.
            self.store.put_meta(self.group, LogMeta::Floor, encode(&last)?, Box::new(|_| {}));
        }
        self.durably(LogStore::remove_group).await
    }

    /// Completes a purge that a crash interrupted. Call this before openraft sees the log. There
    /// are two cases:
    ///
    /// * Version 7 of the storage format stored the purge point in one write, and removed the
    ///   entries in a second.
    /// * A follower makes a received snapshot durable, and then purges the entries that it
    ///   replaces. After a crash in between, openraft finishes the purge only if those entries have
    ///   a lower term than the snapshot. That is not always true of uncommitted entries.
    pub(super) async fn repair(&mut self, applied: Option<LogId>) -> io::Result<()> {
        let Some((first, last)) = self.store.bounds(self.group) else { return Ok(()) };
        let purged = self.meta::<LogId>(LogMeta::Purged)?.filter(|purged| purged.index >= first);
        let installed = applied.filter(|applied| applied.index > last);
        match installed.or(purged) {
            Some(through) if !mutants::is("purge-in-two-steps") => self.purge(through).await,
            _ => Ok(()),
        }
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> std::ops::Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&index) => index,
        Bound::Excluded(&index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&index) => index.saturating_add(1),
        Bound::Excluded(&index) => index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

/// The most bytes of entries in one message to a follower.
const MAX_READ_BYTES: usize = 1 << 20;

impl RaftLogReader<RaftTypes> for GroupLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let entries = self.store.entries(self.group, bounds(&range)).map_err(to_io)?;
        entries.iter().map(|(_, bytes)| decode(bytes)).collect()
    }

    /// Reads in batches, because the entries to apply may not fit into memory together.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend {
        let (log, range) = (self.clone(), bounds(&range));
        let parts = futures::stream::try_unfold((log, range), |(mut log, range)| async move {
            if range.is_empty() {
                return Ok(None);
            }
            let entries = log.limited_get_log_entries(range.start, range.end).await?;
            if entries.first().map(|first| first.log_id().index) != Some(range.start) {
                return Err(io::Error::other(format!("the log lacks entry {}", range.start)));
            }
            let next = range.start + entries.len() as u64;
            let entries = futures::stream::iter(entries.into_iter().map(Ok));
            Ok::<_, io::Error>(Some((entries, (log, next..range.end))))
        });
        parts.try_flatten().boxed()
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.meta(LogMeta::Vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let entries = self.store.some_entries(self.group, start..end, MAX_READ_BYTES);
        let entries = entries.map_err(to_io)?;
        // The result is empty if a deposed leader's replication task asks for entries that were
        // just truncated. openraft tolerates that, whereas an error would end the replica.
        let mut bytes_read = 0;
        let mut decoded = Vec::with_capacity(entries.len());
        for (_, bytes) in &entries {
            // Check the limit before adding an entry's size. The first entry must be returned even
            // if it is oversized, or replication would stall.
            if bytes_read >= MAX_READ_BYTES {
                break;
            }
            bytes_read += bytes.len();
            decoded.push(decode(bytes)?);
        }
        Ok(decoded)
    }
}

impl RaftLogStorage<RaftTypes> for GroupLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<RaftTypes>, io::Error> {
        let last_purged_log_id = self.meta(LogMeta::Purged)?;
        Ok(LogState { last_purged_log_id, last_log_id: self.last_log_id()? })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = encode(vote)?;
        self.durably(|store, group, done| store.put_meta(group, LogMeta::Vote, vote, done)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // The commit index is only a hint for a restart, so it may be stale. It is written with the
        // next append.
        self.committed = committed.as_ref().map(encode).transpose()?;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        self.meta(LogMeta::Committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<RaftTypes>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut encoded: Vec<(u64, Bytes)> = Vec::new();
        for entry in entries {
            encoded.push((entry.log_id().index, encode(&entry)?));
        }
        let done = Box::new(move |result: Result<(), StorageError>| {
            callback.io_completed(result.map_err(to_io));
        });
        let committed = self.committed.take().map(|committed| (LogMeta::Committed, committed));
        self.store.append_with(self.group, encoded, committed, done);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let keep_through = last_log_id.map(|id| id.index);
        self.durably(|store, group, done| store.truncate_after(group, keep_through, done)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let (meta, through) = ((LogMeta::Purged, encode(&log_id)?), log_id.index);
        if mutants::is("purge-in-two-steps") {
            self.store.put_meta(self.group, meta.0, meta.1, Box::new(|_| {}));
            return self.durably(|log, group, done| log.purge_through(group, through, done)).await;
        }
        self.durably(|store, group, done| store.purge_with(group, through, Some(meta), done)).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meridian_storage::{SimulatedDisk, Storage, StorageOptions};
    use meridian_truetime::{CostModel, World};

    use super::*;
    use crate::raft::machine::log_id;
    use crate::state_machine::Position;

    const GROUP: TabletId = TabletId::new(7);

    fn at(term: u64, index: u64) -> LogId {
        log_id(Position { term, index })
    }

    /// A log with the entries 2 to 5 of term 3.
    async fn filled(world: &World, disk: &SimulatedDisk) -> GroupLog {
        let log = open(world, disk);
        let entry = |index| (index, encode(&Entry::new_blank(at(3, index))).expect("encoded"));
        let entries = (2..=5).map(entry).collect();
        log.durably(|store, group, done| store.append(group, entries, done)).await.expect("stored");
        log
    }

    fn open(world: &World, disk: &SimulatedDisk) -> GroupLog {
        let options = StorageOptions::default();
        let storage = Storage::open(world.node(1), Arc::new(disk.clone()), options);
        GroupLog::new(storage.expect("it opens").logs, GROUP)
    }

    async fn state(log: &mut GroupLog) -> (Option<LogId>, Option<LogId>) {
        let state = log.get_log_state().await.expect("readable");
        (state.last_purged_log_id, state.last_log_id)
    }

    #[test]
    fn a_purge_is_atomic_wherever_group_commits_end() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            for (seed, syncs) in (0..8).flat_map(|seed| [(seed, 0), (seed, 1)]) {
                let disk = SimulatedDisk::new();
                let mut log = filled(&world, &disk).await;
                disk.cut_groups(seed);
                disk.fail_after_syncs(syncs);
                let _ = log.purge(at(4, 9)).await;
                disk.crash(seed);
                disk.set_faults(meridian_storage::DiskFaults::default());
                let found = state(&mut open(&world, &disk)).await;
                let whole = [(None, Some(at(3, 5))), (Some(at(4, 9)), Some(at(4, 9)))];
                assert!(whole.contains(&found), "seed {seed}, {syncs} syncs: {found:?}");
            }
        });
    }

    #[test]
    fn half_a_purge_is_completed() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let mut log = filled(&world, &SimulatedDisk::new()).await;
            let purged = encode(&at(4, 9)).expect("encoded");
            log.store.put_meta(GROUP, LogMeta::Purged, purged, Box::new(|_| {}));
            log.repair(None).await.expect("repaired");
            assert_eq!(state(&mut log).await, (Some(at(4, 9)), Some(at(4, 9))));
        });
    }

    #[test]
    fn a_stale_tail_of_a_higher_term_below_a_snapshot_is_purged() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let mut log = filled(&world, &SimulatedDisk::new()).await;
            log.repair(Some(at(3, 4))).await.expect("nothing to do");
            assert_eq!(state(&mut log).await, (None, Some(at(3, 5))));
            log.repair(Some(at(2, 9))).await.expect("repaired");
            assert_eq!(state(&mut log).await, (Some(at(2, 9)), Some(at(2, 9))));
        });
    }

    #[test]
    fn entries_to_apply_are_never_skipped() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let mut log = filled(&world, &SimulatedDisk::new()).await;
            for (range, is_whole) in [(2..6, true), (1..6, false), (4..8, false)] {
                let entries: Result<Vec<_>, _> =
                    log.entries_stream(range).await.try_collect().await;
                assert_eq!(entries.is_ok(), is_whole);
            }
        });
    }
}
