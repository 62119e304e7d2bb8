//! CREATE and DROP DATABASE.
//!
//! A database is a separate catalog in the system tablet ([`store::database`]). Every change of a
//! created database's catalog takes a shared lock on the row that lists the database, so a drop sees
//! all its tables.
//!
//! # Caveats
//!
//! * A drop does not wait for the database's sessions. They find it empty, and can create nothing.

use std::collections::BTreeMap;

use datafusion::sql::sqlparser::ast::Ident;
use meridian_sql_catalog::{Access, DEFAULT_DATABASE, DatabaseInfo, Property, PropertyKey, store};
use meridian_sql_parser::fold;
use meridian_sql_types::{SqlError, SqlState};
use meridian_storage::KeyRange;
use meridian_txn::{Mode, ReadAt};

use super::{Task, check_name, drop, new_id, properties, roles, run_alone, sequence, transaction};
use crate::context::StatementContext;
use crate::tablets::catalog_cache::read_rows;

fn missing(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}

/// The id of the database with this name.
pub(super) fn named(context: &StatementContext, name: &str) -> Result<u64, SqlError> {
    let created = match context.catalog().property(&PropertyKey::database(name)) {
        Some(Property::Database(own)) => Some(own.id),
        _ => None,
    };
    created
        .or_else(|| context.is_default_database(name).then_some(DEFAULT_DATABASE))
        .ok_or_else(|| missing(name))
}

/// Locks the row of the session's database, unless that is the default one.
pub(super) async fn lock_own(
    context: &StatementContext,
    mode: Mode,
) -> Result<Option<DatabaseInfo>, SqlError> {
    let id = context.database_id();
    if id == DEFAULT_DATABASE {
        return Ok(None);
    }
    let known = context
        .catalog()
        .unrecorded()
        .databases()
        .find(|own| own.id == id)
        .map(|own| own.name.clone());
    let name = known.unwrap_or_else(|| context.scope().database.to_string());
    match properties::lock(context, &*transaction(context)?, &PropertyKey::database(&name), mode)
        .await?
    {
        Some(Property::Database(own)) if own.id == id => Ok(Some(own)),
        _ => Err(missing(&name)),
    }
}

pub(super) async fn create(
    context: &mut StatementContext,
    name: &Ident,
    owner: Option<&Ident>,
) -> Result<(), SqlError> {
    context.check_outside("CREATE DATABASE")?;
    let (txn, name) = (transaction(context)?, fold(name));
    check_name(&name)?;
    let owner =
        owner.map_or_else(|| Ok(context.user().to_owned()), |owner| roles::role(context, owner))?;
    roles::require_member(context, &owner)?;
    let key = PropertyKey::database(&name);
    if properties::lock(context, &*txn, &key, Mode::Update).await?.is_some()
        || context.is_default_database(&name)
    {
        return Err(SqlError::new(
            SqlState::DUPLICATE_DATABASE,
            format!("database \"{name}\" already exists"),
        ));
    }
    let id = new_id(context).await?;
    properties::change(context, &*txn, key, Some(Property::Database(DatabaseInfo { id, name })))?;
    properties::change(
        context,
        &*txn,
        PropertyKey::database_access(id),
        Some(Property::Access(Access::of(&owner))),
    )
}

/// ALTER DATABASE ... SET, or RESET without a value.
pub(super) async fn set_default(
    context: &mut StatementContext,
    name: &str,
    setting: &str,
    value: Option<&str>,
) -> Result<(), SqlError> {
    let (txn, key) = (transaction(context)?, PropertyKey::database_settings(named(context, name)?));
    let mut defaults = match properties::lock(context, &*txn, &key, Mode::Update).await? {
        Some(Property::Settings(own)) => own,
        _ => BTreeMap::new(),
    };
    roles::change_default(context, &mut defaults, setting, value)?;
    properties::change(context, &*txn, key, Some(Property::Settings(defaults)))
}

/// Drops another database, in a transaction that runs in that one.
pub(super) async fn remove(context: &mut StatementContext, name: &str) -> Result<(), SqlError> {
    context.check_outside("DROP DATABASE")?;
    let id = named(context, name)?;
    if id == context.database_id() {
        return Err(SqlError::new(
            SqlState::OBJECT_IN_USE,
            "cannot drop the currently open database",
        ));
    }
    if id == DEFAULT_DATABASE {
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, "cannot drop the default database"));
    }
    // This confirms the lookups, which the drop is about to invalidate.
    context.finish().await?;
    let mut within = StatementContext::in_database(context.resources(), id)?;
    within.refresh(context.high_water().get()).await?;
    Box::pin(run_alone(&mut within, &mut Task::DropDatabase)).await?;
    context.resources().catalog.forget(id);
    context.high_water().raise(within.high_water().get());
    context.catalog_cache().including(context.high_water().get()).await.map(|_| ())
}

/// Removes the context's own database, with all that is in it.
pub(super) async fn remove_own(context: &mut StatementContext) -> Result<(), SqlError> {
    let Some(own) = lock_own(context, Mode::Update).await? else { return Ok(()) };
    let txn = transaction(context)?;
    let snapshot = context.refresh(txn.seen()).await?;
    let tables: Vec<_> = snapshot.relations().filter(|table| !table.is_system()).cloned().collect();
    drop::take_away(context, &*txn, &snapshot, &tables).await?;
    sequence::take_away(context, &*txn, snapshot.sequences())?;
    let at = ReadAt::Strong { min: txn.seen(), began: context.tablets().now().latest };
    let range = KeyRange::prefix(store::database::prefix(own.id));
    for row in read_rows(&**context.tablets(), range, at).await?.1 {
        txn.delete(row.key);
    }
    properties::change(context, &*txn, PropertyKey::database_access(own.id), None)?;
    properties::change(context, &*txn, PropertyKey::database_settings(own.id), None)?;
    properties::change(context, &*txn, PropertyKey::database(&own.name), None)
}
