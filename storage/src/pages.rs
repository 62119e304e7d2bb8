//! A checksum for every page of a redb file, verified whenever the page is read from disk.
//!
//! redb verifies its own checksums only while it recovers from a crash. Checksums of whole pages
//! cover keys and values, and also the tree above them, where damage would make rows disappear.
//!
//! ```text
//!   header │ checksums of pages 1..=1024 │ pages 1..=1024 │ checksums │ pages 1025..=2048 │ ...
//! ```
//!
//! Every block has 4 KiB. The checksums are kept in memory and written before each sync. redb never
//! overwrites a page that a durable commit uses, so a crash can separate only unused pages, or those
//! of the interrupted commit, from their checksums.
//!
//! The header is one sector, which disks write atomically. It holds redb's header, its checksum, and
//! a *seal*: a flag that is set after the sync. A bad page under a sealed header is damage. Under an
//! unsealed one it may belong to an interrupted commit, so recovery sees it as empty and falls back
//! to the commit before. A two-phase commit needs no seal: its pages are durable before its header.
//!
//! # Caveats
//!
//! The seal becomes durable only with the next sync or the system's write-back. If the power fails
//! before then *and* that last commit is damaged, it looks interrupted and is rolled back. No
//! single sync can tell the two apart (Alagappan et al., *Protocol-Aware Recovery for
//! Consensus-Based Storage*, FAST 2018). Votes and flushes of the data file use two syncs.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use meridian_truetime::mutants;
use redb::BackendError;

use crate::disk::{DiskFile, Stall};
use crate::error::StorageError;
use crate::health::Health;

/// The size of redb's pages, and of every block of the file.
pub(crate) const PAGE: usize = 4_096;
/// How many checksums a block holds.
const SUMS_PER_BLOCK: usize = PAGE / 4;

const SECTOR: usize = 512;
/// The part of the first sector that belongs to redb. The seal and the checksum follow.
pub(crate) const HEADER: usize = SECTOR - 5;

/// Where redb's header has its flags, and the flag that says that the last commit had two phases.
const TWO_PHASE_FLAG: (usize, u8) = (9, 0b100);

thread_local! {
    /// Whether this thread is inside [`reading`].
    static IS_READING: Cell<bool> = const { Cell::new(false) };
}

/// Runs a read-only operation of redb, such that a damaged page fails only this operation.
///
/// redb refuses all further work once its backend has returned an error. One bad page would then
/// take the only copy of every other table offline, so the backend unwinds to here instead. redb
/// holds no lock while it reads a page for a read-only transaction.
pub(crate) fn reading<T>(
    read: impl FnOnce() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    let outer = IS_READING.replace(true);
    let result = catch_unwind(AssertUnwindSafe(read));
    IS_READING.set(outer);
    result.unwrap_or_else(|payload| match payload.downcast::<StorageError>() {
        Ok(damage) => Err(*damage),
        Err(panic) => resume_unwind(panic),
    })
}

/// A file as redb sees it. Clones are handles of the same file.
#[derive(Clone, Debug)]
pub(crate) struct PagedFile(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: String,
    health: Health,
    /// `None` after [`PagedFile::release`].
    file: RwLock<Option<Box<dyn DiskFile>>>,
    state: Mutex<State>,
}

struct State {
    /// How many pages redb sees, its header included.
    pages: usize,
    header: [u8; HEADER],
    /// Whether the header was written since the last sync.
    needs_seal: bool,
    /// Whether redb is recovering from a commit that may have been interrupted.
    is_recovering: bool,
    /// The checksums of pages 1 and above, in whole blocks.
    sums: Vec<u32>,
    /// The blocks of checksums that have changed since the last sync.
    dirty: BTreeSet<usize>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").field("pages", &self.pages).finish_non_exhaustive()
    }
}

/// Where a block of checksums is.
const fn sums_offset(block: usize) -> u64 {
    ((1 + block * (SUMS_PER_BLOCK + 1)) * PAGE) as u64
}

/// Where a page other than the header is.
const fn page_offset(page: usize) -> u64 {
    let (block, place) = ((page - 1) / SUMS_PER_BLOCK, (page - 1) % SUMS_PER_BLOCK);
    sums_offset(block) + ((1 + place) * PAGE) as u64
}

/// How many blocks of checksums a file of so many pages has.
const fn sum_blocks(pages: usize) -> usize {
    pages.saturating_sub(1).div_ceil(SUMS_PER_BLOCK)
}

/// Includes the page's number, so that a page in the wrong place is noticed.
fn checksum(page: usize, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&(page as u64).to_le_bytes());
    hasher.update(bytes);
    hasher.finalize()
}

