//! Locks on catalog rows.
//!
//! The read set makes a schema change correct. These locks make two changes of one object wait for
//! each other, instead of aborting one at its commit. Each function compares the locked rows with the
//! transaction's catalog, and has the statement planned again if they differ.

use meridian_sql_catalog::{TableInfo, store};
use meridian_sql_types::SqlError;
use meridian_txn::{Mode, Row};

use crate::context::StatementContext;
use crate::error_mapping::{schema_changed, txn_error};
use crate::tablets::Transaction;

/// Locks rows, which must be as `is_expected` says of each by its position.
pub(super) async fn lock_expected(
    context: &StatementContext,
    txn: &dyn Transaction,
    (keys, mode): (Vec<Vec<u8>>, Mode),
    is_expected: impl Fn(usize, Option<Row>) -> Result<bool, SqlError>,
) -> Result<(), SqlError> {
    let rows = txn.get(keys, mode, context.lock_wait()).await;
    for (position, row) in rows.map_err(|error| txn_error(&error))?.into_iter().enumerate() {
        if !is_expected(position, row)? {
            context.revalidate(txn.seen()).await?;
            return Err(schema_changed());
        }
    }
    Ok(())
}

/// Locks rows that must have these values.
pub(super) async fn lock_values(
    context: &StatementContext,
    txn: &dyn Transaction,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
) -> Result<(), SqlError> {
    let (keys, values): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    let is_same = |at: usize, row: Option<Row>| Ok(row.is_some_and(|row| row.value == values[at]));
    lock_expected(context, txn, (keys, Mode::Update), is_same).await
}

/// Locks the catalog rows of tables or indexes.
pub(super) async fn lock_rows<'t>(
    context: &StatementContext,
    txn: &dyn Transaction,
    tables: impl IntoIterator<Item = &'t TableInfo>,
) -> Result<(), SqlError> {
    let (mut keys, mut versions) = (Vec::new(), Vec::new());
    for table in tables {
        keys.push(store::table_row_key(table)?);
        versions.push(context.catalog_changes().version_of(table));
    }
    let is_same = |at: usize, row: Option<Row>| {
        row.map_or(
            Ok(false),
            |row| Ok(store::stored_version(&row.key, &row.value)? == versions[at]),
        )
    };
    lock_expected(context, txn, (keys, Mode::Update), is_same).await
}

/// Returns whether a name is free for a relation, and locks it if so.
pub(super) async fn lock_free_name(
    context: &StatementContext,
    txn: &dyn Transaction,
    schema: &str,
    name: &str,
) -> Result<bool, SqlError> {
    let catalog = context.catalog();
    if catalog.is_taken(schema, name) || catalog.composite_type(schema, name).is_some() {
        return Ok(false);
    }
    let key = (vec![store::name_row_key(schema, name)?], Mode::Update);
    lock_expected(context, txn, key, |_, row| Ok(row.is_none())).await.map(|()| true)
}
