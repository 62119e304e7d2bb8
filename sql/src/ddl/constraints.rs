//! ALTER TABLE ... ADD and DROP CONSTRAINT.
//!
//! A new constraint is validated against the existing rows.
//!
//! A table without a primary key stores its rows under hidden row ids. Adding or dropping a primary key
//! changes the keys of all rows, so it [recreates](super::rebuild) the table.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::codec::whole_table;
use meridian_sql_catalog::{ColumnInfo, ForeignKey, Property, Subject, TableInfo};
use meridian_sql_parser::{build, quote_identifier};
use meridian_sql_types::{Notice, SqlError, SqlState};

use super::alter::{current, first_row, select_from};
use super::backfill::add_entries;
use super::columns::Key;
use super::dependents::Dependents;
use super::foreign_keys::{NewReference, is_unique_on, rests_on};
use super::new_index::NewIndex;
use super::rebuild::{Rebuild, rebuild};
use super::{
    change_table, check_name, checks, columns, drop, foreign_keys, index, layout, lock_rows,
    properties, transaction, view_dependencies,
};
use crate::bind::full_match;
use crate::context::StatementContext;

/// Adds a constraint; the table's id then.
pub(super) async fn add(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    constraint: &ast::TableConstraint,
) -> Result<u64, SqlError> {
    match constraint {
        ast::TableConstraint::Check(check) => {
            add_check(context, table, check.name.as_ref(), &check.expr).await?;
        }
        ast::TableConstraint::ForeignKey(key) => {
            let new = NewReference { name: key.name.as_ref(), column: None, key };
            return add_reference(context, table, &new).await;
        }
        other => match columns::table_constraint(other, &table.columns)? {
            Some(key) => return add_key(context, table, key).await,
            None => {
                return Err(SqlError::unsupported(format!("{other} is not supported")));
            }
        },
    }
    Ok(table.id)
}

/// Adds a CHECK that all rows meet.
pub(super) async fn add_check(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    name: Option<&ast::Ident>,
    condition: &ast::Expr,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let mut changed = TableInfo::clone(table);
    let name = checks::add(&context.scope(), &mut changed, name, condition)?;
    validate_check(context, table, &name, condition).await?;
    change_table(context, &*txn, table, changed).await
}

/// Whether some row makes a condition false.
pub(super) async fn is_violated(
    context: &mut StatementContext,
    table: &TableInfo,
    condition: &ast::Expr,
) -> Result<bool, SqlError> {
    let fails =
        ast::Expr::UnaryOp { op: ast::UnaryOperator::Not, expr: Box::new(condition.clone()) };
    let query = select_from(table, None, vec![build::number(1)], [fails]);
    Ok(first_row(context, query).await?.is_some())
}

/// Refuses a CHECK that some row violates.
pub(super) async fn validate_check(
    context: &mut StatementContext,
    table: &TableInfo,
    name: &str,
    condition: &ast::Expr,
) -> Result<(), SqlError> {
    if is_violated(context, table, condition).await? {
        let message = format!(
            "check constraint \"{name}\" of relation \"{}\" is violated by some row",
            table.name
        );
        return Err(SqlError::new(SqlState::CHECK_VIOLATION, message)
            .schema(&table.schema)
            .table(&table.name)
            .constraint(name));
    }
    Ok(())
}

/// Adds a FOREIGN KEY whose rows all refer to something; the table's id then.
pub(super) async fn add_reference(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    new: &NewReference<'_>,
) -> Result<u64, SqlError> {
    let txn = transaction(context)?;
    let other = foreign_keys::lock_parent(context, &*txn, new, table).await?;
    let parent = other.as_ref().unwrap_or(table);
    let mut changed = TableInfo::clone(table);
    let key = new.add(context, &mut changed, parent)?;
    // From here on no other transaction changes either.
    change_table(context, &*txn, table, changed).await?;
    if let Some(parent) = &other {
        change_table(context, &*txn, parent, TableInfo::clone(parent)).await?;
    }
    validate_reference(context, table, parent, &key).await?;
    layout::interleave(context, table.id, &key).await
}

fn not_null(columns: Vec<ast::Expr>) -> impl Iterator<Item = ast::Expr> {
    columns.into_iter().map(Box::new).map(ast::Expr::IsNotNull)
}

