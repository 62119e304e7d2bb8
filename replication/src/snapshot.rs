//! Raft snapshots: the image of a replica's state that is sent to a follower.
//!
//! An image holds the state machine's records and all versions of its rows, in chunks of about
//! [`CHUNK`] bytes. The last chunk carries a checksum of all others, so a truncated or reordered
//! image is refused. An image always yields the same chunks, so an interrupted transfer can resume.

use std::io;
use std::iter::Peekable;

use bytes::Bytes;
use meridian_storage::{DataSnapshot, KeyRange, Records, Spool, StorageError, WriteBatch};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode, to_io};

/// The size that a chunk aims at.
const CHUNK: usize = 256 << 10;

/// The last chunk is no longer than this, so larger ones need not be decoded to find it.
const END_LENGTH: usize = 16;

type Versions = Vec<(Vec<u8>, Timestamp, Option<Vec<u8>>)>;

#[derive(Debug, Serialize, Deserialize)]
enum Chunk {
    Records(Vec<(Vec<u8>, Vec<u8>)>),
    Rows(Versions),
    End {
        checksum: u32,
    },
    /// The ranges in which the provisional rows of an uncommitted load are hidden.
    Hidden(Vec<KeyRange>),
}

/// An image, either still in the data file of the node that sends it or received in chunks.
#[derive(Clone, Debug)]
pub(crate) enum Image {
    Local { view: DataSnapshot, range: KeyRange, records: Vec<u8> },
    Received(Spool),
}

impl Image {
    pub(crate) fn of(view: DataSnapshot, range: KeyRange, records: Vec<u8>) -> Self {
        Self::Local { view, range, records }
    }

    /// The image's chunks in order, made as they are asked for.
    pub(crate) fn chunks(self) -> Box<dyn Iterator<Item = io::Result<Bytes>> + Send> {
        match self {
            Self::Received(chunks) => {
                Box::new(chunks.into_chunks().map(|chunk| chunk.map_err(to_io)))
            }
            Self::Local { view, range, records } => match Chunks::new(&view, &range, &records) {
                Ok(chunks) => Box::new(chunks),
                Err(error) => Box::new(std::iter::once(Err(error))),
            },
        }
    }

    /// The first records of a received image: those of its first chunk.
    pub(crate) fn records_of(first: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        match decode(first)? {
            Chunk::Records(records) => Ok(records),
            _ => Err(invalid("a snapshot does not begin with its records")),
        }
    }

    /// The rows' range, unless it was received.
    pub(crate) fn range(&self) -> Option<&KeyRange> {
        match self {
            Self::Local { range, .. } => Some(range),
            Self::Received(_) => None,
        }
    }

    /// Whether a chunk is an image's last.
    pub(crate) fn ends_with(chunk: &[u8]) -> bool {
        chunk.len() <= END_LENGTH && matches!(decode(chunk), Ok(Chunk::End { .. }))
    }

    /// The first records of this image, if it was received.
    pub(crate) fn records(&self) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        match self {
            Self::Received(_) => match self.clone().chunks().next() {
                Some(first) => Self::records_of(&first?),
                None => Err(invalid("an empty snapshot")),
            },
            Self::Local { view, records, .. } => {
                view.records(records).map_err(to_io)?.collect::<Result<_, _>>().map_err(to_io)
            }
        }
    }

    /// Refuses an image that is truncated, reordered or changed.
    pub(crate) fn verify(&self) -> io::Result<()> {
        let mut intake = Intake::default();
        for chunk in self.clone().chunks() {
            let chunk = chunk?;
            match Self::ends_with(&chunk) || intake.complete {
                true => intake.add(&chunk, &mut WriteBatch::new())?,
                false => intake.hasher.update(&chunk),
            }
        }
        intake.finish()
    }

    /// The contents of a [verified](Self::verify) image, one batch for each chunk.
    pub(crate) fn into_batches(self) -> impl Iterator<Item = WriteBatch> {
        let mut intake = Intake::default();
        self.chunks().map(move |chunk| {
            let mut batch = WriteBatch::new();
            if let Err(error) = chunk.and_then(|chunk| intake.add(&chunk, &mut batch)) {
                batch.fail(StorageError::Io { file: "a snapshot".to_owned(), error: error.into() });
            }
            batch
        })
    }
}

