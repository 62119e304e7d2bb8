//! CREATE, ALTER, DROP and TRUNCATE.
//!
//! Changes of the catalog belong to the transaction in which they are made, as in PostgreSQL: its other
//! statements see them ([`CatalogChanges`]), nobody else does before the commit, and ROLLBACK takes them
//! back with everything else. The catalog is rows of the system tablet, read and written under locks like
//! all rows: two that create one name, or drop one table, wait for each other.
//!
//! # Which schema a statement was planned with
//!
//! Gateways go by copies of the catalog that may lag. What keeps them from acting on an old one is not a
//! lease on the copy, as in Spanner (OSDI 2012, section 4.2.3, changes the schema at a timestamp in the
//! future) or F1, but the tablets: whatever reads or writes names the tables that it was planned with, and
//! their versions, and a tablet refuses versions older than it knows. A transaction that drops a table
//! locks all of the table's rows, and its tablets take part in the commit: at its timestamp each of them
//! learns that the table is over. So between a statement and a change of a table that it uses there is an
//! order, the same in all tablets; who comes later and doesn't know is refused, reads the catalog again as
//! of then, and goes on. Nothing rests on clocks here, no gateway has to be waited for, and a system tablet
//! that can't be reached keeps nobody from reading and writing.
//!
//! It takes care where a change adds a name: who doesn't find one reads the catalog again. And a change
//! that gives another meaning to statements about *other* tables must raise the versions of these.
//!
//! # New tables
//!
//! A table may be filled by the transaction that creates it, so its first tablet is there before the
//! commit, planned in the directory ([`Tablets::plan_tablet`]); what nobody commits goes away.
//!
//! # Interleaved tables
//!
//! Source: Spanner (OSDI 2012), section 2.3. A table that is interleaved in another has no tablet
//! of its own; its rows lie in its root's tablets, each below its parent's row. Creating it is a
//! matter of the catalog alone, and two things must hold all the same: no row is ever without the
//! row above it, although gateways go by catalogs of different ages, and no table is ever without
//! its parent.
//!
//! The second is a matter of locks. CREATE locks the row of every table above and writes it back with the
//! next version; DROP locks the rows of the tables that it drops, and has looked for tables below them in a
//! catalog with those versions.
//!
//! For the first, let C be interleaved in P (and P perhaps in others). Every statement that adds a
//! row to C names C and all tables above it in its request, with their versions, and has read P's row under
//! a lock; every statement that takes a row of P away names P, and has read what lies below under a lock,
//! in all tables below P that its catalog knows. Let a row c be added below p, and p be deleted.
//!
//! - If p is deleted first, who adds c finds no p.
//! - If c is added first and the deletion's catalog knows C, it finds c.
//! - If c is added first and the deletion's catalog doesn't know C, that catalog is older than C's
//!   creation, and has P with a version below the one that the creation gave it. The request that
//!   added c named that version or a greater one, and a tablet refuses older versions than it has
//!   seen (see `txn`'s tablets): the deletion is refused, reads its catalog again, and then knows C.
//!
//! So creating an interleaved table asks nothing of the tablets. A tablet that splits must give its halves
//! what it knows of versions, and one that merges must keep the greater of both.
//!
//! # Caveats
//!
//! * Changing a table waits until nobody uses its rows, and for that moment keeps all others out of them.
//! * The rows of a dropped table that was interleaved stay where they are, and nothing sees them.
//! * TRUNCATE deletes row by row: it is as slow as DELETE, and as large.
//! * ALTER TABLE ... SET and RESET change where a table is, not what it is: they are no part of a
//!   transaction.

mod alter;
mod analyze;
pub(crate) mod builds;
mod checks;
mod columns;
mod comment;
mod constraints;
mod create;
mod create_as;
mod dependents;
mod drop;
mod fill;
mod index;
mod options;
mod placing;
mod procedure;
mod references;
mod schema;
mod sequence;
mod sources;
mod truncate;
mod view;

pub(crate) use options::{ON_DELETE as INTERLEAVE_ON_DELETE, PARENT as INTERLEAVE_IN_PARENT};

pub(crate) use placing::place_table;

use std::sync::Arc;

use datafusion::common::TableReference;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_truetime::Timestamp;
use meridian_txn::{Mode, TxnError, new_table, table_range};

