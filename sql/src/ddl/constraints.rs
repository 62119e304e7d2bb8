//! ALTER TABLE ... ADD and DROP CONSTRAINT.
//!
//! A new constraint is validated against the existing rows.
//!
//! A table without a primary key stores its rows under hidden row ids. ADD PRIMARY KEY changes
//! their keys, so it recreates the table and its indexes in the same transaction, with a new object
//! id.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use futures::TryStreamExt;
use meridian_sql_catalog::codec::{self, whole_table};
use meridian_sql_catalog::{IndexInfo, SequenceInfo, TableInfo, store};
use meridian_sql_parser::quote_identifier;
use meridian_sql_types::{Notice, SessionFormat, SqlError, SqlState};
use meridian_txn::PlacementChange;

use super::alter::{first_row, full_name};
use super::backfill::add_entries;
use super::columns::{self, Key};
use super::foreign_keys::{self, NewReference, rests_on};
use super::index::{self, NewIndex};
use super::{
    analyze, change_table, checks, comment, create, drop, lock_rows, never_the_same, sequence,
    transaction, view,
};
use crate::context::StatementContext;
use crate::dml::limit_memory;
use crate::error_mapping::{sql_error, txn_error};
use crate::exec::scan::operator::{Scan, Visits, read};
use crate::exec::scan::provider::locate;
use crate::exec::scan::{Modes, Reads, Under};
use crate::tablets::Transaction;

/// Adds a constraint; the table's id then.
pub(super) async fn add(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    constraint: &ast::TableConstraint,
) -> Result<u64, SqlError> {
    match constraint {
        ast::TableConstraint::Check(check) => {
            add_check(context, table, check.name.as_ref(), &check.expr).await?;
        }
        ast::TableConstraint::ForeignKey(key) => {
            let new = NewReference { name: key.name.as_ref(), column: None, key };
            add_reference(context, table, &new).await?;
        }
        other => match columns::table_constraint(other, &table.columns)? {
            Some(key) => return add_key(context, table, key).await,
            None => {
                return Err(SqlError::unsupported(format!("{other} is not supported")));
            }
        },
    }
    Ok(table.id)
}

/// Adds a CHECK that all rows meet.
pub(super) async fn add_check(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    name: Option<&ast::Ident>,
    condition: &ast::Expr,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let mut changed = TableInfo::clone(table);
    let name = checks::add(&context.scope(), &mut changed, name, condition)?;
    let sql = format!("SELECT 1 FROM {} WHERE NOT ({condition}) LIMIT 1", full_name(table));
    if first_row(context, &sql).await?.is_some() {
        let message = format!(
            "check constraint \"{name}\" of relation \"{}\" is violated by some row",
            table.name
        );
        return Err(SqlError::new(SqlState::CHECK_VIOLATION, message)
            .schema(&table.schema)
            .table(&table.name)
            .constraint(name));
    }
    change_table(context, &*txn, table, changed).await
}

/// Adds a FOREIGN KEY whose rows all refer to something.
pub(super) async fn add_reference(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    new: &NewReference<'_>,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let other = foreign_keys::lock_parent(context, &*txn, new, table).await?;
    let parent = other.as_ref().unwrap_or(table);
    let key = new.resolve(&context.catalog(), table, parent)?;
    let mut changed = TableInfo::clone(table);
    foreign_keys::add(&mut changed, key.clone())?;
    // From here on no other transaction changes either.
    change_table(context, &*txn, table, changed).await?;
    if let Some(parent) = &other {
        change_table(context, &*txn, parent, TableInfo::clone(parent)).await?;
    }
    let names = |table: &TableInfo, ids: &[u32]| -> Vec<String> {
        table.positions_of(ids).map(|at| quote_identifier(&table.columns[at].name)).collect()
    };
    let (own, referred) = (names(table, &key.columns), names(parent, &key.parent_columns));
    // Names that no column has: `c.a` could be a part of a column `c`.
    let (child, above) = ("\"\u{1}child\"", "\"\u{1}parent\"");
    let given: Vec<_> = own.iter().map(|column| format!("{child}.{column} IS NOT NULL")).collect();
    let equal: Vec<_> = own
        .iter()
        .zip(&referred)
        .map(|(own, referred)| format!("{above}.{referred} = {child}.{own}"))
        .collect();
    let columns: Vec<_> = own.iter().map(|column| format!("{child}.{column}")).collect();
    let sql = format!(
        "SELECT {} FROM {} {child} WHERE {} AND NOT EXISTS (SELECT 1 FROM {} {above} WHERE {}) LIMIT 1",
        columns.join(", "),
        full_name(table),
        given.join(" AND "),
        full_name(parent),
        equal.join(" AND ")
    );
    if let Some(values) = first_row(context, &sql).await? {
        let message = format!(
            "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
            table.name, key.name
        );
        let (own, values) = (own.join(", "), values.join(", "));
        return Err(SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
            .schema(&table.schema)
            .table(&table.name)
            .constraint(key.name)
            .detail(format!(
                "Key ({own})=({values}) is not present in table \"{}\".",
                parent.name
            )));
    }
    Ok(())
}

