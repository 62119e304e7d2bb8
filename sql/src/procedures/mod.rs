//! Procedures: statements that are kept in the cluster under a name, and run where the data is known.
//!
//! A procedure is written in PL/pgSQL, PostgreSQL's own language (its manual, chapter 43), of which there is what
//! transactions are made of: variables, queries whose rows go into them, conditions, loops, and errors. CALL runs it as
//! one transaction, or as a part of the present one, and its client waits for one answer instead of one per statement.
//!
//! ```sql
//! CREATE PROCEDURE transfer(source int, target int, amount numeric, INOUT rest numeric) LANGUAGE plpgsql AS $$
//! BEGIN
//!   UPDATE accounts SET balance = balance - amount WHERE id = source RETURNING balance INTO rest;
//!   IF rest < 0 THEN
//!     RAISE EXCEPTION 'account % has not enough', source;
//!   END IF;
//!   UPDATE accounts SET balance = balance + amount WHERE id = target;
//! END $$;
//! ```
//!
//! # Which text is run
//!
//! A gateway's copy of the catalog may lag (see [`crate::ddl`]), so it may run a procedure that was replaced. Who replaces
//! or drops one therefore raises the versions of the tables that it names: the statements of whoever runs the old text are
//! refused there, the gateway reads the catalog again, and then sees that the procedure is another.
//!
//! # Caveats
//!
//! * There is one procedure of a name, all are in `public`, and none calls another.
//! * What a procedure without any table does is not kept from being out of date.
//! * Where transactions are sequenced, a procedure that is run anew ([`closed`]) keeps to the statements of its first run
//!   ([`trail`]), but one of those may meet far more rows than it did: what comes later waits for as long as that takes.
//! * No EXCEPTION blocks, cursors, EXECUTE, or COMMIT.

mod closed;
mod names;
mod program;
mod reader;
mod run;
mod trail;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use datafusion::arrow::datatypes::Schema;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::{FutureExt, StreamExt};
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::TxnError;
use serde::{Deserialize, Serialize};

pub(crate) use self::program::Program;
use self::trail::Trail;
use crate::catalog::PUBLIC;
use crate::catalog::procedure::{Argument, Mode, ProcedureInfo};
use crate::cluster::{decode, encode, read_batch, write_batch};
use crate::dml;
use crate::engine::Engine;
use crate::error::{SqlError, SqlState};
use crate::plan::errors::{sql_error, txn_error};
use crate::plan::names::fold;
use crate::plan::parse::parse_expression;
use crate::plan::planner::Scope;
use crate::session::{
    Again, ColumnDescription, Notice, Outcome, Parameters, Session, SessionParameters, panicked,
    parameter_count, placeholder,
};
use crate::tablets::Transaction;
use crate::types::PgType;

/// The programs that were run, by their procedures' ids, each as of a catalog and a session's settings.
#[derive(Debug, Default)]
pub(crate) struct Programs(BTreeMap<u64, (u64, Arc<str>, Arc<Program>)>);

impl Programs {
    pub(crate) fn get(
        &mut self,
        scope: &Scope,
        of: &ProcedureInfo,
    ) -> Result<Arc<Program>, SqlError> {
        let version = scope.snapshot.version;
        if let Some((known, settings, program)) = self.0.get(&of.id)
            && (*known, settings) == (version, &scope.settings)
        {
            return Ok(Arc::clone(program));
        }
        let program = Arc::new(read(scope, of)?);
        self.0.retain(|id, _| scope.snapshot.procedures().values().any(|own| own.id == *id));
        self.0.insert(of.id, (version, Arc::clone(&scope.settings), Arc::clone(&program)));
        Ok(program)
    }
}

/// Reads a procedure's text.
///
/// # Errors
/// `42601`, `0A000` and others for what is wrong with it.
pub(crate) fn read(scope: &Scope, procedure: &ProcedureInfo) -> Result<Program, SqlError> {
    reader::read(scope, procedure).map_err(|mut error| {
        // It would be one in the text of the statement.
        error.position = None;
        error
    })
}

