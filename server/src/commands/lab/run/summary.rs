//! The summary of an experiment for the terminal.

use meridian_lab::experiments::outcome::{Results, Run, RunDetails};
use meridian_lab::reports::{
    COLUMNS, Sheet, SummaryRow, conflicts, downtime, findings_with_details, guarantees, statements,
    summary_rows,
};

use crate::table::{right_align, table};

/// The columns that a terminal has room for.
const SHOWN: [&str; 10] = [
    "count",
    "per_second",
    "p50_ms",
    "p95_ms",
    "p99_ms",
    "floor_ms",
    "failed",
    "unfinished",
    "retries",
    "rolled_back",
];

/// The results of the workload `pairs`.
const SHOWN_OF_PAIRS: [&str; 2] = ["reversed", "seen"];

/// A longer table leaves out single regions, unless it has lower bounds to compare them with.
const MOST_ROWS: usize = 60;

/// A longer statement is cut off, in characters.
const LONGEST_TEXT: usize = 40;

/// The most violations that are printed for one run.
const MOST_VIOLATIONS: usize = 5;

/// The table, the guarantee of each protocol, the findings and the violations.
pub(super) fn text(results: &Results, details: &[RunDetails]) -> String {
    let mut lines = vec![numbers(results)];
    if results.runs.iter().any(|run| run.settings.repetitions > 1) {
        lines.push("± is the 95% confidence interval over the repetitions.".to_owned());
    }
    for (protocol, [guarantee, level, policy]) in guarantees(results, details) {
        let policy =
            if policy.is_empty() { String::new() } else { format!(", lock policy {policy}") };
        lines.push(format!("{}: {guarantee} (level {level}{policy})", protocol.name()));
    }
    lines.extend(findings_with_details(results, details));
    for (number, run) in (1..).zip(&results.runs) {
        lines.extend(violation_lines(number, run));
    }
    let mut checked = results.runs.iter().filter_map(|run| run.outcome.violations.as_ref());
    if checked.clone().next().is_some() && checked.all(Vec::is_empty) {
        lines.push("The checkers found no violation.".to_owned());
    }
    lines.join("\n")
}

/// The tables of retries, downtime and statements, each after an empty line.
pub(super) fn details(results: &Results, details: &[RunDetails]) -> String {
    let sheets = [
        ("Retries by cause, and anomalies", "summary.csv", conflicts(results, details)),
        ("Downtime of each region", "downtime.csv", downtime(results, details)),
        ("Mean latency of each statement, in ms", "statements.csv", statements(results, details)),
    ];
    let texts = sheets.into_iter().filter_map(|(title, file, sheet)| {
        Some(match sheet? {
            sheet if sheet.rows.len() > MOST_ROWS => {
                format!("\n\n{title}: see the report or {file}")
            }
            sheet => format!("\n\n{title}:\n{}", sheet_text(&sheet)),
        })
    });
    texts.collect()
}

fn sheet_text(sheet: &Sheet) -> String {
    let (names, cells) = sheet.shown(&["p50_ms", "p99_ms"]);
    let short = |text: &String| match text.char_indices().nth(LONGEST_TEXT) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.clone(),
    };
    let mut shown = table();
    shown.set_header(sheet.texts.iter().cloned().chain(names.iter().map(|it| {
        it.trim_start_matches("retries_").trim_end_matches("_ms").replace("region_", "region\n")
    })));
    for ((texts, _), cells) in sheet.rows.iter().zip(cells) {
        shown.add_row(texts.iter().map(short).chain(cells));
    }
    right_align(&mut shown, sheet.texts.len()..sheet.texts.len() + names.len());
    shown.to_string()
}

fn numbers(results: &Results) -> String {
    let has_pairs = results.runs.iter().any(|run| run.settings.workload.name == "pairs");
    let has_floors = results.runs.iter().any(|run| !run.outcome.floors.is_empty());
    let swept = results.swept.iter().map(String::as_str).filter(|name| *name != "repetition");
    let names: Vec<&str> = swept.chain(["transaction", "region"]).collect();
    let mut done = results.runs.iter().flat_map(|run| &run.outcome.measured.done);
    let has_rollbacks = done.any(|done| done.rolled_back > 0);
    let shown = SHOWN.into_iter().filter(|name| match *name {
        "floor_ms" => has_floors,
        "rolled_back" => has_rollbacks,
        _ => true,
    });
    let shown: Vec<&str> = shown.chain(SHOWN_OF_PAIRS.into_iter().filter(|_| has_pairs)).collect();
    let mut rows = summary_rows(results);
    if rows.len() > MOST_ROWS && !has_floors {
        // The total over all regions comes first.
        rows.dedup_by(|row, first| {
            row.values == first.values && row.transaction == first.transaction
        });
    }
    let mut summary = table();
    summary.set_header([&names[..], &shown].concat());
    for row in &rows {
        let texts = row.values.iter().chain([&row.transaction, &row.region]).cloned();
        summary.add_row(texts.chain(shown.iter().map(|name| cell(row, name).unwrap_or_default())));
    }
    right_align(&mut summary, names.len()..names.len() + shown.len());
    summary.to_string()
}

