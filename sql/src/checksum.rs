//! Checksums on the parts of a request that DataFusion or Arrow decode.
//!
//! Their decoders trust lengths and indexes in their input, and panic if these are wrong.

use crate::error::SqlError;

/// The bytes, followed by their CRC-32.
pub(crate) fn seal(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// The bytes that were sealed.
///
/// # Errors
/// When they have changed since.
pub(crate) fn verify(sealed: &[u8]) -> Result<&[u8], SqlError> {
    match sealed.split_last_chunk() {
        Some((bytes, sum)) if crc32fast::hash(bytes).to_le_bytes() == *sum => Ok(bytes),
        _ => Err(SqlError::internal("a request from another node is damaged")),
    }
}
