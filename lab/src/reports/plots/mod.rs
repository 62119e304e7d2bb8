//! Plots of the results, as SVG.
//!
//! | module | contents |
//! |---|---|
//! | `text`, `scale`, `figure`, `bars`, `draw` | figures as small multiples, and how they are drawn |
//! | `facets` | which results share a panel or a series |
//! | `sweep`, `epsilon`, `latency`, `faults`, `conflicts` | the kinds of plots |

mod bars;
mod conflicts;
mod draw;
mod epsilon;
mod facets;
mod faults;
mod figure;
mod latency;
mod scale;
mod sweep;
mod text;

use std::error::Error;

pub(super) use epsilon::findings;

use self::epsilon::Comparison;
use self::figure::Figure;
use self::sweep::{Axis, BYTES, MEDIAN, REVERSED, TAIL, THROUGHPUT};
use super::summary::{Cell, cells_with_details, keys};
use super::{distinct, is_pairs};
use crate::experiments::outcome::{Results, RunDetails};

/// A picture.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plot {
    /// The name of its file, without the extension.
    pub name: String,
    /// What it shows.
    pub title: String,
    /// The picture.
    pub svg: String,
}

/// Further topologies get no plots of their own.
const MAX_TOPOLOGIES: usize = 8;

/// The plots of an experiment, the most telling first: the protocols over ε, the time around
/// faults, and for each topology latency against throughput, latency and throughput along the
/// sweep, latency distributions and phases.
///
/// # Errors
/// If drawing fails.
pub fn plots(results: &Results) -> Result<Vec<Plot>, Box<dyn Error + Send + Sync>> {
    plots_with_details(results, &[])
}

/// The same, with the plots of anomalies and retries that come from the details of each run.
///
/// # Errors
/// If drawing fails.
pub fn plots_with_details(
    results: &Results,
    details: &[RunDetails],
) -> Result<Vec<Plot>, Box<dyn Error + Send + Sync>> {
    let plot = |figure: Figure| {
        Ok(Plot { svg: draw::svg(&figure)?, name: figure.name, title: figure.title })
    };
    figures(results, details).into_iter().map(plot).collect()
}

/// How many of the first plots answer the experiment's question, and so precede its summary.
pub(super) fn headline_count(plots: &[Plot]) -> usize {
    let is_special = |plot: &&Plot| {
        plot.name == "epsilon"
            || plot.name.ends_with("over-time")
            || plot.name.contains("-by-throughput")
    };
    match plots.iter().take_while(is_special).count() {
        0 => plots.len().min(2),
        count => count,
    }
}

fn figures(results: &Results, details: &[RunDetails]) -> Vec<Figure> {
    let (keys, cells) = (keys(results), cells_with_details(results, details));
    let all: Vec<&Cell<'_>> = cells.iter().collect();
    let mut figures: Vec<Figure> =
        Comparison::of(keys, &cells).iter().map(Comparison::figure).collect();
    figures.extend(faults::figures(keys, &all));
    let is_on_servers = results.runs.iter().any(|run| run.settings.is_on_server());
    if is_on_servers || Axis::choose(keys, &all).is_some_and(|axis| axis.key == "topology") {
        figures.extend(of_sweep(keys, &all));
        return figures.into_iter().map(Figure::explained).collect();
    }
    let topologies = distinct(results.runs.iter().map(|run| run.settings.topology.as_str()));
    for topology in topologies.iter().take(MAX_TOPOLOGIES) {
        let mut own = all.clone();
        own.retain(|cell| cell.runs[0].settings.topology == *topology);
        let label = facets::topology_label(topology);
        let file = label.to_lowercase().replace([' ', '%'], "-").replace("--", "-");
        for mut figure in of_sweep(keys, &own) {
            figure.name = format!("{}-{file}", figure.name);
            // Topologies in different folders may have the same file name.
            if figures.iter().any(|known| known.name == figure.name) {
                figure.name = format!("{}-{}", figure.name, figures.len() + 1);
            }
            figure.title = format!("{}, on {label}", figure.title);
            if topologies.len() > MAX_TOPOLOGIES {
                let count = topologies.len();
                figure.notes.push(format!(
                    "Only the first {MAX_TOPOLOGIES} of {count} topologies are plotted."
                ));
            }
            figures.push(figure);
        }
    }
    figures.into_iter().map(Figure::explained).collect()
}

