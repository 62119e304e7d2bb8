//! Benchmarks, and the latency and throughput of their transactions. [`rows`] runs single
//! statements; [`tpcc`], [`ycsb`], [`smallbank`], [`tpcb`] and [`micro`] follow their
//! specifications and papers.
//!
//! A [`Benchmark`] lists its clients ([`Seat`]) and generates their transactions ([`Job`]). A driver
//! runs them with retries, and a [`Tally`] collects the results. The caller supplies sessions
//! ([`Terminals`]) and time, so the same benchmark runs in virtual time on a cluster in one process,
//! and over the wire on any server that speaks PostgreSQL's protocol.
//!
//! # What is measured
//!
//! * In a *closed loop* ([`drive()`]) a client starts a transaction only after its previous one has
//!   ended. A stalled server therefore receives less load, and the percentiles understate the stall
//!   ("coordinated omission"). In an *open loop* ([`drive_at_rate`]) transactions arrive on a
//!   schedule that does not depend on the server.
//! * *Latency* runs from a transaction's start, or scheduled start, to the answer to its commit. It
//!   includes the wait for a session, all attempts and the backoff between them, but no think time.
//! * A transaction belongs to the [`Window`] in which it was started or scheduled. After the window
//!   closes, open transactions continue until [`Window::deadline`], so that the slowest are not left
//!   out. Each one counts once: as a latency sample, as failed, or as unfinished. In a closed loop,
//!   a transaction of the warm-up that outlasts the whole window also counts as unfinished.
//! * *Throughput* counts the transactions that succeed during the window, whenever they started. The
//!   work done after the window closes does not raise it.

pub mod anomalies;
mod common;
mod downtime;
mod driver;
mod loading;
pub mod micro;
mod open_loop;
pub mod rows;
pub mod script;
mod session;
pub mod smallbank;
mod statements;
mod statistics;
mod stream;
mod tally;
#[cfg(test)]
mod tests;
pub mod tpcb;
pub mod tpcc;
pub mod ycsb;

use async_trait::async_trait;
use std::time::Duration;

use self::anomalies::AnomalyCounts;
use crate::checkers::Isolation;
use crate::client::{Client, ClientError, Environment, Reply};

pub use crate::retries::{Retries, RetryCause};
pub use common::Crowd;
pub use downtime::Downtime;
pub use driver::{Window, drive};
pub use open_loop::{Arrivals, drive_at_rate};
pub(crate) use statements::add_waits;
pub use statements::{StatementSample, StatementTotals, Waits};
pub use statistics::{Done, Latencies, Measured, Phases, Record, Second};
pub use tally::Tally;

/// A session for a benchmark: it prepares statements that come again, and takes rows in bulk.
#[async_trait]
pub trait Terminal: Client {
    /// Runs a statement with values for `$1`, `$2`, ..., written as psql shows them.
    ///
    /// # Errors
    /// [`ClientError`] as the database reports it.
    async fn run(&mut self, sql: &str, values: &[String]) -> Result<Reply, ClientError>;

    /// Sends rows for a `COPY ... FROM STDIN`, as lines of text; how many there were.
    ///
    /// # Errors
    /// [`ClientError`] as the database reports it.
    async fn copy(&mut self, sql: &str, rows: String) -> Result<u64, ClientError>;

    /// What the last statement has waited for, if the server has said so.
    fn last_waits(&self) -> Option<Waits> {
        None
    }

    /// The cause of the last error, if the server has sent one.
    fn last_cause(&self) -> Option<RetryCause> {
        None
    }

    /// The server's own retries since the session's last commit, as far as they are known.
    fn unreported_retries(&self) -> Retries {
        Retries::new()
    }

    /// Whether the next transaction should open another session, because a better server is available.
    fn should_reconnect(&self) -> bool {
        false
    }
}

/// Where a benchmark's sessions are to be had.
#[async_trait]
pub trait Terminals: Send + Sync {
    /// Opens a session in a region, by its place among the regions; where there are none, anywhere.
    ///
    /// # Errors
    /// [`ClientError`] when there is none.
    async fn open(&self, region: usize) -> Result<Box<dyn Terminal>, ClientError>;
}

/// Who does one transaction after the other, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The place of its region.
    pub region: usize,
    /// Its number among all, from 0.
    pub number: u64,
}

