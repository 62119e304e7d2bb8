//! The journal: an append-only file in front of the log file.
//!
//! A durable redb transaction writes a page on every level of its trees. A group commit therefore
//! appends one record here instead. When the journal is full, a *checkpoint* writes all its changes
//! to the log file in one transaction, and starts a new *epoch*, whose records overwrite the old ones.
//!
//! ```text
//!   record │ record │ ... │ seal │ remains of earlier epochs
//!   record = epoch (8) │ length (4) │ CRC-32 of its offset, epoch and payload (4) │ payload
//! ```
//!
//! A record is written only after the one before it is durable. The *seal* is a record without a
//! payload that is written after the sync, and overwritten by the next record. So an invalid record
//! with a valid one behind it is damage, and otherwise an interrupted write that was never
//! acknowledged. The [caveat](crate::pages#caveats) about the seal of the pages holds here too.

use std::io;

use meridian_truetime::mutants;

use crate::disk::{Disk, DiskFile};
use crate::error::StorageError;

/// The name of the file.
pub(crate) const JOURNAL_FILE: &str = "log.journal";

/// The file's length. It never changes, so that a sync has no metadata to write.
const LENGTH: usize = 1 << 20;
const HEADER: usize = 16;

#[derive(Debug)]
pub(super) struct Journal {
    file: Box<dyn DiskFile>,
    epoch: u64,
    /// Where the next record goes.
    end: usize,
}

fn failed(error: io::Error) -> StorageError {
    StorageError::io(JOURNAL_FILE, error)
}

fn checksum(offset: usize, epoch: u64, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&(offset as u64).to_le_bytes());
    hasher.update(&epoch.to_le_bytes());
    hasher.update(payload);
    hasher.finalize()
}

/// The epoch and the payload of the record at an offset, if a valid one is there.
fn record_at(bytes: &[u8], offset: usize) -> Option<(u64, &[u8])> {
    let (epoch, rest) = bytes.get(offset..)?.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let (epoch, payload) =
        (u64::from_le_bytes(*epoch), rest.get(..u32::from_le_bytes(*length) as usize)?);
    (checksum(offset, epoch, payload) == u32::from_le_bytes(*sum)).then_some((epoch, payload))
}

impl Journal {
    /// Makes an empty journal in place of any old one. Its first checkpoint must follow.
    pub(super) fn create(disk: &dyn Disk) -> Result<Self, StorageError> {
        let file = disk.open(JOURNAL_FILE)?;
        let reset = file.set_length(0).and_then(|()| file.set_length(LENGTH as u64));
        reset.and_then(|()| file.sync()).map_err(failed)?;
        Ok(Self { file, epoch: 0, end: 0 })
    }

    /// Opens the journal, and returns the payloads of an epoch. If there are any, a checkpoint must
    /// follow.
    pub(super) fn open(disk: &dyn Disk, epoch: u64) -> Result<(Self, Vec<Vec<u8>>), StorageError> {
        let file = disk.open(JOURNAL_FILE)?;
        if file.length().map_err(failed)? != LENGTH as u64 {
            return Err(StorageError::damaged(JOURNAL_FILE, "it is missing or truncated"));
        }
        let mut bytes = vec![0; LENGTH];
        file.read(0, &mut bytes).map_err(failed)?;
        if record_at(&bytes, 0).is_some_and(|(found, _)| found > epoch) {
            return Err(StorageError::damaged(JOURNAL_FILE, "it is newer than the log file"));
        }
        let own = |offset| record_at(&bytes, offset).filter(|it| it.0 == epoch).map(|it| it.1);
        let (mut payloads, mut end) = (Vec::new(), 0);
        while let Some(payload) = own(end).filter(|payload| !payload.is_empty()) {
            payloads.push(payload.to_vec());
            end += HEADER + payload.len();
        }
        let mark = epoch.to_le_bytes();
        if memchr::memmem::find_iter(&bytes, &mark).any(|at| at > end && own(at).is_some()) {
            let detail = format!("the record at byte {end} has a wrong checksum");
            return Err(StorageError::damaged(JOURNAL_FILE, detail));
        }
        Ok((Self { file, epoch, end }, payloads))
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether a record with a payload of this size fits, with its seal.
    pub(super) fn has_room(&self, payload: usize) -> bool {
        self.end + payload + 2 * HEADER <= LENGTH
    }

    /// Appends a payload that [fits](Self::has_room) and is not empty, durably.
    pub(super) fn append(&mut self, payload: &[u8]) -> Result<(), StorageError> {
        self.write(payload)?;
        if !mutants::is("log-not-synced") {
            self.file.sync().map_err(failed)?;
        }
        self.end += HEADER + payload.len();
        self.write(&[])
    }

    /// Starts the next epoch, after the log file has durably recorded it.
    pub(super) fn restart(&mut self) {
        (self.epoch, self.end) = (self.epoch + 1, 0);
    }

    fn write(&self, payload: &[u8]) -> Result<(), StorageError> {
        let length =
            u32::try_from(payload.len()).map_err(|error| failed(io::Error::other(error)))?;
        let sum = checksum(self.end, self.epoch, payload).to_le_bytes();
        let record = [&self.epoch.to_le_bytes()[..], &length.to_le_bytes(), &sum, payload].concat();
        self.file.write(self.end as u64, &record).map_err(failed)
    }
}
