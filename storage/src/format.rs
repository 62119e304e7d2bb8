//! The `format` file: which version the other files have, and whether they are ready for use.
//!
//! Migrations and rebuilds never change a file in place. They write `log.redb.new` and
//! `data.redb.new`, record here that these are complete, and only then rename them. After a crash
//! the work either starts again from the old files or the renaming is finished.

use crate::data::DATA_FILE;
use crate::disk::{Disk, DiskFile};
use crate::error::StorageError;
use crate::log::LOG_FILE;

pub(crate) const FORMAT_FILE: &str = "format";
/// What it begins with, followed by the version and the state.
const MAGIC: &str = "meridian storage ";
/// Its length; below a sector, so that it is rewritten whole or not at all.
const LENGTH: usize = 64;

/// The files that the format file describes.
pub(crate) const FILES: [&str; 2] = [LOG_FILE, DATA_FILE];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The files are being created for the first time.
    Incomplete,
    Complete,
    /// The new files are complete and replace the old ones.
    Replacing,
    /// The same, and the old ones are kept as `NAME.damaged`.
    Rebuilding,
}

impl State {
    const ALL: [Self; 4] = [Self::Incomplete, Self::Complete, Self::Replacing, Self::Rebuilding];

    const fn word(self) -> &'static str {
        match self {
            Self::Incomplete => "incomplete",
            Self::Complete => "complete",
            Self::Replacing => "replacing",
            Self::Rebuilding => "rebuilding",
        }
    }
}

/// The open format file of a disk. Holding it keeps others from changing the disk's files.
pub(crate) struct FormatFile<'d> {
    disk: &'d dyn Disk,
    file: Box<dyn DiskFile>,
}

/// The name under which a file's replacement is written.
pub(crate) fn replacement(name: &str) -> String {
    format!("{name}.new")
}

fn failed(error: std::io::Error) -> StorageError {
    StorageError::io(FORMAT_FILE, error)
}

impl<'d> FormatFile<'d> {
    pub(crate) fn open(disk: &'d dyn Disk) -> Result<Self, StorageError> {
        let file = disk.open(FORMAT_FILE)?;
        file.drop_cache().map_err(failed)?;
        Ok(Self { disk, file })
    }

    /// The version and the state; `None` if nothing was ever written. Refuses a version that is not
    /// `supported`, whose states may be others.
    pub(crate) fn read(
        &self,
        supported: impl Fn(u32) -> bool,
    ) -> Result<Option<(u32, State)>, StorageError> {
        let length = usize::try_from(self.file.length().map_err(failed)?).unwrap_or(usize::MAX);
        let mut bytes = vec![0; length.min(LENGTH)];
        self.file.read(0, &mut bytes).map_err(failed)?;
        // A crash may leave the length without the contents.
        if bytes.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let (text, place) = (String::from_utf8_lossy(&bytes), self.disk.place());
        let Some(rest) = text.strip_prefix(MAGIC) else {
            let detail = "its format file is not Meridian's".to_owned();
            return Err(StorageError::NotOurs { place, detail });
        };
        let mut words = rest.split_ascii_whitespace();
        let found = words.next().unwrap_or_default();
        let Some(version) = found.parse().ok().filter(|version| supported(*version)) else {
            return Err(StorageError::OtherFormat { place, found: found.to_owned() });
        };
        let word = words.next();
        match State::ALL.into_iter().find(|state| Some(state.word()) == word) {
            Some(state) => Ok(Some((version, state))),
            None => Err(StorageError::damaged(FORMAT_FILE, "it names no known state")),
        }
    }

    pub(crate) fn write(&self, version: u32, state: State) -> Result<(), StorageError> {
        let text = format!("{MAGIC}{version} {}", state.word());
        let line = format!("{text:<width$}\n", width = LENGTH - 1);
        self.file.write(0, line.as_bytes()).and_then(|()| self.file.sync()).map_err(failed)
    }

    /// Lets `write` produce the replacements of the files, and installs them as `version`. If
    /// `write` fails, the old files stay in use.
    pub(crate) fn replace_files(
        &self,
        version: u32,
        state: State,
        write: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let discard = || FILES.iter().try_for_each(|name| self.disk.remove(&replacement(name)));
        discard()?;
        if let Err(error) = write() {
            // Frees the space. What remains is removed by the next attempt.
            let _ = discard();
            return Err(error);
        }
        self.write(version, state)?;
        self.finish_replacing(version, state)
    }

    /// Renames the replacements that are still there. It can be repeated after a crash.
    pub(crate) fn finish_replacing(&self, version: u32, state: State) -> Result<(), StorageError> {
        for name in FILES {
            if !self.disk.exists(&replacement(name))? {
                continue;
            }
            if state == State::Rebuilding && self.disk.exists(name)? {
                self.disk.rename(name, &format!("{name}.damaged"))?;
            }
            self.disk.rename(&replacement(name), name)?;
        }
        self.write(version, State::Complete)
    }
}
