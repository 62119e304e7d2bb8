//! A group of changes that is applied as one.

use meridian_truetime::Timestamp;
use redb::WriteTransaction;

use super::RECORDS;
use super::deleted::DeletedSpans;
use super::estimate::{Sizes, weight};
use super::memtable::{ENTRY_OVERHEAD, Memtable};
use super::provisional::{self, PROVISIONAL};
use super::rowkey::split;
use super::run::{FRAMING, Run};
use super::stored_value::StoredValue;
use super::tables::{Tables, put_in_gap};
use crate::compaction::count_removed;
use crate::error::StorageError;
use crate::range::KeyRange;

/// Changes to rows and records, applied in the order in which they were added.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    changes: Vec<Change>,
    /// The positions and values of all versions, so that a version needs no allocation of its own.
    buffer: Vec<u8>,
    failure: Option<StorageError>,
    pub(super) ends_load: bool,
}

#[derive(Clone, Debug)]
enum Change {
    Put(Run),
    PutRecord { name: Vec<u8>, value: Vec<u8> },
    DeleteRecord { name: Vec<u8> },
    Range(KeyRange, RangeChange),
}

/// A change of all keys of a range, which a memtable cannot represent.
#[derive(Clone, Copy, Debug)]
enum RangeChange {
    Clear,
    CollectGarbage { horizon: Timestamp },
    Hide,
    Publish(Timestamp),
    Discard,
}

impl RangeChange {
    /// Returns the size of the versions that it has removed.
    fn apply(self, range: &KeyRange, transaction: &WriteTransaction) -> Result<u64, redb::Error> {
        let tables = || Tables::open(transaction);
        match self {
            Self::Clear => {
                provisional::unlist(transaction, range)?;
                tables()?.clear(range)
            }
            Self::CollectGarbage { horizon } => tables()?.collect_garbage(range, horizon),
            Self::Hide => provisional::hide(transaction, range).map(|()| 0),
            Self::Publish(at) => provisional::publish(transaction, range, at).map(|()| 0),
            Self::Discard => {
                let hidden = provisional::unlist_hidden(transaction, range)?;
                hidden.iter().map(|part| tables()?.remove_at(part, PROVISIONAL)).sum()
            }
        }
    }
}

impl Change {
    fn run(&self) -> Option<&Run> {
        if let Self::Put(run) = self { Some(run) } else { None }
    }
}

