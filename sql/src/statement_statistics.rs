//! The totals of the statements that a node's clients have run, for `pg_stat_statements`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meridian_txn::waits::WaitTimes;

/// With this many entries, the tenth that has been unused for longest is removed.
const MAX_ENTRIES: usize = 5_000;

pub(crate) fn millis(time: Duration) -> f64 {
    time.div_duration_f64(Duration::from_millis(1))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) fingerprint: u64,
    pub(crate) database: u64,
    pub(crate) user: String,
}

/// One execution.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) took: Duration,
    pub(crate) rows: u64,
    pub(crate) waits: WaitTimes,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) text: Arc<str>,
    pub(crate) calls: u64,
    pub(crate) rows: u64,
    pub(crate) total: Duration,
    pub(crate) min: Duration,
    pub(crate) max: Duration,
    pub(crate) waits: WaitTimes,
    /// The sum of the squared deviations from the mean, by Welford's method.
    squares: f64,
    /// The number of the node's last sample for this entry.
    last_used: u64,
}

#[expect(clippy::cast_precision_loss, reason = "counts stay below 2^52")]
impl Entry {
    /// In milliseconds.
    pub(crate) fn mean(&self) -> f64 {
        millis(self.total) / self.calls.max(1) as f64
    }

    /// The standard deviation of the population, in milliseconds.
    pub(crate) fn deviation(&self) -> f64 {
        (self.squares.max(0.0) / self.calls as f64).sqrt()
    }

    fn add(&mut self, Sample { took, rows, waits }: Sample) {
        let earlier_mean = self.mean();
        self.calls += 1;
        self.rows += rows;
        self.total += took;
        self.waits += waits;
        (self.min, self.max) = (self.min.min(took), self.max.max(took));
        self.squares += (millis(took) - earlier_mean) * (millis(took) - self.mean());
    }
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Key, Entry>,
    samples: u64,
}

/// Clones are handles of the same statistics.
#[derive(Clone, Debug, Default)]
pub(crate) struct StatementStatistics(Arc<Mutex<State>>);

impl StatementStatistics {
    /// Adds an execution. `text` is called for a new entry, and without the lock.
    pub(crate) fn record(&self, key: Key, sample: Sample, text: impl FnOnce() -> String) {
        let (mut state, mut new_text) = (self.lock(), String::new());
        if !state.entries.contains_key(&key) {
            drop(state);
            new_text = text();
            state = self.lock();
            if state.entries.len() >= MAX_ENTRIES {
                let mut uses: Vec<_> = state.entries.values().map(|it| it.last_used).collect();
                let oldest_kept = *uses.select_nth_unstable(MAX_ENTRIES / 10).1;
                state.entries.retain(|_, it| it.last_used >= oldest_kept);
            }
        }
        let State { entries, samples } = &mut *state;
        let entry = entries.entry(key).or_insert_with(|| Entry {
            text: new_text.into(),
            min: Duration::MAX,
            ..Entry::default()
        });
        *samples += 1;
        entry.last_used = *samples;
        entry.add(sample);
    }

    pub(crate) fn entries(&self) -> BTreeMap<Key, Entry> {
        self.lock().entries.clone()
    }

    pub(crate) fn reset(&self) {
        self.lock().entries.clear();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_in_use_outlives_a_flood_of_others() {
        let statistics = StatementStatistics::default();
        for other in 1..=6_000 {
            let sample =
                Sample { took: Duration::from_millis(2 + other % 2 * 6), ..Sample::default() };
            for fingerprint in [0, other] {
                statistics.record(Key { fingerprint, ..Key::default() }, sample, String::new);
            }
        }
        let entries = statistics.entries();
        let kept = &entries[&Key::default()];
        assert!(entries.len() <= MAX_ENTRIES);
        assert_eq!(
            format!("{} {:?} {} {:.3}", kept.calls, kept.min, kept.mean(), kept.deviation()),
            "6000 2ms 5 3.000"
        );
    }
}
