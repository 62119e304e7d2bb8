//! Plots along a sweep: a measure against a swept key, and latency against throughput.

use plotters::style::RGBColor;

use super::bars;
use super::facets::{Detail, Facets, key_label, number};
use super::figure::{Figure, Grid, Point, Series, Style, Symbol, extent};
use super::scale::Scale;
use crate::experiments::{PRESET_KEYS, Preset};
use crate::reports::interval::{ci95, mean};
use crate::reports::summary::Cell;
use crate::reports::{distinct, float, protocol_label};

/// A column of the summary that is plotted.
#[derive(Clone, Copy)]
pub(super) struct Measure {
    pub column: &'static str,
    pub file: &'static str,
    pub title: &'static str,
    pub label: &'static str,
}

pub(super) const MEDIAN: Measure = Measure {
    column: "p50_ms",
    file: "median-latency",
    title: "Median latency",
    label: "median latency (ms)",
};
pub(super) const TAIL: Measure = Measure {
    column: "p99_ms",
    file: "latency-at-99",
    title: "99th percentile latency",
    label: "p99 latency (ms)",
};
pub(super) const THROUGHPUT: Measure = Measure {
    column: "per_second",
    file: "throughput",
    title: "Throughput",
    label: "transactions per second",
};
pub(super) const BYTES: Measure = Measure {
    column: "cross_region_bytes",
    file: "cross-region-bytes",
    title: "Traffic between regions",
    label: "bytes per transaction",
};
pub(super) const REVERSED: Measure = Measure {
    column: "reversed",
    file: "pairs-in-the-wrong-order",
    title: "Pairs in the wrong order",
    label: "share reversed",
};

/// Values that span this ratio get a logarithmic axis.
pub(super) const LOG_RATIO: f64 = 40.0;

/// The swept key along the x axis.
pub(super) struct Axis {
    pub at: usize,
    pub key: String,
    /// In the order of the experiment file.
    pub values: Vec<String>,
    pub is_numeric: bool,
}

