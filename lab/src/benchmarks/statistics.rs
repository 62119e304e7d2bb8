//! The results of a benchmark: latency histograms, and counts of commits, retries and errors.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// The significant digits that are kept of a latency.
pub(super) const DIGITS: u8 = 4;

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

    pub(super) fn add(&mut self, other: &Self) {
        for (sum, (_, more)) in self.parts().into_iter().zip(other.named()) {
            *sum += more;
        }
    }

    pub(super) fn divided(mut self, by: u64) -> Self {
        let by = float(by.max(1));
        self.parts().into_iter().for_each(|part| *part /= by);
        self
    }
}

/// A transaction that succeeded, as its client saw it. Times are the environment's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// When it was started or scheduled.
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
    /// The index of the clients' region.
    pub region: usize,
    /// The latencies of the transactions that succeeded.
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

/// The results of a benchmark.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Measured {
    /// How long it was measured.
    pub window: Duration,
    /// By kind and region.
    pub done: Vec<Done>,
    /// Attempts that failed, by SQLSTATE and message.
    pub failures: BTreeMap<String, u64>,
    /// Attempts beyond the first, by clients and by the server.
    pub retries: u64,
    /// The mean over all commits that the server reported on.
    pub phases: Option<Phases>,
    /// Each second from the beginning of the warm-up on.
    pub seconds: Vec<Second>,
    /// Each successful transaction, if [`Tally::with_records`](super::Tally::with_records) was used.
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
    fn selected(&self, kind: Option<usize>, region: Option<usize>) -> impl Iterator<Item = &Done> {
        self.done.iter().filter(move |done| {
            kind.is_none_or(|kind| kind == done.kind)
                && region.is_none_or(|region| region == done.region)
        })
    }

    /// The latencies of a transaction type in a region. `None` selects all types or regions.
    #[must_use]
    pub fn latencies(&self, kind: Option<usize>, region: Option<usize>) -> Latencies {
        Latencies::together(self.selected(kind, region).map(|done| &done.latencies))
    }

    /// The number of transactions that succeeded during the window, whenever they started.
    #[must_use]
    pub fn completed(&self, kind: Option<usize>, region: Option<usize>) -> u64 {
        let completed = |done: &Done| done.completed.unwrap_or_else(|| done.latencies.count());
        self.selected(kind, region).map(completed).sum()
    }

    /// [`Self::completed`] per second.
    #[must_use]
    pub fn throughput(&self, kind: Option<usize>, region: Option<usize>) -> f64 {
        float(self.completed(kind, region)) / self.window.as_secs_f64().max(1e-9)
    }

    /// The total throughput, times the share that `latencies` has of all samples. For one type or
    /// region this is an estimate; [`Self::throughput`] is exact.
    #[must_use]
    pub fn rate(&self, latencies: &Latencies) -> f64 {
        let samples: u64 = self.done.iter().map(|done| done.latencies.count()).sum();
        self.throughput(None, None) * (float(latencies.count()) / float(samples.max(1)))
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
pub(super) fn float(count: u64) -> f64 {
    count as f64
}