/// The rows of a range with all their versions, in chunks for an [`Intake`].
///
/// # Errors
/// When they can't be read.
pub fn rows_in_chunks(
    view: &DataSnapshot,
    range: &KeyRange,
) -> io::Result<Box<dyn Iterator<Item = io::Result<Bytes>> + Send>> {
    Ok(Box::new(Chunks::rows(view, range)?))
}

/// Takes in chunks, in their order.
#[derive(Debug, Default)]
pub struct Intake {
    hasher: crc32fast::Hasher,
    complete: bool,
}

impl Intake {
    /// Adds what is in the next chunk to a batch.
    ///
    /// # Errors
    /// When it isn't what was sent.
    pub fn add(&mut self, chunk: &[u8], batch: &mut WriteBatch) -> io::Result<()> {
        if self.complete {
            return Err(invalid("data after the end of a snapshot"));
        }
        match decode(chunk)? {
            Chunk::Records(records) => {
                for (name, value) in records {
                    batch.put_record(name, value);
                }
            }
            Chunk::Rows(rows) => {
                for (key, at, value) in rows {
                    batch.put(key, at, value);
                }
            }
            Chunk::Hidden(ranges) => ranges.into_iter().for_each(|it| batch.hide_provisional(it)),
            Chunk::End { checksum } => {
                if checksum != self.hasher.clone().finalize() {
                    return Err(invalid("a snapshot's checksum does not match"));
                }
                self.complete = true;
            }
        }
        self.hasher.update(chunk);
        Ok(())
    }

    /// There is nothing more.
    ///
    /// # Errors
    /// When there should be.
    pub fn finish(self) -> io::Result<()> {
        if self.complete { Ok(()) } else { Err(invalid("a snapshot ends too early")) }
    }
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

type VersionIter =
    Box<dyn Iterator<Item = Result<(Vec<u8>, Timestamp, Option<Vec<u8>>), StorageError>> + Send>;

struct Chunks {
    /// None when all are sent.
    records: Option<Peekable<Records>>,
    /// Empty when they are sent.
    hidden: Vec<KeyRange>,
    rows: VersionIter,
    hasher: crc32fast::Hasher,
    ended: bool,
}

impl Chunks {
    fn new(view: &DataSnapshot, range: &KeyRange, records: &[u8]) -> io::Result<Self> {
        let records = view.records(records).map_err(to_io)?.peekable();
        Ok(Self { records: Some(records), ..Self::rows(view, range)? })
    }

    fn rows(view: &DataSnapshot, range: &KeyRange) -> io::Result<Self> {
        let rows = view.versions_with_hidden(range).map_err(to_io)?;
        Ok(Self {
            records: None,
            hidden: view.hidden_ranges(range),
            rows: Box::new(rows),
            hasher: crc32fast::Hasher::new(),
            ended: false,
        })
    }

    fn next_chunk(&mut self) -> io::Result<Chunk> {
        if let Some(left) = &mut self.records {
            let (mut records, mut size) = (Vec::new(), 0);
            while size < CHUNK
                && let Some(record) = left.next()
            {
                let (name, value) = record.map_err(to_io)?;
                size += name.len() + value.len() + 16;
                records.push((name, value));
            }
            if left.peek().is_none() {
                self.records = None;
            }
            return Ok(Chunk::Records(records));
        }
        if !self.hidden.is_empty() {
            return Ok(Chunk::Hidden(std::mem::take(&mut self.hidden)));
        }
        let mut rows = Versions::new();
        let mut size = 0;
        while size < CHUNK {
            let Some(row) = self.rows.next() else { break };
            let (key, at, value) = row.map_err(to_io)?;
            size += key.len() + value.as_ref().map_or(0, Vec::len) + 16;
            rows.push((key, at, value));
        }
        if rows.is_empty() {
            self.ended = true;
            return Ok(Chunk::End { checksum: self.hasher.clone().finalize() });
        }
        Ok(Chunk::Rows(rows))
    }
}

impl Iterator for Chunks {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let chunk = self.next_chunk().and_then(|chunk| encode(&chunk));
        match &chunk {
            Ok(bytes) => self.hasher.update(bytes),
            Err(_) => self.ended = true,
        }
        Some(chunk)
    }
}