fn cell(row: &SummaryRow, name: &str) -> Option<String> {
    let column = COLUMNS.iter().position(|(known, _)| *known == name)?;
    let number = row.numbers[column]?;
    let interval = row.ci95[column].filter(|interval| *interval > 0.0);
    // A mean of counts gets a decimal too, so that a single failure does not round to zero.
    let least = usize::from(interval.is_some());
    let most = if SHOWN_OF_PAIRS.contains(&name) { 2 } else { 1 };
    let digits = COLUMNS[column].1.clamp(least, most);
    Some(match interval {
        Some(interval) => format!("{number:.digits$} ± {interval:.digits$}"),
        None => format!("{number:.digits$}"),
    })
}

fn violations(run: &Run) -> &[String] {
    run.outcome.violations.as_deref().unwrap_or_default()
}

fn violation_lines(number: usize, run: &Run) -> Vec<String> {
    let found = violations(run);
    let label = if run.settings.expect_violations { "expected violation" } else { "violation" };
    let values =
        if run.values.is_empty() { String::new() } else { format!(" ({})", run.values.join(", ")) };
    let more = (found.len() > MOST_VIOLATIONS)
        .then(|| format!("{} more are in results.json", found.len() - MOST_VIOLATIONS));
    let texts = found.iter().take(MOST_VIOLATIONS).chain(&more);
    texts.map(|text| format!("{label} in run {number}{values}: {text}")).collect()
}

pub(super) fn runs_with_unexpected_violations(results: &Results) -> usize {
    let strict = results.runs.iter().filter(|run| !run.settings.expect_violations);
    strict.filter(|run| !violations(run).is_empty()).count()
}

/// A warning, if runs expect violations and none of them has any.
pub(super) fn unmet_expectation(results: &Results) -> Option<&'static str> {
    let expecting = || results.runs.iter().filter(|run| run.settings.expect_violations);
    if expecting().next().is_none() || expecting().any(|run| !violations(run).is_empty()) {
        None
    } else if expecting().any(|run| run.outcome.violations.is_some()) {
        Some("the experiment expects violations, but the check found none")
    } else {
        Some("the experiment expects violations, but no check ran; use --check")
    }
}

#[cfg(test)]
mod tests {
    use meridian_lab::experiments::Settings;
    use meridian_lab::experiments::outcome::Outcome;

    use super::*;

    /// A run for each pair: whether it expects violations, and how many it has.
    fn results(runs: &[(bool, usize)]) -> Results {
        let run = |&(expect_violations, found): &(bool, usize)| Run {
            values: vec!["4ms".to_owned()],
            settings: Settings { expect_violations, ..Settings::default() },
            outcome: Outcome {
                violations: Some(vec!["a cycle".to_owned(); found]),
                ..Outcome::default()
            },
        };
        Results {
            name: String::new(),
            text: String::new(),
            swept: vec!["epsilon".to_owned()],
            planned: runs.len(),
            runs: runs.iter().map(run).collect(),
            command: String::new(),
            version: String::new(),
        }
    }

    #[test]
    fn violations_are_printed_and_only_unexpected_ones_fail() {
        let results = results(&[(false, 0), (false, 7), (true, 1)]);
        assert_eq!(runs_with_unexpected_violations(&results), 1);
        let text = text(&results, &[]);
        assert_eq!(text.matches("\nviolation in run 2 (4ms): a cycle").count(), 5, "{text}");
        assert!(text.contains("run 2 (4ms): 2 more are in results.json"), "{text}");
        assert!(text.ends_with("\nexpected violation in run 3 (4ms): a cycle"), "{text}");
    }

    #[test]
    fn a_clean_check_is_reported() {
        assert!(text(&results(&[(false, 0)]), &[]).ends_with("The checkers found no violation."));
    }

    #[test]
    fn one_violation_meets_the_expectation() {
        assert_eq!(unmet_expectation(&results(&[(false, 0)])), None);
        assert_eq!(unmet_expectation(&results(&[(true, 0), (true, 1)])), None);
        let warning = unmet_expectation(&results(&[(true, 0), (false, 1)]));
        assert!(warning.is_some_and(|warning| warning.ends_with("found none")));
    }
}
