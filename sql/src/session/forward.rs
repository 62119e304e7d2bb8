//! Statement forwarding: an autocommit UPDATE, DELETE or CALL runs on the node that leads its tablets.
//!
//! An autocommit INSERT needs one trip to its tablet's leader. An UPDATE or DELETE must read first,
//! so a gateway that runs it needs two.
//!
//! ```text
//!   gateway ── read and lock ──▶ leader        gateway ── the statement ──▶ leader
//!           ◀────── rows ───────                                            reads, locks, commits:
//!           ───── commit ──────▶ one entry                                  one entry
//!           ◀────── done ───────                       ◀── done, rows ─────
//! ```
//!
//! If another node leads all its tablets ([`Route`]), the gateway sends it the
//! statement, as on the right. That node runs it in a session with the same user, settings and
//! high-water mark, so errors, locks and retries are the same. Locks are not held during a network
//! round trip, which shortens the wait of other writers.
//!
//! The gateway sends the client's own text. The other node binds it under its own catalog, and refuses
//! a procedure that was replaced by one which needs the client's session.
//!
//! # At most once
//!
//! The statement is a message of a stream, and is never resent. If it certainly has not arrived, or
//! the receiver no longer leads the tablets, the gateway runs it itself. If the answer is lost, the
//! outcome is unknown (`08007`), as for an autocommit INSERT.
//!
//! The gateway closes its side of the stream when the statement is canceled or the client is gone.
//! The other node then cancels it, and answers whether that was in time.
//!
//! # Caveats
//!
//! * If the leader dies while the statement waits for a lock, the outcome is reported as unknown,
//!   because only the leader knew that nothing had happened.
//! * COPY (UPDATE ... RETURNING ...) and EXPLAIN ANALYZE run at the gateway.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::future::{BoxFuture, Either, select};
use futures::{StreamExt, TryStreamExt};
use meridian_replication::net::{
    Incoming, Outgoing, STREAM_WINDOW, Service, ServiceError, ServiceName,
};
use meridian_sql_parser::{Statement, parse_one};
use meridian_sql_types::{ColumnDescription, Notice, PgType, SqlError, SqlState};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::waits::{Served, Span, Tracker};
use meridian_txn::{ClockStamp, Node, TxnError};
use serde::{Deserialize, Serialize};

use super::Session;
use crate::context::{LastCommit, Series, SessionParameters, StatementContext};
use crate::error_mapping::{sql_error, txn_error};
use crate::expr::value_at;
use crate::outcome::Outcome;
use crate::plan::{Parameters, Resources};
use crate::plpgsql::{SentNotice, needs_gateway};
use crate::prepared::{Original, Prepared, PreparedInner};
use crate::query::routing::Route;
use crate::reply::Reply;
use crate::system::pg_catalog::Backend;
use crate::tablets::serialization::{decode, encode, read_batch, write_batch};
use crate::tablets::{Tablets, serialization};

/// The name of the service that runs forwarded statements.
pub(crate) const FORWARD: ServiceName = "statement";
/// How often a node says that it is still at a statement, and after how long a silence it is given up.
const BEAT: Duration = Duration::from_secs(1);

const SILENCE: Duration = Duration::from_secs(5);
/// How long a canceled statement is waited for.
const CANCEL: Duration = Duration::from_secs(2);

/// A statement, and all that it depends on besides the data.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    /// A node that does not lead these tablets, with these keys, refuses.
    tablets: Vec<(TabletId, KeyRange)>,
    /// The statement, or the PREPARE that has defined it.
    sql: String,
    types: Vec<PgType>,
    /// Its parameters as a row, if it has any.
    values: Option<Vec<u8>>,
    /// The client's process id, under which the statement's locks and waits are shown.
    pid: i32,
    user: String,
    database: String,
    settings: BTreeMap<String, String>,
    /// What the session has seen.
    seen: Timestamp,
    stamp: ClockStamp,
}

/// What the gateway hears: some [`Answer::Busy`], then notices and rows, then one of the others.
/// Each is sent with the waits so far.
#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    /// The node does not lead the tablets, or lacks the session. It has done nothing.
    Refused,
    Busy,
    Notice(SentNotice),
    /// Of RETURNING, after the commit.
    Rows(Vec<u8>),
    Done(Box<Done>),
    /// It was not committed, or the error says that this isn't known.
    Failed(SqlError),
}

#[derive(Debug, Serialize, Deserialize)]
struct Done {
    tag: String,
    /// Of RETURNING.
    columns: Option<Vec<ColumnDescription>>,
    report: LastCommit,
    /// What its session has seen.
    seen: Timestamp,
    stamp: ClockStamp,
    /// From its arrival to its answer.
    took: Duration,
    /// When that was sent, by the leader's clock.
    answered: Timestamp,
}

