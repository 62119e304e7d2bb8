//! Multi-version rows (MVCC): the applied state of all of a node's tablets, in one file.
//!
//! A row is never overwritten. Every write adds a *version*, named by its commit timestamp; a
//! delete adds a version without a value, a *tombstone*. A read is always at a timestamp and sees,
//! of each key, the newest version at or below it:
//!
//! ```text
//!            key a    key b    key c
//!   ts 30                      c30          a read at 25 sees  a20, b10
//!   ts 20    a20               x (deleted)
//!   ts 10    a10      b10      c10          a read at 10 sees  a10, b10, c10
//! ```
//!
//! In the file a version's key is the row's key followed by the timestamp, compared as key
//! ascending, then timestamp *descending*. So a lookup or a scan meets each key's newest version
//! first. (The two parts are compared one after the other, not as one string: a key may be a prefix
//! of another.) Most versions move to a second table when they are replaced, so that the current rows
//! stay close together; see `history.rs`. A bulk load can store rows before it knows their timestamp; see
//! `provisional.rs`.
//!
//! Beside the rows there are *records*: named values without versions, in which the layers above
//! keep what must change in step with the rows (a tablet's descriptor, how far its log is
//! applied).
//!
//! # Guarantees
//!
//! - A batch is atomic, in memory and on disk.
//! - [`DataStore::commit`] is visible when it returns, and not yet durable. [`DataStore::flush`]
//!   makes everything committed so far durable. After a crash the store is what it was after some
//!   commit at or behind the last flush that was answered: the Raft log replays the rest.
//! - A snapshot doesn't change, and blocks nobody.
//!
//! # Caveats
//!
//! A large batch or the removal of a range waits for a flush that is in progress, because redb has
//! one writer. Pages that a snapshot can see are not reused while it lives, so a long-lived one lets
//! the file grow.

mod batch;
mod deleted;
mod estimate;
mod file;
mod history;
mod insertion;
mod memtable;
mod merge;
mod provisional;
mod rowkey;
mod run;
mod scan;
mod scratch;
mod small_key;
mod spool;
mod stored_value;
mod tables;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, Weak};

use meridian_truetime::events::StorageFile;
use meridian_truetime::{Env, Timestamp};
use redb::{Database, ReadableTable, TableDefinition};

pub use self::batch::WriteBatch;
use self::deleted::{DeletedSpans, Span};
use self::estimate::Sizes;
use self::file::{DataFile, Layers};
use self::merge::{Entries, Entry};
use self::provisional::{Hint, Loads};
use self::rowkey::{RowKey, split};
pub use self::scan::{Direction, Records, Scan, Versions};
pub use self::scratch::Scratch;
use self::scratch::ScratchSpace;
pub use self::spool::Spool;
use self::spool::SpoolSpace;
use self::stored_value::StoredValue;
use crate::compaction::count_removed;
use crate::database::OpenFile;
use crate::disk::{Disk, Stall};
use crate::error::StorageError;
use crate::pages::{PagedFile, reading};
use crate::range::KeyRange;
use crate::writer::{Done, Sink, Writer};

/// The name of the file.
pub(crate) const DATA_FILE: &str = "data.redb";

/// The versions of rows, except those in the [`history`].
const ROWS: TableDefinition<RowKey, StoredValue<'static>> = TableDefinition::new("rows");
/// Records by name.
const RECORDS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("records");

/// The most bytes that are written through between two flushes. A bulk load must wait for each
/// flush, because redb has one writer.
const FLUSH_BYTES: usize = 256 << 20;

/// A version of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// When it was committed.
    pub ts: Timestamp,
    /// The row; `None`: it was deleted.
    pub value: Option<Vec<u8>>,
}

/// A row that exists at the timestamp of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Its key.
    pub key: Vec<u8>,
    /// When the version was committed.
    pub ts: Timestamp,
    /// The row.
    pub value: Vec<u8>,
}

/// The rows and records. Clones are handles of the same store.
#[derive(Clone, Debug)]
pub struct DataStore {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// Dropped first: it finishes what is waiting, then gives the file back.
    writer: Writer<()>,
    file: Arc<DataFile>,
    sizes: Arc<Sizes>,
    scratch: Arc<ScratchSpace>,
    spools: Arc<SpoolSpace>,
}

