//! Latency histograms, and counts of commits, retries and errors.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use super::{Terminal, Window};
use crate::client::ClientError;
use crate::commit;

/// Of a latency so many digits are kept.
const DIGITS: u8 = 4;

/// The longest latency, in microseconds: an hour.
const LONGEST: u64 = 3_600_000_000;

/// Latencies to a ten thousandth: each that occurred, in microseconds, with how often it did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latencies(pub Vec<(u64, u64)>);

impl Latencies {
    /// How many there are.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.iter().map(|(_, times)| times).sum()
    }

    /// The smallest latency that this share of the samples (0 to 1) does not exceed; `None`
    /// without samples.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let mut histogram = Histogram::<u64>::new(DIGITS).ok()?;
        for (micros, times) in &self.0 {
            histogram.record_n(*micros, *times).ok()?;
        }
        let micros = histogram.lowest_equivalent(histogram.value_at_quantile(share));
        (!histogram.is_empty()).then(|| Duration::from_micros(micros))
    }

    /// The mean; nothing if there are none.
    #[must_use]
    pub fn mean(&self) -> Option<Duration> {
        let sum: u128 =
            self.0.iter().map(|(one, times)| u128::from(*one) * u128::from(*times)).sum();
        let mean = sum.checked_div(u128::from(self.count()))?;
        u64::try_from(mean).ok().map(Duration::from_micros)
    }

    /// All of several.
    #[must_use]
    pub fn together<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum: BTreeMap<u64, u64> = BTreeMap::new();
        for (micros, times) in all.into_iter().flat_map(|one| &one.0) {
            *sum.entry(*micros).or_default() += times;
        }
        Self(sum.into_iter().collect())
    }
}

impl From<&Histogram<u64>> for Latencies {
    fn from(histogram: &Histogram<u64>) -> Self {
        let recorded = histogram.iter_recorded();
        let least = |value| histogram.lowest_equivalent(value);
        let recorded = recorded.map(|one| (least(one.value_iterated_to()), one.count_at_value()));
        Self(recorded.collect())
    }
}

/// Where the time of a commit went, in milliseconds, as `SHOW meridian.last_commit` has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the server's documentation says what they are")]
pub struct Phases {
    pub participants: f64,
    pub lock_wait_ms: f64,
    pub gateway_ms: f64,
    pub prepare_ms: f64,
    pub replicate_ms: f64,
    pub commit_wait_ms: f64,
    #[serde(default)]
    pub reconnaissance_ms: f64,
    #[serde(default)]
    pub epoch_wait_ms: f64,
    #[serde(default)]
    pub schedule_wait_ms: f64,
    #[serde(default)]
    pub remote_reads_ms: f64,
    #[serde(default)]
    pub execute_ms: f64,
    pub notify_ms: f64,
}

impl Phases {
    /// By their names.
    #[must_use]
    pub fn named(&self) -> [(&'static str, f64); 12] {
        [
            ("participants", self.participants),
            ("lock_wait_ms", self.lock_wait_ms),
            ("gateway_ms", self.gateway_ms),
            ("prepare_ms", self.prepare_ms),
            ("replicate_ms", self.replicate_ms),
            ("commit_wait_ms", self.commit_wait_ms),
            ("reconnaissance_ms", self.reconnaissance_ms),
            ("epoch_wait_ms", self.epoch_wait_ms),
            ("schedule_wait_ms", self.schedule_wait_ms),
            ("remote_reads_ms", self.remote_reads_ms),
            ("execute_ms", self.execute_ms),
            ("notify_ms", self.notify_ms),
        ]
    }

    fn parts(&mut self) -> [&mut f64; 12] {
        [
            &mut self.participants,
            &mut self.lock_wait_ms,
            &mut self.gateway_ms,
            &mut self.prepare_ms,
            &mut self.replicate_ms,
            &mut self.commit_wait_ms,
            &mut self.reconnaissance_ms,
            &mut self.epoch_wait_ms,
            &mut self.schedule_wait_ms,
            &mut self.remote_reads_ms,
            &mut self.execute_ms,
            &mut self.notify_ms,
        ]
    }

    fn add(&mut self, other: &Self) {
        for (sum, (_, more)) in self.parts().into_iter().zip(other.named()) {
            *sum += more;
        }
    }

    fn divided(mut self, by: u64) -> Self {
        #[expect(clippy::cast_precision_loss, reason = "nobody counts to 2^52")]
        let by = by.max(1) as f64;
        self.parts().into_iter().for_each(|part| *part /= by);
        self
    }
}

/// A transaction that did what it was to do, as its client saw it. Times are the environment's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// When it was asked for.
    pub began: Duration,
    /// When it was answered.
    pub ended: Duration,
    /// The place of its kind in [`Benchmark::kinds`](super::Benchmark::kinds).
    pub kind: usize,
    /// The region of its client.
    pub region: usize,
    /// Its client's number.
    pub client: u64,
    /// How often it was tried.
    pub attempts: u32,
    /// Whether it was rolled back on purpose.
    pub rolled_back: bool,
}

