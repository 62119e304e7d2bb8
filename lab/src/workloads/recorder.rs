//! Runs a workload's clients, and records their history.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use serde::Serialize;

use crate::checkers::{Isolation, Level, Permitted, Promise};
use crate::client::{Client, ClientError, Database, Environment, Outcome, Reply};
use crate::histories::{Operation, Status};

pub(super) const UNIQUE_VIOLATION: &str = "23505";

/// Why an operation didn't succeed, and what that means for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Never [`Status::Ok`].
    pub status: Status,
    /// What the client was told.
    pub error: ClientError,
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let unknown = error.outcome == Outcome::Unknown;
        Self { status: if unknown { Status::Unknown } else { Status::Failed }, error }
    }
}

impl Failure {
    /// In a transaction whose COMMIT was never sent: nothing has happened, whatever became of the
    /// connection.
    #[must_use]
    pub fn before_commit(error: ClientError) -> Self {
        Self { status: Status::Failed, error }
    }
}

/// What clients do again and again, and what must be true of it. They share it.
///
/// A workload has tables of its own, so that several can run on one cluster at a time.
#[async_trait]
pub trait Workload: Send + Sync {
    /// What a history says of an operation.
    type Value: Clone + Serialize + Send + Sync;

    /// What it is called, in a word.
    fn name(&self) -> &'static str;

    /// The weakest isolation level at which its invariant holds.
    fn needs(&self) -> Isolation {
        Isolation::Serializable
    }

    /// Whether its clients can cause this error in a correct database, conflicts aside.
    fn provokes(&self, _sqlstate: &str, _isolation: Isolation) -> bool {
        false
    }

    /// The statements that create its tables and their first rows.
    fn schema(&self) -> Vec<String>;

    /// Where its tables can be split, so that what is to lie apart does: a table, and the value of
    /// its key's first column at which a tablet may begin.
    fn splits(&self) -> Vec<(String, u64)>;

    /// Does one thing in an open session, outside of a transaction; answers what it was, and
    /// whether it went well.
    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Self::Value, Result<(), Failure>);

    /// Looks at everything that there is: the last operation of a history, when nobody else does
    /// anything any more and all faults are over.
    ///
    /// # Errors
    /// [`ClientError`] as the database reports it.
    async fn look(&self, client: &mut dyn Client) -> Result<Self::Value, ClientError>;

    /// What is wrong with a history if the database promises that, in words. Nothing: as far as
    /// this workload can tell, the promise was kept.
    fn judge(&self, history: &[Operation<Self::Value>], level: Level) -> Vec<String>;

    /// The violations of a promise that is at least what it [needs](Self::needs), and the anomalies
    /// that the promise permits. By default, the invariant is the same at all those levels, and needs
    /// real time only within each key.
    fn check(
        &self,
        history: &[Operation<Self::Value>],
        promise: Promise,
    ) -> (Vec<String>, Permitted) {
        (self.judge(history, promise.order.level()), Permitted::default())
    }

    /// The history in EDN, for Jepsen's own checkers, where they know such workloads.
    fn edn(&self, history: &[Operation<Self::Value>]) -> Option<String> {
        let _ = history;
        None
    }
}

/// How a client goes about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// When it stops, by its environment's time.
    pub until: Duration,
    /// The mean time between two operations.
    pub think: Duration,
    /// How many operations it stays in one session, on average.
    pub stay: u64,
}

/// Collects what all clients of a run have done.
#[derive(Debug)]
pub struct Recorder<T> {
    processes: AtomicU64,
    operations: Mutex<Vec<Operation<T>>>,
    errors: Mutex<BTreeMap<String, (u64, ClientError)>>,
}

