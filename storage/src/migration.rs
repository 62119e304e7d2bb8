//! Brings the files of an older released format up to the current one, one step at a time.
//!
//! A step reads the old files and writes their replacements; [`format`](crate::format) installs
//! those, so that a crash at any point loses nothing. To change the format, raise
//! [`FORMAT_VERSION`] and add a step to [`STEPS`].

use redb::StorageBackend;

use crate::database::catching_panics;
use crate::disk::{Disk, DiskFile, EngineFile};
use crate::error::{FORMAT_VERSION, OLDEST_FORMAT, StorageError};
use crate::format::{FILES, FormatFile, State, replacement};
use crate::health::Health;
use crate::pages::{HEADER, PAGE, PagedFile};

/// Writes the replacements of a disk's files, and reports how many bytes of how many are done.
type Step = fn(&dyn Disk, &mut dyn FnMut(u64, u64)) -> Result<(), StorageError>;

/// The steps from [`OLDEST_FORMAT`] on, in order. `None` converts nothing: format 9 only adds a kind of
/// log entry and the tables of replaced versions and of loads, which older versions cannot read.
const STEPS: [Option<Step>; (FORMAT_VERSION - OLDEST_FORMAT) as usize] =
    [Some(add_page_checksums), None];

/// How many bytes are copied at a time.
const CHUNK: usize = 1 << 20;
/// redb's page cache while it checks an old file.
const CACHE: usize = 16 << 20;

/// How far a step of a migration has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationProgress {
    /// The format that the step reads; it writes the next one.
    pub from: u32,
    /// How many bytes are converted.
    pub done: u64,
    /// How many there are.
    pub total: u64,
}

/// Finishes an interrupted replacement and runs the missing steps. Returns whether the disk has
/// complete files; if not, it has nothing that was ever reported as durable.
pub(crate) fn migrate(
    disk: &dyn Disk,
    format: &FormatFile<'_>,
    progress: &mut dyn FnMut(MigrationProgress),
) -> Result<bool, StorageError> {
    let supported = |version| (OLDEST_FORMAT..=FORMAT_VERSION).contains(&version);
    let Some((version, state)) = format.read(supported)? else {
        for name in FILES {
            if disk.exists(name)? {
                let detail = format!("it holds {name}, but no format file");
                return Err(StorageError::NotOurs { place: disk.place(), detail });
            }
        }
        return Ok(false);
    };
    match state {
        State::Incomplete => return Ok(false),
        State::Replacing | State::Rebuilding => format.finish_replacing(version, state)?,
        State::Complete => {}
    }
    for (from, step) in (OLDEST_FORMAT..).zip(STEPS).filter(|(from, _)| *from >= version) {
        let mut report = |done, total| progress(MigrationProgress { from, done, total });
        match step {
            Some(step) => {
                format.replace_files(from + 1, State::Replacing, || step(disk, &mut report))?;
            }
            None => format.write(from + 1, State::Complete)?,
        }
    }
    Ok(true)
}

/// Format 7 to 8: copies each plain redb file into one with [page checksums](crate::pages).
fn add_page_checksums(
    disk: &dyn Disk,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<(), StorageError> {
    let length = |name| disk.open(name)?.length().map_err(|error| StorageError::io(name, error));
    let total = || FILES.into_iter().map(length).sum::<Result<u64, _>>();
    progress(0, total()?);
    for name in FILES {
        verify_plain_file(disk, name)?;
    }
    let (mut done, total) = (0, total()?);
    for name in FILES {
        let new = PagedFile::open(name, disk.open(&replacement(name))?, Health::default())?;
        let copied = copy_pages(&*disk.open(name)?, &new, |bytes| {
            done += bytes;
            progress(done, total);
        });
        copied.map_err(|error| StorageError::io(name, error))?;
    }
    Ok(())
}

/// Lets redb recover a file and verify its own checksums, so that old damage gets no valid ones.
fn verify_plain_file(disk: &dyn Disk, name: &str) -> Result<(), StorageError> {
    if !disk.exists(name)? {
        return Err(StorageError::damaged(name, "it is missing"));
    }
    let file = EngineFile(disk.open(name)?);
    catching_panics(name, || {
        let failed = |error| StorageError::engine(name, error);
        let database = redb::Database::builder().set_cache_size(CACHE).create_with_backend(file);
        database.map_err(failed)?.check_integrity().map(drop).map_err(failed)
    })
}

fn copy_pages(
    old: &dyn DiskFile,
    new: &PagedFile,
    mut copied: impl FnMut(u64),
) -> std::io::Result<()> {
    let length = old.length()?;
    new.set_len(length)?;
    let mut buffer = vec![0; CHUNK];
    old.read(0, &mut buffer[..HEADER])?;
    new.write(0, &buffer[..HEADER])?;
    copied(PAGE as u64);
    for offset in (PAGE as u64..length).step_by(CHUNK) {
        let size = usize::try_from(length - offset).map_or(CHUNK, |left| left.min(CHUNK));
        let chunk = &mut buffer[..size];
        old.read(offset, chunk)?;
        new.write(offset, chunk)?;
        copied(size as u64);
    }
    Ok(new.sync_data()?)
}
