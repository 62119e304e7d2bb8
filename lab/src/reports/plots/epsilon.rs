//! The comparison of protocols over ε: what commit wait costs, and what it buys.

use std::collections::BTreeMap;

use super::facets::{Detail, Facets, topology_label};
use super::figure::{Figure, Grid, MAX_OVERLAID, Panel, Point, Series, extent};
use super::scale::{Scale, bounds};
use super::sweep::{Axis, MEDIAN, Measure, REVERSED};
use crate::experiments::outcome::Results;
use crate::experiments::{PRESET_KEYS, Preset};
use crate::reports::summary::{Cell, keys};
use crate::reports::warnings::LEAST_SAMPLES;
use crate::reports::{caveats, distinct, enumerated, is_pairs, millis, protocol_label, rounded};

/// An experiment that sweeps both ε and the protocol.
pub(super) struct Comparison<'a> {
    axis: Axis,
    latency: Facets<'a>,
    pairs: Facets<'a>,
    /// The rows of the workload `pairs`.
    pair_cells: Vec<&'a Cell<'a>>,
}

/// The ε at which commit wait starts to cost. Its latency is the larger of a constant and 2ε plus
/// a constant, and this is where the two lines meet. `None` unless the points show both lines.
fn knee(points: &[Point]) -> Option<f64> {
    let (first, last) = (points.first()?, points.last()?);
    let rising = |x: f64| last.y - 2.0 * (last.x - x);
    let is_near = |point: &Point, y: f64| (point.y - y).abs() <= 0.02 * y.abs() + 0.2;
    let flat = points.iter().filter(|point| is_near(point, first.y)).count();
    let steep = points.iter().filter(|point| is_near(point, rising(point.x))).count();
    let fits = points.iter().all(|point| is_near(point, first.y.max(rising(point.x))));
    let is_shown = fits
        && (flat >= 2 || first.x == 0.0)
        && steep >= 2
        && !is_near(last, first.y)
        && !is_near(first, rising(first.x));
    Some(last.x - (last.y - first.y) / 2.0).filter(|knee| is_shown && *knee > first.x)
}

/// Whether the clocks were as far apart as ε allows.
fn has_widest_skew(cells: &[&Cell<'_>]) -> bool {
    let mut settings = cells.iter().map(|cell| &cell.runs[0].settings);
    !cells.is_empty() && settings.all(|run| run.skew.0 == 2 * run.epsilon.0)
}

/// The name of a row's transaction type.
fn kind_of<'a>(cell: &Cell<'a>) -> &'a str {
    cell.runs[0].outcome.kinds.get(cell.scope.kind).map_or("", String::as_str)
}

/// "64" or "64 to 131".
fn range(values: &[f64]) -> String {
    let (least, most) = bounds(values);
    distinct([rounded(least), rounded(most)]).join(" to ")
}

