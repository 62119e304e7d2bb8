//! CALL and DO: evaluates the arguments, runs the routine, and retries it after conflicts.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::datatypes::Schema;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::StreamExt;
use futures::future::BoxFuture;
use meridian_sql_catalog::{Argument, ProcedureInfo};
use meridian_sql_parser::parameters::{parameter_count, placeholder};
use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{ColumnDescription, PgType, SqlError, SqlState};

use super::interpreter::Run;
use super::program::Program;
use super::reexecution::{Answer, SequencedCall, pack};
use super::routing::needs_gateway;
use super::{Executor, compiled, named, read};
use crate::context::{SessionParameters, StatementContext};
use crate::error_mapping::{sql_error, txn_error};
use crate::outcome::Outcome;
use crate::plan::{Parameters, Scope};
use crate::query;
use crate::tablets::backoff::Backoff;
use crate::tablets::serialization::{decode, encode};

fn missing(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_FUNCTION, format!("procedure {name} does not exist"))
}

/// What a CALL gives for each argument.
pub(super) fn given<'c>(
    procedure: &ProcedureInfo,
    call: &'c ast::Function,
) -> Result<Vec<Option<&'c ast::Expr>>, SqlError> {
    let arguments: &[ast::FunctionArg] = match &call.args {
        ast::FunctionArguments::None => &[],
        ast::FunctionArguments::List(list) => &list.args,
        ast::FunctionArguments::Subquery(_) => {
            return Err(SqlError::syntax("syntax error in CALL"));
        }
    };
    let mut given = vec![None; procedure.arguments.len()];
    let none = || {
        let (name, signature) = (&procedure.name, procedure.signature());
        SqlError::new(
            SqlState::UNDEFINED_FUNCTION,
            format!("procedure {name} does not exist with these arguments"),
        )
        .detail(format!("The procedure is {signature}. Output parameters need arguments too."))
    };
    for (place, argument) in arguments.iter().enumerate() {
        let (place, value) = match argument {
            ast::FunctionArg::Unnamed(value) => (place, value),
            ast::FunctionArg::Named { name, arg, .. } => {
                let name = fold(name);
                let place = procedure.arguments.iter().position(|own| own.name == name);
                (place.ok_or_else(none)?, arg)
            }
            ast::FunctionArg::ExprNamed { .. } => return Err(none()),
        };
        let ast::FunctionArgExpr::Expr(value) = value else { return Err(none()) };
        match given.get_mut(place) {
            Some(slot @ None) => *slot = Some(value),
            _ => return Err(none()),
        }
    }
    let complete = given.iter().zip(&procedure.arguments);
    if complete.into_iter().any(|(given, own)| given.is_none() && own.default.is_none()) {
        return Err(none());
    }
    Ok(given)
}

/// The expression and the type of each argument. Those that are only outputs are NULL.
pub(super) fn arguments<'c>(
    scope: &Scope,
    procedure: &ProcedureInfo,
    call: &'c ast::Function,
) -> Result<Vec<(Cow<'c, ast::Expr>, PgType)>, SqlError> {
    let complete = |(given, own): (Option<&'c ast::Expr>, &Argument)| {
        let expr = match (given, &own.default) {
            (Some(given), _) if own.mode != Mode::Out => Cow::Borrowed(given),
            (_, Some(default)) if own.mode != Mode::Out => {
                Cow::Owned(scope.snapshot.expression(default)?)
            }
            _ => Cow::Owned(build::null()),
        };
        Ok((expr, scope.snapshot.current_type(own.pg_type)))
    };
    given(procedure, call)?.into_iter().zip(&procedure.arguments).map(complete).collect()
}

fn results(procedure: &ProcedureInfo) -> Option<Arc<[ColumnDescription]>> {
    let column = |argument: &Argument| ColumnDescription::new(&argument.name, argument.pg_type);
    let columns: Arc<[_]> = procedure.results().map(column).collect();
    (!columns.is_empty()).then_some(columns)
}

