//! CREATE FUNCTION.

use datafusion::sql::sqlparser::ast::ObjectName;
use meridian_sql_catalog::{
    DeclaredType, FunctionInfo, FunctionResult, Property, PropertyKey, Signature, Subject,
};
use meridian_sql_functions::extensions::with_function;
use meridian_sql_parser::statement::definition;
use meridian_sql_parser::statement::routine::NewFunction;
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_txn::Mode;

use super::procedure::{describe, set_signature};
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
    if with_function(&name).is_some_and(|it| scope.snapshot.has_extension(&schema, it.name)) {
        let message = format!("overloading the extension's function {name} is not supported");
        return Err(SqlError::unsupported(message));
    }
    let (routine, mut signature) = describe(&scope, name, &new.arguments, &new.body)?;
    let (returns, declared) = scope.routine_type(&new.returns)?;
    match declared {
        Some(DeclaredType::Row(id)) => result.row_type = Some(id),
        other => signature.result = other,
    }
    let mut function = FunctionInfo {
        routine,
        schema: scope.snapshot.schema(&schema).ok_or_else(|| super::schema::missing(&schema))?,
        returns: returns.without_modifier(),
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
        let old_signature = scope.snapshot.signature(old.routine.id);
        check_replaced(
            (&old, old_result, &old_signature),
            (&function, result, &signature),
            new.or_replace,
        )?;
        scope.require_owner(old.routine.id, ("function", &old.routine.name))?;
        function.routine.id = old.routine.id;
    } else {
        function.routine.id = new_id(context).await?;
        properties::own(context, &*txn, function.routine.id)?;
    }
    if result != FunctionResult::default() {
        set_result(context, &*txn, function.routine.id, result)?;
    }
    set_signature(context, function.routine.id, &signature)?;
    properties::change(context, &*txn, key(&function), Some(Property::Function(function.clone())))?;
    if context.settings().is_on("check_function_bodies") {
        read_function(&context.scope(), &function, None)?;
    }
    Ok(())
}

fn set_result(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    function: u64,
    result: FunctionResult,
) -> Result<(), SqlError> {
    properties::set(context, txn, Subject::relation(function), Property::function_result(result))
}

/// Makes the functions that take or return rows of a table refer to its rewritten copy.
pub(super) fn hand_over(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    from: u64,
    to: u64,
) -> Result<(), SqlError> {
    let catalog = context.catalog();
    for function in catalog.routines_declaring(from) {
        let (mut result, mut signature) =
            (catalog.function_result(function), catalog.signature(function));
        if result.row_type == Some(from) {
            result.row_type = Some(to);
            set_result(context, txn, function, result)?;
        }
        for declared in signature.arguments.iter_mut().flatten().filter(|it| it.id() == Some(from))
        {
            *declared = DeclaredType::Row(to);
        }
        set_signature(context, function, &signature)?;
    }
    Ok(())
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
    (old, old_result, old_signature): (&FunctionInfo, FunctionResult, &Signature),
    (new, new_result, new_signature): (&FunctionInfo, FunctionResult, &Signature),
    or_replace: bool,
) -> Result<(), SqlError> {
    let inputs = |it: &FunctionInfo, signature: &Signature| {
        let all = it.routine.arguments.iter().enumerate();
        let inputs = all.filter(|(_, it)| it.mode != definition::Mode::Out);
        inputs.map(|(at, it)| (it.pg_type.oid(), signature.argument(at))).collect::<Vec<_>>()
    };
    if inputs(old, old_signature) != inputs(new, new_signature) {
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
    if returned(old, old_result) != returned(new, new_result)
        || old_signature.result != new_signature.result
    {
        let hint = format!("Use DROP FUNCTION {} first.", old.routine.signature());
        return Err(SqlError::new(
            SqlState::INVALID_FUNCTION_DEFINITION,
            "cannot change return type of existing function",
        )
        .hint(hint));
    }
    Ok(())
}
