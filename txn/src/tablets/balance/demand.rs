//! The controller's estimate of the load: where each tablet's requests come from, which tablets commit
//! together, and how busy each node is. Rates are moving averages of the nodes' reports.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Moment;
use serde::{Deserialize, Serialize};

use super::groups::{Group, Site};

/// The time constant of the moving averages, and how long a new source must last before it counts.
const WINDOW: Duration = Duration::from_secs(5);
/// A tablet with fewer requests per second is idle.
const MIN_RATE: f64 = 2.0;
/// A smaller rate is forgotten.
const NEGLIGIBLE: f64 = 0.01;
/// The share of a tablet's requests that makes a node or a region their source.
const GAINS_SOURCE: f64 = 2.0 / 3.0;
/// The share above which it stays the source.
const KEEPS_SOURCE: f64 = 0.5;
/// Two tablets are partners if the less busy one has at most this many requests for each common commit.
const REQUESTS_PER_COMMIT: f64 = 20.0;
/// How long the averages need to reflect the move of a busy tablet's leader.
const SETTLING: Duration = Duration::from_secs(15);
/// How long a busy tablet's leader stays after a move.
const COOLDOWN: Duration = Duration::from_secs(30);

/// What one node has done for clients during a period.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) period: Duration,
    /// The processor time that it has used, per core.
    pub(crate) busy: Duration,
    /// The requests to each tablet, by the gateway that the client is connected to.
    pub(crate) requests: BTreeMap<(TabletId, NodeId), u64>,
    /// The commits in pairs of tablets.
    pub(crate) commits: BTreeMap<(TabletId, TabletId), u64>,
}

/// Where most of a tablet's requests come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) gateway: Option<NodeId>,
    pub(super) region: Option<String>,
}

#[derive(Debug, Default)]
struct TabletDemand {
    /// Requests per second, by gateway.
    rates: BTreeMap<NodeId, f64>,
    /// The source when the tablet was last busy.
    source: Source,
    /// The source that the rates show, and since when they have.
    candidate: Option<(Source, Moment)>,
    leader: Option<NodeId>,
    /// When the preferred leader last changed while the tablet was busy.
    moved: Option<Moment>,
}

impl TabletDemand {
    fn rate(&self) -> f64 {
        self.rates.values().sum()
    }

    /// Updates the source after a period with requests.
    fn find_source(&mut self, now: Moment, sites: &BTreeMap<NodeId, Site>) {
        let mut regions: BTreeMap<String, f64> = BTreeMap::new();
        for (gateway, site) in sites {
            *regions.entry(site.region.clone()).or_default() +=
                self.rates.get(gateway).copied().unwrap_or_default();
        }
        let found = Source {
            gateway: dominant(&self.rates, self.source.gateway.as_ref()),
            region: dominant(&regions, self.source.region.as_ref()),
        };
        match &self.candidate {
            Some((candidate, since)) if *candidate == found => {
                if now.since(*since) >= WINDOW {
                    self.source = found;
                }
            }
            _ => self.candidate = Some((found, now)),
        }
    }
}

fn dominant<K: Clone + Ord>(rates: &BTreeMap<K, f64>, present: Option<&K>) -> Option<K> {
    let total: f64 = rates.values().sum();
    let share = |key: &K| if Some(key) == present { KEEPS_SOURCE } else { GAINS_SOURCE };
    rates.iter().find(|(key, rate)| **rate > total * share(key)).map(|(key, _)| key.clone())
}

fn decay<K: Ord>(rates: &mut BTreeMap<K, f64>, factor: f64) {
    rates.retain(|_, rate| {
        *rate *= factor;
        *rate > NEGLIGIBLE
    });
}

#[derive(Debug, Default)]
pub(crate) struct Demand {
    tablets: BTreeMap<TabletId, TabletDemand>,
    /// Commits per second.
    commits: BTreeMap<(TabletId, TabletId), f64>,
    utilization: BTreeMap<NodeId, f64>,
    updated: Option<Moment>,
}

