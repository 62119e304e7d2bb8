//! Recreates a table whose rows get other keys, types or places.
//!
//! The statement's transaction copies the rows into a new table, which has a new object id, and does the
//! same for its indexes and the tables that are interleaved in it. Whatever referred to the old table
//! then refers to the new one.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, Int64Array};
use datafusion::sql::sqlparser::ast;
use futures::TryStreamExt;
use meridian_sql_catalog::codec::{self, whole_table};
use meridian_sql_catalog::{CatalogSnapshot, Property, SequenceInfo, Subject, TableInfo, store};
use meridian_sql_types::assign::assign_array;
use meridian_sql_types::{SessionFormat, SqlError, SqlState};

use super::backfill::add_entries;
use super::create::Place;
use super::index;
use super::new_index::NewIndex;
use super::{
    analyze, change_table, constraints, drop, lock_rows, properties, sequence, transaction, view,
};
use crate::context::StatementContext;
use crate::dml::{evaluate_rows, limit_memory};
use crate::error_mapping::sql_error;
use crate::exec::scan::{Modes, Reads, Under};
use crate::tablets::Transaction;

/// What a table becomes.
pub(super) struct Rebuild {
    /// Its visible columns must be those of the old table, in the same order.
    pub(super) new: TableInfo,
    /// `None` keeps its placement or its parent.
    pub(super) place: Option<Place>,
    /// The positions of columns, each with the expression over the old row that gives its values.
    pub(super) converted: Vec<(usize, ast::Expr)>,
}

impl Rebuild {
    /// No change.
    pub(super) fn of(table: &TableInfo) -> Self {
        Self { new: table.clone(), place: None, converted: Vec::new() }
    }
}

/// Recreates a table whose catalog row is locked, and returns its new id.
pub(super) async fn rebuild(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    how: Rebuild,
) -> Result<u64, SqlError> {
    let before = context.catalog();
    recreate(context, &before, table, how).await
}

/// `before` is the catalog in which the old table still has its ancestors.
async fn recreate(
    context: &mut StatementContext,
    before: &CatalogSnapshot,
    table: &Arc<TableInfo>,
    how: Rebuild,
) -> Result<u64, SqlError> {
    let (txn, Rebuild { mut new, place, converted }) = (transaction(context)?, how);
    let indexes: Vec<_> = before.indexes_of(table.id).cloned().collect();
    lock_rows(context, &*txn, [table].into_iter().chain(&indexes).map(AsRef::as_ref)).await?;
    // From here on no other transaction changes the rows.
    change_table(context, &*txn, table, TableInfo::clone(table)).await?;
    // The ids of added columns follow from the version, so that goes on.
    (new.version, new.interleaved) = (context.catalog_changes().version_of(table), None);
    let place = match (place, before.parent(table).zip(table.interleaved)) {
        (Some(place), _) => place,
        (None, Some((parent, how))) => Place::below(parent, how.on_delete),
        (None, None) => Place::Root(index::placement(context, table).await?),
    };
    place.assign(context, &*txn, &mut new).await?;
    let id = new.id;
    new.foreign_keys
        .iter_mut()
        .filter(|key| key.parent == table.id)
        .for_each(|key| key.parent = id);
    copy_rows(context, &txn, (table, &new), &converted).await?;

    repoint(context, &*txn, table.id, id).await?;
    let (old, gone) = (context.catalog(), [std::slice::from_ref(table), &indexes].concat());
    drop::take_away(context, &*txn, before, &gone).await?;
    for (key, row) in store::rows(&new)? {
        txn.put(key, row);
    }
    context.change_catalog(|changes| changes.create(new.clone()));
    properties::hand_over(context, &*txn, &old, (table.id, id))?;
    properties::follow(context, &*txn, &new)?;
    properties::set(context, &*txn, Subject::relation(id), Property::rewritten())?;
    analyze::hand_over(context, &*txn, &old, (table.id, id))?;

    let (new, placement) = (Arc::new(new), place.of_indexes(context, id).await?);
    for was in &indexes {
        let again = NewIndex::like(&context.scope(), before, was, &new)?;
        let index = Arc::new(index::enter(context, &*txn, &new, &again, &placement, true).await?);
        properties::hand_over(context, &*txn, &old, (was.id, index.id))?;
        add_entries(context, &txn, (&new, &index), whole_table(&new), false)
            .await
            .map_err(|error| error.sql)?;
        if again.deferral.is_some() {
            constraints::validate_unique(context, &new, &index).await?;
        }
    }
    for child in before.children(table.id) {
        // Its foreign keys may have been repointed meanwhile.
        let child = context
            .catalog()
            .table_by_id(child.id)
            .cloned()
            .ok_or_else(|| SqlError::internal("the table is gone"))?;
        Box::pin(recreate(context, before, &child, Rebuild::of(&child))).await?;
    }
    Ok(id)
}