/// Adds a primary key, or a UNIQUE constraint; the table's id then.
pub(super) async fn add_key(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    key: Key,
) -> Result<u64, SqlError> {
    if key.primary {
        return add_primary_key(context, table, &key.columns).await;
    }
    let txn = transaction(context)?;
    change_table(context, &*txn, table, TableInfo::clone(table)).await?;
    let new = NewIndex::constraint(key.name, &key.columns);
    let placement = index::placement(context, table).await?;
    let index = Arc::new(index::enter(context, &*txn, table, &new, &placement, true).await?);
    let added = add_entries(context, &txn, (table, &index), whole_table(table), false).await;
    added.map_err(|error| error.sql)?;
    Ok(table.id)
}

async fn add_primary_key(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    key: &[usize],
) -> Result<u64, SqlError> {
    if table.shown() == table.columns.len() {
        let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    let snapshot = context.catalog();
    if let Some((other, _)) = snapshot.references_to(table.id).next() {
        let message = "adding a primary key to a table that others refer to is not supported";
        return Err(SqlError::unsupported(message)
            .detail(format!("Table \"{}\" refers to \"{}\".", other.name, table.name)));
    }
    let txn = transaction(context)?;
    let mut new = TableInfo::clone(table);
    new.columns.truncate(table.shown());
    new.primary_key = key.to_vec();
    for &position in key {
        new.columns[position].nullable = false;
    }
    columns::check_key(&new)?;
    let placement: PlacementChange = index::placement(context, table).await?;
    // From here on no other transaction changes the rows.
    change_table(context, &*txn, table, TableInfo::clone(table)).await?;
    // The ids of added columns follow from the version: it goes on.
    new.version = context.catalog_changes().version_of(table);
    if !create::create_root(context, &*txn, &mut new, &placement).await? {
        return Err(never_the_same());
    }
    copy_rows(context, &txn, table, &new).await?;
    let indexes: Vec<_> = snapshot.indexes_of(table.id).cloned().collect();
    // Its sequences go on with the new table.
    for sequence in snapshot.owned_sequences(table.id) {
        let mut moved = SequenceInfo::clone(sequence);
        moved.owner = sequence.owner.map(|(_, column, kind)| (new.id, column, kind));
        sequence::replace(context, &*txn, sequence, moved)?;
    }
    view::hand_over(context, &*txn, table.id, new.id)?;
    let old = context.catalog();
    let gone: Vec<_> = std::iter::once(table).chain(&indexes).cloned().collect();
    lock_rows(context, &*txn, indexes.iter().map(AsRef::as_ref)).await?;
    drop::take_away(context, &*txn, &old, &gone).await?;
    for (key, row) in store::rows(&new)? {
        txn.put(key, row);
    }
    context.change_catalog(|changes| changes.create(new.clone()));
    comment::hand_over(context, &*txn, &old, (table.id, new.id))?;
    analyze::hand_over(context, &*txn, &old, (table.id, new.id))?;
    let (before, table) = (old, Arc::new(new));
    for old in indexes {
        let Some(info) = old.index else { continue };
        let again = again(&table, &old, info);
        let index = Arc::new(index::enter(context, &*txn, &table, &again, &placement, true).await?);
        comment::hand_over(context, &*txn, &before, (old.id, index.id))?;
        let added = add_entries(context, &txn, (&table, &index), whole_table(&table), false).await;
        added.map_err(|error| error.sql)?;
    }
    Ok(table.id)
}

/// What was said of an index, for a table with the same columns.
fn again(table: &TableInfo, index: &TableInfo, info: IndexInfo) -> NewIndex {
    let ids: Vec<u32> = index.columns.iter().map(|column| column.id).collect();
    let positions: Vec<usize> = table.positions_of(&ids[..info.indexed + info.included]).collect();
    let (indexed, included) = positions.split_at(info.indexed.min(positions.len()));
    NewIndex {
        name: Some(index.name.clone()),
        columns: indexed
            .iter()
            .enumerate()
            .map(|(place, &at)| (at, info.descending >> place & 1 == 1))
            .collect(),
        included: included.to_vec(),
        unique: info.unique,
        constraint: info.constraint,
        parent: None,
    }
}

/// Writes a table's rows under the keys that they have in another.
async fn copy_rows(
    context: &StatementContext,
    txn: &Arc<dyn Transaction>,
    from: &Arc<TableInfo>,
    to: &TableInfo,
) -> Result<(), SqlError> {
    let tablets = context.tablets();
    let parts = locate(tablets.as_ref(), vec![whole_table(from)]).await;
    let scan = Scan {
        table: Arc::clone(from),
        parts: parts.map_err(|error| txn_error(&error))?,
        projection: (0..to.columns.len()).collect(),
        filters: Vec::new(),
        partial: None,
        limit: None,
        reverse: false,
    };
    let reads = Reads::Under(Under::new(txn, Modes::default(), context.lock_wait()));
    let mut batches = read(scan, Arc::clone(tablets), context.statement(reads), Visits::default());
    let codec = codec::row_codec(to)?;
    while let Some(batch) = batches.try_next().await.map_err(|e| sql_error(&e))? {
        for &position in &to.primary_key {
            if datafusion::arrow::array::Array::null_count(batch.column(position)) > 0 {
                let column = &to.columns[position].name;
                let message =
                    format!("column \"{column}\" of relation \"{}\" contains null values", to.name);
                return Err(SqlError::new(SqlState::NOT_NULL_VIOLATION, message));
            }
        }
        let encoder = codec.encoder(batch.columns())?;
        for row in 0..batch.num_rows() {
            let key = encoder.key(row);
            if txn.insert(key.clone(), encoder.value(row)).is_err() {
                let name = to.primary_key_name();
                let message = format!("could not create unique index \"{name}\"");
                let values = codec.describe_key(&key, &SessionFormat::default())?;
                return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, message)
                    .constraint(name)
                    .detail(format!("Key {values} is duplicated.")));
            }
        }
        limit_memory(context, txn.as_ref())?;
    }
    Ok(())
}

