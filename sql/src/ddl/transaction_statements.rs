//! LOCK TABLE and SET CONSTRAINTS, which name relations but act on the transaction.

use std::sync::Arc;
use std::time::Duration;

use datafusion::sql::sqlparser::ast::ObjectName;
use meridian_sql_catalog::codec::whole_table;
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{TableInfo, store};
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::{Mode, TableMode, Wait};

use super::comment::constraint_of;
use super::{no_table, reference, transaction, view};
use crate::context::StatementContext;
use crate::error_mapping::txn_error;
use crate::write::check_deferred;

/// Takes the table locks, and the locks on keys that enforce them during failures. Every mode keeps
/// the tables' definitions as they are, and one that conflicts with writes locks all rows. A
/// read-only transaction has a snapshot of the catalog instead.
pub(super) async fn lock(
    context: &mut StatementContext,
    names: &[ObjectName],
    mode: TableMode,
    nowait: bool,
) -> Result<(), SqlError> {
    let wait = if nowait { Wait::For(Duration::ZERO) } else { context.lock_wait() };
    let excludes_writers = mode >= TableMode::Share;
    if excludes_writers {
        context.check_may_write("LOCK TABLE")?;
    }
    let (scope, mut tables) = (context.scope(), Vec::<Arc<TableInfo>>::new());
    for name in names {
        let name = reference(name)?;
        match (scope.table_named(&name), scope.view_named(&name)) {
            (Some(table), _) => tables.push(table),
            (_, Some(own)) => {
                let mut views = scope.snapshot.read_by(&own);
                views.retain(|id| scope.snapshot.view_by_id(*id).is_some());
                for id in [own.id].into_iter().chain(views) {
                    context.lock_table_within(id, mode, wait).await?;
                }
                tables.extend(view::tables_of(context, &own));
            }
            _ => return Err(no_table(&scope, &name)),
        }
    }
    tables.retain(|table| !table.is_system());
    for table in &tables {
        context.lock_table_within(table.id, mode, wait).await?;
    }
    let Some(own) = context.block_txn() else { return Ok(()) };
    let txn = transaction(context)?;
    // Without table locks, only exclusive locks keep two holders apart.
    let shared =
        own.in_cluster().filter(|_| context.table_locks().is_some() && mode < TableMode::Exclusive);
    for table in &tables {
        txn.get(vec![store::table_row_key(table)?], Mode::Shared, wait)
            .await
            .map_err(|error| txn_error(&error))?;
        if excludes_writers && !context.catalog_changes().has_created(table.root) {
            let locked = match shared {
                Some(txn) => txn.lock_shared(&whole_table(table), wait).await,
                None => txn.lock(&whole_table(table), wait).await,
            };
            locked.map_err(|error| txn_error(&error))?;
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
