//! A group of changes that is applied as one.

use std::ops::Range;

use meridian_truetime::Timestamp;
use redb::WriteTransaction;

use super::RECORDS;
use super::deleted::DeletedSpans;
use super::estimate::{Sizes, weight};
use super::memtable::{ENTRY_OVERHEAD, Memtable};
use super::rowkey::{append, split};
use super::tables::Tables;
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
    Put(Version),
    PutRecord { name: Vec<u8>, value: Vec<u8> },
    DeleteRecord { name: Vec<u8> },
    ClearRange(KeyRange),
    CollectGarbage { range: KeyRange, horizon: Timestamp },
}

/// Where a version is in the buffer of its batch.
#[derive(Clone, Debug)]
struct Version {
    position: Range<usize>,
    /// The value follows the position. `None` for a tombstone.
    value_end: Option<usize>,
}

impl Version {
    /// Its [position](super::rowkey) and its value.
    fn read<'b>(&self, buffer: &'b [u8]) -> (&'b [u8], Option<&'b [u8]>) {
        (&buffer[self.position.clone()], self.value_end.map(|end| &buffer[self.position.end..end]))
    }
}

impl Change {
    fn version(&self) -> Option<&Version> {
        if let Self::Put(version) = self { Some(version) } else { None }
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
        self.changes.len()
    }

    /// Adds a version of a row; `None` is a tombstone. A version of the same timestamp is replaced.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, ts: Timestamp, value: Option<Vec<u8>>) {
        self.put_slice(&key.into(), ts, value.as_deref());
    }

    /// As [`Self::put`], for a borrowed key and value.
    pub fn put_slice(&mut self, key: &[u8], ts: Timestamp, value: Option<&[u8]>) {
        let start = self.buffer.len();
        append(&mut self.buffer, key, ts);
        let position = start..self.buffer.len();
        self.buffer.extend_from_slice(value.unwrap_or_default());
        self.changes
            .push(Change::Put(Version { position, value_end: value.map(|_| self.buffer.len()) }));
    }

    /// Makes room for so many more versions, whose keys and values have `bytes` together.
    pub fn reserve(&mut self, versions: usize, bytes: usize) {
        // The records of a log entry follow its versions.
        self.changes.reserve(versions + 4);
        self.buffer.reserve(bytes + versions * size_of::<Timestamp>());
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
        self.changes.push(Change::ClearRange(range));
    }

    /// Removes the versions of the range that no read at or above `horizon` can see: of each key,
    /// those below the newest one at or below the horizon, and that one too if it is a tombstone.
    pub fn collect_garbage(&mut self, range: KeyRange, horizon: Timestamp) {
        self.changes.push(Change::CollectGarbage { range, horizon });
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

    /// The keys and timestamps of the versions that it adds.
    pub(super) fn versions(&self) -> impl Iterator<Item = (&[u8], Timestamp)> {
        self.changes.iter().filter_map(Change::version).map(|it| split(it.read(&self.buffer).0))
    }

    /// The smallest range that contains all keys that it writes.
    pub(super) fn written_range(&self) -> Option<KeyRange> {
        KeyRange::around(self.versions().map(|(key, _)| key))
    }

    /// Adds its versions to the sizes of ranges. Returns the ranges from which it removes versions.
    pub(super) fn count_in(&self, sizes: &Sizes) -> Vec<KeyRange> {
        let mut removed = Vec::new();
        sizes.add(self.changes.iter().filter_map(|change| match change {
            Change::Put(version) => {
                let (position, value) = version.read(&self.buffer);
                let (key, _) = split(position);
                Some((key, weight(key, value)))
            }
            Change::ClearRange(range) | Change::CollectGarbage { range, .. } => {
                removed.push(range.clone());
                None
            }
            Change::PutRecord { .. } | Change::DeleteRecord { .. } => None,
        }));
        removed
    }

    /// About how much memory the batch would take in a memtable.
    pub(super) fn bytes(&self) -> usize {
        let size = |change: &Change| match change {
            Change::PutRecord { name, value } => name.len() + value.len(),
            Change::DeleteRecord { name } => name.len(),
            Change::Put(_) | Change::ClearRange(_) | Change::CollectGarbage { .. } => 0,
        };
        self.buffer.len()
            + self.changes.iter().map(|change| size(change) + ENTRY_OVERHEAD).sum::<usize>()
    }

    /// Whether it removes versions from a range, which a memtable cannot represent.
    pub(super) fn removes_range(&self) -> bool {
        let removes =
            |it: &Change| matches!(it, Change::ClearRange(_) | Change::CollectGarbage { .. });
        self.changes.iter().any(removes)
    }

    pub(super) fn deleted_records(&self) -> impl Iterator<Item = &[u8]> {
        self.changes.iter().filter_map(|change| match change {
            Change::DeleteRecord { name } => Some(name.as_slice()),
            _ => None,
        })
    }

    /// Applies a batch that [removes no range](Self::removes_range).
    pub(super) fn add_to(&self, memtable: &mut Memtable, deleted: &mut DeletedSpans) {
        for change in &self.changes {
            match change {
                Change::Put(version) => {
                    let (position, value) = version.read(&self.buffer);
                    memtable.put_row(position, value);
                    deleted.remove_key(split(position).0);
                }
                Change::PutRecord { name, value } => memtable.put_record(name, Some(value)),
                Change::DeleteRecord { name } => memtable.put_record(name, None),
                Change::ClearRange(_) | Change::CollectGarbage { .. } => {
                    unreachable!("ranges are removed in the file")
                }
            }
        }
    }

    pub(super) fn apply(self, transaction: &WriteTransaction) -> Result<(), redb::Error> {
        let mut tables = Tables::open(transaction)?;
        let (mut records, mut removed) = (None, 0);
        for run in self.changes.chunk_by(|one, next| one.version().and(next.version()).is_some()) {
            match &run[0] {
                Change::Put(_) => {
                    let versions = run.iter().filter_map(Change::version);
                    tables.put(versions.map(|it| it.read(&self.buffer)))?;
                }
                Change::ClearRange(range) => removed += tables.clear(range)?,
                Change::CollectGarbage { range, horizon } => {
                    removed += tables.collect_garbage(range, *horizon)?;
                }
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
        if removed > 0 {
            count_removed(transaction, removed)?;
        }
        Ok(())
    }
}

/// Most batches touch few tables; opening one costs a look-up.
fn open_once<T, E>(slot: &mut Option<T>, open: impl FnOnce() -> Result<T, E>) -> Result<&mut T, E> {
    match slot {
        Some(table) => Ok(table),
        None => Ok(slot.insert(open()?)),
    }
}
