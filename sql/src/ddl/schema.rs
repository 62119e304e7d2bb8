//! CREATE and ALTER SCHEMA, ALTER ... SET SCHEMA, and the choice of schema for a new relation.
//!
//! A schema is a row of the catalog. Creating a relation takes a shared lock on that row, for which
//! a drop or rename of the schema waits. Relations store the name of their schema, so a rename
//! rewrites them all.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{
    Access, Property, SYSTEM_SCHEMA, SequenceInfo, Subject, TEMPORARY, TableInfo, ViewInfo,
    schema_row, schema_row_key, stored_schema, temporary_owner,
};
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::definition::{Move, NewSchema};
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::Mode;

use super::{
    change_table, check_name, comment, is_missing, lock_expected, lock_free_name, lock_rows,
    new_id, no_table, privileges, properties, reference, refuse_system as refuse_system_table,
    roles, sequence, transaction, view,
};
use crate::context::StatementContext;
use crate::outcome::Outcome;

use crate::tablets::Transaction;

fn is_system(schema: &str) -> bool {
    [SYSTEM_SCHEMA, "pg_catalog", "information_schema"].contains(&schema)
}

/// `42501` for a schema in which users create nothing.
pub(super) fn refuse_system(schema: &str) -> Result<(), SqlError> {
    if !is_system(schema) {
        return Ok(());
    }
    let message = format!("permission denied for schema {schema}");
    Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message).detail("It is a system schema."))
}

/// `3F000`
pub(super) fn missing(schema: &str) -> SqlError {
    let message = format!("schema \"{schema}\" does not exist");
    SqlError::new(SqlState::INVALID_SCHEMA_NAME, message)
}

/// Locks the rows of schemas, whether they exist or not.
pub(super) async fn lock(
    context: &StatementContext,
    txn: &dyn Transaction,
    names: &[String],
    mode: Mode,
) -> Result<(), SqlError> {
    let keys = names.iter().map(|name| schema_row_key(name)).collect::<Result<Vec<_>, _>>()?;
    lock_expected(context, txn, (keys, mode), |at, row| {
        Ok(stored_schema(&names[at], row.as_ref())? == context.catalog().schema(&names[at]))
    })
    .await
}

/// Has a name stand for a schema from the commit on, or for none.
pub(super) fn change(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    name: &str,
    id: Option<u64>,
) -> Result<(), SqlError> {
    let key = schema_row_key(name)?;
    match schema_row(name, id)? {
        Some(row) => txn.put(key, row),
        None => txn.delete(key),
    }
    if id.is_none() {
        comment::set(context, txn, Subject::schema(name), None)?;
    }
    context.change_catalog(|changes| changes.change_schema(name, id));
    Ok(())
}

/// The session's schema for temporary objects, which is created with the first of them.
async fn temporary(
    context: &mut StatementContext,
    txn: &dyn Transaction,
) -> Result<String, SqlError> {
    if let Some(authority) = context.authority() {
        authority.require_on_database(&context.scope().database, "T")?;
    }
    let name = context.temporary_schema().map(str::to_owned);
    let name = name
        .ok_or_else(|| SqlError::unsupported("this kind of temporary object is not supported"))?;
    lock(context, txn, std::slice::from_ref(&name), Mode::Update).await?;
    if context.catalog().schema(&name).is_none() {
        let id = new_id(context).await?;
        change(context, txn, &name, Some(id))?;
    }
    Ok(name)
}

