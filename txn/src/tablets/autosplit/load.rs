//! Measures a tablet's request rate, and samples the requested keys.
//!
//! Requests are always counted, but sampled only when their rate is above half of the threshold for
//! a split by load. The sample is a reservoir (Vitter's algorithm R) that is biased towards recent
//! requests.
//!
//! The sample is used to choose a split key, which must be a boundary between *directories*. A
//! directory is a row of a top-level (root) table together with the rows that are interleaved in
//! it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use meridian_storage::KeyRange;
use meridian_truetime::Moment;
use rand::RngExt;
use rand::rngs::StdRng;

use super::TabletStats;
use crate::sync::lock;

/// The number of requests in a full sample.
const SAMPLE: usize = 128;

/// The fewest sampled requests from which a split key is chosen.
const ENOUGH: usize = 20;

/// A new request enters a full sample with a probability of at least `1 / MEMORY`, so old requests
/// age out.
const MEMORY: u64 = 8;

/// The request statistics of a tablet's leader.
#[derive(Debug, Default)]
pub(crate) struct Meter(Mutex<Metered>);

#[derive(Debug, Default)]
struct Metered {
    /// The number of requests since the last [`Meter::take`].
    requests: u32,
    sample: Option<Sample>,
    /// The latest measurement, for status reports and merge decisions.
    stats: Option<TabletStats>,
}

#[derive(Debug)]
struct Sample {
    rng: StdRng,
    seen: u64,
    spans: Vec<KeyRange>,
}

impl Meter {
    /// Counts a request. `span` gives its key range, and is called only if the request is sampled.
    pub(crate) fn count(&self, span: impl FnOnce() -> KeyRange) {
        let mut metered = lock(&self.0);
        metered.requests = metered.requests.saturating_add(1);
        if let Some(sample) = &mut metered.sample {
            sample.add(span);
        }
    }

    /// Returns the number of requests since the last call, and resets the count.
    pub(crate) fn take(&self) -> u32 {
        std::mem::take(&mut lock(&self.0).requests)
    }

    /// Starts sampling, unless it is already on.
    pub(crate) fn sample(&self, rng: impl FnOnce() -> StdRng) {
        let mut metered = lock(&self.0);
        if metered.sample.is_none() {
            metered.sample = Some(Sample { rng: rng(), seen: 0, spans: Vec::new() });
        }
    }

    /// Forgets the sample.
    pub(crate) fn stop_sampling(&self) {
        lock(&self.0).sample = None;
    }

    /// Finds a split key that divides the sampled requests evenly. `directory` maps a key to the
    /// key of its root row.
    pub(crate) fn balance(&self, directory: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Balance {
        match &lock(&self.0).sample {
            Some(sample) => balance(&sample.spans, directory),
            None => Balance::Unknown,
        }
    }

    /// The tablet's latest size and load, while this replica leads.
    pub(crate) fn stats(&self) -> Option<TabletStats> {
        lock(&self.0).stats
    }

    pub(crate) fn set_stats(&self, stats: Option<TabletStats>) {
        lock(&self.0).stats = stats;
    }
}

impl Sample {
    fn add(&mut self, span: impl FnOnce() -> KeyRange) {
        self.seen += 1;
        if self.spans.len() < SAMPLE {
            self.spans.push(span());
            return;
        }
        let choices = self.seen.min(SAMPLE as u64 * MEMORY);
        let place = usize::try_from(self.rng.random_range(0..choices)).unwrap_or(usize::MAX);
        if let Some(replaced) = self.spans.get_mut(place) {
            *replaced = span();
        }
    }
}

/// The result of searching a sample for a split key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Balance {
    /// The sample is too small.
    Unknown,
    /// No directory boundary has at least a quarter of the sampled requests on each side.
    None,
    /// The key that divides the sampled requests most evenly. At least a quarter are on each side.
    At(Vec<u8>),
}

