//! CREATE FUNCTION.

use datafusion::sql::sqlparser::ast::ObjectName;
use meridian_sql_catalog::{FunctionInfo, Property, PropertyKey};
use meridian_sql_parser::statement::routine::NewFunction;
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::Mode;

use super::procedure::describe;
use super::schema::creation_schema;
use super::{new_id, properties, transaction};
use crate::context::StatementContext;
use crate::plan::Scope;
use crate::plpgsql::read_function;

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
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let (schema, name) = creation_schema(context, &*txn, &new.name).await?;
    let scope = context.scope();
    if scope.is_built_in(&name) {
        return Err(SqlError::unsupported(format!(
            "overloading the built-in function {name} is not supported"
        )));
    }
    let mut function = FunctionInfo {
        routine: describe(&scope, name, &new.arguments, &new.body)?,
        schema: scope.snapshot.schema(&schema).ok_or_else(|| super::schema::missing(&schema))?,
        returns: scope.routine_type(&new.returns)?.without_modifier(),
        traits: new.traits,
    };
    if context.settings().is_on("check_function_bodies") {
        read_function(&scope, &function)?;
    }
    if let Some(Property::Function(old)) =
        properties::lock(context, &*txn, &key(&function), Mode::Update).await?
    {
        check_replaced(&old, &function, new.or_replace)?;
        scope.require_owner(old.routine.id, ("function", &old.routine.name))?;
        function.routine.id = old.routine.id;
    } else {
        function.routine.id = new_id(context).await?;
        properties::own(context, &*txn, function.routine.id)?;
    }
    properties::change(context, &*txn, key(&function), Some(Property::Function(function)))
}

fn check_replaced(
    old: &FunctionInfo,
    new: &FunctionInfo,
    or_replace: bool,
) -> Result<(), SqlError> {
    if old.routine.signature() != new.routine.signature() {
        return Err(SqlError::unsupported("overloading a function is not supported")
            .detail(format!("Function {} exists.", old.routine.signature())));
    }
    if !or_replace {
        let message =
            format!("function \"{}\" already exists with same argument types", old.routine.name);
        return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
    }
    if old.returns != new.returns {
        let hint = format!("Use DROP FUNCTION {} first.", old.routine.signature());
        return Err(SqlError::new(
            SqlState::INVALID_FUNCTION_DEFINITION,
            "cannot change return type of existing function",
        )
        .hint(hint));
    }
    Ok(())
}
