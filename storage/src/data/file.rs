//! The data file with its memtables: where a commit goes, and how it reaches the disk.
//!
//! A redb transaction copies a page on every level of the tree, however little it writes. Small
//! batches therefore go into a [`Memtable`], and a flush writes many of them in one transaction.
//! Meanwhile that memtable is *frozen*: reads still see it, and commits go into a new one.
//!
//! Large batches and changes of whole ranges are *written through* instead: they go into the file at once,
//! behind the contents of the memtable, so that the file always holds a prefix of the commits.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use meridian_truetime::Timestamp;
use meridian_truetime::threads::blocking;
use redb::{Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, TableError};

use super::batch::WriteBatch;
use super::deleted::{DeletedSpans, Span};
use super::history::{Fields, HISTORY};
use super::memtable::{Memtable, Position};
use super::provisional::Loads;
use super::rowkey::RowKey;
use super::stored_value::StoredValue;
use super::{DATA_FILE, RECORDS, ROWS, failed};
use crate::database::{OpenFile, catching_panics};
use crate::error::StorageError;
use crate::pages::{PagedFile, reading};
use crate::range::KeyRange;

/// A batch of this size is written through.
const LARGE_BATCH: usize = 256 << 10;
/// A flush is requested when the memtable reaches this size.
const FLUSH_MEMTABLE: usize = 8 << 20;
/// If flushes fall so far behind, commits are written through, and thus wait for them.
const MAX_MEMTABLE: usize = 32 << 20;
/// A flush is requested after so many batches were written through. Until then redb cannot reuse the
/// pages that they have freed, and looks through all of those at each commit.
const FLUSH_BATCHES: usize = 400;
/// A flush is requested at the [end of a load](WriteBatch::end_load) if so many bytes were written through.
const LARGE_LOAD: usize = 32 << 20;

type Batches<'b> = &'b mut dyn Iterator<Item = WriteBatch>;

/// Everything that a read looks at.
#[derive(Clone, Debug)]
pub(super) struct Layers {
    /// Changes that only one snapshot sees. In `active` they would copy a path of a large tree.
    overlay: Memtable,
    active: Memtable,
    frozen: Memtable,
    pub(super) stored: Arc<Stored>,
    pub(super) deleted: DeletedSpans,
}

impl Layers {
    /// These layers with a batch on top that [changes no range](WriteBatch::changes_range).
    pub(super) fn with(&self, batch: &WriteBatch) -> Self {
        let mut layers = self.clone();
        batch.add_to(&mut layers.overlay, &mut layers.deleted);
        layers
    }

    /// Records a span that a scan has found in earlier layers, unless it may have been written since.
    pub(super) fn add_deleted(&mut self, span: Span, scanned: &Self) {
        let [start, end] = [&span.start, &span.end].map(|key| Position::of(key, Timestamp::MAX));
        let is_unchanged = Arc::ptr_eq(&self.stored, &scanned.stored)
            && self.memtables().flat_map(|it| it.rows.range::<_, Position>(&start..&end)).all(
                |(position, value)| {
                    scanned.memtables().any(|it| it.rows.get(position) == Some(value))
                },
            );
        if is_unchanged {
            self.deleted.insert(span);
        }
    }

    /// Drops the deletions of records that never left the active memtable. Each commit of several tablets
    /// would leave one, and scans of records would have to skip them all until the next flush.
    fn drop_deletions(&mut self, names: &[&[u8]], absent_in: &Arc<Stored>) {
        if Arc::ptr_eq(&self.stored, absent_in) {
            for name in names.iter().filter(|name| self.frozen.record(name).is_none()) {
                self.active.drop_deletion(name);
            }
        }
    }

    /// The memtables that hold anything, the newest first.
    pub(super) fn memtables(&self) -> impl Iterator<Item = &Memtable> {
        [&self.overlay, &self.active, &self.frozen]
            .into_iter()
            .filter(|memtable| !memtable.is_empty())
    }
}