impl<'a> Comparison<'a> {
    pub fn of(keys: &[String], cells: &'a [Cell<'a>]) -> Option<Self> {
        let (pair_cells, cells): (Vec<_>, Vec<_>) =
            cells.iter().partition(|cell| is_pairs(&cell.runs[0]));
        PRESET_KEYS.iter().find_map(|key| Axis::named(keys, &cells, key))?;
        let axis = Axis::named(keys, &cells, "epsilon")?;
        let latency = Facets::regional(keys, &cells, Some(axis.at));
        let pairs = Facets::new(keys, &pair_cells, Some(axis.at), Detail::Configuration);
        Some(Self { axis, latency, pairs, pair_cells })
    }

    fn knee(&self, cells: &[&'a Cell<'a>]) -> Option<f64> {
        let is_commit_wait = cells.first()?.protocol() == Preset::CommitWait;
        knee(&self.axis.points(cells, MEDIAN.column)).filter(|_| is_commit_wait)
    }

    fn panels(&self, facets: &Facets<'a>, measure: Measure) -> Vec<Panel> {
        // Among many protocols, the rule would not say whose wait it marks.
        let has_rule = measure.column == MEDIAN.column && facets.series.len() <= MAX_OVERLAID;
        facets.panels(|panel, at, cells| {
            let points = self.axis.points(cells, measure.column);
            panel.series.push(Series::joined(facets.series[at].0, points));
            if let Some(knee) = self.knee(cells).filter(|_| has_rule) {
                panel.rule = Some((knee, format!("wait costs from {} ms", rounded(knee))));
            }
        })
    }

    /// Sentences about the clocks, which explain the lines that are not those of commit wait.
    fn clock_notes(&self) -> Vec<String> {
        let cells: Vec<&Cell<'_>> = self.series().flatten().copied().collect();
        let apart = "clocks of the first two regions are 2ε apart, the most that ε allows.";
        if !has_widest_skew(&cells) {
            return has_widest_skew(&self.pair_cells)
                .then(|| format!("For the pairs only, the {apart}"))
                .into_iter()
                .collect();
        }
        let mut notes = vec![format!("The {apart}")];
        if cells.iter().any(|cell| cell.protocol() == Preset::Calvin) {
            notes.push("Calvin does not use ε, but its epochs follow the local clocks, so this offset affects its latency.".to_owned());
        }
        notes
    }

    pub fn figure(&self) -> Figure {
        let x = self.axis.scale(&[], false);
        let panels = self.panels(&self.latency, MEDIAN);
        // The label of the knee needs room above the lines.
        let top = bounds(&extent(&panels).1).1 * 1.08;
        let has_pairs = !self.pair_cells.is_empty();
        let mut grids = vec![Grid {
            heading: if has_pairs { "What the wait costs" } else { "" }.to_owned(),
            x: x.clone(),
            y: Scale::linear(MEDIAN.label, &[top]),
            columns: self.latency.columns,
            height: self.latency.height(),
            panels,
        }];
        let mut notes = self.latency.notes.clone();
        if has_pairs {
            let mut y = Scale::percent(REVERSED.label);
            (y.from, y.to) = (-0.1, 1.1);
            grids.push(Grid {
                heading: "What it buys: the share of causally ordered pairs with timestamps in the wrong order".to_owned(),
                x,
                y,
                columns: self.pairs.columns,
                height: 120,
                panels: self.panels(&self.pairs, REVERSED),
            });
            notes.push("In a pair, the second transaction starts in another region after the first has committed.".to_owned());
            notes.extend(self.pairs.notes.iter().cloned());
        }
        notes.extend(self.clock_notes());
        let topologies =
            distinct(self.series().flatten().map(|cell| &cell.runs[0].settings.topology));
        let place = match topologies[..] {
            [topology] => format!(", on {}", topology_label(topology)),
            _ => String::new(),
        };
        Figure {
            name: "epsilon".to_owned(),
            title: format!("Commit protocols by clock uncertainty{place}"),
            legend: self.latency.legend(),
            grids,
            notes: distinct(notes),
        }
    }

    fn series(&self) -> impl Iterator<Item = &Vec<&'a Cell<'a>>> {
        self.latency.shown.iter().flat_map(|facet| facet.series.values())
    }

    fn cost(&self) -> Option<String> {
        let knees: Vec<f64> = self.series().filter_map(|cells| self.knee(cells)).collect();
        let (found, panels) = (knees.len(), self.latency.shown.len());
        let subject = match found == self.latency.wanted {
            true => "Commit wait".to_owned(),
            false => format!("In {found} of the {panels} panels below, commit wait"),
        };
        let (least, most) = bounds(&knees);
        let limit = match rounded(least) == rounded(most) {
            true => format!("ε = {} ms", rounded(least)),
            false => format!("an ε between {} and {} ms", rounded(least), rounded(most)),
        };
        (found > 0).then(|| {
            format!(
                "{subject} adds no latency up to {limit}, because the wait overlaps with the commit; \
                 beyond that, each millisecond of ε adds two."
            )
        })
    }

    /// One sentence for each transaction type, because a range over several types describes none.
    fn latencies(&self) -> Vec<Option<String>> {
        let kinds = distinct(self.series().flatten().map(|cell| kind_of(cell)));
        let of = |kind| if kinds.len() > 1 { format!(" of \"{kind}\"") } else { String::new() };
        kinds.iter().map(|kind| self.latency_of(kind, &of(kind))).collect()
    }

    fn latency_of(&self, kind: &str, label: &str) -> Option<String> {
        let cells = || self.series().flatten().filter(|cell| kind_of(cell) == kind);
        let (least, most) =
            bounds(&cells().map(|cell| self.axis.position(cell)).collect::<Vec<_>>());
        let at = |epsilon: f64| {
            let mut medians: BTreeMap<Preset, Vec<f64>> = BTreeMap::new();
            for cell in cells().filter(|cell| self.axis.position(cell).total_cmp(&epsilon).is_eq())
            {
                // A range that omits a run without results would flatter its protocol.
                medians.entry(cell.protocol()).or_default().push(cell.number(MEDIAN.column)?);
            }
            let parts = medians.iter().map(|(protocol, medians)| {
                format!("{} ms with {}", range(medians), protocol_label(*protocol))
            });
            Some(enumerated(&parts.collect::<Vec<_>>()))
        };
        let across =
            if self.latency.shown.len() > 1 { ", across the plotted settings," } else { "" };
        Some(format!(
            "At ε = {least} ms the median latency{label}{across} is {}; at ε = {most} ms it is {}.",
            at(least)?,
            at(most)?
        ))
    }

    /// The sentence that replaces those about latency, if the runs do not support them.
    fn objection(&self, results: &Results) -> Option<String> {
        let mut reasons = caveats::of(results.runs.iter());
        if self
            .series()
            .flatten()
            .any(|cell| cell.scope.latencies(cell.runs).count() < LEAST_SAMPLES[0].1)
        {
            reasons.push("medians rest on too few samples".to_owned());
        }
        (!reasons.is_empty())
            .then(|| format!("No verdict on latency: in some runs, {}.", enumerated(&reasons)))
    }

    /// Names the protocols whose medians look different, but are within each other's intervals.
    fn overlaps(&self) -> Option<String> {
        let mut pairs = Vec::new();
        for facet in &self.latency.shown {
            let measured = |cell: &&Cell<'_>| {
                Some((
                    cell.protocol(),
                    cell.runs[0].settings.epsilon,
                    cell.number(MEDIAN.column)?,
                    cell.ci95(MEDIAN.column)?,
                ))
            };
            let all: Vec<_> = facet.series.values().flatten().filter_map(measured).collect();
            for (one, epsilon, median, error) in &all {
                let close = all.iter().filter(|(other, at, y, margin)| {
                    one < other
                        && at == epsilon
                        && rounded(*y) != rounded(*median)
                        && (y - median).abs() <= error + margin
                });
                pairs.extend(close.map(|(other, ..)| {
                    format!("{} and {}", protocol_label(*one), protocol_label(*other))
                }));
            }
        }
        let pairs = distinct(pairs).join(", and of ");
        (!pairs.is_empty()).then(|| format!("At some points the confidence intervals of {pairs} overlap, so neither is shown to be faster there."))
    }

    fn benefit(&self) -> Option<String> {
        let (mut wrong, mut right) = (Vec::new(), Vec::new());
        for protocol in distinct(self.pair_cells.iter().map(|cell| cell.protocol())) {
            let cells = self.pair_cells.iter().filter(|cell| cell.protocol() == protocol);
            let (epsilons, shares): (Vec<f64>, Vec<f64>) = cells
                .filter_map(|cell| {
                    Some((millis(cell.runs[0].settings.epsilon.0), cell.number(REVERSED.column)?))
                })
                .filter(|(_, share)| *share > 0.0)
                .unzip();
            let label = protocol_label(protocol);
            match shares.is_empty() {
                true => right.push(label),
                false => wrong.push(format!(
                    "for up to {}% of the pairs with {label} (in this sweep, from ε = {} ms)",
                    rounded(bounds(&shares).1 * 100.0),
                    bounds(&epsilons).0
                )),
            }
        }
        if !right.is_empty() {
            wrong.push(format!("for no pair with {}", right.join(" or ")));
        }
        let subject =
            if has_widest_skew(&self.pair_cells) { "With clocks 2ε apart, the" } else { "The" };
        (!wrong.is_empty()).then(|| {
            format!(
                "{subject} later of two causally ordered transactions got the earlier timestamp {}.",
                wrong.join(", and ")
            )
        })
    }
}

