//! Plots of what was measured, as SVG. Lines differ in their dashes and marks, too, so that they can be told apart
//! without colours.

use std::collections::BTreeMap;
use std::error::Error;

use plotters::prelude::*;

use crate::benchmarks::Second;
use crate::experiments::Span;
use crate::experiments::outcome::{Results, Run};

/// A picture.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plot {
    /// What a file of it is called, without an ending.
    pub name: String,
    /// What it shows.
    pub title: String,
    /// The picture.
    pub svg: String,
}

const SIZE: (u32, u32) = (860, 480);

/// Blue, orange, green, red, purple and brown that differ in their brightness.
const COLOURS: [RGBColor; 6] = [
    RGBColor(0, 75, 145),
    RGBColor(225, 120, 0),
    RGBColor(20, 130, 80),
    RGBColor(170, 20, 40),
    RGBColor(120, 80, 170),
    RGBColor(90, 60, 30),
];

/// How a line looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Measured,
    /// What can't be less.
    Floor,
}

struct Line {
    name: String,
    kind: Kind,
    points: Vec<(f64, f64)>,
}

struct Chart<'a> {
    title: &'a str,
    x: &'a str,
    y: &'a str,
    /// The names of places along the axis, if these aren't numbers.
    names: Option<&'a [String]>,
}

/// A swept value as a number: a count, or milliseconds.
fn number(value: &str) -> Option<f64> {
    let millis = |span: Span| span.0.as_secs_f64() * 1e3;
    let span = serde_json::from_value::<Span>(value.into()).map(millis);
    value.parse().ok().or_else(|| span.ok())
}

/// A swept value as a line's name has it: a number alone says nothing.
fn shown(name: &str, value: &str) -> String {
    match number(value) {
        Some(_) => format!("{name} {value}"),
        None => value.to_owned(),
    }
}

/// The swept setting along the axis: of those that are numbers the one with the most values, else the first.
fn axis(results: &Results) -> Option<usize> {
    let of = |at: usize| results.runs.iter().filter_map(move |run| run.values.get(at));
    let different = |at: usize| of(at).collect::<std::collections::BTreeSet<_>>().len();
    let sweeps = (0..results.swept.len()).filter(|at| results.swept[*at] != "repetition");
    let numbers = sweeps.clone().filter(|at| of(*at).all(|value| number(value).is_some()));
    let most = |places: &mut dyn Iterator<Item = usize>| {
        places.filter(|at| different(*at) > 1).max_by_key(|at| (different(*at), usize::MAX - at))
    };
    most(&mut numbers.into_iter()).or_else(|| most(&mut sweeps.into_iter()))
}

/// The plots that show what an experiment is about: for each topology the latency by what is swept over, and the
/// throughput; how many transactions there were in each second, where something befell the cluster.
///
/// # Errors
/// What the library says.
pub fn plots(results: &Results) -> Result<Vec<Plot>, Box<dyn Error + Send + Sync>> {
    let mut plots = Vec::new();
    if results.runs.iter().any(|run| !run.settings.faults.is_empty()) {
        plots.push(over_time(
            results,
            ("over-time", "Transactions in each second", "transactions"),
            #[expect(clippy::cast_precision_loss, reason = "there are few")]
            |second| Some(second.count as f64),
        )?);
        plots.push(over_time(
            results,
            ("latency-over-time", "Median latency in each second", "ms"),
            |second| (second.count > 0).then_some(second.median.as_secs_f64() * 1e3),
        )?);
    }
    let Some(axis) = axis(results) else { return Ok(plots) };
    let mut topologies: Vec<&str> =
        results.runs.iter().map(|run| run.settings.topology.as_str()).collect();
    topologies.dedup();
    topologies.sort_unstable();
    topologies.dedup();
    for topology in &topologies {
        let runs: Vec<&Run> =
            results.runs.iter().filter(|run| run.settings.topology == *topology).collect();
        let place = if topologies.len() > 1 { format!(", {topology}") } else { String::new() };
        let file = topology.rsplit('/').next().unwrap_or_default().trim_end_matches(".csv");
        let measures: &[(Measure, &str, &str)] = match runs[0].settings.workload.name.as_str() {
            "pairs" => &[(reversed, "Pairs in the wrong order", "share of all")],
            _ => &[
                (latency, "Median latency", "ms"),
                (tail, "Latency at 99 %", "ms"),
                (throughput, "Throughput", "transactions per second"),
            ],
        };
        for (measure, title, unit) in measures {
            let title = format!("{title}{place}");
            let svg = by_axis(results, &runs, axis, *measure, (&title, unit))?;
            let name = format!("{}-{file}", title.split(',').next().unwrap_or_default());
            let name = name.to_lowercase().replace([' ', '%'], "-").replace("--", "-");
            let mut name = name.replace("--", "-");
            // Topologies in different folders may have the same file name.
            if plots.iter().any(|plot| plot.name == name) {
                name = format!("{name}-{}", plots.len() + 1);
            }
            plots.push(Plot { name, title, svg });
        }
    }
    Ok(plots)
}