/// Refuses a FOREIGN KEY that some row violates.
pub(super) async fn validate_reference(
    context: &mut StatementContext,
    table: &TableInfo,
    parent: &TableInfo,
    key: &ForeignKey,
) -> Result<(), SqlError> {
    if context.catalog().is_full_match(table.id, &key.name) {
        let (condition, violation) = full_match(table, key);
        if is_violated(context, table, &condition).await? {
            return Err(violation);
        }
    }
    let columns = |alias, table: &TableInfo, ids| -> Vec<_> {
        table.positions_of(ids).map(|at| build::column(alias, &table.columns[at].name)).collect()
    };
    // Names that no column has: `c.a` could be a part of a column `c`.
    let (child, above) = ("\u{1}child", "\u{1}parent");
    let own = columns(child, table, &key.columns);
    let pairs = columns(above, parent, &key.parent_columns).into_iter().zip(own.clone());
    let equal =
        pairs.map(|(referenced, own)| build::binary(referenced, ast::BinaryOperator::Eq, own));
    let subquery = Box::new(select_from(parent, Some(above), vec![build::number(1)], equal));
    let is_orphan = not_null(own.clone()).chain([ast::Expr::Exists { subquery, negated: true }]);
    if let Some(values) =
        first_row(context, select_from(table, Some(child), own, is_orphan)).await?
    {
        let message = format!(
            "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
            table.name, key.name
        );
        let own: Vec<_> = table
            .positions_of(&key.columns)
            .map(|at| quote_identifier(&table.columns[at].name))
            .collect();
        let (own, values) = (own.join(", "), values.join(", "));
        return Err(SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
            .schema(&table.schema)
            .table(&table.name)
            .constraint(&key.name)
            .detail(format!(
                "Key ({own})=({values}) is not present in table \"{}\".",
                parent.name
            )));
    }
    Ok(())
}

/// Adds a primary key, or a UNIQUE constraint; the table's id then.
pub(super) async fn add_key(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    key: Key,
) -> Result<u64, SqlError> {
    if key.primary {
        return add_primary_key(context, table, key).await;
    }
    let txn = transaction(context)?;
    change_table(context, &*txn, table, TableInfo::clone(table)).await?;
    let new = NewIndex::constraint(key.name, &key.columns, key.deferral);
    let placement = index::placement(context, table).await?;
    let index = Arc::new(index::enter(context, &*txn, table, &new, &placement, true).await?);
    let added = add_entries(context, &txn, (table, &index), whole_table(table), false).await;
    added.map_err(|error| error.sql)?;
    if key.deferral.is_some() {
        validate_unique(context, table, &index).await?;
    }
    Ok(table.id)
}

/// Refuses duplicates in the index of a deferrable constraint, which itself allows them.
pub(super) async fn validate_unique(
    context: &mut StatementContext,
    table: &TableInfo,
    index: &TableInfo,
) -> Result<(), SqlError> {
    let names: Vec<_> =
        index.indexed_columns().map(|column| quote_identifier(&column.name)).collect();
    let (list, columns): (_, Vec<_>) = (
        names.join(", "),
        index.indexed_columns().map(|it| build::column(&table.name, &it.name)).collect(),
    );
    let mut query = select_from(table, None, columns.clone(), not_null(columns.clone()));
    if let ast::SetExpr::Select(select) = query.body.as_mut() {
        select.group_by = ast::GroupByExpr::Expressions(columns, Vec::new());
        select.having =
            Some(build::binary(build::count(), ast::BinaryOperator::Gt, build::number(1)));
    }
    let Some(values) = first_row(context, query).await? else { return Ok(()) };
    Err(SqlError::new(
        SqlState::UNIQUE_VIOLATION,
        format!("could not create unique index \"{}\"", index.name),
    )
    .constraint(&index.name)
    .detail(format!("Key ({list})=({}) is duplicated.", values.join(", "))))
}

/// Records the name of a primary key, unless it is the default one.
pub(super) fn name_primary_key(
    context: &mut StatementContext,
    table: &TableInfo,
    name: Option<String>,
) -> Result<(), SqlError> {
    let Some(name) = name.filter(|name| *name != table.primary_key_name()) else { return Ok(()) };
    check_name(&name)?;
    properties::set(
        context,
        &*transaction(context)?,
        Subject::key(table.id),
        Property::KeyName(name),
    )
}

