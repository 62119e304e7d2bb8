//! Checks a measurement against the mix (clause 5.2.3) and the response times (5.2.5) of TPC-C.

use std::time::Duration;

use super::{DEFERRED_DELIVERY, DELIVERY, KINDS, LIMITS, kinds};
use crate::benchmarks::Measured;

/// Clause 5.2.3: the minimum percentage of each type that a terminal enters.
const MINIMUM_MIX: [u64; 5] = [0, 43, 4, 4, 4];

/// Clause 5.2.5.6: a mean may exceed the 90th percentile by less than this.
const TOLERANCE: Duration = Duration::from_millis(100);

/// The 90th percentile of one transaction type's response times, and its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseTime {
    /// `None` without samples.
    pub p90: Option<Duration>,
    /// `p90` must be less than this.
    pub limit: Duration,
}

impl ResponseTime {
    /// For an index into [`KINDS`], in a run with or without [`waits`](super::Tpcc::waits).
    ///
    /// # Panics
    /// If there is no such index.
    #[must_use]
    pub fn of(measured: &Measured, kind: usize, waits: bool) -> Self {
        // Without waits, a Delivery's response time includes its execution.
        let limit = LIMITS[if kind == DELIVERY && !waits { DEFERRED_DELIVERY } else { kind }];
        let p90 = measured.latencies(Some(kind), None).quantile(0.9);
        Self { p90, limit: Duration::from_secs(limit) }
    }

    /// Whether there are samples, and they keep the limit.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.p90.is_some_and(|p90| p90 < self.limit)
    }
}

/// One sentence for each rule on the mix or on response times that a run breaks, or that it has no
/// samples for. `waits` is [`Tpcc::waits`](super::Tpcc::waits).
#[must_use]
pub fn findings(measured: &Measured, waits: bool) -> Vec<String> {
    let mut findings = mix(measured);
    for (kind, name) in kinds(waits).iter().enumerate() {
        let response = ResponseTime::of(measured, kind, waits);
        let limit = response.limit;
        let Some(p90) = response.p90 else {
            findings.push(format!(
                "TPC-C {name} has no samples, so its response-time limit of {limit:?} is not verified"
            ));
            continue;
        };
        if !response.is_kept() {
            findings.push(format!(
                "TPC-C {name} has a 90th percentile of {p90:.1?}; it must be below {limit:?} (clause 5.2.5.7)"
            ));
        }
        let is_interactive = kind != if waits { DEFERRED_DELIVERY } else { DELIVERY };
        let mean = measured.latencies(Some(kind), None).mean().unwrap_or_default();
        if is_interactive && mean >= p90 + TOLERANCE {
            findings.push(format!(
                "TPC-C {name} has a mean of {mean:.1?}, above its 90th percentile of {p90:.1?} (clause 5.2.5.6)"
            ));
        }
    }
    findings
}

fn mix(measured: &Measured) -> Vec<String> {
    let count = |kind| measured.latencies(Some(kind), None).count();
    let total: u64 = (0..MINIMUM_MIX.len()).map(count).sum();
    let finding = |(kind, minimum): (usize, u64)| {
        // Rounded down, so that a share below the minimum never looks equal to it.
        let permille = (count(kind) * 1_000).checked_div(total)?;
        (permille < minimum * 10).then(|| {
            format!(
                "TPC-C {} is {}.{}% of {total} transactions; the minimum is {minimum}% (clause 5.2.3)",
                KINDS[kind],
                permille / 10,
                permille % 10
            )
        })
    };
    MINIMUM_MIX.into_iter().enumerate().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::{Done, Latencies};

    /// From the type, the latency in milliseconds and the count of each group of samples.
    fn measured(samples: &[(usize, u64, u64)]) -> Measured {
        let done = samples.iter().map(|&(kind, millis, count)| Done {
            kind,
            latencies: Latencies(vec![(millis * 1_000, count)]),
            ..Done::default()
        });
        Measured { done: done.collect(), ..Measured::default() }
    }

    const MINIMAL: [(usize, u64, u64); 5] =
        [(0, 1, 45), (1, 1, 43), (2, 1, 4), (3, 1, 4), (4, 1, 4)];

    #[test]
    fn the_minimum_mix_is_compliant_and_one_more_order_is_not() {
        assert_eq!(findings(&measured(&MINIMAL), false), [""; 0]);
        let found = findings(&measured(&[&MINIMAL[..], &[(0, 1, 1)]].concat()), false);
        assert_eq!(found.len(), 4);
        assert_eq!(
            found[0],
            "TPC-C payment is 42.5% of 101 transactions; the minimum is 43% (clause 5.2.3)"
        );
    }

    #[test]
    fn a_limit_without_samples_is_not_kept() {
        assert!(!ResponseTime::of(&Measured::default(), 0, true).is_kept());
        assert_eq!(findings(&Measured::default(), true).len(), 6);
        assert_eq!(
            findings(&measured(&MINIMAL), true),
            [
                "TPC-C deferred delivery has no samples, so its response-time limit of 80s is not verified"
            ]
        );
    }

    #[test]
    fn only_the_execution_of_a_delivery_may_take_80_seconds() {
        let mut samples = [&MINIMAL[..], &[(DEFERRED_DELIVERY, 6_000, 4)]].concat();
        samples[DELIVERY].1 = 6_000;
        assert_eq!(findings(&measured(&samples), false), [""; 0]);
        assert_eq!(
            findings(&measured(&samples), true),
            ["TPC-C delivery has a 90th percentile of 6.0s; it must be below 5s (clause 5.2.5.7)"]
        );
    }

    #[test]
    fn outliers_may_not_raise_the_mean_above_the_90th_percentile() {
        let samples = [&[(0, 1, 44), (0, 8_956, 1)], &MINIMAL[1..]].concat();
        assert_eq!(
            findings(&measured(&samples), false),
            [
                "TPC-C new order has a mean of 200.0ms, above its 90th percentile of 1.0ms (clause 5.2.5.6)"
            ]
        );
    }
}