impl Demand {
    /// Adds one round of reports.
    pub(crate) fn update<'u>(
        &mut self,
        now: Moment,
        reports: impl Iterator<Item = (NodeId, &'u Usage)>,
        sites: &BTreeMap<NodeId, Site>,
        groups: &[Group],
    ) {
        // The first reports cover an unknown past.
        let Some(before) = self.updated.replace(now) else { return };
        let kept = WINDOW.div_duration_f64(WINDOW + now.since(before));
        self.tablets.values_mut().for_each(|tablet| decay(&mut tablet.rates, kept));
        decay(&mut self.commits, kept);
        decay(&mut self.utilization, kept);
        let mut used = Vec::new();
        for (node, usage) in reports.filter(|(_, usage)| !usage.period.is_zero()) {
            let weight = (1.0 - kept) / usage.period.as_secs_f64();
            let rate = |count: u64| f64::from(u32::try_from(count).unwrap_or(u32::MAX)) * weight;
            *self.utilization.entry(node).or_default() += usage.busy.as_secs_f64() * weight;
            for (&(tablet, gateway), &count) in &usage.requests {
                *self.tablets.entry(tablet).or_default().rates.entry(gateway).or_default() +=
                    rate(count);
                used.push(tablet);
            }
            for (pair, count) in &usage.commits {
                *self.commits.entry(*pair).or_default() += rate(*count);
            }
        }
        used.sort_unstable();
        for Group { descriptor, .. } in groups {
            let Some(tablet) = self.tablets.get_mut(&descriptor.id) else { continue };
            let leader = tablet.leader.replace(descriptor.preferred_leader);
            if tablet.rate() < MIN_RATE {
                tablet.candidate = None;
                continue;
            }
            if leader.is_some_and(|it| it != descriptor.preferred_leader) {
                tablet.moved = Some(now);
            }
            if used.binary_search(&descriptor.id).is_ok() {
                tablet.find_source(now, sites);
            }
        }
    }

    /// Forgets the tablets that no longer exist.
    pub(crate) fn retain(&mut self, exists: impl Fn(TabletId) -> bool) {
        self.tablets.retain(|tablet, _| exists(*tablet));
    }

    /// A tablet's requests per second.
    pub(super) fn rate(&self, tablet: TabletId) -> f64 {
        self.tablets.get(&tablet).map_or(0.0, TabletDemand::rate)
    }

    pub(super) fn is_busy(&self, tablet: TabletId) -> bool {
        self.rate(tablet) >= MIN_RATE
    }

    pub(super) fn source(&self, tablet: TabletId) -> &Source {
        static NONE: Source = Source { gateway: None, region: None };
        self.tablets.get(&tablet).map_or(&NONE, |it| &it.source)
    }

    /// Whether a tablet is idle, or has a steady source and a leader that has not moved lately.
    pub(super) fn may_move(&self, tablet: TabletId) -> bool {
        self.tablets.get(&tablet).filter(|it| it.rate() >= MIN_RATE).is_none_or(|it| {
            let is_steady = |(source, since): &(Source, Moment)| {
                *source == it.source && self.is_past(*since, WINDOW)
            };
            it.candidate.as_ref().is_some_and(is_steady)
                && it.moved.is_none_or(|at| self.is_past(at, COOLDOWN))
        })
    }

    /// Whether the nodes' utilization reflects where the busy tablets are led now.
    pub(super) fn is_settled(&self) -> bool {
        self.tablets.values().filter_map(|it| it.moved).all(|at| self.is_past(at, SETTLING))
    }

    fn is_past(&self, since: Moment, time: Duration) -> bool {
        self.updated.is_some_and(|now| now.since(since) >= time)
    }

    /// The share of its processor time that a node uses.
    pub(super) fn utilization(&self, node: NodeId) -> f64 {
        self.utilization.get(&node).copied().unwrap_or_default()
    }

    /// The pairs of busy tablets that often commit together.
    pub(super) fn partners(&self) -> impl Iterator<Item = (TabletId, TabletId)> {
        self.commits.iter().filter_map(|(&(one, other), commits)| {
            let requests = self.rate(one).min(self.rate(other));
            (requests >= MIN_RATE && commits * REQUESTS_PER_COMMIT >= requests)
                .then_some((one, other))
        })
    }
}
