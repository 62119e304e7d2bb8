//! One statement at a time, on single rows: where the time of a transaction goes when nothing else is in the way.
//!
//! The table's rows lie in as many tablets as a transaction has participants. A client has rows of its own, so that
//! nobody waits for anybody; or all choose from a few *hot* ones: with `hot = 100`, a hundredth of all transactions
//! meet at a given row (the contention index of the Calvin paper, section 6.2, is 1 / `hot`).

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::common::spread;
use super::loading::copy_into;
use super::{Benchmark, Crowd, Ended, Job, Seat, Task, Terminal};
use crate::client::{ClientError, Environment};
use crate::workloads::recorder::below;

/// What a client of `rows` does again and again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Inserts a row into each of its tablets, in one transaction.
    #[default]
    Insert,
    /// Updates a row in each of its tablets, in one transaction.
    Update,
    /// Reads a row of each, as of now.
    Read,
    /// Reads a row of each, as of ten seconds ago.
    StaleRead,
}

/// The keys of one tablet.
pub const TABLET: u64 = 1 << 40;

/// Rows that are inserted begin here within a tablet.
const FRESH: u64 = 1 << 20;

/// How many rows a client has of its own, in each tablet.
const OWN: u64 = 16;

/// The benchmark. There are no two with the same rows.
#[derive(Debug)]
pub struct Rows {
    /// What is done.
    pub operation: Operation,
    /// In how many tablets at once.
    pub participants: u64,
    /// Whether the regions lead the tablets in turn.
    pub spread: bool,
    /// How many rows all choose from, in each tablet.
    pub hot: Option<u64>,
    /// Who does it.
    pub crowd: Crowd,
    /// How many rows were inserted.
    pub inserted: AtomicU64,
}

struct Statement {
    sql: String,
    values: Vec<String>,
}

impl Rows {
    fn loaded(&self) -> u64 {
        self.hot.unwrap_or(OWN * self.crowd.count())
    }

    /// Placeholders for a value of each participant.
    fn places(&self, around: impl Fn(u64) -> String) -> String {
        (1..=self.participants).map(around).collect::<Vec<_>>().join(", ")
    }
}

#[async_trait]
impl Benchmark for Rows {
    fn kinds(&self) -> &'static [&'static str] {
        match self.operation {
            Operation::Insert => &["insert"],
            Operation::Update => &["update"],
            Operation::Read => &["read"],
            Operation::StaleRead => &["stale read"],
        }
    }

    fn seats(&self) -> Vec<Seat> {
        self.crowd.seats()
    }

    fn tables(&self) -> Vec<&'static str> {
        vec!["rows"]
    }

    fn schema(&self) -> Vec<String> {
        vec!["CREATE TABLE rows (k bigint PRIMARY KEY, v bigint NOT NULL)".to_owned()]
    }

    fn placement(&self, regions: &[String]) -> Vec<String> {
        let keys = (1..self.participants).map(|tablet| (tablet * TABLET).to_string());
        let leaders = if self.spread { regions } else { &[] };
        spread("rows", &keys.collect::<Vec<_>>(), leaders)
    }

    fn parts(&self) -> u64 {
        self.participants
    }

    async fn load(&self, part: u64, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        let rows = (0..self.loaded()).map(|row| format!("{}\t0\n", part * TABLET + row));
        copy_into(terminal, "rows", rows.collect()).await
    }

    fn draw(&self, seat: &Seat, environment: &dyn Environment) -> Option<Job> {
        let row = match (self.operation, self.hot) {
            (Operation::Insert, _) => FRESH + self.inserted.fetch_add(1, Ordering::Relaxed),
            (_, Some(hot)) => below(environment, hot),
            (_, None) => seat.number * OWN + below(environment, OWN),
        };
        let keys = (0..self.participants).map(|tablet| (tablet * TABLET + row).to_string());
        let list = |begin: &str, end: &str| {
            // One row by its whole key is what everybody writes like that.
            let keys = match self.participants {
                1 => "= $1".to_owned(),
                _ => format!("IN ({})", self.places(|place| format!("${place}"))),
            };
            format!("{begin} WHERE k {keys}{end}")
        };
        let sql = match self.operation {
            Operation::Insert => {
                format!("INSERT INTO rows VALUES {}", self.places(|place| format!("(${place}, 0)")))
            }
            Operation::Update => list("UPDATE rows SET v = v + 1", ""),
            Operation::Read => list("SELECT v FROM rows", ""),
            Operation::StaleRead => list("SELECT v FROM rows", " AS OF SYSTEM TIME '-10s'"),
        };
        let statement = Statement { sql, values: keys.collect() };
        Some(Job::new(0, self.crowd.pause(environment), statement))
    }
}

#[async_trait]
impl Task for Statement {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        terminal.run(&self.sql, &self.values).await.map(|_| Ended::Committed)
    }
}
