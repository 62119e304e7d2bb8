//! A disk in memory that fails or stalls on demand. Its files are [cached](super::cached_file).

use meridian_truetime::mutants;
use tokio::sync::watch;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::cached_file::{Draw, FileState};
use super::content::Content;
use super::{Disk, DiskFile, Stall};
use crate::error::StorageError;

/// What fails from now on, until it is set again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskFaults {
    /// Reads give an I/O error.
    pub fail_reads: bool,
    /// Writes give an I/O error, and change nothing.
    pub fail_writes: bool,
    /// Syncs give an I/O error, and make nothing durable.
    pub fail_syncs: bool,
    /// How many bytes all files together may hold; what needs more finds the disk full. If they
    /// hold more already, so does every write.
    pub capacity: Option<u64>,
    /// After so many more writes and syncs all of them fail: with [`SimulatedDisk::crash`] behind
    /// it, a power loss in the middle of a commit.
    pub changes_left: Option<u64>,
}

/// A disk in memory. Clones are handles of the same disk, which outlives the node that uses it.
#[derive(Clone, Debug, Default)]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    files: BTreeMap<String, FileState>,
    /// Counts crashes. A handle opened before the last one is dead.
    incarnation: u64,
    faults: DiskFaults,
    /// Counts what has failed because of them.
    failures: u64,
    syncs: u64,
    /// After so many more syncs the next one fails, and every change after it.
    syncs_left: Option<u64>,
    /// Decides where group commits end, if they end at random.
    group_ends: Option<Draw>,
    /// The value of `syncs` at which one sync fails.
    failing_sync: Option<u64>,
    is_stalled: watch::Sender<bool>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State")
            .field("files", &self.files.keys())
            .field("incarnation", &self.incarnation)
            .field("faults", &self.faults)
            .finish_non_exhaustive()
    }
}

impl SimulatedDisk {
    /// An empty disk without faults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A disk that begins with the files of a folder, which it reads and never writes.
    ///
    /// # Errors
    /// What the operating system says.
    pub fn over(folder: &Path) -> Result<Self, StorageError> {
        let files = Self::files_of(folder);
        let files =
            files.map_err(|error| StorageError::io(&folder.display().to_string(), error))?;
        Ok(Self { state: Arc::new(Mutex::new(State { files, ..State::default() })) })
    }

