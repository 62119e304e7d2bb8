//! CREATE INDEX, DROP INDEX, and the indexes behind UNIQUE constraints.
//!
//! # Online index creation
//!
//! Source: "Online, Asynchronous Schema Change in F1" (VLDB 2013), section 3. F1 needs a
//! delete-only state, because servers with adjacent schema versions write concurrently. Here they
//! do not: the transaction that adds the index to the catalog briefly locks its table's rows, and
//! from its timestamp on, tablets refuse plans without the index (see [`super`]). These states
//! remain:
//!
//! 1. *write-only*: every change of a row changes its entry, but no query uses the index;
//! 2. *backfill*: transactions add the entries of the existing rows, in batches;
//! 3. *ready*: every row has an entry, and queries use the index.
//!
//! A unique index refuses duplicates from the start, and is dropped if the existing rows have some.
//! Inside a transaction block all steps are one transaction, which blocks other writers of the
//! table until it ends.
//!
//! A read as of a time before the index was ready does not use it.
//!
//! If the statement's node dies, another finishes the index ([`super::backfill_recovery`]). Until
//! then psql shows it as INVALID.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::codec::whole_table;
use meridian_sql_catalog::{
    CatalogSnapshot, ComputedIndex, IndexInfo, OnDelete, Property, Subject, TableInfo, store,
};

use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::{PlacementChange, TableMode, table_range};

use super::backfill::add_entries;
use super::foreign_keys::rests_on;
use super::new_index::NewIndex;
use super::{
    Task, backfill_recovery, change_table, create, drop, layout, lock_free_name, lock_rows, new_id,
    properties, reference, refuse_system, run_alone, table_locks, transaction,
};
use crate::context::StatementContext;
use crate::plan::stored;

use crate::error_mapping::txn_error;
use crate::outcome::Outcome;
use crate::tablets::Transaction;

/// Runs a CREATE INDEX that comes alone, while others go on writing to the table.
pub(super) async fn create_beside_others(
    context: &mut StatementContext,
    create: &ast::CreateIndex,
) -> Result<Outcome, SqlError> {
    let mut made = None;
    let outcome = run_alone(context, &mut Task::Begin(create, &mut made)).await?;
    let Some(index) = made else { return Ok(outcome) };
    context.backfilling = Some(index);
    let built = backfill_recovery::build(context, index, |_| true).await;
    context.backfilling = None;
    built.map(|()| outcome)
}

/// Enters an index into the catalog. Inside a transaction block it gets its entries at once; else its id is
/// told through `made`, and it isn't ready.
pub(super) async fn create_index(
    context: &mut StatementContext,
    create: &ast::CreateIndex,
    mut made: Option<&mut Option<u64>>,
) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: "CREATE INDEX".to_owned() });
    if let Some(made) = &mut made {
        **made = None;
    }
    if create.concurrently {
        context.check_outside("CREATE INDEX CONCURRENTLY")?;
    }
    let txn = transaction(context)?;
    let name = reference(&create.table_name)?;
    let Some(table) = context.scope().table_named(&name) else {
        context.scope().resolve(&name)?;
        let message = format!("cannot create index on relation \"{}\"", name.table());
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .detail("This operation is not supported for views."));
    };
    refuse_system(&table)?;
    lock_rows(context, &*txn, [table.as_ref()]).await?;
    let new = NewIndex::read(&context.scope(), create, &table)?;
    if let Some(name) = new.name.as_ref().filter(|_| create.if_not_exists)
        && context.catalog().is_taken(&table.schema, name)
    {
        let message = format!("relation \"{name}\" already exists, skipping");
        context.notice(Notice::new(SqlState::DUPLICATE_TABLE, message));
        return done();
    }
    // From here on, tablets refuse writes that were planned without the index.
    change_table(context, &*txn, &table, TableInfo::clone(&table)).await?;
    let placement = placement(context, &table).await?;
    let index = Arc::new(enter(context, &*txn, &table, &new, &placement, made.is_none()).await?);
    match &mut made {
        Some(made) => {
            backfill_recovery::claim(context, &*txn, index.id)?;
            **made = Some(index.id);
        }
        None => {
            let added =
                add_entries(context, &txn, (&table, &index), whole_table(&table), false).await;
            added.map_err(|error| error.sql)?;
        }
    }
    done()
}

