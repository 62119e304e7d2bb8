//! Temporary tables, views and sequences.
//!
//! They are ordinary relations in a schema of their session, so they are replicated and durable. The
//! schema is named after the session's [lease](crate::tablets::lease), and is dropped when the session
//! ends. If its node dies first, the next session that takes a lease drops it.

use datafusion::sql::sqlparser::ast::{Ident, ObjectName, ObjectType, OnCommit, Statement};
use futures::future::BoxFuture;
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{Property, Subject, TEMPORARY, TableInfo, temporary_owner};
use meridian_sql_parser::build;
use meridian_sql_types::{SqlError, SqlState};

use super::alter::full_name;
use super::{properties, transaction};
use crate::context::StatementContext;

fn invalid(message: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
}

/// Whether a new relation is to be temporary.
pub(crate) fn is_meant(name: &ObjectName, temporary: bool) -> bool {
    temporary || split(name).is_some_and(|(schema, _)| schema.as_deref() == Some(TEMPORARY))
}

/// Whether a statement creates a temporary relation.
pub(crate) fn is_created_by(statement: &Statement) -> bool {
    match statement {
        Statement::CreateTable(create) => is_meant(&create.name, create.temporary),
        Statement::CreateView(create) => is_meant(&create.name, create.temporary),
        Statement::CreateSequence { name, temporary, .. } => is_meant(name, *temporary),
        _ => false,
    }
}

/// The name of a new relation, in `pg_temp` if it is temporary.
pub(super) fn name(name: &ObjectName, temporary: bool) -> Result<ObjectName, SqlError> {
    match split(name).filter(|_| temporary) {
        None => Ok(name.clone()),
        Some((Some(schema), _)) if schema != TEMPORARY => {
            Err(invalid("cannot create temporary relation in non-temporary schema"))
        }
        Some((_, own)) => Ok(vec![Ident::new(TEMPORARY), Ident::with_quote('"', own)].into()),
    }
}

/// Refuses a constraint between a temporary table and a permanent one.
pub(super) fn check_reference(table: &TableInfo, parent: &TableInfo) -> Result<(), SqlError> {
    let owner = temporary_owner(&table.schema);
    if owner == temporary_owner(&parent.schema) {
        return Ok(());
    }
    let kind = if owner.is_some() { "temporary" } else { "permanent" };
    Err(invalid(&format!("constraints on {kind} tables may reference only {kind} tables")))
}

/// Applies the ON COMMIT clause of a new table.
pub(super) fn on_commit(
    context: &mut StatementContext,
    table: &TableInfo,
    action: Option<OnCommit>,
) -> Result<(), SqlError> {
    match action {
        Some(_) if temporary_owner(&table.schema).is_none() => {
            Err(invalid("ON COMMIT can only be used on temporary tables"))
        }
        None | Some(OnCommit::PreserveRows) => Ok(()),
        Some(OnCommit::DeleteRows) => {
            Err(SqlError::unsupported("ON COMMIT DELETE ROWS is not supported"))
        }
        Some(OnCommit::Drop) => {
            // The step that checks deferred constraints sorts before this one.
            if let Some(mut deferred) = context.deferred() {
                deferred.steps.insert("drop tables", drop_at_commit);
            }
            properties::set(
                context,
                &*transaction(context)?,
                Subject::relation(table.id),
                Property::DropOnCommit,
            )
        }
    }
}

fn drop_at_commit(context: &mut StatementContext) -> BoxFuture<'_, Result<(), SqlError>> {
    Box::pin(async move {
        // Only tables of this transaction can have the property.
        let snapshot = context.catalog().unrecorded();
        let goes = |table: &TableInfo| {
            snapshot.properties_of(table.id).any(|(_, own)| *own == Property::DropOnCommit)
        };
        let names: Vec<_> = snapshot
            .tables()
            .iter()
            .filter(|table| goes(table))
            .map(|table| full_name(table))
            .collect();
        if names.is_empty() {
            return Ok(());
        }
        drop_quietly(context, ObjectType::Table, names, false).await
    })
}

/// Drops a temporary schema with all that is in it; `alone`, in a transaction of its own.
pub(crate) async fn drop_schema(
    context: &mut StatementContext,
    schema: &str,
    alone: bool,
) -> Result<(), SqlError> {
    drop_quietly(context, ObjectType::Schema, vec![build::name([schema])], alone).await
}

/// Runs DROP ... IF EXISTS ... CASCADE without its notices.
async fn drop_quietly(
    context: &mut StatementContext,
    object_type: ObjectType,
    names: Vec<ObjectName>,
    alone: bool,
) -> Result<(), SqlError> {
    let statement = Statement::Drop {
        object_type,
        if_exists: true,
        names,
        cascade: true,
        restrict: false,
        purge: false,
        temporary: false,
        table: None,
    };
    let before = context.take_notices();
    let done = super::run(context, &statement, alone).await;
    context.take_notices();
    before.into_iter().for_each(|notice| context.notice(notice));
    done.map(drop)
}
