//! A node's storage put together: the files of a disk, checked, opened and locked.

use std::sync::Arc;

use bytes::Bytes;
use meridian_truetime::Env;
use meridian_truetime::events::StorageFile;

use crate::compaction::open_compacted;
use crate::data::{self, DATA_FILE, DataStore, WriteBatch};
use crate::database::{open_existing, open_file};
use crate::disk::Disk;
use crate::disk::watched::{PendingIo, Watched};
use crate::error::{FORMAT_VERSION, StorageError};
use crate::format::{FILES, FormatFile, State, replacement};
use crate::health::Health;
use crate::ids::TabletId;
use crate::log::{self, LOG_FILE, LogMeta, LogStore};
use crate::migration::{MigrationProgress, migrate};
use crate::range::KeyRange;

/// The file and the size with which a disk is tested.
const PROBE: (&str, usize) = ("probe", 4 << 20);

/// How much memory a node's storage may use. Many nodes may share a process, so it is modest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageOptions {
    /// Page cache of the log file, in bytes.
    pub log_cache: usize,
    /// Page cache of the data file, in bytes. Half of it may hold what isn't flushed yet.
    pub data_cache: usize,
    /// The most recent log entries that are kept in memory, in bytes for all groups together.
    pub log_tail: usize,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self { log_cache: 16 << 20, data_cache: 64 << 20, log_tail: 8 << 20 }
    }
}

/// A node's storage. Clones are handles of the same storage; when the last is dropped, what is
/// waiting is written and the disk is free.
#[derive(Clone, Debug)]
pub struct Storage {
    /// The Raft logs.
    pub logs: LogStore,
    /// The rows.
    pub data: DataStore,
}

/// What the files of a rebuilt node begin with; see [`Storage::rebuild`].
#[derive(Clone, Debug, Default)]
pub struct InitialContents {
    /// Metadata of Raft groups.
    pub metadata: Vec<(TabletId, LogMeta, Bytes)>,
    /// Records of the data file.
    pub records: WriteBatch,
}

impl InitialContents {
    /// Sets the [node's record](LogStore::node_record).
    pub fn set_node_record(&mut self, value: Bytes) {
        let (group, meta) = log::NODE_RECORD;
        self.metadata.push((group, meta, value));
    }
}

impl Storage {
    /// Opens what the disk holds, after migrating it if it has an older format, or creates the
    /// files on an empty disk.
    ///
    /// # Errors
    /// When the disk is in use, of a newer format, not Meridian's, damaged or unreadable.
    pub fn open(
        env: Env,
        disk: Arc<dyn Disk>,
        options: StorageOptions,
    ) -> Result<Self, StorageError> {
        let pending = PendingIo::new(Env::clone(&env));
        let health = Health::watching(Arc::clone(&pending));
        let disk: Arc<dyn Disk> = Arc::new(Watched { inner: disk, pending });
        let (shared, disk) = (Arc::clone(&disk), &*disk);
        let format = FormatFile::open(disk)?;
        if !migrate(disk, &format, &mut |_| {})? {
            format.write(FORMAT_VERSION, State::Incomplete)?;
            FILES.iter().try_for_each(|name| disk.remove(name))?;
            create_files(disk, str::to_owned, InitialContents::default())?;
            format.write(FORMAT_VERSION, State::Complete)?;
        }
        let log = open_compacted(disk, LOG_FILE, options.log_cache, &health)?;
        let data = open_compacted(disk, DATA_FILE, options.data_cache, &health)?;
        Ok(Self {
            logs: LogStore::open(&env, disk, log, options.log_tail)?,
            data: DataStore::open(&env, data, shared)?,
        })
    }

    /// Migrates a disk of an older format as [`Storage::open`] does, and reports the progress. It
    /// needs as much free space as the files take.
    ///
    /// # Errors
    /// As for [`Storage::open`]. The disk then still has its old format, or can be opened again.
    pub fn migrate(
        disk: &dyn Disk,
        mut progress: impl FnMut(MigrationProgress),
    ) -> Result<(), StorageError> {
        migrate(disk, &FormatFile::open(disk)?, &mut progress).map(drop)
    }

