//! DROP of tables, views, sequences and schemas, with all that depends on them.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{CatalogSnapshot, TableInfo, codec, store};
use meridian_sql_parser::statement::types::DomainChange;
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::TableMode;
use meridian_txn::{directory_key, first_tablet, table_range};

use super::dependents::{Dependents, Thing, check_name_at};
use super::index::drop_index;
use super::{
    alter, analyze, backfill_recovery, change_table, domain, is_missing, lock_rows, procedure,
    properties, reference, refuse_system, schema, sequence, table_locks, transaction, view,
};
use crate::context::StatementContext;
use crate::error_mapping::{own_writes_error, txn_error};
use crate::outcome::Outcome;
use crate::plan::Scope;
use crate::tablets::Transaction;

pub(super) async fn drop(
    context: &mut StatementContext,
    statement: &ast::Statement,
) -> Result<Outcome, SqlError> {
    let ast::Statement::Drop { object_type, if_exists, names, cascade, .. } = statement else {
        return Err(SqlError::internal("not a DROP"));
    };
    let kind = match object_type {
        ast::ObjectType::Table => "table",
        ast::ObjectType::View => "view",
        ast::ObjectType::Sequence => "sequence",
        ast::ObjectType::Schema => "schema",
        ast::ObjectType::Index => {
            return drop_index(context, names, *if_exists).await;
        }
        _ => return Err(SqlError::unsupported(format!("DROP {object_type} is not supported"))),
    };
    let (named, missing) = named(&context.scope(), kind, names, *if_exists)?;
    missing.into_iter().for_each(|notice| context.notice(notice));
    with_dependents(context, named, *cascade).await?;
    Ok(Outcome::Done { tag: format!("DROP {}", kind.to_uppercase()) })
}

/// Drops objects. Without `cascade`, any others that depend on them prevent that.
pub(super) async fn with_dependents(
    context: &mut StatementContext,
    named: Vec<Thing>,
    cascade: bool,
) -> Result<(), SqlError> {
    let (txn, all) = (transaction(context)?, Dependents::of(&context.scope(), named));
    if !(cascade || all.is_empty()) {
        return Err(all.refuse());
    }
    lock(context, &*txn, &all).await?;
    take_all(context, &*txn, &all).await?;
    all.notice().into_iter().for_each(|notice| context.notice(notice));
    Ok(())
}

/// What the names stand for, all of which exists; what needn't is left out, with a notice.
fn named(
    scope: &Scope,
    kind: &str,
    names: &[ast::ObjectName],
    if_exists: bool,
) -> Result<(Vec<Thing>, Vec<Notice>), SqlError> {
    let (mut things, mut missing) = (Vec::new(), Vec::new());
    let mut known = BTreeSet::new();
    for name in names {
        let error = match thing(scope, kind, name) {
            Ok((id, thing)) => {
                if known.insert(id) {
                    things.push(thing);
                }
                continue;
            }
            Err(error) => error,
        };
        if !(if_exists && is_missing(&error)) {
            return Err(error);
        }
        let message = format!("{}, skipping", error.message);
        missing.push(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
    }
    Ok((things, missing))
}

/// What a name stands for, which must be of that kind; and what tells it apart from others.
fn thing(scope: &Scope, kind: &str, name: &ast::ObjectName) -> Result<(String, Thing), SqlError> {
    let name = reference(name)?;
    if kind == "schema" {
        let name = name.table();
        if scope.snapshot.schema(name).is_some() {
            return Ok((name.to_owned(), Thing::Schema(name.to_owned())));
        }
        schema::refuse_system(name)?;
        return Err(schema::missing(name));
    }
    let found = if let Some(table) = scope.table_named(&name) {
        refuse_system(&table)?;
        Some(("table", table.id, Thing::Table(table)))
    } else if let Some(view) = scope.view_named(&name) {
        Some(("view", view.id, Thing::View(view)))
    } else {
        let own = scope.sequence_named(name.schema(), name.table());
        own.map(|own| ("sequence", own.id, Thing::Sequence(own)))
    };
    let other = match found {
        Some((found, id, thing)) if found == kind => return Ok((id.to_string(), thing)),
        Some((found, ..)) => Some((found, "a")),
        None => scope.index_named(&name).map(|_| ("index", "an")),
    };
    if let Some((other, article)) = other {
        let message = format!("\"{}\" is not a {kind}", name.table());
        let hint = format!("Use DROP {} to remove {article} {other}.", other.to_uppercase());
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).hint(hint));
    }
    if let Some(schema) = name.schema().filter(|schema| !scope.relations.has_schema(schema)) {
        return Err(schema::missing(schema));
    }
    let message = format!("{kind} \"{}\" does not exist", name.table());
    Err(SqlError::new(SqlState::UNDEFINED_TABLE, message))
}

/// All tables that go, and their indexes.
fn tables_of(snapshot: &CatalogSnapshot, all: &Dependents) -> Vec<Arc<TableInfo>> {
    let mut tables: Vec<_> = all.tables().cloned().collect();
    let indexes = tables.iter().flat_map(|table| snapshot.indexes_of(table.id)).cloned();
    tables.extend(indexes.collect::<Vec<_>>());
    tables
}

