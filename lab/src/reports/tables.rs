//! The HTML tables of the report page.

use super::rows::{COLUMNS, formatted, rows};
use super::summary::{Cell, keys};
use super::warnings::LEAST_SAMPLES;
use super::{concurrency, escaped, float, protocol_label};
use crate::experiments::outcome::{Results, RunDetails};

/// Longer tables are cut off; the CSV files have all rows.
const MAX_ROWS: usize = 2_000;

/// The columns of the summary: name, heading and decimals.
const SUMMARY: [(&str, &str, usize); 16] = [
    ("count", "count", 0),
    ("per_second", "per second", 1),
    ("mean_ms", "mean", 1),
    ("p50_ms", "p50", 1),
    ("p95_ms", "p95", 1),
    ("p99_ms", "p99", 1),
    ("floor_ms", "lower bound", 1),
    ("cross_region_bytes", "cross-region bytes", 0),
    ("rolled_back", "rolled back", 0),
    ("retries", "retries", 0),
    ("failed", "failed", 0),
    ("unfinished", "unfinished", 0),
    ("saturated", "saturated", 2),
    ("violations", "violations", 0),
    ("reversed", "reversed", 2),
    ("seen", "seen", 2),
];

/// Columns that the summary omits if they are zero throughout.
const OMITTED_IF_ZERO: [&str; 5] = ["rolled_back", "retries", "failed", "unfinished", "saturated"];

/// A row's texts, which are not yet escaped, and its numbers as HTML.
type Line = (Vec<String>, Vec<String>);

pub(super) fn table(
    texts: &[&str],
    numbers: &[&str],
    lines: impl ExactSizeIterator<Item = Line>,
) -> String {
    let omitted = lines.len().saturating_sub(MAX_ROWS);
    let mut html = "<div class=\"scroll\"><table>\n<tr>".to_owned();
    html.extend(texts.iter().map(|name| format!("<th class=\"text\">{}</th>", escaped(name))));
    html.extend(numbers.iter().map(|name| format!("<th>{}</th>", name.replace('_', " "))));
    html += "</tr>\n";
    for (texts, numbers) in lines.take(MAX_ROWS) {
        html += "<tr>";
        html.extend(texts.iter().map(|text| format!("<td class=\"text\">{}</td>", escaped(text))));
        html.extend(numbers.iter().map(|number| format!("<td>{number}</td>")));
        html += "</tr>\n";
    }
    html += "</table></div>\n";
    if omitted > 0 {
        html += &format!("<p>Rows not shown: {omitted}. The result files have them all.</p>\n");
    }
    html
}

fn headings(keys: &[String]) -> Vec<&str> {
    keys.iter().map(String::as_str).chain(["transaction", "region"]).collect()
}

/// The guarantee of each protocol that ran.
pub(super) fn guarantees(results: &Results, details: &[RunDetails]) -> String {
    let protocols = concurrency::guarantees(results, details);
    let lines = protocols.into_iter().map(|(protocol, [guarantee, level, policy])| {
        let texts = [protocol_label(protocol), protocol.name(), level, policy, guarantee];
        (texts.map(str::to_owned).into(), Vec::new())
    });
    table(&["protocol", "setting", "level", "lock policy", "guarantee"], &[], lines)
}

/// The main columns of the summary.
pub(super) fn summary(results: &Results, cells: &[Cell<'_>]) -> String {
    let is_shown = |name: &str| {
        let mut numbers = cells.iter().filter_map(|cell| cell.number(name));
        numbers.any(|number| number > 0.0 || !OMITTED_IF_ZERO.contains(&name))
    };
    let columns: Vec<_> = SUMMARY.into_iter().filter(|(name, ..)| is_shown(name)).collect();
    let lines = cells.iter().map(|cell| {
        let row = &cell.row;
        let texts = row.values.iter().chain([&row.transaction, &row.region]).cloned();
        let numbers = columns.iter().map(|(name, _, digits)| estimate(cell, name, *digits));
        (texts.collect(), numbers.collect())
    });
    let names: Vec<&str> = columns.iter().map(|(_, heading, _)| *heading).collect();
    table(&headings(keys(results)), &names, lines)
}

/// A number with its confidence interval, in italics if it rests on too few samples.
fn estimate(cell: &Cell<'_>, name: &str, digits: usize) -> String {
    let Some(number) = cell.number(name) else { return String::new() };
    // A rare event must not be rounded to zero.
    let digits = if number > 0.0 && number < 1.0 { 2 } else { digits };
    let mut html = formatted(Some(number), digits);
    let samples = (cell.number("count").unwrap_or(0.0) * float(cell.runs.len())).round();
    if LEAST_SAMPLES.iter().any(|(known, least)| *known == name && samples < float(*least)) {
        html = format!("<i>{html}</i>");
    }
    if let Some(interval) = cell.ci95(name) {
        html += &format!(" <small>±{interval:.digits$}</small>");
    }
    html
}

/// Every row of `results.csv`, without the columns that are empty throughout.
pub(super) fn runs(results: &Results) -> String {
    let rows = rows(results);
    let shown: Vec<usize> =
        (0..COLUMNS.len()).filter(|at| rows.iter().any(|row| row.numbers[*at].is_some())).collect();
    let lines = rows.iter().map(|row| {
        let texts = row.values.iter().chain([&row.transaction, &row.region]).cloned();
        let numbers: Vec<String> = row.shown().collect();
        (texts.collect(), shown.iter().map(|at| numbers[*at].clone()).collect())
    });
    let names: Vec<&str> = shown.iter().map(|at| COLUMNS[*at].0).collect();
    table(&headings(&results.swept), &names, lines)
}

/// The failed attempts of each run by their cause; `None` if there were none.
pub(super) fn failures(results: &Results) -> Option<String> {
    let mut lines = Vec::new();
    for run in &results.runs {
        for (cause, times) in &run.outcome.measured.failures {
            lines.push((vec![run.values.join(", "), cause.clone()], vec![times.to_string()]));
        }
    }
    (!lines.is_empty()).then(|| table(&["run", "cause"], &["times"], lines.into_iter()))
}
