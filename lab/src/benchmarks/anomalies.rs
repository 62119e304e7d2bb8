//! A benchmark that counts the anomalies of weak isolation levels.
//!
//! Rows come in pairs, and every write raises its row's version by one. There are two types of
//! transactions, each with its own table and half of the clients:
//!
//! * *Read then write* reads a pair and writes one of its rows. If that row had changed meanwhile, it
//!   has lost an update. If a writer of the other row and this one both missed the other's write,
//!   they form a write skew.
//! * *Write only* updates a row in each half of its table, in key order. It has no anomaly and no
//!   deadlock at any level, so its retries are needless.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::common::values;
use super::loading::copy_into;
use super::{Benchmark, Crowd, Ended, Job, Seat, Task, Terminal, Window, contradictions};
use crate::checkers::Isolation;
use crate::client::{ClientError, Environment};
use crate::workloads::recorder::below;

/// The pairs that are loaded at a time.
const PIECE: u64 = 5_000;

/// How many committed transactions had each anomaly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AnomalyCounts {
    /// Those that overwrote a version which they had not read.
    pub lost_updates: u64,
    /// Those that were part of a write skew.
    pub write_skews: u64,
}

impl AnomalyCounts {
    /// A sentence for each anomaly that has occurred, although `level` forbids it.
    #[must_use]
    pub fn violations(self, level: Isolation) -> Vec<String> {
        [
            (self.lost_updates, "a lost update", Isolation::Snapshot),
            (self.write_skews, "a write skew", Isolation::Serializable),
        ]
        .into_iter()
        .filter(|(count, _, forbidden_from)| *count > 0 && level >= *forbidden_from)
        .map(|(count, name, _)| format!("{count} transactions had {name} at {}", level.sql()))
        .collect()
    }
}

/// The benchmark.
#[derive(Debug)]
pub struct Anomalies {
    pairs: u64,
    crowd: Crowd,
    history: Arc<Mutex<History>>,
}

/// The commits by their row and the version that they wrote. Row `n` is paired with `n ^ 1`.
type History = BTreeMap<(u64, u64), Commit>;

#[derive(Debug)]
struct Commit {
    began: Duration,
    /// The versions that it read of the row that it wrote, and of the other one.
    read_own: u64,
    read_other: u64,
}

impl Anomalies {
    /// Each table has this many pairs.
    #[must_use]
    pub fn new(pairs: u64, crowd: Crowd) -> Self {
        Self { pairs, crowd, history: Arc::default() }
    }
}

fn count(history: &History, window: Window) -> AnomalyCounts {
    let mut counts = AnomalyCounts::default();
    // The oldest version of this row's partner that any later writer of this row has read.
    let mut oldest_read = BTreeMap::new();
    let from = |all: &BTreeMap<(u64, u64), u64>, row, version| {
        all.range((row, version)..(row + 1, 0)).next().map_or(u64::MAX, |(_, read)| *read)
    };
    for (&(row, version), commit) in history.iter().rev() {
        let oldest = from(&oldest_read, row, version).min(commit.read_other);
        oldest_read.insert((row, version), oldest);
    }
    for (&(row, version), commit) in history.iter().filter(|(_, it)| window.contains(it.began)) {
        counts.lost_updates += u64::from(version != commit.read_own + 1);
        counts.write_skews +=
            u64::from(from(&oldest_read, row ^ 1, commit.read_other + 1) < version);
    }
    counts
}