pub(crate) fn header_sector(header: &[u8], is_sealed: bool) -> Vec<u8> {
    let mut sector = [header, &[u8::from(is_sealed)]].concat();
    sector.extend(checksum(0, &sector).to_le_bytes());
    sector
}

fn misaligned() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "the storage engine accessed part of a page")
}

/// The first page of an access, which must cover whole pages.
fn first_page(offset: u64, length: usize) -> io::Result<usize> {
    let offset = usize::try_from(offset).map_err(io::Error::other)?;
    let is_aligned = offset.is_multiple_of(PAGE) && length.is_multiple_of(PAGE);
    is_aligned.then_some(offset / PAGE).ok_or_else(misaligned)
}

/// The contiguous parts of an access: where each is in the file, and where in the caller's buffer.
fn extents(first: usize, length: usize) -> impl Iterator<Item = (u64, Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let page = first + done / PAGE;
        let room = (SUMS_PER_BLOCK - (page - 1) % SUMS_PER_BLOCK) * PAGE;
        let part = done..length.min(done + room);
        done = part.end;
        (!part.is_empty()).then(|| (page_offset(page), part))
    })
}

impl PagedFile {
    /// Reads the header and the checksums of a file, which may be empty.
    pub(crate) fn open(
        name: &str,
        file: Box<dyn DiskFile>,
        health: Health,
    ) -> Result<Self, StorageError> {
        let failed = |error| StorageError::io(name, error);
        let length = file.length().map_err(failed)?;
        let blocks = first_page(length, 0)
            .map_err(|_| StorageError::damaged(name, "it ends in the middle of a page"))?;
        let pages = blocks - blocks.saturating_sub(1).div_ceil(SUMS_PER_BLOCK + 1);
        let (mut header, mut is_sealed) = ([0; HEADER], true);
        if pages > 0 {
            let mut sector = [0; SECTOR];
            file.read(0, &mut sector).map_err(failed)?;
            // Without the seal, the last sync may have failed.
            if sector[HEADER] == 0 {
                file.drop_cache().and_then(|()| file.read(0, &mut sector)).map_err(failed)?;
            }
            header.copy_from_slice(&sector[..HEADER]);
            is_sealed = sector[HEADER] != 0;
            if header_sector(&header, is_sealed) != sector {
                return Err(StorageError::damaged(name, "its header has a wrong checksum"));
            }
        }
        let (mut sums, mut bytes) = (Vec::new(), [0; PAGE]);
        for block in 0..sum_blocks(pages) {
            file.read(sums_offset(block), &mut bytes).map_err(failed)?;
            sums.extend(bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes));
        }
        let is_two_phase = header[TWO_PHASE_FLAG.0] & TWO_PHASE_FLAG.1 != 0;
        let (is_recovering, dirty) = (!is_sealed && !is_two_phase, BTreeSet::new());
        let state = State { pages, header, needs_seal: false, is_recovering, sums, dirty };
        let (file, state) = (RwLock::new(Some(file)), Mutex::new(state));
        Ok(Self(Arc::new(Shared { name: name.to_owned(), health, file, state })))
    }

    /// redb has opened the file; from now on every bad page is damage.
    pub(crate) fn end_recovery(&self) {
        self.state().is_recovering = false;
    }

    /// Closes the file without writing anything, as a crash would. All further access fails.
    pub(crate) fn release(&self) {
        self.0.file.write().unwrap_or_else(PoisonError::into_inner).take();
    }

    pub(crate) fn health(&self) -> &Health {
        &self.0.health
    }

    /// The file's length on the disk, with its checksums.
    pub(crate) fn bytes_on_disk(&self) -> io::Result<u64> {
        self.access(|file| file.length())
    }

    /// See [`DiskFile::stall`].
    pub(crate) fn stall(&self) -> Option<Stall> {
        self.access(|file| Ok(file.stall())).ok()?
    }

    /// See [`DiskFile::ends_group`].
    pub(crate) fn ends_group(&self) -> bool {
        self.access(|file| Ok(file.ends_group())).unwrap_or(false)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Uses the file. Every error of the operating system is a failure of the storage.
    fn access<T>(&self, work: impl FnOnce(&dyn DiskFile) -> io::Result<T>) -> io::Result<T> {
        let file = self.0.file.read().unwrap_or_else(PoisonError::into_inner);
        let file = file.as_deref().ok_or_else(|| io::Error::other("the file is closed"))?;
        work(file).inspect_err(|error| {
            let copy = io::Error::new(error.kind(), error.to_string());
            self.0.health.report_failure(&StorageError::io(&self.0.name, copy));
        })
    }

    /// Handles a page that was read into `out` and is not what was written.
    fn bad_page(&self, page: usize, out: &mut [u8]) -> io::Result<()> {
        out.fill(0);
        if self.state().is_recovering {
            return Ok(());
        }
        let detail = format!("the page at byte {} has a wrong checksum", page_offset(page));
        let damage = StorageError::damaged(&self.0.name, detail);
        self.0.health.report_damage(&damage);
        if IS_READING.get() {
            resume_unwind(Box::new(damage));
        }
        self.0.health.report_failure(&damage);
        Err(io::Error::other(damage))
    }
}

