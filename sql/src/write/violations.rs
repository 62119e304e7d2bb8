//! The errors for rows that break a constraint or the size limit.

use datafusion::common::ScalarValue;
use meridian_sql_catalog::index_entries::duplicate_entry;
use meridian_sql_catalog::{CatalogSnapshot, ForeignKey, TableInfo, codec};
use meridian_sql_types::{SessionFormat, SqlError, SqlState};
use meridian_txn::TxnError;

use crate::bind::Reference;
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
pub(super) fn failing_row(table: &TableInfo, row: &[ScalarValue]) -> String {
    let shown = table.columns[..table.shown()].iter().zip(row);
    let values: Vec<_> =
        shown.map(|(column, value)| codec::display(value, column.pg_type)).collect();
    format!("Failing row contains ({}).", values.join(", "))
}

/// `54000` for a write that would have to keep too many rows in memory.
pub(super) fn reads_too_much() -> SqlError {
    let message = "the statement reads more data than a transaction may write";
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        .hint("Split the statement into several.")
}

/// `23503` for a row that others refer to.
pub(super) fn still_referenced(reference: &Reference, values: &[ScalarValue]) -> SqlError {
    let Reference { parent, child, key: ForeignKey { name, parent_columns, .. }, .. } = reference;
    let message = format!(
        "update or delete on table \"{}\" violates foreign key constraint \"{name}\" on table \"{}\"",
        parent.name, child.name
    );
    let key = described(reference, values, parent, parent_columns);
    violation(child, name, message)
        .detail(format!("Key {key} is still referenced from table \"{}\".", child.name))
}

/// `23503` for a row that refers to a missing one.
pub(super) fn not_present(reference: &Reference, values: &[ScalarValue]) -> SqlError {
    let Reference { parent, child, key: ForeignKey { name, columns, .. }, .. } = reference;
    let message = format!(
        "insert or update on table \"{}\" violates foreign key constraint \"{name}\"",
        child.name
    );
    let key = described(reference, values, child, columns);
    violation(child, name, message)
        .detail(format!("Key {key} is not present in table \"{}\".", parent.name))
}

/// `(a, b)=(1, x)` for the values of a foreign key, with the names of these columns of a table.
fn described(
    reference: &Reference,
    values: &[ScalarValue],
    table: &TableInfo,
    ids: &[u32],
) -> String {
    let names: Vec<_> = table.positions_of(ids).map(|at| table.columns[at].name.as_str()).collect();
    let child = &reference.child;
    let typed = values.iter().zip(child.positions_of(&reference.key.columns));
    let values: Vec<_> =
        typed.map(|(value, at)| codec::display(value, child.columns[at].pg_type)).collect();
    format!("({})=({})", names.join(", "), values.join(", "))
}

pub(super) fn violation(child: &TableInfo, constraint: &str, message: String) -> SqlError {
    SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
        .schema(&child.schema)
        .table(&child.name)
        .constraint(constraint)
}

/// `27000` for a row that a function or a trigger has changed since the statement read it.
pub(super) fn already_modified(verb: &str) -> SqlError {
    let message = format!(
        "tuple to be {verb} was already modified by an operation triggered by the current command"
    );
    SqlError::new(SqlState::TRIGGERED_DATA_CHANGE_VIOLATION, message)
}