/// A statement that another node was sent.
#[derive(Debug)]
pub(super) struct Forwarded {
    /// Its end cancels the statement.
    outgoing: Outgoing,
    incoming: Incoming,
}

impl Forwarded {
    /// Keeps it from taking effect, if that is still possible. False if it may have, or may yet.
    pub(super) async fn cancel(self, tablets: &dyn Tablets) -> bool {
        let Self { outgoing, mut incoming } = self;
        drop(outgoing);
        match tablets.env().timeout(CANCEL, outcome(tablets, &mut incoming, &mut Vec::new())).await
        {
            Ok(Ok(None)) => true,
            Ok(Err(error)) => !is_unknown(&error),
            Ok(Ok(Some(_))) | Err(_) => false,
        }
    }
}

/// The rows and the end of a forwarded statement; `None` if it was not carried out and never will be.
async fn outcome(
    tablets: &dyn Tablets,
    incoming: &mut Incoming,
    notices: &mut Vec<Notice>,
) -> Result<Option<(Vec<RecordBatch>, Done)>, SqlError> {
    let (mut rows, mut span) = (Vec::new(), Some(Span::begin()));
    loop {
        let answer = match tablets.uncertainty() {
            Some(uncertainty) => uncertainty.timeout(SILENCE, incoming.next()).await,
            None => tablets.env().timeout(SILENCE, incoming.next()).await,
        };
        let answer = match answer {
            Ok(Some(Ok(answer))) => answer,
            Ok(Some(Err(error))) if error.certainly_not_executed() => return Ok(None),
            Ok(Some(Err(error))) => return Err(unknown(error)),
            Ok(None) => return Err(unknown("the leader ended the stream")),
            Err(_) => return Err(unknown("the leader does not respond")),
        };
        let (answer, served) = decode(&answer).map_err(unknown)?;
        if let Some(span) = span.take_if(|_| !matches!(answer, Answer::Busy)) {
            span.answered(served);
        }
        match answer {
            Answer::Refused => return Ok(None),
            Answer::Busy => {}

            Answer::Notice(notice) => notices.push(notice.into()),
            Answer::Rows(batch) => rows.push(read_batch(&batch).map_err(unknown)?),
            Answer::Done(done) => return Ok(Some((rows, *done))),
            Answer::Failed(error) => return Err(error),
        }
    }
}

fn expect_transfer(tablets: &dyn Tablets, message: &[u8]) {
    if let Some(uncertainty) = tablets.uncertainty() {
        uncertainty.expect_transfer(message.len());
    }
}

fn stamp_of(tablets: &dyn Tablets) -> ClockStamp {
    tablets.node().map_or_default(|node| node.stamp())
}

fn unknown(reason: impl fmt::Display) -> SqlError {
    txn_error(&TxnError::Unknown { reason: reason.to_string() })
}

fn is_unknown(error: &SqlError) -> bool {
    error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN
}

impl Session {
    /// Whether the current statement is a transaction of its own, which another node could run.
    pub(super) fn may_forward(&self) -> bool {
        !self.is_guest && !self.context.in_block() && self.context.temporary_schema().is_none()
            // The deadlock detector must see the statement's waits as those of the locks' holder.
            && self.context.client().is_none_or(|client| client.advisory_locks().is_empty())
    }

    /// Runs a statement at another node. Returns `None` if this node has to run it.
    pub(super) async fn forward(
        &mut self,
        prepared: &Prepared,
        parameters: &Parameters,
        Route { leader, tablets: concerned }: Route,
    ) -> Result<Option<Outcome>, SqlError> {
        let Some(text) = &prepared.inner.client_text else { return Ok(None) };
        // Automatic parameters are constants of that text.
        let none = Parameters::default();
        let request = self.request(
            &concerned,
            text,
            if prepared.inner.original.is_some() { &none } else { parameters },
        )?;
        let tablets = Arc::clone(self.context.tablets());
        self.context.monitor.begin();
        let (env, began) = (tablets.env(), tablets.env().moment());
        let Ok((outgoing, incoming)) = tablets.open(leader, FORWARD).await else {
            return Ok(None);
        };
        expect_transfer(&*tablets, &request);
        if outgoing.send(request).await.is_err() {
            return Ok(None);
        }
        self.context.monitor.send_commit();
        // A caller that drops this future must ask for its outcome ([`Session::interrupted`]).
        let Forwarded { incoming, .. } = self.forwarded.insert(Forwarded { outgoing, incoming });
        let mut notices = Vec::new();
        let outcome = outcome(&*tablets, incoming, &mut notices).await;
        notices.into_iter().for_each(|notice| self.context.notice(notice));
        self.forwarded = None;
        if outcome.as_ref().is_err_and(is_unknown) {
            concerned.iter().for_each(|(tablet, _)| tablets.forget_leader(*tablet));
        }
        let Some((rows, done)) = outcome? else { return Ok(None) };
        let Done { tag, columns, report: mut commit, seen, stamp, took, answered } = done;
        tablets.node().inspect(|node| node.observe(stamp));
        let there_and_back = env.moment().since(began).saturating_sub(took);
        let back = tablets.now().middle().since(answered).min(there_and_back);
        commit.report.gateway += there_and_back - back;
        commit.report.notify += back;
        self.context.record_commit(seen, commit);
        Ok(Some(match columns {
            None => Outcome::Done { tag },
            Some(columns) => Outcome::Rows {
                columns: columns.into(),
                batches: futures::stream::iter(rows.into_iter().map(Ok)).boxed(),
                tag: prepared.unbound().map_or("CALL", |write| write.verb()),
                counted: prepared.unbound().is_some(),
            },
        }))
    }

