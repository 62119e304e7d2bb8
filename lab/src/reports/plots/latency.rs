//! The latency of single configurations: its distribution, and its breakdown by phase.

use plotters::style::RGBColor;

use super::bars;
use super::facets::{Facets, MAX_PANELS, key_label};
use super::figure::{Figure, Grid, Point, Series, Symbol, extent};
use super::scale::Scale;
use super::sweep::{Axis, LOG_RATIO};
use crate::benchmarks::Latencies;
use crate::reports::summary::Cell;
use crate::reports::{distinct, enumerated, float};

/// The parts of a commit, which do not overlap, with their columns. Lock waits and Calvin's
/// reconnaissance belong to the remainder: both overlap with the statements of a transaction.
const PHASES: [(&str, &[&str], RGBColor); 7] = [
    ("gateway and network", &["gateway_ms", "notify_ms"], RGBColor(136, 204, 238)),
    ("prepare", &["prepare_ms"], RGBColor(153, 153, 51)),
    ("epoch wait", &["epoch_wait_ms"], RGBColor(221, 204, 119)),
    ("replication", &["replicate_ms"], RGBColor(51, 34, 136)),
    ("rest of commit wait", &["commit_wait_ms"], RGBColor(204, 102, 119)),
    ("schedule wait", &["schedule_wait_ms"], RGBColor(170, 68, 153)),
    ("execution and remote reads", &["remote_reads_ms", "execute_ms"], RGBColor(102, 17, 0)),
];

const REMAINDER: (&str, RGBColor) =
    ("remainder: statements, lock waits, retries, queueing", RGBColor(190, 190, 190));

/// The configurations to show: all if they are few, else those at the ends of the axis, else those
/// in its middle.
pub(super) fn selection<'a>(
    keys: &[String],
    cells: &[&'a Cell<'a>],
    axis: Option<&Axis>,
) -> Facets<'a> {
    let all = Facets::regional(keys, cells, None);
    let Some(axis) = axis.filter(|axis| !axis.chooses_protocol()) else { return all };
    if all.wanted <= 6 {
        return all;
    }
    let only = |values: &[&String]| {
        let mut cells = cells.to_vec();
        cells.retain(|cell| values.contains(&&cell.row.values[axis.at]));
        let mut facets = Facets::regional(keys, &cells, None);
        if values.len() < axis.values.len() {
            let (key, values) = (key_label(&axis.key), enumerated(values));
            facets.notes.push(format!("Only runs with {key} = {values} are shown."));
        }
        facets
    };
    let (first, last) = (&axis.values[0], &axis.values[axis.values.len() - 1]);
    Some(only(&[first, last]))
        .filter(|ends| ends.wanted <= MAX_PANELS)
        .unwrap_or_else(|| only(&[&axis.values[axis.values.len() / 2]]))
}

/// The corners of the cumulative distribution, without steps that are too small to see.
fn steps(latencies: &Latencies) -> Vec<(f64, f64)> {
    let (total, mut below) = (latencies.count(), 0);
    let mut corners: Vec<(f64, f64)> = Vec::new();
    for (micros, times) in &latencies.0 {
        let (x, before) = (float(*micros) / 1e3, float(below) / float(total));
        below += times;
        let after = float(below) / float(total);
        let is_visible =
            |(last_x, last_y): &(f64, f64)| x > last_x * 1.01 || after > last_y + 0.005;
        if below == total || corners.last().is_none_or(is_visible) {
            corners.extend([(x, before), (x, after)]);
        }
    }
    corners
}

pub(super) fn distribution(facets: &Facets<'_>) -> Figure {
    let panels = facets.panels(|panel, at, cells| {
        let line = steps(&cells[0].scope.latencies(cells[0].runs));
        // Each series has its marker at another height, because lines often coincide.
        let y = float(at + 1) / float(facets.series.len() + 1);
        let marked = line.iter().find(|(_, share)| *share >= y);
        let points =
            marked.map(|(x, _)| Point { x: *x, y, ..Point::default() }).into_iter().collect();
        panel.series.push(Series { style: facets.series[at].0, line, points });
    });
    let grid = Grid {
        heading: String::new(),
        x: Scale::fitting("latency (ms)", &extent(&panels).0, LOG_RATIO / 2.0),
        y: Scale::percent("share of transactions"),
        columns: facets.columns,
        height: facets.height(),
        panels,
    };
    Figure {
        name: "latency-cdf".to_owned(),
        title: "Cumulative distribution of latency".to_owned(),
        legend: facets.legend(),
        grids: vec![grid],
        notes: facets.notes.clone(),
    }
}

