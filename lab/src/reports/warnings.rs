//! What a reader must know before trusting the numbers.

use std::collections::BTreeMap;

use super::caveats::{lacks_sessions, starved};
use super::rows::Scope;
use super::summary::configurations;
use super::{distinct, enumerated, is_pairs};
use crate::benchmarks::Done;
use crate::experiments::effects;
use crate::experiments::outcome::{Results, Run};

/// The samples that a percentile needs so that five of them lie above it.
pub(super) const LEAST_SAMPLES: [(&str, u64); 3] =
    [("p50_ms", 10), ("p95_ms", 100), ("p99_ms", 500)];

/// The number of runs that one warning names.
const MAX_NAMED: usize = 3;

/// The number of different notes that are passed on.
const MAX_NOTES: usize = 8;

/// Warnings about the results, each a sentence without a prefix or a final period.
#[must_use]
pub fn warnings(results: &Results) -> Vec<String> {
    let mut warnings = effects::warnings(results.runs.iter().map(|run| &run.settings));
    if let Some(runs) = runs_where(results, |run| !starved(run).is_empty()) {
        let regions = enumerated(&distinct(results.runs.iter().flat_map(starved)));
        warnings.push(format!(
            "clients in {regions} starved{runs}; the totals there describe only the other regions"
        ));
    }
    if let Some(runs) = runs_where(results, lacks_sessions) {
        warnings.push(format!(
        "arrivals waited because all sessions of their region were busy{runs}; raise clients to \
             see whether that limit of the driver or the cluster caps the throughput"
    ));
    }
    let count =
        |run: &Run, of: fn(&Done) -> u64| run.outcome.measured.done.iter().map(of).sum::<u64>();
    // The warnings below explain the runs whose transactions failed or did not finish.
    let is_empty =
        |run: &&Run| count(run, |done| done.latencies.count() + done.failed + done.unfinished) == 0;
    let empty = results.runs.iter().filter(is_empty).count();
    if empty > 0 {
        warnings.push(format!(
            "in {empty} of {} runs no transaction finished during the measurement; \
             choose a longer duration",
            results.runs.len()
        ));
    }
    if let Some(runs) =
        runs_where(results, |run| run.outcome.measured.is_saturated() && !lacks_sessions(run))
    {
        warnings.push(format!(
            "the offered load saturated the cluster{runs}; latency under saturation grows with the duration"
        ));
    }
    let losses: [(&str, fn(&Done) -> u64); 2] =
        [("failed", |done| done.failed), ("did not finish", |done| done.unfinished)];
    for (what, of) in losses {
        if let Some(runs) = runs_where(results, |run| count(run, of) > 0) {
            let total: u64 = results.runs.iter().map(|run| count(run, of)).sum();
            let noun = if total == 1 { "transaction" } else { "transactions" };
            warnings.push(format!(
                "{total} {noun} {what}{runs}; latencies cover only those that succeeded"
            ));
        }
    }
    let with_failures = results.runs.iter().filter(|run| count(run, |done| done.failed) > 0);
    warnings.extend(most_frequent_error(with_failures));
    warnings.extend(few_samples(results));
    let notes = distinct(results.runs.iter().flat_map(|run| &run.outcome.notes));
    for note in notes.iter().take(MAX_NOTES) {
        let runs = runs_where(results, |run| run.outcome.notes.contains(note));
        warnings.push(format!("{}{}", note.trim_end_matches('.'), runs.unwrap_or_default()));
    }
    if notes.len() > MAX_NOTES {
        warnings.push(format!("results.json has further notes: {}", notes.len() - MAX_NOTES));
    }
    warnings
}

fn most_frequent_error<'a>(runs: impl Iterator<Item = &'a Run>) -> Option<String> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for (error, count) in runs.flat_map(|run| &run.outcome.measured.failures) {
        *counts.entry(error).or_default() += count;
    }
    let (error, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    Some(format!("the most frequent error of an attempt, {count} times, was {error}"))
}

/// A phrase such as " in 2 of 6 runs (calvin, 400; calvin, 800)"; `None` if no run matches.
pub(super) fn runs_where(results: &Results, matches: impl Fn(&Run) -> bool) -> Option<String> {
    let runs: Vec<&Run> = results.runs.iter().filter(|run| matches(run)).collect();
    let (count, all) = (runs.len(), results.runs.len());
    if count == 0 {
        return None;
    }
    if count == all {
        return Some(if all == 1 { String::new() } else { format!(" in all {all} runs") });
    }
    let keys = super::summary::keys(results).len();
    let mut names = distinct(runs.iter().map(|run| run.values[..keys].join(", ")));
    if names.len() > MAX_NAMED {
        names.truncate(MAX_NAMED);
        names.push("...".to_owned());
    }
    let names = if keys == 0 { String::new() } else { format!(" ({})", names.join("; ")) };
    Some(format!(" in {count} of {all} runs{names}"))
}

fn few_samples(results: &Results) -> Option<String> {
    let counts: Vec<u64> = configurations(results)
        .filter(|runs| !is_pairs(&runs[0]))
        .flat_map(|runs| {
            Scope::all(runs).into_iter().map(move |scope| scope.latencies(runs).count())
        })
        .filter(|count| *count > 0)
        .collect();
    let parts: Vec<String> = LEAST_SAMPLES
        .iter()
        .filter_map(|(name, least)| {
            let rows = counts.iter().filter(|count| *count < least).count();
            let name = name.trim_end_matches("_ms");
            (rows > 0).then(|| format!("{rows} with fewer than {least} for {name}"))
        })
        .collect();
    (!parts.is_empty()).then(|| {
        format!(
            "percentiles rest on too few samples: of {} summary rows, {}; choose a longer duration \
             or more repetitions",
            counts.len(),
            enumerated(&parts)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::fixtures::{done, results};

    #[test]
    fn repetitions_add_their_samples() {
        let of = |text| warnings(&results(text, |_| vec![done(0, 0, &[1.0; 250])]));
        assert_eq!(of("repetitions = 2"), [""; 0]);
        assert_eq!(
            of(""),
            [
                "percentiles rest on too few samples: of 1 summary rows, 1 with fewer than 500 for p99; \
              choose a longer duration or more repetitions"
            ]
        );
    }

    #[test]
    fn problems_are_grouped_over_runs() {
        let mut results = results("nodes = [1, 2, 3, 4]", |settings| match settings.nodes {
            4 => Vec::new(),
            1 => vec![Done { unfinished: 40, ..done(0, 0, &[]) }],
            _ => vec![Done { failed: 2, ..done(0, 0, &[1.0; 500]) }],
        });
        results.runs[0].outcome.measured.offered = Some(40.0);
        results.runs.iter_mut().for_each(|run| run.outcome.notes.push("the mix is off".to_owned()));
        results.runs[1].outcome.measured.failures = [("23505".to_owned(), 2)].into();
        let warnings = warnings(&results);
        let starts: Vec<_> = warnings
            .iter()
            .filter_map(|text| text.rsplit_once("; "))
            .map(|(start, _)| start)
            .collect();
        assert_eq!(
            starts,
            [
                "in 1 of 4 runs no transaction finished during the measurement",
                "the offered load saturated the cluster in 1 of 4 runs (1)",
                "4 transactions failed in 2 of 4 runs (2; 3)",
                "40 transactions did not finish in 1 of 4 runs (1)",
            ]
        );
        assert_eq!(warnings[4], "the most frequent error of an attempt, 2 times, was 23505");
        assert_eq!(warnings[5..], ["the mix is off in all 4 runs"]);
    }
}
