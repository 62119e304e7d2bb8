//! Results as people and programs read them: tables, plots, and a page with both.

mod caveats;
mod concurrency;
mod downtime;
#[cfg(test)]
mod fixtures;
mod interval;
mod page;
mod plots;
mod rows;
mod sheet;
mod statements;
mod summary;
mod tables;
mod timeline;
mod warnings;

pub use concurrency::{conflicts, guarantees};
pub use downtime::downtime;
pub use page::{page, page_with_details, suite_page};
pub use plots::{Plot, plots, plots_with_details};
pub use rows::{COLUMNS, Row, csv, csv_with_details, records, rows};
pub use sheet::Sheet;
pub use statements::statements;
pub use summary::{SummaryRow, summary_csv, summary_csv_with_details, summary_rows};
pub use timeline::{Arrow, Lane, Step, Timeline};
pub use warnings::warnings;

use std::time::Duration;

use crate::experiments::outcome::{Results, Run, RunDetails};
use crate::experiments::{Preset, Protocol};

/// Sentences that state a comparison of protocols over ε; none for other experiments.
#[must_use]
pub fn findings(results: &Results) -> Vec<String> {
    findings_with_details(results, &[])
}

/// The same, with the protocols that the details of each run name.
#[must_use]
pub fn findings_with_details(results: &Results, details: &[RunDetails]) -> Vec<String> {
    plots::findings(results, &summary::cells_with_details(results, details))
}

impl Protocol {
    /// The consistency that the protocol guarantees.
    #[must_use]
    pub fn guarantee(self) -> &'static str {
        Preset::from(self).guarantee()
    }
}

/// A protocol's name in prose and legends.
fn protocol_label(protocol: Preset) -> &'static str {
    match protocol {
        Preset::CommitWait => "commit wait",
        Preset::TwoPhase => "plain 2PC",
        Preset::Calvin => "Calvin",
        Preset::Optimistic => "optimistic",
        Preset::ParallelCommit => "parallel commit",
        Preset::Hlc => "hybrid clocks",
        Preset::Oracle => "oracle",
    }
}

/// The workload `pairs` measures the order of timestamps; its latency is of no interest.
fn is_pairs(run: &Run) -> bool {
    run.settings.workload.name == "pairs"
}

/// Escapes text for HTML and SVG.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[expect(clippy::cast_precision_loss, reason = "counts stay below 2^52")]
fn float(count: impl TryInto<u64>) -> f64 {
    count.try_into().unwrap_or(u64::MAX) as f64
}

/// Formats a measurement for prose, with about two significant digits or all integer ones.
fn rounded(number: f64) -> String {
    let factor = match number.abs() {
        10.0.. => 1.0,
        1.0.. => 10.0,
        _ => 100.0,
    };
    ((number * factor).round() / factor).to_string()
}

/// Joins items as in "a, b and c".
fn enumerated(items: &[impl AsRef<str>]) -> String {
    let items: Vec<&str> = items.iter().map(AsRef::as_ref).collect();
    match items.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => items.concat(),
    }
}

/// The items without duplicates, in order of first appearance.
fn distinct<T: Ord + Clone>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut seen = std::collections::BTreeSet::new();
    items.into_iter().filter(|item| seen.insert(item.clone())).collect()
}
