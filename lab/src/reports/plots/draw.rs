//! Draws a figure as SVG: title, legend, grids of panels, and notes, from top to bottom.

use std::error::Error;

use plotters::coord::Shift;
use plotters::element::DashedPathElement;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::figure::{BAND, Figure, Grid, Marker, Panel, Point, Series, Style, Symbol};
use super::scale::Scale;
use super::text::{LABEL, TICK, TITLE, shortened, width, wrapped};
use crate::reports::rounded;

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Drawn<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;
type Pixel = (i32, i32);

const WIDTH: i32 = 900;
const MARGIN: i32 = 14;
const LINE: i32 = 17;
/// The space between two panels.
const GAP: i32 = 18;
/// The space for the labels of the x axis' ticks.
const TICKS: i32 = 24;
/// The widest label of a tick on the y axis.
const MAX_TICK_WIDTH: i32 = 170;
/// Half the distance between markers that stand side by side.
const NUDGE: i32 = 5;

const INK: RGBColor = RGBColor(26, 26, 26);
const GREY: RGBColor = RGBColor(90, 90, 90);

pub(super) fn svg(figure: &Figure) -> Drawn<String> {
    // The height follows from the content, so a first pass measures it.
    let height = draw(figure, &mut String::new(), 10_000)?;
    let mut svg = String::new();
    draw(figure, &mut svg, height)?;
    Ok(svg)
}

fn font(size: i32, colour: RGBColor, weight: FontStyle) -> TextStyle<'static> {
    // The SVG backend divides sizes by 1.24.
    let family = FontFamily::Name("Helvetica, Arial, sans-serif");
    FontDesc::new(family, f64::from(size) * 1.24, weight).color(&colour)
}

fn text(area: &Area<'_>, text: &str, at: Pixel, font: &TextStyle<'_>, align: HPos) -> Drawn {
    Ok(area.draw_text(text, &font.pos(Pos::new(align, VPos::Center)), at)?)
}

/// Draws wrapped text below `top`, and returns where it ends.
fn paragraph(
    area: &Area<'_>,
    content: &str,
    mut top: i32,
    size: i32,
    font: &TextStyle<'_>,
) -> Drawn<i32> {
    for line in wrapped(content.split(' '), size, WIDTH - 3 * MARGIN) {
        text(area, &line, (MARGIN, top + size / 2 + 2), font, HPos::Left)?;
        top += size + 5;
    }
    Ok(top)
}

/// Returns the height that the figure takes.
fn draw(figure: &Figure, svg: &mut String, height: i32) -> Drawn<i32> {
    let size = (WIDTH.unsigned_abs(), height.unsigned_abs());
    let area = SVGBackend::with_string(svg, size).into_drawing_area();
    area.fill(&WHITE)?;
    let mut top =
        paragraph(&area, &figure.title, MARGIN, TITLE, &font(TITLE, INK, FontStyle::Bold))?;
    if !figure.legend.is_empty() {
        top = legend(&area, &figure.legend, top + 4)?;
    }
    for panels in &figure.grids {
        top = grid(&area, panels, top + 8)?;
    }
    let small = font(TICK, GREY, FontStyle::Normal);
    top = paragraph(&area, &figure.notes.join(" "), top + 6, TICK, &small)?;
    area.present()?;
    Ok(top + MARGIN / 2)
}

fn legend(area: &Area<'_>, entries: &[(Symbol, String)], top: i32) -> Drawn<i32> {
    let (mut x, mut y) = (MARGIN, top + 10);
    for (symbol, label) in entries {
        let label = shortened(label, LABEL, WIDTH / 2);
        let indent = if matches!(symbol, Symbol::Line(_)) { 40 } else { 22 };
        let length = indent + width(&label, LABEL);
        if x + length > WIDTH - MARGIN {
            (x, y) = (MARGIN, y + 20);
        }
        match symbol {
            Symbol::Line(style) => {
                line(area, vec![(x, y), (x + 33, y)], *style)?;
                marker(area, (x + 16, y), *style)?;
            }
            Symbol::Fill(colour) => {
                area.draw(&Rectangle::new([(x, y - 7), (x + 16, y + 6)], colour.filled()))?;
            }
            Symbol::Saturated => saturated(area, (x + 8, y))?,
        }
        text(area, &label, (x + indent, y), &font(LABEL, INK, FontStyle::Normal), HPos::Left)?;
        x += length + 16;
    }
    Ok(y + 10)
}

