//! CREATE and ALTER SCHEMA, ALTER ... SET SCHEMA, and the schemas that new relations go to.
//!
//! A schema is little more than a row of the catalog that says that there is one. Who creates a relation there
//! locks the row as a reader, who drops or renames the schema as a writer; so that one then knows all that is in
//! it. Relations carry the name of their schema: who renames it changes them all.
//!
//! # Names that hide others
//!
//! A name without a schema stands for the first relation that the search path leads to. So a new one may take the
//! place of another, in statements that only name the other, and whose gateway hasn't heard of it. Where the
//! other is in `public`, which stands behind all others in most search paths, whoever makes the new one has the
//! other's tablets refuse old plans ([`hide`]). There may be any number of other schemas with a relation of that
//! name; a statement that finds one there, behind the first schema of its path, reads the catalog again
//! ([`Scope::may_be_hidden`](crate::plan::planner::Scope::may_be_hidden)).
//!
//! # Caveats
//!
//! * A sequence that hides another does so for each gateway once that has read the catalog again.
//! * Everything belongs to one role, whatever AUTHORIZATION says.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_truetime::Timestamp;
use meridian_txn::Mode;

use super::{
    ATTEMPTS, change_table, check_name, comment, is_missing, lock_rows, never_the_same, new_id,
    no_table, reference, refuse_system as refuse_system_table, retire_plans, sequence, transaction,
    view,
};
use crate::catalog::bootstrap::SCHEMA;
use crate::catalog::{
    PUBLIC, SequenceInfo, Subject, TableInfo, ViewInfo, schema_row, schema_row_key, store,
    stored_schema,
};
use crate::error::{SqlError, SqlState};
use crate::plan::definition::{Move, NewSchema};
use crate::plan::errors::txn_error;
use crate::plan::names::fold;
use crate::session::{Notice, Outcome, Session};
use crate::tablets::Transaction;

fn is_system(schema: &str) -> bool {
    [SCHEMA, "pg_catalog", "information_schema"].contains(&schema)
}

/// `42501` for a schema in which users create nothing.
pub(super) fn refuse_system(schema: &str) -> Result<(), SqlError> {
    if !is_system(schema) {
        return Ok(());
    }
    let message = format!("permission denied for schema {schema}");
    Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
        .detail("The schema belongs to the database itself."))
}

/// `3F000`
pub(super) fn missing(schema: &str) -> SqlError {
    let message = format!("schema \"{schema}\" does not exist");
    SqlError::new(SqlState::INVALID_SCHEMA_NAME, message)
}

/// Locks the rows of schemas, whether they exist or not; whether that is as this gateway knows it. If it isn't, it
/// knows it now.
pub(super) async fn lock(
    session: &Session,
    txn: &dyn Transaction,
    names: &[String],
    mode: Mode,
) -> Result<bool, SqlError> {
    if names.is_empty() {
        return Ok(true);
    }
    let keys = names.iter().map(|name| schema_row_key(name)).collect::<Result<Vec<_>, _>>()?;
    let rows = txn.get(keys, mode, session.lock_wait()).await.map_err(|e| txn_error(&e))?;
    let snapshot = session.catalog();
    for (name, row) in names.iter().zip(rows) {
        if stored_schema(name, row.as_ref())? != snapshot.schema(name) {
            session.refresh(txn.seen()).await?;
            return Ok(false);
        }
    }
    Ok(true)
}

/// Has a name stand for a schema from the commit on, or for none.
pub(super) fn change(
    session: &mut Session,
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
        comment::set(session, txn, Subject::schema(name), None)?;
    }
    session.change_catalog(|changes| changes.change_schema(name, id));
    Ok(())
}

/// The schema and name of a relation that is to be created. Until the transaction ends, nobody drops the schema.
pub(super) async fn new_name(
    session: &mut Session,
    txn: &dyn Transaction,
    name: &ast::ObjectName,
) -> Result<(String, String), SqlError> {
    let name = reference(name)?;
    check_name(name.table())?;
    for _ in 0..ATTEMPTS {
        let (place, mut asked) = {
            let scope = session.scope();
            match name.schema() {
                Some(schema) => (Some(schema.to_owned()), vec![schema.to_owned()]),
                None => {
                    let path = &scope.search_path;
                    let place = path.iter().position(|own| scope.relations.has_schema(own));
                    let asked = path.iter().take(place.map_or(path.len(), |place| place + 1));
                    (place.map(|place| path[place].clone()), asked.cloned().collect())
                }
            }
        };
        asked.retain(|schema| !is_system(schema));
        if !lock(session, txn, &asked, Mode::Shared).await? {
            continue;
        }
        let Some(schema) = place else {
            let message = "no schema has been selected to create in";
            return Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, message));
        };
        refuse_system(&schema)?;
        if session.catalog().schema(&schema).is_none() {
            return Err(missing(&schema));
        }
        hide(session, txn, &schema, name.table()).await?;
        return Ok((schema, name.table().to_owned()));
    }
    Err(never_the_same())
}

