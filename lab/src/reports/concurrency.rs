//! The results about isolation: the level and the lock policy in force, retries by cause, and anomalies.

use super::interval::mean;
use super::rows::Scope;
use super::summary::{Cell, cells_with_details, keys};
use super::{Sheet, distinct, float};
use crate::benchmarks::RetryCause;
use crate::experiments::outcome::{Concurrency, Results, Run, RunDetails};
use crate::experiments::{IsolationLevel, LockPolicy, Preset};

/// The columns of texts that follow [`COLUMNS`](super::COLUMNS).
pub(super) const TEXTS: [&str; 3] = ["guarantee", "level_in_force", "policy_in_force"];

/// The columns of numbers that follow those, with their decimals.
pub(super) const NUMBERS: &[(&str, usize)] = &[
    ("retries_wound", 0),
    ("retries_deadlock", 0),
    ("retries_write_conflict", 0),
    ("retries_read_validation", 0),
    ("retries_lost_locks", 0),
    ("retries_uncertainty", 0),
    ("retries_other", 0),
    ("lost_updates", 0),
    ("write_skews", 0),
    ("permitted_anomalies", 0),
    ("cross_region_bytes", 0),
];

/// Those of them that count retries and anomalies.
const CONFLICTS: &[(&str, usize)] = NUMBERS.split_at(NUMBERS.len() - 1).0;

/// By [`TEXTS`]. The guarantee of a running server is unknown.
pub(super) fn texts(run: &Run, details: Option<&RunDetails>) -> [&'static str; 3] {
    let level = details.and_then(|it| it.concurrency.level);
    let policy = details.and_then(|it| it.concurrency.policy);
    let guarantee = match level {
        _ if run.settings.is_on_server() => "",
        Some(IsolationLevel::ReadCommitted) => "read committed",
        Some(IsolationLevel::RepeatableRead) => "snapshot isolation",
        Some(IsolationLevel::Serializable) | None => run.preset(details).guarantee(),
    };
    [guarantee, level.map_or("", IsolationLevel::name), policy.map_or("", LockPolicy::name)]
}

/// A row's value in one of [`NUMBERS`].
pub(super) fn number(scope: Scope, run: &Run, details: &RunDetails, column: &str) -> Option<f64> {
    let Concurrency { retries, anomalies, permitted, .. } = &details.concurrency;
    let anomalies = anomalies.filter(|_| scope.is_first);
    Some(float(match column {
        "cross_region_bytes" => {
            return run.outcome.costs.get(column).copied().filter(|_| scope.is_first);
        }
        "lost_updates" => anomalies?.lost_updates,
        "write_skews" => anomalies?.write_skews,
        "permitted_anomalies" => permitted.filter(|_| scope.is_first)?,
        _ => {
            let cause = RetryCause::named(column.strip_prefix("retries_")?);
            let own = retries.iter().filter(|(kind, region, _)| {
                *kind == scope.kind && scope.region.is_none_or(|it| it == *region)
            });
            own.filter_map(|(.., retries)| retries.get(&cause)).sum::<u64>()
        }
    }))
}

impl Cell<'_> {
    /// Each repetition's value in one of [`NUMBERS`].
    pub(super) fn samples(&self, column: &str) -> Vec<f64> {
        let runs = self.runs.iter().zip(self.details);
        runs.filter_map(|(run, details)| number(self.scope, run, details, column)).collect()
    }
}

/// Each protocol that was simulated, with each guarantee, level and lock policy that it had.
#[must_use]
pub fn guarantees(results: &Results, details: &[RunDetails]) -> Vec<(Preset, [&'static str; 3])> {
    let runs = results.runs.iter().enumerate().filter(|(_, run)| !run.settings.is_on_server());
    let mut all =
        distinct(runs.map(|(at, run)| (run.preset(details.get(at)), texts(run, details.get(at)))));
    all.sort_by_key(|(protocol, _)| *protocol);
    all
}

/// The retries and anomalies of each configuration and transaction type that had any.
#[must_use]
pub fn conflicts(results: &Results, details: &[RunDetails]) -> Option<Sheet> {
    let mut sheet = Sheet::new(keys(results), &["transaction"], CONFLICTS);
    for cell in cells_with_details(results, details).iter().filter(|it| it.scope.is_total) {
        // A rare event must not be rounded to zero.
        let number = |name| mean(&cell.samples(name)).filter(|it| *it > 0.0).map(f64::ceil);
        let numbers: Vec<_> = CONFLICTS.iter().map(|(name, _)| number(name)).collect();
        if numbers.iter().any(Option::is_some) {
            let texts = cell.row.values.iter().chain([&cell.row.transaction]);
            sheet.rows.push((texts.cloned().collect(), numbers));
        }
    }
    (!sheet.rows.is_empty()).then_some(sheet)
}