fn failed(error: impl Into<redb::Error>) -> StorageError {
    StorageError::engine(DATA_FILE, error)
}

/// Creates the tables of a new file, with its first contents.
pub(crate) fn create_tables(database: &Database, batch: WriteBatch) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    transaction.open_table(ROWS)?;
    transaction.open_table(RECORDS)?;
    count_removed(&transaction, 0)?;
    batch.apply(&transaction)?;
    transaction.commit()?;
    Ok(())
}

impl DataStore {
    pub(crate) fn open(
        env: &Env,
        file: OpenFile,
        disk: Arc<dyn Disk>,
    ) -> Result<Self, StorageError> {
        let spools = SpoolSpace::open(Arc::clone(&disk), file.pages.health().clone())?;
        let scratch = ScratchSpace::open(disk)?;
        let file = Arc::new(DataFile::new(file, FLUSH_BYTES)?);
        let writer = Writer::start(env, "data writer", FlushSink(Arc::clone(&file)))?;
        Ok(Self {
            shared: Arc::new(Shared {
                writer,
                file,
                sizes: Arc::new(Sizes::new()),
                scratch,
                spools,
            }),
        })
    }

    /// Applies a batch: all of it is visible when this returns, or nothing ever. Not durable
    /// until the next flush.
    ///
    /// # Errors
    /// When the file can't be read or written. Then the store has stopped.
    pub fn commit(&self, batch: WriteBatch) -> Result<(), StorageError> {
        let file = &self.shared.file;
        file.check()?;
        if batch.is_empty() {
            return Ok(());
        }
        if let Some(error) = batch.failure() {
            file.stop(error);
            return Err(error.clone());
        }
        let removed = batch.count_in(&self.shared.sizes);
        let wants_flush = file.commit(batch)?;
        self.shared.sizes.forget(&removed);
        if wants_flush {
            self.flush(Box::new(|_| {}));
        }
        Ok(())
    }

    /// Applies `first` and then `rest` atomically, with only one of them in memory at a time. The rows of
    /// `rest` must lie in ranges that `first` clears.
    ///
    /// # Errors
    /// As for [`DataStore::commit`].
    pub fn replace(
        &self,
        first: WriteBatch,
        rest: &mut dyn Iterator<Item = WriteBatch>,
    ) -> Result<(), StorageError> {
        let removed = first.count_in(&self.shared.sizes);
        let wants_flush =
            self.shared.file.write_through(&mut std::iter::once(first).chain(rest))?;
        self.shared.sizes.forget(&removed);
        if wants_flush {
            self.flush(Box::new(|_| {}));
        }
        Ok(())
    }

    /// An empty spool on the same disk.
    #[must_use]
    pub fn spool(&self) -> Spool {
        Spool::new(&self.shared.spools)
    }

    /// Makes everything that was committed so far durable, then calls `done`.
    pub fn flush(&self, done: Done) {
        if let Some(done) = self.shared.writer.submit((), done) {
            done(Err(StorageError::Closed));
        }
    }

    /// The store as it is now. Cheap.
    ///
    /// # Errors
    /// When the file can't be read, or the store has stopped.
    pub fn snapshot(&self) -> Result<DataSnapshot, StorageError> {
        let file = &self.shared.file;
        file.check()?;
        Ok(DataSnapshot::new(file, &self.shared.sizes))
    }

    /// An empty scratch file on the same disk; `None` if too many are in use.
    ///
    /// # Errors
    /// When it cannot be created. The store itself goes on.
    pub fn scratch(&self) -> Result<Option<Scratch>, StorageError> {
        self.shared.scratch.create()
    }

    /// See [`Storage::release`](crate::Storage::release).
    pub(crate) fn release(&self) {
        self.pages().release();
        self.shared.scratch.release();
        self.shared.spools.release();
    }

    pub(crate) fn pages(&self) -> &PagedFile {
        &self.shared.file.pages
    }
}

struct FlushSink(Arc<DataFile>);

impl Sink for FlushSink {
    type Operation = ();
    const FILE: StorageFile = StorageFile::Data;

    fn weight((): &()) -> usize {
        0
    }

    fn stall(&self) -> Option<Stall> {
        self.0.pages.stall()
    }

