//! Presents rows in memory as a table, for RETURNING, CHECK and DO UPDATE.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::datasource::MemTable;
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_types::SqlError;

use crate::error_mapping::sql_error;
use crate::plan::Scope;

/// The rows that a statement writes, as they are seen.
pub(super) fn shown(
    table: &TableInfo,
    rows: &[Vec<ArrayRef>],
) -> Result<(SchemaRef, Vec<RecordBatch>), SqlError> {
    let schema = codec::shown_schema(table);
    let batch = |columns: &Vec<ArrayRef>| {
        // A table may have no column that is seen.
        let count = columns.first().map(Array::len);
        let options = RecordBatchOptions::new().with_row_count(count);
        let shown = columns[..table.shown()].to_vec();
        RecordBatch::try_new_with_options(Arc::clone(&schema), shown, &options)
    };
    let batches: Result<Vec<_>, _> = rows.iter().map(batch).collect();
    let batches = batches.map_err(|error| sql_error(&error.into()))?;
    Ok((schema, batches))
}

/// The same scope, in which a table has the rows that a statement writes.
pub(super) fn written(
    scope: &Scope,
    table: &Arc<TableInfo>,
    rows: &[Vec<ArrayRef>],
) -> Result<Scope, SqlError> {
    let (schema, batches) = shown(table, rows)?;
    replace(scope, table, schema, batches)
}

/// The same scope, in which a table has these columns and rows.
pub(super) fn replace(
    scope: &Scope,
    table: &Arc<TableInfo>,
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
) -> Result<Scope, SqlError> {
    let rows = MemTable::try_new(schema, vec![batches]).map_err(|error| sql_error(&error))?;
    Ok(scope.replacing(table, Arc::new(rows)))
}