/// Makes the sequences, views and foreign keys of other tables refer to the new table.
async fn repoint(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    from: u64,
    to: u64,
) -> Result<(), SqlError> {
    let snapshot = context.catalog();
    for sequence in snapshot.owned_sequences(from) {
        let owner = sequence.owner.map(|(_, column, kind)| (to, column, kind));
        sequence::replace(
            context,
            txn,
            sequence,
            SequenceInfo { owner, ..SequenceInfo::clone(sequence) },
        )?;
    }
    let mut referring: Vec<_> = snapshot.references_to(from).map(|(other, _)| other).collect();
    referring.dedup_by_key(|other| other.id);
    referring.retain(|other| other.id != from);
    for other in referring {
        lock_rows(context, txn, [other.as_ref()]).await?;
        let mut changed = TableInfo::clone(other);
        changed
            .foreign_keys
            .iter_mut()
            .filter(|key| key.parent == from)
            .for_each(|key| key.parent = to);
        change_table(context, txn, other, changed).await?;
    }
    view::hand_over(context, txn, from, to)
}

async fn copy_rows(
    context: &mut StatementContext,
    txn: &Arc<dyn Transaction>,
    (from, to): (&Arc<TableInfo>, &TableInfo),
    converted: &[(usize, ast::Expr)],
) -> Result<(), SqlError> {
    let reads = Reads::Under(Under::new(txn, Modes::default(), context.lock_wait()));
    let wanted = (whole_table(from), (0..from.columns.len()).collect(), None);
    let mut batches = context.scan_table(from, wanted, reads).await.map_err(|error| error.sql)?;
    let codec = codec::row_codec(to)?;
    while let Some(batch) = batches.try_next().await.map_err(|error| sql_error(&error))? {
        let mut columns: Vec<ArrayRef> =
            batch.columns().iter().take(to.columns.len()).cloned().collect();
        for (position, expr) in converted.iter().filter(|_| batch.num_rows() > 0) {
            let ((values, own), column) = (
                evaluate_rows(context, from, expr, batch.columns()).await?,
                &to.columns[*position],
            );
            columns[*position] =
                assign_array(&values, own, column.pg_type, &column.name, &context.format())?;
        }
        if columns.len() < to.columns.len() {
            let ids = context
                .resources()
                .row_ids
                .take(context.tablets().now().middle().as_micros(), batch.num_rows() as u64);
            columns.push(Arc::new(Int64Array::from_iter_values(ids)));
        }
        if let Some((column, _)) = to
            .columns
            .iter()
            .zip(&columns)
            .find(|(column, values)| !column.nullable && values.null_count() > 0)
        {
            let message = format!(
                "column \"{}\" of relation \"{}\" contains null values",
                column.name, to.name
            );
            return Err(SqlError::new(SqlState::NOT_NULL_VIOLATION, message));
        }
        let encoder = codec.encoder(&columns)?;
        for row in 0..batch.num_rows() {
            let key = encoder.key(row);
            if txn.insert(key.clone(), encoder.value(row)).is_err() {
                let (name, values) = (
                    context.catalog().primary_key_name(from),
                    codec.describe_key(&key, &SessionFormat::default())?,
                );
                return Err(SqlError::new(
                    SqlState::UNIQUE_VIOLATION,
                    format!("could not create unique index \"{name}\""),
                )
                .constraint(name)
                .detail(format!("Key {values} is duplicated.")));
            }
        }
        limit_memory(context, txn.as_ref())?;
    }
    Ok(())
}
