//! One row for each run, transaction type and region.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::concurrency::{self, NUMBERS, TEXTS};
use super::{float, millis};
use crate::benchmarks::{Done, Latencies, Measured, Phases, Record};
use crate::experiments::outcome::{Outcome, Results, Run, RunDetails};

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
pub const COLUMNS: [(&str, usize); 37] = [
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
    ("failed", 0),
    ("unfinished", 0),
    ("offered_per_second", 2),
    ("saturated", 0),
    ("rolled_back", 0),
];

/// The index of a column in [`COLUMNS`].
pub(super) fn column(name: &str) -> usize {
    find_column(name).expect("the column exists")
}

pub(super) fn find_column(name: &str) -> Option<usize> {
    COLUMNS.iter().position(|(known, _)| *known == name)
}

/// The columns that are quantiles of the latency.
pub(super) const QUANTILES: [(&str, f64); 4] =
    [("p50_ms", 0.5), ("p95_ms", 0.95), ("p99_ms", 0.99), ("max_ms", 1.0)];

/// The transactions that a row covers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scope {
    pub kind: usize,
    /// `None` stands for all regions.
    pub region: Option<usize>,
    /// Whether it covers all transactions of its type, perhaps because only one region has any.
    pub is_total: bool,
    /// The first row of a run carries what is only known of the run as a whole.
    pub is_first: bool,
}

impl Scope {
    /// The rows of one run, or of the repetitions of one.
    pub fn all(runs: &[Run]) -> Vec<Self> {
        let done = || runs.iter().flat_map(|run| &run.outcome.measured.done);
        let mut scopes = Vec::new();
        for kind in 0..runs.first().map_or(0, |run| run.outcome.kinds.len()) {
            let regions: BTreeSet<usize> =
                done().filter(|done| done.kind == kind).map(|done| done.region).collect();
            // A run without any transaction still gets its rows.
            if regions.is_empty() && done().next().is_some() {
                continue;
            }
            let is_single = regions.len() == 1;
            let total = (!is_single).then_some(None);
            for region in total.into_iter().chain(regions.into_iter().map(Some)) {
                let is_total = is_single || region.is_none();
                scopes.push(Self { kind, region, is_total, is_first: scopes.is_empty() });
            }
        }
        scopes
    }

    pub fn region_name(self, outcome: &Outcome) -> String {
        if let Some(region) = self.region {
            return outcome.regions.get(region).cloned().unwrap_or_default();
        }
        let mut all = "all".to_owned();
        while outcome.regions.contains(&all) {
            all = format!("({all})");
        }
        all
    }

    pub fn done(self, measured: &Measured) -> impl Iterator<Item = &Done> {
        measured.done.iter().filter(move |done| {
            done.kind == self.kind && self.region.is_none_or(|region| region == done.region)
        })
    }

    /// The latencies of several runs in one histogram.
    pub fn latencies(self, runs: &[Run]) -> Latencies {
        let done = runs.iter().flat_map(|run| self.done(&run.outcome.measured));
        Latencies::together(done.map(|done| &done.latencies))
    }

    /// The mean of a phase over the commits of this row.
    fn phase(self, measured: &Measured, name: &str) -> Option<f64> {
        let of = |phases: Phases| {
            phases.named().iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
        };
        if measured.done.iter().all(|done| done.phases.is_none()) {
            return of(measured.phases.filter(|_| self.is_first)?);
        }
        let parts =
            self.done(measured).filter_map(|done| Some((of(done.phases?)?, float(done.commits))));
        let (sum, commits) = parts
            .fold((0.0, 0.0), |(sum, all), (mean, commits)| (sum + mean * commits, all + commits));
        (commits > 0.0).then(|| sum / commits)
    }

    /// The row's numbers, by [`COLUMNS`].
    pub fn numbers(self, outcome: &Outcome) -> Vec<Option<f64>> {
        let measured = &outcome.measured;
        let latencies = measured.latencies(Some(self.kind), self.region);
        let sum = |of: fn(&Done) -> u64| Some(float(self.done(measured).map(of).sum::<u64>()));
        let of_run = |number: Option<f64>| number.filter(|_| self.is_first);
        let has_only_total_retries =
            measured.retries > 0 && measured.done.iter().all(|done| done.retries == 0);
        let number = |(column, _): &(&str, usize)| match *column {
            "count" => Some(float(latencies.count())),
            "per_second" => Some(measured.throughput(Some(self.kind), self.region)),
            "mean_ms" => latencies.mean().map(millis),
            "floor_ms" => outcome.floors.get(&self.region?).copied().map(millis),
            "failed_attempts" => of_run(Some(float(measured.failed()))),
            "retries" if has_only_total_retries => of_run(Some(float(measured.retries))),
            "retries" => sum(|done| done.retries),
            "violations" => of_run(outcome.violations.as_ref().map(|found| float(found.len()))),
            "failed" => sum(|done| done.failed),
            "rolled_back" => sum(|done| done.rolled_back),
            "unfinished" => sum(|done| done.unfinished),
            "offered_per_second" => of_run(measured.offered),
            "saturated" => measured.offered.map(|_| f64::from(measured.is_saturated())),
            other => match QUANTILES.iter().find(|(name, _)| *name == other) {
                Some((_, share)) => latencies.quantile(*share).map(millis),
                None => of_run(outcome.costs.get(other).copied())
                    .or_else(|| self.phase(measured, other)),
            },
        };
        COLUMNS.iter().map(number).collect()
    }
}