    fn request(
        &self,
        tablets: &[(TabletId, KeyRange)],
        text: &str,
        parameters: &Parameters,
    ) -> Result<Bytes, SqlError> {
        let all = self
            .context
            .settings()
            .for_forwarding()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut settings: BTreeMap<String, String> = all.collect();
        // It is the gateway that gives up.
        settings.remove("statement_timeout");
        let request = Request {
            tablets: tablets.to_vec(),
            sql: text.to_owned(),
            types: parameters.types.clone(),
            values: row_of(&parameters.values)?,
            pid: self.context.backend().pid,
            user: self.context.resolved_user(),
            database: self.context.resolved_database(),
            settings,
            seen: self.context.high_water().get(),
            stamp: stamp_of(&**self.context.tablets()),
        };
        encode(&request).map_err(|error| txn_error(&error))
    }
}

fn row_of(values: &[ScalarValue]) -> Result<Option<Vec<u8>>, SqlError> {
    if values.is_empty() {
        return Ok(None);
    }
    let column = |(place, value): (usize, &ScalarValue)| {
        Ok((place.to_string(), value.to_array_of_size(1).map_err(|error| sql_error(&error))?))
    };
    let columns = values.iter().enumerate().map(column).collect::<Result<Vec<_>, SqlError>>()?;
    let row = RecordBatch::try_from_iter(columns).map_err(|error| sql_error(&error.into()))?;
    write_batch(&row).map(serialization::seal).map(Some)
}

fn values_of(row: Option<&[u8]>) -> Result<Vec<ScalarValue>, SqlError> {
    let Some(row) = row else { return Ok(Vec::new()) };
    let row = read_batch(serialization::verify(row)?)?;
    let values = row.columns().iter().map(|column| value_at(column, 0));
    values.collect::<Result<_, _>>().map_err(|error| sql_error(&error))
}

/// Runs the statements that other nodes forward.
pub(crate) struct ForwardService {
    node: Weak<Node>,
    resources: Weak<Resources>,
}

impl ForwardService {
    pub(crate) fn new(node: Weak<Node>, resources: Weak<Resources>) -> Self {
        Self { node, resources }
    }

    /// The engine, if this node leads the tablets.
    async fn resources_at(&self, tablets: &[(TabletId, KeyRange)]) -> Option<Arc<Resources>> {
        let node = self.node.upgrade()?;
        for (tablet, keys) in tablets {
            node.check_leads(*tablet, keys).await.ok()?;
        }
        self.resources.upgrade()
    }

    fn serve(
        &self,
        from: NodeId,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> BoxFuture<'_, Result<(), ServiceError>> {
        Box::pin(async move {
            let Some(Ok(request)) = incoming.next().await else {
                return Ok(());
            };
            let request: Request = decode(&request).map_err(ServiceError::new)?;
            let tracker = self.node.upgrade().map(|node| node.track_request(from));
            let resources = self.resources_at(&request.tablets).await;
            let answers = match resources.as_ref().zip(tracker.as_ref()) {
                None => Ok(vec![Answer::Refused]),
                Some((resources, tracker)) => {
                    tracker.track(Box::pin(run(resources, request, &mut incoming, &outgoing))).await
                }
            };
            let served = tracker.as_ref().map_or_default(Tracker::served);
            for answer in answers.unwrap_or_else(|error| vec![Answer::Failed(error)]) {
                let answer = encode(&(answer, served)).map_err(ServiceError::new)?;
                if let Some(resources) = &resources {
                    expect_transfer(&*resources.tablets, &answer);
                }
                // This fails only when the gateway is gone.
                if outgoing.send(answer).await.is_err() {
                    break;
                }
            }
            Ok(())
        })
    }
}