    fn commit_batch(&mut self, _: Vec<()>) -> Result<(), StorageError> {
        self.0.flush()
    }

    fn stop(&mut self, cause: &StorageError) {
        self.0.stop(cause);
    }
}

/// The store at one moment. Clones share it.
#[derive(Clone, Debug)]
pub struct DataSnapshot {
    inner: Arc<Snapshot>,
}

#[derive(Debug)]
struct Snapshot {
    layers: Layers,
    sizes: Arc<Sizes>,
    /// The store's present layers, to which scans add the deleted spans that they find.
    present: Weak<Mutex<Layers>>,
    /// Versions at or above this timestamp may come from [`DataSnapshot::with`], and not be stored.
    overlay_from: Timestamp,
}

impl DataSnapshot {
    fn new(file: &DataFile, sizes: &Arc<Sizes>) -> Self {
        let ((layers, present), sizes) = (file.layers(), Arc::clone(sizes));
        Self { inner: Arc::new(Snapshot { layers, sizes, present, overlay_from: Timestamp::MAX }) }
    }

    fn deleted_spans(&self) -> &DeletedSpans {
        &self.inner.layers.deleted
    }

    fn loads(&self) -> &Loads {
        &self.inner.layers.stored.loads
    }

    /// The range, or an empty one if it has only hidden rows. A read then need not step over them.
    fn unless_hidden<'r>(&self, range: &'r KeyRange) -> &'r KeyRange {
        static EMPTY: KeyRange = KeyRange { start: Vec::new(), end: Some(Vec::new()) };
        let is_hidden = self.loads().hides_all_of(range)
            && self.inner.layers.memtables().all(|memtable| memtable.is_provisional(range));
        if is_hidden { &EMPTY } else { range }
    }

    /// Lets later snapshots skip a span that holds only deleted rows in this one.
    fn record_deleted(&self, span: Option<Span>) {
        if let Some(span) = span
            && let Some(present) = self.inner.present.upgrade()
        {
            file::lock(&present).add_deleted(span, &self.inner.layers);
        }
    }

    /// This snapshot as it would be after a batch. The store is unchanged.
    ///
    /// # Panics
    /// If the batch changes a whole range.
    #[must_use]
    pub fn with(&self, batch: &WriteBatch) -> Self {
        let Snapshot { layers, sizes, present, overlay_from } = &*self.inner;
        let inner = Snapshot {
            layers: layers.with(batch),
            sizes: Arc::clone(sizes),
            present: Weak::clone(present),
            overlay_from: batch.versions().map(|(_, ts)| ts).fold(*overlay_from, Timestamp::min),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The first key of a range that has any version, be it a tombstone.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn first_key(&self, range: &KeyRange) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(self.versions(range)?.next().transpose()?.map(|(key, ..)| key))
    }

    /// Whether a range has no version at all, not even a hidden row.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn is_vacant(&self, range: &KeyRange) -> Result<bool, StorageError> {
        reading(|| Ok(Entries::all(self, range)?.next()?.is_none()))
    }

    /// The parts of a range in which [provisional rows are hidden](WriteBatch::hide_provisional).
    #[must_use]
    pub fn hidden_ranges(&self, range: &KeyRange) -> Vec<KeyRange> {
        self.loads().hidden_in(range)
    }

    /// The newest version of a key at or below `at`, be it a tombstone.
    ///
    /// # Errors
    /// When the file can't be read; likewise below.
    pub fn get(&self, key: &[u8], at: Timestamp) -> Result<Option<Version>, StorageError> {
        let found = self.find(key, at)?;
        Ok(found.map(|(ts, entry)| Version { ts, value: entry.value().map(<[u8]>::to_vec) }))
    }

    /// The newest version of a key at or below `at`, with its timestamp.
    fn find(
        &self,
        key: &[u8],
        at: Timestamp,
    ) -> Result<Option<(Timestamp, Entry<'_>)>, StorageError> {
        let found = reading(|| merge::find(&self.inner.layers, key, at))?;
        // No version lies below a provisional row, so the search ends if that is not visible.
        Ok(found.and_then(|entry| {
            let ts = self.loads().timestamp(split(entry.position()), &mut Hint::default());
            ts.filter(|ts| *ts <= at).map(|ts| (ts, entry))
        }))
    }

    /// The timestamp of a key's newest version, tombstones included.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn newest(&self, key: &[u8]) -> Result<Option<Timestamp>, StorageError> {
        Ok(self.find(key, Timestamp::MAX)?.map(|(ts, _)| ts))
    }

    /// The rows of a range that exist at `at`, in the order of their keys or against it.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn scan(
        &self,
        range: &KeyRange,
        at: Timestamp,
        direction: Direction,
    ) -> Result<Scan, StorageError> {
        reading(|| Scan::new(self.clone(), self.unless_hidden(range), at, direction))
    }

    /// Every version of every key of a range: by key, the newest first, tombstones included.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn versions(&self, range: &KeyRange) -> Result<Versions, StorageError> {
        reading(|| Versions::new(self, self.unless_hidden(range), false))
    }

    /// As [`DataSnapshot::versions`], and also the hidden rows. A copy of the range consists of these versions
    /// and its [hidden ranges](Self::hidden_ranges).
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn versions_with_hidden(&self, range: &KeyRange) -> Result<Versions, StorageError> {
        reading(|| Versions::new(self, range, true))
    }

    /// Whether any key of the range has a version newer than `since` and older than `before`, tombstones included.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn changed_between(
        &self,
        range: &KeyRange,
        since: Timestamp,
        before: Timestamp,
    ) -> Result<bool, StorageError> {
        reading(|| scan::changed_between(self, self.unless_hidden(range), since, before))
    }

    /// A record.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let layers = &self.inner.layers;
        if let Some(recent) = layers.memtables().find_map(|memtable| memtable.record(name)) {
            return Ok(recent.as_deref().map(<[u8]>::to_vec));
        }
        reading(|| {
            let value = layers.stored.records.get(name).map_err(failed)?;
            Ok(value.map(|value| value.value().to_vec()))
        })
    }

    /// The records whose names begin with `prefix`, by name.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn records(&self, prefix: &[u8]) -> Result<Records, StorageError> {
        reading(|| Records::new(&self.inner.layers, prefix))
    }

    /// About how many bytes of keys and values the range holds, old versions included. The first
    /// question about a part of the key space after the store was opened reads that part; later
    /// ones read little or nothing.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn size_of(&self, range: &KeyRange) -> Result<u64, StorageError> {
        loop {
            if let Some(size) = self.size_or_measure(range)? {
                return Ok(size);
            }
        }
    }

    /// As [`DataSnapshot::size_of`] if that needs nothing to be read; otherwise reads a mebibyte
    /// or two of what must be, for whoever asks next, and answers `None`.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn size_or_measure(&self, range: &KeyRange) -> Result<Option<u64>, StorageError> {
        reading(|| self.inner.sizes.of(self, range))
    }

    /// As [`DataSnapshot::size_of`] for each range, but it stops reading after a few mebibytes. The parts that
    /// are left count with their last measurement, if any, and with most of the writes since.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn estimated_sizes<'r>(
        &self,
        mut ranges: impl Iterator<Item = &'r KeyRange>,
    ) -> Result<Vec<u64>, StorageError> {
        reading(|| self.inner.sizes.estimate(self, &mut ranges))
    }

    /// Measures a mebibyte or two of the parts of a range whose size is unknown. Returns false if there are none.
    ///
    /// # Errors
    /// As for [`DataSnapshot::get`].
    pub fn measure_next(&self, range: &KeyRange) -> Result<bool, StorageError> {
        reading(|| self.inner.sizes.measure_next(self, range))
    }

    /// The keys that divide a range into at most `parts` parts of similar size, each of about `min_bytes` or
    /// more. It reads nothing, and divides only what has been measured before.
    #[must_use]
    pub fn split_points(&self, range: &KeyRange, parts: u64, min_bytes: u64) -> Vec<Vec<u8>> {
        self.inner.sizes.split_points(range, parts, min_bytes)
    }

    /// Takes the ranges that [`DataSnapshot::split_points`] or [`DataSnapshot::estimated_sizes`] was asked
    /// about, and that were not fully measured.
    #[must_use]
    pub fn take_unmeasured(&self) -> Vec<KeyRange> {
        std::mem::take(&mut self.inner.sizes.unmeasured())
    }
}
