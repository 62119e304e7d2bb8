//! A folder of the operating system.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use meridian_truetime::threads::blocking;
use redb::StorageBackend;
use redb::backends::FileBackend;

use super::{Disk, DiskFile};
use crate::error::StorageError;

/// The file whose lock is the folder's; it holds the process id of the owner.
const LOCK: &str = "lock";

/// A folder that this process has for itself, for as long as this value or one of its files lives.
#[derive(Debug)]
pub struct FolderDisk {
    folder: Arc<Folder>,
    syncs: bool,
}

#[derive(Debug)]
struct Folder {
    path: PathBuf,
    open: Mutex<BTreeSet<String>>,
    /// Unlocked by the operating system when it is closed, also after a crash.
    _lock: File,
}

impl FolderDisk {
    /// As [`FolderDisk::open`], but only the owner can access a folder that it creates.
    ///
    /// # Errors
    /// As for [`FolderDisk::open`].
    pub fn open_private(path: impl Into<PathBuf>) -> Result<Self, StorageError> {
        let path = path.into();
        create_folder(&path, 0o700, &mut sync_folder)
            .map_err(|error| StorageError::io(&path.display().to_string(), error))?;
        Self::open(path)
    }

    /// Takes a folder, creating it if there is none.
    ///
    /// # Errors
    /// [`StorageError::InUse`] while another process, or another value in this one, has it.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, StorageError> {
        let path = path.into();
        let place = path.display().to_string();
        let failed = |error| StorageError::io(&place, error);
        create_folder(&path, 0o777, &mut sync_folder).map_err(failed)?;
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path.join(LOCK))
            .map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut holder = String::new();
                let _ = lock.read_to_string(&mut holder);
                return Err(StorageError::InUse { place, holder: holder.trim().parse().ok() });
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        lock.set_len(0).map_err(failed)?;
        writeln!(lock, "{}", std::process::id()).map_err(failed)?;
        Ok(Self {
            folder: Arc::new(Folder { path, open: Mutex::default(), _lock: lock }),
            syncs: true,
        })
    }

    /// The same folder, but syncing a file does nothing. It is for data that can be made again.
    #[must_use]
    pub fn without_syncs(self) -> Self {
        Self { syncs: false, ..self }
    }
}

/// Creates a folder and its missing ancestors, and syncs the parent of each.
fn create_folder(
    path: &Path,
    mode: u32,
    sync: &mut dyn FnMut(&Path) -> io::Result<()>,
) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    if let Some(parent) = parent {
        create_folder(parent, mode, sync)?;
    }
    fs::DirBuilder::new().recursive(true).mode(mode).create(path)?;
    sync(parent.unwrap_or(Path::new(".")))
}

/// Makes the names in a folder durable.
fn sync_folder(path: &Path) -> io::Result<()> {
    if cfg!(unix) { blocking(|| File::open(path)?.sync_all()) } else { Ok(()) }
}

impl Disk for FolderDisk {
    fn place(&self) -> String {
        self.folder.path.display().to_string()
    }

    fn open(&self, file: &str) -> Result<Box<dyn DiskFile>, StorageError> {
        let path = self.folder.path.join(file);
        let place = path.display().to_string();
        let failed = |error| StorageError::io(&place, error);
        if !self.folder.names().insert(file.to_owned()) {
            return Err(StorageError::InUse { place, holder: Some(std::process::id()) });
        }
        // From here on, dropping it takes the name off the list.
        let name = OpenName { folder: Arc::clone(&self.folder), name: file.to_owned() };
        let is_new = !path.exists();
        let handle = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(failed)?;
        if is_new {
            sync_folder(&self.folder.path).map_err(failed)?;
        }
        let reader = handle.try_clone().map_err(failed)?;
        let file = FileBackend::new(handle);
        Ok(Box::new(FolderFile { file, reader, name, syncs: self.syncs }))
    }

    fn exists(&self, file: &str) -> Result<bool, StorageError> {
        match fs::metadata(self.folder.path.join(file)) {
            Ok(metadata) => Ok(metadata.len() > 0),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(self.folder.failed(file, error)),
        }
    }

