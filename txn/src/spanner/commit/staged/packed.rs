//! The encoding of a staged chunk in requests, log entries and records.
//!
//! The gateway encodes and compresses a chunk once. Replicas store those bytes unchanged, and read the
//! writes without an allocation for each.
//!
//! ```text
//!   packed = 0 │ length of plain (4, little-endian) │ plain, as an LZ4 block
//!   plain  = the writes, encoded as a `Vec<Mutation>`
//! ```
//!
//! The records of storage formats 7 and 8 are plain. Their first byte is not 0, because no chunk is empty.

use std::borrow::Cow;

use bytes::Bytes;
use lz4_flex::block::{compress_prepend_size, decompress, uncompressed_size};
use meridian_truetime::threads::blocking;
use serde::{Deserialize, Serialize};

use crate::api::{Mutation, MutationRef, Result, TxnError, encode};
use crate::spanner::commit::entry_size::check_entry_size;

/// The first byte of a compressed chunk.
const COMPRESSED: u8 = 0;

/// Only a chunk with a large row exceeds this size. Its compression takes milliseconds.
const LARGE: usize = 2 << 20;

/// Why a replica can expect a logged chunk to be valid.
pub(crate) const DECODED: &str = "the leader has decoded the chunk before it logged it";

/// The writes of one chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Packed(Bytes);

/// A chunk after decompression.
pub(crate) struct Unpacked<'p>(Cow<'p, [u8]>);

fn malformed(error: impl std::fmt::Display) -> TxnError {
    TxnError::Internal(format!("a staged chunk is malformed: {error}"))
}

fn process<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes > LARGE { blocking(work) } else { work() }
}

impl Packed {
    pub(crate) fn new(mutations: &[Mutation]) -> Result<Self> {
        let size = mutations.iter().map(Mutation::size).sum();
        check_entry_size(size)?;
        let plain = postcard::serialize_with_flavor(mutations, Vec::with_capacity(size))
            .map_err(malformed)?;
        let compressed = process(size, || compress_prepend_size(&plain));
        Ok(Self([&[COMPRESSED], compressed.as_slice()].concat().into()))
    }

    /// The chunk of a log entry that storage format 7 or 8 has written.
    pub(crate) fn plain(mutations: &[Mutation]) -> Result<Self> {
        encode(&mutations).map(Self::from_record)
    }

    pub(crate) fn from_record(record: Vec<u8>) -> Self {
        Self(record.into())
    }

    pub(crate) fn record(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn unpack(&self) -> Result<Unpacked<'_>> {
        let [COMPRESSED, compressed @ ..] = self.record() else {
            return Ok(Unpacked(self.record().into()));
        };
        let (size, block) = uncompressed_size(compressed).map_err(malformed)?;
        // The encoding adds a few bytes to the size that `new` has checked.
        check_entry_size(size.saturating_sub(LARGE))?;
        Ok(Unpacked(process(size, || decompress(block, size)).map_err(malformed)?.into()))
    }
}

impl Unpacked<'_> {
    pub(crate) fn mutations(&self) -> Result<Vec<MutationRef<'_>>> {
        postcard::from_bytes(&self.0).map_err(malformed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::api::AsMutation;

    fn mutation() -> impl Strategy<Value = Mutation> {
        let bytes = || prop::collection::vec(0..3_u8, 0..200);
        (0..3, bytes(), bytes()).prop_map(|(kind, key, value)| match kind {
            0 => Mutation::Insert { key, value },
            1 => Mutation::Put { key, value },
            _ => Mutation::Delete { key },
        })
    }

    #[test]
    fn repeated_bytes_are_stored_once() {
        let row = |key: u32| Mutation::Insert {
            key: key.to_be_bytes().into(),
            value: (0..100).collect(),
        };
        let packed = Packed::new(&(0..1_000).map(row).collect::<Vec<_>>()).expect("small");
        assert!(packed.record().len() < 10_000, "{}", packed.record().len());
    }

    proptest! {
        #[test]
        fn new_and_released_records_are_read(mutations in prop::collection::vec(mutation(), 1..140)) {
            let expected: Vec<_> = mutations.iter().map(AsMutation::as_mutation).collect();
            let released = Packed::from_record(encode(&mutations).expect("encoded"));
            for packed in [Packed::new(&mutations).expect("small"), released] {
                let unpacked = packed.unpack().expect("valid");
                prop_assert_eq!(&unpacked.mutations().expect("valid"), &expected);
            }
        }

        #[test]
        fn a_damaged_chunk_causes_no_panic(
            mutations in prop::collection::vec(mutation(), 1..5),
            (place, byte) in any::<(prop::sample::Index, u8)>(),
        ) {
            let mut record = Packed::new(&mutations).expect("small").record().to_vec();
            *place.get_mut(&mut record) = byte;
            if let Err(error) = Packed::from_record(record).unpack().and_then(|it| it.mutations().map(drop)) {
                prop_assert!(matches!(error, TxnError::Internal(_) | TxnError::TooLarge { .. }), "{error}");
            }
        }
    }
}
