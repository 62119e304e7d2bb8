//! Collects the results of transactions while a benchmark runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hdrhistogram::Histogram;

use super::downtime::{self, Stalls};
use super::statements::Statements;
use super::statistics::{DIGITS, float};
use super::{
    Done, Downtime, Ended, Latencies, Measured, Phases, Record, Retries, Seat, Second,
    StatementSample, StatementTotals, Window,
};
use crate::client::ClientError;
use crate::retries;

/// The longest latency in microseconds: an hour.
const LONGEST: u64 = 3_600_000_000;

/// A transaction whose start was counted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Started {
    kind: usize,
    seat: Seat,
    began: Duration,
    /// How many pauses the current attempt has made, and when it resumed after the last.
    step: (usize, Duration),
}

impl Started {
    fn client(self) -> (usize, usize, u64) {
        (self.kind, self.seat.region, self.seat.number)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct PhaseSum {
    sum: Phases,
    commits: u64,
}

impl PhaseSum {
    fn add(&mut self, phases: &Phases) {
        self.sum.add(phases);
        self.commits += 1;
    }

    fn mean(&self) -> Option<Phases> {
        (self.commits > 0).then(|| self.sum.divided(self.commits))
    }
}

/// The counts of one transaction type in one region; see [`Done`].
#[derive(Debug, Default)]
struct Counts {
    started: u64,
    latencies: Option<Histogram<u64>>,
    rolled_back: u64,
    failed: u64,
    retries: Retries,
    completed: u64,
    phases: PhaseSum,
}

impl Counts {
    fn done(&self, kind: usize, region: usize, retries: u64) -> Done {
        let latencies = self.latencies.as_ref().map_or_default(Latencies::from);
        Done {
            kind,
            region,
            unfinished: self.started - latencies.count() - self.failed,
            latencies,
            rolled_back: self.rolled_back,
            failed: self.failed,
            retries,
            phases: self.phases.mean(),
            commits: self.phases.commits,
            completed: Some(self.completed),
        }
    }
}

#[derive(Debug, Default)]
struct State {
    is_open_loop: bool,
    counts: BTreeMap<(usize, usize), Counts>,
    /// A closed loop's transactions from the warm-up that have not ended before the window closes.
    /// Their clients start none within the window, and would otherwise be missing from the results.
    /// Holds their retries by type, region and client.
    stalled: BTreeMap<(usize, usize, u64), Retries>,
    failures: BTreeMap<String, u64>,
    phases: PhaseSum,
    /// The open transactions at the start, middle and end of the window.
    backlog: [u64; 3],
    /// The latencies in microseconds of the transactions that ended in each second.
    seconds: Vec<Vec<u64>>,
    records: Vec<Record>,
    statements: Statements,
    stalls: BTreeMap<(usize, usize, usize), Stalls>,
    /// The first error of each SQLSTATE, including those of the warm-up.
    errors: BTreeMap<String, ClientError>,
}

impl State {
    fn counts(&mut self, started: Started) -> &mut Counts {
        self.counts.entry((started.kind, started.seat.region)).or_default()
    }

    fn stalls(&mut self, started: Started) -> &mut Stalls {
        self.stalls.entry((started.kind, started.step.0, started.seat.region)).or_default()
    }

    fn stalled(&self, kind: usize, region: usize) -> impl Iterator<Item = &Retries> {
        self.stalled.range((kind, region, 0)..(kind, region + 1, 0)).map(|(_, retries)| retries)
    }

    fn retries(&self, kind: usize, region: usize) -> Retries {
        let mut sum = self.counts.get(&(kind, region)).map_or_default(|it| it.retries.clone());
        for own in self.stalled(kind, region) {
            retries::add(&mut sum, own);
        }
        sum
    }

    /// The results by transaction type and region.
    fn done(&self) -> Vec<Done> {
        let stalled = self.stalled.keys().map(|&(kind, region, _)| (kind, region));
        let keys: BTreeSet<_> = self.counts.keys().copied().chain(stalled).collect();
        let none = Counts::default();
        let done = |key: &(usize, usize)| {
            let retries = self.retries(key.0, key.1).values().sum();
            let mut done = self.counts.get(key).unwrap_or(&none).done(key.0, key.1, retries);
            done.unfinished += self.stalled(key.0, key.1).count() as u64;
            done
        };
        keys.iter().map(done).collect()
    }
}

/// Collects the results of all clients.
#[derive(Debug)]
pub struct Tally {
    window: Window,
    began: Duration,
    reads_commit_reports: bool,
    records: bool,
    state: Mutex<State>,
}

impl Tally {
    /// `began` is the start of the warm-up. With `looks`, clients read `meridian.last_commit` after
    /// each transaction, which gives the phases and the server's retries.
    #[must_use]
    pub fn new(began: Duration, window: Window, looks: bool) -> Self {
        Self { window, began, reads_commit_reports: looks, records: false, state: Mutex::default() }
    }

    /// Also keeps a [`Record`] of each successful transaction.
    #[must_use]
    pub fn with_records(self) -> Self {
        Self { records: true, ..self }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state, if the transaction belongs to the window.
    fn lock_for(&self, started: Started) -> Option<MutexGuard<'_, State>> {
        self.window.contains(started.began).then(|| self.lock())
    }

    pub(super) fn reads_commit_reports(&self) -> bool {
        self.reads_commit_reports
    }

    /// Marks the results as those of an open loop, and returns the start of the warm-up.
    pub(super) fn begin_open_loop(&self) -> Duration {
        self.lock().is_open_loop = true;
        self.began
    }

    /// Applies `change` to the samples of the backlog that are taken after `time`.
    fn change_backlog(&self, time: Duration, change: impl Fn(&mut u64)) {
        let Window { from, until } = self.window;
        let sampled = [from, from + self.window.length() / 2, until];
        for (backlog, sampled) in self.lock().backlog.iter_mut().zip(sampled) {
            if time < sampled {
                change(backlog);
            }
        }
    }

    /// Counts a transaction. It is unfinished until it succeeds or fails.
    pub(super) fn start(&self, kind: usize, seat: Seat, began: Duration) -> Started {
        let started = self.begin_step(Started { kind, seat, began, step: (0, began) });
        self.change_backlog(began, |backlog| *backlog += 1);
        if let Some(mut state) = self.lock_for(started) {
            state.counts(started).started += 1;
        }
        let mut state = self.lock();
        if began < self.window.from && !state.is_open_loop {
            state.stalled.insert(started.client(), Retries::new());
        }
        started
    }

    fn ended(&self, started: Started, at: Duration) {
        self.change_backlog(at.max(started.began), |backlog| *backlog -= 1);
        if at < self.window.until {
            self.lock().stalled.remove(&started.client());
        }
    }

    pub(super) fn succeeded(&self, started: Started, at: Duration, attempts: u32, ended: Ended) {
        let Started { kind, seat, began, .. } = started;
        self.ended(started, at);
        let micros = u64::try_from(at.saturating_sub(began).as_micros()).unwrap_or(u64::MAX);
        let mut state = self.lock();
        state.stalls(started).succeed(started.step.1, at, self.window);
        if at < self.window.until {
            let second = usize::try_from(at.saturating_sub(self.began).as_secs()).unwrap_or(0);
            if state.seconds.len() <= second {
                state.seconds.resize(second + 1, Vec::new());
            }
            state.seconds[second].push(micros);
        }
        if self.window.contains(at) {
            state.counts(started).completed += 1;
        }
        if !self.window.contains(began) {
            return;
        }
        let rolled_back = ended == Ended::RolledBack;
        if self.records {
            let Seat { region, number: client } = seat;
            let record = Record { began, ended: at, kind, region, client, attempts, rolled_back };
            state.records.push(record);
        }
        let counts = state.counts(started);
        counts.rolled_back += u64::from(rolled_back);
        if counts.latencies.is_none() {
            counts.latencies = Histogram::new_with_bounds(1, LONGEST, DIGITS).ok();
        }
        if let Some(latencies) = &mut counts.latencies {
            latencies.saturating_record(micros.max(1));
        }
    }

    /// The transaction pauses, and does not wait for the server until it resumes.
    pub(super) fn paused(&self, started: Started, at: Duration) {
        self.lock().stalls(started).succeed(started.step.1, at, self.window);
    }

    pub(super) fn resumed(&self, started: Started, at: Duration) -> Started {
        self.begin_step(Started { step: (started.step.0 + 1, at), ..started })
    }

    pub(super) fn restarted(&self, started: Started, at: Duration) -> Started {
        self.lock().stalls(started).fail(at);
        self.begin_step(Started { step: (0, at), ..started })
    }

    fn begin_step(&self, started: Started) -> Started {
        self.lock().stalls(started).start(started.step.1, self.window);
        started
    }

    pub(super) fn failed(&self, started: Started, at: Duration) {
        self.lock().stalls(started).fail(at);
        self.ended(started, at);
        if let Some(mut state) = self.lock_for(started) {
            state.counts(started).failed += 1;
        }
    }

    pub(super) fn attempt_failed(&self, started: Started, error: &ClientError) {
        self.lock().errors.entry(error.sqlstate.clone()).or_insert_with(|| error.clone());
        if let Some(mut state) = self.lock_for(started) {
            *state.failures.entry(error.to_string()).or_default() += 1;
        }
    }

    pub(super) fn retried(&self, started: Started, retries: &Retries) {
        if let Some(mut state) = self.lock_for(started) {
            retries::add(&mut state.counts(started).retries, retries);
        } else if let Some(sum) = self.lock().stalled.get_mut(&started.client()) {
            retries::add(sum, retries);
        }
    }

    pub(super) fn committed(&self, started: Started, phases: &Phases) {
        if let Some(mut state) = self.lock_for(started) {
            state.counts(started).phases.add(phases);
            state.phases.add(phases);
        }
    }

    pub(super) fn executed(&self, started: Started, samples: Vec<StatementSample>) {
        if let Some(mut state) = self.lock_for(started) {
            for sample in samples {
                state.statements.add(started.kind, started.seat.region, sample);
            }
        }
    }

    /// The first error of each SQLSTATE so far.
    #[must_use]
    pub fn errors(&self) -> Vec<ClientError> {
        self.lock().errors.values().cloned().collect()
    }

    /// The results for each statement of the scripts.
    #[must_use]
    pub fn statements(&self) -> Vec<StatementTotals> {
        self.lock().statements.totals()
    }

    /// The retries of each transaction type and region.
    pub(crate) fn retries(&self) -> Vec<(usize, usize, Retries)> {
        let state = self.lock();
        state
            .done()
            .iter()
            .map(|it| (it.kind, it.region, state.retries(it.kind, it.region)))
            .collect()
    }

    /// The outages of each region, once the drivers have returned.
    #[must_use]
    pub fn downtime(&self) -> Vec<Downtime> {
        downtime::by_region(&self.lock().stalls, self.began, self.window)
    }

    /// The results so far.
    #[must_use]
    pub fn measured(&self) -> Measured {
        let state = self.lock();
        let second = |took: &Vec<u64>| {
            let mut took = took.clone();
            took.sort_unstable();
            let median = took.get(took.len() / 2).copied().unwrap_or_default();
            Second { count: took.len() as u64, median: Duration::from_micros(median) }
        };
        let window = self.window.length();
        let arrivals = state.counts.values().map(|counts| counts.started).sum();
        let done = state.done();
        Measured {
            window,
            failures: state.failures.clone(),
            retries: done.iter().map(|done| done.retries).sum(),
            done,
            phases: state.phases.mean(),
            seconds: state.seconds.iter().map(second).collect(),
            records: state.records.clone(),
            offered: state.is_open_loop.then(|| float(arrivals) / window.as_secs_f64().max(1e-9)),
            backlog: state.is_open_loop.then_some(state.backlog),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::RetryCause;

    #[test]
    fn a_client_that_is_stuck_for_the_whole_window_counts_as_unfinished() {
        let second = Duration::from_secs;
        let tally = Tally::new(second(0), Window { from: second(2), until: second(8) }, false);
        for (region, ends) in [(0, Some(1)), (1, Some(3)), (2, Some(9)), (3, None)] {
            let started = tally.start(0, Seat { region, number: 0 }, second(1));
            tally.retried(started, &[(RetryCause::Wound, 5)].into());
            if let Some(at) = ends {
                tally.succeeded(started, second(at), 1, Ended::Committed);
            }
        }
        let done = tally.measured().done;
        let unfinished: Vec<_> = done.iter().map(|done| (done.region, done.unfinished)).collect();
        assert_eq!(unfinished, [(1, 0), (2, 1), (3, 1)]);
        assert_eq!(done.iter().map(|done| done.retries).collect::<Vec<_>>(), [0, 5, 5]);
    }
}