    /// Compacts the files of a closed storage if that is worthwhile, as [`Storage::open`] does.
    ///
    /// # Errors
    /// As for [`Storage::open`].
    pub fn compact(disk: &dyn Disk) -> Result<(), StorageError> {
        Self::migrate(disk, |_| {})?;
        let cache = StorageOptions::default().data_cache;
        [LOG_FILE, DATA_FILE]
            .iter()
            .try_for_each(|name| open_compacted(disk, name, cache, &Health::default()).map(drop))
    }

    /// Opens only the logs, of a disk whose data file may be damaged.
    ///
    /// # Errors
    /// As for [`Storage::open`].
    pub fn open_logs(env: &Env, disk: &dyn Disk) -> Result<LogStore, StorageError> {
        Self::migrate(disk, |_| {})?;
        let options = StorageOptions::default();
        let log = open_existing(disk, LOG_FILE, options.log_cache, &Health::default())?;
        LogStore::open(env, disk, log, options.log_tail)
    }

    /// Replaces both files by new ones, atomically. The old ones are kept as `NAME.damaged`.
    ///
    /// # Errors
    /// When the disk is in use or cannot be written.
    pub fn rebuild(disk: &dyn Disk, contents: InitialContents) -> Result<(), StorageError> {
        let create = || create_files(disk, replacement, contents);
        FormatFile::open(disk)?.replace_files(FORMAT_VERSION, State::Rebuilding, create)
    }

    /// Tests whether a disk takes a few megabytes and makes them durable.
    ///
    /// # Errors
    /// When it is full or fails.
    pub fn probe(disk: &dyn Disk) -> Result<(), StorageError> {
        let (name, size) = PROBE;
        let file = disk.open(name)?;
        let written = file.write(0, &vec![0xa5; size]).and_then(|()| file.sync());
        drop(file);
        let removed = disk.remove(name);
        written.map_err(|error| StorageError::io(&disk.place(), error)).and(removed)
    }

    /// Tells of failures and damage.
    #[must_use]
    pub fn health(&self) -> &Health {
        self.data.pages().health()
    }

    /// The size of a file in bytes, free pages included; `None` if it cannot be read.
    #[must_use]
    pub fn file_size(&self, file: StorageFile) -> Option<u64> {
        let pages = if file == StorageFile::Log { self.logs.pages() } else { self.data.pages() };
        pages.bytes_on_disk().ok()
    }

    /// Closes the files at once, as a crash would, so that the disk can be opened again while
    /// handles of this storage still exist. What was not durable may be lost.
    pub fn release(&self) {
        self.logs.release();
        self.data.release();
    }

    /// Reads every row and record, one for each step, so that damage to any of them is found.
    ///
    /// # Errors
    /// When the data file cannot be read.
    pub fn verify(
        &self,
    ) -> Result<impl Iterator<Item = Result<(), StorageError>> + Send + use<>, StorageError> {
        let view = self.data.snapshot()?;
        let records = view.records(&[])?.map(|record| record.map(drop));
        Ok(records
            .chain(view.versions_with_hidden(&KeyRange::all())?.map(|version| version.map(drop))))
    }
}

/// Creates both files, under the names that `rename` makes of theirs.
fn create_files(
    disk: &dyn Disk,
    rename: fn(&str) -> String,
    contents: InitialContents,
) -> Result<(), StorageError> {
    let cache = StorageOptions::default().log_cache;
    let create = |name| open_file(disk, &rename(name), cache, &Health::default());
    log::create_tables(&create(LOG_FILE)?.database, &contents.metadata)
        .map_err(|error| StorageError::engine(LOG_FILE, error))?;
    data::create_tables(&create(DATA_FILE)?.database, contents.records)
        .map_err(|error| StorageError::engine(DATA_FILE, error))
}

#[cfg(test)]
mod tests;
