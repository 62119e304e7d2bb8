//! CREATE, ALTER and DROP TRIGGER, and ALTER TABLE ... ENABLE and DISABLE TRIGGER.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self, Expr};
use meridian_sql_catalog::{CatalogSnapshot, Subject, TableInfo, TriggerInfo, Triggers};
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::statement::trigger::{NewTrigger, TriggerEvent, TriggerName};
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_txn::{Mode, TableMode};

use super::alter::{current, position};
use super::stored_text::{self, mentions};
use super::{
    change_table, check_name, comment, function, lock_rows, new_id, no_table, properties,
    reference, refuse_system, table_locks, transaction,
};
use crate::bind::BoundTrigger;
use crate::context::StatementContext;
use crate::plan::Scope;

fn table_named(scope: &Scope, name: &ast::ObjectName) -> Result<Arc<TableInfo>, SqlError> {
    let name = reference(name)?;
    if let Some(schema) = name.schema() {
        scope.require_usage(scope.schema_meant(schema))?;
    }
    if scope.view_named(&name).is_some() {
        return Err(SqlError::unsupported("a trigger on a view is not supported"));
    }
    let table = scope.table_named(&name).ok_or_else(|| no_table(scope, &name))?;
    refuse_system(&table).map(|()| table)
}

/// Changes the triggers of a table, which waits for the transactions that rely on its definition.
async fn change(
    context: &mut StatementContext,
    table: u64,
    how: impl FnOnce(&mut Triggers) -> Result<(), SqlError> + Send,
) -> Result<(), SqlError> {
    let (txn, table) = (transaction(context)?, current(context, table)?);
    table_locks::lock(context, &table, TableMode::ShareRowExclusive).await?;
    lock_rows(context, &*txn, [table.as_ref()]).await?;
    let catalog = context.catalog();
    let mut triggers = catalog.triggers(table.id);
    how(&mut triggers)?;
    for old in catalog.triggers(table.id).all {
        let on = Subject::trigger(table.id, old.id);
        if triggers.all.iter().all(|it| it.id != old.id) && catalog.comment(&on).is_some() {
            comment::set(context, &*txn, on, None)?;
        }
    }
    triggers.all.sort_by(|one, other| one.name.cmp(&other.name));
    change_table(context, &*txn, &table, TableInfo::clone(&table)).await?;
    let (key, property) = triggers.property(table.id);
    properties::change(context, &*txn, key, property)
}

fn find<'t>(
    triggers: &'t mut Triggers,
    table: &TableInfo,
    name: &str,
) -> Result<&'t mut TriggerInfo, SqlError> {
    triggers.all.iter_mut().find(|it| it.name == name).ok_or_else(|| {
        SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("trigger \"{name}\" for table \"{}\" does not exist", table.name),
        )
    })
}

/// The table and the id of a trigger.
pub(super) fn named(scope: &Scope, name: &TriggerName) -> Result<(Arc<TableInfo>, u64), SqlError> {
    let table = table_named(scope, &name.table)?;
    let id = find(&mut scope.snapshot.triggers(table.id), &table, &name.trigger)?.id;
    Ok((table, id))
}

fn check_free(triggers: &Triggers, table: &TableInfo, name: &str) -> Result<(), SqlError> {
    if triggers.all.iter().any(|it| it.name == name) {
        let message = format!("trigger \"{name}\" for relation \"{}\" already exists", table.name);
        return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
    }
    check_name(name)
}

