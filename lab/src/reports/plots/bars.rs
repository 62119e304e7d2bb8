//! Bar charts with a labelled bar for each series. They suit many protocols, whose lines would
//! hide each other.

use plotters::style::{BLACK, RGBColor};

use super::facets::Facets;
use super::figure::{Bar, Figure, Grid, MAX_OVERLAID, Panel, Point, Series, Style};
use super::scale::{Scale, bounds};
use super::sweep::Axis;
use crate::reports::summary::Cell;
use crate::reports::{distinct, float};

/// More values of a swept number are drawn as lines.
const MAX_VALUES: usize = 3;

/// Whether a sweep is better drawn as bars, with a panel for each value of the axis.
pub(super) fn suit(cells: &[&Cell<'_>], axis: &Axis) -> bool {
    distinct(cells.iter().map(|cell| cell.protocol())).len() > MAX_OVERLAID
        && (!axis.is_numeric || axis.values.len() <= MAX_VALUES)
}

/// Bars in the colours of their series. A value is the `y` of a point.
pub(super) fn plain(
    facets: &Facets<'_>,
    label: &str,
    value: impl Fn(&Cell<'_>) -> Option<Point>,
) -> Grid {
    let panels = facets.panels(|panel, at, cells| {
        let Some(Point { y: x, y_error: x_error, is_saturated, .. }) = value(cells[0]) else {
            return;
        };
        panel.bars.push(Bar { y: float(at), parts: vec![(facets.series[at].0.colour, x)] });
        // Below the bar's label.
        let end = Point { x, y: float(at) + 0.3, x_error, y_error: 0.0, is_saturated };
        panel.series.push(Series::joined(Style::lower_bound(BLACK), vec![end]));
    });
    grid(facets, label, panels)
}

/// Bars of several parts.
pub(super) fn stacked(
    facets: &Facets<'_>,
    label: &str,
    mut parts: impl FnMut(&Cell<'_>) -> Option<Vec<(RGBColor, f64)>>,
) -> Grid {
    let panels = facets.panels(|panel, at, cells| {
        panel.bars.extend(parts(cells[0]).map(|parts| Bar { y: float(at), parts }));
    });
    grid(facets, label, panels)
}

fn grid(facets: &Facets<'_>, label: &str, panels: Vec<Panel>) -> Grid {
    let labels: Vec<String> = facets.series.iter().map(|(_, label)| label.clone()).collect();
    let bars = panels.iter().flat_map(|panel| &panel.bars);
    let totals: Vec<f64> = bars.map(|bar| bar.parts.iter().map(|(_, part)| part).sum()).collect();
    // Each bar is followed by its total.
    let room = 1.0 + 0.05 * float(facets.columns);
    let pitch = if labels.len() > MAX_OVERLAID { 19 } else { 26 };
    Grid {
        heading: String::new(),
        x: Scale::linear(label, &[bounds(&totals).1 * room]),
        y: Scale::named("", &labels).reversed(),
        columns: facets.columns,
        height: pitch * i32::try_from(labels.len()).unwrap_or(1) + 6,
        panels,
    }
}

/// A figure without a legend.
pub(super) fn figure(name: &str, title: &str, grids: Vec<Grid>, notes: Vec<String>) -> Figure {
    Figure { name: name.to_owned(), title: title.to_owned(), legend: Vec::new(), grids, notes }
}