#[async_trait]
impl Benchmark for Anomalies {
    fn kinds(&self) -> &'static [&'static str] {
        &["read then write", "write only"]
    }

    fn seats(&self) -> Vec<Seat> {
        self.crowd.seats()
    }

    fn tables(&self) -> Vec<&'static str> {
        vec!["read_then_write", "write_only"]
    }

    fn schema(&self) -> Vec<String> {
        let create = |table| {
            format!("CREATE TABLE {table} (id bigint PRIMARY KEY, version bigint NOT NULL)")
        };
        self.tables().into_iter().map(create).collect()
    }

    fn placement(&self, _: &[String]) -> Vec<String> {
        Vec::new()
    }

    fn parts(&self) -> u64 {
        self.pairs.div_ceil(PIECE)
    }

    async fn load(&self, part: u64, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        let ids = 2 * part * PIECE..2 * ((part + 1) * PIECE).min(self.pairs);
        let rows: String = ids.map(|id| format!("{id}\t0\n")).collect();
        for table in self.tables() {
            copy_into(terminal, table, rows.clone()).await?;
        }
        Ok(())
    }

    fn draw(&self, seat: &Seat, environment: &dyn Environment) -> Option<Job> {
        let (think, row) = (self.crowd.pause(environment), below(environment, 2 * self.pairs));
        Some(if seat.number.is_multiple_of(2) {
            let history = Arc::clone(&self.history);
            Job::new(0, think, ReadThenWrite { row, began: environment.now(), history })
        } else {
            let second = self.pairs + below(environment, self.pairs);
            Job::new(1, think, WriteOnly { first: row / 2, second })
        })
    }

    fn anomalies(&self, window: Window) -> Option<AnomalyCounts> {
        Some(count(&self.history.lock().unwrap_or_else(PoisonError::into_inner), window))
    }

    async fn violations(&self, terminal: &mut dyn Terminal) -> Result<Vec<String>, ClientError> {
        let sql = format!(
            "SELECT excess FROM (SELECT sum(CASE WHEN id < {} THEN version ELSE -version END) \
             AS excess FROM write_only) w WHERE excess <> 0",
            self.pairs
        );
        contradictions(terminal, &[("a transaction was applied partially", &*sql)]).await
    }
}

struct ReadThenWrite {
    row: u64,
    began: Duration,
    history: Arc<Mutex<History>>,
}

#[async_trait]
impl Task for ReadThenWrite {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        let select = "SELECT version FROM read_then_write WHERE id BETWEEN $1 AND $2 ORDER BY id";
        let update =
            "UPDATE read_then_write SET version = version + 1 WHERE id = $1 RETURNING version";
        let row = self.row;
        terminal.execute("BEGIN").await?;
        let read = terminal.run(select, values![row & !1, row | 1]).await?.numbers::<u64, 1>()?;
        let written = terminal.run(update, values![row]).await?.numbers::<u64, 1>()?;
        let (&[[even], [odd]], &[[version]]) = (&read[..], &written[..]) else {
            return Err(ClientError::new("XX001", "a row is missing"));
        };
        terminal.execute("COMMIT").await?;
        let (read_own, read_other) = if row.is_multiple_of(2) { (even, odd) } else { (odd, even) };
        let commit = Commit { began: self.began, read_own, read_other };
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        match history.insert((row, version), commit) {
            Some(_) => Err(ClientError::new("XX001", "two transactions wrote the same version")),
            None => Ok(Ended::Committed),
        }
    }
}

struct WriteOnly {
    first: u64,
    second: u64,
}

#[async_trait]
impl Task for WriteOnly {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        let update = "UPDATE write_only SET version = version + 1 WHERE id = $1";
        terminal.execute("BEGIN").await?;
        terminal.run(update, values![self.first]).await?;
        terminal.run(update, values![self.second]).await?;
        terminal.execute("COMMIT").await.map(|_| Ended::Committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each commit is its row, the version written, and the versions read of that row and the other.
    fn counted(commits: &[[u64; 4]]) -> AnomalyCounts {
        let began = Duration::ZERO;
        let commits = commits.iter().map(|&[row, version, read_own, read_other]| {
            ((row, version), Commit { began, read_own, read_other })
        });
        count(&commits.collect(), Window { from: began, until: Duration::MAX })
    }

    #[test]
    fn anomalies_are_violations_only_at_the_levels_that_forbid_them() {
        let serial = counted(&[[0, 1, 0, 0], [1, 1, 0, 1], [0, 2, 1, 1], [2, 1, 0, 0]]);
        assert_eq!(serial, AnomalyCounts::default());
        let both = counted(&[[0, 1, 0, 0], [0, 2, 0, 0], [2, 1, 0, 0], [3, 1, 0, 0]]);
        assert_eq!(both, AnomalyCounts { lost_updates: 1, write_skews: 2 });
        let levels = [Isolation::ReadCommitted, Isolation::Snapshot, Isolation::Serializable];
        assert_eq!(levels.map(|level| both.violations(level).len()), [0, 1, 2]);
    }
}
