//! LOCK TABLE and SET CONSTRAINTS, which name relations but act on the transaction.

use std::sync::Arc;
use std::time::Duration;

use datafusion::sql::sqlparser::ast::ObjectName;
use meridian_sql_catalog::codec::whole_table;
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{TableInfo, store};
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::{Mode, Wait};

use super::comment::constraint_of;
use super::{no_table, reference, transaction, view};
use crate::context::StatementContext;
use crate::error_mapping::txn_error;
use crate::write::check_deferred;

/// Every mode keeps the tables' definitions as they are. A mode that conflicts with writes locks all
/// rows exclusively. A read-only transaction has a snapshot of the catalog instead of locks.
pub(super) async fn lock(
    context: &mut StatementContext,
    names: &[ObjectName],
    excludes_writers: bool,
    nowait: bool,
) -> Result<(), SqlError> {
    if excludes_writers {
        context.check_may_write("LOCK TABLE")?;
    }
    let (scope, mut tables) = (context.scope(), Vec::<Arc<TableInfo>>::new());
    for name in names {
        let name = reference(name)?;
        match (scope.table_named(&name), scope.view_named(&name)) {
            (Some(table), _) => tables.push(table),
            (_, Some(own)) => tables.extend(view::tables_of(context, &own)),
            _ => return Err(no_table(&scope, &name)),
        }
    }

    if context.block_txn().is_none() {
        return Ok(());
    }
    let (txn, wait) = (
        transaction(context)?,
        if nowait { Wait::For(Duration::ZERO) } else { context.lock_wait() },
    );
    for table in tables.iter().filter(|table| !table.is_system()) {
        txn.get(vec![store::table_row_key(table)?], Mode::Shared, wait)
            .await
            .map_err(|error| txn_error(&error))?;
        if excludes_writers && !context.catalog_changes().has_created(table.root) {
            txn.lock(&whole_table(table), wait).await.map_err(|error| txn_error(&error))?;
        }
    }
    // The locks may have waited for a change of the tables.
    context.sync_catalog(false).await?;
    Ok(())
}

/// No names stand for ALL.
pub(super) async fn set_constraints(
    context: &mut StatementContext,
    names: &[ObjectName],
    deferred: bool,
) -> Result<(), SqlError> {
    let mut modes = Vec::new();
    if names.is_empty() {
        modes.push((None, deferred));
    }
    let scope = context.scope();
    for (schema, name) in names.iter().filter_map(split) {
        let in_schema = |schema: &String| {
            let (schema, name) = (schema.clone(), name.clone());
            Some(scope.snapshot.search(move |all| {
                let tables = all.tables().iter().filter(|table| table.schema == schema);
                tables.filter_map(|table| constraint_of(all, table, &name)).collect::<Vec<_>>()
            }))
            .filter(|found| !found.is_empty())
        };
        let found =
            schema.as_ref().map_or_else(|| scope.search_path.iter().find_map(in_schema), in_schema);
        for constraint in found.ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("constraint \"{name}\" does not exist"),
            )
        })? {
            if deferred && scope.snapshot.deferral(&constraint).is_none() {
                return Err(SqlError::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    format!("constraint \"{name}\" is not deferrable"),
                ));
            }
            modes.push((Some(constraint), deferred));
        }
    }
    if let Some(mut own) = context.deferred() {
        own.modes.extend(modes);
    }
    check_deferred(context, false).await
}
