//! Times a client's statements, for `pg_stat_statements` and `meridian.report_waits`.
//!
//! A statement consists of its preparation if that is in the same series, its execution,
//! the production of its rows and, if it is the last of an
//! implicit transaction, the commit. The client's time between these steps does not count.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::{StreamExt, stream};
use meridian_sql_types::Notice;
use meridian_truetime::Env;
use meridian_txn::waits::{Cause, Tracker, WaitTimes};

use super::Session;
use crate::outcome::Outcome;
use crate::prepared::Prepared;
use crate::statement_statistics::{Key, Sample, StatementStatistics, millis};

/// Times one statement. The session and the stream of its rows share it, and the last to drop it records it.
#[derive(Debug)]
pub(super) struct Timer {
    env: Env,
    tracker: Tracker,
    prepared: Prepared,
    statistics: StatementStatistics,
    sample: Mutex<Sample>,
    /// Set by the session if the statement is to be recorded.
    key: Mutex<Option<Key>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Timer {
    fn total(&self) -> Sample {
        let mut sample = *lock(&self.sample);
        sample.waits += self.tracker.times();
        sample
    }

    pub(super) async fn time<T>(&self, step: impl Future<Output = T>) -> T {
        let began = self.env.moment();
        let result = self.tracker.track(step).await;
        lock(&self.sample).took += self.env.moment().since(began);
        result
    }

    /// Counts the rows of an outcome, and times their production.
    pub(super) fn follow(self: Arc<Self>, mut outcome: Outcome) -> Outcome {
        match &mut outcome {
            Outcome::Rows { batches, .. } | Outcome::CopyOut { batches, .. } => {
                let rows = std::mem::replace(batches, stream::empty().boxed());
                let timed = stream::unfold((rows, self), |(mut rows, timer)| async move {
                    let batch = timer.time(rows.next()).await?;
                    match &batch {
                        Ok(batch) => lock(&timer.sample).rows += batch.num_rows() as u64,
                        Err(_) => *lock(&timer.key) = None,
                    }
                    Some((batch, (rows, timer)))
                });
                *batches = timed.fuse().boxed();
            }
            Outcome::Done { tag } => {
                lock(&self.sample).rows =
                    tag.rsplit(' ').next().and_then(|it| it.parse().ok()).unwrap_or(0);
            }
            Outcome::CopyIn { .. } | Outcome::Empty => {}
        }
        outcome
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(key) = lock(&self.key).take() {
            let sample = self.total();
            self.statistics.record(key, sample, || self.prepared.written().normalized());
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Timing {
    current: Option<Arc<Timer>>,
    /// The time for preparing statements, which the next execution of the series takes over.
    preparation: Mutex<Sample>,
    /// The waits of the current series before its current statement.
    series: Option<WaitTimes>,
    last_series: WaitTimes,
    is_unlisted: bool,
}

/// Runs a further step of the statement that a timer belongs to, if there is one.
pub(super) async fn resume<T>(timer: Option<Arc<Timer>>, step: impl Future<Output = T>) -> T {
    match timer {
        Some(timer) => timer.time(step).await,
        None => step.await,
    }
}

impl Timing {
    pub(super) fn current(&self) -> Option<Arc<Timer>> {
        self.current.clone()
    }

    pub(super) fn add_rows(&self, rows: u64) {
        self.current.iter().for_each(|timer| lock(&timer.sample).rows += rows);
    }
}

impl Session {
    /// What the last series of statements has waited for, after [`Session::finish`] or [`Session::fail`].
    #[must_use]
    pub fn last_waits(&self) -> WaitTimes {
        self.timing.last_series
    }

    /// Keeps the session's statements out of `pg_stat_statements`.
    pub fn exclude_from_statistics(&mut self) {
        self.timing.is_unlisted = true;
    }

    pub(super) async fn time_preparation<T>(&self, step: impl Future<Output = T>) -> T {
        let env = self.context.tablets().env();
        let (began, tracker) = (env.moment(), Tracker::new(env));
        let result = tracker.track(step).await;
        let mut sample = lock(&self.timing.preparation);
        sample.took += env.moment().since(began);
        sample.waits += tracker.times();
        result
    }

    pub(super) fn start_timer(&mut self, prepared: &Prepared) -> Arc<Timer> {
        self.stop_timer(true);
        let env = Arc::clone(self.context.tablets().env());
        let (tracker, statistics) =
            (Tracker::new(&env), self.context.resources().statistics.clone());
        let (sample, key) = (std::mem::take(&mut self.timing.preparation), Mutex::default());
        let timer = Timer { env, tracker, prepared: prepared.clone(), statistics, sample, key };
        Arc::clone(self.timing.current.insert(Arc::new(timer)))
    }

    fn stop_timer(&mut self, has_succeeded: bool) {
        let Some(timer) = self.timing.current.take() else { return };
        *self.timing.series.get_or_insert_default() += timer.total().waits;
        let statement = timer.prepared.written();
        if has_succeeded && !self.timing.is_unlisted && !statement.is_empty() {
            let (database, user) = (self.context.database_id(), self.context.user().to_owned());
            *lock(&timer.key) = Some(Key { fingerprint: statement.fingerprint(), database, user });
        }
    }

    /// Ends a series of statements.
    pub(super) fn end_timing(&mut self, has_succeeded: bool) {
        self.stop_timer(has_succeeded);
        self.timing.preparation = Mutex::default();
        let waits = self.timing.series.take();
        self.timing.last_series = waits.unwrap_or_default();
        if let Some(waits) = waits.filter(|_| self.context.settings().reports_waits()) {
            let field = |cause: &Cause| {
                format!("\"{}_ms\": {:.3}, ", cause.name(), millis(waits.of(*cause)))
            };
            let (times, trips): (String, _) =
                (Cause::ALL.iter().map(field).collect(), waits.round_trips());
            self.context.notice(Notice::remark(format!(
                "waits: {{{times}\"cross_region_round_trips\": {trips}}}"
            )));
        }
    }
}
