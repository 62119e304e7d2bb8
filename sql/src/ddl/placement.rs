//! ALTER TABLE ... SET (...) and RESET (...), which change where a table's replicas are.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self, AlterTableOperation};
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_types::{SqlError, SqlState};
use meridian_storage::TabletId;
use meridian_txn::{PlacementChange, table_range};

use super::altered;
use super::options::{LOCALITY, TableOptions};
use crate::context::StatementContext;
use crate::error_mapping::txn_error;
use crate::outcome::Outcome;

pub(crate) async fn place_table(
    context: &mut StatementContext,
    alter: &ast::AlterTable,
) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: "ALTER TABLE".to_owned() });
    let mut options = TableOptions::default();
    for operation in &alter.operations {
        match operation {
            // The grammar puts RESET (...) here, as options without a value.
            AlterTableOperation::SetOptionsParens { options: given } => options.change(given)?,
            _ => {
                let message = "options cannot be changed together with other clauses";
                return Err(SqlError::unsupported(message).hint("Use two statements."));
            }
        }
    }
    if options.parent.is_some() || options.on_delete.is_some() {
        let message = "cannot change the interleaving of a table";
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
            .hint("Create another table and copy the rows."));
    }
    context.sync_catalog(false).await?;
    let Some(table) = altered(context, alter)? else { return done() };
    let scope = context.scope();
    let Some(option) = options.placed.first() else {
        return done();
    };
    if let Some(parent) = scope.snapshot.parent(&table) {
        let top = scope.snapshot.table_by_id(table.root).unwrap_or(parent);
        let message = format!("\"{}\" is interleaved in \"{}\"", table.name, parent.name);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .detail("Its rows are stored with those of its parent.")
            .hint(format!("Set \"{option}\" on \"{}\".", top.name)));
    }
    let change = change(context, &table, &options)?;
    let tablets = context.tablets().tablets(&table_range(table.id)).await;
    let was_global =
        tablets.map_err(|it| txn_error(&it))?.iter().any(|it| it.placement.is_global());
    let locality = PlacementChange { read_only: change.read_only.clone(), ..Default::default() };
    let mut changes = vec![(table.id, change)];
    if options.placed.contains(&LOCALITY) || (was_global && locality.read_only.is_some()) {
        let catalog = scope.snapshot.unrecorded();
        // A read through an index is local only if the index is global too.
        let is_ours = |index: &&Arc<TableInfo>| {
            let of = index.index.and_then(|it| catalog.table_by_id(it.table));
            index.root == index.id && of.is_some_and(|of| of.root == table.id)
        };

        let indexes = catalog.relations().filter(is_ours);
        changes.extend(indexes.map(|index| (index.id, locality.clone())));
    }
    // A change of placement cannot be undone.
    context.confirm_catalog().await?;
    for (root, change) in changes {
        let placed = context.tablets().place(&table_range(root), change).await;
        placed.map_err(|error| txn_error(&error))?;
    }
    done()
}

/// What was given, and what the cluster does by itself for what was reset.
fn change(
    context: &StatementContext,
    table: &TableInfo,
    options: &TableOptions,
) -> Result<PlacementChange, SqlError> {
    let mut change = options.placement.clone();
    if options.resets_voters {
        // As a new table of its own accord.
        let (id, range) = (TabletId::new(0), table_range(table.id));
        let (key, nothing) = (codec::root_key(table), PlacementChange::default());
        let new = context.tablets().new_tablet(id, range, key, nothing);
        change.voters = Some(new.map_err(|error| txn_error(&error))?.placement.voters);
    }
    Ok(change)
}