fn grid(area: &Area<'_>, grid: &Grid, top: i32) -> Drawn<i32> {
    let (plain, bold) =
        (font(LABEL, INK, FontStyle::Normal), font(LABEL + 1, INK, FontStyle::Bold));
    let start = paragraph(area, &grid.heading, top, LABEL + 1, &bold)?;
    let mut y = grid.y.clone();
    y.ticks.iter_mut().for_each(|(_, label)| *label = shortened(label, TICK, MAX_TICK_WIDTH));
    let labels = y.ticks.iter().map(|(_, label)| width(label, TICK)).fold(32, i32::max) + 10;
    let left = MARGIN + labels + if y.label.is_empty() { 0 } else { LINE };
    let columns = i32::try_from(grid.columns)?;
    let length = (WIDTH - MARGIN - left - GAP * (columns - 1)) / columns;
    let x = grid.x.spaced(length);
    let mut top = start;
    for row in grid.panels.chunks(grid.columns) {
        let title = |panel: &Panel| wrapped(panel.title.split_inclusive(", "), LABEL, length);
        let titles: Vec<Vec<String>> = row.iter().map(title).collect();
        top += LINE * i32::try_from(titles.iter().map(Vec::len).max().unwrap_or(0))? + 6;
        for ((content, title), column) in row.iter().zip(&titles).zip(0..) {
            let left = left + column * (length + GAP);
            for (line, above) in title.iter().rev().zip(0..) {
                text(
                    area,
                    line,
                    (left + length / 2, top - 11 - above * LINE),
                    &plain,
                    HPos::Center,
                )?;
            }
            let labels = if column == 0 { labels } else { 0 };
            let frame =
                area.clone().shrink((left - labels, top), (length + labels, grid.height + TICKS));
            panel(area, &frame, content, (&x, &y), labels)?;
        }
        top += grid.height + TICKS + 4;
    }
    let upright = plain.transform(FontTransform::Rotate270);
    text(area, &y.label, (MARGIN + 5, i32::midpoint(start, top)), &upright, HPos::Center)?;
    text(area, &x.label, (i32::midpoint(left, WIDTH - MARGIN), top + 4), &plain, HPos::Center)?;
    Ok(top + LINE)
}

/// Draws the axes into `frame`, with `labels` pixels for those of y, and the marks onto `area`.
fn panel(
    area: &Area<'_>,
    frame: &Area<'_>,
    panel: &Panel,
    (x, y): (&Scale, &Scale),
    labels: i32,
) -> Drawn {
    let mut chart = ChartBuilder::on(frame)
        .x_label_area_size(TICKS)
        .y_label_area_size(labels)
        .build_cartesian_2d(x.clone(), y.clone())?;
    let band =
        |(from, to): &(f64, f64)| Rectangle::new([(*from, y.to), (*to, y.from)], BAND.filled());
    chart.draw_series(panel.bands.iter().map(band))?;
    chart
        .configure_mesh()
        .bold_line_style(BLACK.mix(0.09))
        .axis_style(GREY)
        .set_all_tick_mark_size(4)
        .label_style(font(TICK, GREY, FontStyle::Normal))
        .draw()?;
    let at = |x: f64, y: f64| chart.backend_coord(&(x, y));
    let small = font(TICK, INK, FontStyle::Normal);
    for bar in &panel.bars {
        let mut sum = 0.0;
        for (colour, part) in bar.parts.iter().filter(|(_, part)| *part > 0.0) {
            let corners = [at(sum, bar.y - 0.36), at(sum + part, bar.y + 0.36)];
            area.draw(&Rectangle::new(corners, colour.filled()))?;
            sum += part;
        }
        let (right, middle) = at(sum, bar.y);
        text(area, &rounded(sum), (right + 4, middle), &small, HPos::Left)?;
    }
    if let Some((position, label)) = &panel.rule {
        let (top, bottom) = (at(*position, y.to), at(*position, y.from));
        line(area, vec![top, bottom], Style { dashes: Some((4, 3)), ..Style::lower_bound(INK) })?;
        let fits = top.0 + 5 + width(label, TICK) <= at(x.to, y.to).0 + GAP / 2;
        let (offset, align) = if fits { (5, HPos::Left) } else { (-5, HPos::Right) };
        text(area, label, (top.0 + offset, top.1 + 8), &small, align)?;
    }
    for series in &panel.series {
        let mut path: Vec<Pixel> = series.line.iter().map(|(x, y)| at(*x, *y)).collect();
        path.dedup();
        line(area, path, series.style)?;
    }
    marks(area, panel, at)
}

