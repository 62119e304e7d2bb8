//! The logs on disk.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;
use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, Table, TableDefinition, TableError,
    WriteTransaction,
};

use super::memory::Group;
use super::{Change, LogMeta};
use crate::compaction::count_removed;
use crate::database::OpenFile;
use crate::error::StorageError;
use crate::ids::TabletId;
use crate::pages::PagedFile;

/// The name of the file.
pub(crate) const LOG_FILE: &str = "log.redb";

/// (group, index) to entry.
const ENTRIES: TableDefinition<(u64, u64), &[u8]> = TableDefinition::new("entries");
/// (group, number of the [`LogMeta`]) to its value.
const META: TableDefinition<(u64, u8), &[u8]> = TableDefinition::new("meta");
/// Group to the highest purged index.
const PURGED: TableDefinition<u64, u64> = TableDefinition::new("purged");

/// The epoch of the journal that continues this file.
const EPOCH: TableDefinition<(), u64> = TableDefinition::new("journal epoch");

/// Bounds, purge point and metadata of a group.
type GroupParts = (Option<(u64, u64)>, Option<u64>, BTreeMap<LogMeta, Bytes>);

#[derive(Debug)]
pub(super) struct LogFile {
    database: Database,
    pub(super) pages: PagedFile,
}

fn failed(error: impl Into<redb::Error>) -> StorageError {
    StorageError::engine(LOG_FILE, error)
}

/// Creates the tables of a new file, with its first metadata.
pub(crate) fn create_tables(
    database: &Database,
    metadata: &[(TabletId, LogMeta, Bytes)],
) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    let mut tables = Tables::open(&transaction)?;
    for (group, meta, value) in metadata {
        tables.meta.insert((group.get(), *meta as u8), &value[..])?;
    }
    drop(tables);
    count_removed(&transaction, 0)?;
    transaction.commit()?;
    Ok(())
}

impl LogFile {
    pub(super) fn new(file: OpenFile) -> Self {
        Self { database: file.database, pages: file.pages }
    }

    pub(super) fn report_failure(&self, error: &StorageError) {
        self.pages.health().report_failure(error);
    }

    /// What every group's log holds.
    pub(super) fn load(&self) -> Result<BTreeMap<TabletId, Group>, StorageError> {
        let reader = self.reader()?;
        let mut groups: BTreeMap<TabletId, GroupParts> = BTreeMap::new();
        for (group, bounds) in reader.bounds().map_err(failed)? {
            groups.entry(group).or_default().0 = Some(bounds);
        }
        let purged = reader.0.open_table(PURGED).map_err(failed)?;
        for row in purged.iter().map_err(failed)? {
            let (group, index) = row.map_err(failed)?;
            groups.entry(TabletId::new(group.value())).or_default().1 = Some(index.value());
        }
        let meta = reader.0.open_table(META).map_err(failed)?;
        for row in meta.iter().map_err(failed)? {
            let (key, value) = row.map_err(failed)?;
            let (group, number) = key.value();
            let Some(meta) = LogMeta::from_number(number) else {
                let detail = format!("unknown metadata {number} of group {group}");
                return Err(StorageError::damaged(LOG_FILE, detail));
            };
            let value = Bytes::copy_from_slice(value.value());
            groups.entry(TabletId::new(group)).or_default().2.insert(meta, value);
        }
        let group = |(bounds, purged, meta)| Group::new(bounds, purged, meta);
        Ok(groups.into_iter().map(|(id, parts)| (id, group(parts))).collect())
    }

    /// The file as it is now, for as long as the reader lives.
    pub(super) fn reader(&self) -> Result<LogReader, StorageError> {
        self.database.begin_read().map(LogReader).map_err(failed)
    }

    /// The journal's epoch whose changes are not in this file, if a journal belongs to it.
    pub(super) fn epoch(&self) -> Result<Option<u64>, StorageError> {
        match self.reader()?.0.open_table(EPOCH) {
            Ok(table) => Ok(table.get(()).map_err(failed)?.map(|epoch| epoch.value())),
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    /// Makes the changes durable, in order, all or none, together with the journal's next epoch.
    pub(super) fn commit(
        &self,
        changes: &[(TabletId, Change)],
        epoch: u64,
        two_syncs: bool,
    ) -> Result<(), StorageError> {
        let commit = || -> Result<(), redb::Error> {
            let mut transaction = self.database.begin_write()?;
            transaction.set_two_phase_commit(two_syncs);
            transaction.open_table(EPOCH)?.insert((), epoch)?;
            let mut tables = Tables::open(&transaction)?;
            let mut by_group: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (group, change) in changes {
                by_group.entry(group.get()).or_default().push(change);
            }
            for (group, changes) in by_group {
                let are_appends = |a: &&Change, b: &&Change| {
                    matches!((a, b), (Change::Append(..), Change::Append(..)))
                };
                changes.chunk_by(are_appends).try_for_each(|run| tables.apply(group, run))?;
            }
            if tables.removed > 0 {
                count_removed(&transaction, tables.removed)?;
            }
            drop(tables);
            Ok(transaction.commit()?)
        };
        commit().map_err(failed)
    }
}

struct Tables<'a> {
    entries: Table<'a, (u64, u64), &'static [u8]>,
    meta: Table<'a, (u64, u8), &'static [u8]>,
    purged: Table<'a, u64, u64>,
    /// The bytes of the entries that were removed.
    removed: u64,
}

impl<'a> Tables<'a> {
    fn open(transaction: &'a WriteTransaction) -> Result<Self, redb::Error> {
        Ok(Self {
            entries: transaction.open_table(ENTRIES)?,
            meta: transaction.open_table(META)?,
            purged: transaction.open_table(PURGED)?,
            removed: 0,
        })
    }