/// So many calls of a procedure aren't run anew after one was in vain.
const WANDERS: u32 = 100;

impl Program {
    /// Whether one of its last calls was run anew in vain.
    fn wanders(&self) -> bool {
        let one_less = |left: u32| left.checked_sub(1);
        self.wanders.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less).is_ok()
    }

    /// The relations that its statements name.
    pub(crate) fn relations(&self) -> &[ast::ObjectName] {
        &self.relations
    }
}

/// The name of a procedure, which is in `public`.
pub(crate) fn named(name: &ast::ObjectName) -> Result<String, SqlError> {
    let parts: Vec<_> = name.0.iter().filter_map(|part| part.as_ident().map(fold)).collect();
    match parts.as_slice() {
        [name] => Ok(name.clone()),
        [schema, name] if schema == PUBLIC => Ok(name.clone()),
        _ => {
            Err(SqlError::unsupported("procedures outside of the schema public are not supported"))
        }
    }
}

fn missing(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_FUNCTION, format!("procedure {name} does not exist"))
}

/// What a CALL gives for each argument.
fn given<'c>(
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
        .detail(format!("There is {signature}; what it gives back needs an argument, too."))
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
            *slot = Some(argument.pg_type);
        }
    }
    let types = types.into_iter().map(|of| of.unwrap_or(PgType::Text)).collect();
    Ok((types, results(procedure)))
}

/// `40001`: all nodes would have to come to the same, and perhaps don't.
pub(crate) fn undetermined() -> SqlError {
    let message = "could not serialize access due to concurrent update";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, message)
        .detail("The procedure can't be run anew where transactions are sequenced.")
}

/// A CALL that other nodes can carry out.
#[derive(Serialize, Deserialize)]
struct Repeatable {
    name: String,
    id: u64,
    user: String,
    database: String,
    settings: BTreeMap<String, String>,
    began: Timestamp,
    arguments: Vec<u8>,
    trail: Trail,
}

/// The levels of RAISE that are no errors.
const SEVERITIES: [&str; 5] = ["DEBUG", "LOG", "INFO", "NOTICE", "WARNING"];

/// What a procedure has come to that was run anew.
#[derive(Serialize, Deserialize)]
struct Answer {
    /// Each with its severity, message and detail.
    notices: Vec<(String, SqlState, String, Option<String>)>,
    /// Its arguments, as they are then.
    values: Result<Vec<u8>, SqlError>,
}

impl Answer {
    fn new(notices: Vec<Notice>, values: Result<Vec<u8>, SqlError>) -> Self {
        let parts = |it: Notice| (it.severity.to_owned(), it.sqlstate, it.message, it.detail);
        Self { notices: notices.into_iter().map(parts).collect(), values }
    }

    /// Puts its notices in place of those of the first run.
    fn tell(self, session: &mut Session) -> Result<Vec<ScalarValue>, SqlError> {
        session.take_notices();
        for (severity, sqlstate, message, detail) in self.notices {
            let severity = SEVERITIES.into_iter().find(|it| *it == severity).unwrap_or("NOTICE");
            session.notice(Notice { severity, sqlstate, message, detail });
        }
        unpack(&self.values?)
    }
}

fn pack(procedure: &ProcedureInfo, values: &[ScalarValue]) -> Result<Vec<u8>, SqlError> {
    if values.is_empty() {
        return Ok(Vec::new());
    }
    write_batch(&row(procedure.arguments.iter().zip(values))?)
}

fn unpack(bytes: &[u8]) -> Result<Vec<ScalarValue>, SqlError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let row = read_batch(bytes)?;
    let values = row.columns().iter().map(|column| ScalarValue::try_from_array(column, 0));
    values.collect::<Result<_, _>>().map_err(|error| sql_error(&error))
}

/// One row of arguments.
fn row<'a>(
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