/// Drops a constraint of another table, as that is by now.
pub(super) async fn drop_of(
    context: &mut StatementContext,
    table: u64,
    name: &str,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let Some(table) = context.catalog().table_by_id(table).cloned() else { return Ok(()) };
    if !lock_rows(context, &*txn, [table.as_ref()]).await? {
        return Err(never_the_same());
    }
    drop(context, &table, name, false, true).await
}

/// Drops the constraint of that name.
pub(super) async fn drop(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    name: &str,
    if_exists: bool,
    cascade: bool,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let mut changed = TableInfo::clone(table);
    changed.checks.retain(|check| check.name != name);
    changed.foreign_keys.retain(|key| key.name != name);
    if changed != **table {
        return change_table(context, &*txn, table, changed).await;
    }
    let snapshot = context.catalog();
    let is_it = |index: &&Arc<TableInfo>| {
        index.name == name && index.index.is_some_and(|info| info.constraint)
    };
    if let Some(index) = snapshot.indexes_of(table.id).find(is_it) {
        let gone = std::slice::from_ref(index);
        let resting: Vec<_> = snapshot
            .references_to(table.id)
            .filter(|(_, key)| rests_on(&snapshot, key, gone))
            .map(|(other, key)| (Arc::clone(other), key.name.clone()))
            .collect();
        if let Some((other, key)) = resting.first().filter(|_| !cascade) {
            let what = format!("constraint {name} on table {}", table.name);
            let message = format!("cannot drop {what} because other objects depend on it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .detail(format!("constraint {key} on table {} depends on index {name}", other.name))
                .hint("Use DROP ... CASCADE to drop the dependent objects too."));
        }
        for (other, key) in resting {
            Box::pin(drop_of(context, other.id, &key)).await?;
        }
        // A later foreign key to the table must see that the index is gone.
        let table = context.catalog().table_by_id(table.id).cloned();
        let table = table.ok_or_else(|| SqlError::internal("the table is gone"))?;
        change_table(context, &*txn, &table, TableInfo::clone(&table)).await?;
        lock_rows(context, &*txn, [index.as_ref()]).await?;
        return drop::take_away(context, &*txn, &snapshot, gone).await;
    }
    if name == table.primary_key_name() && table.shown() == table.columns.len() {
        return Err(SqlError::unsupported("dropping a primary key is not supported"));
    }
    let message = format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name);
    if if_exists {
        let message = format!("{message}, skipping");
        context.notice(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
        return Ok(());
    }
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
}
