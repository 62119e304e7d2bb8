//! The rows of table statistics.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_sql_types::SqlError;

use super::bootstrap::STATISTICS;
use super::{corrupted, id_from, int8, row, system_codec, text, text_from};
use crate::model::statistics::Statistics;

/// The key of a table's row.
///
/// # Errors
/// When a value can't be encoded.
pub fn row_key(table: u64) -> Result<Vec<u8>, SqlError> {
    system_codec(STATISTICS)?.key_of(&[int8(table)])
}

/// The row of a table, with its key.
///
/// # Errors
/// When a value can't be encoded.
pub fn statistics_row(table: u64, counted: &Statistics) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    let distinct = counted.distinct.iter().map(|(column, values)| format!("{column}:{values}"));
    let distinct = distinct.collect::<Vec<_>>().join(",");
    row(STATISTICS, &[int8(table), int8(counted.rows), text(&distinct)])
}

/// From its row.
pub(super) fn from(values: &[ScalarValue]) -> Result<(u64, Arc<Statistics>), SqlError> {
    let distinct = text_from(values, 2)?;
    let column = |said: &str| {
        let (column, values) = said.split_once(':')?;
        Some((column.parse().ok()?, values.parse().ok()?))
    };
    let columns = distinct.split(',').filter(|said| !said.is_empty());
    let distinct = columns.map(column).collect::<Option<_>>().ok_or_else(corrupted)?;
    Ok((id_from(values, 0)?, Arc::new(Statistics { rows: id_from(values, 1)?, distinct })))
}