/// CALL; a transaction of its own if it comes `alone`.
pub(crate) async fn call(
    session: &mut Session,
    call: &ast::Function,
    parameters: &Parameters,
    alone: bool,
) -> Result<Outcome, SqlError> {
    if !alone {
        session.open_series();
        session.use_block().await?;
        return match attempt(session, call, parameters, false).await {
            Ok((procedure, values)) => answered(&procedure, &values),
            Err(error) => Err(confirmed(session, error).await),
        };
    }
    let mut again = Again::new(&*session.engine().tablets);
    loop {
        session.open_series();
        session.use_block().await?;
        let txn = session.block_txn().cloned();
        let done = match attempt(session, call, parameters, true).await {
            Ok(done) => match session.finish().await {
                Ok(()) => Ok(done),
                Err(error) => {
                    if error.sqlstate == SqlState::SERIALIZATION_FAILURE
                        && let Ok(program) = session.program(&done.0)
                    {
                        program.wanders.store(WANDERS, Ordering::Relaxed);
                    }
                    Err(error)
                }
            },
            Err(error) => Err(confirmed(session, error).await),
        };
        let error = match done {
            Ok((procedure, values)) => {
                let Some(anew) = txn.and_then(|txn| txn.answer()) else {
                    return answered(&procedure, &values);
                };
                let anew: Answer = decode(&anew).map_err(|error| txn_error(&error))?;
                return answered(&procedure, &anew.tell(session)?);
            }
            Err(error) => error,
        };
        session.fail(&error);
        if error.sqlstate != SqlState::SERIALIZATION_FAILURE || !again.pause().await {
            return Err(error);
        }
        session.take_notices();
    }
}