use crate::catalog::{TableInfo, store};
use crate::error::{SqlError, SqlState};
use crate::plan::definition::Definition;
use crate::plan::errors::{sql_error, txn_error};
use crate::plan::planner::Scope;
use crate::session::{Again, Notice, Outcome, Session};
use crate::tablets::Transaction;

/// How often a change is looked at again because this gateway's catalog had lagged.
const ATTEMPTS: u32 = 20;
/// Names are cut to this length by PostgreSQL, in bytes; here longer ones are refused.
const MAX_NAME: usize = 63;

/// What is done in one transaction.
enum Task<'a> {
    Statement(&'a ast::Statement),
    Definition(&'a Definition),
    /// Enters an index into the catalog, whose id is told.
    Begin(&'a ast::CreateIndex, &'a mut Option<u64>),
    /// All rows have their entries in that index.
    Finish(u64),
    /// That index can't be made.
    GiveUp(u64),
}

/// Runs a statement that changes the catalog, or takes all rows of tables away: in the session's
/// transaction; or, `alone`, in one of its own, as often as it takes.
pub(crate) async fn run(
    session: &mut Session,
    statement: &ast::Statement,
    alone: bool,
) -> Result<Outcome, SqlError> {
    match statement {
        ast::Statement::CreateIndex(create) if alone => {
            index::create_beside_others(session, create).await
        }
        _ if alone => run_alone(session, &mut Task::Statement(statement)).await,
        _ => attempt(session, &mut Task::Statement(statement)).await,
    }
}

/// The statement that was making an index was ended from outside: the index goes away.
pub(crate) async fn give_up(session: &mut Session, index: u64) -> Result<(), SqlError> {
    run_alone(session, &mut Task::GiveUp(index)).await.map(drop)
}

/// The same for a definition that sqlparser doesn't know.
pub(crate) async fn define(
    session: &mut Session,
    definition: &Definition,
    alone: bool,
) -> Result<Outcome, SqlError> {
    let mut task = Task::Definition(definition);
    if alone { run_alone(session, &mut task).await } else { attempt(session, &mut task).await }
}

/// Runs a task in a transaction of its own.
async fn run_alone(session: &mut Session, task: &mut Task<'_>) -> Result<Outcome, SqlError> {
    let mut again = Again::new(&*session.engine().tablets);
    loop {
        let done = match attempt(session, task).await {
            Ok(outcome) => session.finish().await.map(|()| outcome),
            Err(error) => Err(error),
        };
        match done {
            Err(error) if error.sqlstate == SqlState::SERIALIZATION_FAILURE => {
                session.fail(&error);
                session.take_notices();
                if !again.pause().await {
                    return Err(error);
                }
            }
            // Something may follow that has to be done.
            Err(error) => {
                session.fail(&error);
                return Err(error);
            }
            done => return done,
        }
    }
}

async fn attempt(session: &mut Session, task: &mut Task<'_>) -> Result<Outcome, SqlError> {
    session.open_series();
    session.use_block().await?;
    let statement = match task {
        Task::Statement(statement) => *statement,
        Task::Definition(Definition::AlterView { name, if_exists, change }) => {
            return view::alter_view(session, (name, *if_exists), change, "ALTER VIEW").await;
        }
        Task::Definition(Definition::TableAs(new)) => {
            return create_as::create_table_as(session, new).await;
        }
        Task::Definition(Definition::CreateSchema(new)) => {
            return schema::create(session, new).await;
        }
        Task::Definition(Definition::RenameSchema(from, to)) => {
            return schema::rename(session, from, to).await;
        }
        Task::Definition(Definition::GiveSchema(name, to)) => {
            return schema::give(session, name, to).await;
        }
        Task::Definition(Definition::SetSchema(how)) => return schema::set(session, how).await,
        Task::Definition(Definition::CreateProcedure(new)) => {
            return procedure::create(session, new).await;
        }
        Task::Definition(Definition::DropProcedures { names, if_exists }) => {
            return procedure::drop(session, names, *if_exists).await;
        }
        Task::Definition(Definition::Comment(on, text)) => {
            return comment::comment(session, on, text.as_deref()).await;
        }
        Task::Definition(Definition::Tend { vacuums, analyzes, tables }) => {
            if *analyzes {
                analyze::analyze(session, tables).await?;
            } else {
                analyze::tables(session, tables).await?;
            }
            let tag = if *vacuums { "VACUUM" } else { "ANALYZE" };
            return Ok(Outcome::Done { tag: tag.to_owned() });
        }
        Task::Begin(create, made) => return index::create_index(session, create, Some(made)).await,
        Task::Finish(index) => return index::finish(session, *index).await,
        Task::GiveUp(index) => return index::give_up(session, *index).await,
    };
    match statement {
        ast::Statement::CreateTable(create) => create::create_table(session, create).await,
        ast::Statement::CreateView(create) => view::create_view(session, create).await,
        ast::Statement::CreateIndex(create) => index::create_index(session, create, None).await,
        ast::Statement::AlterTable(alter) => alter::alter_table(session, alter).await,
        ast::Statement::CreateSequence { .. } => {
            sequence::create_sequence(session, statement).await
        }
        ast::Statement::Drop { .. } => drop::drop(session, statement).await,
        ast::Statement::Truncate(truncate) => truncate::truncate(session, truncate).await,
        _ => Err(SqlError::internal("no change of tables")),
    }
}

/// The transaction that a change belongs to.
fn transaction(session: &Session) -> Result<Arc<dyn Transaction>, SqlError> {
    session.block_txn().cloned().ok_or_else(|| SqlError::internal("a change in no transaction"))
}

/// An id that no relation and no schema has had.
async fn new_id(session: &Session) -> Result<u64, SqlError> {
    let id = session.engine().tablets.new_tablet_id().await;
    Ok(new_table(id.map_err(|error| txn_error(&error))?))
}

fn check_name(name: &str) -> Result<(), SqlError> {
    if name.len() > MAX_NAME {
        let message = format!("identifier \"{name}\" is longer than {MAX_NAME} bytes");
        return Err(SqlError::new(SqlState::NAME_TOO_LONG, message));
    }
    Ok(())
}

/// The name that PostgreSQL gives to what has none: `t_a_key`, with a number behind it where that is taken. What
/// would be too long is cut, the longer part first (`makeObjectName`).
fn choose_name(
    (table, column): (&str, &str),
    kind: &str,
    is_taken: impl Fn(&str) -> bool,
) -> String {
    let mut number = 0_u32;
    loop {
        let end = if number == 0 { kind.to_owned() } else { format!("{kind}{number}") };
        let (mut table, mut column) = (table.to_owned(), column.to_owned());
        while table.len() + column.len() + end.len() + 2 > MAX_NAME {
            let longer = if table.len() > column.len() { &mut table } else { &mut column };
            longer.pop();
        }
        let parts = [table, column, end];
        let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        let name = parts.join("_");
        if !is_taken(&name) {
            return name;
        }
        number += 1;
    }
}

/// `42501` for one of the catalog's own tables.
fn refuse_system(table: &TableInfo) -> Result<(), SqlError> {
    if !table.is_system() {
        return Ok(());
    }
    let message = format!("permission denied: \"{}\" is a system catalog", table.name);
    Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
}

/// What a name stands for that is no table's.
fn no_table(scope: &Scope, name: &TableReference) -> SqlError {
    if let Some(schema) = name.schema().filter(|schema| !scope.relations.has_schema(schema)) {
        return schema::missing(schema);
    }
    match scope.resolve(name) {
        Err(error) => error,
        Ok(_) => {
            let message = format!("\"{}\" is not a table", name.table());
            SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
        }
    }
}

/// Whether an error only says that there is no such thing, which IF EXISTS allows.
fn is_missing(error: &SqlError) -> bool {
    [SqlState::UNDEFINED_TABLE, SqlState::INVALID_SCHEMA_NAME].contains(&error.sqlstate)
}

/// The table that an ALTER TABLE is about; none, and a notice, if it says that there needn't be one.
fn altered(
    session: &mut Session,
    alter: &ast::AlterTable,
) -> Result<Option<Arc<TableInfo>>, SqlError> {
    let name = reference(&alter.name)?;
    let scope = session.scope();
    let Some(table) = scope.table_named(&name) else {
        let error = no_table(&scope, &name);
        if !(alter.if_exists && is_missing(&error)) {
            return Err(error);
        }
        let message = format!("relation \"{}\" does not exist, skipping", name.table());
        session.notice(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
        return Ok(None);
    };
    refuse_system(&table)?;
    Ok(Some(table))
}

fn reference(name: &ast::ObjectName) -> Result<TableReference, SqlError> {
    object_name_to_table_reference(name.clone(), true).map_err(|e| sql_error(&e))
}

/// Locks the rows of tables in the catalog, so that nobody else changes them; whether they are as this
/// gateway knows them. If they aren't, it knows them now.
async fn lock_rows<'t>(
    session: &Session,
    txn: &dyn Transaction,
    tables: impl IntoIterator<Item = &'t TableInfo>,
) -> Result<bool, SqlError> {
    let mut keys = Vec::new();
    let mut versions = Vec::new();
    for table in tables {
        keys.push(store::table_row_key(table)?);
        versions.push(session.catalog_changes().version_of(table));
    }
    let rows = txn.get(keys, Mode::Update, session.lock_wait()).await;
    for (row, version) in rows.map_err(|error| txn_error(&error))?.into_iter().zip(versions) {
        let same = match row {
            Some(row) => store::stored_version(&row.key, &row.value)? == version,
            None => false,
        };
        if !same {
            session.refresh(txn.seen()).await?;
            return Ok(false);
        }
    }
    Ok(true)
}

/// Gives a table, whose row in the catalog the transaction has locked, another description. From the commit on
/// nobody reads or writes its rows who knows it as it was before.
async fn change_table(
    session: &mut Session,
    txn: &dyn Transaction,
    old: &TableInfo,
    new: TableInfo,
) -> Result<(), SqlError> {
    if !session.catalog_changes().has_created(old.id) {
        let locked = txn.lock(&table_range(old.root), session.lock_wait()).await;
        locked.map_err(|error| txn_error(&error))?;
    }
    let version = session.catalog_changes().version_of(old) + 1;
    let rows = store::rows(&TableInfo { version, ..new.clone() })?;
    for (key, _) in store::rows(old)? {
        if !rows.iter().any(|(kept, _)| *kept == key) {
            txn.delete(key);
        }
    }
    for (key, row) in rows {
        txn.put(key, row);
    }
    // Who reads nothing but an index names nothing but the index.
    comment::follow(session, txn, &new)?;
    let seen = old.index.is_none() && (new.name != old.name || new.columns != old.columns);
    session.change_catalog(|changes| changes.alter(new, version));
    if seen { change_indexes(session, txn, old.id).await } else { Ok(()) }
}

/// From the commit on nobody reads the indexes of a table who knows them as they were before.
async fn change_indexes(
    session: &mut Session,
    txn: &dyn Transaction,
    table: u64,
) -> Result<(), SqlError> {
    let indexes: Vec<_> = session.catalog().indexes_of(table).cloned().collect();
    if !lock_rows(session, txn, indexes.iter().map(AsRef::as_ref)).await? {
        return Err(never_the_same());
    }
    for index in indexes {
        Box::pin(change_table(session, txn, &index, TableInfo::clone(&index))).await?;
    }
    Ok(())
}

/// From the commit on nobody reads or writes these tables by a plan that was made before. Their rows in the
/// catalog are locked.
async fn retire_plans(
    session: &mut Session,
    txn: &dyn Transaction,
    tables: &[Arc<TableInfo>],
) -> Result<(), SqlError> {
    for table in tables.iter().filter(|table| !table.is_system()) {
        change_table(session, txn, table, TableInfo::clone(table)).await?;
        change_indexes(session, txn, table.id).await?;
    }
    Ok(())
}

/// Whoever changes this table from the commit on has to know a catalog of then. Its row there is locked.
fn raise(session: &mut Session, txn: &dyn Transaction, table: &TableInfo) -> Result<(), SqlError> {
    let version = session.catalog_changes().version_of(table) + 1;
    let (key, row) = store::with_version(table, version)?;
    txn.put(key, row);
    session.change_catalog(|changes| changes.raise(table, version));
    Ok(())
}

/// It changes and changes again.
fn never_the_same() -> SqlError {
    txn_error(&TxnError::Conflict)
}

/// Reads the catalog again, unless the transaction has done so.
async fn refresh(session: &Session, fresh: &mut bool) -> Result<(), SqlError> {
    if !std::mem::replace(fresh, true) {
        session.refresh(Timestamp::MIN).await?;
    }
    Ok(())
}
