//! ANALYZE: counts a table's rows, and the distinct values of its key and index columns.
//!
//! It reads all rows at one snapshot and takes no locks. The transaction's own uncommitted rows are
//! not counted.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::TryStreamExt;
use meridian_sql_catalog::{
    CatalogSnapshot, Statistics, TableInfo, statistics_row, statistics_row_key,
};
use meridian_sql_parser::build;
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::ReadAt;

use super::alter::select_from;
use super::{lock_rows, no_table, reference, refuse_system, transaction};
use crate::context::{StatementContext, TableUse};
use crate::error_mapping::{sql_error, txn_error};
use crate::exec::scan::Reads;
use crate::plan::Template;
use crate::query;
use crate::tablets::Transaction;
use crate::tablets::write_counts::counted_columns;

/// Counts these tables, or all where none is named.
pub(super) async fn analyze(
    context: &mut StatementContext,
    names: &[ast::ObjectName],
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let tables = tables(context, names)?;
    for table in tables {
        if context.catalog_changes().has_created(table.id) {
            continue;
        }
        let counted = match count(context, &table).await {
            Err(error) if names.is_empty() && error.sqlstate == SqlState::UNDEFINED_TABLE => {
                continue;
            }
            counted => counted?,
        };
        lock_rows(context, &*txn, [table.as_ref()]).await?;
        enter(context, &*txn, table.id, counted)?;
        context.resources().write_counts.take(table.id);
    }
    Ok(())
}

fn enter(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    table: u64,
    counted: Statistics,
) -> Result<(), SqlError> {
    let (key, row) = statistics_row(table, &counted)?;
    txn.put(key, row);
    context.change_catalog(|changes| changes.count(table, Some(counted)));
    Ok(())
}

/// Moves the statistics of a recreated table from that catalog to the new table.
pub(super) fn hand_over(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    old: &CatalogSnapshot,
    (from, to): (u64, u64),
) -> Result<(), SqlError> {
    let counts = &context.resources().write_counts;
    counts.add(to, counts.take(from));
    let counted = old.counted().get(&from);
    counted.map_or(Ok(()), |counted| enter(context, txn, to, Statistics::clone(counted)))
}

/// A table goes, and with it what was counted in it.
pub(super) fn forget(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    table: u64,
) -> Result<(), SqlError> {
    // Another gateway may have stored statistics that this one has not seen.
    txn.delete(statistics_row_key(table)?);
    if context.catalog().counted().contains_key(&table) {
        context.change_catalog(|changes| changes.count(table, None));
    }
    Ok(())
}

/// The tables that a VACUUM or ANALYZE is about.
pub(super) fn tables(
    context: &StatementContext,
    names: &[ast::ObjectName],
) -> Result<Vec<Arc<TableInfo>>, SqlError> {
    let scope = context.scope();
    let is_own = |table: &TableInfo| scope.require_owner(table.id, ("table", &table.name)).is_ok();
    if names.is_empty() {
        // A table that is created meanwhile need not be included.
        let all = scope.snapshot.unrecorded();
        let own = all.tables().iter().filter(|table| !table.is_system() && is_own(table));
        return Ok(own.cloned().collect());
    }
    let mut tables = Vec::new();
    for name in names {
        let name = reference(name)?;
        let table = scope.table_named(&name).ok_or_else(|| no_table(&scope, &name))?;
        refuse_system(&table)?;
        // As in PostgreSQL, the tables of other roles are skipped.
        tables.extend(is_own(&table).then_some(table));
    }
    Ok(tables)
}

/// Checks the names in a VACUUM or ANALYZE, and warns of the tables that it skips.
pub(super) fn check_tables(
    context: &mut StatementContext,
    names: &[ast::ObjectName],
    verb: &str,
) -> Result<(), SqlError> {
    for name in names {
        if tables(context, std::slice::from_ref(name))?.is_empty() {
            context.notice(Notice::warning(format!(
                "skipping \"{}\" --- only table or database owner can {verb} it",
                reference(name)?.table()
            )));
        }
    }
    Ok(())
}

/// Reads the statistics of a table.
pub(super) async fn count(
    context: &StatementContext,
    table: &TableInfo,
) -> Result<Statistics, SqlError> {
    let catalog = context.catalog();
    let columns = counted_columns(&catalog, table);
    let distinct = columns
        .values()
        .map(|it| build::call("approx_distinct", vec![build::column(&table.name, &it.name)]));
    let items = [build::count()]
        .into_iter()
        .chain(distinct.map(|it| build::cast(it, ast::DataType::BigInt(None))));
    let scope = context.scope();
    let plan = Template::new(&scope, &select_from(table, None, items.collect(), []), &[])?
        .instantiate(&scope, &[])?;
    let physical = scope.physical(&plan).await.map_err(|error| sql_error(&error))?;
    context.begin_reads(&BTreeMap::new(), TableUse { reads: true, locks: false }).await?;
    let now = context.strong().await.map_err(|error| txn_error(&error))?;
    let now = Reads::At(ReadAt::Exact(now));
    let (execution, _) = context.execution();
    let batches = query::start(&execution, &scope, physical, Some(execution.scans(now)));
    let batches: Vec<_> = match batches {
        Ok(batches) => batches.try_collect().await,
        Err(error) => Err(error),
    }
    .map_err(|error| sql_error(&error))?;
    let batch = batches.iter().find(|batch| batch.num_rows() > 0);
    let batch = batch.ok_or_else(|| SqlError::internal("a count without a row"))?;
    let value = |at: usize| match ScalarValue::try_from_array(batch.column(at), 0) {
        Ok(ScalarValue::Int64(Some(value))) => Ok(value.unsigned_abs()),
        _ => Err(SqlError::internal("a count that isn't a number")),
    };
    let distinct = columns.keys().zip(1..).map(|(id, at)| Ok((*id, value(at)?)));
    Ok(Statistics { rows: value(0)?, distinct: distinct.collect::<Result<_, SqlError>>()? })
}
