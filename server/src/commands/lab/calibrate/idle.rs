//! Measures how much longer work takes on an idle cluster than on a busy one.
//!
//! One client runs four kinds of transactions in turn, with a pause before each. Their median times
//! are compared with what the times of a busy cluster predict.

use std::time::Duration;

use meridian_lab::benchmarks::{Terminal, Terminals};
use meridian_lab::experiments::Span;
use meridian_server_harness::experiment::service_times::Calibration;
use meridian_server_harness::experiment::testbed::{Testbed, TestbedError, failed};
use meridian_truetime::{Env, EnvironmentExt, World};

use super::fit::{Counts, together};
use super::loads::{JOIN, MANY, MIXED, UPDATE, item, range};
use super::{counts, counts_since, span};

/// The pause before each transaction, which is about that of a commit across regions.
const PAUSE: Duration = Duration::from_millis(50);

/// The times of one round, or the medians of all rounds, in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct IdleTimes {
    /// What a statement of [`MIXED`] takes beyond the prediction.
    statement: f64,
    /// The same for a [`JOIN`].
    join: f64,
    /// The commit of one row.
    small_commit: f64,
    /// The commit of [`MANY`] rows.
    large_commit: f64,
}

impl IdleTimes {
    /// Runs rounds for `lasts`, and at least one. `busy` has the fitted times of a busy cluster.
    pub(super) async fn measure(
        testbed: &Testbed<'_>,
        world: &World,
        lasts: Duration,
        busy: &Counts,
    ) -> Result<Self, TestbedError> {
        let terminal = testbed.terminals().open(0).await.map_err(failed("no session"))?;
        let mut client = Client { terminal, env: &testbed.env, world, busy };
        let (until, mut rounds) = (testbed.env.moment().plus(lasts), Vec::new());
        while rounds.is_empty() || testbed.env.moment() < until {
            let turn = rounds.len() as u64;
            rounds.push(Self {
                statement: client.mixed(turn).await?,
                small_commit: client.commit(turn, 1).await?,
                join: client.join(turn).await?,
                large_commit: client.commit(turn, MANY).await?,
            });
        }
        let median = |of: fn(&Self) -> f64| {
            let mut all: Vec<_> = rounds.iter().map(of).collect();
            all.sort_by(f64::total_cmp);
            all[all.len() / 2]
        };
        Ok(Self {
            statement: median(|it| it.statement),
            join: median(|it| it.join),
            small_commit: median(|it| it.small_commit),
            large_commit: median(|it| it.large_commit),
        })
    }

    /// Sets the idle costs of a calibration whose other times are known.
    pub(super) fn complete(self, times: &mut Calibration) {
        let seconds = |time: Span| time.0.as_secs_f64();
        let excess = |seconds: f64| span(seconds.max(0.0));
        let other_rows = f64::from(MANY - 1);
        times.idle_statement = excess(self.statement);
        let idle_statement = seconds(times.idle_statement);
        times.idle_seek = excess((self.join - idle_statement) / other_rows);
        let row = (self.large_commit - self.small_commit) / other_rows;
        times.idle_row_written = excess(row - seconds(times.row_written));
        // A commit waits for the append to a follower, its log write and its answer. The leader's
        // own log write runs meanwhile.
        let path = [times.statement, times.row_written, times.request, times.sync, times.request];
        let known = path.into_iter().chain([times.idle_statement, times.idle_row_written]);
        times.idle_sync = excess(self.small_commit - known.map(seconds).sum::<f64>());
    }
}

struct Client<'c> {
    terminal: Box<dyn Terminal>,
    env: &'c Env,
    world: &'c World,
    busy: &'c Counts,
}

impl Client<'_> {
    async fn mixed(&mut self, turn: u64) -> Result<f64, TestbedError> {
        self.env.sleep(PAUSE).await;
        let mut excess = self.excess("BEGIN", &[]).await?;
        for sql in MIXED {
            excess += self.excess(sql, &[item(turn)]).await?;
        }
        self.time("ROLLBACK", &[]).await?;
        Ok(excess / f64::from(u32::try_from(MIXED.len() + 1).unwrap_or(u32::MAX)))
    }

    async fn join(&mut self, turn: u64) -> Result<f64, TestbedError> {
        self.env.sleep(PAUSE).await;
        self.excess(JOIN, &range(turn, MANY)).await
    }

    async fn commit(&mut self, turn: u64, rows: u32) -> Result<f64, TestbedError> {
        self.env.sleep(PAUSE).await;
        self.time("BEGIN", &[]).await?;
        self.time(UPDATE, &range(turn, rows)).await?;
        self.time("COMMIT", &[]).await
    }

    /// Runs a statement, and returns how much longer it takes than on a busy cluster.
    async fn excess(&mut self, sql: &str, values: &[String]) -> Result<f64, TestbedError> {
        let before = counts(self.world);
        let took = self.time(sql, values).await?;
        Ok(took - together(&counts_since(self.world, &before), self.busy))
    }

    async fn time(&mut self, sql: &str, values: &[String]) -> Result<f64, TestbedError> {
        let began = self.env.moment();
        self.terminal.run(sql, values).await.map_err(failed(sql))?;
        Ok(self.env.moment().since(began).as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn idle_costs(measured: IdleTimes) -> [Duration; 4] {
        let mut times = Calibration::default();
        [times.statement, times.request, times.row_written, times.sync] =
            [50e-6, 20e-6, 10e-6, 500e-6].map(span);
        measured.complete(&mut times);
        [times.idle_statement, times.idle_seek, times.idle_row_written, times.idle_sync]
            .map(|time| time.0)
    }

    #[test]
    fn each_cost_is_what_the_others_leave_unexplained() {
        let small_commit = (600.0 + 300.0 + 15.0 + 700.0) * 1e-6;
        let (join, large_commit) = (300e-6 + 99.0 * 4e-6, small_commit + 99.0 * 25e-6);
        let measured = IdleTimes { statement: 300e-6, join, small_commit, large_commit };
        assert_eq!(idle_costs(measured), [300, 4, 15, 700].map(Duration::from_micros));
    }

    #[test]
    fn work_is_never_cheaper_on_an_idle_node() {
        let (small_commit, large_commit) = (200e-6, 100e-6);
        let measured = IdleTimes { statement: -1e-6, join: -1e-3, small_commit, large_commit };
        assert_eq!(idle_costs(measured), [Duration::ZERO; 4]);
    }
}
