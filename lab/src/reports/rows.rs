//! One row for each run, kind of transaction and region.

use std::fmt::Write as _;
use std::time::Duration;

use crate::benchmarks::Record;
use crate::experiments::outcome::{Outcome, Results, Run};

/// A row of results. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// The run's number, from 1.
    pub run: usize,
    /// What is swept over.
    pub values: Vec<String>,
    /// What the transactions are called.
    pub transaction: String,
    /// The clients' region, or `all` for several together: `(all)`, if a region is called `all`.
    pub region: String,
    /// The numbers, by [`COLUMNS`].
    pub numbers: Vec<Option<f64>>,
}

/// The columns of numbers: what they are called, and with how many digits they are shown.
pub const COLUMNS: [(&str, usize); 32] = [
    ("count", 0),
    ("per_second", 2),
    ("mean_ms", 3),
    ("p50_ms", 3),
    ("p95_ms", 3),
    ("p99_ms", 3),
    ("max_ms", 3),
    ("floor_ms", 3),
    ("failed_attempts", 0),
    ("retries", 0),
    ("violations", 0),
    ("participants", 2),
    ("lock_wait_ms", 3),
    ("lock_hold_ms", 3),
    ("gateway_ms", 3),
    ("prepare_ms", 3),
    ("replicate_ms", 3),
    ("commit_wait_ms", 3),
    ("reconnaissance_ms", 3),
    ("epoch_wait_ms", 3),
    ("schedule_wait_ms", 3),
    ("remote_reads_ms", 3),
    ("execute_ms", 3),
    ("notify_ms", 3),
    ("messages", 2),
    ("round_trips", 2),
    ("bytes", 0),
    ("log_syncs", 2),
    ("rows_read", 2),
    ("rows_written", 2),
    ("reversed", 3),
    ("seen", 3),
];

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// All rows. What is only known of a run as a whole stands in its first one.
#[must_use]
pub fn rows(results: &Results) -> Vec<Row> {
    results.runs.iter().zip(1..).flat_map(|(run, number)| of_run(run, number)).collect()
}

fn of_run(run: &Run, number: usize) -> Vec<Row> {
    let (outcome, measured) = (&run.outcome, &run.outcome.measured);
    let mut all = "all".to_owned();
    while outcome.regions.contains(&all) {
        all = format!("({all})");
    }
    let mut rows = Vec::new();
    for (kind, name) in outcome.kinds.iter().enumerate() {
        let mut regions: Vec<usize> =
            measured.done.iter().filter(|done| done.kind == kind).map(|done| done.region).collect();
        regions.dedup();
        if regions.is_empty() && !measured.done.is_empty() {
            // Nobody does that here.
            continue;
        }
        // Also if there was none at all.
        let together = (regions.len() != 1).then_some(None);
        for region in together.into_iter().chain(regions.into_iter().map(Some)) {
            let latencies = measured.latencies(Some(kind), region);
            #[expect(clippy::cast_precision_loss, reason = "nobody counts to 2^52")]
            let (count, failed) = (latencies.count() as f64, measured.failed() as f64);
            let at = |share| latencies.quantile(share).map(millis);
            let first = rows.is_empty();
            let phase = |name: &str| {
                let phases = measured.phases.filter(|_| first)?;
                phases.named().iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
            };
            let cost = |name: &str| outcome.costs.get(name).copied().filter(|_| first);
            let number_of = |(column, _): &(&str, usize)| match *column {
                "count" => Some(count),
                "per_second" => Some(measured.rate(&latencies)),
                "mean_ms" => latencies.mean().map(millis),
                "p50_ms" => at(0.5),
                "p95_ms" => at(0.95),
                "p99_ms" => at(0.99),
                "max_ms" => at(1.0),
                "floor_ms" => outcome.floors.get(&region?).copied().map(millis),
                "failed_attempts" => first.then_some(failed),
                #[expect(clippy::cast_precision_loss, reason = "nobody counts to 2^52")]
                "retries" => first.then_some(measured.retries as f64),
                #[expect(clippy::cast_precision_loss, reason = "nobody counts to 2^52")]
                "violations" => {
                    outcome.violations.as_ref().filter(|_| first).map(|found| found.len() as f64)
                }
                other => cost(other).or_else(|| phase(other)),
            };
            let region = region.map_or(all.as_str(), |region| {
                outcome.regions.get(region).map_or("", String::as_str)
            });
            rows.push(Row {
                run: number,
                values: run.values.clone(),
                transaction: name.clone(),
                region: region.to_owned(),
                numbers: COLUMNS.iter().map(number_of).collect(),
            });
        }
    }
    rows
}

impl Row {
    /// The numbers as text; nothing where there is none.
    pub(super) fn shown(&self) -> impl Iterator<Item = String> {
        let columns = self.numbers.iter().zip(COLUMNS);
        columns.map(|(number, (_, digits))| {
            number.map_or_else(String::new, |number| format!("{number:.digits$}"))
        })
    }
}

/// A text field of CSV (RFC 4180). An apostrophe in front keeps spreadsheets from evaluating text
/// that starts like a formula. Semicolons and tabs are quoted too, because spreadsheets may split
/// at them.
fn field(text: &str) -> String {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
    let guard = if is_formula && text.parse::<f64>().is_err() { "'" } else { "" };
    if text.contains([',', ';', '\t', '"', '\n', '\r']) {
        return format!("\"{guard}{}\"", text.replace('"', "\"\""));
    }
    format!("{guard}{text}")
}

/// The rows as CSV, with a header.
#[must_use]
pub fn csv(results: &Results) -> String {
    let columns = COLUMNS.iter().map(|(name, _)| (*name).to_owned());
    let swept = results.swept.iter().map(|name| field(name));
    let header = [
        ["run".to_owned()].into_iter().chain(swept).collect::<Vec<_>>(),
        vec!["transaction".to_owned(), "region".to_owned()],
    ]
    .concat();
    let mut text = header.into_iter().chain(columns).collect::<Vec<_>>().join(",") + "\n";
    for row in rows(results) {
        let values = row.values.iter().map(|value| field(value)).collect::<Vec<_>>();
        let names = [field(&row.transaction), field(&row.region)];
        let fields =
            [row.run.to_string()].into_iter().chain(values).chain(names).chain(row.shown());
        let _ = writeln!(text, "{}", fields.collect::<Vec<_>>().join(","));
    }
    text
}

/// Each transaction of a run as CSV, with a header. Times are milliseconds since its world began.
#[must_use]
pub fn records(outcome: &Outcome, records: &[Record]) -> String {
    let mut text = "began_ms,ended_ms,transaction,region,client,attempts,rolled_back\n".to_owned();
    let name =
        |names: &[String], place: usize| names.get(place).map_or("", String::as_str).to_owned();
    for record in records {
        let _ = writeln!(
            text,
            "{:.3},{:.3},{},{},{},{},{}",
            millis(record.began),
            millis(record.ended),
            field(&name(&outcome.kinds, record.kind)),
            field(&name(&outcome.regions, record.region)),
            record.client,
            record.attempts,
            record.rolled_back
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_never_becomes_a_formula() {
        for (text, expected) in [
            ("us-east", "us-east"),
            ("-1.5", "-1.5"),
            ("=1+1", "'=1+1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            (" -2+3", "' -2+3"),
            ("+a,\"b\"", "\"'+a,\"\"b\"\"\""),
            ("a;=1+1", "\"a;=1+1\""),
        ] {
            assert_eq!(field(text), expected);
        }
    }
}
