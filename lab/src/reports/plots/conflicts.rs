//! Plots of anomalies, and of retries by cause, along a sweep.

use super::facets::{Detail, Facets, MAX_PANELS, key_label};
use super::figure::{Figure, Grid, OTHER_STYLES, Panel, Point, Series, Style, Symbol, extent};
use super::scale::Scale;
use super::sweep::Axis;
use crate::benchmarks::RetryCause;
use crate::reports::interval::{ci95, mean};
use crate::reports::summary::Cell;

/// A column's count for each successful transaction.
fn per_transaction<'a>(cells: &[&'a Cell<'a>], axis: &Axis, column: &str, style: Style) -> Series {
    let point = |cell: &Cell<'_>| {
        let (samples, count) = (cell.samples(column), cell.number("count").filter(|it| *it > 0.0)?);
        let (y, y_error) = (mean(&samples)? / count, ci95(&samples).unwrap_or(0.0) / count);
        Some(Point { x: axis.position(cell), y, y_error, ..Point::default() })
    };
    let points = axis.sorted(cells).into_iter().filter_map(point).collect();
    if axis.is_numeric {
        Series::joined(style, points)
    } else {
        Series { style, line: Vec::new(), points }
    }
}

/// The share of transactions with each anomaly, if the workload counts them.
pub(super) fn anomalies<'a>(
    keys: &[String],
    cells: &[&'a Cell<'a>],
    axis: &Axis,
) -> Option<Figure> {
    let mut cells = cells.to_vec();
    cells.retain(|cell| !cell.samples("lost_updates").is_empty());
    if cells.is_empty() {
        return None;
    }
    let facets = Facets::new(keys, &cells, Some(axis.at), Detail::Transaction);
    let grid = |(column, heading): (&str, &str)| Grid {
        heading: heading.to_owned(),
        x: axis.scale(&cells, true),
        y: Scale::percent("transactions"),
        columns: facets.columns,
        height: 170,
        panels: facets.panels(|panel, at, cells| {
            panel.series.push(per_transaction(cells, axis, column, facets.series[at].0));
        }),
    };
    Some(Figure {
        name: "anomalies".to_owned(),
        title: format!("Anomalies by {}", key_label(&axis.key)),
        legend: facets.legend(),
        grids: [("lost_updates", "Lost updates"), ("write_skews", "Write skew")].map(grid).into(),
        notes: facets.notes,
    })
}

/// A series for each cause that has occurred. What is a series in other figures is a panel here.
pub(super) fn retries<'a>(keys: &[String], cells: &[&'a Cell<'a>], axis: &Axis) -> Option<Figure> {
    let column = |cause: RetryCause| format!("retries_{}", cause.name());
    let mut causes: Vec<_> = RetryCause::ALL.into_iter().zip(OTHER_STYLES).collect();
    causes.retain(|(cause, _)| {
        cells.iter().flat_map(|it| it.samples(&column(*cause))).any(|it| it > 0.0)
    });
    if causes.is_empty() {
        return None;
    }
    let mut facets = Facets::new(keys, cells, Some(axis.at), Detail::Transaction);
    let mut panels = Vec::new();
    for facet in &facets.shown {
        for (at, cells) in &facet.series {
            let series = causes
                .iter()
                .map(|(cause, style)| per_transaction(cells, axis, &column(*cause), *style));
            let title = format!("{}, {}", facet.title, facets.series[*at].1);
            panels.push(Panel { title, series: series.collect(), ..Panel::default() });
        }
    }
    if panels.len() > MAX_PANELS {
        panels.truncate(MAX_PANELS);
        facets.notes.push("Further panels are left out; summary.csv has all retries.".to_owned());
    }
    let grid = Grid {
        heading: String::new(),
        x: axis.scale(cells, true),
        y: Scale::linear("retries per transaction", &extent(&panels).1),
        columns: if facets.series.len() > 1 { facets.series.len().min(3) } else { facets.columns },
        height: 150,
        panels,
    };
    let legend =
        causes.iter().map(|(cause, style)| (Symbol::Line(*style), cause.name().replace('_', " ")));
    Some(Figure {
        name: "retries".to_owned(),
        title: format!("Causes of retries by {}", key_label(&axis.key)),
        legend: legend.collect(),
        grids: vec![grid],
        notes: facets.notes,
    })
}
