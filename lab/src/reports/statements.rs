//! The latency of each statement of the scripts, divided by what it has waited for.

use std::collections::BTreeMap;

use super::summary::{configurations, keys};
use super::{Sheet, escaped, float, millis};
use crate::benchmarks::{Latencies, StatementTotals, add_waits};
use crate::experiments::outcome::{Results, RunDetails};

const NUMBERS: &[(&str, usize)] = &[
    ("count", 0),
    ("failures", 0),
    ("p50_ms", 1),
    ("p99_ms", 1),
    ("mean_ms", 1),
    ("network_ms", 1),
    ("lock_wait_ms", 1),
    ("replication_ms", 1),
    ("commit_wait_ms", 1),
    ("epoch_wait_ms", 1),
    ("other_ms", 1),
    ("cross_region_round_trips", 1),
];

/// The index of `mean_ms`, which its parts follow with these colours.
const MEAN: usize = 4;
const COLORS: [&str; 6] = ["#56b4e9", "#cc79a7", "#0072b2", "#e69f00", "#009e73", "#bebebe"];

/// The page leaves out further rows.
const MAX_ROWS: usize = 2_000;

/// A row for each configuration, script, region and SQL command, over all repetitions; `None` without scripts.
#[must_use]
pub fn statements(results: &Results, details: &[RunDetails]) -> Option<Sheet> {
    let (keys, mut details) = (keys(results), details.iter());
    let mut sheet = Sheet::new(keys, &["transaction", "region", "line", "statement"], NUMBERS);
    for runs in configurations(results) {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for own in details.by_ref().take(runs.len()).flat_map(|it| &it.statements) {
            groups.entry((own.kind, own.region, own.command)).or_default().push(own);
        }
        let outcome = &runs[0].outcome;
        for ((kind, region, _), all) in groups {
            let texts = [
                outcome.kinds[kind].clone(),
                outcome.regions[region].clone(),
                all[0].line.to_string(),
                all[0].text.clone(),
            ];
            sheet.rows.push(([&runs[0].values[..keys.len()], &texts].concat(), numbers(&all)));
        }
    }
    (!sheet.rows.is_empty()).then_some(sheet)
}

fn numbers(all: &[&StatementTotals]) -> Vec<Option<f64>> {
    let latencies = Latencies::together(all.iter().map(|it| &it.latencies));
    let (count, total, mut waits) =
        (float(latencies.count()), millis(all.iter().map(|it| it.total).sum()), None);
    all.iter().for_each(|it| add_waits(&mut waits, it.waits));
    let mut numbers = vec![Some(count), Some(float(all.iter().map(|it| it.failures).sum::<u64>()))];
    numbers.extend([0.5, 0.99].map(|share| latencies.quantile(share).map(millis)));
    numbers.push(Some(total / count));
    if let Some(it) = waits {
        let parts = [
            it.network_ms,
            it.lock_wait_ms,
            it.replication_ms,
            it.commit_wait_ms,
            it.epoch_wait_ms,
        ];
        let other = (total - it.total_ms()).max(0.0);
        numbers.extend(
            parts
                .into_iter()
                .chain([other, it.cross_region_round_trips])
                .map(|sum| Some(sum / count)),
        );
    }
    numbers.resize(NUMBERS.len(), None);
    numbers
}

/// A table for each configuration.
pub(super) fn html(sheet: &Sheet) -> String {
    let keys = sheet.texts.len() - 4;
    let (names, cells) = sheet.shown(&["p50_ms", "p99_ms"]);
    let header: String = names.iter().map(|name| heading(name)).collect();
    let mut html = "<h2>Statements</h2>\n<p>Means for one execution in milliseconds, including the executions of failed attempts. \
        The waits are those on the critical path; only Meridian reports them.</p>\n".to_owned();
    let rows: Vec<_> = sheet.rows.iter().zip(cells).take(MAX_ROWS).collect();
    for (number, rows) in
        rows.chunk_by(|((a, _), _), ((b, _), _)| a[..keys] == b[..keys]).enumerate()
    {
        let title: Vec<_> = sheet.texts[..keys]
            .iter()
            .zip(&rows[0].0.0)
            .map(|(key, value)| format!("{key} = {value}"))
            .collect();
        let title =
            if keys == 0 { "All statements".to_owned() } else { escaped(&title.join(", ")) };
        let (open, mut group) = (if number == 0 { " open" } else { "" }, &[][..]);
        html += &format!(
            "<details{open}><summary>{title}</summary>\n<div class=\"scroll\"><table class=\"statements\">\n<tr><th>line</th><th class=\"text\">statement</th>{header}</tr>\n"
        );
        let longest = rows.iter().filter_map(|((_, it), _)| it[MEAN]).fold(1e-9, f64::max);
        for ((texts, numbers), cells) in rows {
            let [script, region, line, text] = std::array::from_fn(|at| escaped(&texts[keys + at]));
            if std::mem::replace(&mut group, &texts[keys..keys + 2]) != group {
                html += &format!(
                    "<tr><td class=\"text\" colspan=\"{}\"><strong>{script}, clients in {region}</strong></td></tr>\n",
                    names.len() + 2
                );
            }
            html += &format!(
                "<tr><td>{line}</td><td class=\"sql\"><code>{text}</code>{}</td><td>{}</td></tr>\n",
                bar(numbers, longest),
                cells.join("</td><td>")
            );
        }
        html += "</table></div></details>\n";
    }
    if sheet.rows.len() > MAX_ROWS {
        html += "<p>statements.csv has further rows.</p>\n";
    }
    html
}

/// The heading of a part has its colour.
fn heading(name: &str) -> String {
    let color = NUMBERS[MEAN + 1..].iter().zip(COLORS).find(|((it, _), _)| *it == name);
    let style =
        color.map_or_default(|(_, color)| format!(" style=\"box-shadow: inset 0 -4px {color}\""));
    format!("<th{style}>{}</th>", name.trim_end_matches("_ms").replace('_', " "))
}

fn bar(numbers: &[Option<f64>], longest: f64) -> String {
    let parts = numbers[MEAN + 1..].iter().zip(COLORS).filter_map(|(time, color)| {
        let percent = time.filter(|it| *it > 0.0)? / longest * 100.0;
        Some(format!("<span style=\"width: {percent:.1}%; background: {color}\"></span>"))
    });
    format!("<div class=\"bar\">{}</div>", parts.collect::<String>())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::benchmarks::Waits;
    use crate::reports::fixtures::{done, results};

    #[test]
    fn repetitions_are_merged_and_a_statement_stays_text() {
        let details = |count, network_ms| {
            let totals = StatementTotals {
                region: 2,
                text: "=SELECT '<b>'".to_owned(),
                total: Duration::from_millis(10 * count),
                latencies: Latencies(vec![(10_000, count)]),
                waits: Some(Waits { network_ms, ..Waits::default() }),
                ..Default::default()
            };
            RunDetails { statements: vec![totals], ..Default::default() }
        };
        let results = results("repetitions = 2", |_| vec![done(0, 2, &[10.0])]);
        let sheet = statements(&results, &[details(1, 9.0), details(3, 15.0)]).unwrap();
        assert!(sheet.csv().ends_with(
            ",'=SELECT '<b>',4,0,10.000,10.000,10.000,6.000,0.000,0.000,0.000,0.000,4.000,0.000\n"
        ));
        assert!(!html(&sheet).contains("<b>"));
    }
}