/// The mean time in each of [`PHASES`], and the remainder up to the mean latency. The remainder is
/// negative if the phases exceed the mean.
fn breakdown(cell: &Cell<'_>) -> Option<Vec<f64>> {
    let done = || cell.runs.iter().flat_map(|run| cell.scope.done(&run.outcome.measured));
    let commits: u64 = done().map(|done| done.commits).sum();
    let count: u64 = done().map(|done| done.latencies.count()).sum();
    // A transaction without a commit, such as a rollback, spends no time in these phases.
    let share = (float(commits) / float(count.max(1))).min(1.0);
    let phase =
        |columns: &[&str]| share * columns.iter().filter_map(|name| cell.number(name)).sum::<f64>();
    let mut parts: Vec<f64> = PHASES.iter().map(|(_, columns, _)| phase(columns)).collect();
    parts.push(cell.number("mean_ms")? - parts.iter().sum::<f64>());
    Some(parts)
}

/// `None` if the server reported on no commit.
pub(super) fn phases(facets: &Facets<'_>) -> Option<Figure> {
    let names = || PHASES.iter().map(|(name, _, colour)| (*name, *colour)).chain([REMAINDER]);
    let (mut used, mut notes) = (Vec::new(), facets.notes.clone());
    let grid = bars::stacked(facets, "mean latency (ms)", |cell| {
        let mut parts = breakdown(cell)?;
        let (mean, excess) = (parts.iter().sum::<f64>(), -parts[PHASES.len()]);
        if excess > 0.0 {
            parts.iter_mut().for_each(|part| *part = part.max(0.0) * mean / (mean + excess));
        }
        if excess > 0.02 * mean {
            notes.push(
                "Where the reported phases exceed the mean latency, they are scaled down to it."
                    .to_owned(),
            );
        }
        used.extend((0..parts.len()).filter(|phase| parts[*phase] > 0.0));
        Some(names().map(|(_, colour)| colour).zip(parts).collect())
    });
    if used.iter().all(|phase| *phase == PHASES.len()) {
        return None;
    }
    let legend = names().enumerate().filter(|(phase, _)| used.contains(phase));
    Some(Figure {
        name: "phases".to_owned(),
        title: "Mean latency by phase".to_owned(),
        legend: legend.map(|(_, (name, colour))| (Symbol::Fill(colour), name.to_owned())).collect(),
        grids: vec![grid],
        notes: distinct(notes),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::{Done, Phases};
    use crate::reports::fixtures::{done, results};
    use crate::reports::summary::cells;

    #[test]
    fn the_distribution_steps_at_each_latency() {
        let latencies = done(0, 0, &[1.0, 1.0, 1.0, 8.0]).latencies;
        assert_eq!(steps(&latencies), [(1.0, 0.0), (1.0, 0.75), (8.0, 0.75), (8.0, 1.0)]);
        let many = Latencies((10_000..20_000).map(|micros| (micros, 1)).collect());
        assert!(steps(&many).len() < 500 && steps(&many).last() == Some(&(19.999, 1.0)));
    }

    #[test]
    fn phases_add_up_to_the_mean_latency() {
        let phases = Phases {
            gateway_ms: 1.0,
            notify_ms: 1.0,
            replicate_ms: 8.0,
            lock_wait_ms: 3.0,
            ..Phases::default()
        };
        // One commit of 14 ms, and one rollback of 2 ms.
        let results = results("", |_| {
            vec![Done { phases: Some(phases), commits: 1, ..done(0, 0, &[14.0, 2.0]) }]
        });
        assert_eq!(
            breakdown(&cells(&results)[0]),
            Some(vec![1.0, 0.0, 0.0, 4.0, 0.0, 0.0, 0.0, 3.0])
        );
    }
}