    /// Applies consecutive appends, or one other change.
    fn apply(&mut self, group: u64, run: &[&Change]) -> Result<(), redb::Error> {
        match run[0] {
            Change::Append(..) => self.append(group, run)?,
            Change::Truncate(keep_through) => {
                let start = match keep_through {
                    Some(index) => Bound::Excluded((group, *index)),
                    None => Bound::Included((group, 0)),
                };
                self.remove(start, (group, u64::MAX))?;
            }
            Change::Purge(index, with) => {
                if let Some((meta, value)) = with {
                    self.meta.insert((group, *meta as u8), &value[..])?;
                }
                self.remove(Bound::Included((group, 0)), (group, *index))?;
                let before = self.purged.get(group)?.map(|purged| purged.value());
                if before < Some(*index) {
                    self.purged.insert(group, *index)?;
                }
            }
            Change::PutMeta(meta, value) => {
                self.meta.insert((group, *meta as u8), &value[..])?;
            }
            Change::Remove => {
                self.remove(Bound::Included((group, 0)), (group, u64::MAX))?;
                let is_kept =
                    |meta| LogMeta::from_number(meta).is_some_and(LogMeta::outlives_group);
                let all = (group, u8::MIN)..=(group, u8::MAX);
                self.meta.retain_in(all, |(_, meta), _| is_kept(meta))?;
                self.purged.remove(group)?;
            }
        }
        Ok(())
    }

    /// Adds entries at the end of a log with one descent of the tree, and stores only their last metadata.
    fn append(&mut self, group: u64, appends: &[&Change]) -> Result<(), redb::Error> {
        let mut end = self.entries.upper_bound_mut(Bound::Included((group, u64::MAX)))?;
        let mut metadata = BTreeMap::new();
        for append in appends {
            let Change::Append(entries, with) = append else { continue };
            for (index, entry) in entries {
                end.insert_before((group, *index), &entry[..])?;
            }
            metadata.extend(with.iter().map(|(meta, value)| (*meta, value)));
        }
        end.close()?;
        for (meta, value) in metadata {
            self.meta.insert((group, meta as u8), &value[..])?;
        }
        Ok(())
    }

    fn remove(&mut self, start: Bound<(u64, u64)>, last: (u64, u64)) -> Result<(), redb::Error> {
        self.entries.retain_in((start, Bound::Included(last)), |_, entry| {
            self.removed += entry.len() as u64;
            false
        })?;
        Ok(())
    }
}

/// The file at one moment.
pub(super) struct LogReader(ReadTransaction);

impl LogReader {
    /// The first entries of a range that the file is known to hold, until they have that many bytes.
    pub(super) fn entries(
        &self,
        group: TabletId,
        range: Range<u64>,
        bytes: usize,
    ) -> Result<Vec<(u64, Bytes)>, StorageError> {
        let table = self.0.open_table(ENTRIES).map_err(failed)?;
        let id = group.get();
        let rows = table.range((id, range.start)..(id, range.end)).map_err(failed)?;
        let (mut entries, mut size) = (Vec::new(), 0);
        for (row, expected) in rows.zip(range.clone()) {
            let (key, value) = row.map_err(failed)?;
            if key.value() != (id, expected) {
                break;
            }
            size += value.value().len();
            entries.push((expected, Bytes::copy_from_slice(value.value())));
            if size >= bytes {
                return Ok(entries);
            }
        }
        let missing = range.start + entries.len() as u64;
        if missing < range.end {
            let detail = format!("the log of {group} lacks entry {missing}");
            return Err(StorageError::damaged(LOG_FILE, detail));
        }
        Ok(entries)
    }

    /// Every group's first and last index, by two look-ups for each.
    fn bounds(&self) -> Result<Vec<(TabletId, (u64, u64))>, redb::Error> {
        let table = self.0.open_table(ENTRIES)?;
        let mut found = Vec::new();
        let mut from = Bound::Included((0, 0));
        while let Some((key, _)) = table.lower_bound(from)?.next()? {
            let (group, first) = key.value();
            let end = (group, u64::MAX);
            let last = table.upper_bound(Bound::Included(end))?.prev()?;
            let last = last.map_or(first, |(key, _)| key.value().1);
            found.push((TabletId::new(group), (first, last)));
            from = Bound::Excluded(end);
        }
        Ok(found)
    }
}