/// An index lies where its table does, unless it is told otherwise.
pub(super) async fn placement(
    context: &StatementContext,
    table: &TableInfo,
) -> Result<PlacementChange, SqlError> {
    let tablets = context.tablets().tablets(&table_range(table.root)).await;
    let tablets = tablets.map_err(|error| txn_error(&error))?;
    let Some(first) = tablets.into_iter().next() else { return Ok(PlacementChange::default()) };
    let placement = first.placement;
    Ok(PlacementChange {
        voters: Some(placement.voters),
        regions: Some(placement.regions),
        read_only: Some(placement.read_only),
        leader_region: Some(placement.leader_region),
    })
}

/// Makes an index without entries a part of the transaction.
pub(super) async fn enter(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    table: &TableInfo,
    new: &NewIndex,
    placement: &PlacementChange,
    ready: bool,
) -> Result<TableInfo, SqlError> {
    let snapshot = context.catalog();
    let name = new.name.clone().unwrap_or_else(|| new.choose_name(&snapshot, table));
    let mut index = new.describe(table, name, ready)?;
    if !lock_free_name(context, txn, &index.schema, &index.name).await? {
        return Err(create::duplicate_relation(&index));
    }
    let restored = layout::take_parent(context, table, &index.name)?;
    match new.parent.as_ref().or(restored.as_ref()) {
        None => {
            create::create_root(context, txn, &mut index, placement).await?;
        }
        Some(parent) => {
            let scope = context.scope();
            let parent = create::parent_table(&scope, parent)?;
            let mut above = snapshot.ancestors(table).map(AsRef::as_ref).chain([table]);
            if !above.any(|other| other.id == parent.id) {
                let message = format!(
                    "index \"{}\" cannot be interleaved in \"{}\"",
                    index.name, parent.name
                );
                return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
                    .detail(format!("\"{}\" isn't interleaved in that.", table.name)));
            }
            let key = &parent.primary_key;
            let own = table.primary_key.iter().zip(&new.columns).take(key.len());
            let begins = new.columns.len() >= key.len()
                && own.clone().all(|(own, (at, descending))| own == at && !descending);
            if !begins {
                let message = format!(
                    "index \"{}\" must begin with the key of \"{}\"",
                    index.name, parent.name
                );
                return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
                    .detail("Its entries are stored with the rows of that table."));
            }
            create::below(&snapshot, &mut index, &parent, OnDelete::NoAction)?;
            index.id = new_id(context).await?;
        }
    }
    for (key, row) in store::rows(&index)? {
        txn.insert(key, row).map_err(|error| txn_error(&error))?;
    }
    context.change_catalog(|changes| changes.create(index.clone()));
    if let Some(deferred) = new.deferral {
        properties::set(context, txn, Subject::key(index.id), Property::Deferrable(deferred))?;
    }
    if new.computed != ComputedIndex::default() {
        properties::set(
            context,
            txn,
            Subject::relation(index.id),
            Property::Computed(new.computed.clone()),
        )?;
        // A write must not be the first to find that the expressions cannot be compiled.
        stored::entries(&context.scope(), &Arc::new(table.clone()), &Arc::new(index.clone()))?;
    }
    Ok(index)
}

/// An index that was filled: queries may use it.
pub(super) async fn finish(
    context: &mut StatementContext,
    index: u64,
) -> Result<Outcome, SqlError> {
    let txn = transaction(context)?;
    let Some(found) = context.catalog().relation_by_id(index).cloned() else {
        let message = "the index was dropped during its backfill";
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    };
    let table = owner(&context.catalog(), &found)
        .ok_or_else(|| SqlError::internal("an index without its table"))?;
    lock_rows(context, &*txn, [table.as_ref(), found.as_ref()]).await?;
    let mut ready = TableInfo::clone(&found);
    ready.index = found.index.map(|index| IndexInfo { ready: true, ..index });
    change_table(context, &*txn, &found, ready).await?;
    backfill_recovery::release(&*txn, index)?;

    Ok(Outcome::Done { tag: "CREATE INDEX".to_owned() })
}