fn of_sweep<'a>(keys: &[String], cells: &[&'a Cell<'a>]) -> Vec<Figure> {
    let (pairs, cells): (Vec<&Cell<'_>>, Vec<&Cell<'_>>) =
        cells.iter().partition(|cell| is_pairs(&cell.runs[0]));
    let mut figures = Vec::new();
    let axis = Axis::choose(keys, &cells);
    if let Some(axis) = &axis {
        figures.extend(conflicts::anomalies(keys, &cells, axis));
        if axis.key == "rate" {
            figures.extend(
                [MEDIAN, TAIL]
                    .map(|measure| sweep::against_throughput(keys, &cells, axis, measure)),
            );
        }
        figures.extend(
            [MEDIAN, TAIL, THROUGHPUT].map(|measure| sweep::along(keys, &cells, axis, measure)),
        );
        figures.extend(conflicts::retries(keys, &cells, axis));
        if cells.iter().any(|cell| cell.number(BYTES.column) > Some(0.0)) {
            figures.push(sweep::along(keys, &cells, axis, BYTES));
        }
    }
    if cells.iter().any(|cell| cell.number(MEDIAN.column).is_some()) {
        let selection = latency::selection(keys, &cells, axis.as_ref());
        figures.push(latency::distribution(&selection));
        figures.extend(latency::phases(&selection));
    }
    figures
        .extend(Axis::choose(keys, &pairs).map(|axis| sweep::along(keys, &pairs, &axis, REVERSED)));
    figures
}

#[cfg(test)]
mod tests {
    use super::figure::{Style, points};
    use super::*;
    use crate::benchmarks::Done;
    use crate::experiments::{Preset, Settings};
    use crate::reports::fixtures::{done, results};

    fn two_types_in_three_regions(_: &Settings) -> Vec<Done> {
        (0..6).map(|at| done(at / 3, at % 3, &[5.0, 7.0])).collect()
    }

    fn names(text: &str) -> Vec<String> {
        let plots = plots(&results(text, two_types_in_three_regions)).expect("drawn");
        plots.into_iter().map(|plot| plot.name.replace("-us-eu-3", "")).collect()
    }

    #[test]
    fn the_sweep_decides_which_plots_lead() {
        let usual = ["median-latency", "latency-at-99", "throughput", "latency-cdf"];
        assert_eq!(names(""), ["latency-cdf"]);
        assert_eq!(names("epsilon = ['1ms', '2ms']"), usual);
        assert_eq!(names("protocol = ['calvin', 'two_phase']"), usual);
        assert_eq!(names("topology = ['a', 'b']"), usual);
        assert_eq!(
            names("epsilon = ['1ms', '2ms']\nprotocol = ['calvin', 'two_phase']")[0],
            "epsilon"
        );
        assert_eq!(
            names("[workload]\nname = 'rows'\nrate = [10, 20]")[0],
            "median-latency-by-throughput"
        );
        assert_eq!(
            names("skew = ['0s', '1s']\n[workload]\nname = 'pairs'"),
            ["pairs-in-the-wrong-order"]
        );
        let fault = "[[fault]]\nat = '1s'\nwhat = 'crash'\nregion = 'east'\nlasts = '1s'";
        assert_eq!(names(fault)[..2], ["over-time", "latency-over-time"]);
    }

    #[test]
    fn results_without_transactions_or_runs_are_drawn() {
        let mut results =
            results("epsilon = ['0s', '1ms']\nprotocol = ['calvin', 'two_phase']", |_| Vec::new());
        let drawn = plots(&results).expect("drawn");
        assert!(drawn.len() == 4 && drawn.iter().all(|plot| !plot.svg.contains("NaN")));
        results.runs.clear();
        assert_eq!(plots(&results).expect("drawn"), []);
    }

    #[test]
    #[ignore = "long: .ci/full runs it"]
    fn a_huge_sweep_is_bounded_and_says_so() {
        let text = "protocol = ['calvin', 'two_phase']\nnodes = [1, 2, 3, 4, 5, 6, 7, 8]\n\
                    seed = [1, 2, 3, 4, 5, 6, 7]\nreplicas = [1, 3]";
        for figure in figures(&results(text, two_types_in_three_regions), &[]) {
            let panels = &figure.grids[0].panels;
            assert_eq!(panels.len(), facets::MAX_PANELS);
            // Throughput is pooled over the regions. Latency is shown for two of them.
            let notes = figure.notes.concat();
            let wanted = if notes.contains("pooled") { 28 } else { 56 };
            assert!(notes.contains(&format!("first 24 of {wanted} panels")), "{notes}");
            for panel in panels {
                assert!(panel.title.starts_with("write, ") || panel.title.starts_with("read, "));
                let styles = panel
                    .series
                    .iter()
                    .map(|series| series.style)
                    .filter(|style| style.marker.is_some());
                assert_eq!(
                    styles.collect::<Vec<_>>(),
                    [Preset::TwoPhase, Preset::Calvin].map(Style::of)
                );
            }
        }
    }

    #[test]
    fn saturated_points_are_marked_at_the_achieved_throughput() {
        let text = "[workload]\nname = 'rows'\nrate = [400, 20]";
        let mut results = results(text, |_| vec![done(0, 0, &[5.0; 20])]);
        for run in &mut results.runs {
            run.outcome.measured.offered = run.settings.workload.rate;
        }
        let figure = figures(&results, &[]).swap_remove(0);
        let marks: Vec<_> =
            points(&figure.grids[0].panels).map(|point| (point.x, point.is_saturated)).collect();
        assert_eq!(marks, [(20.0, false), (20.0, true)]);
        assert_eq!(
            figure.legend.last().map(|(_, label)| label.as_str()),
            Some("below the offered rate")
        );
    }
}