/// The schema and name of a new object. The schema cannot be dropped until the transaction ends.
pub(super) async fn creation_schema(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    name: &ast::ObjectName,
) -> Result<(String, String), SqlError> {
    let name = reference(name)?;
    check_name(name.table())?;
    if let Some(schema) =
        name.schema().filter(|own| *own == TEMPORARY || temporary_owner(own).is_some())
    {
        if schema != TEMPORARY && Some(schema) != context.temporary_schema() {
            return Err(SqlError::new(
                SqlState::INVALID_TABLE_DEFINITION,
                "cannot create relations in temporary schemas of other sessions",
            ));
        }
        return Ok((temporary(context, txn).await?, name.table().to_owned()));
    }
    let (place, mut asked) = {
        let scope = context.scope();
        match name.schema() {
            Some(schema) => (Some(schema.to_owned()), vec![schema.to_owned()]),
            None => {
                let path = &scope.search_path[usize::from(scope.temporary_schema().is_some())..];
                let place = path.iter().position(|own| scope.relations.has_schema(own));
                let asked = path.iter().take(place.map_or(path.len(), |place| place + 1));
                (place.map(|place| path[place].clone()), asked.cloned().collect())
            }
        }
    };
    asked.retain(|schema| !is_system(schema));
    lock(context, txn, &asked, Mode::Shared).await?;
    let Some(schema) = place else {
        let message = "no schema has been selected to create in";
        return Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, message));
    };
    refuse_system(&schema)?;
    if context.catalog().schema(&schema).is_none() {
        return Err(missing(&schema));
    }
    privileges::require_create(context, &schema)?;
    Ok((schema, name.table().to_owned()))
}

/// Refuses a name that no schema of users can have.
fn check_new(name: &str) -> Result<(), SqlError> {
    check_name(name)?;
    if name.starts_with("pg_") {
        let message = format!("unacceptable schema name \"{name}\"");
        return Err(SqlError::new(SqlState::RESERVED_NAME, message)
            .detail("The prefix \"pg_\" is reserved for system schemas."));
    }
    Ok(())
}

fn duplicate(name: &str) -> SqlError {
    SqlError::new(SqlState::DUPLICATE_SCHEMA, format!("schema \"{name}\" already exists"))
}

pub(super) async fn create(
    context: &mut StatementContext,
    new: &NewSchema,
) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: "CREATE SCHEMA".to_owned() });
    let txn = transaction(context)?;

    let owner = new.owner.as_ref().map(|owner| roles::role(context, owner)).transpose()?;
    owner.iter().try_for_each(|owner| roles::require_member(context, owner))?;
    let name = new.name.as_ref().map(fold).or_else(|| owner.clone()).unwrap_or_default();
    check_new(&name)?;
    lock(context, &*txn, std::slice::from_ref(&name), Mode::Update).await?;
    if is_system(&name) || context.catalog().schema(&name).is_some() {
        let error = duplicate(&name);
        if !new.if_not_exists {
            return Err(error);
        }
        let message = format!("{}, skipping", error.message);
        context.notice(Notice::new(SqlState::DUPLICATE_SCHEMA, message));
        return done();
    }
    let id = new_id(context).await?;
    change(context, &*txn, &name, Some(id))?;
    match &owner {
        Some(owner) => properties::set(
            context,
            &*txn,
            Subject::relation(id),
            Property::Access(Access::of(owner)),
        )?,
        None => properties::own(context, &*txn, id)?,
    }
    done()
}

pub(super) async fn rename(
    context: &mut StatementContext,
    from: &ast::Ident,
    to: &ast::Ident,
) -> Result<Outcome, SqlError> {
    let txn = transaction(context)?;
    let names = [fold(from), fold(to)];
    lock(context, &*txn, &names, Mode::Update).await?;
    let [from, to] = &names;
    let snapshot = context.catalog();
    let Some(id) = snapshot.schema(from) else {
        refuse_system(from)?;
        return Err(missing(from));
    };
    if is_system(to) || snapshot.schema(to).is_some() {
        return Err(duplicate(to));
    }
    check_new(to)?;
    let said = snapshot.comment(&Subject::schema(from)).map(str::to_owned);
    change(context, &*txn, to, Some(id))?;
    let (tables, mut sequences, views) = snapshot.relations_in(from);
    sequences.retain(|own| own.owner.is_none());
    // Views come first, because moving a sequence changes those that name it.
    for view in &views {
        move_view(context, &*txn, view, to).await?;
    }
    for table in &tables {
        move_table(context, &*txn, table, to).await?;
    }
    for sequence in &sequences {
        move_sequence(context, &*txn, sequence, to).await?;
    }

    change(context, &*txn, from, None)?;
    if let Some(said) = said {
        comment::set(context, &*txn, Subject::schema(to), Some(&said))?;
    }
    Ok(Outcome::Done { tag: "ALTER SCHEMA".to_owned() })
}

