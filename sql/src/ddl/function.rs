//! CREATE FUNCTION.

use datafusion::sql::sqlparser::ast::ObjectName;
use meridian_sql_catalog::{FunctionInfo, FunctionResult, Property, PropertyKey, Subject};
use meridian_sql_parser::statement::routine::NewFunction;
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_txn::Mode;

use super::procedure::describe;
use super::schema::creation_schema;
use super::{new_id, properties, transaction};
use crate::context::StatementContext;
use crate::plan::Scope;
use crate::plpgsql::read_function;
use crate::tablets::Transaction;

pub(super) fn key(of: &FunctionInfo) -> PropertyKey {
    PropertyKey::function(of.schema, &of.routine.name)
}

/// The user function with this name.
pub(super) fn named(scope: &Scope, name: &ObjectName) -> Result<FunctionInfo, SqlError> {
    let missing =
        || SqlError::new(SqlState::UNDEFINED_FUNCTION, format!("function {name}() does not exist"));
    scope.user_function(name).cloned().ok_or_else(missing)
}

pub(super) async fn create(
    context: &mut StatementContext,
    new: &NewFunction,
    mut result: FunctionResult,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let (schema, name) = creation_schema(context, &*txn, &new.name).await?;
    let scope = context.scope();
    if scope.is_built_in(&name) {
        return Err(SqlError::unsupported(format!(
            "overloading the built-in function {name} is not supported"
        )));
    }
    result.row_type = scope.row_type(&new.returns).map(|table| table.id);
    let mut function = FunctionInfo {
        routine: describe(&scope, name, &new.arguments, &new.body)?,
        schema: scope.snapshot.schema(&schema).ok_or_else(|| super::schema::missing(&schema))?,
        returns: match result.row_type {
            Some(_) => PgType::Record,
            None => scope.routine_type(&new.returns)?.without_modifier(),
        },
        traits: new.traits,
    };
    check_outputs(&function, result)?;
    if result.is_trigger && (new.traits.is_sql || !new.arguments.is_empty()) {
        let message = if new.traits.is_sql {
            "SQL functions cannot return type trigger"
        } else {
            "trigger functions cannot have declared arguments"
        };
        return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message));
    }
    if let Some(Property::Function(old)) =
        properties::lock(context, &*txn, &key(&function), Mode::Update).await?
    {
        let old_result = scope.snapshot.function_result(old.routine.id);
        check_replaced((&old, old_result), (&function, result), new.or_replace)?;
        scope.require_owner(old.routine.id, ("function", &old.routine.name))?;
        function.routine.id = old.routine.id;
    } else {
        function.routine.id = new_id(context).await?;
        properties::own(context, &*txn, function.routine.id)?;
    }
    if result != FunctionResult::default() {
        set_result(context, &*txn, &function, result)?;
    }
    properties::change(context, &*txn, key(&function), Some(Property::Function(function.clone())))?;
    if context.settings().is_on("check_function_bodies") {
        read_function(&context.scope(), &function, None)?;
    }
    Ok(())
}

fn set_result(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    function: &FunctionInfo,
    result: FunctionResult,
) -> Result<(), SqlError> {
    properties::set(
        context,
        txn,
        Subject::relation(function.routine.id),
        Property::function_result(result),
    )
}

/// Makes the functions that return rows of a table refer to its rewritten copy.
pub(super) fn hand_over(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    from: u64,
    to: u64,
) -> Result<(), SqlError> {
    let catalog = context.catalog();
    catalog.functions_returning(from).iter().try_for_each(|function| {
        let mut result = catalog.function_result(function.routine.id);
        result.row_type = Some(to);
        set_result(context, txn, function, result)
    })
}

/// The result type must be the one that the output parameters imply.
fn check_outputs(function: &FunctionInfo, result: FunctionResult) -> Result<(), SqlError> {
    let mut outputs = function.routine.results();
    let Some(first) = outputs.next() else { return Ok(()) };
    let implied = if outputs.next().is_some() { PgType::Record } else { first.pg_type };
    if implied == function.returns && result.row_type.is_none() {
        return Ok(());
    }
    let message = format!(
        "function result type must be {} because of OUT parameters",
        implied.display_name()
    );
    Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message))
}

/// An enum type is stored with the name and the labels that it had, so types are compared by their ids.
fn check_replaced(
    (old, old_result): (&FunctionInfo, FunctionResult),
    (new, new_result): (&FunctionInfo, FunctionResult),
    or_replace: bool,
) -> Result<(), SqlError> {
    let inputs =
        |it: &FunctionInfo| it.routine.inputs().map(|it| it.pg_type.oid()).collect::<Vec<_>>();
    if inputs(old) != inputs(new) {
        return Err(SqlError::unsupported("overloading a function is not supported")
            .detail(format!("Function {} exists.", old.routine.signature())));
    }
    if !or_replace {
        let message =
            format!("function \"{}\" already exists with same argument types", old.routine.name);
        return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
    }
    let returned = |it: &FunctionInfo, result: FunctionResult| {
        let columns = it.routine.results().filter(|_| it.returns == PgType::Record);
        let columns: Vec<_> = columns.map(|it| (it.name.clone(), it.pg_type.oid())).collect();
        (it.returns.oid(), columns, result.is_set, result.is_trigger, result.row_type)
    };
    if returned(old, old_result) != returned(new, new_result) {
        let hint = format!("Use DROP FUNCTION {} first.", old.routine.signature());
        return Err(SqlError::new(
            SqlState::INVALID_FUNCTION_DEFINITION,
            "cannot change return type of existing function",
        )
        .hint(hint));
    }
    Ok(())
}
