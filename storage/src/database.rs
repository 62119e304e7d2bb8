//! Opens a redb database on checksummed pages, and turns redb's panics on damaged files into errors.

use std::panic::{AssertUnwindSafe, catch_unwind};

use redb::{Database, DatabaseError};

use crate::disk::{Disk, DiskFile};
use crate::error::StorageError;
use crate::health::Health;
use crate::pages::PagedFile;
use crate::writer::panicked;

/// A redb database and the file below it.
pub(crate) struct OpenFile {
    pub(crate) database: Database,
    pub(crate) pages: PagedFile,
}

pub(crate) fn open_existing(
    disk: &dyn Disk,
    name: &str,
    cache: usize,
    health: &Health,
) -> Result<OpenFile, StorageError> {
    if !disk.exists(name)? {
        return Err(StorageError::damaged(name, "it is missing"));
    }
    open_file(disk, name, cache, health)
}

pub(crate) fn open_file(
    disk: &dyn Disk,
    name: &str,
    cache: usize,
    health: &Health,
) -> Result<OpenFile, StorageError> {
    open_database(disk.open(name)?, name, cache, health)
}

pub(crate) fn open_database(
    file: Box<dyn DiskFile>,
    name: &str,
    cache: usize,
    health: &Health,
) -> Result<OpenFile, StorageError> {
    let pages = PagedFile::open(name, file, health.clone())?;
    let database = catching_panics(name, || {
        let database = Database::builder().set_cache_size(cache).create_with_backend(pages.clone());
        database.map_err(|error| match error {
            DatabaseError::UpgradeRequired(version) => {
                StorageError::damaged(name, format!("it has redb's file format {version}"))
            }
            error => StorageError::engine(name, error),
        })
    });
    // redb does not pass on every error of its backend.
    let database = database.map_err(|error| health.failure().unwrap_or(error))?;
    pages.end_recovery();
    Ok(OpenFile { database, pages })
}

/// Runs an operation on a file that may be damaged in a way that makes redb panic.
pub(crate) fn catching_panics<T>(
    name: &str,
    work: impl FnOnce() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        Err(match panicked(&*panic) {
            StorageError::Damaged { detail, .. } => StorageError::damaged(name, detail),
            error => error,
        })
    })
}
