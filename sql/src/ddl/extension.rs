//! CREATE and DROP EXTENSION.

use datafusion::sql::sqlparser::ast::ObjectName;
use meridian_sql_catalog::{ExtensionInfo, SYSTEM_SCHEMA};
use meridian_sql_functions::extensions::AVAILABLE;
use meridian_sql_parser::build;
use meridian_sql_parser::statement::extension::{DropExtensions, NewExtension};
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::Mode;

use super::dependents::Thing;
use super::schema::{self, creation_schema};
use super::{drop, new_id, properties, transaction};
use crate::context::StatementContext;
use crate::plan::Scope;

/// The extensions that every database has.
const BUILT_IN: [&str; 3] = ["plpgsql", "pg_stat_statements", SYSTEM_SCHEMA];

/// The installed extension with this name, which the current role must own.
pub(super) fn owned(scope: &Scope, name: &str) -> Result<ExtensionInfo, SqlError> {
    if BUILT_IN.contains(&name) {
        let message = format!("changing the built-in extension \"{name}\" is not supported");
        return Err(SqlError::unsupported(message));
    }
    let found = scope.snapshot.extension(name).ok_or_else(|| {
        SqlError::new(SqlState::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"))
    })?;
    scope.require_owner(found.id, ("extension", name)).map(|()| found)
}

pub(super) async fn create(
    context: &mut StatementContext,
    new: &NewExtension,
) -> Result<(), SqlError> {
    let (txn, scope, name) = (transaction(context)?, context.scope(), new.name.as_str());
    if BUILT_IN.contains(&name) {
        context.notice(Notice::remark(format!("extension \"{name}\" is built in, skipping")));
        return Ok(());
    }
    if scope.snapshot.extension(name).is_some() {
        let (code, message) =
            (SqlState::DUPLICATE_OBJECT, format!("extension \"{name}\" already exists"));
        if !new.if_not_exists {
            return Err(SqlError::new(code, message));
        }
        context.notice(Notice::new(code, format!("{message}, skipping")));
        return Ok(());
    }
    let extension = AVAILABLE.into_iter().find(|it| it.name == name).ok_or_else(|| {
        SqlError::unsupported(format!("extension \"{name}\" is not available"))
            .hint("The view pg_available_extensions lists the available ones.")
    })?;
    if let Some(version) = new.version.as_ref().filter(|it| *it != extension.version) {
        let message = format!("extension \"{name}\" has no version \"{version}\"");
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    if let Some(authority) = context.authority() {
        authority.require_on_database(&scope.database, "C")?;
    }
    let parts = new.schema.iter().chain([&new.name]).map(|it| build::quoted(it));
    let (place, _) =
        creation_schema(context, &*txn, &ObjectName::from(parts.collect::<Vec<_>>())).await?;
    let catalog = context.catalog();
    if let Some(taken) =
        extension.functions.iter().find(|it| catalog.function(&place, it).is_some())
    {
        let message = format!("function \"{taken}\" already exists");
        return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
    }
    let schema = catalog.schema(&place).ok_or_else(|| schema::missing(&place))?;
    let key = ExtensionInfo::key(schema, name);
    properties::lock(context, &*txn, &key, Mode::Update).await?;
    let installed = ExtensionInfo::new(new_id(context).await?, schema, new.name.clone());
    properties::own(context, &*txn, installed.id)?;
    properties::change(context, &*txn, key, Some(installed.property()))
}

pub(super) async fn remove(
    context: &mut StatementContext,
    statement: &DropExtensions,
) -> Result<(), SqlError> {
    let mut things = Vec::new();
    for name in &statement.names {
        match owned(&context.scope(), name) {
            Err(error) if statement.if_exists && error.sqlstate == SqlState::UNDEFINED_OBJECT => {
                context.notice(Notice::remark(format!("{}, skipping", error.message)));
            }
            found => things.push(Thing::Extension(found?)),
        }
    }
    drop::with_dependents(context, things, statement.cascade).await
}
