//! Scratch files, for sorted data that does not fit in memory and need not survive a crash.
//!
//! A scratch file has the layout of the data file, with one version of each key. It is removed when
//! it is dropped, or else when the storage is opened again.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::estimate::Sizes;
use super::file::DataFile;
use super::{DataSnapshot, WriteBatch, create_tables};
use crate::database::open_database;
use crate::disk::{Disk, DiskFile};
use crate::error::StorageError;
use crate::health::Health;
use crate::pages::PagedFile;

/// A node has at most this many scratch files at a time.
const MAX_FILES: usize = 16;
/// The page cache of each, in bytes.
const CACHE: usize = 8 << 20;
/// The most bytes between two flushes, which let redb reuse pages. They cost no sync.
const FLUSH_BYTES: usize = 32 << 20;

fn name(slot: usize) -> String {
    format!("scratch.{slot}")
}

/// A file whose syncs do nothing. redb reuses pages only after a durable commit, but a scratch file
/// need not reach the disk. The checksums of its pages reveal a write that the system has lost.
#[derive(Debug)]
struct Unsynced(Box<dyn DiskFile>);

impl DiskFile for Unsynced {
    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, out)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write(offset, data)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_length(length)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

/// The scratch files of one disk.
#[derive(Debug)]
pub(super) struct ScratchSpace(Mutex<Slots>);

#[derive(Debug)]
struct Slots {
    /// `None` after the storage was released.
    disk: Option<Arc<dyn Disk>>,
    open: BTreeMap<usize, PagedFile>,
}

impl ScratchSpace {
    /// Removes the files that a crash has left.
    pub(super) fn open(disk: Arc<dyn Disk>) -> Result<Arc<Self>, StorageError> {
        for name in (0..MAX_FILES).map(name) {
            if disk.exists(&name)? {
                disk.remove(&name)?;
            }
        }
        Ok(Arc::new(Self(Mutex::new(Slots { disk: Some(disk), open: BTreeMap::new() }))))
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An empty file; `None` if there are too many.
    pub(super) fn create(self: &Arc<Self>) -> Result<Option<Scratch>, StorageError> {
        let (slot, file) = {
            let Slots { disk, open } = &mut *self.lock();
            let disk = disk.as_deref().ok_or(StorageError::Closed)?;
            let Some(slot) = (0..MAX_FILES).find(|slot| !open.contains_key(slot)) else {
                return Ok(None);
            };
            // The removal of the slot's last file may have failed.
            disk.remove(&name(slot))?;
            let file = Box::new(Unsynced(disk.open(&name(slot))?));
            // A separate `Health`, so that a failure of this file does not stop the node.
            let file = open_database(file, &name(slot), CACHE, &Health::default())?;
            open.insert(slot, file.pages.clone());
            (slot, file)
        };
        let slot = Slot { space: Arc::clone(self), number: slot };
        create_tables(&file.database, WriteBatch::new())
            .map_err(|error| StorageError::engine(&name(slot.number), error))?;
        let sizes = Arc::new(Sizes::new());
        Ok(Some(Scratch { file: DataFile::new(file, FLUSH_BYTES)?, sizes, _slot: slot }))
    }

    /// Closes all files and gives up the disk, as a crash would.
    pub(super) fn release(&self) {
        let mut slots = self.lock();
        slots.disk = None;
        slots.open.values().for_each(PagedFile::release);
    }
}

/// The right to a file's name. Dropping it removes the file.
#[derive(Debug)]
struct Slot {
    space: Arc<ScratchSpace>,
    number: usize,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut slots = self.space.lock();
        slots.open.remove(&self.number).iter().for_each(PagedFile::release);
        if let Some(disk) = &slots.disk {
            // Otherwise the slot's next user or the next start removes it.
            let _ = disk.remove(&name(self.number));
        }
    }
}

/// A temporary store of rows. Its snapshots can be read only while it exists.
#[derive(Debug)]
pub struct Scratch {
    file: DataFile,
    sizes: Arc<Sizes>,
    /// Dropped last.
    _slot: Slot,
}

impl Scratch {
    /// Applies a batch, and returns the contents afterwards.
    ///
    /// # Errors
    /// When the file cannot be written. All later calls fail too.
    pub fn write(&self, batch: WriteBatch) -> Result<DataSnapshot, StorageError> {
        self.file.check()?;
        if self.file.commit(batch)? {
            self.file.flush()?;
        }
        Ok(DataSnapshot::new(&self.file, &self.sizes))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Nothing needs to be flushed.
        self.file.stop(&StorageError::Closed);
        self.file.pages.release();
    }
}

#[cfg(test)]
mod tests {
    use meridian_truetime::Timestamp;

    use super::*;
    use crate::SimulatedDisk;

    #[test]
    fn a_scratch_file_is_removed_when_it_is_dropped_or_after_a_crash() {
        let disk = SimulatedDisk::new();
        let open = || ScratchSpace::open(Arc::new(disk.clone())).expect("it opens");
        let exists = |slot| disk.exists(&name(slot)).expect("readable");
        let space = open();
        let [first, second] = [(); 2].map(|()| space.create().expect("created").expect("a slot"));
        let mut batch = WriteBatch::new();
        batch.put(*b"k", Timestamp::MIN, Some(vec![7; 1 << 20]));
        let view = first.write(batch).expect("written");
        assert!(view.get(b"k", Timestamp::MAX).expect("readable").is_some());
        drop((view, first));
        assert_eq!([exists(0), exists(1)], [false, true]);
        space.release();
        drop(second);
        assert!(exists(1));
        open();
        assert!(!exists(1));
    }
}
