//! DDL: CREATE, ALTER, DROP and TRUNCATE.
//!
//! Schema changes are transactional, as in PostgreSQL. Later statements of the transaction see
//! them, other transactions see them after the commit, and ROLLBACK undoes them. The catalog is
//! rows of the system tablet, read and written under locks like all rows, so two transactions that
//! create the same name or drop the same table wait for each other.
//!
//! A statement only looks things up and stores its result. It does not ask whether its catalog is
//! current, or which other statements its change affects: the commit validates the lookups, and
//! [`raise_fences`] follows from the difference that the transaction has made.
//! `docs/internals/schema-changes.md` has the protocol.
//!
//! # New tables
//!
//! A transaction may fill the table that it creates, so the first tablet exists before the commit
//! ([`plan_tablet`](crate::tablets::Tablets::plan_tablet)). It is removed if the transaction does
//! not commit.
//!
//! # Interleaved tables
//!
//! Source: Spanner (OSDI 2012), section 2.3. An interleaved table has no tablets of its own. Its
//! rows are stored in its root's tablets, each after its parent row. Its existence is part of its
//! parent's definition, so creating it raises the parent's fence, and no later deletion of a parent row
//! can overlook the children.
//!
//! # Caveats
//!
//! * Changing a table waits for the transactions that use its rows, and briefly blocks new ones.
//! * The rows of a dropped interleaved table stay in storage, invisible.
//! * TRUNCATE deletes row by row, so it is as slow and as large as DELETE.
//! * ALTER TABLE ... SET and RESET change placement only, and are not transactional.

mod access;
mod alter;
mod alter_sequence;
mod analyze;
pub(crate) mod auto_analyze;
mod backfill;
pub(crate) mod backfill_recovery;
mod checks;
mod column_type;
mod columns;
mod comment;
mod constraints;
mod create;
mod create_as;
mod database;
mod dependency_search;
mod dependents;
mod domain;
mod drop;
mod drop_routines;
mod extension;
mod foreign_keys;
mod function;
mod index;
mod layout;
mod like;
mod locks;
mod new_index;
mod objects;
mod options;
mod placement;
mod privileges;
mod procedure;
mod properties;
mod rebuild;
mod rename;
mod roles;
mod schema;
mod sequence;
mod sources;
mod stored_text;
mod table_locks;
pub(crate) mod temporary;
mod transaction_statements;
mod trigger;
mod truncate;
mod user_types;
mod view;
mod view_dependencies;

pub(crate) use placement::place_table;

use std::sync::Arc;

use datafusion::common::TableReference;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use meridian_sql_catalog::{TableInfo, Verifier, store};
use meridian_sql_parser::Kind;
use meridian_sql_parser::statement::command::Command;
use meridian_sql_parser::statement::definition::Definition;
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::{Mode, TableMode, new_table};

use self::locks::{lock_expected, lock_free_name, lock_rows, lock_values};
use crate::context::StatementContext;
use crate::error_mapping::{depends_on_rows, sql_error, txn_error};
use crate::outcome::Outcome;
use crate::plan::Scope;
use crate::tablets::Transaction;
use crate::tablets::backoff::Backoff;
use crate::tablets::catalog_keys::in_database;

/// Names are cut to this length by PostgreSQL, in bytes; here longer ones are refused.
const MAX_NAME: usize = 63;