/// The directory boundary that divides the requests most evenly, if at least a quarter are on
/// either side.
fn balance(spans: &[KeyRange], directory: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Balance {
    if spans.len() < ENOUGH {
        return Balance::Unknown;
    }
    let candidates: BTreeSet<Vec<u8>> =
        spans.iter().filter_map(|span| directory(&span.start)).collect();
    let smaller_side = |key: &Vec<u8>| {
        let left = spans.iter().filter(|s| s.end.as_ref().is_some_and(|end| end <= key)).count();
        let right = spans.iter().filter(|s| s.start >= *key).count();
        left.min(right)
    };
    let best = candidates.into_iter().map(|key| (smaller_side(&key), key)).max_by(
        // Ties go to the lowest key.
        |(a, a_key), (b, b_key)| a.cmp(b).then(b_key.cmp(a_key)),
    );
    match best {
        Some((least, key)) if least * 4 >= spans.len() => Balance::At(key),
        _ => Balance::None,
    }
}

/// Requests per second over a window.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rate(VecDeque<(Moment, u32)>);

impl Rate {
    /// Adds the requests since the last call, and returns the rate per second.
    pub(crate) fn add(&mut self, now: Moment, requests: u32, window: Duration) -> f64 {
        if requests > 0 {
            self.0.push_back((now, requests));
        }
        while self.0.front().is_some_and(|(at, _)| now.since(*at) >= window) {
            self.0.pop_front();
        }
        let sum = self.0.iter().fold(0_u32, |sum, (_, requests)| sum.saturating_add(*requests));
        f64::from(sum) / window.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    /// A directory is all keys with the same first byte.
    fn directory(key: &[u8]) -> Option<Vec<u8>> {
        key.first().map(|first| vec![*first])
    }

    fn point(directory: u8, row: u8) -> KeyRange {
        KeyRange::point([directory, row])
    }

    #[test]
    fn a_boundary_in_the_middle_of_the_requests_is_found() {
        let spans: Vec<_> = (0..100).map(|n| point(n, 7)).collect();
        assert_eq!(balance(&spans, directory), Balance::At(vec![50]));
        // Half of the requests are for directory 3, and the rest for directories 50 to 99.
        let spans: Vec<_> = (0..100).map(|n| point(if n < 50 { 3 } else { n }, n)).collect();
        assert_eq!(balance(&spans, directory), Balance::At(vec![50]));
    }

    #[test]
    fn one_hot_directory_is_not_divided() {
        let spans: Vec<_> = (0..100).map(|n| point(if n < 80 { 3 } else { n }, n)).collect();
        assert_eq!(balance(&spans, directory), Balance::None);
    }

    #[test]
    fn requests_that_read_everything_are_on_no_side() {
        let all = KeyRange::new(vec![0], Some(vec![200]));
        let points = (0..100).map(|n| point(n, 0));
        let spans: Vec<_> = points.clone().chain(vec![all.clone(); 90]).collect();
        assert_eq!(balance(&spans, directory), Balance::At(vec![50]));
        let spans: Vec<_> = points.chain(vec![all; 110]).collect();
        assert_eq!(balance(&spans, directory), Balance::None);
    }

    #[test]
    fn a_sample_is_fair_and_forgets() {
        let meter = Meter::default();
        meter.count(|| unreachable!("nobody wants to know"));
        meter.sample(|| StdRng::seed_from_u64(1));
        for row in 0..ENOUGH - 1 {
            meter.count(|| point(u8::try_from(row).expect("few"), 0));
        }
        assert_eq!(meter.balance(directory), Balance::Unknown);
        let sampled_at = || match meter.balance(directory) {
            Balance::At(key) => key[0],
            other => panic!("{other:?}"),
        };
        for _ in 0..20 {
            (0..100).for_each(|n| meter.count(|| point(n, 0)));
        }
        assert!((40..60).contains(&sampled_at()), "{}", sampled_at());
        for _ in 0..40 {
            (100..200).for_each(|n| meter.count(|| point(n, 0)));
        }
        assert!((140..160).contains(&sampled_at()), "{}", sampled_at());
        assert_eq!(meter.take(), 20 + 2_000 + 4_000);
        assert_eq!(meter.take(), 0);
        meter.stop_sampling();
        assert_eq!(meter.balance(directory), Balance::Unknown);
    }

    #[test]
    fn a_rate_is_that_of_the_window() {
        let mut rate = Rate::default();
        let window = Duration::from_secs(10);
        let at = |second| Moment::START.plus(Duration::from_secs(second));
        let close = |a: f64, b: f64| (a - b).abs() < 1e-9;
        assert!(close(rate.add(at(1), 100, window), 10.0));
        assert!(close(rate.add(at(2), 50, window), 15.0));
        assert!(close(rate.add(at(10), 0, window), 15.0));
        assert!(close(rate.add(at(11), 0, window), 5.0), "the first hundred are over");
        assert!(close(rate.add(at(60), 0, window), 0.0));
    }
}
