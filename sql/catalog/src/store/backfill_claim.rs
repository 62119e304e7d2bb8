//! The rows that record until when a node has claimed the backfill of an index.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use meridian_sql_types::{PgType, SqlError};
use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;

use super::bootstrap::BUILDS;
use super::{corrupted, id_from, int8, row, system, system_codec};
use crate::codec;

/// The key of an index's row.
///
/// # Errors
/// When the id can't be encoded.
pub fn row_key(index: u64) -> Result<Vec<u8>, SqlError> {
    system_codec(BUILDS)?.key_of(&[int8(index)])
}

/// That row, with its key.
///
/// # Errors
/// When a value can't be encoded.
pub fn build_row(index: u64, until: Timestamp) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    let zone = match PgType::Timestamptz.arrow_type() {
        DataType::Timestamp(_, zone) => zone,
        _ => None,
    };
    let until = i64::try_from(until.as_micros()).ok();
    row(BUILDS, &[int8(index), ScalarValue::TimestampMicrosecond(until, zone)])
}

/// Where all of these rows are.
#[must_use]
pub fn rows() -> KeyRange {
    KeyRange::prefix(codec::key_prefix(system(BUILDS).as_ref()))
}

/// The index, and until when it is claimed.
///
/// # Errors
/// `XX001`
pub fn claimed(key: &[u8], value: &[u8]) -> Result<(u64, Timestamp), SqlError> {
    let values = system_codec(BUILDS)?.decode_scalars(key, value)?;
    match values.get(1) {
        Some(ScalarValue::TimestampMicrosecond(Some(until), _)) => {
            let until = u64::try_from(*until).map_err(|_| corrupted())?;
            Ok((id_from(&values, 0)?, Timestamp::from_micros(until)))
        }
        _ => Err(corrupted()),
    }
}