/// ALTER ... SET SCHEMA.
pub(super) async fn set(context: &mut StatementContext, how: &Move) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: how.tag().to_owned() });
    let txn = transaction(context)?;
    let (name, to) = (reference(&how.name)?, fold(&how.to));
    let (table, view, sequence) = {
        let scope = context.scope();
        let sequence = scope.sequence_named(name.schema(), name.table());
        let found = (scope.table_named(&name), scope.view_named(&name), sequence);
        if matches!(found, (None, None, None)) {
            let error = no_table(&scope, &name);
            if !(how.if_exists && is_missing(&error)) {
                return Err(error);
            }
            let message = format!("relation \"{}\" does not exist, skipping", name.table());
            context.notice(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
            return done();
        }
        found
    };
    let kind = if table.is_some() {
        "table"
    } else if view.is_some() {
        "view"
    } else {
        "sequence"
    };
    // ALTER TABLE takes all of them.
    if kind != how.kind && how.kind != "table" {
        let message = format!("\"{}\" is not a {}", name.table(), how.kind);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    if let Some(table) = &table {
        refuse_system_table(table)?;
    }
    lock(context, &*txn, std::slice::from_ref(&to), Mode::Shared).await?;
    if temporary_owner(&to).is_some() {
        return Err(SqlError::unsupported("cannot move objects into temporary schemas"));
    }
    if context.catalog().schema(&to).is_none() {
        refuse_system(&to)?;
        return Err(missing(&to));
    }
    if let Some(table) = &table {
        lock_rows(context, &*txn, [table.as_ref()]).await?;
        move_table(context, &*txn, table, &to).await?;
    } else if let Some(view) = &view {
        move_view(context, &*txn, view, &to).await?;
    } else if let Some(sequence) = &sequence {
        if let Some((owner, ..)) = sequence.owner {
            let owner = context.catalog().table_by_id(owner).map(|own| own.name.clone());
            let (name, owner) = (&sequence.name, owner.unwrap_or_default());
            let message = "cannot move an owned sequence into another schema";
            return Err(SqlError::unsupported(message)
                .detail(format!("Sequence \"{name}\" is linked to table \"{owner}\".")));
        }
        move_sequence(context, &*txn, sequence, &to).await?;
    }
    done()
}

/// Takes a name in a schema for something that was in another.
async fn take(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    schema: &str,
    name: &str,
) -> Result<(), SqlError> {
    if !lock_free_name(context, txn, schema, name).await? {
        let message = format!("relation \"{name}\" already exists in schema \"{schema}\"");
        return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
    }
    Ok(())
}

/// Moves a table with its indexes and sequences.
async fn move_table(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    table: &TableInfo,
    to: &str,
) -> Result<(), SqlError> {
    if table.schema == to {
        return Ok(());
    }
    let snapshot = context.catalog();
    let indexes: Vec<_> = snapshot.indexes_of(table.id).cloned().collect();
    let all = || std::iter::once(table).chain(indexes.iter().map(AsRef::as_ref));
    lock_rows(context, txn, all()).await?;
    for relation in all() {
        take(context, txn, to, &relation.name).await?;

        let old = context.catalog().relation_by_id(relation.id).cloned();
        let old = old.ok_or_else(|| SqlError::internal("the table is gone"))?;
        let new = TableInfo { schema: to.to_owned(), ..TableInfo::clone(&old) };
        change_table(context, txn, &old, new).await?;
    }
    for sequence in snapshot.owned_sequences(table.id) {
        move_sequence(context, txn, sequence, to).await?;
    }
    Ok(())
}

async fn move_sequence(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    sequence: &SequenceInfo,
    to: &str,
) -> Result<(), SqlError> {
    if sequence.schema == to {
        return Ok(());
    }
    take(context, txn, to, &sequence.name).await?;
    let new = SequenceInfo { schema: to.to_owned(), ..sequence.clone() };
    sequence::replace(context, txn, sequence, new)
}

async fn move_view(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    view: &Arc<ViewInfo>,
    to: &str,
) -> Result<(), SqlError> {
    if view.schema == to {
        return Ok(());
    }
    take(context, txn, to, &view.name).await?;
    view::lock_views(context, txn, std::slice::from_ref(view)).await?;
    let new = ViewInfo { schema: to.to_owned(), ..ViewInfo::clone(view) };
    view::enter(context, txn, Some(view), new)
}
