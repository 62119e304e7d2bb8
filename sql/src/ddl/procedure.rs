//! CREATE and DROP PROCEDURE.

use std::sync::Arc;

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::store::procedure::{row_key, to_row};
use meridian_sql_catalog::{Argument, ProcedureInfo, TableInfo};
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::definition::{Mode, NewArgument, NewProcedure};
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::Mode as Lock;

use super::{
    ATTEMPTS, check_name, lock_rows, never_the_same, new_id, properties, retire_plans, transaction,
};
use crate::context::StatementContext;
use crate::error_mapping::{catalog_may_lag, txn_error};
use crate::outcome::Outcome;
use crate::plan::Scope;
use crate::plpgsql::{named, read};
use crate::tablets::Transaction;

/// The longest text of a procedure, in bytes.
const MAX_BODY: usize = 128 << 10;

pub(super) async fn create(
    context: &mut StatementContext,
    new: &NewProcedure,
) -> Result<Outcome, SqlError> {
    let txn = transaction(context)?;
    if let Some(language) = new.language.as_ref().map(fold).filter(|own| own != "plpgsql") {
        return Err(SqlError::unsupported(format!("language \"{language}\" is not supported"))
            .hint("Write it in plpgsql."));
    }
    let mut procedure = describe(&context.scope(), named(&new.name)?, &new.arguments, &new.body)?;
    if context.settings().is_on("check_function_bodies")
        && let Err(error) = read(&context.scope(), &procedure)
    {
        if !catalog_may_lag(&error) {
            return Err(error);
        }
        context.refresh(Timestamp::MIN).await?;
        read(&context.scope(), &procedure)?;
    }
    let replaced = take_away(context, &*txn, &procedure.name, new.or_replace).await?;
    if replaced && !new.or_replace {
        let message =
            format!("function \"{}\" already exists with same argument types", procedure.name);
        return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message).hint(
            "Use CREATE OR REPLACE PROCEDURE, or another name: procedures cannot be \
                 overloaded.",
        ));
    }
    procedure.id = new_id(context).await?;
    let snapshot = context.catalog();
    if let Some(old) = snapshot.procedure(&procedure.name) {
        properties::hand_over(context, &*txn, &snapshot, (old.id, procedure.id))?;
        properties::forget(context, &*txn, old.id)?;
    } else {
        properties::own(context, &*txn, procedure.id)?;
    }
    let (key, row) = to_row(&procedure)?;
    txn.put(key, row);
    let name = procedure.name.clone();
    context.change_catalog(|changes| changes.change_procedure(&name, Some(procedure)));
    Ok(Outcome::Done { tag: "CREATE PROCEDURE".to_owned() })
}

pub(super) async fn drop(
    context: &mut StatementContext,
    names: &[ast::ObjectName],
    if_exists: bool,
) -> Result<Outcome, SqlError> {
    let txn = transaction(context)?;
    for name in names {
        let name = named(name)?;
        if !remove(context, &*txn, &name).await? {
            let message = format!("procedure {name}() does not exist");
            if !if_exists {
                return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message));
            }
            context.notice(Notice::remark(format!("{message}, skipping")));
        }
    }
    Ok(Outcome::Done { tag: "DROP PROCEDURE".to_owned() })
}

/// Drops a procedure; whether it existed.
pub(super) async fn remove(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    name: &str,
) -> Result<bool, SqlError> {
    let exists = take_away(context, txn, name, true).await?;
    if let Some(old) = context.catalog().procedure(name).filter(|_| exists) {
        properties::forget(context, txn, old.id)?;
        txn.delete(row_key(name)?);
        context.change_catalog(|changes| changes.change_procedure(name, None));
    }
    Ok(exists)
}

/// The procedure or function that a statement describes. It has no id yet.
pub(super) fn describe(
    scope: &Scope,
    name: String,
    given: &[NewArgument],
    body: &str,
) -> Result<ProcedureInfo, SqlError> {
    check_name(&name)?;
    if body.len() > MAX_BODY {
        let message = format!("the text of a procedure is longer than {} KiB", MAX_BODY >> 10);
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let mut arguments: Vec<Argument> = Vec::new();
    for own in given {
        let name = fold(&own.name);
        check_name(&name)?;
        if !name.is_empty() && arguments.iter().any(|other| other.name == name) {
            let message = format!("parameter name \"{name}\" used more than once");
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let must_have = arguments.iter().any(|other| other.default.is_some());
        if must_have && own.default.is_none() && own.mode != Mode::Out {
            let message = "input parameters after one with a default value must also have defaults";
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        // As in PostgreSQL, an argument's type has no length.
        let pg_type = scope.routine_type(&own.data_type)?.without_modifier();
        arguments.push(Argument { name, mode: own.mode, pg_type, default: own.default.clone() });
    }
    Ok(ProcedureInfo { id: 0, name, arguments, body: body.to_owned() })
}

/// Locks the row of a procedure, and returns whether it exists. If it `goes`, the tables that it
/// names refuse older plans.
async fn take_away(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    name: &str,
    goes: bool,
) -> Result<bool, SqlError> {
    for _ in 0..ATTEMPTS {
        let rows = txn.get(vec![row_key(name)?], Lock::Update, context.lock_wait()).await;
        let row = rows.map_err(|error| txn_error(&error))?.into_iter().next().flatten();
        let known = context.catalog().procedure(name).cloned();
        let same = match (&known, row) {
            (Some(known), Some(row)) => to_row(known)? == (row.key, row.value),
            (None, None) => return Ok(false),
            _ => false,
        };
        let Some(known) = known.filter(|_| same) else {
            context.refresh(txn.seen()).await?;
            continue;
        };
        if !goes {
            return Ok(true);
        }
        let tables = tables_of(context, &known);
        if lock_rows(context, txn, tables.iter().map(AsRef::as_ref)).await? {
            retire_plans(context, txn, &tables).await?;
            return Ok(true);
        }
    }
    Err(never_the_same())
}

/// The tables that a procedure names, also through views.
fn tables_of(context: &StatementContext, procedure: &ProcedureInfo) -> Vec<Arc<TableInfo>> {
    let (scope, snapshot) = (context.scope(), context.catalog());
    // One that can't be read any more can't be run either.
    let Ok(program) = read(&scope, procedure) else { return Vec::new() };
    let mut tables: Vec<Arc<TableInfo>> = Vec::new();
    for name in program.relations() {
        let Ok(name) = object_name_to_table_reference(name.clone(), true) else { continue };
        let view = scope.view_named(&name).map(|view| snapshot.read_by(&view)).unwrap_or_default();
        let through = view.into_iter().filter_map(|id| snapshot.table_by_id(id).cloned());
        for table in scope.table_named(&name).into_iter().chain(through) {
            if !table.is_system() && !tables.iter().any(|own| own.id == table.id) {
                tables.push(table);
            }
        }
    }
    tables
}