/// The types of a CALL's parameters, and the columns of what it answers.
pub(crate) fn describe(
    scope: &Scope,
    call: &ast::Function,
    given_types: &[Option<PgType>],
) -> Result<(Vec<PgType>, Option<Arc<[ColumnDescription]>>), SqlError> {
    let name = named(&call.name)?;
    let procedure = scope.snapshot.procedure(&name).ok_or_else(|| missing(&name))?;
    let mut types = given_types.to_vec();
    types.resize(parameter_count(call)?.max(types.len()), None);
    for (value, argument) in given(procedure, call)?.into_iter().zip(&procedure.arguments) {
        if let Some(place) = value.and_then(placeholder)
            && let Some(slot @ None) = types.get_mut(place)
        {
            *slot = Some(scope.snapshot.current_type(argument.pg_type));
        }
    }
    let types = types.into_iter().map(|of| of.unwrap_or(PgType::Text)).collect();
    Ok((types, results(procedure)))
}

/// One row of arguments.
pub(super) fn row<'a>(
    values: impl Iterator<Item = (&'a Argument, &'a ScalarValue)>,
) -> Result<RecordBatch, SqlError> {
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for (argument, value) in values {
        let array = value.to_array().map_err(|error| sql_error(&error))?;
        let field = argument.pg_type.field(&argument.name, true);
        fields.push(field.with_data_type(array.data_type().clone()));
        arrays.push(array);
    }
    let row = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays);
    row.map_err(|error| sql_error(&error.into()))
}

/// What a statement runs.
#[derive(Clone, Copy)]
enum Callee<'c> {
    Procedure(&'c ast::Function, &'c Parameters),
    /// The text of a DO.
    Block(&'c str),
}

/// A procedure that has run, and the last values of its parameters.
pub(super) type Called = (Arc<ProcedureInfo>, Vec<ScalarValue>);

/// Where a procedure runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    /// In a transaction that it cannot end.
    Transaction,
    /// In a procedure that may end its transaction.
    Procedure,
    /// In an autocommit statement.
    Client,
}

/// CALL; a transaction of its own if it comes `alone`.
pub(crate) fn call<'a>(
    executor: &'a mut dyn Executor,
    call: &'a ast::Function,
    parameters: &'a Parameters,
    alone: bool,
) -> BoxFuture<'a, Result<Outcome, SqlError>> {
    Box::pin(async move {
        let (procedure, values) = run(executor, Callee::Procedure(call, parameters), alone).await?;
        answered(&procedure, &values)
    })
}

/// The same for DO.
pub(crate) fn run_block<'a>(
    executor: &'a mut dyn Executor,
    body: &'a str,
    alone: bool,
) -> BoxFuture<'a, Result<Outcome, SqlError>> {
    Box::pin(async move {
        run(executor, Callee::Block(body), alone)
            .await
            .map(|_| Outcome::Done { tag: "DO".to_owned() })
    })
}

async fn run(
    executor: &mut dyn Executor,
    callee: Callee<'_>,
    alone: bool,
) -> Result<Called, SqlError> {
    let caller = if alone { Caller::Client } else { Caller::Transaction };
    let (mut again, commits) =
        (Backoff::new(executor.context().tablets().as_ref()), executor.context().commits());
    loop {
        executor.context_mut().open_series();
        executor.context_mut().use_block().await?;
        let txn = executor.context().block_txn().cloned();
        let done = match callee {
            Callee::Procedure(call, parameters) => {
                attempt(executor, call, parameters, caller).await
            }
            Callee::Block(body) => attempt_block(executor, body, caller).await,
        };
        let error = match done {
            Ok(called) if !alone => return Ok(called),
            Ok((procedure, values)) => match executor.context_mut().finish().await {
                Ok(()) => {
                    let Some(answer) = txn.and_then(|txn| txn.answer()) else {
                        return Ok((procedure, values));
                    };
                    let answer: Answer = decode(&answer).map_err(|error| txn_error(&error))?;
                    return Ok((procedure, answer.tell(executor)?));
                }
                Err(error) => {
                    if error.sqlstate == SqlState::SERIALIZATION_FAILURE {
                        executor
                            .context_mut()
                            .skipped_reexecutions
                            .insert(procedure.id, SKIPPED_REEXECUTIONS);
                    }
                    error
                }
            },
            Err(error) => executor.context().confirm_against_locks(error).await,
        };
        if !alone {
            return Err(error);
        }
        executor.context_mut().fail(&error);
        // What the routine itself has committed must not happen twice.
        if error.sqlstate != SqlState::SERIALIZATION_FAILURE
            || executor.context().commits() != commits
            || !again.pause().await
        {
            return Err(error);
        }
        executor.context().begin_catalog().await?;
        executor.context_mut().count_retry(&error);
        executor.context_mut().take_notices();
    }
}

