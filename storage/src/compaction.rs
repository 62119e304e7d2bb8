//! Returns the free pages of a redb file to the file system.
//!
//! redb reuses free pages, but shortens a file only if they are at its end. It can move them there only
//! while nothing reads the file, so that happens when the storage is opened. Finding the free pages
//! reads the whole file. A file therefore counts the bytes that were removed from it, and is compacted
//! only if they are a large part of it.

use redb::{
    CompactionMode, ReadableDatabase, ReadableTable, TableDefinition, TableError, WriteTransaction,
};

use crate::database::{OpenFile, catching_panics, open_existing};
use crate::disk::Disk;
use crate::error::StorageError;
use crate::health::Health;

/// The bytes of keys and values that were removed since the last compaction. Older files lack it.
const REMOVED: TableDefinition<(), u64> = TableDefinition::new("removed bytes");

/// A smaller file is left as it is.
const MIN_LENGTH: u64 = 8 << 20;

/// A file is compacted if the removed bytes exceed its length divided by this. The length includes
/// unwritten space, because redb doubles it.
const MIN_SHARE: u64 = 8;

/// Adds to a file's count of removed bytes.
pub(crate) fn count_removed(transaction: &WriteTransaction, bytes: u64) -> Result<(), redb::Error> {
    let mut table = transaction.open_table(REMOVED)?;
    let before = table.get(())?.map_or(0, |count| count.value());
    table.insert((), before.saturating_add(bytes))?;
    Ok(())
}

/// Opens a file, after compacting it if that is worthwhile.
pub(crate) fn open_compacted(
    disk: &dyn Disk,
    name: &str,
    cache: usize,
    health: &Health,
) -> Result<OpenFile, StorageError> {
    let file = open_existing(disk, name, cache, health)?;
    let failed = |error| StorageError::engine(name, error);
    let is_due = catching_panics(name, || is_due(&file).map_err(failed));
    if !is_due.map_err(|error| health.failure().unwrap_or(error))? {
        return Ok(file);
    }
    drop(file);
    // With its own `Health`: a file with one bad page, or on a full disk, must still open.
    let own = Health::default();
    let file = open_existing(disk, name, cache, &own)?;
    if let Err(error) = catching_panics(name, || compact(file).map_err(failed)) {
        tracing::warn!("could not compact {name} in {}: {error}", disk.place());
    }
    if let Some(damage) = own.damage() {
        health.report_damage(&damage);
    }
    open_existing(disk, name, cache, health)
}

fn is_due(file: &OpenFile) -> Result<bool, redb::Error> {
    let length = file.pages.bytes_on_disk()?;
    if length < MIN_LENGTH {
        return Ok(false);
    }
    match file.database.begin_read()?.open_table(REMOVED) {
        Ok(table) => Ok(table.get(())?.is_some_and(|count| count.value() > length / MIN_SHARE)),
        Err(TableError::TableDoesNotExist(_)) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

fn compact(mut file: OpenFile) -> Result<(), redb::Error> {
    // This reads every page. Damage must be met before the first commit of the compaction, which drops the
    // saved free lists; without them, opening the file reads every page too.
    file.database.begin_write()?.stats()?;
    file.database.compact(CompactionMode::Balanced)?;
    let mut transaction = file.database.begin_write()?;
    transaction.set_quick_repair(true);
    transaction.open_table(REMOVED)?.insert((), 0)?;
    Ok(transaction.commit()?)
}