/// A relation gets that name: from the commit on nobody goes by a plan in which the name alone stands for one in
/// `public`.
pub(super) async fn hide(
    session: &mut Session,
    txn: &dyn Transaction,
    schema: &str,
    name: &str,
) -> Result<(), SqlError> {
    if schema == PUBLIC || session.catalog().is_taken(schema, name) {
        return Ok(());
    }
    let key = store::name_row_key(PUBLIC, name)?;
    let there = txn.get(vec![key], Mode::Shared, session.lock_wait()).await;
    let there = there.map_err(|error| txn_error(&error))?.into_iter().flatten().next().is_some();
    if there != session.catalog().is_taken(PUBLIC, name) {
        session.refresh(txn.seen()).await?;
    }
    let snapshot = session.catalog();
    let tables = match (snapshot.table(PUBLIC, name), snapshot.view(PUBLIC, name)) {
        (Some(table), _) => vec![Arc::clone(table)],
        (_, Some(view)) => view::tables_of(session, std::slice::from_ref(view), &[]),
        _ => return Ok(()),
    };
    if !lock_rows(session, txn, tables.iter().map(AsRef::as_ref)).await? {
        return Err(never_the_same());
    }
    retire_plans(session, txn, &tables).await
}

/// The role that a statement names.
fn role(session: &Session, name: &ast::Ident) -> Result<String, SqlError> {
    let (role, user) = (fold(name), session.user());
    let own = ["current_user", "session_user", "current_role"];
    if name.quote_style.is_none() && own.contains(&role.as_str()) {
        return Ok(user.to_owned());
    }
    if role == user || role == crate::pg_catalog::OWNER_NAME {
        return Ok(role);
    }
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{role}\" does not exist")))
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

pub(super) async fn create(session: &mut Session, new: &NewSchema) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: "CREATE SCHEMA".to_owned() });
    let txn = transaction(session)?;
    let owner = new.owner.as_ref().map(|owner| role(session, owner)).transpose()?;
    let name = new.name.as_ref().map(fold).or(owner).unwrap_or_default();
    check_new(&name)?;
    for _ in 0..ATTEMPTS {
        if !lock(session, &*txn, std::slice::from_ref(&name), Mode::Update).await? {
            continue;
        }
        if is_system(&name) || session.catalog().schema(&name).is_some() {
            let error = duplicate(&name);
            if !new.if_not_exists {
                return Err(error);
            }
            let message = format!("{}, skipping", error.message);
            session.notice(Notice::new(SqlState::DUPLICATE_SCHEMA, message));
            return done();
        }
        let id = new_id(session).await?;
        change(session, &*txn, &name, Some(id))?;
        return done();
    }
    Err(never_the_same())
}

/// ALTER SCHEMA ... OWNER TO, which changes nothing.
pub(super) async fn give(
    session: &mut Session,
    name: &ast::Ident,
    to: &ast::Ident,
) -> Result<Outcome, SqlError> {
    session.refresh(Timestamp::MIN).await?;
    let name = fold(name);
    if session.catalog().schema(&name).is_none() {
        refuse_system(&name)?;
        return Err(missing(&name));
    }
    role(session, to)?;
    Ok(Outcome::Done { tag: "ALTER SCHEMA".to_owned() })
}

pub(super) async fn rename(
    session: &mut Session,
    from: &ast::Ident,
    to: &ast::Ident,
) -> Result<Outcome, SqlError> {
    let txn = transaction(session)?;
    let names = [fold(from), fold(to)];
    for _ in 0..ATTEMPTS {
        if !lock(session, &*txn, &names, Mode::Update).await? {
            continue;
        }
        // Now nobody adds anything.
        session.refresh(txn.seen()).await?;
        let [from, to] = &names;
        let snapshot = session.catalog();
        let Some(id) = snapshot.schema(from) else {
            refuse_system(from)?;
            return Err(missing(from));
        };
        if is_system(to) || snapshot.schema(to).is_some() {
            return Err(duplicate(to));
        }
        check_new(to)?;
        let said = snapshot.comment(&Subject::schema(from)).map(str::to_owned);
        change(session, &*txn, to, Some(id))?;
        let tables = snapshot.tables.iter().filter(|table| table.schema == *from);
        let sequences = snapshot.sequences.iter();
        let sequences = sequences.filter(|own| own.schema == *from && own.owner.is_none());
        let views = snapshot.views.iter().filter(|view| view.schema == *from);
        for table in tables {
            move_table(session, &*txn, table, to).await?;
        }
        for sequence in sequences {
            move_sequence(session, &*txn, sequence, to).await?;
        }
        for view in views {
            move_view(session, &*txn, view, to).await?;
        }
        change(session, &*txn, from, None)?;
        if let Some(said) = said {
            comment::set(session, &*txn, Subject::schema(to), Some(&said))?;
        }
        return Ok(Outcome::Done { tag: "ALTER SCHEMA".to_owned() });
    }
    Err(never_the_same())
}