impl<T> Default for Recorder<T> {
    fn default() -> Self {
        Self {
            processes: AtomicU64::default(),
            operations: Mutex::default(),
            errors: Mutex::default(),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T> Recorder<T> {
    /// The number of a session that begins.
    pub fn process(&self) -> u64 {
        self.processes.fetch_add(1, Ordering::Relaxed)
    }

    /// Keeps what an operation has come to.
    pub fn record(
        &self,
        process: u64,
        (invoked, completed): (Duration, Duration),
        (value, result): (T, Result<(), Failure>),
    ) -> Status {
        let status = result.as_ref().map_or_else(|failure| failure.status, |()| Status::Ok);
        lock(&self.operations).push(Operation { process, invoked, completed, status, value });
        if let Err(Failure { error, .. }) = result {
            let mut errors = lock(&self.errors);
            errors.entry(error.sqlstate.clone()).or_insert((0, error)).0 += 1;
        }
        status
    }

    /// The history so far, in the order in which operations were asked for.
    pub fn history(&self) -> Vec<Operation<T>>
    where
        T: Clone,
    {
        let mut history = lock(&self.operations).clone();
        history.sort_by_key(|operation| (operation.invoked, operation.process));
        history
    }

    /// The errors by SQLSTATE: how many, and the first.
    pub fn errors(&self) -> BTreeMap<String, (u64, ClientError)> {
        lock(&self.errors).clone()
    }
}

/// Runs one client until its time is over.
///
/// Who isn't told how an operation ended connects anew, and so does who can't go on in a session:
/// what is still under way belongs to a process that asks for nothing more.
pub async fn run<W: Workload>(
    workload: &W,
    database: &dyn Database,
    environment: &dyn Environment,
    pace: Pace,
    recorder: &Recorder<W::Value>,
) {
    let mut session: Option<(u64, Box<dyn Client>)> = None;
    loop {
        environment.sleep(pause(pace.think, environment)).await;
        if environment.now() >= pace.until {
            return;
        }
        if below(environment, pace.stay.max(1)) == 0 {
            session = None;
        }
        let (process, client) = match &mut session {
            Some(open) => open,
            None => match database.connect().await {
                Ok(client) => session.insert((recorder.process(), client)),
                Err(_) => continue,
            },
        };
        let invoked = environment.now();
        let done = workload.operate(&mut **client, environment).await;
        let status = recorder.record(*process, (invoked, environment.now()), done);
        let goes_on = match status {
            Status::Ok => true,
            Status::Failed => client.execute("ROLLBACK").await.is_ok(),
            Status::Unknown => false,
        };
        if !goes_on {
            session = None;
        }
    }
}

/// With that mean, and never nothing; every second time hardly anything, so that clients meet.
fn pause(mean: Duration, environment: &dyn Environment) -> Duration {
    let micros = u64::try_from(mean.as_micros()).unwrap_or(u64::MAX / 4);
    let most = if below(environment, 2) == 0 { micros / 100 } else { 4 * micros };
    Duration::from_micros(1 + below(environment, most + 1))
}

/// A random number below that one, which is not 0.
pub(crate) fn below(environment: &dyn Environment, end: u64) -> u64 {
    environment.random() % end
}

/// A random element of a slice that is not empty.
pub(super) fn one_of<T: Copy>(environment: &dyn Environment, choices: &[T]) -> T {
    choices[usize::try_from(below(environment, choices.len() as u64)).unwrap_or_default()]
}

/// Runs a query that must return exactly one number.
pub(super) async fn query_number(client: &mut dyn Client, sql: &str) -> Result<u64, ClientError> {
    match client.execute(sql).await?.numbers()?.as_slice() {
        [[number]] => Ok(*number),
        rows => Err(ClientError::new("XX001", &format!("{sql} returned {} rows", rows.len()))),
    }
}

/// Ends a transaction block.
///
/// # Errors
/// [`Failure`], also when the answer is that it was rolled back.
pub async fn commit(client: &mut dyn Client) -> Result<(), Failure> {
    let reply = client.execute("COMMIT").await?;
    if reply.tag == "COMMIT" {
        return Ok(());
    }
    Err(ClientError::new("25P02", "the transaction had failed before").into())
}

/// Commits a transaction block if its statements have succeeded.
pub(super) async fn commit_after(
    statements: Result<(), ClientError>,
    client: &mut dyn Client,
) -> Result<(), Failure> {
    statements.map_err(Failure::before_commit)?;
    commit(client).await
}

/// A table that isn't there, or wasn't at that time.
const UNDEFINED_TABLE: &str = "42P01";

/// Reads as of a time, in a block or in one statement; no replies if a table wasn't there yet.
///
/// # Errors
/// [`Failure`].
pub(crate) async fn look_back(
    client: &mut dyn Client,
    at: &str,
    queries: &[String],
    in_a_block: bool,
) -> Result<Vec<Reply>, Failure> {
    let past = format!("AS OF SYSTEM TIME '{at}'");
    let replies = if in_a_block {
        let replies = block(client, &format!("BEGIN READ ONLY {past}"), queries).await;
        if replies.is_err() {
            client.execute("ROLLBACK").await?;
        }
        replies
    } else {
        let sql = format!("{} {past}", queries.join(" UNION ALL "));
        client.execute(&sql).await.map(|reply| vec![reply]).map_err(Failure::from)
    };
    match replies {
        Err(Failure { error, .. }) if error.sqlstate == UNDEFINED_TABLE => Ok(Vec::new()),
        replies => replies,
    }
}

/// Runs statements in a transaction block that begins like that; their replies.
///
/// # Errors
/// [`Failure`]. Whatever goes wrong before COMMIT, nothing has happened.
pub async fn block(
    client: &mut dyn Client,
    begin: &str,
    statements: &[String],
) -> Result<Vec<Reply>, Failure> {
    client.execute(begin).await.map_err(Failure::before_commit)?;
    let mut replies = Vec::new();
    for sql in statements {
        replies.push(client.execute(sql).await.map_err(Failure::before_commit)?);
    }
    commit(client).await.map(|()| replies)
}