/// What happened in a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Second {
    /// How many transactions ended.
    pub count: u64,
    /// How long the half of them took at most.
    pub median: Duration,
}

/// The results of one transaction type in one region.
///
/// Except for `completed`, the fields cover the transactions that were started or scheduled in the
/// window, whenever they ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Done {
    /// The place of the kind in [`Benchmark::kinds`](super::Benchmark::kinds).
    pub kind: usize,
    /// The region's.
    pub region: usize,
    /// How long those took that did what they were to do.
    pub latencies: Latencies,
    /// How many of these were rolled back on purpose.
    pub rolled_back: u64,
    /// Transactions that ended in an error.
    #[serde(default)]
    pub failed: u64,
    /// Transactions that were never answered.
    #[serde(default)]
    pub unfinished: u64,
    /// Attempts beyond the first, by the client and by the server.
    #[serde(default)]
    pub retries: u64,
    /// The mean over the commits that the server reported on.
    #[serde(default)]
    pub phases: Option<Phases>,
    /// The number of commits that `phases` covers.
    #[serde(default)]
    pub commits: u64,
    /// Transactions that succeeded during the window, whenever they started. `None` stands for the
    /// number of `latencies`. [`Measured::throughput`] is based on it.
    #[serde(default)]
    pub completed: Option<u64>,
}

// Phases are read from JSON, which has no NaN.
impl Eq for Done {}

/// What came of a benchmark.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Measured {
    /// How long it was measured.
    pub window: Duration,
    /// By kind and region.
    pub done: Vec<Done>,
    /// Attempts that failed, by SQLSTATE and message.
    pub failures: BTreeMap<String, u64>,
    /// Attempts that it took beyond the first.
    pub retries: u64,
    /// The mean of all commits that were looked into.
    pub phases: Option<Phases>,
    /// Each second from the beginning of the warm-up on.
    pub seconds: Vec<Second>,
    /// Each transaction, if somebody wanted to know.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub records: Vec<Record>,
    /// Open loop only: the arrivals per second that were scheduled in the window.
    #[serde(default)]
    pub offered: Option<f64>,
    /// Open loop only: the arrivals without an answer at the start, middle and end of the window.
    #[serde(default)]
    pub backlog: Option<[u64; 3]>,
}

impl Measured {
    /// The latencies of a kind in a region, or of all.
    #[must_use]
    pub fn latencies(&self, kind: Option<usize>, region: Option<usize>) -> Latencies {
        let wanted = |done: &&Done| {
            kind.is_none_or(|kind| kind == done.kind)
                && region.is_none_or(|region| region == done.region)
        };
        Latencies::together(self.done.iter().filter(wanted).map(|done| &done.latencies))
    }

    /// How many transactions there were in a second.
    #[must_use]
    pub fn rate(&self, latencies: &Latencies) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "nobody counts to 2^52")]
        let count = latencies.count() as f64;
        count / self.window.as_secs_f64().max(1e-9)
    }

    /// Transactions that succeeded during the window, per second. `None` selects all types or regions.
    #[must_use]
    pub fn throughput(&self, kind: Option<usize>, region: Option<usize>) -> f64 {
        let wanted = |done: &&Done| {
            kind.is_none_or(|kind| kind == done.kind)
                && region.is_none_or(|region| region == done.region)
        };
        let completed = |done: &Done| done.completed.unwrap_or_else(|| done.latencies.count());
        float(self.done.iter().filter(wanted).map(completed).sum())
            / self.window.as_secs_f64().max(1e-9)
    }

    /// Whether an open loop offered more than the system could serve: over 5% of the arrivals were
    /// never answered, or the backlog grew by that many and was still growing in the second half
    /// of the window.
    #[must_use]
    pub fn is_saturated(&self) -> bool {
        let Some(offered) = self.offered else { return false };
        let arrivals = offered * self.window.as_secs_f64();
        let tolerance = 0.05 * arrivals;
        let answered = self.done.iter().map(|done| done.latencies.count() + done.failed).sum();
        // A stable backlog is about Poisson distributed: its variance equals its mean.
        let grew =
            |from: f64, to: f64, deviations: f64| to - from > deviations * (from + to).sqrt();
        let growing = self.backlog.is_some_and(|backlog| {
            let [start, middle, end] = backlog.map(float);
            end - start > tolerance && grew(start, end, 3.0) && grew(middle, end, 2.5)
        });
        growing || arrivals - float(answered) > tolerance.max(3.0)
    }

    /// How many attempts failed.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.failures.values().sum()
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts stay below 2^52")]
fn float(count: u64) -> f64 {
    count as f64
}

