//! Throughput and latency over time, and stalls, for experiments with faults.

use super::bars;
use super::facets::{Detail, Facets};
use super::figure::{BAND, Figure, Grid, Point, Series, Symbol, extent};
use super::scale::Scale;
use super::sweep::{LOG_RATIO, MEDIAN, THROUGHPUT};
use crate::benchmarks::Second;
use crate::experiments::{Fault, FaultKind};
use crate::reports::interval::{ci95, mean};
use crate::reports::summary::Cell;
use crate::reports::{distinct, enumerated, float, millis};

/// The number of markers on a line.
const MARKERS: usize = 10;

/// No figures if there are no faults.
pub(super) fn figures<'a>(keys: &[String], cells: &[&'a Cell<'a>]) -> Vec<Figure> {
    let faults = cells.iter().flat_map(|cell| &cell.runs[0].settings.faults);
    let faults = distinct(faults.map(described));
    if faults.is_empty() {
        return Vec::new();
    }
    let mut facets = Facets::new(keys, cells, None, Detail::Configuration);
    if cells.iter().any(|cell| cell.scope.kind != cells[0].scope.kind) {
        facets.notes.push("All transaction types are counted together.".to_owned());
    }
    if cells.iter().any(|cell| cell.runs.len() > 1) {
        facets.notes.push("Only the first repetition is shown.".to_owned());
    }
    let figure = |name: &str, title: &str, label: &str, of: fn(&Second) -> Option<f64>| {
        let mut legend = facets.legend();
        legend.push((Symbol::Fill(BAND), enumerated(&faults)));
        let grids = vec![grid(&facets, label, of)];
        Figure {
            name: name.to_owned(),
            title: title.to_owned(),
            legend,
            grids,
            notes: facets.notes.clone(),
        }
    };
    let mut figures = vec![
        figure("over-time", "Transactions in each second", THROUGHPUT.label, |second| {
            Some(float(second.count))
        }),
        figure("latency-over-time", "Median latency in each second", MEDIAN.label, |second| {
            (second.count > 0).then(|| millis(second.median))
        }),
    ];
    figures.extend(stalls(keys, cells, &enumerated(&faults)));
    figures
}

/// The longest stall of each region, which is over all transaction types.
fn stalls<'a>(keys: &[String], cells: &[&'a Cell<'a>], faults: &str) -> Option<Figure> {
    let longest = |cell: &Cell<'_>| {
        let all = cell.details.iter().flat_map(|it| &it.downtime);
        let own = all.filter(|it| Some(it.region) == cell.scope.region);
        let seconds: Vec<_> = own.map(|it| it.longest_stall.as_secs_f64()).collect();
        Some(Point {
            y: mean(&seconds)?,
            y_error: ci95(&seconds).unwrap_or(0.0),
            ..Point::default()
        })
    };
    cells.iter().find_map(|cell| longest(cell))?;
    let facets = Facets::new(keys, cells, None, Detail::RegionOnly);
    let grid = bars::plain(&facets, "longest time without a success (s)", longest);
    Some(bars::figure("stalls", &format!("Stalls with {faults}"), vec![grid], facets.notes))
}

fn described(fault: &Fault) -> String {
    let what = match fault.what {
        FaultKind::Crash => "crashed",
        FaultKind::Stop => "stopped",
        FaultKind::Pause => "paused",
        FaultKind::Partition => "partitioned",
        FaultKind::NoMasters => "without time masters",
    };
    format!("{} {what}", fault.region)
}

fn grid(facets: &Facets<'_>, label: &str, of: fn(&Second) -> Option<f64>) -> Grid {
    let panels = facets.panels(|panel, at, cells| {
        let run = &cells[0].runs[0];
        let band =
            |fault: &Fault| (fault.at.0.as_secs_f64(), (fault.at.0 + fault.lasts.0).as_secs_f64());
        panel.bands = run.settings.faults.iter().map(band).collect();
        // The list ends with the last answer, but an outage may last until the end of the run.
        let mut seconds = run.outcome.measured.seconds.clone();
        let whole = (run.settings.warm_up.0 + run.settings.duration.0).as_secs();
        seconds.resize(usize::try_from(whole).unwrap_or(0).max(1), Second::default());
        let values: Vec<_> = seconds
            .iter()
            .enumerate()
            .map(|(x, second)| Some((float(x) + 0.5, of(second)?)))
            .collect();
        // A second without a value interrupts the line.
        for stretch in values.split(Option::is_none) {
            let line: Vec<(f64, f64)> = stretch.iter().flatten().copied().collect();
            let marked = line.iter().step_by(values.len().div_ceil(MARKERS));
            let points = marked.map(|(x, y)| Point { x: *x, y: *y, ..Point::default() }).collect();
            panel.series.push(Series { style: facets.series[at].0, line, points });
        }
    });
    let (x, y) = extent(&panels);
    Grid {
        heading: String::new(),
        x: Scale::linear("seconds since the start of the warm-up", &x),
        y: Scale::fitting(label, &y, LOG_RATIO),
        columns: facets.columns.min(2),
        height: facets.height(),
        panels,
    }
}
