//! The journal: an append-only file in front of the log file.
//!
//! A durable redb transaction writes a page on every level of its trees. A group commit therefore
//! appends one record here instead. When the journal is full, a *checkpoint* writes all its changes
//! to the log file in one transaction, and starts a new *epoch*, whose records overwrite the old ones.
//!
//! ```text
//!   seal, in a block of its own │ record │ record │ ... │ remains of earlier epochs
//!   record = epoch (8) │ length (4) │ CRC-32 of its offset, epoch and payload (4) │ payload
//! ```
//!
//! The *seal* is a record whose payload says where the durable records end. It is written after each
//! sync. An invalid record before that end is damage; one behind it is an interrupted write that was
//! never acknowledged. The [caveat](crate::pages#caveats) about the seal of the pages holds here too.

use std::io;

use meridian_truetime::mutants;

use crate::disk::{Disk, DiskFile};
use crate::error::StorageError;
use crate::pages::PAGE;

/// The name of the file.
pub(crate) const JOURNAL_FILE: &str = "log.journal";

/// The file's length. It never changes, so that a sync has no metadata to write.
const LENGTH: usize = 1 << 20;
const HEADER: usize = 16;
/// Where the records begin. One bad block must not take both the seal and the last records.
const START: usize = PAGE;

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
        reset.map_err(failed)?;
        let journal = Self { file, epoch: 0, end: START };
        journal.seal()?;
        journal.file.sync().map_err(failed)?;
        Ok(journal)
    }

    /// Opens the journal, and returns the payloads of an epoch. If there are any, a checkpoint must
    /// follow.
    pub(super) fn open(disk: &dyn Disk, epoch: u64) -> Result<(Self, Vec<Vec<u8>>), StorageError> {
        let file = disk.open(JOURNAL_FILE)?;
        if file.length().map_err(failed)? != LENGTH as u64 {
            return Err(StorageError::damaged(JOURNAL_FILE, "it is missing or truncated"));
        }
        let mut bytes = vec![0; LENGTH];
        file.drop_cache().and_then(|()| file.read(0, &mut bytes)).map_err(failed)?;
        let seal = record_at(&bytes, 0).and_then(|(of, end)| Some((of, end.try_into().ok()?)));
        let Some((sealed_epoch, sealed_end)) = seal else {
            return Err(StorageError::damaged(JOURNAL_FILE, "its seal has a wrong checksum"));
        };
        if sealed_epoch > epoch || record_at(&bytes, START).is_some_and(|(of, _)| of > epoch) {
            return Err(StorageError::damaged(JOURNAL_FILE, "it is newer than the log file"));
        }
        let (mut payloads, mut end) = (Vec::new(), START);
        while let Some((_, payload)) = record_at(&bytes, end).filter(|(of, _)| *of == epoch) {
            payloads.push(payload.to_vec());
            end += HEADER + payload.len();
        }
        if sealed_epoch == epoch && (end as u64) < u64::from_le_bytes(sealed_end) {
            let detail = format!("the record at byte {end} has a wrong checksum");
            return Err(StorageError::damaged(JOURNAL_FILE, detail));
        }
        Ok((Self { file, epoch, end }, payloads))
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether a record with a payload of this size fits.
    pub(super) fn has_room(&self, payload: usize) -> bool {
        self.end + payload + HEADER <= LENGTH
    }

    /// Appends a payload that [fits](Self::has_room), durably.
    pub(super) fn append(&mut self, payload: &[u8]) -> Result<(), StorageError> {
        self.write(self.end, payload)?;
        if !mutants::is("log-not-synced") {
            self.file.sync().map_err(failed)?;
        }
        self.end += HEADER + payload.len();
        self.seal()
    }

    /// Starts the next epoch, after the log file has durably recorded it.
    pub(super) fn restart(&mut self) {
        (self.epoch, self.end) = (self.epoch + 1, START);
    }

    fn seal(&self) -> Result<(), StorageError> {
        self.write(0, &(self.end as u64).to_le_bytes())
    }

    fn write(&self, offset: usize, payload: &[u8]) -> Result<(), StorageError> {
        let length =
            u32::try_from(payload.len()).map_err(|error| failed(io::Error::other(error)))?;
        let sum = checksum(offset, self.epoch, payload).to_le_bytes();
        let record = [&self.epoch.to_le_bytes()[..], &length.to_le_bytes(), &sum, payload].concat();
        self.file.write(offset as u64, &record).map_err(failed)
    }
}
