//! Divides summary rows into panels and series.
//!
//! A *dimension* is a swept key, the transaction type or the clients' region. One dimension may be
//! the x axis and one tells the series apart; each combination of the others is a panel. The
//! transaction type always separates panels.

use std::collections::BTreeMap;

use super::figure::{OTHER_STYLES, Panel, Style, Symbol};
use crate::experiments::{PRESET_KEYS, Span};
use crate::reports::interval::mean;
use crate::reports::summary::Cell;
use crate::reports::{caveats, distinct, enumerated, millis, protocol_label};

/// Further panels are left out.
pub(super) const MAX_PANELS: usize = 24;

/// If all regions need more panels, only the fastest and the slowest are shown.
const MAX_REGIONAL_PANELS: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dimension {
    Transaction,
    Key(usize),
    Region,
}

/// How finely rows are divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    /// One row for each configuration.
    Configuration,
    /// By transaction type, over all regions.
    Transaction,
    /// By transaction type and region.
    Region,
    /// By region, for what all transaction types have in common.
    RegionOnly,
}

/// The rows of one panel, by the index of their series.
pub(super) struct Facet<'a> {
    pub title: String,
    pub series: BTreeMap<usize, Vec<&'a Cell<'a>>>,
}

pub(super) struct Facets<'a> {
    /// The style and label of each series.
    pub series: Vec<(Style, String)>,
    pub shown: Vec<Facet<'a>>,
    pub columns: usize,
    /// The number of panels, with those left out.
    pub wanted: usize,
    /// What was wrong with the runs, and what was pooled or left out.
    pub notes: Vec<String>,
}

/// A swept value as a number; durations are in milliseconds.
pub(super) fn number(value: &str) -> Option<f64> {
    let span = || serde_json::from_value::<Span>(value.into()).ok().map(|span| millis(span.0));
    value.parse().ok().or_else(span).filter(|number: &f64| number.is_finite() && *number >= 0.0)
}

/// A swept key as plots name it.
pub(super) fn key_label(key: &str) -> &str {
    match key {
        "epsilon" => "ε",
        "name" => "workload",
        "url" => "server",
        other => other,
    }
}

/// A topology's name without its folder and extension.
pub(super) fn topology_label(topology: &str) -> &str {
    topology.rsplit('/').next().unwrap_or_default().trim_end_matches(".csv")
}

impl Dimension {
    fn value<'a>(self, cell: &'a Cell<'_>) -> &'a str {
        match self {
            Self::Transaction => &cell.row.transaction,
            Self::Key(at) => &cell.row.values[at],
            Self::Region => &cell.row.region,
        }
    }

    fn label(self, keys: &[String], cell: &Cell<'_>) -> String {
        let value = self.value(cell);
        match self {
            Self::Transaction => value.to_owned(),
            Self::Region => format!("clients in {value}"),
            Self::Key(at) => match keys[at].as_str() {
                "protocol" => protocol_label(cell.protocol()).to_owned(),
                "topology" => topology_label(value).to_owned(),
                "name" | "url" => value.to_owned(),
                "lock-policy" | "lock_policy" => value.replace('_', "-"),
                "operation" | "isolation-level" | "isolation_level" => value.replace('_', " "),
                key => format!("{} = {value}", key_label(key)),
            },
        }
    }
}

impl<'a> Facets<'a> {
    /// Separates the regions, whose latencies must not be pooled.
    pub fn regional(keys: &[String], cells: &[&'a Cell<'a>], axis: Option<usize>) -> Self {
        let all = Self::new(keys, cells, axis, Detail::Region);
        let mut medians: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
        for cell in cells.iter().filter(|cell| !cell.scope.is_total) {
            medians
                .entry(&cell.row.region)
                .or_default()
                .push(cell.number("p50_ms").unwrap_or(f64::INFINITY));
        }
        let mut regions: Vec<_> =
            medians.iter().map(|(name, all)| (mean(all).unwrap_or(0.0), *name)).collect();
        regions.sort_by(|one, other| one.0.total_cmp(&other.0));
        let ([(_, fastest), _, .., (_, slowest)], true) =
            (&regions[..], all.wanted > MAX_REGIONAL_PANELS)
        else {
            return all;
        };
        let mut cells = cells.to_vec();
        cells.retain(|cell| {
            cell.scope.is_total || [*fastest, *slowest].contains(&cell.row.region.as_str())
        });
        let mut ends = Self::new(keys, &cells, axis, Detail::Region);
        ends.notes.push(format!(
            "Only the fastest and the slowest of {} regions are shown.",
            regions.len()
        ));
        ends
    }

