//! The latency of each statement of a script, and what the server has waited for.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use super::Latencies;

/// The significant digits of a statement's percentiles.
const DIGITS: u8 = 3;

/// What a statement has waited for, as `meridian.report_waits` names it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(missing_docs, reason = "docs/statement-latency.md defines them")]
pub struct Waits {
    pub network_ms: f64,
    pub lock_wait_ms: f64,
    pub replication_ms: f64,
    pub commit_wait_ms: f64,
    pub epoch_wait_ms: f64,
    pub cross_region_round_trips: f64,
}

impl Waits {
    /// The time for all causes.
    #[must_use]
    pub fn total_ms(&self) -> f64 {
        self.network_ms
            + self.lock_wait_ms
            + self.replication_ms
            + self.commit_wait_ms
            + self.epoch_wait_ms
    }
}

impl AddAssign for Waits {
    fn add_assign(&mut self, other: Self) {
        self.network_ms += other.network_ms;
        self.lock_wait_ms += other.lock_wait_ms;
        self.replication_ms += other.replication_ms;
        self.commit_wait_ms += other.commit_wait_ms;
        self.epoch_wait_ms += other.epoch_wait_ms;
        self.cross_region_round_trips += other.cross_region_round_trips;
    }
}

/// Adds to a sum that is `None` until a server reports any waits.
pub(crate) fn add_waits(sum: &mut Option<Waits>, waits: Option<Waits>) {
    if let Some(waits) = waits {
        *sum.get_or_insert_default() += waits;
    }
}

/// One execution of a script's SQL command.
#[derive(Clone, Debug)]
pub struct StatementSample {
    pub(super) command: usize,
    pub(super) line: usize,
    pub(super) text: Arc<str>,
    pub(super) took: Duration,
    pub(super) waits: Option<Waits>,
    pub(super) has_failed: bool,
}

/// All executions of one SQL command by the clients of one region, including those of failed attempts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StatementTotals {
    /// The index of the script.
    pub kind: usize,
    /// The index of the clients' region.
    pub region: usize,
    /// The index of the command in its script.
    pub command: usize,
    /// Its line.
    pub line: usize,
    /// Its text, with the names of its variables.
    pub text: String,
    /// The executions that ended with an error.
    pub failures: u64,
    /// The sum of the latencies.
    pub total: Duration,
    /// Their distribution.
    pub latencies: Latencies,
    /// The sum of the waits, if the server reports them.
    pub waits: Option<Waits>,
}

/// By script, region and command.
#[derive(Debug, Default)]
pub(super) struct Statements(BTreeMap<[usize; 3], (StatementTotals, Histogram<u64>)>);

impl Statements {
    pub fn add(&mut self, kind: usize, region: usize, sample: StatementSample) {
        let StatementSample { command, line, text, took, waits, has_failed } = sample;
        let (totals, histogram) = self.0.entry([kind, region, command]).or_insert_with(|| {
            let totals = StatementTotals {
                kind,
                region,
                command,
                line,
                text: text.to_string(),
                ..Default::default()
            };
            (totals, Histogram::new(DIGITS).expect("the number of digits is valid"))
        });
        totals.failures += u64::from(has_failed);
        totals.total += took;
        add_waits(&mut totals.waits, waits);
        *histogram += u64::from(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
    }

    pub fn totals(&self) -> Vec<StatementTotals> {
        self.0
            .values()
            .map(|(totals, histogram)| StatementTotals {
                latencies: histogram.into(),
                ..totals.clone()
            })
            .collect()
    }
}
