//! The rows of views.

use datafusion::common::ScalarValue;
use meridian_sql_types::{SqlError, normalize_json};
use serde::Serialize;

use super::bootstrap::{NAMES, VIEWS};
use super::{column_row, corrupted, id_from, int8, row, system_codec, text, text_from};
use crate::model::view::{CheckOption, ViewInfo};

/// The key of a view's own row.
///
/// # Errors
/// When the id can't be encoded.
pub fn row_key(view: &ViewInfo) -> Result<Vec<u8>, SqlError> {
    system_codec(VIEWS)?.key_of(&[int8(view.id)])
}

/// The rows of a view, each with its key: the first is its own.
///
/// # Errors
/// When a value can't be encoded.
pub fn rows(view: &ViewInfo) -> Result<Vec<(Vec<u8>, Vec<u8>)>, SqlError> {
    let mut rows = vec![
        row(
            VIEWS,
            &[
                int8(view.id),
                text(&view.schema),
                text(&view.name),
                text(&view.query),
                json(&view.sources)?,
                json(&view.search_path)?,
                text(&view.time_zone),
                ScalarValue::Utf8(view.check.map(|check| check.name().to_owned())),
            ],
        )?,
        row(NAMES, &[text(&view.schema), text(&view.name), int8(view.id)])?,
    ];
    for (position, column) in view.columns.iter().enumerate() {
        rows.push(column_row(view.id, position, column, None)?);
    }
    Ok(rows)
}

pub(super) fn json(value: &impl Serialize) -> Result<ScalarValue, SqlError> {
    let written = serde_json::to_string(value);
    let written = written.map_err(|error| SqlError::internal(error.to_string()))?;
    Ok(text(&normalize_json(&written)?))
}

/// From its own row; its columns have theirs.
pub(super) fn from(values: &[ScalarValue]) -> Result<ViewInfo, SqlError> {
    Ok(ViewInfo {
        id: id_from(values, 0)?,
        schema: text_from(values, 1)?,
        name: text_from(values, 2)?,
        columns: Vec::new(),
        query: text_from(values, 3)?,
        sources: serde_json::from_str(&text_from(values, 4)?).map_err(|_| corrupted())?,
        search_path: serde_json::from_str(&text_from(values, 5)?).map_err(|_| corrupted())?,
        time_zone: text_from(values, 6)?,
        check: match values.get(7) {
            Some(ScalarValue::Utf8(check)) => check.as_deref().and_then(CheckOption::named),
            _ => return Err(corrupted()),
        },
    })
}
