//! Encodes messages and record batches for other nodes.
//!
//! The parts that DataFusion or Arrow decode carry a checksum, because their decoders trust the
//! lengths and indexes in their input and panic on wrong ones.

use bytes::Bytes;
use datafusion::arrow::ipc::reader::StreamReader;
use datafusion::arrow::ipc::writer::StreamWriter;
use datafusion::arrow::record_batch::RecordBatch;
use meridian_sql_types::SqlError;
use meridian_txn::TxnError;
use serde::Serialize;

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

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, TxnError> {
    let bytes = postcard::to_vec(value).map_err(|e| TxnError::Internal(e.to_string()))?;
    Ok(bytes.into())
}

pub(crate) fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, TxnError> {
    postcard::from_bytes(bytes).map_err(|e| TxnError::Internal(e.to_string()))
}

pub(crate) fn read_batch(bytes: &[u8]) -> Result<RecordBatch, SqlError> {
    let arrow = |e: datafusion::arrow::error::ArrowError| SqlError::internal(e.to_string());
    let mut reader = StreamReader::try_new(bytes, None).map_err(arrow)?;
    match reader.next() {
        Some(batch) => batch.map_err(arrow),
        None => Err(SqlError::internal("a message without a batch")),
    }
}

pub(crate) fn write_batch(batch: &RecordBatch) -> Result<Vec<u8>, SqlError> {
    let arrow = |e: datafusion::arrow::error::ArrowError| SqlError::internal(e.to_string());
    let mut bytes = Vec::new();
    let mut writer = StreamWriter::try_new(&mut bytes, batch.schema_ref()).map_err(arrow)?;
    writer.write(batch).map_err(arrow)?;
    writer.finish().map_err(arrow)?;
    drop(writer);
    Ok(bytes)
}