/// What is done in one transaction.
enum Task<'a> {
    Statement(&'a ast::Statement),
    Definition(&'a Definition),
    Command(&'a Command),
    /// LOCK TABLE, with NOWAIT or without.
    Lock(&'a [ast::ObjectName], TableMode, bool),
    /// The steps of one ALTER TABLE.
    Steps(&'a [Kind]),
    /// Enters an index into the catalog, whose id is told.
    Begin(&'a ast::CreateIndex, &'a mut Option<u64>),
    /// All rows have their entries in that index.
    Finish(u64),
    /// That index can't be made.
    GiveUp(u64),
    /// Removes the database that the context is in.
    DropDatabase,
    /// Creates the first administrator, with this name and password.
    Administrator(Option<&'a str>, &'a Verifier),
}

impl Task<'_> {
    /// Whether it is likely to change the catalog version. A wrong answer only costs time.
    fn changes_shared_catalog(&self) -> bool {
        match self {
            Self::Statement(statement) => !temporary::is_created_by(statement),
            Self::Definition(Definition::TableAs(new)) => {
                !temporary::is_meant(&new.table.name, new.table.temporary)
            }
            Self::Lock(..)
            | Self::Definition(
                Definition::SetConstraints { .. } | Definition::Maintenance { .. },
            ) => false,
            _ => true,
        }
    }
}

/// Runs a statement that changes the catalog, or takes all rows of tables away: in the session's
/// transaction; or, `alone`, in one of its own, as often as it takes.
pub(crate) async fn run(
    context: &mut StatementContext,
    statement: &ast::Statement,
    alone: bool,
) -> Result<Outcome, SqlError> {
    match statement {
        ast::Statement::CreateIndex(create) if alone => {
            index::create_beside_others(context, create).await
        }
        _ if alone => run_alone(context, &mut Task::Statement(statement)).await,
        _ => attempt(context, &mut Task::Statement(statement)).await,
    }
}

/// What errors call a statement that [`run`] takes.
pub(crate) fn tag(statement: &ast::Statement) -> String {
    match statement {
        ast::Statement::Drop { object_type, .. } => return format!("DROP {object_type}"),
        ast::Statement::CreateTable(_) => "CREATE TABLE",
        ast::Statement::CreateView(_) => "CREATE VIEW",
        ast::Statement::CreateIndex(_) => "CREATE INDEX",
        ast::Statement::CreateSequence { .. } => "CREATE SEQUENCE",
        ast::Statement::Truncate(_) => "TRUNCATE TABLE",
        _ => "ALTER TABLE",
    }
    .to_owned()
}

/// The statement that was making an index was ended from outside: the index goes away.
pub(crate) async fn give_up(context: &mut StatementContext, index: u64) -> Result<(), SqlError> {
    run_alone(context, &mut Task::GiveUp(index)).await.map(drop)
}

/// Gives the cluster an administrator, once for each verifier.
pub(crate) async fn set_administrator(
    context: &mut StatementContext,
    name: Option<&str>,
    password: &Verifier,
) -> Result<(), SqlError> {
    run_alone(context, &mut Task::Administrator(name, password)).await.map(drop)
}

/// The same for a definition that sqlparser doesn't know.
pub(crate) async fn define(
    context: &mut StatementContext,
    definition: &Definition,
    lock_mode: Option<usize>,
    alone: bool,
) -> Result<Outcome, SqlError> {
    let mut task = match (definition, lock_mode) {
        (Definition::Lock { tables, nowait, .. }, Some(mode)) => {
            Task::Lock(tables, TableMode::ALL[mode], *nowait)
        }
        _ => Task::Definition(definition),
    };
    if alone { run_alone(context, &mut task).await } else { attempt(context, &mut task).await }
}

/// The same for a command.
pub(crate) async fn run_command(
    context: &mut StatementContext,
    command: &Command,
    alone: bool,
) -> Result<Outcome, SqlError> {
    let mut task = Task::Command(command);
    if alone { run_alone(context, &mut task).await } else { attempt(context, &mut task).await }
}

/// The same for a statement that has several steps.
pub(crate) async fn run_steps(
    context: &mut StatementContext,
    steps: &[Kind],
    alone: bool,
) -> Result<Outcome, SqlError> {
    let mut task = Task::Steps(steps);
    if alone { run_alone(context, &mut task).await } else { attempt(context, &mut task).await }
}

async fn dispatch_steps(
    context: &mut StatementContext,
    steps: &[Kind],
) -> Result<Outcome, SqlError> {
    let mut outcome = Outcome::Empty;
    for step in steps {
        let mut task = match step {
            Kind::Sql(statement) => Task::Statement(statement),
            Kind::Definition(definition) => Task::Definition(definition),
            _ => return Err(SqlError::internal("a step is no schema change")),
        };
        outcome = Box::pin(dispatch(context, &mut task)).await?;
    }
    Ok(outcome)
}

/// Runs a task in a transaction of its own.
async fn run_alone(
    context: &mut StatementContext,
    task: &mut Task<'_>,
) -> Result<Outcome, SqlError> {
    let mut again = Backoff::new(context.tablets().as_ref());
    loop {
        context.reset_catalog();
        let done = match attempt(context, task).await {
            Ok(outcome) => context.finish().await.map(|()| outcome),
            Err(error) => Err(error),
        };
        match done {
            Err(error) if error.sqlstate == SqlState::SERIALIZATION_FAILURE => {
                context.fail(&error);
                context.take_notices();
                if !again.pause().await {
                    return Err(error);
                }
            }
            // Something may follow that has to be done.
            Err(error) => {
                context.fail(&error);
                return Err(error);
            }
            done => return done,
        }
    }
}

async fn attempt(context: &mut StatementContext, task: &mut Task<'_>) -> Result<Outcome, SqlError> {
    context.open_series();
    context.use_block().await?;
    // TRUNCATE writes only rows, so it works while the system tablet is unreachable.
    if !matches!(task, Task::Statement(ast::Statement::Truncate(_))) {
        context.sync_catalog(task.changes_shared_catalog()).await?;
    }
    if let Some(mut deferred) = context.deferred() {
        deferred.steps.insert("raise fences", raise_fences);
    }
    // A statement that only reads a table delays its writers only after it has lost to them.
    let only_reads =
        matches!(task, Task::Definition(Definition::TableAs(_) | Definition::Maintenance { .. }));
    context.reserves_tables = !only_reads || context.tries_again();
    context.reads_under_locks = !only_reads;
    if let Some(txn) = context.block_txn().and_then(|txn| txn.in_cluster()) {
        txn.rely_on_locks();
        if !matches!(task, Task::Definition(Definition::SetConstraints { .. })) {
            txn.use_locks().await.map_err(|error| txn_error(&error))?;
        }
    }
    let outcome = Box::pin(dispatch(context, task)).await;
    (context.reserves_tables, context.reads_under_locks) = (false, false);
    if let (Err(error), Some(txn)) = (&outcome, context.block_txn())
        && depends_on_rows(error)
    {
        txn.check_locks().await.map_err(|error| txn_error(&error))?;
    }
    outcome
}

async fn dispatch(
    context: &mut StatementContext,
    task: &mut Task<'_>,
) -> Result<Outcome, SqlError> {
    let done = |tag: &str| Outcome::Done { tag: tag.to_owned() };
    if !matches!(
        task,
        Task::DropDatabase | Task::Lock(..) | Task::Definition(Definition::SetConstraints { .. })
    ) {
        database::lock_own(context, Mode::Shared).await?;
    }
    privileges::check(context, task)?;
    table_locks::lock_named(context, task).await?;
    let statement = match task {
        Task::Statement(statement) => *statement,
        Task::Steps(steps) => return dispatch_steps(context, steps).await,
        Task::Definition(Definition::AlterView { name, if_exists, change }) => {
            return view::alter_view(context, (name, *if_exists), change, "ALTER VIEW").await;
        }
        Task::Definition(Definition::TableAs(new)) => {
            return create_as::create_table_as(context, new).await;
        }
        Task::Definition(Definition::CreateSchema(new)) => {
            return schema::create(context, new).await;
        }
        Task::Definition(Definition::RenameSchema(from, to)) => {
            return schema::rename(context, from, to).await;
        }
        Task::Definition(Definition::Object(own)) => {
            return Box::pin(objects::run(context, own)).await.map(|()| done(own.tag()));
        }
        Task::Command(command) => {
            return Box::pin(objects::run_command(context, command))
                .await
                .map(|()| done(command.tag()));
        }
        Task::Definition(Definition::Lock { .. }) => {
            return Err(SqlError::internal("a lock has no mode"));
        }
        Task::Lock(tables, mode, nowait) => {
            return transaction_statements::lock(context, tables, *mode, *nowait)
                .await
                .map(|()| done("LOCK TABLE"));
        }
        Task::Definition(Definition::SetConstraints { names, deferred }) => {
            return transaction_statements::set_constraints(context, names, *deferred)
                .await
                .map(|()| done("SET CONSTRAINTS"))
                .map_err(|error| context.redact(error));
        }
        Task::Administrator(name, password) => {
            return roles::set_administrator(context, *name, password)
                .await
                .map(|()| done("CREATE ROLE"));
        }
        Task::DropDatabase => {
            return database::remove_own(context).await.map(|()| done("DROP DATABASE"));
        }
        Task::Definition(Definition::SetSchema(how)) => return schema::set(context, how).await,
        Task::Definition(Definition::CreateProcedure(new)) => {
            return procedure::create(context, new).await;
        }
        Task::Definition(Definition::DropProcedures { names, if_exists }) => {
            return procedure::drop(context, names, *if_exists).await;
        }
        Task::Definition(Definition::Comment(on, text)) => {
            return comment::comment(context, on, text.as_deref()).await;
        }
        Task::Definition(Definition::Maintenance { vacuums, analyzes, tables }) => {
            analyze::check_tables(context, tables, if *vacuums { "vacuum" } else { "analyze" })?;
            if *analyzes {
                analyze::analyze(context, tables).await?;
            }
            let tag = if *vacuums { "VACUUM" } else { "ANALYZE" };
            return Ok(Outcome::Done { tag: tag.to_owned() });
        }
        Task::Begin(create, made) => return index::create_index(context, create, Some(made)).await,
        Task::Finish(index) => return index::finish(context, *index).await,
        Task::GiveUp(index) => return index::give_up(context, *index).await,
    };

    match statement {
        ast::Statement::CreateTable(create) => create::create_table(context, create).await,
        ast::Statement::CreateView(create) => view::create_view(context, create).await,
        ast::Statement::CreateIndex(create) => index::create_index(context, create, None).await,
        ast::Statement::AlterTable(alter) => alter::alter_table(context, alter).await,
        ast::Statement::CreateSequence { .. } => {
            sequence::create_sequence(context, statement).await
        }
        ast::Statement::Drop { .. } => drop::drop(context, statement).await,
        ast::Statement::Truncate(truncate) => truncate::truncate(context, truncate).await,
        _ => Err(SqlError::internal("no change of tables")),
    }
}

/// The transaction that a change belongs to.
fn transaction(context: &StatementContext) -> Result<Arc<dyn Transaction>, SqlError> {
    context
        .block_txn()
        .map(|txn| in_database(txn, context.database_id()))
        .ok_or_else(|| SqlError::internal("a change in no transaction"))
}

/// An id that no relation and no schema has had.
async fn new_id(context: &StatementContext) -> Result<u64, SqlError> {
    let id = context.tablets().new_object_id(context.block_txn().map(|txn| txn.age())).await;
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
    context: &mut StatementContext,
    alter: &ast::AlterTable,
) -> Result<Option<Arc<TableInfo>>, SqlError> {
    let name = reference(&alter.name)?;
    let scope = context.scope();
    let Some(table) = scope.table_named(&name) else {
        let error = no_table(&scope, &name);
        if !(alter.if_exists && is_missing(&error)) {
            return Err(error);
        }
        let message = format!("relation \"{}\" does not exist, skipping", name.table());
        context.notice(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
        return Ok(None);
    };
    refuse_system(&table)?;
    scope.require_owner(table.id, ("table", &table.name))?;
    Ok(Some(table))
}

fn reference(name: &ast::ObjectName) -> Result<TableReference, SqlError> {
    object_name_to_table_reference(name.clone(), true).map_err(|e| sql_error(&e))
}

/// Changes the definition of a table whose catalog row the transaction has locked. From the commit
/// on, tablets refuse plans with the old definition.
async fn change_table(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    old: &TableInfo,
    new: TableInfo,
) -> Result<(), SqlError> {
    if !context.catalog_changes().has_created(old.id) {
        let locked = txn.lock_to_alter(old.root, context.lock_wait()).await;
        locked.map_err(|error| txn_error(&error))?;
    }
    let version = context.catalog_changes().version_of(old) + 1;
    let rows = store::rows(&TableInfo { version, ..new.clone() })?;
    for (key, _) in store::rows(old)? {
        if !rows.iter().any(|(kept, _)| *kept == key) {
            txn.delete(key);
        }
    }
    for (key, row) in rows {
        txn.put(key, row);
    }

    properties::follow(context, txn, &new)?;
    let seen = old.index.is_none() && (new.name != old.name || new.columns != old.columns);
    context.change_catalog(|changes| changes.alter(new, version));
    if seen { change_indexes(context, txn, old.id).await } else { Ok(()) }
}

/// Raises the fences of a table's indexes, so that the change waits for index-only readers too.
async fn change_indexes(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    table: u64,
) -> Result<(), SqlError> {
    let indexes: Vec<_> = context.catalog().indexes_of(table).cloned().collect();
    lock_rows(context, txn, indexes.iter().map(AsRef::as_ref)).await?;
    for index in indexes {
        Box::pin(change_table(context, txn, &index, TableInfo::clone(&index))).await?;
    }
    Ok(())
}

/// A step of the commit: raises the fences of all tables that guard what the transaction has changed.
fn raise_fences(context: &mut StatementContext) -> BoxFuture<'_, Result<(), SqlError>> {
    Box::pin(async move {
        if context.catalog_changes().is_empty() {
            return Ok(());
        }
        let (txn, catalog) = (transaction(context)?, context.catalog());
        let tables: Vec<&TableInfo> = context
            .unfenced_guards()
            .into_iter()
            .filter_map(|id| Some(&**catalog.table_by_id(id)?))
            .collect();
        lock_rows(context, &*txn, tables.clone()).await?;
        for table in tables {
            change_table(context, &*txn, table, table.clone()).await?;
        }
        Ok(())
    })
}
