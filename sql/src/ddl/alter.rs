//! ALTER TABLE on columns and names. Constraints are in [`super::constraints`], placement in
//! [`super::placement`].
//!
//! Each clause changes the table's definition in the statement's transaction, rewrites rows where
//! needed, and updates dependent indexes, checks and foreign keys. No other transaction reads or
//! writes the table until the commit ([`super::change_table`]).
//!
//! # Caveats
//!
//! * A new column with a default is written into every row, in this one transaction. PostgreSQL
//!   stores the value in the catalog instead.
//! * A primary key that was given no name follows the name of its table.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self, AlterColumnOperation, AlterTableOperation};
use futures::TryStreamExt;
use meridian_sql_catalog::{ColumnInfo, OwnedBy, Property, TableInfo, codec};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{Notice, PgType, SqlError, SqlState};

use super::columns::{check_defaults, column, own_sequence};
use super::comment::Found;
use super::dependents::{Dependents, Thing, indexes_with, sequences_of};
use super::foreign_keys::NewReference;
use super::{
    altered, change_table, check_name, choose_name, column_type, constraints, drop, lock_rows,
    new_id, properties, reference, rename, sequence, stored_text, transaction, trigger, view,
};
use crate::bind::Unbound;
use crate::context::StatementContext;
use crate::outcome::Outcome;
use crate::plan::Parameters;
use crate::{query, write};

/// The ids of columns that a table was created with are smaller than this; those of others follow from the
/// version that they came with, so that none is used twice.
const FIRST_ADDED: u64 = 1_600;

pub(super) async fn alter_table(
    context: &mut StatementContext,
    alter: &ast::AlterTable,
) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: "ALTER TABLE".to_owned() });
    let txn = transaction(context)?;
    if context.scope().view_named(&reference(&alter.name)?).is_some() {
        return view::alter_as_table(context, alter).await;
    }
    if let [AlterTableOperation::RenameTable { table_name: ast::RenameTableNameKind::To(to) }] =
        alter.operations.as_slice()
        && let Ok(Found::Index(_) | Found::KeyIndex(_) | Found::Sequence(_)) =
            Found::of(&context.scope(), &alter.name)
    {
        let to = ast::Ident::with_quote('"', reference(to)?.table());
        return rename::relation(context, "table", &alter.name, &to).await.and_then(|()| done());
    }
    let Some(table) = altered(context, alter)? else { return done() };
    lock_rows(context, &*txn, [table.as_ref()]).await?;
    let (mut id, mut operations) = (table.id, alter.operations.as_slice());
    column_type::check_order(operations)?;
    while let Some(operation) = operations.first() {
        let (table, changes) = (current(context, id)?, column_type::leading_changes(operations));
        operations = &operations[changes.len().max(1)..];
        id = match changes.is_empty() {
            true => apply(context, &table, operation).await?,
            false => column_type::alter(context, &table, &changes).await?,
        };
    }
    done()
}

/// Does what one clause says; the table's id then.
async fn apply(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    operation: &AlterTableOperation,
) -> Result<u64, SqlError> {
    match operation {
        AlterTableOperation::AddColumn {
            if_not_exists, column_def, column_position: None, ..
        } => {
            return add_column(context, table, column_def, *if_not_exists).await;
        }
        AlterTableOperation::DropColumn { column_names, if_exists, drop_behavior, .. } => {
            let cascade = *drop_behavior == Some(ast::DropBehavior::Cascade);
            for name in column_names {
                drop_column(context, table.id, name, *if_exists, cascade).await?;
            }
        }
        AlterTableOperation::RenameColumn { old_column_name, new_column_name } => {
            rename_column(context, table, old_column_name, new_column_name).await?;
        }
        AlterTableOperation::RenameConstraint { old_name, new_name } => {
            rename::constraint(context, table, &fold(old_name), fold(new_name)).await?;
        }
        AlterTableOperation::AlterColumn { column_name, op } => {
            alter_column(context, table, column_name, op).await?;
        }
        AlterTableOperation::RenameTable { table_name } => {
            let (ast::RenameTableNameKind::As(name) | ast::RenameTableNameKind::To(name)) =
                table_name;
            rename::table(context, table, reference(name)?.table().to_owned()).await?;
        }
        AlterTableOperation::AddConstraint { constraint, not_valid: false } => {
            return constraints::add(context, table, constraint).await;
        }
        AlterTableOperation::DropConstraint { if_exists, name, drop_behavior } => {
            let cascade = *drop_behavior == Some(ast::DropBehavior::Cascade);
            return constraints::drop(context, table, &fold(name), *if_exists, cascade).await;
        }
        AlterTableOperation::EnableTrigger { name } => {
            trigger::set_enabled(context, table, name, 'O').await?;
        }
        AlterTableOperation::EnableAlwaysTrigger { name } => {
            trigger::set_enabled(context, table, name, 'A').await?;
        }
        AlterTableOperation::EnableReplicaTrigger { name } => {
            trigger::set_enabled(context, table, name, 'R').await?;
        }
        AlterTableOperation::DisableTrigger { name } => {
            trigger::set_enabled(context, table, name, 'D').await?;
        }
        other => {
            let message = format!("ALTER TABLE ... {other} is not supported");
            return Err(SqlError::unsupported(message));
        }
    }
    Ok(table.id)
}