impl Axis {
    /// The axis of a key, if these rows have several values for it.
    pub fn of(keys: &[String], cells: &[&Cell<'_>], at: usize) -> Option<Self> {
        let values = distinct(cells.iter().map(|cell| cell.row.values[at].clone()));
        let is_numeric = values.iter().all(|value| number(value).is_some());
        (values.len() > 1).then(|| Self { at, key: keys[at].clone(), values, is_numeric })
    }

    pub fn named(keys: &[String], cells: &[&Cell<'_>], key: &str) -> Option<Self> {
        Self::of(keys, cells, keys.iter().position(|known| known == key)?)
    }

    /// Prefers the rate, then numbers, then the key with the most values. The protocol and the
    /// topology come last, because they have series and figures of their own.
    pub fn choose(keys: &[String], cells: &[&Cell<'_>]) -> Option<Self> {
        (0..keys.len()).rev().filter_map(|at| Self::of(keys, cells, at)).max_by_key(|axis| {
            let is = |key: &str| axis.key == key;
            let splits_panels = is("name") || is("operation");
            (
                is("rate"),
                axis.is_numeric,
                !splits_panels,
                !is("topology"),
                !axis.chooses_protocol(),
                axis.values.len(),
            )
        })
    }

    pub fn chooses_protocol(&self) -> bool {
        PRESET_KEYS.contains(&self.key.as_str())
    }

    pub fn position(&self, cell: &Cell<'_>) -> f64 {
        let value = &cell.row.values[self.at];
        let index = || float(self.values.iter().position(|known| known == value).unwrap_or(0));
        number(value).filter(|_| self.is_numeric).unwrap_or_else(index)
    }

    pub fn scale(&self, cells: &[&Cell<'_>], may_be_log: bool) -> Scale {
        let key = key_label(&self.key);
        if self.key == "protocol" {
            let labels = self
                .values
                .iter()
                .filter_map(|it| Some(protocol_label(Preset::named(it)?).to_owned()));
            return Scale::named("", &distinct(labels));
        }
        if !self.is_numeric {
            return Scale::named(key, &self.values);
        }
        let label = match key {
            "ε" => "clock uncertainty ε (ms)".to_owned(),
            "rate" => "offered load (transactions per second)".to_owned(),
            "hot" if cells.iter().all(|it| it.runs[0].settings.workload.name == "anomalies") => {
                "hot (number of contended pairs of rows)".to_owned()
            }
            "hot" => "hot (number of contended rows)".to_owned(),
            "remote" => "remote (share of items from another warehouse)".to_owned(),
            "distributed" => "distributed (share of transactions in two partitions)".to_owned(),
            "theta" => "theta (skew of the Zipf distribution)".to_owned(),
            _ if self.values[0].parse::<f64>().is_err() => format!("{key} (ms)"),
            _ => key.to_owned(),
        };
        let values: Vec<f64> = self.values.iter().filter_map(|value| number(value)).collect();
        Scale::swept(&label, &values, may_be_log)
    }

    /// The rows in the order of the axis.
    pub fn sorted<'a>(&self, cells: &[&'a Cell<'a>]) -> Vec<&'a Cell<'a>> {
        let mut cells = cells.to_vec();
        cells.sort_by(|one, other| self.position(one).total_cmp(&self.position(other)));
        cells
    }

    /// A column's values along the axis.
    pub fn points<'a>(&self, cells: &[&'a Cell<'a>], column: &str) -> Vec<Point> {
        let point = |cell| Some(Point { x: self.position(cell), ..point(cell, column)? });
        self.sorted(cells).into_iter().filter_map(point).collect()
    }
}

fn point(cell: &Cell<'_>, column: &str) -> Option<Point> {
    Some(Point {
        y: cell.number(column)?,
        y_error: cell.ci95(column).unwrap_or(0.0),
        is_saturated: cell.number("saturated").is_some_and(|share| share > 0.0),
        ..Point::default()
    })
}

/// A measure against the swept key.
pub(super) fn along<'a>(
    keys: &[String],
    cells: &[&'a Cell<'a>],
    axis: &Axis,
    measure: Measure,
) -> Figure {
    let has_bars = bars::suit(cells, axis);
    let at = (!has_bars).then_some(axis.at);
    let facets = match measure.column {
        "per_second" => Facets::new(keys, cells, at, Detail::Transaction),
        "reversed" | "cross_region_bytes" => Facets::new(keys, cells, at, Detail::Configuration),
        _ => Facets::regional(keys, cells, at),
    };
    let (grid, legend) = if has_bars {
        (bars::plain(&facets, measure.label, |cell| point(cell, measure.column)), Vec::new())
    } else {
        lines(&facets, cells, axis, measure)
    };
    let is_closed_loop = cells.iter().any(|cell| cell.runs[0].settings.workload.rate.is_none());
    let caution = (is_closed_loop && measure.column == THROUGHPUT.column).then(|| {
        "Clients wait for each answer, so throughput follows from their number and the latency. \
         It is not the cluster's capacity."
            .to_owned()
    });
    Figure {
        name: measure.file.to_owned(),
        title: format!("{} by {}", measure.title, key_label(&axis.key)),
        legend,
        grids: vec![grid],
        notes: caution.into_iter().chain(facets.notes).collect(),
    }
}

/// A line for each series, and the legend. The median comes with its lower bound, where that is known.
fn lines<'a>(
    facets: &Facets<'a>,
    cells: &[&'a Cell<'a>],
    axis: &Axis,
    measure: Measure,
) -> (Grid, Vec<(Symbol, String)>) {
    let mut has_bounds = false;
    let panels = facets.panels(|panel, at, cells| {
        let style = facets.series[at].0;
        let mut points = axis.points(cells, measure.column);
        let mut bounds = axis.points(cells, "floor_ms");
        bounds.retain(|_| measure.column == MEDIAN.column);
        has_bounds |= !bounds.is_empty();
        let bound =
            |line| Series { style: Style::lower_bound(style.colour), line, points: Vec::new() };
        if axis.is_numeric {
            panel.series.push(bound(bounds.iter().map(|point| (point.x, point.y)).collect()));
            panel.series.push(Series::joined(style, points));
            return;
        }
        // Categories have no order: their points are not joined, and stand side by side.
        let offset = float(at) - float(facets.series.len() - 1) / 2.0;
        let offset = if axis.chooses_protocol() { 0.0 } else { 0.14 * offset };
        points.iter_mut().chain(&mut bounds).for_each(|point| point.x += offset);
        panel.series.extend(
            bounds.iter().map(|Point { x, y, .. }| bound(vec![(x - 0.2, *y), (x + 0.2, *y)])),
        );
        panel.series.push(Series { style, line: Vec::new(), points });
    });
    let x = axis.scale(cells, true);
    let y = match measure.column {
        "reversed" => Scale::percent(measure.label),
        // On one logarithmic axis alone, linear growth would look exponential.
        _ => Scale::fitting(
            measure.label,
            &extent(&panels).1,
            if x.is_log { 10.0 } else { LOG_RATIO },
        ),
    };
    let mut legend = facets.legend();
    if has_bounds {
        legend.push((
            Symbol::Line(Style::lower_bound(RGBColor(60, 60, 60))),
            "lower bound".to_owned(),
        ));
    }
    let columns = if axis.is_numeric || axis.values.len() <= 3 {
        facets.columns
    } else {
        facets.columns.min(2)
    };
    (Grid { heading: String::new(), x, y, columns, height: facets.height(), panels }, legend)
}

/// Latency against the throughput that the cluster achieved, with a point for each offered rate.
pub(super) fn against_throughput<'a>(
    keys: &[String],
    cells: &[&'a Cell<'a>],
    rate: &Axis,
    measure: Measure,
) -> Figure {
    let facets = Facets::regional(keys, cells, Some(rate.at));
    let panels = facets.panels(|panel, at, cells| {
        let point = |cell: &Cell<'_>| {
            let achieved: Vec<f64> =
                cell.runs.iter().map(|run| run.outcome.measured.throughput(None, None)).collect();
            let x_error = ci95(&achieved).unwrap_or(0.0);
            Some(Point { x: mean(&achieved)?, x_error, ..point(cell, measure.column)? })
        };
        let points = rate.sorted(cells).into_iter().filter_map(point).collect();
        panel.series.push(Series::joined(facets.series[at].0, points));
    });
    let (x, y) = extent(&panels);
    let grid = Grid {
        heading: String::new(),
        x: Scale::linear("achieved throughput of the whole cluster (per second)", &x),
        y: Scale::fitting(measure.label, &y, 10.0),
        columns: facets.columns,
        height: facets.height(),
        panels,
    };
    let note =
        "Each point is one offered rate. Latency counts from the scheduled start.".to_owned();
    Figure {
        name: format!("{}-by-throughput", measure.file),
        title: format!("{} against throughput", measure.title),
        legend: facets.legend(),
        grids: vec![grid],
        notes: [vec![note], facets.notes].concat(),
    }
}