#[derive(Debug, Default)]
struct State {
    done: BTreeMap<(usize, usize), (Option<Histogram<u64>>, u64)>,
    failures: BTreeMap<String, u64>,
    retries: u64,
    phases: (Phases, u64),
    /// What the transactions of each second took, in microseconds.
    seconds: Vec<Vec<u64>>,
    records: Vec<Record>,
}

/// Keeps what clients do.
#[derive(Debug)]
pub struct Tally {
    window: Window,
    began: Duration,
    looks: bool,
    records: bool,
    state: Mutex<State>,
}

impl Tally {
    /// From now on. It asks after every commit where its time went, if it is to: on Meridian.
    #[must_use]
    pub fn new(began: Duration, window: Window, looks: bool) -> Self {
        Self { window, began, looks, records: false, state: Mutex::default() }
    }

    /// The same, and it keeps each transaction.
    #[must_use]
    pub fn with_records(self) -> Self {
        Self { records: true, ..self }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn counts(&self, at: Duration) -> bool {
        (self.window.from..=self.window.until).contains(&at)
    }

    pub(super) fn looks_into_commits(&self) -> bool {
        self.looks
    }

    /// A transaction did what it was to do.
    pub(super) fn done(&self, record: Record) {
        let mut state = self.lock();
        let (from, until) = (record.began, record.ended);
        let micros = u64::try_from((until - from).as_micros()).unwrap_or(u64::MAX);
        let second = usize::try_from(until.saturating_sub(self.began).as_secs()).unwrap_or(0);
        if until <= self.window.until {
            if state.seconds.len() <= second {
                state.seconds.resize(second + 1, Vec::new());
            }
            state.seconds[second].push(micros);
        }
        if !self.counts(from) || !self.counts(until) {
            return;
        }
        if self.records {
            state.records.push(record);
        }
        state.retries += u64::from(record.attempts - 1);
        let (latencies, rolled_back) = state.done.entry((record.kind, record.region)).or_default();
        *rolled_back += u64::from(record.rolled_back);
        if latencies.is_none() {
            *latencies = Histogram::new_with_bounds(1, LONGEST, DIGITS).ok();
        }
        if let Some(latencies) = latencies {
            latencies.saturating_record(micros.max(1));
        }
    }

    /// An attempt failed.
    pub(super) fn failed(&self, error: &ClientError, at: Duration) {
        if self.counts(at) {
            *self.lock().failures.entry(error.to_string()).or_default() += 1;
        }
    }

    /// Asks where a commit's time went.
    pub(super) async fn committed(&self, terminal: &mut dyn Terminal, at: Duration) {
        if !self.counts(at) {
            return;
        }
        let Ok(reply) = terminal.execute(commit::ASK).await else { return };
        let text = reply.rows.first().and_then(|row| row.first()?.as_deref());
        if let Some(phases) = text.and_then(|text| serde_json::from_str(text).ok()) {
            let (sum, count) = &mut self.lock().phases;
            sum.add(&phases);
            *count += 1;
        }
    }

    /// What came of it all.
    #[must_use]
    pub fn measured(&self) -> Measured {
        let state = self.lock();
        let done = state.done.iter().map(|((kind, region), (latencies, rolled_back))| Done {
            kind: *kind,
            region: *region,
            latencies: latencies.as_ref().map(Latencies::from).unwrap_or_default(),
            rolled_back: *rolled_back,
            ..Done::default()
        });
        let second = |took: &Vec<u64>| {
            let mut took = took.clone();
            took.sort_unstable();
            let median = took.get(took.len() / 2).copied().unwrap_or_default();
            Second { count: took.len() as u64, median: Duration::from_micros(median) }
        };
        let (phases, looked) = state.phases;
        Measured {
            window: self.window.until - self.window.from,
            done: done.collect(),
            failures: state.failures.clone(),
            retries: state.retries,
            phases: (looked > 0).then(|| phases.divided(looked)),
            seconds: state.seconds.iter().map(second).collect(),
            records: state.records.clone(),
            ..Measured::default()
        }
    }
}
