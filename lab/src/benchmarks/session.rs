//! Runs transactions on one session, with retries. Both drivers use it.

use std::time::Duration;

use async_trait::async_trait;
use futures::lock::Mutex;

use super::tally::Started;
use super::{Ended, Phases, Retries, RetryCause, Tally, Task, Terminal, Terminals};
use crate::client::{ClientError, Environment, Outcome};
use crate::commit::{self, Report};
use crate::workloads::recorder::below;

/// The mean pause before the first retry. It doubles with each further one.
pub(super) const BACKOFF: Duration = Duration::from_millis(2);

/// The limit of the mean pause.
const LONGEST_BACKOFF: Duration = Duration::from_millis(500);

/// Sleeps for a uniformly distributed time with this mean.
pub(super) async fn sleep_about(environment: &dyn Environment, mean: Duration) {
    let micros = u64::try_from(mean.as_micros()).unwrap_or(u64::MAX / 4);
    environment.sleep(Duration::from_micros(below(environment, 2 * micros + 1))).await;
}

/// The environment of one attempt, which reports its pauses to the tally.
#[derive(Debug)]
struct Pauses<'a> {
    environment: &'a dyn Environment,
    tally: &'a Tally,
    started: Mutex<Started>,
}

#[async_trait]
impl Environment for Pauses<'_> {
    fn now(&self) -> Duration {
        self.environment.now()
    }

    async fn sleep(&self, duration: Duration) {
        let mut started = self.started.lock().await;
        self.tally.paused(*started, self.now());
        self.environment.sleep(duration).await;
        *started = self.tally.resumed(*started, self.now());
    }

    fn random(&self) -> u64 {
        self.environment.random()
    }

    fn largest_epsilon(&self) -> Duration {
        self.environment.largest_epsilon()
    }
}

/// A session that connects on first use, and again after its connection breaks.
pub(super) struct Session<'a> {
    terminals: &'a dyn Terminals,
    region: usize,
    tally: &'a Tally,
    connection: Option<Connection<'a>>,
}

struct Connection<'a> {
    tally: &'a Tally,
    /// The latest transaction.
    started: Started,
    terminal: Box<dyn Terminal>,
    /// The last report that was read. The server repeats it until the next commit.
    last_commit: Option<(Report, Phases)>,
}

impl Drop for Connection<'_> {
    /// Counts the server's retries of a transaction that never commits on this connection.
    fn drop(&mut self) {
        self.tally.retried(self.started, &self.terminal.unreported_retries());
    }
}

impl<'a> Session<'a> {
    pub fn new(terminals: &'a dyn Terminals, region: usize, tally: &'a Tally) -> Self {
        Self { terminals, region, tally, connection: None }
    }

    pub fn region(&self) -> usize {
        self.region
    }

    /// Tries a transaction until it succeeds, or fails with an error that allows no retry. Returns
    /// whether it succeeded. If the future is dropped first, the transaction stays unfinished.
    pub async fn run(
        &mut self,
        task: &dyn Task,
        mut started: Started,
        environment: &dyn Environment,
    ) -> bool {
        let (mut backoff, mut attempts) = (BACKOFF, 1_u32);
        loop {
            if attempts > 1 {
                started = self.tally.restarted(started, environment.now());
            }
            let pauses = Pauses { environment, tally: self.tally, started: Mutex::new(started) };
            let result = self.attempt(task, started, &pauses).await;
            started = pauses.started.into_inner();
            self.tally.executed(started, task.take_statements());
            let error = match result {
                Ok(ended) => {
                    self.tally.succeeded(started, environment.now(), attempts, ended);
                    if let Some((retries, phases)) = self.new_commit().await {
                        self.tally.retried(started, &retries);
                        self.tally.committed(started, &phases);
                    }
                    return true;
                }
                Err(error) => error,
            };
            self.tally.attempt_failed(started, &error);
            if error.outcome != Outcome::Retry {
                self.tally.failed(started, environment.now());
                self.recover(&error).await;
                // A script may have committed before it failed. That report must not be taken for
                // the next transaction's.
                self.new_commit().await;
                return false;
            }
            let cause = self.connection.as_ref().and_then(|it| it.terminal.last_cause());
            self.recover(&error).await;
            sleep_about(environment, backoff).await;
            backoff = (backoff * 2).min(LONGEST_BACKOFF);
            attempts = attempts.saturating_add(1);
            self.tally.retried(started, &[(cause.unwrap_or(RetryCause::Other), 1)].into());
        }
    }

    async fn attempt(
        &mut self,
        task: &dyn Task,
        started: Started,
        environment: &dyn Environment,
    ) -> Result<Ended, ClientError> {
        self.connection.take_if(|it| it.terminal.should_reconnect());
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => match self.terminals.open(self.region).await {
                Ok(terminal) => self.connection.insert(Connection {
                    tally: self.tally,
                    started,
                    terminal,
                    last_commit: None,
                }),
                // No statement was sent, so a retry is safe.
                Err(error) => return Err(ClientError { outcome: Outcome::Retry, ..error }),
            },
        };
        connection.started = started;
        task.attempt_in(&mut *connection.terminal, environment).await
    }

    /// Rolls back after an error, or drops a connection whose state is unknown.
    async fn recover(&mut self, error: &ClientError) {
        let Some(connection) = &mut self.connection else { return };
        if error.outcome == Outcome::Unknown
            || connection.terminal.execute("ROLLBACK").await.is_err()
        {
            self.connection = None;
        }
    }

    /// The server's retries and the phases of the last commit, if there was one since the previous
    /// call. It also runs during the warm-up, whose last commit would otherwise look new.
    async fn new_commit(&mut self) -> Option<(Retries, Phases)> {
        let connection = self.connection.as_mut().filter(|_| self.tally.reads_commit_reports())?;
        let report = commit::report(&mut *connection.terminal).await?;
        let is_new = connection.last_commit.as_ref() != Some(&report);
        let (report, phases) = connection.last_commit.insert(report);
        is_new.then(|| (report.retries(), *phases))
    }
}
