//! Makes groups of changes durable: in the [journal](super::journal), or by a checkpoint.

use std::sync::{Arc, Mutex};

use super::file::LogFile;
use super::journal::{JOURNAL_FILE, Journal};
use super::memory::{ENTRY_OVERHEAD, LogMemory};
use super::{Change, LogMeta, Operation, lock};
use crate::disk::{Disk, Stall};
use meridian_truetime::events::StorageFile;

use crate::error::StorageError;
use crate::ids::TabletId;
use crate::writer::Sink;

/// The journal; `None` after the store was released.
pub(super) type SharedJournal = Arc<Mutex<Option<Journal>>>;

/// Opens the journal, and moves what it holds into the log file.
pub(super) fn recover(disk: &dyn Disk, file: &LogFile) -> Result<Journal, StorageError> {
    let Some(epoch) = file.epoch()? else {
        // The log file is new, rebuilt or migrated, so no journal belongs to it.
        let mut journal = Journal::create(disk)?;
        checkpoint(file, &mut journal, &[], true)?;
        return Ok(journal);
    };
    let (mut journal, records) = Journal::open(disk, epoch)?;
    if !records.is_empty() {
        let mut changes = Vec::new();
        for record in records {
            let decoded: Vec<(TabletId, Change)> = postcard::from_bytes(&record)
                .map_err(|error| StorageError::damaged(JOURNAL_FILE, error.to_string()))?;
            changes.extend(decoded);
        }
        checkpoint(file, &mut journal, &changes, false)?;
    }
    Ok(journal)
}

fn checkpoint(
    file: &LogFile,
    journal: &mut Journal,
    changes: &[(TabletId, Change)],
    two_syncs: bool,
) -> Result<(), StorageError> {
    file.commit(changes, journal.epoch() + 1, two_syncs)?;
    journal.restart();
    Ok(())
}

pub(super) struct LogSink {
    pub(super) file: Arc<LogFile>,
    pub(super) journal: SharedJournal,
    pub(super) memory: Arc<Mutex<LogMemory>>,
    /// The limit of the tails in memory, which must hold all entries that are only in the journal.
    pub(super) tail_bytes: usize,
    pub(super) journaled: Journaled,
}

/// The changes since the last checkpoint.
#[derive(Default)]
pub(super) struct Journaled {
    changes: Vec<(TabletId, Change)>,
    bytes: usize,
    /// The number of the last change before them.
    after: u64,
}

impl Sink for LogSink {
    type Operation = Operation;
    const FILE: StorageFile = StorageFile::Log;

    fn weight(operation: &Operation) -> usize {
        match &operation.change {
            Change::Append(entries, _) => {
                entries.iter().map(|(_, entry)| entry.len() + ENTRY_OVERHEAD).sum()
            }
            Change::PutMeta(_, value) => value.len(),
            Change::Truncate(_) | Change::Purge(..) | Change::Remove => 0,
        }
    }

    fn ends_group(&self) -> bool {
        self.file.pages.ends_group()
    }

    fn stall(&self) -> Option<Stall> {
        self.file.pages.stall()
    }

    fn commit_batch(&mut self, group: Vec<Operation>) -> Result<(), StorageError> {
        let Some(last) = group.last().map(|operation| operation.sequence) else { return Ok(()) };
        let mut journal = lock(&self.journal);
        let journal = journal.as_mut().ok_or(StorageError::Closed)?;
        let weight: usize = group.iter().map(Self::weight).sum();
        // With two syncs, damage to a vote can never pass for an interrupted write.
        let has_vote =
            group.iter().any(|it| matches!(it.change, Change::PutMeta(LogMeta::Vote, _)));
        let Journaled { changes, bytes, after } = &mut self.journaled;
        let first = changes.len();
        changes.extend(group.into_iter().map(|operation| (operation.group, operation.change)));
        *bytes += weight;
        // A purge frees its pages only in the log file.
        let frees =
            changes[first..].iter().any(|(_, it)| matches!(it, Change::Purge(..) | Change::Remove));
        let may_fit = !has_vote && !frees && *bytes <= self.tail_bytes && journal.has_room(weight);
        let record = may_fit.then(|| postcard::to_vec(&changes[first..]).ok()).flatten();
        match record.filter(|record| journal.has_room(record.len())) {
            Some(record) => journal.append(&record)?,
            None => {
                checkpoint(&self.file, journal, changes, has_vote)?;
                (*changes, *bytes, *after) = (Vec::new(), 0, last);
            }
        }
        lock(&self.memory).stored(*after);
        Ok(())
    }

    fn stop(&mut self, cause: &StorageError) {
        lock(&self.memory).stop(cause);
        self.file.report_failure(cause);
    }
}
