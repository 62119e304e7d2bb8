//! Deterministic re-execution of a sequenced CALL, which every node performs with the same result.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use datafusion::common::ScalarValue;
use futures::FutureExt;
use meridian_sql_catalog::ProcedureInfo;
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_truetime::{EnvironmentExt, Timestamp};
use serde::{Deserialize, Serialize};

use super::budget::Budget;
use super::call::row;
use super::interpreter::Run;
use super::{Executor, compiled};
use crate::context::{SessionParameters, StatementContext};
use crate::error_mapping::{is_of_the_server, panicked, sql_error};
use crate::plan::Resources;
use crate::tablets::Transaction;
use crate::tablets::serialization::{decode, encode, read_batch, write_batch};

/// A CALL that other nodes can carry out.
#[derive(Serialize, Deserialize)]
pub(super) struct SequencedCall {
    pub(super) name: String,
    pub(super) id: u64,
    pub(super) user: String,
    pub(super) database: String,
    pub(super) settings: BTreeMap<String, String>,
    pub(super) began: Timestamp,
    pub(super) arguments: Vec<u8>,
    pub(super) trail: Budget,
}

/// The levels of RAISE that are no errors.
pub(super) const SEVERITIES: [&str; 5] = ["DEBUG", "LOG", "INFO", "NOTICE", "WARNING"];

/// A notice on its way to another node: its severity, code, message and detail.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SentNotice(String, SqlState, String, Option<String>);

impl From<Notice> for SentNotice {
    fn from(notice: Notice) -> Self {
        Self(notice.severity.to_owned(), notice.sqlstate, notice.message, notice.detail)
    }
}

impl From<SentNotice> for Notice {
    fn from(SentNotice(severity, sqlstate, message, detail): SentNotice) -> Self {
        let severity = SEVERITIES.into_iter().find(|it| *it == severity).unwrap_or("NOTICE");
        Self { severity, sqlstate, message, detail }
    }
}

/// The result of a re-execution.
#[derive(Serialize, Deserialize)]
pub(super) struct Answer {
    notices: Vec<SentNotice>,
    /// Its arguments, as they are then.
    values: Result<Vec<u8>, SqlError>,
}

impl Answer {
    fn new(notices: Vec<Notice>, values: Result<Vec<u8>, SqlError>) -> Self {
        Self { notices: notices.into_iter().map(Into::into).collect(), values }
    }

    /// Puts its notices in place of those of the first run.
    pub(super) fn tell(self, executor: &mut dyn Executor) -> Result<Vec<ScalarValue>, SqlError> {
        executor.context_mut().take_notices();
        self.notices.into_iter().for_each(|it| executor.context_mut().notice(it.into()));
        unpack(&self.values?)
    }
}

pub(super) fn pack(procedure: &ProcedureInfo, values: &[ScalarValue]) -> Result<Vec<u8>, SqlError> {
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

/// Another try, after an error that says nothing of the procedure.
const PAUSE: Duration = Duration::from_millis(100);
/// So often in a row something may go wrong inside of this server before it is taken for the procedure's doing.
const MOST_TRIES: u32 = 50;

/// Runs a CALL that a node has sequenced, as all nodes do, with everything as it was at a timestamp: what its client is
/// told, and whether what it has written counts. None, if other nodes could come to something else; an error, if what it
/// reads isn't kept any more.
pub(crate) async fn reexecute(
    resources: &Arc<Resources>,
    open: Open<'_>,
    call: &[u8],
    at: Timestamp,
    txn: Arc<dyn Transaction>,
) -> Result<Option<(Vec<u8>, bool)>, SqlError> {
    let Ok(call) = decode::<SequencedCall>(call) else { return Ok(None) };
    let (nothing, mut tries) = (txn.savepoint(), 0);
    loop {
        let mut notices = Vec::new();
        let run =
            AssertUnwindSafe(run_once(resources, open, &call, at, Arc::clone(&txn), &mut notices));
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
                tracing::warn!(%error, "retrying the re-execution of a procedure");
                txn.roll_back_to(nothing);
                resources.tablets.env().sleep(PAUSE).await;
                continue;
            }
            values => values,
        };
        // The released versions kept the writes of a failed call, and other nodes may have executed it so.
        let takes_effect = values.is_ok() || call.trail.is_from_release();
        let answer = encode(&Answer::new(notices, values)).ok();
        return Ok(answer.map(|answer| (answer.to_vec(), takes_effect)));
    }
}

async fn run_once(
    resources: &Arc<Resources>,
    open: Open<'_>,
    call: &SequencedCall,
    at: Timestamp,
    txn: Arc<dyn Transaction>,
    notices: &mut Vec<Notice>,
) -> Result<Vec<u8>, SqlError> {
    let catalog =
        resources.catalog.of(StatementContext::database_in(&call.database)).as_of(at).await?;
    let Some(procedure) =
        catalog.snapshot.procedure(&call.name).filter(|own| own.id == call.id).cloned()
    else {
        return Err(not_deterministic());
    };
    let parameters = SessionParameters {
        user: call.user.clone(),
        database: call.database.clone(),
        options: call.settings.clone(),
        ..SessionParameters::default()
    };
    let mut executor =
        open(StatementContext::deterministic(resources, parameters, (txn, catalog), call.began)?);
    let program = compiled(&*executor, &procedure)?;
    let values = unpack(&call.arguments)?;
    let mut run = Run::new(&program, values)?;
    run.first = Some(&call.trail);
    let done = run.procedure(&mut *executor, procedure.arguments.len()).await;
    *notices = executor.context_mut().take_notices();
    pack(&procedure, &done?.0)
}

/// Makes an executor of a context.
type Open<'a> = &'a (dyn Fn(StatementContext) -> Box<dyn Executor> + Sync);