async fn add_primary_key(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    key: Key,
) -> Result<u64, SqlError> {
    if table.shown() == table.columns.len() {
        let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    let mut how = Rebuild::of(table);
    how.new.columns.truncate(table.shown());
    for &position in &key.columns {
        how.new.columns[position].nullable = false;
    }
    how.new.primary_key = key.columns;
    columns::check_key(&how.new)?;
    name_primary_key(context, table, key.name)?;
    rebuild(context, table, how).await
}

async fn drop_primary_key(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    name: &str,
    cascade: bool,
) -> Result<u64, SqlError> {
    let snapshot = context.catalog();
    if table.interleaved.is_some() || snapshot.children(table.id).next().is_some() {
        return Err(SqlError::unsupported(
            "dropping the primary key of an interleaved table or its parent is not supported",
        ));
    }
    let has_index = |key: &ForeignKey| {
        snapshot.indexes_of(table.id).any(|index| {
            snapshot.computed(index.id).is_none() && is_unique_on(index, &key.parent_columns)
        })
    };
    drop_references(context, table, name, cascade, |key| !has_index(key)).await?;
    let (table, txn) = (current(context, table.id)?, transaction(context)?);
    properties::remove(context, &*txn, table.id, |on, _| *on == Subject::key(table.id))?;
    let mut how = Rebuild::of(&table);
    how.new.primary_key = vec![table.columns.len()];
    how.new.columns.push(ColumnInfo::row_id());
    let id = rebuild(context, &table, how).await?;
    let views = view_dependencies::on_dropped_key(&context.scope(), id);
    let all = Dependents::of_views(
        &context.scope(),
        format!("constraint {name} on table {}", table.name),
        views,
    );
    if let Some(notice) = all.notice() {
        if !cascade {
            return Err(all.refuse());
        }
        drop::lock(context, &*txn, &all).await?;
        drop::take_all(context, &*txn, &all).await?;
        context.notice(notice);
    }
    Ok(id)
}

/// Drops the foreign keys that rest on a constraint, or refuses to without CASCADE.
async fn drop_references(
    context: &mut StatementContext,
    table: &TableInfo,
    name: &str,
    cascade: bool,
    rests: impl Fn(&ForeignKey) -> bool,
) -> Result<(), SqlError> {
    let snapshot = context.catalog();
    for (other, key) in
        snapshot.references_to(table.id).filter(|(_, key)| rests(key)).collect::<Vec<_>>()
    {
        if !cascade {
            let message = format!(
                "cannot drop constraint {name} on table {} because other objects depend on it",
                table.name
            );
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .detail(format!(
                    "constraint {} on table {} depends on index {name}",
                    key.name, other.name
                ))
                .hint("Use DROP ... CASCADE to drop the dependent objects too."));
        }
        Box::pin(drop_of(context, other.id, &key.name)).await?;
    }
    Ok(())
}

/// Drops a constraint of another table, as that is by now.
pub(super) async fn drop_of(
    context: &mut StatementContext,
    table: u64,
    name: &str,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let Some(table) = context.catalog().table_by_id(table).cloned() else { return Ok(()) };
    lock_rows(context, &*txn, [table.as_ref()]).await?;
    drop(context, &table, name, false, true).await.map(|_| ())
}

/// Drops the constraint of that name; the table's id then.
pub(super) async fn drop(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    name: &str,
    if_exists: bool,
    cascade: bool,
) -> Result<u64, SqlError> {
    let txn = transaction(context)?;
    let mut changed = TableInfo::clone(table);
    changed.checks.retain(|check| check.name != name);
    changed.foreign_keys.retain(|key| key.name != name);
    if changed != **table {
        return change_table(context, &*txn, table, changed).await.map(|()| table.id);
    }
    let snapshot = context.catalog();
    let is_it = |index: &&Arc<TableInfo>| {
        index.name == name && index.index.is_some_and(|info| info.constraint)
    };
    if let Some(index) = snapshot.indexes_of(table.id).find(is_it) {
        let gone = std::slice::from_ref(index);
        drop_references(context, table, name, cascade, |key| rests_on(&snapshot, key, gone))
            .await?;
        // A later foreign key to the table must see that the index is gone.
        let table = current(context, table.id)?;
        change_table(context, &*txn, &table, TableInfo::clone(&table)).await?;
        lock_rows(context, &*txn, [index.as_ref()]).await?;
        return drop::take_away(context, &*txn, &snapshot, gone).await.map(|()| table.id);
    }
    if name == snapshot.primary_key_name(table) && table.shown() == table.columns.len() {
        return drop_primary_key(context, table, name, cascade).await;
    }
    let message = format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name);
    if if_exists {
        let message = format!("{message}, skipping");
        context.notice(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
        return Ok(table.id);
    }
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
}