    fn remove(&self, file: &str) -> Result<(), StorageError> {
        let removed = blocking(|| match fs::remove_file(self.folder.path.join(file)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_folder(&self.folder.path)),
        });
        removed.map_err(|error| self.folder.failed(file, error))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        let path = &self.folder.path;
        let renamed = fs::rename(path.join(from), path.join(to)).and_then(|()| sync_folder(path));
        renamed.map_err(|error| self.folder.failed(from, error))
    }
}

impl Folder {
    fn failed(&self, file: &str, error: io::Error) -> StorageError {
        StorageError::io(&self.path.join(file).display().to_string(), error)
    }

    fn names(&self) -> std::sync::MutexGuard<'_, BTreeSet<String>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct OpenName {
    folder: Arc<Folder>,
    name: String,
}

impl Drop for OpenName {
    fn drop(&mut self) {
        self.folder.names().remove(&self.name);
    }
}

#[derive(Debug)]
struct FolderFile {
    file: FileBackend,
    /// The same file, for reads from the page cache.
    reader: File,
    name: OpenName,
    syncs: bool,
}

impl DiskFile for FolderFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match read_cached(&self.reader, offset, out) {
            Ok(length) if length == out.len() => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                Ok(self.file.read(offset, out)?)
            }
            _ => Ok(blocking(|| self.file.read(offset, out))?),
        }
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        Ok(self.file.write(offset, data)?)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        Ok(self.file.set_len(length)?)
    }

    fn sync(&self) -> io::Result<()> {
        if self.syncs { Ok(blocking(|| self.file.sync_data())?) } else { Ok(()) }
    }

    fn drop_cache(&self) -> io::Result<()> {
        drop_cached_pages(&self.name.folder.path.join(&self.name.name))
    }
}

/// Reads what the kernel has in memory, without waiting for the disk. Not all file systems support that.
#[cfg(target_os = "linux")]
fn read_cached(file: &File, offset: u64, out: &mut [u8]) -> io::Result<usize> {
    let flags = rustix::io::ReadWriteFlags::NOWAIT;
    Ok(rustix::io::preadv2(file, &mut [io::IoSliceMut::new(out)], offset, flags)?)
}

#[cfg(not(target_os = "linux"))]
fn read_cached(_: &File, _: u64, _: &mut [u8]) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
fn drop_cached_pages(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::fadvise(File::open(path)?, 0, None, rustix::fs::Advice::DontNeed)?)
}

/// Other systems keep the pages of a failed sync dirty, or discard them.
#[cfg(not(target_os = "linux"))]
fn drop_cached_pages(_: &Path) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_parent_of_every_new_folder_is_synced() {
        let root = tempfile::tempdir().unwrap();
        let (path, mut synced) = (root.path().join("a/b"), Vec::new());
        create_folder(&path, 0o700, &mut |parent| {
            synced.push(parent.to_owned());
            Ok(())
        })
        .unwrap();
        assert_eq!(synced, [root.path().to_owned(), root.path().join("a")]);
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn a_read_does_not_depend_on_the_page_cache() {
        let home = tempfile::tempdir().unwrap();
        let file = FolderDisk::open(home.path()).unwrap().open("x").unwrap();
        let written: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
        file.write(0, &written)
            .and_then(|()| file.sync())
            .and_then(|()| file.drop_cache())
            .unwrap();
        for length in [10, 1 << 20, 1 << 20] {
            let mut read = vec![0; length];
            file.read(0, &mut read).unwrap();
            assert!(read == written[..length]);
        }
        assert!(file.read(1, &mut vec![0; 1 << 20]).is_err());
    }

    #[test]
    fn a_folder_has_one_owner() {
        let home = tempfile::tempdir().expect("a folder");
        let path = home.path().join("a/b");
        let disk = FolderDisk::open(&path).expect("free");
        let file = disk.open("x").expect("new");
        let second = FolderDisk::open(&path).expect_err("taken");
        assert!(
            matches!(&second, StorageError::InUse { holder: Some(pid), .. } if *pid == std::process::id()),
            "{second}"
        );
        assert!(second.hint().is_some());
        assert!(matches!(disk.open("x"), Err(StorageError::InUse { .. })));
        drop(disk);
        assert!(FolderDisk::open(&path).is_err(), "an open file keeps the folder");
        drop(file);
        FolderDisk::open(&path).expect("free again").open("x").expect("free again");
    }
}