/// Of a run the value of a region's transactions, and its floor.
type Measure = fn(&Run, usize) -> (Option<f64>, Option<f64>);

fn at(run: &Run, region: usize, share: f64) -> Option<f64> {
    let latencies = run.outcome.measured.latencies(None, Some(region));
    latencies.quantile(share).map(|time| time.as_secs_f64() * 1e3)
}

fn latency(run: &Run, region: usize) -> (Option<f64>, Option<f64>) {
    let floor = run.outcome.floors.get(&region).map(|time| time.as_secs_f64() * 1e3);
    (at(run, region, 0.5), floor)
}

fn tail(run: &Run, region: usize) -> (Option<f64>, Option<f64>) {
    (at(run, region, 0.99), None)
}

fn throughput(run: &Run, region: usize) -> (Option<f64>, Option<f64>) {
    let measured = &run.outcome.measured;
    (Some(measured.rate(&measured.latencies(None, Some(region)))), None)
}

fn reversed(run: &Run, _: usize) -> (Option<f64>, Option<f64>) {
    (run.outcome.costs.get("reversed").copied(), None)
}

fn by_axis(
    results: &Results,
    runs: &[&Run],
    axis: usize,
    measure: Measure,
    (title, y): (&str, &str),
) -> Result<String, Box<dyn Error + Send + Sync>> {
    let mut names: Vec<String> = Vec::new();
    for value in runs.iter().filter_map(|run| run.values.get(axis)) {
        if !names.contains(value) {
            names.push(value.clone());
        }
    }
    let numeric = names.iter().all(|value| number(value).is_some());
    let place = |value: &str| match numeric {
        true => number(value),
        #[expect(clippy::cast_precision_loss, reason = "there are few")]
        false => names.iter().position(|name| name == value).map(|at| at as f64),
    };
    // Repetitions are averaged.
    let mut lines: BTreeMap<(String, bool), BTreeMap<u64, (f64, f64, f64)>> = BTreeMap::new();
    let mut order: Vec<(String, bool)> = Vec::new();
    for run in runs {
        let mut regions: Vec<usize> =
            run.outcome.measured.done.iter().map(|done| done.region).collect();
        regions.sort_unstable();
        regions.dedup();
        for region in &regions {
            let others =
                results.swept.iter().zip(&run.values).enumerate().filter(|(at, (name, _))| {
                    *at != axis && !["topology", "repetition"].contains(&name.as_str())
                });
            let mut name: Vec<String> =
                others.map(|(_, (name, value))| shown(name, value)).collect();
            if regions.len() > 1 {
                name.push(format!("from {}", run.outcome.regions[*region]));
            }
            let name = name.join(", ");
            let (value, floor) = measure(run, *region);
            let Some(x) = run.values.get(axis).and_then(|value| place(value)) else { continue };
            for (value, is_floor) in [(value, false), (floor, true)] {
                let Some(value) = value else { continue };
                let key = (name.clone(), is_floor);
                if !order.contains(&key) {
                    order.push(key.clone());
                }
                let point =
                    lines.entry(key).or_default().entry(x.to_bits()).or_insert((x, 0.0, 0.0));
                point.1 += value;
                point.2 += 1.0;
            }
        }
    }
    let line = |(name, is_floor): (String, bool)| {
        let points = lines.get(&(name.clone(), is_floor)).into_iter().flat_map(BTreeMap::values);
        let mut points: Vec<(f64, f64)> = points.map(|(x, sum, n)| (*x, sum / n)).collect();
        points.sort_by(|one, other| one.0.total_cmp(&other.0));
        let shown = if name.is_empty() { "measured".to_owned() } else { name };
        let (name, kind) = match is_floor {
            true => ("lower bound".to_owned(), Kind::Floor),
            false => (shown, Kind::Measured),
        };
        Line { name, kind, points }
    };
    let lines: Vec<Line> = order.into_iter().map(line).collect();
    let unit = names.first().is_some_and(|name| numeric && name.parse::<f64>().is_err());
    let x = format!("{}{}", results.swept[axis], if unit { " (ms)" } else { "" });
    let names = (!numeric).then_some(names.as_slice());
    draw(&Chart { title, x: &x, y, names }, &lines)
}

/// Something about each second.
fn over_time(
    results: &Results,
    (file, title, y): (&str, &str, &str),
    of: fn(&Second) -> Option<f64>,
) -> Result<Plot, Box<dyn Error + Send + Sync>> {
    let line = |run: &Run| {
        #[expect(clippy::cast_precision_loss, reason = "there are few")]
        let point = |(x, second): (usize, &Second)| Some((x as f64, of(second)?));
        let points = run.outcome.measured.seconds.iter().enumerate().filter_map(point);
        let values = results.swept.iter().zip(&run.values).map(|(name, value)| shown(name, value));
        let name = values.collect::<Vec<_>>().join(", ");
        let name = if name.is_empty() { "measured".to_owned() } else { name };
        Line { name, kind: Kind::Measured, points: points.collect() }
    };
    let lines: Vec<Line> = results.runs.iter().map(line).collect();
    let chart = Chart { title, x: "seconds", y, names: None };
    Ok(Plot { name: file.to_owned(), title: title.to_owned(), svg: draw(&chart, &lines)? })
}