/// An index that can't be made goes away.
pub(super) async fn give_up(
    context: &mut StatementContext,
    index: u64,
) -> Result<Outcome, SqlError> {
    let txn = transaction(context)?;
    let snapshot = context.catalog();
    backfill_recovery::release(&*txn, index)?;
    if let Some(index) = snapshot.relation_by_id(index) {
        lock_rows(context, &*txn, [index.as_ref()]).await?;
        drop::take_away(context, &*txn, &snapshot, std::slice::from_ref(index)).await?;
    }
    Ok(Outcome::Done { tag: "CREATE INDEX".to_owned() })
}

/// The table that an index is of.
fn owner(snapshot: &CatalogSnapshot, index: &TableInfo) -> Option<Arc<TableInfo>> {
    snapshot.table_by_id(index.index?.table).cloned()
}

/// DROP INDEX.
pub(super) async fn drop_index(
    context: &mut StatementContext,
    names: &[ast::ObjectName],
    if_exists: bool,
) -> Result<Outcome, SqlError> {
    let txn = transaction(context)?;
    let (scope, mut notices) = (context.scope(), Vec::new());
    let mut indexes: Vec<Arc<TableInfo>> = Vec::new();
    for name in names {
        let reference = reference(name)?;
        match scope.index_named(&reference) {
            Some(index) => indexes.push(index),
            None if scope.table_named(&reference).is_some() => {
                let message = format!("\"{}\" is not an index", reference.table());
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                    .hint("Use DROP TABLE to remove a table."));
            }
            None if if_exists => {
                let message = format!("index \"{}\" does not exist, skipping", reference.table());
                notices.push(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
            }
            None => {
                let message = format!("index \"{}\" does not exist", reference.table());
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            }
        }
    }
    if let Some(index) = indexes.iter().find(|i| i.index.is_some_and(|i| i.constraint)) {
        return Err(needed(&scope.snapshot, index));
    }
    if let Some(error) = referred(&scope.snapshot, &indexes) {
        return Err(error);
    }
    indexes.sort_by_key(|index| index.id);
    indexes.dedup_by_key(|index| index.id);
    let mut tables: Vec<_> =
        indexes.iter().filter_map(|index| owner(&scope.snapshot, index)).collect();
    tables.sort_by_key(|table| table.id);
    tables.dedup_by_key(|table| table.id);
    for table in &tables {
        table_locks::lock(context, table, TableMode::AccessExclusive).await?;
    }
    let all = tables.iter().chain(&indexes).map(AsRef::as_ref);
    lock_rows(context, &*txn, all).await?;
    for table in &tables {
        // Writers lock the table before its indexes, and so does this.
        change_table(context, &*txn, table, TableInfo::clone(table)).await?;
    }
    drop::take_away(context, &*txn, &scope.snapshot, &indexes).await?;
    for notice in notices {
        context.notice(notice);
    }
    Ok(Outcome::Done { tag: "DROP INDEX".to_owned() })
}

/// `2BP01` for an index that makes the columns unique which a foreign key refers to.
fn referred(snapshot: &CatalogSnapshot, indexes: &[Arc<TableInfo>]) -> Option<SqlError> {
    let resting = |index: &Arc<TableInfo>| {
        let mut keys = snapshot.references_to(index.index?.table);
        let (table, key) = keys.find(|(_, key)| rests_on(snapshot, key, indexes))?;
        Some((Arc::clone(index), table, key))
    };
    let (index, table, key) = indexes.iter().find_map(resting)?;
    let name = &index.name;
    let message = format!("cannot drop index {name} because other objects depend on it");
    Some(
        SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .detail(format!(
                "constraint {} on table {} depends on index {name}",
                key.name, table.name
            ))
            .hint("Use DROP ... CASCADE to drop the dependent objects too."),
    )
}

/// `2BP01` for an index that a constraint rests on.
fn needed(snapshot: &CatalogSnapshot, index: &TableInfo) -> SqlError {
    let table = index.index.and_then(|index| snapshot.table_by_id(index.table));
    let table = table.map_or("", |table| table.name.as_str());
    let constraint = format!("constraint {} on table {table}", index.name);
    let message = format!("cannot drop index {} because {constraint} requires it", index.name);
    SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .hint(format!("You can drop {constraint} instead."))
}
