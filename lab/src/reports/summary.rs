//! One row for each configuration, transaction type and region, over all repetitions.

use super::interval::{ci95, mean};
use super::rows::{
    COLUMNS, QUANTILES, Scope, column, field, find_column, formatted, further_columns,
};
use super::{concurrency, millis};
use crate::experiments::Preset;
use crate::experiments::outcome::{Results, Run, RunDetails};

/// A row of the summary. Times are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SummaryRow {
    /// The swept values, without the repetition.
    pub values: Vec<String>,
    /// The transaction type.
    pub transaction: String,
    /// The clients' region, as in [`Row`](super::Row).
    pub region: String,
    /// The number of runs.
    pub repetitions: usize,
    /// By [`COLUMNS`]: the mean over the repetitions. Percentiles and the maximum are those of the
    /// merged histograms.
    pub numbers: Vec<Option<f64>>,
    /// By [`COLUMNS`]: half the width of the 95% confidence interval (Student's t) of the values of
    /// the repetitions. `None` if fewer than two have a value.
    pub ci95: Vec<Option<f64>>,
}

/// A summary row with the runs behind it.
pub(super) struct Cell<'a> {
    pub row: SummaryRow,
    pub scope: Scope,
    /// The repetitions; at least one.
    pub runs: &'a [Run],
    /// Their details, or none.
    pub details: &'a [RunDetails],
}

impl<'a> Cell<'a> {
    fn new(runs: &'a [Run], details: &'a [RunDetails], scope: Scope, keys: usize) -> Self {
        let each: Vec<_> = runs.iter().map(|run| scope.numbers(&run.outcome)).collect();
        let samples = |at: usize| each.iter().filter_map(|run| run[at]).collect::<Vec<f64>>();
        let (mut numbers, ci95): (Vec<_>, Vec<_>) =
            (0..COLUMNS.len()).map(samples).map(|all| (mean(&all), ci95(&all))).unzip();
        if runs.len() > 1 {
            let merged = scope.latencies(runs);
            for (name, share) in QUANTILES {
                numbers[column(name)] = merged.quantile(share).map(millis);
            }
        }
        let row = SummaryRow {
            values: runs[0].values.iter().take(keys).cloned().collect(),
            transaction: runs[0].outcome.kinds[scope.kind].clone(),
            region: scope.region_name(&runs[0].outcome),
            repetitions: runs.len(),
            numbers,
            ci95,
        };
        Self { row, scope, runs, details }
    }

    pub fn number(&self, name: &str) -> Option<f64> {
        find_column(name).map_or_else(|| mean(&self.samples(name)), |at| self.row.numbers[at])
    }

    pub fn ci95(&self, name: &str) -> Option<f64> {
        find_column(name).map_or_else(|| ci95(&self.samples(name)), |at| self.row.ci95[at])
    }

    pub fn protocol(&self) -> Preset {
        self.runs[0].preset(self.details.first())
    }
}

/// The swept keys without the repetition.
pub(super) fn keys(results: &Results) -> &[String] {
    match results.swept.split_last() {
        Some((last, keys)) if last == "repetition" => keys,
        _ => &results.swept,
    }
}

/// The runs, grouped into the repetitions of each configuration.
pub(super) fn configurations(results: &Results) -> impl Iterator<Item = &[Run]> {
    let keys = keys(results).len();
    let repetition = move |run: &Run| run.values.get(keys)?.parse::<u64>().ok();
    // A value that a list names twice gives the same seeds again, which are no new samples.
    results.runs.chunk_by(move |run, next| {
        run.values.get(..keys) == next.values.get(..keys) && repetition(run) < repetition(next)
    })
}

pub(super) fn cells(results: &Results) -> Vec<Cell<'_>> {
    cells_with_details(results, &[])
}

pub(super) fn cells_with_details<'a>(
    results: &'a Results,
    mut details: &'a [RunDetails],
) -> Vec<Cell<'a>> {
    let keys = keys(results).len();
    configurations(results)
        .flat_map(|runs| {
            let own = details.split_off(..runs.len()).unwrap_or_default();
            Scope::all(runs).into_iter().map(move |scope| Cell::new(runs, own, scope, keys))
        })
        .collect()
}

/// The rows of the summary.
#[must_use]
pub fn summary_rows(results: &Results) -> Vec<SummaryRow> {
    cells(results).into_iter().map(|cell| cell.row).collect()
}