/// Locks the catalog rows of all that is dropped or changed.
pub(super) async fn lock(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    all: &Dependents,
) -> Result<(), SqlError> {
    let schemas: Vec<String> = all
        .all()
        .filter_map(|thing| match thing {
            Thing::Schema(name) => Some(name.clone()),
            _ => None,
        })
        .collect();
    let views: Vec<_> = all.views().cloned().collect();
    let tables = tables_of(&context.catalog(), all);

    let changed = all.changed();
    let changed = changed.iter().map(|(table, _)| table.as_ref());
    let changed = changed.filter(|table| !tables.iter().any(|other| other.id == table.id));
    let rows = tables.iter().map(AsRef::as_ref).chain(changed);
    let rows: Vec<_> = rows.collect();
    let others: Vec<_> =
        views.iter().map(|it| it.id).chain(all.sequences().map(|it| it.id)).collect();
    for table in &rows {
        table_locks::lock(context, table, TableMode::AccessExclusive).await?;
    }
    for id in others {
        context.lock_table(id, TableMode::AccessExclusive).await?;
    }
    schema::lock(context, txn, &schemas, meridian_txn::Mode::Update).await?;
    lock_rows(context, txn, rows).await?;
    view::lock_views(context, txn, &views).await?;
    for (_, key) in all.all().filter_map(Thing::stored_at).collect::<Vec<_>>() {
        properties::lock(context, txn, &key, meridian_txn::Mode::Update).await?;
    }
    Ok(())
}

/// Takes away what is locked.
pub(super) async fn take_all(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    all: &Dependents,
) -> Result<(), SqlError> {
    let snapshot = context.catalog();
    let tables = tables_of(&snapshot, all);
    for (old, new) in all.changed() {
        change_table(context, txn, &old, new).await?;
    }
    for thing in all.all() {
        if let Thing::Trigger(table, own) = thing {
            super::trigger::remove(context, table.id, &own.name).await?;
        }
    }
    view::take_away(context, txn, &all.views().cloned().collect::<Vec<_>>()).await?;
    take_away(context, txn, &snapshot, &tables).await?;
    let sequences: Vec<_> = all.sequences().cloned().collect();
    sequence::take_away(context, txn, &sequences)?;
    for (table, column) in all.columns() {
        // It may have gone with another column.
        let table = alter::current(context, table)?;
        let Some(at) = table.positions_of(&[column]).next() else { continue };
        lock_rows(context, txn, [table.as_ref()]).await?;
        let name = ast::Ident::with_quote('"', &table.columns[at].name);
        Box::pin(alter::drop_column(context, table.id, &name, false, true)).await?;
    }
    for thing in all.all() {
        match thing {
            Thing::Schema(name) => {
                if let Some(id) = snapshot.schema(name) {
                    properties::remove(context, txn, id, |_, _| true)?;
                }
                schema::change(context, txn, name, None)?;
            }
            Thing::Procedure(own) => {
                procedure::remove(context, txn, &own.name).await?;
            }
            Thing::DomainCheck(own, place) => {
                let change = DomainChange::DropCheck(check_name_at(own, *place), false);
                Box::pin(domain::apply(context, own.id, &change)).await?;
            }
            other => {
                if let Some((id, key)) = other.stored_at() {
                    properties::forget(context, txn, id)?;
                    properties::change(context, txn, key, None)?;
                }
            }
        }
    }
    Ok(())
}

/// Removes these tables, and locks their rows until the commit.
pub(super) async fn take_away(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    snapshot: &CatalogSnapshot,
    tables: &[Arc<TableInfo>],
) -> Result<(), SqlError> {
    let own = |table: &&Arc<TableInfo>| !context.catalog_changes().has_created(table.root);
    let roots: BTreeSet<u64> = tables.iter().filter(own).map(|table| table.root).collect();
    for root in roots {
        let locked = match tables.iter().any(|table| table.id == root) {
            true => txn.lock_to_drop(root, context.lock_wait()).await,
            false => txn.lock(&table_range(root), context.lock_wait()).await,
        };
        locked.map_err(|error| txn_error(&error))?;
    }
    // What the transaction has written there itself.
    let roots: BTreeSet<u64> = tables.iter().map(|table| table.root).collect();
    let ranges: Vec<_> = roots.into_iter().map(table_range).collect();
    let written = txn.own_writes().within(&ranges).map_err(|error| own_writes_error(&error))?;
    for key in written.keys() {
        let root = codec::root_of(key);
        if tables.iter().any(|table| Some(table.root) == root)
            && codec::table_of(snapshot, key).is_some_and(|of| tables.iter().any(|t| t.id == of.id))
        {
            txn.discard(key.clone());
        }
    }
    for table in tables {
        let sequences: Vec<_> = context.catalog().owned_sequences(table.id).cloned().collect();
        sequence::take_away(context, txn, &sequences)?;
        for (key, _) in store::rows(table)? {
            txn.delete(key);
        }
        properties::forget(context, txn, table.id)?;
        analyze::forget(context, txn, table.id)?;
        if table.index.is_some_and(|index| !index.ready) {
            backfill_recovery::release(txn, table.id)?;
        }
        if context.catalog_changes().has_created(table.id) && table.interleaved.is_none() {
            // Its tablet stays a plan, of which nothing comes.
            txn.discard(directory_key(first_tablet(table.id)));
        }
        context.change_catalog(|changes| changes.drop(table));
    }
    Ok(())
}