/// A table as the transaction has left it so far.
pub(super) fn current(context: &StatementContext, table: u64) -> Result<Arc<TableInfo>, SqlError> {
    context
        .catalog()
        .table_by_id(table)
        .cloned()
        .ok_or_else(|| SqlError::internal("the table is gone"))
}

pub(super) fn position(table: &TableInfo, name: &ast::Ident) -> Result<usize, SqlError> {
    let name = fold(name);
    table.position(&name).filter(|&at| !table.columns[at].is_hidden()).ok_or_else(|| {
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        SqlError::new(SqlState::UNDEFINED_COLUMN, message)
    })
}

fn taken(table: &TableInfo, name: &str) -> Result<(), SqlError> {
    if table.position(name).is_none() {
        return Ok(());
    }
    let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
    Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message))
}

pub(super) fn full_name(table: &TableInfo) -> ast::ObjectName {
    build::name([&table.schema, &table.name])
}

/// `SELECT items FROM table AS alias WHERE` all conditions hold.
pub(super) fn select_from(
    table: &TableInfo,
    alias: Option<&str>,
    items: Vec<ast::Expr>,
    conditions: impl IntoIterator<Item = ast::Expr>,
) -> ast::Query {
    let condition = conditions
        .into_iter()
        .reduce(|all, next| build::binary(all, ast::BinaryOperator::And, next));
    build::select(
        build::numbered(items),
        vec![build::relation(full_name(table), alias.map(build::quoted))],
        condition,
    )
}

/// The first row of a query, in the statement's transaction.
pub(super) async fn first_row(
    context: &mut StatementContext,
    mut query: ast::Query,
) -> Result<Option<Vec<String>>, SqlError> {
    let limit = Some(build::number(1));
    query.limit_clause =
        Some(ast::LimitClause::LimitOffset { limit, offset: None, limit_by: Vec::new() });
    let Outcome::Rows { columns, mut batches, .. } =
        query::select(context, &Unbound::query(&query), &Parameters::default()).await?
    else {
        return Err(SqlError::internal("a query without rows"));
    };
    while let Some(batch) = batches.try_next().await? {
        if batch.num_rows() > 0 {
            let cell = |(column, of): (&datafusion::arrow::array::ArrayRef, PgType)| {
                let value = datafusion::common::ScalarValue::try_from_array(column, 0);
                value.map_or_else(|_| String::new(), |value| codec::display(&value, of))
            };
            let types = columns.iter().map(|column| column.pg_type);
            return Ok(Some(batch.columns().iter().zip(types).map(cell).collect()));
        }
    }
    Ok(None)
}