impl redb::StorageBackend for PagedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok((self.state().pages * PAGE) as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if offset == 0 {
            out.copy_from_slice(self.state().header.get(..out.len()).ok_or_else(misaligned)?);
            return Ok(());
        }
        let first = first_page(offset, out.len())?;
        if first + out.len() / PAGE > self.state().pages {
            return Ok(self.bad_page(first, out)?);
        }
        for (offset, part) in extents(first, out.len()) {
            self.access(|file| file.read(offset, &mut out[part]))?;
        }
        let is_bad = |(page, bytes): &(usize, &[u8])| {
            let found = checksum(*page, bytes);
            self.state().sums.get(page - 1) != Some(&found) && !mutants::is("checksums-unverified")
        };
        match (first..).zip(out.chunks(PAGE)).find(is_bad) {
            Some((page, _)) => Ok(self.bad_page(page, out)?),
            None => Ok(()),
        }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if offset == 0 {
            let mut state = self.state();
            state.header.get_mut(..data.len()).ok_or_else(misaligned)?.copy_from_slice(data);
            state.needs_seal = true;
            return Ok(self.access(|file| file.write(0, &header_sector(&state.header, false)))?);
        }
        let first = first_page(offset, data.len())?;
        for (offset, part) in extents(first, data.len()) {
            self.access(|file| file.write(offset, &data[part]))?;
        }
        for (page, bytes) in (first..).zip(data.chunks(PAGE)) {
            let sum = checksum(page, bytes);
            let mut state = self.state();
            *state.sums.get_mut(page - 1).ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))? =
                sum;
            state.dirty.insert((page - 1) / SUMS_PER_BLOCK);
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let pages = first_page(length, 0)?;
        let blocks = sum_blocks(pages);
        self.access(|file| file.set_length(((pages + blocks) * PAGE) as u64))?;
        let mut state = self.state();
        state.pages = pages;
        state.sums.resize(blocks * SUMS_PER_BLOCK, 0);
        state.dirty.retain(|block| *block < blocks);
        Ok(())
    }

    /// redb calls this, and writes its header, from one thread at a time.
    fn sync_data(&self) -> Result<(), BackendError> {
        let dirty = std::mem::take(&mut self.state().dirty);
        for block in dirty {
            let sums = block * SUMS_PER_BLOCK..(block + 1) * SUMS_PER_BLOCK;
            let bytes: Vec<u8> =
                self.state().sums[sums].iter().flat_map(|sum| sum.to_le_bytes()).collect();
            self.access(|file| file.write(sums_offset(block), &bytes))?;
        }
        self.access(|file| file.sync())?;
        let mut state = self.state();
        // Recovery syncs the header before it knows whether the commit in it is whole.
        if !state.is_recovering && std::mem::take(&mut state.needs_seal) {
            self.access(|file| file.write(0, &header_sector(&state.header, true)))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use redb::StorageBackend;

    use super::*;
    use crate::disk::{Disk, SimulatedDisk};

    fn open(disk: &SimulatedDisk) -> PagedFile {
        PagedFile::open("f", disk.open("f").expect("free"), Health::default()).expect("it opens")
    }

    #[test]
    fn every_length_and_an_access_across_a_block_of_checksums_survive_reopening() {
        for pages in [2, 1_024, 1_025, 1_026, 2_049, 2_050] {
            let disk = SimulatedDisk::new();
            let file = open(&disk);
            file.set_len((pages * PAGE) as u64).expect("no fault");
            file.write(0, b"header").expect("no fault");
            let first = pages.saturating_sub(3).max(1);
            let data: Vec<u8> = (0..=250).cycle().take((pages - first) * PAGE).collect();
            file.write((first * PAGE) as u64, &data).expect("no fault");
            file.sync_data().expect("no fault");
            drop(file);
            let (file, mut found) = (open(&disk), vec![0; data.len()]);
            assert_eq!(file.len().expect("known"), (pages * PAGE) as u64);
            file.read((first * PAGE) as u64, &mut found).expect("intact");
            assert!(found == data, "{pages} pages");
        }
    }
}
