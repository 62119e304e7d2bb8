//! Calls a user function, from an expression or as a trigger.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_sql_catalog::FunctionInfo;
use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_types::{SqlError, SqlState};

use super::interpreter::{Results, Run, null};
use super::program::Program;
use super::{Executor, read_function};
use crate::expr::TriggerCall;
use crate::expr::result_shape::{ListCall, ResultShape};
use crate::plan::Scope;
use crate::plan::cache::CacheKey;

fn function(scope: &Scope, id: u64) -> Result<&FunctionInfo, SqlError> {
    scope.snapshot.function_by_id(id).ok_or_else(|| {
        SqlError::new(SqlState::UNDEFINED_FUNCTION, "the function was dropped during the statement")
    })
}

fn program(scope: &Scope, function: &FunctionInfo) -> Result<Arc<Program>, SqlError> {
    scope.cached(CacheKey::of_object(scope, function.routine.id), || {
        read_function(scope, function, None)
    })
}

/// Whether a function may read or write tables.
pub(crate) fn uses_tables(scope: &Scope, id: u64) -> Result<bool, SqlError> {
    // An error in its text is reported if it is called.
    let program = program(scope, function(scope, id)?);
    Ok(program.is_ok_and(|it| it.may_use_any_table || !it.relations.is_empty()))
}

/// Runs the function with this id in the session's transaction.
pub(crate) async fn call_function(
    executor: &mut dyn Executor,
    id: u64,
    mut arguments: Vec<ScalarValue>,
) -> Result<ScalarValue, SqlError> {
    let scope = executor.context().scope();
    let function = function(&scope, id)?;
    scope.require_execute(id, ("function", &function.routine.name))?;
    if scope.snapshot.function_result(id).is_trigger {
        return Err(SqlError::unsupported("trigger functions can only be called as triggers"));
    }
    let (routine, inputs) = (&function.routine, function.routine.inputs().count());
    let list_call = match arguments.get(inputs..) {
        Some([]) => None,
        Some([ScalarValue::Utf8(Some(text))]) => ListCall::parse(&scope.snapshot, text),
        _ => return Err(SqlError::internal("a function is called with other arguments")),
    };
    arguments.truncate(inputs);
    let shape = ResultShape::of(&scope.snapshot, function)
        .called_as(&list_call.clone().unwrap_or_default());
    let mut results = Results::new(shape);
    if !(function.traits.strict && arguments.iter().any(ScalarValue::is_null)) {
        if !function.traits.is_sql {
            for (at, output) in
                routine.arguments.iter().enumerate().filter(|(_, it)| it.mode == Mode::Out)
            {
                arguments.insert(at, null(output.pg_type)?);
            }
        }
        let program = program(&scope, function)?;
        results = Run::new(&program, arguments)?.function(executor, function, results).await?;
    }
    results.into_value(list_call.as_ref())
}

/// Runs a trigger's function. As in PostgreSQL, only the creator of the trigger has needed EXECUTE on it.
pub(crate) async fn fire(
    executor: &mut dyn Executor,
    call: TriggerCall,
) -> Result<ScalarValue, SqlError> {
    let scope = executor.context().scope();
    let function = function(&scope, call.trigger.function)?;
    let key =
        CacheKey::new(&scope, format!("{} on {}", function.routine.id, call.table.id), Vec::new());
    let program = scope.cached(key, || read_function(&scope, function, Some(&call.table)))?;
    Run::new(&program, Vec::new())?.trigger(executor, call).await
}