/// The sentences that state the comparison over ε; none for other experiments.
pub(in crate::reports) fn findings<'a>(results: &Results, cells: &'a [Cell<'a>]) -> Vec<String> {
    let Some(comparison) = Comparison::of(keys(results), cells) else { return Vec::new() };
    let latency = match comparison.objection(results) {
        None => {
            [vec![comparison.cost()], comparison.latencies(), vec![comparison.overlaps()]].concat()
        }
        objection => vec![objection],
    };
    latency.into_iter().chain([comparison.benefit()]).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::Protocol;
    use crate::reports::fixtures::{done, results};
    use crate::reports::summary::cells;

    #[test]
    fn the_knee_is_only_reported_where_both_lines_show() {
        let of = |points: &[(f64, f64)]| {
            knee(
                &points
                    .iter()
                    .map(|(x, y)| Point { x: *x, y: *y, ..Point::default() })
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(of(&[(0.0, 130.0), (30.0, 130.0), (40.0, 146.0), (100.0, 266.0)]), Some(32.0));
        for (why, points) in [
            ("flat", [(0.0, 64.0), (10.0, 64.0), (20.0, 64.0)]),
            ("rising", [(10.0, 20.0), (20.0, 40.0), (40.0, 80.0)]),
            ("one rising point", [(0.0, 64.0), (4.0, 64.0), (40.0, 300.0)]),
            ("too steep", [(0.0, 64.0), (40.0, 160.0), (60.0, 240.0)]),
        ] {
            assert_eq!(of(&points), None, "{why}");
        }
    }

    #[test]
    fn findings_do_not_pool_transaction_types() {
        let text = "epsilon = ['0ms', '4ms']\nprotocol = ['commit_wait', 'calvin']";
        let results = results(text, |_| vec![done(0, 0, &[64.0; 20]), done(1, 0, &[12.0; 20])]);
        let found = findings(&results, &cells(&results));
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("of \"write\"") && found[0].contains("is 64 ms"), "{found:?}");
        assert!(found[1].contains("of \"read\"") && found[1].contains("is 12 ms"), "{found:?}");
    }

    #[test]
    fn findings_state_cost_latency_and_benefit() {
        let text = "epsilon = ['0ms', '20ms', '40ms', '100ms']\n\
                    protocol = ['commit_wait', 'two_phase', 'calvin']\n[workload]\nname = ['rows', 'pairs']";
        let mut results = results(text, |settings| {
            let latency = match settings.protocol {
                Protocol::CommitWait => (2.0 * millis(settings.epsilon.0)).max(64.0),
                Protocol::TwoPhase => 64.0,
                Protocol::Calvin => 90.0,
            };
            vec![done(0, 0, &[latency; 20]), done(0, 1, &[latency + 60.0; 20])]
        });
        for run in results.runs.iter_mut().filter(|run| is_pairs(run)) {
            run.settings.skew.0 = 2 * run.settings.epsilon.0;
            let is_wrong =
                run.settings.protocol == Protocol::TwoPhase && millis(run.settings.skew.0) > 64.0;
            run.outcome.costs.insert("reversed".to_owned(), f64::from(is_wrong));
        }
        assert_eq!(
            findings(&results, &cells(&results)),
            [
                "Commit wait adds no latency up to ε = 32 ms, because the wait overlaps with the commit; \
                 beyond that, each millisecond of ε adds two.",
                "At ε = 0 ms the median latency, across the plotted settings, is 64 to 124 ms with commit wait, \
                 64 to 124 ms with plain 2PC and 90 to 150 ms with Calvin; at ε = 100 ms it is 200 to 260 ms \
                 with commit wait, 64 to 124 ms with plain 2PC and 90 to 150 ms with Calvin.",
                "With clocks 2ε apart, the later of two causally ordered transactions got the earlier \
                 timestamp for up to 100% of the pairs with plain 2PC (in this sweep, from ε = 40 ms), and for no pair \
                 with commit wait or Calvin.",
            ]
        );
    }
}
