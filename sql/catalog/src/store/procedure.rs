//! The rows of procedures.

use datafusion::common::ScalarValue;
use meridian_sql_types::SqlError;

use super::bootstrap::PROCEDURES;
use super::view::json;
use super::{corrupted, id_from, int8, row, system_codec, text, text_from};
use crate::model::procedure::ProcedureInfo;

/// The key of a procedure's row.
///
/// # Errors
/// When the name can't be encoded.
pub fn row_key(name: &str) -> Result<Vec<u8>, SqlError> {
    system_codec(PROCEDURES)?.key_of(&[text(name)])
}

/// A procedure's row with its key.
///
/// # Errors
/// When a value can't be encoded.
pub fn to_row(procedure: &ProcedureInfo) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    let ProcedureInfo { id, name, arguments, body } = procedure;
    row(PROCEDURES, &[text(name), int8(*id), json(arguments)?, text(body)])
}

pub(super) fn from(values: &[ScalarValue]) -> Result<ProcedureInfo, SqlError> {
    Ok(ProcedureInfo {
        name: text_from(values, 0)?,
        id: id_from(values, 1)?,
        arguments: serde_json::from_str(&text_from(values, 2)?).map_err(|_| corrupted())?,
        body: text_from(values, 3)?,
    })
}
