//! The rows of schemas.
//!
//! Every database begins with `public`, which has no row. When it is dropped or renamed, a row
//! without an id records that it is gone.

use datafusion::common::ScalarValue;
use meridian_sql_types::SqlError;
use meridian_txn::Row;

use super::bootstrap::SCHEMAS;
use super::{id_from, int8, row, system_codec, text, text_from};
use crate::model::schema::first;

/// The key of a schema's row.
///
/// # Errors
/// When the name can't be encoded.
pub fn row_key(name: &str) -> Result<Vec<u8>, SqlError> {
    system_codec(SCHEMAS)?.key_of(&[text(name)])
}

/// The row that says that there is a schema of that name, or none; nothing where that needs no row.
///
/// # Errors
/// When a value can't be encoded.
pub fn schema_row(name: &str, id: Option<u64>) -> Result<Option<Vec<u8>>, SqlError> {
    if id == first().get(name).copied() {
        return Ok(None);
    }
    let id = id.map_or(ScalarValue::Int64(None), int8);
    Ok(Some(row(SCHEMAS, &[text(name), id])?.1))
}

/// The id of the schema of that name, if there is one, by the row that was found for it.
///
/// # Errors
/// `XX001`
pub fn stored(name: &str, row: Option<&Row>) -> Result<Option<u64>, SqlError> {
    match row {
        Some(row) => Ok(from(&system_codec(SCHEMAS)?.decode_scalars(&row.key, &row.value)?)?.1),
        None => Ok(first().get(name).copied()),
    }
}

/// From its row.
pub(super) fn from(values: &[ScalarValue]) -> Result<(String, Option<u64>), SqlError> {
    let id = match values.get(1) {
        Some(ScalarValue::Int64(None)) => None,
        _ => Some(id_from(values, 1)?),
    };
    Ok((text_from(values, 0)?, id))
}
