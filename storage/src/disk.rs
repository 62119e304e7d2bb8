//! A node's disk: a folder of the operating system, or a simulated one with faults.

mod cached_file;
mod content;
mod folder;
mod simulated;
pub(crate) mod watched;

use std::fmt::Debug;
use std::io;
use std::pin::Pin;

use redb::BackendError;

pub use folder::FolderDisk;
pub use simulated::{DiskFaults, SimulatedDisk};

use crate::error::StorageError;

/// Completes when a simulated disk has stopped stalling.
pub type Stall = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A place for a few named files that one node uses at a time.
pub trait Disk: Debug + Send + Sync {
    /// What a person calls it: the folder's path.
    fn place(&self) -> String;

    /// Opens a file, creating it empty if there is none. The file's existence is durable on
    /// return.
    ///
    /// # Errors
    /// [`StorageError::InUse`] while somebody else has it open, or what the operating system says.
    fn open(&self, file: &str) -> Result<Box<dyn DiskFile>, StorageError>;

    /// Whether a file exists and is not empty.
    ///
    /// # Errors
    /// What the operating system says; likewise below.
    fn exists(&self, file: &str) -> Result<bool, StorageError> {
        Ok(self.open(file)?.length().map_err(|error| StorageError::io(file, error))? > 0)
    }

    /// Removes or empties a file that is not open, if there is one. Durable on return.
    ///
    /// # Errors
    /// As above.
    fn remove(&self, file: &str) -> Result<(), StorageError> {
        let open = self.open(file)?;
        open.set_length(0).and_then(|()| open.sync()).map_err(|error| StorageError::io(file, error))
    }

    /// Puts a file in the place of another; neither is open. Durable on return. After a crash
    /// either `from` is intact, or `to` has its contents.
    ///
    /// # Errors
    /// As above.
    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        copy(&*self.open(from)?, &*self.open(to)?).map_err(|error| StorageError::io(to, error))?;
        self.remove(from)
    }
}

/// An open file. What was written is readable at once, and durable after the next
/// [`DiskFile::sync`] that succeeds.
pub trait DiskFile: Debug + Send + Sync {
    /// The file's length in bytes.
    ///
    /// # Errors
    /// What the operating system says; likewise below.
    fn length(&self) -> io::Result<u64>;

    /// Fills `out` from `offset` on.
    ///
    /// # Errors
    /// Also when the file ends before `out` is full.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;

    /// Writes `data` at `offset`.
    ///
    /// # Errors
    /// Then any part of it may have been written.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;

    /// Cuts the file or extends it with zeros.
    ///
    /// # Errors
    /// As above.
    fn set_length(&self, length: u64) -> io::Result<()>;

    /// Makes everything that was written durable.
    ///
    /// # Errors
    /// Then it is unknown what is durable, and stays so: after a failed sync the operating system
    /// may forget what it couldn't write.
    fn sync(&self) -> io::Result<()>;

    /// Drops the clean pages that the operating system has cached. After a failed sync, Linux marks the
    /// unwritten pages as clean, and reads would show contents that no later sync makes durable.
    ///
    /// # Errors
    /// What the operating system says.
    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }

    /// What a writer must wait for before it syncs in virtual time, where nothing can block.
    fn stall(&self) -> Option<Stall> {
        None
    }

    /// Whether a group commit should take no further request. A simulated disk says so at random,
    /// because on a real one a group may end between any two requests.
    fn ends_group(&self) -> bool {
        false
    }
}

fn copy(from: &dyn DiskFile, to: &dyn DiskFile) -> io::Result<()> {
    const CHUNK: usize = 1 << 20;
    let length = from.length()?;
    to.set_length(length)?;
    for offset in (0..length).step_by(CHUNK) {
        let mut chunk = vec![0; usize::try_from(length - offset).map_or(CHUNK, |n| n.min(CHUNK))];
        from.read(offset, &mut chunk)?;
        to.write(offset, &chunk)?;
    }
    to.sync()
}

/// A redb file without page checksums, as format 7 has them.
#[derive(Debug)]
pub(crate) struct EngineFile(pub(crate) Box<dyn DiskFile>);

impl redb::StorageBackend for EngineFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.length()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read(offset, out)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.0.set_length(length)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset, data)?)
    }
}