/// How a transaction ended that did what it was to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It was committed.
    Committed,
    /// It was rolled back on purpose.
    RolledBack,
}

/// A transaction that was drawn, to be tried until it succeeds.
pub struct Job {
    /// Its place in [`Benchmark::kinds`].
    pub kind: usize,
    /// How long its client takes to ask for it.
    pub asks: Duration,
    /// How long its client looks at what came of it.
    pub thinks: Duration,
    /// When it was asked for, by the environment's time, if that was before somebody took it up.
    pub asked: Option<Duration>,
    /// What is done.
    pub task: Box<dyn Task>,
}

impl Job {
    /// One that takes no time to ask for.
    #[must_use]
    pub fn new(kind: usize, thinks: Duration, task: impl Task + 'static) -> Self {
        Self { kind, asks: Duration::ZERO, thinks, asked: None, task: Box::new(task) }
    }
}

/// What a transaction does, with all that was drawn for it.
#[async_trait]
pub trait Task: Send + Sync {
    /// Tries it once.
    ///
    /// # Errors
    /// [`ClientError`] as the database reports it.
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError>;

    /// Tries it once, for a task that needs the time.
    ///
    /// # Errors
    /// [`ClientError`] as the database reports it.
    async fn attempt_in(
        &self,
        terminal: &mut dyn Terminal,
        _environment: &dyn Environment,
    ) -> Result<Ended, ClientError> {
        self.attempt(terminal).await
    }

    /// Takes the measurements of the statements of the last attempt.
    fn take_statements(&self) -> Vec<StatementSample> {
        Vec::new()
    }
}

/// What is done, by whom, on which tables.
#[async_trait]
pub trait Benchmark: Send + Sync {
    /// What its transactions are called.
    fn kinds(&self) -> &'static [&'static str];

    /// Who does them.
    fn seats(&self) -> Vec<Seat>;

    /// The names of its tables, in an order in which they can be dropped.
    fn tables(&self) -> Vec<&'static str>;

    /// The statements that create its tables.
    fn schema(&self) -> Vec<String>;

    /// Statements that say where the tables lie, on Meridian, before there are rows.
    fn placement(&self, regions: &[String]) -> Vec<String>;

    /// In how many parts its rows are loaded, which may be done at the same time.
    fn parts(&self) -> u64;

    /// Loads a part.
    ///
    /// # Errors
    /// [`ClientError`] as the database reports it.
    async fn load(&self, part: u64, terminal: &mut dyn Terminal) -> Result<(), ClientError>;

    /// Draws the next transaction of somebody; nothing, if there is nothing to do for them at the moment.
    fn draw(&self, seat: &Seat, environment: &dyn Environment) -> Option<Job>;

    /// Warnings about its own configuration.
    fn notes(&self) -> Vec<String> {
        Vec::new()
    }

    /// The anomalies of the transactions that started in the window, if it counts them. They belong to
    /// the first of its kinds.
    fn anomalies(&self, _window: Window) -> Option<AnomalyCounts> {
        None
    }

    /// The weakest level at which it has no [violations](Self::violations).
    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    /// What its rows contradict, in words: nothing, if they are as its transactions must leave them.
    ///
    /// # Errors
    /// [`ClientError`] as the database reports it.
    async fn violations(&self, terminal: &mut dyn Terminal) -> Result<Vec<String>, ClientError> {
        let _ = terminal;
        Ok(Vec::new())
    }
}

/// Some of the rows that a query finds, as text.
pub(crate) async fn some_rows(
    terminal: &mut dyn Terminal,
    sql: &str,
) -> Result<Vec<String>, ClientError> {
    let reply = terminal.execute(&format!("{sql} LIMIT 5")).await?;
    let text = |row: &Vec<Option<String>>| {
        let cells = row.iter().map(|cell| cell.as_deref().unwrap_or("NULL"));
        cells.collect::<Vec<_>>().join(", ")
    };
    Ok(reply.rows.iter().map(text).collect())
}

/// Queries that find what must not be, with what they are about; some of what they find.
pub(crate) async fn contradictions(
    terminal: &mut dyn Terminal,
    conditions: &[(&str, &str)],
) -> Result<Vec<String>, ClientError> {
    let mut found = Vec::new();
    for (says, sql) in conditions {
        let rows = some_rows(terminal, sql).await?;
        found.extend(rows.iter().map(|row| format!("{says}: {row}")));
    }
    Ok(found)
}