impl WriteBatch {
    /// No changes.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether there are no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.failure.is_none()
    }

    /// How many changes there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.changes.iter().map(|change| change.run().map_or(1, Run::count)).sum()
    }

    /// Adds a version of a row; `None` is a tombstone. A version of the same timestamp is replaced.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, ts: Timestamp, value: Option<Vec<u8>>) {
        self.put_slice(&key.into(), ts, value.as_deref());
    }

    /// As [`Self::put`], for a borrowed key and value.
    pub fn put_slice(&mut self, key: &[u8], ts: Timestamp, value: Option<&[u8]>) {
        if let Some(Change::Put(run)) = self.changes.last_mut() {
            return run.push(&mut self.buffer, (key, ts), value);
        }
        let mut run = Run::new(&self.buffer);
        run.push(&mut self.buffer, (key, ts), value);
        self.changes.push(Change::Put(run));
    }

    /// Makes room for so many more versions, whose keys and values have `bytes` together.
    pub fn reserve(&mut self, versions: usize, bytes: usize) {
        self.buffer.reserve(bytes + versions * (size_of::<Timestamp>() + FRAMING));
    }

    /// Stores a record in place of what was there.
    pub fn put_record(&mut self, name: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.changes.push(Change::PutRecord { name: name.into(), value: value.into() });
    }

    /// Removes a record, if it is there.
    pub fn delete_record(&mut self, name: impl Into<Vec<u8>>) {
        self.changes.push(Change::DeleteRecord { name: name.into() });
    }

    /// Removes every version of every key of the range.
    pub fn clear_range(&mut self, range: KeyRange) {
        self.changes.push(Change::Range(range, RangeChange::Clear));
    }

    /// Removes the versions of the range that no read at or above `horizon` can see: of each key,
    /// those below the newest one at or below the horizon, and that one too if it is a tombstone.
    pub fn collect_garbage(&mut self, range: KeyRange, horizon: Timestamp) {
        self.changes.push(Change::Range(range, RangeChange::CollectGarbage { horizon }));
    }

    /// Prepares a [vacant](super::DataSnapshot::is_vacant) range for *provisional* rows, whose timestamp is not
    /// known yet. No read sees them until they are [published](Self::publish_provisional).
    pub fn hide_provisional(&mut self, range: KeyRange) {
        self.changes.push(Change::Range(range, RangeChange::Hide));
    }

    /// Adds a row to a [hidden range](Self::hide_provisional). Its key must have no version.
    pub fn put_provisional(&mut self, key: &[u8], row: &[u8]) {
        self.put_slice(key, PROVISIONAL, Some(row));
    }

    /// Makes the hidden rows of a range versions at `at`, in a time that does not depend on their number. Their
    /// keys must have no other version at or below `at`.
    pub fn publish_provisional(&mut self, range: KeyRange, at: Timestamp) {
        self.changes.push(Change::Range(range, RangeChange::Publish(at)));
    }

    /// Removes the hidden rows of a range, and no other version.
    pub fn discard_provisional(&mut self, range: KeyRange) {
        self.changes.push(Change::Range(range, RangeChange::Discard));
    }

    /// Marks the batch as the last of a bulk load. If the load was large, its flush then starts in the
    /// background, when it no longer delays the load.
    pub fn end_load(&mut self) {
        self.ends_load = true;
    }

    /// Marks the batch as incomplete because a read failed while it was computed. Committing it
    /// applies nothing and stops the store, so that no later batch builds on the gap.
    pub fn fail(&mut self, error: StorageError) {
        self.failure.get_or_insert(error);
    }

    pub(super) fn failure(&self) -> Option<&StorageError> {
        self.failure.as_ref()
    }

    fn runs(&self) -> impl Iterator<Item = &Run> {
        self.changes.iter().filter_map(Change::run)
    }

    /// The positions and rows of a run's versions.
    fn read(&self, run: &Run) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + use<'_> {
        run.encoded(&self.buffer).map(|(position, it)| (position, StoredValue::decode(it).row))
    }

    /// The keys and timestamps of the versions that it adds.
    pub(super) fn versions(&self) -> impl Iterator<Item = (&[u8], Timestamp)> {
        self.runs().flat_map(|run| self.read(run)).map(|(position, _)| split(position))
    }

    /// The smallest range that contains all keys that it writes.
    pub(super) fn written_range(&self) -> Option<KeyRange> {
        let ends: Option<Vec<_>> = self.runs().map(|run| run.ends(&self.buffer)).collect();
        match ends {
            Some(ends) => KeyRange::around(ends.into_iter().flat_map(<[_; 2]>::from)),
            None => KeyRange::around(self.versions().map(|(key, _)| key)),
        }
    }

    /// Adds its versions to the sizes of ranges. Returns the ranges from which it removes versions.
    pub(super) fn count_in(&self, sizes: &Sizes) -> Vec<KeyRange> {
        let mut removed = Vec::new();
        for change in &self.changes {
            match change {
                Change::Put(run) => {
                    let ends = run.ends(&self.buffer);
                    if !ends.is_some_and(|ends| sizes.add_between(ends, run.weight() as u64)) {
                        let rows = self.read(run).map(|(position, row)| (split(position).0, row));
                        sizes.add(run.count(), rows.map(|(key, row)| (key, weight(key, row))));
                    }
                }
                Change::Range(_, RangeChange::Hide | RangeChange::Publish(_))
                | Change::PutRecord { .. }
                | Change::DeleteRecord { .. } => {}
                Change::Range(range, _) => removed.push(range.clone()),
            }
        }
        removed
    }

    /// About how much memory the batch would take in a memtable.
    pub(super) fn bytes(&self) -> usize {
        let size = |change: &Change| match change {
            Change::Put(run) => run.weight(),
            Change::PutRecord { name, value } => name.len() + value.len(),
            Change::DeleteRecord { name } => name.len(),
            Change::Range(..) => 0,
        };
        self.changes.iter().map(size).sum::<usize>() + self.len() * ENTRY_OVERHEAD
    }

    /// Whether it changes a whole range, which a memtable cannot represent.
    pub(super) fn changes_range(&self) -> bool {
        self.changes.iter().any(|it| matches!(it, Change::Range(..)))
    }

    pub(super) fn deleted_records(&self) -> impl Iterator<Item = &[u8]> {
        self.changes.iter().filter_map(|change| match change {
            Change::DeleteRecord { name } => Some(name.as_slice()),
            _ => None,
        })
    }

    /// Applies a batch that [changes no range](Self::changes_range).
    pub(super) fn add_to(&self, memtable: &mut Memtable, deleted: &mut DeletedSpans) {
        for change in &self.changes {
            match change {
                Change::Put(run) => {
                    for (position, row) in self.read(run) {
                        memtable.put_row(position, row);
                        deleted.remove_key(split(position).0);
                    }
                }
                Change::PutRecord { name, value } => memtable.put_record(name, Some(value)),
                Change::DeleteRecord { name } => memtable.put_record(name, None),
                Change::Range(..) => unreachable!("ranges are changed in the file"),
            }
        }
    }

    pub(super) fn apply(self, transaction: &WriteTransaction) -> Result<(), redb::Error> {
        let (mut records, mut removed) = (None, 0);
        for change in &self.changes {
            match change {
                Change::Put(run) => self.write_run(run, transaction)?,
                Change::Range(range, change) => removed += change.apply(range, transaction)?,
                Change::PutRecord { name, value } => {
                    let records = open_once(&mut records, || transaction.open_table(RECORDS))?;
                    records.insert(name.as_slice(), value.as_slice())?;
                }
                Change::DeleteRecord { name } => {
                    let records = open_once(&mut records, || transaction.open_table(RECORDS))?;
                    removed +=
                        records.remove(name.as_slice())?.map_or(0, |old| old.value().len() as u64);
                }
            }
        }
        provisional::note_versions(transaction, self.versions())?;
        if removed > 0 {
            count_removed(transaction, removed)?;
        }
        Ok(())
    }

    fn write_run(&self, run: &Run, transaction: &WriteTransaction) -> Result<(), redb::Error> {
        if let Some(ends) = run.ends(&self.buffer)
            && put_in_gap(transaction, ends, run.encoded(&self.buffer))?
        {
            return Ok(());
        }
        Tables::open(transaction)?.put(self.read(run))
    }
}

/// Most batches touch few tables; opening one costs a look-up.
fn open_once<T, E>(slot: &mut Option<T>, open: impl FnOnce() -> Result<T, E>) -> Result<&mut T, E> {
    match slot {
        Some(table) => Ok(table),
        None => Ok(slot.insert(open()?)),
    }
}