/// The summary as CSV, with a header. Each column of numbers is followed by its `_ci95`.
#[must_use]
pub fn summary_csv(results: &Results) -> String {
    summary_csv_with_details(results, &[])
}

/// The same, with the further columns that come from the details of each run.
#[must_use]
pub fn summary_csv_with_details(results: &Results, details: &[RunDetails]) -> String {
    let (further_texts, further_numbers) = further_columns(details);
    let with_interval = |(name, _): &(&str, usize)| [(*name).to_owned(), format!("{name}_ci95")];
    let mut header: Vec<String> = keys(results).iter().map(|key| field(key)).collect();
    header.extend(["transaction", "region", "repetitions"].map(str::to_owned));
    header.extend(COLUMNS.iter().flat_map(with_interval));
    header.extend(further_texts.iter().map(ToString::to_string));
    header.extend(further_numbers.iter().flat_map(with_interval));
    let mut text = header.join(",") + "\n";
    for cell in cells_with_details(results, details) {
        let row = &cell.row;
        let texts = row.values.iter().chain([&row.transaction, &row.region]);
        let mut fields: Vec<String> = texts.map(|text| field(text)).collect();
        fields.push(row.repetitions.to_string());
        for (at, (_, digits)) in COLUMNS.iter().enumerate() {
            // The mean of counts is not an integer.
            fields.extend([row.numbers[at], row.ci95[at]].map(|n| formatted(n, 2.max(*digits))));
        }
        let texts = concurrency::texts(&cell.runs[0], cell.details.first());
        fields.extend(texts.into_iter().take(further_texts.len()).map(field));
        for samples in further_numbers.iter().map(|(name, _)| cell.samples(name)) {
            fields.extend([mean(&samples), ci95(&samples)].map(|n| formatted(n, 2)));
        }
        text += &(fields.join(",") + "\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::reports::fixtures::{done, results};

    fn parsed(results: &Results) -> Vec<BTreeMap<String, String>> {
        let text = summary_csv(results);
        let mut lines = text.lines().map(|line| line.split(',').map(str::to_owned));
        let header = lines.next().expect("a header");
        lines.map(|line| header.clone().zip(line).collect()).collect()
    }

    #[test]
    fn percentiles_come_from_merged_histograms() {
        let rows = parsed(&results("repetitions = 2", |settings| match settings.seed {
            1 => vec![done(0, 0, &[1.0, 1.0, 1.0])],
            _ => vec![done(0, 0, &[9.0])],
        }));
        assert_eq!(rows.len(), 1);
        for (name, expected) in [
            ("repetitions", "2"),
            ("count", "2.00"),
            ("per_second_ci95", "12.71"),
            ("mean_ms", "5.000"),
            ("p50_ms", "1.000"),
            ("p50_ms_ci95", "50.825"),
            ("max_ms", "9.000"),
            ("guarantee", Preset::CommitWait.guarantee()),
        ] {
            assert_eq!(rows[0][name], expected, "{name}");
        }
        assert!(!rows[0].contains_key("repetition"));
    }

    #[test]
    fn a_repetition_without_transactions_in_a_region_counts_as_zero() {
        let rows = parsed(&results("repetitions = 2", |settings| {
            vec![done(0, usize::from(settings.seed == 2), &[4.0])]
        }));
        let of = |name: &str| rows.iter().map(|row| row[name].as_str()).collect::<Vec<_>>();
        assert_eq!(of("region"), ["all", "east", "west"]);
        assert_eq!(of("per_second"), ["1.00", "0.50", "0.50"]);
        assert_eq!(of("p50_ms_ci95"), ["0.000", "", ""]);
    }

    #[test]
    fn equal_runs_are_not_repetitions() {
        for (text, expected) in [("", 1), ("repetitions = 3", 3)] {
            let text = format!("nodes = [1, 1]\n{text}");
            let rows = summary_rows(&results(&text, |_| vec![done(0, 0, &[4.0])]));
            assert_eq!(rows.iter().map(|row| row.repetitions).collect::<Vec<_>>(), [expected; 2]);
            assert_eq!(rows[0].ci95[0].is_some(), expected > 1);
            assert_eq!(rows[0].values, ["1"]);
        }
    }
}