pub(super) async fn create(
    context: &mut StatementContext,
    new: &NewTrigger,
) -> Result<(), SqlError> {
    let (txn, scope) = (transaction(context)?, context.scope());
    let table = table_named(&scope, &new.name.table)?;
    scope.require(table.id, "t")?;
    if new.is_for_rows && new.events.contains(&TriggerEvent::Truncate) {
        return Err(SqlError::unsupported("TRUNCATE FOR EACH ROW triggers are not supported"));
    }
    let condition =
        new.condition.as_ref().map(|it| condition(&scope, &table, new, it)).transpose()?;
    let called = function::named(&scope, &new.function)?;
    scope.require_usage(scope.snapshot.schema_name(called.schema))?;
    scope.require_execute(called.routine.id, ("function", &called.routine.name))?;
    if !scope.snapshot.function_result(called.routine.id).is_trigger {
        let message = format!("function {} must return type trigger", called.routine.name);
        return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    }
    let columns = columns(&scope, &table, &new.columns)?;
    properties::lock(context, &*txn, &function::key(&called), Mode::Shared).await?;
    let mut trigger = TriggerInfo::new(new_id(context).await?, new, called.routine.id);
    (trigger.columns, trigger.condition) = (columns, condition);
    change(context, table.id, |triggers| {
        if let Some(at) =
            triggers.all.iter().position(|it| new.or_replace && it.name == trigger.name)
        {
            trigger.id = triggers.all.remove(at).id;
        }
        check_free(triggers, &table, &trigger.name)?;
        triggers.all.push(trigger);
        Ok(())
    })
    .await
}

/// The ids of the columns of UPDATE OF.
fn columns(scope: &Scope, table: &TableInfo, names: &[ast::Ident]) -> Result<Vec<u32>, SqlError> {
    let mut ids = Vec::new();
    for name in names {
        let column = &table.columns[position(table, name)?];
        if ids.contains(&column.id) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_COLUMN,
                format!("column \"{}\" specified more than once", column.name),
            ));
        }
        if scope.snapshot.generation(table.id, column.id).is_some() {
            return Err(SqlError::unsupported("a generated column in UPDATE OF is not supported"));
        }
        ids.push(column.id);
    }
    Ok(ids)
}

/// Checks WHEN, and returns its stored text.
fn condition(
    scope: &Scope,
    table: &Arc<TableInfo>,
    new: &NewTrigger,
    expr: &Expr,
) -> Result<String, SqlError> {
    if has_subquery(expr) {
        return Err(SqlError::unsupported("cannot use subquery in trigger WHEN condition"));
    }
    let pg_type = BoundTrigger::bind_condition(scope, table, expr.clone())?.pg_type;
    if pg_type != PgType::Bool {
        return Err(SqlError::new(
            SqlState::DATATYPE_MISMATCH,
            format!("argument of WHEN must be type boolean, not type {pg_type}"),
        ));
    }
    let is_generated = |name: Option<&str>| {
        let mut columns = table.columns.iter().filter(|it| name.is_none_or(|name| it.name == name));
        columns.any(|it| scope.snapshot.generation(table.id, it.id).is_some())
    };
    let refused = visit_expressions(expr, |expr| {
        let (row, column) = match expr {
            Expr::Identifier(row) => (fold(row), None),
            Expr::CompoundIdentifier(path) => (fold(&path[0]), build::column_name(expr)),
            Expr::QualifiedWildcard(row, _) => (row.to_string().to_lowercase(), None),
            _ => return ControlFlow::Continue(()),
        };
        ControlFlow::Break(match row.as_str() {
            "old" | "new" if !new.is_for_rows => {
                "statement trigger's WHEN condition cannot reference column values"
            }
            "old" if new.events.contains(&TriggerEvent::Insert) => {
                "INSERT trigger's WHEN condition cannot reference OLD values"
            }
            "new" if new.events.contains(&TriggerEvent::Delete) => {
                "DELETE trigger's WHEN condition cannot reference NEW values"
            }
            "new" if new.is_before && is_generated(column.as_deref()) => {
                "BEFORE trigger's WHEN condition cannot reference NEW generated columns"
            }
            _ => return ControlFlow::Continue(()),
        })
    });
    match refused.break_value() {
        Some(message) => Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)),
        None => scope.stored_condition(expr, table),
    }
}