    fn files_of(folder: &Path) -> io::Result<BTreeMap<String, FileState>> {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let bytes = Content::over(File::open(entry.path())?)?;
            let file = FileState::new(bytes);
            files.insert(entry.file_name().to_string_lossy().into_owned(), file);
        }
        Ok(files)
    }

    /// Writes all files into a new folder.
    ///
    /// # Errors
    /// What the operating system says.
    pub fn save(&self, folder: &Path) -> io::Result<()> {
        fs::create_dir_all(folder)?;
        for (name, file) in &self.lock().files {
            file.bytes.save(&mut File::create(folder.join(name))?)?;
        }
        Ok(())
    }

    /// The machine loses power. Handles that are open fail for ever (their node is gone), and the
    /// disk is free to be opened again. `seed` decides what survives of the unsynced writes.
    /// Faults stay as they are.
    pub fn crash(&self, seed: u64) {
        let mut state = self.lock();
        state.incarnation += 1;
        let mut draw = Draw(seed);
        for file in state.files.values_mut() {
            // What can't be read any more is lost, and its node won't start.
            if file.crash(&mut draw).is_err() {
                *file = FileState::default();
            }
            file.open = false;
        }
    }

    /// Sets what fails from now on; `DiskFaults::default()` heals the disk.
    pub fn set_faults(&self, faults: DiskFaults) {
        let mut state = self.lock();
        (state.faults, state.syncs_left, state.failing_sync) = (faults, None, None);
    }

    /// Lets so many more syncs succeed, and fails only the next one.
    pub fn fail_one_sync(&self, after: u64) {
        let mut state = self.lock();
        state.failing_sync = Some(state.syncs + after);
    }

    /// Makes syncs hang, or lets them continue. It has an effect only in virtual time.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.lock().is_stalled.send_replace(is_stalled);
    }

    /// Replaces all files by copies of another disk's. No file of this one may be in use.
    ///
    /// # Errors
    /// When the folder below the other disk cannot be read.
    pub fn copy_from(&self, other: &Self) -> io::Result<()> {
        let mut files = BTreeMap::new();
        for (name, file) in &other.lock().files {
            let mut bytes = Content::default();
            bytes.resize(file.bytes.len());
            bytes.write(0, &file.bytes.all()?)?;
            files.insert(name.clone(), FileState::new(bytes));
        }
        let mut state = self.lock();
        (state.files, state.incarnation) = (files, state.incarnation + 1);
        Ok(())
    }

    /// Lets so many more syncs succeed; the next one fails, and every change after it, until
    /// [`SimulatedDisk::set_faults`]. With [`SimulatedDisk::crash`], a power loss during that sync.
    pub fn fail_after_syncs(&self, syncs: u64) {
        self.lock().syncs_left = Some(syncs);
    }

    /// From now on group commits end after any request, as `seed` decides.
    pub fn cut_groups(&self, seed: u64) {
        self.lock().group_ends = Some(Draw(seed));
    }

    /// How many reads, writes and syncs have failed because they were to.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.lock().failures
    }

    /// How many syncs have succeeded.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// How many bytes the files hold together.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.lock().used()
    }

    /// Changes the bytes of a file behind everybody's back, durably: flipped bits, truncation, or
    /// another version's file.
    pub fn damage(&self, file: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.lock();
        let file = state.files.entry(file.to_owned()).or_default();
        file.make_durable();
        let mut bytes = file.bytes.all().unwrap_or_default();
        change(&mut bytes);
        file.bytes = Content::default();
        file.bytes.resize(bytes.len());
        // There is nothing below that could fail.
        let _ = file.bytes.write(0, &bytes);
    }

    /// Removes or renames a file, which counts as a sync.
    fn change_names(
        &self,
        file: &str,
        change: impl FnOnce(&mut BTreeMap<String, FileState>),
    ) -> Result<(), StorageError> {
        let mut state = self.lock();
        if state.files.get(file).is_some_and(|file| file.open) {
            return Err(StorageError::InUse { place: self.place(), holder: None });
        }
        state.count_sync().map_err(|error| StorageError::io(file, error))?;
        change(&mut state.files);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Disk for SimulatedDisk {
    fn place(&self) -> String {
        "the simulated disk".to_owned()
    }

    fn open(&self, file: &str) -> Result<Box<dyn DiskFile>, StorageError> {
        let mut state = self.lock();
        let incarnation = state.incarnation;
        let opened = state.files.entry(file.to_owned()).or_default();
        if opened.open {
            return Err(StorageError::InUse { place: self.place(), holder: None });
        }
        opened.open = true;
        Ok(Box::new(SimulatedFile { disk: self.clone(), name: file.to_owned(), incarnation }))
    }

    fn exists(&self, file: &str) -> Result<bool, StorageError> {
        Ok(self.lock().files.get(file).is_some_and(|file| file.bytes.len() > 0))
    }

    fn remove(&self, file: &str) -> Result<(), StorageError> {
        self.change_names(file, |files| drop(files.remove(file)))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        self.change_names(from, |files| {
            let moved = files.remove(from).unwrap_or_default();
            files.insert(to.to_owned(), moved);
        })
    }
}

impl State {
    fn used(&self) -> u64 {
        self.files.values().map(|file| file.bytes.len() as u64).sum()
    }

    /// Fails because it is to.
    fn fail(&mut self, error: impl Into<io::Error>) -> io::Error {
        self.failures += 1;
        error.into()
    }

    fn count_sync(&mut self) -> io::Result<()> {
        match &mut self.syncs_left {
            Some(0) => self.faults.changes_left = Some(0),
            Some(left) => *left -= 1,
            None => {}
        }
        self.count_change()?;
        if self.faults.fail_syncs || self.failing_sync.take_if(|at| *at == self.syncs).is_some() {
            return Err(self.fail(io::Error::other("simulated sync error")));
        }
        self.syncs += 1;
        Ok(())
    }

    fn count_change(&mut self) -> io::Result<()> {
        match &mut self.faults.changes_left {
            Some(0) => Err(self.fail(io::Error::other("simulated power loss"))),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }
}

#[derive(Debug)]
struct SimulatedFile {
    disk: SimulatedDisk,
    name: String,
    incarnation: u64,
}

impl SimulatedFile {
    /// Runs `work` on the file unless its node has crashed.
    fn with<T>(&self, work: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.lock();
        if state.incarnation != self.incarnation {
            return Err(io::Error::other("the node of this file has crashed"));
        }
        work(&mut state)
    }

    /// Runs `work` on the bytes if the disk takes writes and has space for `end` bytes.
    fn change(
        &self,
        end: u64,
        work: impl FnOnce(&mut FileState, usize) -> io::Result<()>,
    ) -> io::Result<()> {
        self.with(|state| {
            state.count_change()?;
            if state.faults.fail_writes {
                return Err(state.fail(io::Error::other("simulated write error")));
            }
            let used = state.used();
            let capacity = state.faults.capacity.unwrap_or(u64::MAX);
            let file = state.files.entry(self.name.clone()).or_default();
            let grows = end.saturating_sub(file.bytes.len() as u64);
            if grows > 0 && used.saturating_add(grows) > capacity {
                return Err(state.fail(io::ErrorKind::StorageFull));
            }
            work(file, usize::try_from(end).map_err(io::Error::other)?)
        })
    }
}

impl DiskFile for SimulatedFile {
    fn length(&self) -> io::Result<u64> {
        self.with(|state| Ok(state.files.get(&self.name).map_or(0, |f| f.bytes.len() as u64)))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.with(|state| {
            if state.faults.fail_reads {
                return Err(state.fail(io::Error::other("simulated read error")));
            }
            let start = usize::try_from(offset).map_err(io::Error::other)?;
            let file = state.files.get(&self.name).ok_or(io::ErrorKind::UnexpectedEof)?;
            file.bytes.read(start, out)
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let end = offset.saturating_add(data.len() as u64);
        self.with(|state| match state.faults.capacity {
            // As on a file system with sparse files or copy-on-write.
            Some(capacity) if state.used() > capacity => {
                Err(state.fail(io::ErrorKind::StorageFull))
            }
            _ => Ok(()),
        })?;
        self.change(end, |file, end| file.write(end - data.len(), data))
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.change(length, FileState::set_length)
    }

    fn sync(&self) -> io::Result<()> {
        self.with(|state| {
            let synced = state.count_sync();
            // After a power loss, the crash decides what has reached the medium.
            let has_power = state.faults.changes_left != Some(0);
            match state.files.get_mut(&self.name) {
                Some(file) if synced.is_ok() => file.sync(),
                Some(file) if has_power => file.fail_sync()?,
                _ => {}
            }
            synced
        })
    }

    fn drop_cache(&self) -> io::Result<()> {
        if mutants::is("page-cache-trusted") {
            return Ok(());
        }
        self.with(|state| state.files.get_mut(&self.name).map_or(Ok(()), FileState::drop_cache))
    }

    fn stall(&self) -> Option<Stall> {
        let mut stalled = self.disk.lock().is_stalled.subscribe();
        let is_stalled = *stalled.borrow();
        is_stalled.then(|| Box::pin(async move { drop(stalled.wait_for(|it| !it).await) }) as Stall)
    }

    fn ends_group(&self) -> bool {
        self.disk.lock().group_ends.as_mut().is_some_and(|draw| draw.below(2) == 0)
    }
}

impl Drop for SimulatedFile {
    fn drop(&mut self) {
        let _ = self.with(|state| {
            if let Some(file) = state.files.get_mut(&self.name) {
                file.open = false;
            }
            Ok(())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(disk: &SimulatedDisk) -> Vec<u8> {
        disk.lock().files["f"].bytes.all().expect("in memory")
    }

    #[test]
    fn a_crash_keeps_what_was_synced_and_any_part_of_the_rest() {
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let disk = SimulatedDisk::new();
            let file = disk.open("f").expect("free");
            file.write(0, &[1; 1024]).expect("no fault");
            file.sync().expect("no fault");
            file.write(0, &[2; 512]).expect("no fault");
            file.write(512, &[3; 1024]).expect("no fault");
            disk.crash(seed);
            let bytes = contents(&disk);
            let sectors: Vec<_> = bytes.chunks(512).map(|s| (s[0], s.len())).collect();
            for sector in bytes.chunks(512) {
                assert!(sector.iter().all(|byte| *byte == sector[0]), "a sector is whole");
            }
            assert!(matches!(sectors[0], (1 | 2, 512)) && matches!(sectors[1], (1 | 3, 512)));
            assert!(file.sync().is_err(), "the old handle is dead");
            seen.insert(sectors);
            let again = SimulatedDisk::new();
            let file = again.open("f").expect("free");
            file.write(0, &[1; 1024]).expect("no fault");
            file.sync().expect("no fault");
            file.write(0, &[2; 512]).expect("no fault");
            file.write(512, &[3; 1024]).expect("no fault");
            again.crash(seed);
            assert_eq!(contents(&again), bytes, "the seed decides");
        }
        assert!(seen.len() >= 6, "crashes differ: {seen:?}");
    }

    #[test]
    fn a_cut_is_taken_back_too() {
        for seed in 0..50 {
            let disk = SimulatedDisk::new();
            let file = disk.open("f").expect("free");
            file.write(0, b"abcdef").expect("no fault");
            file.sync().expect("no fault");
            file.set_length(2).expect("no fault");
            file.set_length(4).expect("no fault");
            disk.crash(seed);
            let bytes = contents(&disk);
            assert!([&b"abcdef"[..], b"ab", b"ab\0\0"].contains(&bytes.as_slice()), "{bytes:?}");
        }
    }

    #[test]
    fn faults_fail_and_heal() {
        let disk = SimulatedDisk::new();
        let file = disk.open("f").expect("free");
        file.write(0, b"abcd").expect("no fault");
        disk.set_faults(DiskFaults { capacity: Some(4), ..DiskFaults::default() });
        file.write(0, b"efgh").expect("it fits");
        let full = file.write(3, b"xy").expect_err("full");
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        disk.set_faults(DiskFaults {
            fail_reads: true,
            fail_writes: true,
            fail_syncs: true,
            ..DiskFaults::default()
        });
        assert!(file.read(0, &mut [0]).is_err());
        assert!(file.write(0, b"x").is_err());
        assert!(file.sync().is_err());
        disk.set_faults(DiskFaults::default());
        assert_eq!(disk.failures(), 4);
        let mut read = [0; 4];
        file.read(0, &mut read).expect("healed");
        assert_eq!(&read, b"efgh");
        assert!(disk.open("f").is_err(), "one at a time");
        drop(file);
        disk.open("f").expect("free again");
    }
}