/// The tables of the file after one of its transactions.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) rows: ReadOnlyTable<RowKey, StoredValue<'static>>,
    pub(super) history: Option<ReadOnlyTable<RowKey, Fields>>,
    pub(super) records: ReadOnlyTable<&'static [u8], &'static [u8]>,
    pub(super) loads: Loads,
}

impl Stored {
    fn open(database: &Database) -> Result<Arc<Self>, redb::Error> {
        let transaction = database.begin_read()?;
        let (rows, records) = (transaction.open_table(ROWS)?, transaction.open_table(RECORDS)?);
        let history = match transaction.open_table(HISTORY) {
            Err(TableError::TableDoesNotExist(_)) => None,
            history => Some(history?),
        };
        Ok(Arc::new(Self { rows, history, records, loads: Loads::open(&transaction)? }))
    }
}

/// What was written through since the last flush.
#[derive(Debug, Default)]
struct Volatile {
    bytes: usize,
    batches: usize,
}

#[derive(Debug)]
pub(super) struct DataFile {
    /// Dropped before the database, which cannot close while its tables are open.
    layers: Arc<Mutex<Layers>>,
    database: Database,
    pub(super) pages: PagedFile,
    /// Locked by whoever writes to the file.
    volatile: Mutex<Volatile>,
    /// A flush is also requested after so many bytes were written through.
    flush_bytes: usize,
    stopped: OnceLock<StorageError>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DataFile {
    pub(super) fn new(
        OpenFile { database, pages }: OpenFile,
        flush_bytes: usize,
    ) -> Result<Self, StorageError> {
        let stored = catching_panics(DATA_FILE, || Stored::open(&database).map_err(failed));
        let stored = stored.map_err(|error| pages.health().failure().unwrap_or(error))?;
        let (overlay, active, frozen, deleted, volatile, stopped) = Default::default();
        let layers = Arc::new(Mutex::new(Layers { overlay, active, frozen, stored, deleted }));
        Ok(Self { layers, database, pages, volatile, flush_bytes, stopped })
    }

    pub(super) fn check(&self) -> Result<(), StorageError> {
        self.stopped.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    pub(super) fn stop(&self, cause: &StorageError) {
        let _ = self.stopped.set(cause.stopped());
        self.pages.health().report_failure(cause);
    }

    /// A copy of the present layers, and a handle to the originals.
    pub(super) fn layers(&self) -> (Layers, Weak<Mutex<Layers>>) {
        (lock(&self.layers).clone(), Arc::downgrade(&self.layers))
    }

    /// Makes a batch visible. Returns whether a flush should be requested.
    pub(super) fn commit(&self, batch: WriteBatch) -> Result<bool, StorageError> {
        let ends_load = batch.ends_load;
        // While a flush or another large batch has the lock, a later trigger starts the flush.
        let is_large = || self.volatile.try_lock().is_ok_and(|it| it.bytes >= LARGE_LOAD);
        Ok(self.add(batch)? || ends_load && is_large())
    }

    /// Adds a batch to the memtable, or writes it through. Returns whether either needs a flush.
    fn add(&self, batch: WriteBatch) -> Result<bool, StorageError> {
        let bytes = batch.bytes();
        if bytes < LARGE_BATCH && !batch.changes_range() {
            let unstored = self.unstored_deletions(&batch);
            let layers = &mut *lock(&self.layers);
            let before = layers.active.bytes();
            if before < MAX_MEMTABLE {
                batch.add_to(&mut layers.active, &mut layers.deleted);
                // A batch that is being written through is in no layer, and may hold the records.
                if let Some((stored, names)) = &unstored
                    && self.volatile.try_lock().is_ok()
                {
                    layers.drop_deletions(names, stored);
                }
                return Ok(before < FLUSH_MEMTABLE && layers.active.bytes() >= FLUSH_MEMTABLE);
            }
        }
        self.write_through(&mut std::iter::once(batch))
    }

    /// The present state of the file, and the records that a batch deletes and that it does not contain.
    /// The lookups may read from the disk, so the layers are not locked meanwhile.
    fn unstored_deletions<'b>(
        &self,
        batch: &'b WriteBatch,
    ) -> Option<(Arc<Stored>, Vec<&'b [u8]>)> {
        batch.deleted_records().next()?;
        let stored = Arc::clone(&lock(&self.layers).stored);
        let is_absent = |name: &&[u8]| {
            reading(|| Ok(stored.records.get(*name).map_err(failed)?.is_none())).unwrap_or(false)
        };
        let names = batch.deleted_records().filter(is_absent).collect();
        Some((stored, names))
    }

    /// Writes batches to the file in one transaction. Returns whether a flush should be requested.
    pub(super) fn write_through(&self, batches: Batches<'_>) -> Result<bool, StorageError> {
        blocking(|| {
            let mut volatile = lock(&self.volatile);
            let frozen = self.freeze();
            let mut batches = batches.inspect(|batch| volatile.bytes += batch.bytes());
            self.write(&frozen, Some(&mut batches))?;
            volatile.bytes += frozen.bytes();
            volatile.batches += 1;
            Ok(volatile.bytes >= self.flush_bytes || volatile.batches >= FLUSH_BATCHES)
        })
    }

    /// Makes everything that was committed durable.
    pub(super) fn flush(&self) -> Result<(), StorageError> {
        blocking(|| {
            let mut volatile = lock(&self.volatile);
            let frozen = self.freeze();
            if frozen.is_empty() && volatile.batches == 0 {
                return self.check();
            }
            *volatile = Volatile::default();
            self.write(&frozen, None)
        })
    }

    /// Starts a new memtable, and returns the old one. The caller must write that to the file.
    pub(super) fn freeze(&self) -> Memtable {
        let mut layers = lock(&self.layers);
        if self.stopped.get().is_none() {
            layers.frozen = std::mem::take(&mut layers.active);
        }
        layers.frozen.clone()
    }

    /// Writes the frozen memtable, and then the batches that are written through. Without those,
    /// the file is made durable. A failure stops the store.
    pub(super) fn write(
        &self,
        frozen: &Memtable,
        batches: Option<Batches<'_>>,
    ) -> Result<(), StorageError> {
        self.check()?;
        let mut ranges = Vec::new();
        let written = catching_panics(DATA_FILE, || {
            self.try_write(frozen, batches, &mut ranges).map_err(failed)
        });
        let stored = written.inspect_err(|error| self.stop(error))?;
        let mut layers = lock(&self.layers);
        ranges.iter().for_each(|range| layers.deleted.remove(range));
        let old =
            (std::mem::take(&mut layers.frozen), std::mem::replace(&mut layers.stored, stored));
        drop(layers);
        drop(old);
        Ok(())
    }

    /// Adds to `ranges` the keys that the batches write.
    fn try_write(
        &self,
        frozen: &Memtable,
        batches: Option<Batches<'_>>,
        ranges: &mut Vec<KeyRange>,
    ) -> Result<Arc<Stored>, redb::Error> {
        let mut transaction = self.database.begin_write()?;
        frozen.write_to(&transaction)?;
        match batches {
            Some(batches) => {
                for batch in batches {
                    if let Some(error) = batch.failure() {
                        return Err(std::io::Error::other(error.clone()).into());
                    }
                    ranges.extend(batch.written_range());
                    batch.apply(&transaction)?;
                }
                transaction.set_durability(Durability::None)?;
            }
            // Saves the free lists, so that the file need not be walked after a crash.
            None => transaction.set_quick_repair(true),
        }
        transaction.commit()?;
        Stored::open(&self.database)
    }
}

impl Drop for DataFile {
    fn drop(&mut self) {
        // After a failure, the Raft logs replay what is lost.
        let _ = self.flush();
    }
}
