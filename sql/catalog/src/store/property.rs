//! The rows of properties.

use meridian_sql_types::SqlError;

use super::bootstrap::{PROPERTIES, SHARED_PROPERTIES};
use super::view::json;
use super::{corrupted, id_from, int8, row, system_codec, text, text_from};
use crate::codec;
use crate::model::comment::Subject;
use crate::model::property::{CLUSTER, Property, PropertyKey};

fn table_of(key: &PropertyKey) -> u64 {
    if key.on.relation == CLUSTER { SHARED_PROPERTIES } else { PROPERTIES }
}

/// The key of a property's row.
///
/// # Errors
/// When a value can't be encoded.
pub fn row_key(key: &PropertyKey) -> Result<Vec<u8>, SqlError> {
    system_codec(table_of(key))?.key_of(&[
        int8(key.on.relation),
        text(&key.on.part),
        text(key.kind),
    ])
}

/// The row of a property, with its key.
///
/// # Errors
/// When a value can't be encoded.
pub fn to_row(key: &PropertyKey, property: &Property) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    row(
        table_of(key),
        &[int8(key.on.relation), text(&key.on.part), text(key.kind), json(property)?],
    )
}

/// The property that a row stores.
///
/// # Errors
/// `XX001`
pub fn from_row(key: &[u8], value: &[u8]) -> Result<(PropertyKey, Property), SqlError> {
    let values =
        system_codec(codec::root_of(key).ok_or_else(corrupted)?)?.decode_scalars(key, value)?;
    let property: Property =
        serde_json::from_str(&text_from(&values, 3)?).map_err(|_| corrupted())?;
    let on = Subject { relation: id_from(&values, 0)?, part: text_from(&values, 1)? };
    Ok((property.key(on), property))
}
