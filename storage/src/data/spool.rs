//! Spool files, which hold the chunks of a transfer until it is complete.
//!
//! A file is removed with its last chunk, or else when the storage is opened again.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use meridian_truetime::threads::blocking;

use crate::disk::{Disk, DiskFile};
use crate::error::StorageError;
use crate::health::Health;

/// A node has at most this many spool files at a time.
const MAX_FILES: usize = 32;

/// A spool keeps its first chunks in memory, up to this many bytes.
const IN_MEMORY: usize = 512 << 10;

fn name(slot: usize) -> String {
    format!("spool.{slot}")
}

/// The spool files of one disk.
#[derive(Debug)]
pub(super) struct SpoolSpace {
    files: Mutex<Files>,
    health: Health,
}

#[derive(Debug)]
struct Files {
    /// `None` after the storage was released.
    disk: Option<Arc<dyn Disk>>,
    open: BTreeMap<usize, Box<dyn DiskFile>>,
}

impl SpoolSpace {
    /// Removes the files that a crash has left.
    pub(super) fn open(disk: Arc<dyn Disk>, health: Health) -> Result<Arc<Self>, StorageError> {
        for name in (0..MAX_FILES).map(name) {
            if disk.exists(&name)? {
                disk.remove(&name)?;
            }
        }
        let files = Mutex::new(Files { disk: Some(disk), open: BTreeMap::new() });
        Ok(Arc::new(Self { files, health }))
    }

    /// Closes all files and gives up the disk, as a crash would.
    pub(super) fn release(&self) {
        *self.lock() = Files { disk: None, open: BTreeMap::new() };
    }

    fn create(self: &Arc<Self>) -> Result<Arc<SpoolFile>, StorageError> {
        let Files { disk, open } = &mut *self.lock();
        let disk = disk.as_deref().ok_or(StorageError::Closed)?;
        let busy = || StorageError::io(&disk.place(), io::Error::other("too many transfers"));
        let slot = (0..MAX_FILES).find(|slot| !open.contains_key(slot)).ok_or_else(busy)?;
        open.insert(slot, disk.open(&name(slot))?);
        Ok(Arc::new(SpoolFile { space: Arc::clone(self), slot }))
    }

    fn lock(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct SpoolFile {
    space: Arc<SpoolSpace>,
    slot: usize,
}

impl SpoolFile {
    fn access<T>(
        &self,
        work: impl FnOnce(&dyn DiskFile) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        blocking(|| {
            let files = self.space.lock();
            let file = files.open.get(&self.slot).ok_or(StorageError::Closed)?;
            work(&**file).map_err(|error| StorageError::io(&name(self.slot), error))
        })
    }

    fn read(&self, offset: u64, length: usize, checksum: u32) -> Result<Bytes, StorageError> {
        let read = self.access(|file| {
            let mut bytes = vec![0; length];
            file.read(offset, &mut bytes)?;
            match crc32fast::hash(&bytes) == checksum {
                true => Ok(bytes.into()),
                false => Err(io::Error::other("a chunk has a wrong checksum")),
            }
        });
        read.inspect_err(|error| {
            if !matches!(error, StorageError::Closed) {
                self.space.health.report_failure(error);
            }
        })
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        let mut files = self.space.lock();
        files.open.remove(&self.slot);
        if let Some(disk) = &files.disk {
            // After a failure, the slot's next user or the next start removes it.
            let _ = disk.remove(&name(self.slot));
        }
    }
}

#[derive(Clone, Debug)]
enum Chunk {
    InMemory(Bytes),
    OnDisk { file: Arc<SpoolFile>, offset: u64, length: usize, checksum: u32 },
}

/// A list of chunks that takes little memory. Clones share the chunks so far.
#[derive(Clone, Debug)]
pub struct Spool {
    space: Arc<SpoolSpace>,
    chunks: Vec<Chunk>,
    bytes: usize,
}

impl Spool {
    pub(super) fn new(space: &Arc<SpoolSpace>) -> Self {
        Self { space: Arc::clone(space), chunks: Vec::new(), bytes: 0 }
    }

    /// The number of chunks.
    #[must_use]
    pub fn count(&self) -> usize {
        self.chunks.len()
    }

    /// Appends a chunk.
    ///
    /// # Errors
    /// When it cannot be written. The storage itself keeps working.
    pub fn push(&mut self, chunk: Bytes) -> Result<(), StorageError> {
        self.bytes += chunk.len();
        if self.bytes <= IN_MEMORY {
            self.chunks.push(Chunk::InMemory(chunk));
            return Ok(());
        }
        let file = match self.chunks.last() {
            Some(Chunk::OnDisk { file, .. }) => Arc::clone(file),
            _ => self.space.create()?,
        };
        let offset = file.access(|file| {
            let end = file.length()?;
            file.write(end, &chunk).map(|()| end)
        })?;
        let (length, checksum) = (chunk.len(), crc32fast::hash(&chunk));
        self.chunks.push(Chunk::OnDisk { file, offset, length, checksum });
        Ok(())
    }

    /// Reads the chunks in order. An error is a [failure](Health::failure) of the storage, because Raft cannot
    /// continue without a snapshot that it has accepted.
    pub fn into_chunks(self) -> impl Iterator<Item = Result<Bytes, StorageError>> + Send {
        self.chunks.into_iter().map(|chunk| match chunk {
            Chunk::InMemory(bytes) => Ok(bytes),
            Chunk::OnDisk { file, offset, length, checksum } => file.read(offset, length, checksum),
        })
    }
}
