//! Calls a user function.
//!
//! A function is compiled like a procedure, with one more variable for its result. The statements of a
//! function in SQL become steps, the last of which selects into that variable.

use std::sync::PoisonError;

use datafusion::common::ScalarValue;
use meridian_sql_types::assign::assign;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::interpreter::{Run, null};
use super::{Executor, read_function};

/// Runs the function with this id in the session's transaction.
pub(crate) async fn call_function(
    executor: &mut dyn Executor,
    id: u64,
    arguments: Vec<ScalarValue>,
) -> Result<ScalarValue, SqlError> {
    executor.context_mut().open_series();
    executor.context_mut().use_block().await?;
    let scope = executor.context().scope();
    let function = scope.snapshot.function_by_id(id).cloned();
    let function = function.ok_or_else(|| {
        SqlError::new(SqlState::UNDEFINED_FUNCTION, "the function was dropped during the statement")
    })?;
    scope.require_execute(id, ("function", &function.routine.name))?;
    if function.traits.strict && arguments.iter().any(ScalarValue::is_null) {
        return null(function.returns);
    }
    let program = executor.programs().lock().unwrap_or_else(PoisonError::into_inner).get(
        &scope,
        id,
        || read_function(&scope, &function),
    )?;
    match Run::new(&function.routine, &program, arguments, None)?.result(executor).await? {
        _ if function.returns == PgType::Void => Ok(ScalarValue::from("")),
        Some(value) if value.data_type() == function.returns.arrow_type() => Ok(value),
        Some(value) => assign(&value, function.returns, function.returns, "result", &scope.format),
        None => Err(SqlError::new(
            SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
            "control reached end of function without RETURN",
        )),
    }
}
