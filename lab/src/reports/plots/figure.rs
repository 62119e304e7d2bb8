//! What a figure shows, apart from how it is drawn.

use plotters::style::RGBColor;

use super::scale::Scale;
use crate::experiments::Preset;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Marker {
    Disc,
    /// Hollow and larger than a disc, so that both are visible in one place.
    Square,
    Triangle,
    Diamond,
    Ring,
    Wedge,
    Plus,
}

/// Series differ in marker and dashes too, so that they can be told apart without colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Style {
    pub colour: RGBColor,
    pub marker: Option<Marker>,
    /// The lengths of a dash and a gap.
    pub dashes: Option<(u32, u32)>,
    pub width: u32,
}

const fn style(colour: RGBColor, marker: Marker, dashes: Option<(u32, u32)>) -> Style {
    Style { colour, marker: Some(marker), dashes, width: 2 }
}

/// For series that are not protocols.
pub(super) const OTHER_STYLES: [Style; 7] = [
    style(RGBColor(34, 34, 34), Marker::Disc, None),
    style(RGBColor(170, 68, 153), Marker::Square, Some((7, 5))),
    style(RGBColor(153, 153, 51), Marker::Triangle, None),
    style(RGBColor(68, 170, 153), Marker::Diamond, Some((3, 4))),
    style(RGBColor(140, 140, 140), Marker::Ring, None),
    style(RGBColor(102, 85, 204), Marker::Wedge, Some((11, 4))),
    style(RGBColor(17, 119, 51), Marker::Plus, Some((5, 3))),
];

impl Style {
    /// The colours are from Okabe and Ito's palette for colour-blind readers.
    pub fn of(protocol: Preset) -> Self {
        match protocol {
            Preset::CommitWait => style(RGBColor(0, 114, 178), Marker::Disc, None),
            Preset::TwoPhase => style(RGBColor(230, 140, 0), Marker::Square, Some((7, 6))),
            Preset::Calvin => style(RGBColor(0, 158, 115), Marker::Triangle, Some((13, 5))),
            Preset::Optimistic => style(RGBColor(204, 121, 167), Marker::Diamond, Some((3, 8))),
            Preset::ParallelCommit => style(RGBColor(86, 180, 233), Marker::Ring, Some((17, 7))),
            Preset::Hlc => style(RGBColor(213, 94, 0), Marker::Wedge, Some((9, 9))),
            Preset::Oracle => style(RGBColor(0, 0, 0), Marker::Plus, Some((2, 5))),
        }
    }

    pub fn lower_bound(colour: RGBColor) -> Self {
        Self { colour, marker: None, dashes: Some((2, 3)), width: 1 }
    }
}

/// A marked point. Errors are half-widths, and zero if unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Point {
    pub x: f64,
    pub y: f64,
    pub x_error: f64,
    pub y_error: f64,
    pub is_saturated: bool,
}

pub(super) struct Series {
    pub style: Style,
    pub line: Vec<(f64, f64)>,
    pub points: Vec<Point>,
}

impl Series {
    /// Points with a line through them.
    pub fn joined(style: Style, points: Vec<Point>) -> Self {
        Self { style, line: points.iter().map(|point| (point.x, point.y)).collect(), points }
    }
}

/// A horizontal stacked bar.
pub(super) struct Bar {
    pub y: f64,
    pub parts: Vec<(RGBColor, f64)>,
}

#[derive(Default)]
pub(super) struct Panel {
    pub title: String,
    pub series: Vec<Series>,
    pub bars: Vec<Bar>,
    /// A labelled vertical line.
    pub rule: Option<(f64, String)>,
    /// Shaded ranges of x.
    pub bands: Vec<(f64, f64)>,
}

/// The markers of this many series are visible in one place.
pub(super) const MAX_OVERLAID: usize = 3;

impl Panel {
    /// Whether markers that coincide must be drawn side by side.
    pub fn is_crowded(&self) -> bool {
        let mut markers: Vec<_> = self.series.iter().filter_map(|it| it.style.marker).collect();
        markers.dedup();
        markers.len() > MAX_OVERLAID
    }
}

/// The colour of [`Panel::bands`].
pub(super) const BAND: RGBColor = RGBColor(250, 226, 226);

/// Panels with shared axes.
pub(super) struct Grid {
    pub heading: String,
    pub x: Scale,
    pub y: Scale,
    pub columns: usize,
    /// The height of a panel's plotting area, in pixels.
    pub height: i32,
    pub panels: Vec<Panel>,
}

/// A symbol in the legend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Symbol {
    Line(Style),
    Fill(RGBColor),
    Saturated,
}

#[derive(Default)]
pub(super) struct Figure {
    /// The name of its file, without the extension.
    pub name: String,
    pub title: String,
    pub legend: Vec<(Symbol, String)>,
    pub grids: Vec<Grid>,
    /// Sentences below the panels.
    pub notes: Vec<String>,
}

pub(super) fn points(panels: &[Panel]) -> impl Iterator<Item = &Point> {
    panels.iter().flat_map(|panel| &panel.series).flat_map(|series| &series.points)
}

/// The coordinates that the axes must include. An error bar counts up to the size of its value, so
/// that one wide interval does not flatten all panels.
pub(super) fn extent(panels: &[Panel]) -> (Vec<f64>, Vec<f64>) {
    let lines = panels.iter().flat_map(|panel| &panel.series).flat_map(|series| &series.line);
    let ends = points(panels).flat_map(|point| {
        let Point { x, y, x_error, y_error, .. } = *point;
        [(x, y), (x + x_error.min(x), y + y_error.min(y))]
    });
    lines.copied().chain(ends).unzip()
}

impl Figure {
    /// Adds the legend entries and notes that the marks in the panels call for.
    pub fn explained(mut self) -> Self {
        let all = || self.grids.iter().flat_map(|grid| points(&grid.panels));
        let has_errors = all().any(|point| point.x_error > 0.0 || point.y_error > 0.0);
        if all().any(|point| point.is_saturated) {
            self.legend.push((Symbol::Saturated, "below the offered rate".to_owned()));
        }
        if self.grids.iter().flat_map(|grid| &grid.panels).any(Panel::is_crowded) {
            self.notes.push("Markers that coincide are drawn side by side.".to_owned());
        }
        if has_errors {
            self.notes
                .push("Error bars are 95% confidence intervals over the repetitions.".to_owned());
        }
        self
    }
}