/// Draws the points of a panel; `at` gives their pixels.
fn marks(area: &Area<'_>, panel: &Panel, at: impl Fn(f64, f64) -> Pixel) -> Drawn {
    let is_crowded = panel.is_crowded();
    // The first series has the solid line and the smallest marker, so that coinciding series stay
    // visible with its line at the bottom and its markers on top.
    for (index, series) in panel.series.iter().enumerate().rev() {
        for Point { x, y, x_error, y_error, is_saturated } in series.points.iter().copied() {
            let colour = series.style.colour;
            error_bar(area, [at(x, y - y_error), at(x, y + y_error)], (3, 0), colour)?;
            error_bar(area, [at(x - x_error, y), at(x + x_error, y)], (0, 3), colour)?;
            let (left, top) = at(x, y);
            let coinciding = |others: &[Series]| {
                let pixels = others.iter().flat_map(|it| &it.points).map(|it| at(it.x, it.y));
                i32::try_from(
                    pixels
                        .filter(|it| is_crowded && it.0 == left && (it.1 - top).abs() <= NUDGE)
                        .count(),
                )
            };
            let shift =
                coinciding(&panel.series[..index])? - coinciding(&panel.series[index + 1..])?;
            marker(area, (left + shift * NUDGE, top), series.style)?;
            if is_saturated {
                saturated(area, at(x, y))?;
            }
        }
    }
    Ok(())
}

fn line(area: &Area<'_>, path: Vec<Pixel>, style: Style) -> Drawn {
    let stroke = style.colour.stroke_width(style.width);
    match style.dashes {
        _ if path.len() < 2 => {}
        Some((dash, gap)) => area.draw(&DashedPathElement::new(path, dash, gap, stroke))?,
        None => area.draw(&PathElement::new(path, stroke))?,
    }
    Ok(())
}

fn error_bar(area: &Area<'_>, ends: [Pixel; 2], (dx, dy): Pixel, colour: RGBColor) -> Drawn {
    if ends[0] != ends[1] {
        area.draw(&PathElement::new(ends, colour))?;
        for (x, y) in ends {
            area.draw(&PathElement::new([(x - dx, y - dy), (x + dx, y + dy)], colour))?;
        }
    }
    Ok(())
}

fn marker(area: &Area<'_>, (x, y): Pixel, style: Style) -> Drawn {
    let (filled, hollow) = (style.colour.filled(), style.colour.stroke_width(2));
    let polygon =
        |corners: &[Pixel]| corners.iter().map(|(dx, dy)| (x + dx, y + dy)).collect::<Vec<_>>();
    match style.marker {
        None => Ok(()),
        // The white rim separates it from other markers in the same place.
        Some(Marker::Disc) => area
            .draw(&Circle::new((x, y), 4, filled))
            .and_then(|()| area.draw(&Circle::new((x, y), 4, WHITE))),
        Some(Marker::Ring) => area.draw(&Circle::new((x, y), 6, hollow)),
        Some(Marker::Square) => {
            let corners = polygon(&[(-5, -5), (5, -5), (5, 5), (-5, 5), (-5, -5), (5, -5)]);
            area.draw(&PathElement::new(corners, hollow))
        }
        Some(Marker::Triangle) => {
            area.draw(&Polygon::new(polygon(&[(-7, 5), (0, -8), (7, 5)]), filled))
        }
        Some(Marker::Wedge) => {
            area.draw(&Polygon::new(polygon(&[(-5, -4), (0, 5), (5, -4)]), filled))
        }
        Some(Marker::Plus) => [[(-5, 0), (5, 0)], [(0, -5), (0, 5)]]
            .iter()
            .try_for_each(|ends| area.draw(&PathElement::new(polygon(ends), hollow))),
        Some(Marker::Diamond) => {
            area.draw(&Polygon::new(polygon(&[(-5, 0), (0, -5), (5, 0), (0, 5)]), filled))
        }
    }?;
    Ok(())
}

fn saturated(area: &Area<'_>, at: Pixel) -> Drawn {
    Ok(area.draw(&Cross::new(at, 9, INK.stroke_width(1)))?)
}