/// The table of a trigger that exists and that the role may change.
fn owned_table(scope: &Scope, name: &TriggerName) -> Result<Arc<TableInfo>, SqlError> {
    let table = table_named(scope, &name.table)?;
    find(&mut scope.snapshot.triggers(table.id), &table, &name.trigger)?;
    scope.require_owner(table.id, ("relation", &table.name)).map(|()| table)
}

pub(super) async fn rename(
    context: &mut StatementContext,
    name: &TriggerName,
    to: &str,
) -> Result<(), SqlError> {
    let table = owned_table(&context.scope(), name)?;
    change(context, table.id, |triggers| {
        check_free(triggers, &table, to)?;
        find(triggers, &table, &name.trigger).map(|it| to.clone_into(&mut it.name))
    })
    .await
}

pub(super) async fn drop(
    context: &mut StatementContext,
    name: &TriggerName,
) -> Result<(), SqlError> {
    let table = owned_table(&context.scope(), name)?;
    remove(context, table.id, &name.trigger).await
}

pub(super) async fn remove(
    context: &mut StatementContext,
    table: u64,
    name: &str,
) -> Result<(), SqlError> {
    change(context, table, |triggers| {
        triggers.all.retain(|it| it.name != name);
        Ok(())
    })
    .await
}

/// Gives a trigger, or ALL or USER, a value of `pg_trigger.tgenabled`.
pub(super) async fn set_enabled(
    context: &mut StatementContext,
    table: &TableInfo,
    name: &ast::Ident,
    enabled: char,
) -> Result<(), SqlError> {
    let group = Some(fold(name))
        .filter(|it| name.quote_style.is_none() && matches!(it.as_str(), "all" | "user"));
    let has_keys =
        !table.foreign_keys.is_empty() || context.catalog().keys_to(table.id).next().is_some();
    let is_all = group.as_deref() == Some("all");
    if is_all && has_keys {
        context.require_superuser("enable or disable the triggers of foreign keys")?;
    }
    change(context, table.id, |triggers| {
        if is_all {
            triggers.skips_foreign_keys = has_keys && enabled == 'D';
        }
        match group {
            Some(_) => triggers.all.iter_mut().for_each(|it| it.enabled = enabled),
            None => find(triggers, table, &fold(name))?.enabled = enabled,
        }
        Ok(())
    })
    .await
}

/// Refuses a new foreign key from or to a table, if writes to that table would ignore it.
pub(super) fn require_enforced_keys(
    catalog: &CatalogSnapshot,
    table: &TableInfo,
) -> Result<(), SqlError> {
    if catalog.triggers(table.id).skips_foreign_keys {
        let message = format!(
            "adding a foreign key is not supported while those of \"{}\" are disabled",
            table.name
        );
        return Err(
            SqlError::unsupported(message).hint("Use ALTER TABLE ... ENABLE TRIGGER ALL first.")
        );
    }
    Ok(())
}

/// The triggers that name a column in UPDATE OF or WHEN.
pub(super) fn using_column(
    catalog: &CatalogSnapshot,
    table: &TableInfo,
    column: u32,
) -> Vec<TriggerInfo> {
    let is_named = |text: &String| {
        table.positions_of(&[column]).any(|at| mentions(catalog, text, &table.columns[at].name))
    };
    let mut all = catalog.triggers(table.id).all;
    all.retain(|it| it.columns.contains(&column) || it.condition.as_ref().is_some_and(is_named));
    all
}

/// Follows the renaming of a column.
pub(super) fn rename_column(
    context: &mut StatementContext,
    table: u64,
    from: &str,
    to: &str,
) -> Result<(), SqlError> {
    let catalog = context.catalog();
    let mut triggers = catalog.triggers(table);
    for text in triggers.all.iter_mut().filter_map(|it| it.condition.as_mut()) {
        stored_text::rename(&catalog, text, from, to);
    }
    if triggers == catalog.triggers(table) {
        return Ok(());
    }
    let (key, property) = triggers.property(table);
    properties::change(context, &*transaction(context)?, key, property)
}
