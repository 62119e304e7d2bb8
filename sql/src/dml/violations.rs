//! The errors for rows that break a key, NOT NULL, an identity column or the size limit.

use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::common::ScalarValue;
use meridian_sql_catalog::index_entries::duplicate_entry;
use meridian_sql_catalog::{CatalogSnapshot, ColumnInfo, OwnedBy, TableInfo, codec};
use meridian_sql_types::{SessionFormat, SqlError, SqlState};
use meridian_txn::TxnError;

use crate::error_mapping::txn_error;

/// `23505` for a key of some table or index.
pub(super) fn duplicate(snapshot: &CatalogSnapshot, key: &[u8]) -> SqlError {
    let relation = codec::table_of(snapshot, key);
    if let Some(index) = relation
        && let Some(table) = index.index.and_then(|index| snapshot.table_by_id(index.table))
    {
        return duplicate_entry(table, index, key);
    }
    match relation {
        Some(table) => duplicate_key(snapshot, table, key),
        None => txn_error(&TxnError::DuplicateKey { key: key.to_vec() }),
    }
}

/// `54000` for a transaction that writes more than `meridian.max_transaction_size`.
pub(super) fn too_large(limit: usize) -> SqlError {
    let message = format!("the transaction writes more than {limit} bytes");
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).hint(
        "Raise meridian.max_transaction_size, or split it into several transactions, as COPY ... WITH \
         (batch_size 10000) does.",
    )
}

/// `428C9` for a value given to a column that takes its own only, if it is one.
pub(super) fn refuse_identity(
    snapshot: &CatalogSnapshot,
    table: &TableInfo,
    position: usize,
    message: impl FnOnce(&str) -> String,
) -> Result<(), SqlError> {
    let column = &table.columns[position];
    if snapshot.generation(table.id, column.id).is_some() {
        let detail = format!("Column \"{}\" is a generated column.", column.name);
        return Err(SqlError::new(SqlState::GENERATED_ALWAYS, message(&column.name)).detail(detail));
    }
    match snapshot.sequence_of(table.id, column.id) {
        Some((_, OwnedBy::Always)) => {
            let name = &column.name;
            let detail =
                format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS.");
            Err(SqlError::new(SqlState::GENERATED_ALWAYS, message(name)).detail(detail))
        }
        _ => Ok(()),
    }
}

/// `23505` with all that clients look at.
pub(super) fn duplicate_key(snapshot: &CatalogSnapshot, table: &TableInfo, key: &[u8]) -> SqlError {
    let constraint = snapshot.primary_key_name(table);
    let error = SqlError::unique(&table.schema, &table.name, &constraint);
    let described = codec::row_codec(table)
        .and_then(|codec| codec.describe_key(key, &SessionFormat::default()));
    match described {
        Ok(described) => error.detail(format!("Key {described} already exists.")),
        Err(_) => error,
    }
}

/// `Failing row contains (1, null).`
pub(super) fn failing_row(table: &TableInfo, columns: &[ArrayRef], row: usize) -> String {
    let cell = |(column, array): (&ColumnInfo, &ArrayRef)| {
        let value = ScalarValue::try_from_array(array, row).unwrap_or(ScalarValue::Null);
        codec::display(&value, column.pg_type)
    };
    let shown = &table.columns[..table.shown()];
    let values: Vec<_> = shown.iter().zip(columns).map(cell).collect();
    format!("Failing row contains ({}).", values.join(", "))
}

/// `23502` with the row that fails.
pub(super) fn null_value(
    table: &TableInfo,
    position: usize,
    columns: &[ArrayRef],
    row: usize,
) -> SqlError {
    SqlError::not_null(&table.schema, &table.name, &table.columns[position].name)
        .detail(failing_row(table, columns, row))
}

/// Refuses NULL where the table wants a value.
pub(super) fn check_nulls(table: &TableInfo, columns: &[ArrayRef]) -> Result<(), SqlError> {
    let first_null = |(position, array): (usize, &ArrayRef)| {
        let required = !table.columns[position].nullable && array.null_count() > 0;
        let row = required.then(|| (0..array.len()).find(|&row| array.is_null(row)))??;
        Some((row, position))
    };
    if let Some((row, position)) = columns.iter().enumerate().filter_map(first_null).min() {
        return Err(null_value(table, position, columns, row));
    }
    Ok(())
}