/// Adds a column with all that is said of it; the table's id then.
async fn add_column(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    definition: &ast::ColumnDef,
    if_not_exists: bool,
) -> Result<u64, SqlError> {
    let txn = transaction(context)?;
    let version = context.catalog_changes().version_of(table) + 1;
    let id = u32::try_from(FIRST_ADDED + version).unwrap_or(u32::MAX);
    let (mut new, keys) = column(&context.scope(), definition, id)?;
    if if_not_exists && table.position(&new.name).is_some() {
        let message = format!(
            "column \"{}\" of relation \"{}\" already exists, skipping",
            new.name, table.name
        );
        context.notice(Notice::new(SqlState::DUPLICATE_COLUMN, message));
        return Ok(table.id);
    }
    taken(table, &new.name)?;
    check_defaults(&context.scope(), std::slice::from_mut(&mut new))?;
    let sequence = own_sequence(definition, &new)?;
    if let Some((kind, sequence)) = &sequence {
        let snapshot = context.catalog();
        let is_taken = |name: &str| snapshot.is_taken(&table.schema, name);
        let name = choose_name((&table.name, &new.name), "seq", is_taken);
        let mut sequence = sequence.describe(&table.schema, &name)?;
        sequence.id = new_id(context).await?;
        new.default = Some(sequence::next_of(sequence.id).to_string());
        sequence.owner = Some((table.id, id, *kind));
        sequence::enter(context, &*txn, sequence).await?;
    }
    let required = !new.nullable;
    let name = new.name.clone();
    let has_default = new.default.is_some();
    new.nullable = true;
    let mut changed = TableInfo::clone(table);
    // A hidden column stays the last.
    changed.columns.insert(table.shown(), new);
    changed.primary_key.iter_mut().filter(|at| **at >= table.shown()).for_each(|at| *at += 1);
    change_table(context, &*txn, table, changed.clone()).await?;
    let computes = column_type::record(context, &changed, std::slice::from_ref(definition)).await?;
    if has_default || computes {
        write::count(
            context,
            Unbound::fill_column(&full_name(table), table.shown()),
            &Parameters::default(),
        )
        .await?;
    }
    if required {
        set_nullable(context, table.id, &name, false).await?;
    }
    let mut id = table.id;
    for key in keys {
        let table = current(context, id)?;
        id = constraints::add_key(context, &table, key.named(&table, &name)).await?;
    }
    for option in &definition.options {
        let table = current(context, id)?;
        match &option.option {
            ast::ColumnOption::Check(check) => {
                let name = option.name.as_ref().or(check.name.as_ref());
                constraints::add_check(context, &table, name, &check.expr).await?;
            }
            ast::ColumnOption::ForeignKey(key) => {
                let name = option.name.as_ref().or(key.name.as_ref());
                let new = NewReference { name, column: Some(&definition.name), key };
                id = constraints::add_reference(context, &table, &new).await?;
            }
            _ => {}
        }
    }
    Ok(id)
}

