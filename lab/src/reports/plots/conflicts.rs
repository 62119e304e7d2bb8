//! Plots of anomalies, and of retries by cause, along a sweep.

use super::bars;
use super::facets::{Detail, Facets, MAX_PANELS, key_label};
use super::figure::{Figure, Grid, OTHER_STYLES, Panel, Point, Series, Style, Symbol, extent};
use super::scale::Scale;
use super::sweep::Axis;
use crate::benchmarks::RetryCause;
use crate::reports::summary::Cell;

/// A column's count for each successful transaction.
fn rate(cell: &Cell<'_>, column: &str) -> Option<Point> {
    let count = cell.number("count").filter(|it| *it > 0.0)?;
    let (y, y_error) = (cell.number(column)? / count, cell.ci95(column).unwrap_or(0.0) / count);
    Some(Point { y, y_error, ..Point::default() })
}

fn per_transaction<'a>(cells: &[&'a Cell<'a>], axis: &Axis, column: &str, style: Style) -> Series {
    let point = |cell: &Cell<'_>| Some(Point { x: axis.position(cell), ..rate(cell, column)? });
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
    let kinds = [("lost_updates", "Lost updates"), ("write_skews", "Write skew")];
    let title = format!("Anomalies by {}", key_label(&axis.key));
    if bars::suit(&cells, axis) {
        let facets = Facets::new(keys, &cells, None, Detail::Transaction);
        let grids = kinds.map(|(column, heading)| Grid {
            heading: heading.to_owned(),
            ..bars::plain(&facets, "share of transactions", |cell| rate(cell, column))
        });
        return Some(bars::figure("anomalies", &title, grids.into(), facets.notes));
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
        title,
        legend: facets.legend(),
        grids: kinds.map(grid).into(),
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
    let title = format!("Causes of retries by {}", key_label(&axis.key));
    let label = "retries per transaction";
    let legend = |symbol: fn(Style) -> Symbol| {
        causes
            .iter()
            .map(|(cause, style)| (symbol(*style), cause.name().replace('_', " ")))
            .collect()
    };
    if bars::suit(cells, axis) {
        let facets = Facets::new(keys, cells, None, Detail::Transaction);
        let grid = bars::stacked(&facets, label, |cell| {
            causes
                .iter()
                .map(|(cause, style)| Some((style.colour, rate(cell, &column(*cause))?.y)))
                .collect()
        });
        let figure = bars::figure("retries", &title, vec![grid], facets.notes);
        return Some(Figure { legend: legend(|style| Symbol::Fill(style.colour)), ..figure });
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
        y: Scale::linear(label, &extent(&panels).1),
        columns: if facets.series.len() > 1 { facets.series.len().min(3) } else { facets.columns },
        height: 150,
        panels,
    };
    Some(Figure {
        name: "retries".to_owned(),
        title,
        legend: legend(Symbol::Line),
        grids: vec![grid],
        notes: facets.notes,
    })
}