async fn attempt_block(
    executor: &mut dyn Executor,
    body: &str,
    caller: Caller,
) -> Result<Called, SqlError> {
    let name = "inline_code_block".to_owned();
    let block =
        ProcedureInfo { id: 0, name: name.clone(), arguments: Vec::new(), body: body.to_owned() };
    let program = Program { signature: name, ..read(&executor.context().scope(), &block)? };
    let mut run = Run::new(&program, Vec::new())?;
    run.may_end_transaction = caller != Caller::Transaction;
    run.procedure(executor, 0).await.map(|(values, _)| (Arc::new(block), values))
}

fn answered(procedure: &ProcedureInfo, values: &[ScalarValue]) -> Result<Outcome, SqlError> {
    let Some(columns) = results(procedure) else {
        return Ok(Outcome::Done { tag: "CALL".to_owned() });
    };
    let all = procedure.arguments.iter().zip(values);
    let row = row(all.filter(|(argument, _)| argument.mode != Mode::In))?;
    let batches = futures::stream::iter([Ok(row)]).boxed();
    Ok(Outcome::Rows { columns, batches, tag: "CALL", counted: false })
}

/// Runs a procedure in the session's transaction.
pub(super) async fn attempt(
    executor: &mut dyn Executor,
    call: &ast::Function,
    parameters: &Parameters,
    caller: Caller,
) -> Result<Called, SqlError> {
    let name = named(&call.name)?;
    let procedure =
        executor.context().catalog().procedure(&name).cloned().ok_or_else(|| missing(&name))?;
    let program = compiled(&*executor, &procedure)?;
    let (mut values, calls) = (Vec::new(), executor.context().function_calls());
    let scope = executor.context().scope();
    let arguments = arguments(&scope, &procedure, call)?;
    if executor.is_guest()
        && (!program.is_portable(&scope, procedure.id)
            || arguments.iter().any(|(it, _)| scope.needs_session(it.as_ref())))
    {
        return Err(needs_gateway());
    }
    for (expr, pg_type) in arguments {
        values.push(query::evaluate(executor.context_mut(), &expr, parameters, pg_type).await?);
    }
    let repeats = caller == Caller::Client
        && executor.context().temporary_schema().is_none()
        && !executor.context().resources().protocol.has_leaders()
        && program.is_closed(&scope)
        // A re-execution would not repeat what a function in an argument has read or written.
        && executor.context().function_calls() == calls
        && !skips_reexecution(executor.context_mut(), procedure.id);
    let arguments = repeats.then(|| pack(&procedure, &values)).transpose()?;
    let mut run = Run::new(&program, values)?;
    run.may_end_transaction = caller != Caller::Transaction;
    let (values, trail) = run.procedure(executor, procedure.arguments.len()).await?;
    if let (Some(arguments), Some(txn), Some(began)) =
        (arguments, executor.context().block_txn(), executor.context().began())
    {
        let SessionParameters { user, database, options: settings, .. } =
            executor.context().parameters();
        let id = procedure.id;
        let call = SequencedCall { name, id, user, database, settings, began, arguments, trail };
        txn.repeats(encode(&call).map_err(|error| txn_error(&error))?.to_vec());
    }
    Ok((procedure, values))
}

/// After a failed re-execution, this many of the session's calls of the procedure are not re-executed.
/// They would probably write rows that are not locked for them.
const SKIPPED_REEXECUTIONS: u32 = 100;

/// Whether this call is one of them.
fn skips_reexecution(context: &mut StatementContext, procedure: u64) -> bool {
    let Some(left) = context.skipped_reexecutions.remove(&procedure) else { return false };
    if left > 1 {
        context.skipped_reexecutions.insert(procedure, left - 1);
    }
    true
}