/// All rows. What is only known of a run as a whole is in its first row.
#[must_use]
pub fn rows(results: &Results) -> Vec<Row> {
    let mut rows = Vec::new();
    for (run, number) in results.runs.iter().zip(1..) {
        rows.extend(Scope::all(std::slice::from_ref(run)).into_iter().map(|scope| Row {
            run: number,
            values: run.values.clone(),
            transaction: run.outcome.kinds[scope.kind].clone(),
            region: scope.region_name(&run.outcome),
            numbers: scope.numbers(&run.outcome),
        }));
    }
    rows
}

/// A number with so many decimals, or an empty string.
pub(super) fn formatted(number: Option<f64>, digits: usize) -> String {
    number.map_or_else(String::new, |number| format!("{number:.digits$}"))
}

impl Row {
    /// The numbers as text.
    pub(super) fn shown(&self) -> impl Iterator<Item = String> {
        self.numbers.iter().zip(COLUMNS).map(|(number, (_, digits))| formatted(*number, digits))
    }
}

/// A text field of CSV (RFC 4180). An apostrophe in front keeps spreadsheets from evaluating text
/// that starts like a formula. Semicolons and tabs are quoted too, because spreadsheets may split
/// at them.
pub(super) fn field(text: &str) -> String {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
    let guard = if is_formula && text.parse::<f64>().is_err() { "'" } else { "" };
    if text.contains([',', ';', '\t', '"', '\n', '\r']) {
        return format!("\"{guard}{}\"", text.replace('"', "\"\""));
    }
    format!("{guard}{text}")
}

/// The columns of texts and numbers after [`COLUMNS`]. Without details there is only the guarantee.
pub(super) fn further_columns(
    details: &[RunDetails],
) -> (&'static [&'static str], &'static [(&'static str, usize)]) {
    if details.is_empty() { (&TEXTS[..1], &[]) } else { (&TEXTS, NUMBERS) }
}

/// The rows as CSV, with a header.
#[must_use]
pub fn csv(results: &Results) -> String {
    csv_with_details(results, &[])
}

/// The same, with the further columns that come from the details of each run.
#[must_use]
pub fn csv_with_details(results: &Results, details: &[RunDetails]) -> String {
    let (texts, numbers) = further_columns(details);
    let columns = COLUMNS.iter().map(|it| &it.0).chain(texts).chain(numbers.iter().map(|it| &it.0));
    let columns = columns.map(ToString::to_string);
    let swept = results.swept.iter().map(|name| field(name));
    let header = [
        ["run".to_owned()].into_iter().chain(swept).collect::<Vec<_>>(),
        vec!["transaction".to_owned(), "region".to_owned()],
    ]
    .concat();
    let mut text = header.into_iter().chain(columns).collect::<Vec<_>>().join(",") + "\n";
    let scopes = results.runs.chunks(1).flat_map(Scope::all);
    for (row, scope) in rows(results).into_iter().zip(scopes) {
        let values = row.values.iter().map(|value| field(value)).collect::<Vec<_>>();
        let names = [field(&row.transaction), field(&row.region)];
        let fields =
            [row.run.to_string()].into_iter().chain(values).chain(names).chain(row.shown());
        let (run, details) = (&results.runs[row.run - 1], details.get(row.run - 1));
        let texts = concurrency::texts(run, details).into_iter().take(texts.len()).map(field);
        let numbers = numbers.iter().map(|(name, digits)| {
            formatted(details.and_then(|it| concurrency::number(scope, run, it, name)), *digits)
        });
        let _ =
            writeln!(text, "{}", fields.chain(texts).chain(numbers).collect::<Vec<_>>().join(","));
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
    use crate::reports::fixtures::{done, results};

    #[test]
    fn new_columns_follow_the_released_ones() {
        let text = csv(&results("protocol = 'calvin'", |_| vec![done(0, 0, &[5.0])]));
        let lines: Vec<&str> = text.lines().collect();
        let end =
            ",reversed,seen,failed,unfinished,offered_per_second,saturated,rolled_back,guarantee";
        assert!(lines[0].ends_with(end), "{text}");
        assert!(
            lines[1].ends_with(",0,0,,,0,strict serializability regardless of clocks"),
            "{text}"
        );
        assert_eq!(lines[0].split(',').count(), lines[1].split(',').count());
    }

    #[test]
    fn totals_add_counts_and_weigh_phases_by_commits() {
        let part = |region, commits, replicate_ms| Done {
            retries: commits,
            failed: 1,
            commits,
            phases: Some(Phases { replicate_ms, ..Phases::default() }),
            ..done(0, region, &[50.0])
        };
        let rows = rows(&results("", |_| vec![part(0, 3, 10.0), part(1, 1, 30.0)]));
        let of = |name| rows.iter().map(|row| row.numbers[column(name)]).collect::<Vec<_>>();
        assert_eq!(of("replicate_ms"), [15.0, 10.0, 30.0].map(Some));
        assert_eq!(of("retries"), [4.0, 3.0, 1.0].map(Some));
        assert_eq!(of("failed"), [2.0, 1.0, 1.0].map(Some));
    }

    #[test]
    fn values_of_the_whole_run_are_in_its_first_row() {
        let mut results = results("", |_| vec![done(0, 0, &[5.0]), done(1, 0, &[5.0])]);
        let measured = &mut results.runs[0].outcome.measured;
        measured.retries = 7;
        measured.offered = Some(100.0);
        measured.phases = Some(Phases { prepare_ms: 2.0, ..Phases::default() });
        let rows = rows(&results);
        let of = |name| rows.iter().map(|row| row.numbers[column(name)]).collect::<Vec<_>>();
        assert_eq!(of("retries"), [Some(7.0), None]);
        assert_eq!(of("prepare_ms"), [Some(2.0), None]);
        assert_eq!(of("offered_per_second"), [Some(100.0), None]);
        assert_eq!(of("saturated"), [Some(1.0); 2]);
    }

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
