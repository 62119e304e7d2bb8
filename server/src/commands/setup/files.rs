//! Writes a set of new files: all of them or none, and never over another.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::SetupError;

/// Files to be written into a folder.
pub(super) struct NewFiles {
    folder: PathBuf,
    /// The path, the text and the mode of each.
    files: Vec<(PathBuf, String, u32)>,
}

impl NewFiles {
    pub fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), files: Vec::new() }
    }

    pub fn add(&mut self, name: &str, text: String) {
        self.files.push((self.folder.join(name), text, 0o644));
    }

    /// Adds a file that only its owner can read.
    pub fn add_secret(&mut self, name: &str, text: String) {
        self.files.push((self.folder.join(name), text, 0o600));
    }

    pub fn write(self) -> Result<(), SetupError> {
        if let Some((path, ..)) =
            self.files.iter().find(|(path, ..)| path.symlink_metadata().is_ok())
        {
            return Err(SetupError::Exists(path.clone()));
        }
        fs::create_dir_all(&self.folder)
            .map_err(|error| SetupError::File(self.folder.clone(), error))?;
        let mut created = Vec::new();
        for (path, text, mode) in &self.files {
            let written: io::Result<()> =
                OpenOptions::new().write(true).create_new(true).mode(*mode).open(path).and_then(
                    |mut file| {
                        created.push(path);
                        file.write_all(text.as_bytes())?;
                        file.sync_all()
                    },
                );
            if let Err(error) = written {
                created.into_iter().for_each(|path| drop(fs::remove_file(path)));
                return Err(SetupError::File(path.clone(), error));
            }
        }
        Ok(())
    }
}