fn draw(chart: &Chart<'_>, lines: &[Line]) -> Result<String, Box<dyn Error + Send + Sync>> {
    let points = || lines.iter().flat_map(|line| &line.points);
    let most = |of: fn(&(f64, f64)) -> f64| points().map(of).fold(0.0, f64::max);
    let least = points().map(|(x, _)| *x).fold(f64::INFINITY, f64::min);
    let (from, to) = (if least.is_finite() { least.min(0.0) } else { 0.0 }, most(|(x, _)| *x));
    let margin = if chart.names.is_some() { 0.3 } else { (to - from).max(1e-9) * 0.02 };
    // The names of the lines stand above them.
    #[expect(clippy::cast_precision_loss, reason = "there are few")]
    let named = lines.iter().filter(|line| line.kind == Kind::Measured).count() as f64;
    let has_floor = lines.iter().any(|line| line.kind == Kind::Floor);
    let room = 0.06 * (named + f64::from(u8::from(has_floor))) + 0.06;
    let top = (most(|(_, y)| *y) / (1.0 - room.min(0.6))).max(1e-9);
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        area.fill(&WHITE).map_err(|error| error.to_string())?;
        let mut context = ChartBuilder::on(&area)
            .caption(chart.title, ("sans-serif", 20))
            .margin(12)
            .x_label_area_size(44)
            .y_label_area_size(64)
            .build_cartesian_2d(from - margin..to + margin, 0.0..top)
            .map_err(|error| error.to_string())?;
        let place = |x: &f64| match chart.names {
            Some(names) => {
                #[expect(clippy::cast_possible_truncation, reason = "there are few")]
                let near = x.round() as i64;
                #[expect(clippy::cast_precision_loss, reason = "there are few")]
                let exact = (near as f64 - x).abs() < 0.01;
                let name = usize::try_from(near).ok().and_then(|near| names.get(near));
                name.filter(|_| exact).cloned().unwrap_or_default()
            }
            None => label(*x),
        };
        context
            .configure_mesh()
            .x_desc(chart.x)
            .y_desc(chart.y)
            .x_label_formatter(&place)
            .y_label_formatter(&|y| label(*y))
            .light_line_style(WHITE.mix(0.0))
            .bold_line_style(BLACK.mix(0.12))
            .label_style(("sans-serif", 14))
            .draw()
            .map_err(|error| error.to_string())?;
        let (mut measured, mut explained) = (0, false);
        for line in lines {
            let colour = COLOURS[measured % COLOURS.len()];
            let points = || line.points.iter().copied();
            if line.kind == Kind::Floor {
                let style = BLACK.mix(0.55).stroke_width(1);
                let dots = DashedLineSeries::new(points(), 2, 3, style);
                let drawn = context.draw_series(dots).map_err(|error| error.to_string())?;
                if !std::mem::replace(&mut explained, true) {
                    let line = move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style);
                    drawn.label("thin: lower bound").legend(line);
                }
                continue;
            }
            let (dash, gap) = [(100, 0), (10, 5), (4, 4), (14, 3)][measured % 4];
            let style = colour.stroke_width(2);
            let mark = measured % 3;
            let dashes = DashedLineSeries::new(points(), dash, gap, style);
            context
                .draw_series(dashes)
                .map_err(|error| error.to_string())?
                .label(line.name.as_str())
                .legend(move |(x, y)| {
                    EmptyElement::at((x, y))
                        + PathElement::new([(0, 0), (20, 0)], style)
                        + marked((10, 0), mark, colour)
                });
            let marks = points().map(|at| EmptyElement::at(at) + marked((0, 0), mark, colour));
            context.draw_series(marks).map_err(|error| error.to_string())?;
            measured += 1;
        }
        context
            .configure_series_labels()
            .position(SeriesLabelPosition::UpperLeft)
            .background_style(WHITE.mix(0.85))
            .border_style(BLACK.mix(0.3))
            .label_font(("sans-serif", 14))
            .draw()
            .map_err(|error| error.to_string())?;
        area.present().map_err(|error| error.to_string())?;
    }
    Ok(svg)
}

/// A number along an axis, without what calculating has left of it.
fn label(number: f64) -> String {
    format!("{}", (number * 1e6).round() / 1e6)
}

/// One of three marks.
fn marked(at: (i32, i32), which: usize, colour: RGBColor) -> Polygon<(i32, i32)> {
    let (x, y) = at;
    let points = match which {
        0 => vec![(x - 4, y - 4), (x + 4, y - 4), (x + 4, y + 4), (x - 4, y + 4)],
        1 => vec![(x - 5, y + 4), (x, y - 5), (x + 5, y + 4)],
        _ => vec![(x - 6, y), (x, y - 6), (x + 6, y), (x, y + 6)],
    };
    Polygon::new(points, colour.filled())
}