    pub fn new(
        keys: &[String],
        cells: &[&'a Cell<'a>],
        axis: Option<usize>,
        detail: Detail,
    ) -> Self {
        let caveats =
            caveats::of(cells.iter().filter(|cell| cell.scope.is_first).flat_map(|cell| cell.runs));
        let caution =
            (!caveats.is_empty()).then(|| format!("In some runs, {}.", enumerated(&caveats)));
        let is_on_servers = cells.iter().any(|cell| cell.runs[0].settings.is_on_server());
        let has_regions = cells.iter().any(|cell| !cell.scope.is_total);
        let by_region = matches!(detail, Detail::Region | Detail::RegionOnly) && has_regions;
        let mut cells = cells.to_vec();
        cells.retain(|cell| match detail {
            Detail::Configuration => cell.scope.is_first,
            _ if by_region => cell.scope.region.is_some(),
            _ => cell.scope.is_total,
        });
        let values =
            |dimension: Dimension| distinct(cells.iter().map(|cell| dimension.value(cell)));
        let mut dimensions: Vec<Dimension> = (0..keys.len())
            .filter(|at| Some(*at) != axis)
            .map(Dimension::Key)
            .chain(by_region.then_some(Dimension::Region))
            .filter(|dimension| values(*dimension).len() > 1)
            .collect();

        let mut protocols = distinct(cells.iter().map(|cell| cell.protocol()));
        protocols.sort_unstable();
        let is_protocol = |dimension: &Dimension| matches!(dimension, Dimension::Key(at) if PRESET_KEYS.contains(&keys[*at].as_str()));
        dimensions.retain(|dimension| !is_protocol(dimension));
        // Values that never meet in one panel, such as operations, make poor series.
        let other = dimensions.iter().copied().rev().find(|dimension| {
            let pairs = cells.iter().map(|cell| (&cell.row.transaction, dimension.value(cell)));
            protocols.len() == 1
                && values(*dimension).len() <= OTHER_STYLES.len()
                && distinct(pairs).len() > values(Dimension::Transaction).len()
        });
        dimensions.retain(|dimension| Some(*dimension) != other);
        let names = other.map_or_default(values);
        let index = |cell: &Cell<'_>| match other {
            Some(other) => names.iter().position(|name| *name == other.value(cell)),
            None => protocols.iter().position(|protocol| *protocol == cell.protocol()),
        };
        let mut series = BTreeMap::new();
        if matches!(detail, Detail::Transaction | Detail::Region) {
            dimensions.insert(0, Dimension::Transaction);
        }

        // Panels are ordered by the first appearance of each dimension's values.
        let ranks: Vec<BTreeMap<&str, usize>> = dimensions
            .iter()
            .map(|dimension| values(*dimension).into_iter().zip(0..).collect())
            .collect();
        let mut facets: BTreeMap<Vec<usize>, Facet<'a>> = BTreeMap::new();
        for cell in &cells {
            let at = index(cell).unwrap_or(0);
            series.entry(at).or_insert_with(|| match other {
                Some(other) => (OTHER_STYLES[at], other.label(keys, cell)),
                None if is_on_servers => (OTHER_STYLES[0], "measured".to_owned()),
                None => (Style::of(cell.protocol()), protocol_label(cell.protocol()).to_owned()),
            });
            let rank = dimensions.iter().zip(&ranks).map(|(of, ranks)| ranks[of.value(cell)]);
            let facet = facets.entry(rank.collect()).or_insert_with(|| {
                let labels = dimensions.iter().map(|dimension| dimension.label(keys, cell));
                Facet { title: distinct(labels).join(", "), series: BTreeMap::new() }
            });
            facet.series.entry(at).or_default().push(cell);
        }

        let wanted = facets.len();
        let mut notes = Vec::from_iter(caution);
        if let (Some(_), [protocol], false) = (other, &protocols[..], is_on_servers) {
            notes.push(format!("The protocol is {}.", protocol_label(*protocol)));
        }
        if has_regions && !by_region {
            notes.push("The clients of all regions are pooled.".to_owned());
        }
        if wanted > MAX_PANELS {
            notes.push(format!("Only the first {MAX_PANELS} of {wanted} panels are shown; summary.csv has all results."));
        }
        Self {
            series: series.into_values().collect(),
            shown: facets.into_values().take(MAX_PANELS).collect(),
            columns: columns(wanted.min(MAX_PANELS), ranks.last().map_or(1, BTreeMap::len)),
            wanted,
            notes,
        }
    }

    pub fn legend(&self) -> Vec<(Symbol, String)> {
        self.series.iter().map(|(style, label)| (Symbol::Line(*style), label.clone())).collect()
    }

    /// The height of a panel.
    pub fn height(&self) -> i32 {
        match self.shown.len().div_ceil(self.columns) {
            1 => 240,
            2 => 170,
            _ => 135,
        }
    }

    /// Builds the panels; `fill` adds one series, given by its index and rows.
    pub fn panels(&self, mut fill: impl FnMut(&mut Panel, usize, &[&'a Cell<'a>])) -> Vec<Panel> {
        let panel = |facet: &Facet<'a>| {
            let mut panel = Panel { title: facet.title.clone(), ..Panel::default() };
            facet.series.iter().for_each(|(at, cells)| fill(&mut panel, *at, cells));
            panel
        };
        self.shown.iter().map(panel).collect()
    }
}

/// The number of columns. If possible, a column keeps one of the `last` dimension's values.
fn columns(panels: usize, last: usize) -> usize {
    match (panels, last) {
        (0..=3, _) => panels.max(1),
        (_, 3 | 4) if panels.is_multiple_of(last) => last,
        (4 | 6, 2) | (4, _) => 2,
        (_, 6) => 3,
        (_, 2) | (10.., _) => 4,
        _ => 3,
    }
}