/// Why a procedure has failed, as of now: where transactions are sequenced, it was run on a snapshot, and what it has found
/// wrong may have been mended by the time that it was called.
async fn confirmed(session: &Session, error: SqlError) -> SqlError {
    let may_be_stale = !session.engine().protocol.has_leaders()
        && error.sqlstate != SqlState::SERIALIZATION_FAILURE
        && !is_of_the_server(error.sqlstate);
    let Some(txn) = session.block_txn().filter(|_| may_be_stale) else { return error };
    txn.check_locks().await.map_or_else(|stale| txn_error(&stale), |()| error)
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

/// Runs a procedure in the session's transaction, which consists of nothing else if it `repeats`; its arguments, as they
/// are then.
async fn attempt(
    session: &mut Session,
    call: &ast::Function,
    parameters: &Parameters,
    repeats: bool,
) -> Result<(Arc<ProcedureInfo>, Vec<ScalarValue>), SqlError> {
    let name = named(&call.name)?;
    if session.catalog().procedure(&name).is_none() {
        session.refresh(Timestamp::MIN).await?;
    }
    let procedure = session.catalog().procedure(&name).cloned().ok_or_else(|| missing(&name))?;
    let program = session.program(&procedure)?;
    let mut values = Vec::new();
    {
        let scope = session.scope();
        for (value, argument) in given(&procedure, call)?.into_iter().zip(&procedure.arguments) {
            let default = argument.default.as_deref().map(parse_expression).transpose()?;
            let value = value.or(default.as_ref()).filter(|_| argument.mode != Mode::Out);
            values.push(match value {
                Some(value) => dml::evaluate(&scope, value, parameters, argument.pg_type)?,
                None => ScalarValue::try_from(&argument.pg_type.arrow_type())
                    .map_err(|error| sql_error(&error))?,
            });
        }
    }
    let repeats = repeats
        && !session.engine().protocol.has_leaders()
        && program.is_closed(&session.scope())
        && !program.wanders();
    let arguments = repeats.then(|| pack(&procedure, &values)).transpose()?;
    let done = run::Run::new(&procedure, &program, values, None)?.all(session).await;
    if session.catalog().procedure(&name).is_none_or(|now| now.id != procedure.id) {
        // It was replaced meanwhile, whatever the old one has come to.
        return Err(txn_error(&TxnError::Conflict));
    }
    let (values, trail) = done?;
    if let (Some(arguments), Some(txn), Some(began)) =
        (arguments, session.block_txn(), session.began())
    {
        let SessionParameters { user, database, options: settings, .. } = session.parameters();
        let id = procedure.id;
        let call = Repeatable { name, id, user, database, settings, began, arguments, trail };
        txn.repeats(encode(&call).map_err(|error| txn_error(&error))?.to_vec());
    }
    Ok((procedure, values))
}

/// Another try, after an error that says nothing of the procedure.
const PAUSE: Duration = Duration::from_millis(100);

/// So often in a row something may go wrong inside of this server before it is taken for the procedure's doing.
const MOST_TRIES: u32 = 50;

/// Runs a CALL that a node has sequenced, as all nodes do, with everything as it was at a timestamp: what its client is
/// told, and whether what it has written counts. None, if other nodes could come to something else; an error, if what it
/// reads isn't kept any more.
pub(crate) async fn repeat(
    engine: &Arc<Engine>,
    call: &[u8],
    at: Timestamp,
    txn: Arc<dyn Transaction>,
) -> Result<Option<(Vec<u8>, bool)>, SqlError> {
    let Ok(call) = decode::<Repeatable>(call) else { return Ok(None) };
    let (nothing, mut tries) = (txn.savepoint(), 0);
    loop {
        let mut notices = Vec::new();
        let run = AssertUnwindSafe(repeated(engine, &call, at, Arc::clone(&txn), &mut notices));
        let values = run.catch_unwind().await.unwrap_or_else(|panic| Err(panicked(&*panic)));
        let is_defect = values.as_ref().is_err_and(|it| it.sqlstate == SqlState::INTERNAL_ERROR);
        tries = if is_defect { tries + 1 } else { 0 };
        let values = match values {
            Err(error) if error.sqlstate == SqlState::SERIALIZATION_FAILURE => return Ok(None),
            Err(error) if error.sqlstate == SqlState::SNAPSHOT_TOO_OLD => return Err(error),
            // A defect, which all nodes have alike.
            Err(_) if tries >= MOST_TRIES => return Ok(None),
            // It has to come to what the others do.
            Err(error) if is_of_the_server(error.sqlstate) => {
                tracing::warn!(%error, "a procedure is tried again");
                txn.roll_back_to(nothing);
                engine.tablets.env().sleep(PAUSE).await;
                continue;
            }
            values => values,
        };
        let takes_effect = values.is_ok();
        let answer = encode(&Answer::new(notices, values)).ok();
        return Ok(answer.map(|answer| (answer.to_vec(), takes_effect)));
    }
}

/// Whether an error speaks of this server, and not of what is stored and what was asked. No procedure can raise such a one.
fn is_of_the_server(sqlstate: SqlState) -> bool {
    ["08", "53", "57", "58", "72", "XX"].contains(&&sqlstate.code()[..2])
}

async fn repeated(
    engine: &Arc<Engine>,
    call: &Repeatable,
    at: Timestamp,
    txn: Arc<dyn Transaction>,
    notices: &mut Vec<Notice>,
) -> Result<Vec<u8>, SqlError> {
    let catalog = engine.catalog.as_of(at).await?;
    let Some(procedure) = catalog.procedure(&call.name).filter(|own| own.id == call.id).cloned()
    else {
        return Err(undetermined());
    };
    let parameters = SessionParameters {
        user: call.user.clone(),
        database: call.database.clone(),
        options: call.settings.clone(),
        ..SessionParameters::default()
    };
    let mut session = Session::determined(engine, parameters, (txn, catalog), call.began)?;
    let program = session.program(&procedure)?;
    let values = unpack(&call.arguments)?;
    let done =
        run::Run::new(&procedure, &program, values, Some(&call.trail))?.all(&mut session).await;
    *notices = session.take_notices();
    pack(&procedure, &done?.0)
}