/// ALTER ... SET SCHEMA.
pub(super) async fn set(session: &mut Session, how: &Move) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: how.tag().to_owned() });
    let txn = transaction(session)?;
    let (name, to) = (reference(&how.name)?, fold(&how.to));
    session.refresh(Timestamp::MIN).await?;
    for _ in 0..ATTEMPTS {
        let (table, view, sequence) = {
            let scope = session.scope();
            let sequence = scope.sequence_named(name.schema(), name.table());
            let found = (scope.table_named(&name), scope.view_named(&name), sequence);
            if matches!(found, (None, None, None)) {
                let error = no_table(&scope, &name);
                if !(how.if_exists && is_missing(&error)) {
                    return Err(error);
                }
                let message = format!("relation \"{}\" does not exist, skipping", name.table());
                session.notice(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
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
        if !lock(session, &*txn, std::slice::from_ref(&to), Mode::Shared).await? {
            continue;
        }
        if session.catalog().schema(&to).is_none() {
            refuse_system(&to)?;
            return Err(missing(&to));
        }
        if let Some(table) = &table {
            if !lock_rows(session, &*txn, [table.as_ref()]).await? {
                continue;
            }
            move_table(session, &*txn, table, &to).await?;
        } else if let Some(view) = &view {
            move_view(session, &*txn, view, &to).await?;
        } else if let Some(sequence) = &sequence {
            if let Some((owner, ..)) = sequence.owner {
                let owner = session.catalog().table_by_id(owner).map(|own| own.name.clone());
                let (name, owner) = (&sequence.name, owner.unwrap_or_default());
                let message = "cannot move an owned sequence into another schema";
                return Err(SqlError::unsupported(message)
                    .detail(format!("Sequence \"{name}\" is linked to table \"{owner}\".")));
            }
            move_sequence(session, &*txn, sequence, &to).await?;
        }
        return done();
    }
    Err(never_the_same())
}

/// Takes a name in a schema for something that was in another.
async fn take(
    session: &mut Session,
    txn: &dyn Transaction,
    schema: &str,
    name: &str,
) -> Result<(), SqlError> {
    let key = store::name_row_key(schema, name)?;
    let there = txn.get(vec![key], Mode::Update, session.lock_wait()).await;
    if there.map_err(|error| txn_error(&error))?.into_iter().flatten().next().is_some() {
        let message = format!("relation \"{name}\" already exists in schema \"{schema}\"");
        return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
    }
    hide(session, txn, schema, name).await
}

/// Moves a table with its indexes and sequences.
async fn move_table(
    session: &mut Session,
    txn: &dyn Transaction,
    table: &TableInfo,
    to: &str,
) -> Result<(), SqlError> {
    if table.schema == to {
        return Ok(());
    }
    let snapshot = session.catalog();
    let indexes: Vec<_> = snapshot.indexes_of(table.id).cloned().collect();
    let all = || std::iter::once(table).chain(indexes.iter().map(AsRef::as_ref));
    if !lock_rows(session, txn, all()).await? {
        return Err(never_the_same());
    }
    for relation in all() {
        take(session, txn, to, &relation.name).await?;
        // Its plans may have been retired meanwhile.
        let old = session.catalog().relation_by_id(relation.id).cloned();
        let old = old.ok_or_else(|| SqlError::internal("the table is gone"))?;
        let new = TableInfo { schema: to.to_owned(), ..TableInfo::clone(&old) };
        change_table(session, txn, &old, new).await?;
    }
    for sequence in snapshot.owned_sequences(table.id) {
        move_sequence(session, txn, sequence, to).await?;
    }
    Ok(())
}

async fn move_sequence(
    session: &mut Session,
    txn: &dyn Transaction,
    sequence: &SequenceInfo,
    to: &str,
) -> Result<(), SqlError> {
    if sequence.schema == to {
        return Ok(());
    }
    take(session, txn, to, &sequence.name).await?;
    let new = SequenceInfo { schema: to.to_owned(), ..sequence.clone() };
    sequence::replace(session, txn, sequence, new)
}

async fn move_view(
    session: &mut Session,
    txn: &dyn Transaction,
    view: &Arc<ViewInfo>,
    to: &str,
) -> Result<(), SqlError> {
    if view.schema == to {
        return Ok(());
    }
    take(session, txn, to, &view.name).await?;
    let views = std::slice::from_ref(view);
    let tables = view::tables_of(session, views, &[]);
    if !(lock_rows(session, txn, tables.iter().map(AsRef::as_ref)).await?
        && view::lock_views(session, txn, views).await?)
    {
        return Err(never_the_same());
    }
    retire_plans(session, txn, &tables).await?;
    let new = ViewInfo { schema: to.to_owned(), ..ViewInfo::clone(view) };
    view::enter(session, txn, Some(view), new)
}
