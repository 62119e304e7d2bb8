//! TRUNCATE.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{CatalogSnapshot, TableInfo};
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::TableMode;

use super::alter::full_name;
use super::alter_sequence::restart;
use super::{no_table, reference, refuse_system, table_locks};
use crate::bind::Unbound;
use crate::context::StatementContext;
use crate::outcome::Outcome;
use crate::plan::Parameters;
use crate::write;

pub(super) async fn truncate(
    context: &mut StatementContext,
    truncate: &ast::Truncate,
) -> Result<Outcome, SqlError> {
    let unsupported = [
        (truncate.if_exists, "IF EXISTS"),
        (truncate.partitions.is_some(), "PARTITION"),
        (truncate.on_cluster.is_some(), "ON CLUSTER"),
    ];
    if let Some((_, feature)) = unsupported.iter().find(|(there, _)| *there) {
        return Err(SqlError::unsupported(format!("TRUNCATE with {feature} is not supported")));
    }
    let cascade = matches!(truncate.cascade, Some(ast::CascadeOption::Cascade));
    let (tables, notices) =
        with_those_below(&context.catalog(), &named_tables(context, truncate)?, cascade)?;
    for table in &tables {
        context.scope().require(table.id, "D")?;
        table_locks::lock(context, table, TableMode::AccessExclusive).await?;
    }
    // No trigger runs while only some of the tables are empty, because it could leave orphans.
    write::fire_for_truncate(context, &tables, true).await?;
    for table in &tables {
        write::count(context, Unbound::truncate(&full_name(table)), &Parameters::default()).await?;
    }
    if matches!(truncate.identity, Some(ast::TruncateIdentityOption::Restart)) {
        for table in &tables {
            let owned: Vec<_> = context.catalog().owned_sequences(table.id).cloned().collect();
            for sequence in owned {
                restart(context, &sequence, sequence.start)?;
            }
        }
    }
    write::fire_for_truncate(context, &tables, false).await?;
    for notice in notices {
        context.notice(notice);
    }
    Ok(Outcome::Done { tag: "TRUNCATE TABLE".to_owned() })
}

fn named_tables(
    context: &StatementContext,
    truncate: &ast::Truncate,
) -> Result<Vec<Arc<TableInfo>>, SqlError> {
    let mut tables: Vec<Arc<TableInfo>> = Vec::new();
    for target in &truncate.table_names {
        let name = reference(&target.name)?;
        let scope = context.scope();
        match scope.table_named(&name) {
            Some(table) if tables.iter().any(|other| other.id == table.id) => {}
            Some(table) => {
                refuse_system(&table)?;
                tables.push(table);
            }
            None => return Err(no_table(&scope, &name)),
        }
    }
    Ok(tables)
}

/// These tables and all that are interleaved in them or refer to them.
fn with_those_below(
    snapshot: &CatalogSnapshot,
    named: &[Arc<TableInfo>],
    cascade: bool,
) -> Result<(Vec<Arc<TableInfo>>, Vec<Notice>), SqlError> {
    let mut tables: Vec<Arc<TableInfo>> = Vec::new();
    let mut notices = Vec::new();
    let mut waiting: Vec<&Arc<TableInfo>> = named.iter().rev().collect();
    while let Some(table) = waiting.pop() {
        if tables.iter().any(|other| other.id == table.id) {
            continue;
        }
        waiting.extend(snapshot.references_to(table.id).map(|(referring, _)| referring));
        waiting.extend(snapshot.children(table.id));
        if !named.iter().any(|other| other.id == table.id) {
            if !cascade {
                return Err(referenced(snapshot, table, &tables));
            }
            let message = format!("truncate cascades to table \"{}\"", table.name);
            notices.push(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
        }
        tables.push(Arc::clone(table));
    }
    Ok((tables, notices))
}

fn referenced(
    snapshot: &CatalogSnapshot,
    table: &TableInfo,
    tables: &[Arc<TableInfo>],
) -> SqlError {
    let mut keys = table.foreign_keys.iter();
    let parent = keys.find_map(|key| tables.iter().find(|table| table.id == key.parent));
    let parent =
        parent.or_else(|| snapshot.parent(table)).map_or("", |parent| parent.name.as_str());
    SqlError::unsupported("cannot truncate a table referenced in a foreign key constraint")
        .detail(format!("Table \"{}\" references \"{parent}\".", table.name))
        .hint(format!(
            "Truncate table \"{}\" at the same time, or use TRUNCATE ... CASCADE.",
            table.name
        ))
}
