//! Calls a user function.
//!
//! A function is compiled like a procedure, with one more variable for its result. The statements of a
//! function in SQL become steps, the last of which selects into that variable.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_sql_catalog::FunctionInfo;
use meridian_sql_types::assign::assign;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::interpreter::{Run, null};
use super::program::Program;
use super::{Executor, read_function};
use crate::plan::Scope;
use crate::plan::cache::CacheKey;

fn function(scope: &Scope, id: u64) -> Result<&FunctionInfo, SqlError> {
    scope.snapshot.function_by_id(id).ok_or_else(|| {
        SqlError::new(SqlState::UNDEFINED_FUNCTION, "the function was dropped during the statement")
    })
}

fn program(scope: &Scope, function: &FunctionInfo) -> Result<Arc<Program>, SqlError> {
    scope.cached(CacheKey::of_object(scope, function.routine.id), || read_function(scope, function))
}

/// Whether a function names a relation or calls another user function.
pub(crate) fn uses_tables(scope: &Scope, id: u64) -> Result<bool, SqlError> {
    // An error in its text is reported if it is called.
    let program = program(scope, function(scope, id)?);
    Ok(program.is_ok_and(|it| it.calls_functions || !it.relations.is_empty()))
}

/// Runs the function with this id in the session's transaction.
pub(crate) async fn call_function(
    executor: &mut dyn Executor,
    id: u64,
    arguments: Vec<ScalarValue>,
) -> Result<ScalarValue, SqlError> {
    let scope = executor.context().scope();
    let function = function(&scope, id)?;
    scope.require_execute(id, ("function", &function.routine.name))?;
    if function.traits.strict && arguments.iter().any(ScalarValue::is_null) {
        return null(function.returns);
    }
    let program = program(&scope, function)?;
    match Run::new(&function.routine, &program, arguments, None)?.result(executor).await? {
        _ if function.returns == PgType::Void => {
            Ok(ScalarValue::Utf8((!function.traits.is_sql).then(String::new)))
        }
        Some(value) if value.data_type() == function.returns.arrow_type() => Ok(value),
        Some(value) => assign(&value, function.returns, function.returns, "result", &scope.format),
        None => Err(SqlError::new(
            SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
            "control reached end of function without RETURN",
        )),
    }
}