impl Service for ForwardService {
    fn runs_sql(&self) -> bool {
        true
    }

    fn call<'s: 'f, 'f>(
        &'s self,
        _: NodeId,
        _: Bytes,
    ) -> BoxFuture<'f, Result<Bytes, ServiceError>> {
        Box::pin(std::future::ready(Err(ServiceError::new("statements come as streams"))))
    }

    fn stream<'s: 'f, 'f>(
        &'s self,
        from: NodeId,
        incoming: Incoming,
        outgoing: Outgoing,
    ) -> BoxFuture<'f, Result<(), ServiceError>> {
        self.serve(from, incoming, outgoing)
    }
}

/// Runs a statement for as long as its gateway listens and doesn't cancel it.
async fn run(
    resources: &Arc<Resources>,
    request: Request,
    incoming: &mut Incoming,
    outgoing: &Outgoing,
) -> Result<Vec<Answer>, SqlError> {
    let env = resources.tablets.env();
    let began = env.moment();
    let Request { sql, types, values, user, database, settings: options, seen, .. } = request;
    resources.tablets.node().inspect(|node| node.observe(request.stamp));
    let values = values_of(values.as_deref())?;
    let mut statement = parse_one(&sql)?;
    if let Some(ast::Statement::Prepare { statement: inner, .. }) =
        statement.ast().map(AsRef::as_ref)
    {
        statement = Statement::of(Arc::from(inner.clone()));
    }
    let backend = Backend { pid: request.pid, ..Backend::default() };
    let parameters = SessionParameters { user, database, backend, options };
    let mut session = Session::new(StatementContext::new(Arc::clone(resources), parameters)?);
    session.is_guest = true;
    session.context.monitor.set_guest();
    session.context.high_water().raise(seen);
    // No catalog has this version, so the execution chooses its automatic parameters.
    let original =
        types.is_empty().then(|| Original { statement: statement.clone(), catalog: u64::MAX });
    let inner = PreparedInner { parameters: types, original, ..PreparedInner::of(statement) };
    let prepared = Prepared { inner: Arc::new(inner) };
    let busy = encode(&(Answer::Busy, Served::default())).map_err(|error| txn_error(&error))?;
    let outcome = {
        let beats = async {
            env.sleep(BEAT).await;
            while outgoing.send(busy.clone()).await.is_ok() {
                env.sleep(BEAT).await;
            }
        };
        let (beats, end) = (pin!(beats), pin!(incoming.next()));
        let run = pin!(session.execute_untimed(&prepared, values, Series::Alone, None));
        match select(run, select(beats, end)).await {
            Either::Left((outcome, _)) => Some(outcome),
            Either::Right(_) => None,
        }
    };
    let outcome = match outcome {
        Some(reply) => reply.and_then(Reply::into_outcome),
        None => Err(session.interrupted("canceling statement due to user request").await),
    };
    let mut answers: Vec<_> =
        session.take_notices().into_iter().map(|it| Answer::Notice(it.into())).collect();
    let (tag, columns, rows) = match outcome {
        Err(error) if error == needs_gateway() => return Ok(vec![Answer::Refused]),
        Err(error) => {
            answers.push(Answer::Failed(session.context.conflict_explainer()(error)));
            return Ok(answers);
        }
        Ok(Outcome::Rows { columns, batches, .. }) => {
            let rows: Vec<RecordBatch> = batches.try_collect().await.map_err(unknown)?;
            (String::new(), Some(columns.to_vec()), rows)
        }
        Ok(Outcome::Done { tag }) => (tag, None, Vec::new()),
        Ok(_) => return Err(unknown("the statement was none that writes")),
    };
    let report = session.context.commit_report();

    for piece in rows.iter().flat_map(pieces) {
        answers.push(Answer::Rows(write_batch(&piece).map_err(unknown)?));
    }
    let (seen, took) = (session.context.high_water().get(), env.moment().since(began));
    let (answered, stamp) = (resources.tablets.now().middle(), stamp_of(&*resources.tablets));
    answers.push(Answer::Done(Box::new(Done {
        tag,
        columns,
        report,
        seen,
        stamp,
        took,
        answered,
    })));
    Ok(answers)
}

/// A batch in parts that the network takes.
fn pieces(batch: &RecordBatch) -> impl Iterator<Item = RecordBatch> {
    let rows = batch.num_rows();
    let most = (rows * STREAM_WINDOW / batch.get_array_memory_size().max(1)).max(1);
    (0..rows).step_by(most).map(move |first| batch.slice(first, most.min(rows - first)))
}