/// Says whether a column may be NULL, once no row has one where it may not.
async fn set_nullable(
    context: &mut StatementContext,
    table: u64,
    column: &str,
    nullable: bool,
) -> Result<(), SqlError> {
    let table = current(context, table)?;
    let position = table.position(column).ok_or_else(|| SqlError::internal("no such column"))?;
    if table.columns[position].nullable == nullable {
        return Ok(());
    }
    if !nullable {
        let is_null = ast::Expr::IsNull(Box::new(build::column(&table.name, column)));
        if first_row(context, select_from(&table, None, vec![build::number(1)], [is_null]))
            .await?
            .is_some()
        {
            let column = &table.columns[position].name;
            let message =
                format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
            return Err(SqlError::new(SqlState::NOT_NULL_VIOLATION, message));
        }
    } else if table.is_key_column(position) {
        let message = format!("column \"{column}\" is in a primary key");
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    change_column(context, &table, position, |column| column.nullable = nullable).await
}

/// Changes a column in the table's description and in those of its indexes.
pub(super) async fn change_column(
    context: &mut StatementContext,
    table: &TableInfo,
    position: usize,
    change: impl Fn(&mut ColumnInfo) + Send,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let id = table.columns[position].id;
    let mut changed = table.clone();
    change(&mut changed.columns[position]);
    change_table(context, &*txn, table, changed).await?;
    let indexes: Vec<_> = context.catalog().indexes_of(table.id).cloned().collect();
    for index in indexes {
        let mut changed = TableInfo::clone(&index);
        if let Some(column) = changed.columns.iter_mut().find(|column| column.id == id) {
            change(column);
            column.default = None;
            change_table(context, &*txn, &index, changed).await?;
        }
    }
    Ok(())
}

pub(super) async fn drop_column(
    context: &mut StatementContext,
    table: u64,
    name: &ast::Ident,
    if_exists: bool,
    cascade: bool,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let snapshot = context.catalog();
    let table =
        snapshot.table_by_id(table).ok_or_else(|| SqlError::internal("the table is gone"))?;
    let position = match position(table, name) {
        Err(_) if if_exists => {
            let (name, table) = (fold(name), &table.name);
            let message =
                format!("column \"{name}\" of relation \"{table}\" does not exist, skipping");
            context.notice(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
            return Ok(());
        }
        position => position?,
    };
    let column = table.columns[position].clone();
    if table.is_key_column(position) {
        return Err(SqlError::unsupported("dropping a column of the primary key is not supported")
            .hint("Create another table and copy the rows."));
    }
    let named = vec![Thing::Column(Arc::clone(table), column.id)];
    let dependents = Dependents::of(&context.scope(), named);
    if !(cascade || dependents.is_empty()) {
        return Err(dependents.refuse());
    }
    if let Some(notice) = dependents.notice() {
        context.notice(notice);
    }
    for (other, _) in dependents.changed() {
        lock_rows(context, &*txn, [other.as_ref()]).await?;
    }
    drop::take_all(context, &*txn, &dependents).await?;
    let snapshot = context.catalog();
    let indexes: Vec<_> = indexes_with(&snapshot, table, column.id).cloned().collect();
    lock_rows(context, &*txn, indexes.iter().map(AsRef::as_ref)).await?;
    drop::take_away(context, &*txn, &snapshot, &indexes).await?;
    let owned: Vec<_> = sequences_of(&snapshot, table.id, column.id).cloned().collect();
    sequence::take_away(context, &*txn, &owned)?;
    let table = current(context, table.id)?;
    let position = self::position(&table, name)?;
    let mut changed = TableInfo::clone(&table);
    changed.columns.remove(position);
    changed.primary_key.iter_mut().filter(|at| **at > position).for_each(|at| *at -= 1);
    changed.foreign_keys.retain(|key| !key.columns.contains(&column.id));
    changed
        .checks
        .retain(|check| !stored_text::mentions(&snapshot, &check.expression, &column.name));
    change_table(context, &*txn, &table, changed).await
}

async fn rename_column(
    context: &mut StatementContext,
    table: &TableInfo,
    from: &ast::Ident,
    to: &ast::Ident,
) -> Result<(), SqlError> {
    let (position, to) = (position(table, from)?, fold(to));
    check_name(&to)?;
    taken(table, &to)?;
    let mut table = table.clone();
    let (txn, snapshot, from) = (transaction(context)?, context.catalog(), fold(from));
    let rename = |text: &mut String| stored_text::rename(&snapshot, text, &from, &to);
    table.checks.iter_mut().for_each(|check| rename(&mut check.expression));
    let objects = [table.id].into_iter().chain(snapshot.indexes_of(table.id).map(|index| index.id));
    for (key, old) in objects.flat_map(|id| snapshot.properties_of(id)) {
        let mut new = old.clone();
        match &mut new {
            Property::Generated(_, text) => rename(text),
            Property::Computed(own) => own
                .expressions
                .iter_mut()
                .map(|(_, text)| text)
                .chain(&mut own.predicate)
                .for_each(rename),
            _ => {}
        }
        if new != *old {
            properties::change(context, &*txn, key.clone(), Some(new))?;
        }
    }
    trigger::rename_column(context, table.id, &from, &to)?;
    change_column(context, &table, position, |column| column.name.clone_from(&to)).await
}

fn refuse_identity(
    context: &StatementContext,
    table: &TableInfo,
    position: usize,
) -> Result<(), SqlError> {
    let (snapshot, column) = (context.catalog(), &table.columns[position]);
    if snapshot.sequence_of(table.id, column.id).is_none_or(|(_, kind)| kind == OwnedBy::Serial) {
        return Ok(());
    }
    Err(SqlError::syntax(format!(
        "column \"{}\" of relation \"{}\" is an identity column",
        column.name, table.name
    )))
}

async fn alter_column(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    name: &ast::Ident,
    operation: &AlterColumnOperation,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let position = position(table, name)?;
    let column = &table.columns[position];
    let mut changed = TableInfo::clone(table);
    match operation {
        AlterColumnOperation::SetNotNull => {
            return set_nullable(context, table.id, &column.name, false).await;
        }
        AlterColumnOperation::DropNotNull => {
            // PostgreSQL refuses this for an identity column, but released programs may use it.
            return set_nullable(context, table.id, &column.name, true).await;
        }
        AlterColumnOperation::SetDefault { .. } | AlterColumnOperation::DropDefault => {
            let snapshot = context.catalog();
            if snapshot.generation(table.id, column.id).is_some() {
                return Err(SqlError::syntax(format!(
                    "column \"{}\" of relation \"{}\" is a generated column",
                    column.name, table.name
                )));
            }
            refuse_identity(context, table, position)?;
            changed.columns[position].default = match operation {
                AlterColumnOperation::SetDefault { value } => Some(value.to_string()),
                _ => None,
            };
            check_defaults(&context.scope(), &mut changed.columns[position..=position])?;
        }
        other => {
            return Err(SqlError::unsupported(format!("ALTER COLUMN {other} is not supported")));
        }
    }
    change_table(context, &*txn, table, changed).await
}
