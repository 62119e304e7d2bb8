//! Throughput and latency of the last minutes, one sample per second.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hdrhistogram::Histogram;
use meridian_truetime::Timestamp;
use meridian_truetime::events::{Phase, PhaseTimes};
use serde::Serialize;

/// The time between two samples.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// How many samples are kept.
const SAMPLES: usize = 120;
/// The longest latency that percentiles tell apart, in microseconds: an hour.
const LONGEST: u64 = 3_600_000_000;

pub(crate) struct LoadHistory {
    phases: &'static [Phase],
    current: Mutex<Interval>,
    samples: Mutex<VecDeque<Sample>>,
}

/// What has happened since the last sample.
struct Interval {
    /// Of whole transactions, in microseconds.
    latencies: Histogram<u32>,
    phases: PhaseTimes,
    aborts: u32,
}

#[derive(Clone, Debug, Serialize)]
struct Sample {
    /// The interval's end, in seconds since 1970.
    time: f64,
    commits_per_second: f64,
    aborts_per_second: f64,
    /// The largest ε of the running nodes.
    epsilon_ms: Option<f64>,
    /// Absent if nothing committed.
    latency: Option<Latency>,
}

#[derive(Clone, Debug, Serialize)]
#[expect(clippy::struct_field_names, reason = "the names carry the unit")]
struct Latency {
    p50_ms: f64,
    p95_ms: f64,
    p99_ms: f64,
    /// The mean of each phase.
    phases_ms: Vec<f64>,
}

/// The history as the page gets it.
#[derive(Debug, Serialize)]
pub(crate) struct Load {
    phases: Vec<&'static str>,
    samples: Vec<Sample>,
}

pub(crate) fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Interval {
    fn new() -> Self {
        let latencies = Histogram::new_with_max(LONGEST, 3).expect("the bounds are valid");
        Self { latencies, phases: PhaseTimes::default(), aborts: 0 }
    }
}

impl LoadHistory {
    pub fn new(phases: &'static [Phase]) -> Self {
        Self { phases, current: Mutex::new(Interval::new()), samples: Mutex::default() }
    }

    pub fn record_commit(&self, times: &PhaseTimes) {
        let micros = u64::try_from(times.total().as_micros()).unwrap_or(LONGEST);
        let mut current = lock(&self.current);
        current.latencies.saturating_record(micros);
        self.phases.iter().for_each(|&phase| current.phases[phase] += times[phase]);
    }

    pub fn record_abort(&self) {
        lock(&self.current).aborts += 1;
    }

    /// Makes a sample of what was recorded in the `length` before `now`.
    pub fn close_interval(&self, now: Timestamp, length: Duration, epsilon: Option<Duration>) {
        let next = Interval::new();
        let Interval { latencies, phases, aborts } =
            std::mem::replace(&mut *lock(&self.current), next);
        let commits = u32::try_from(latencies.len()).unwrap_or(u32::MAX);
        let quantile = |q| millis(Duration::from_micros(latencies.value_at_quantile(q)));
        let sample = Sample {
            time: Duration::from_nanos(now.as_nanos()).as_secs_f64(),
            commits_per_second: f64::from(commits) / length.as_secs_f64(),
            aborts_per_second: f64::from(aborts) / length.as_secs_f64(),
            epsilon_ms: epsilon.map(millis),
            latency: (commits > 0).then(|| Latency {
                p50_ms: quantile(0.5),
                p95_ms: quantile(0.95),
                p99_ms: quantile(0.99),
                phases_ms: self.phases.iter().map(|&it| millis(phases[it] / commits)).collect(),
            }),
        };
        let mut samples = lock(&self.samples);
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    pub fn snapshot(&self) -> Load {
        Load {
            phases: self.phases.iter().map(|phase| phase.name()).collect(),
            samples: lock(&self.samples).iter().cloned().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sample_has_rates_percentiles_and_means_and_old_ones_are_dropped() {
        let history = LoadHistory::new(&[Phase::Replicate, Phase::CommitWait]);
        for wait in 1..=100 {
            let mut times = PhaseTimes::default();
            times[Phase::Replicate] = Duration::from_micros(1_000);
            times[Phase::CommitWait] = Duration::from_micros(wait * 10);
            history.record_commit(&times);
        }
        history.record_abort();
        history.close_interval(Timestamp::from_nanos(5_000_000_000), 2 * INTERVAL, None);
        let latency =
            json!({ "p50_ms": 1.5, "p95_ms": 1.95, "p99_ms": 1.99, "phases_ms": [1.0, 0.505] });
        let expected = json!({
            "time": 5.0, "commits_per_second": 50.0, "aborts_per_second": 0.5,
            "epsilon_ms": null, "latency": latency,
        });
        assert_eq!(json!(history.snapshot().samples), json!([expected]));

        (0..SAMPLES).for_each(|_| history.close_interval(Timestamp::MIN, INTERVAL, None));
        let samples = history.snapshot().samples;
        assert_eq!(samples.len(), SAMPLES);
        assert!(samples.iter().all(|sample| sample.latency.is_none()));
    }
}
