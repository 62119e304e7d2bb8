//! Reads back the state of a run's cluster.

use std::collections::{BTreeMap, BTreeSet};

use meridian_lab::experiments::Protocol;
use meridian_lab::experiments::outcome::ClusterState;
use meridian_replication::net::LinkSettings;
use meridian_storage::NodeId;
use meridian_truetime::ClockSettings;

use super::testbed::Testbed;
use crate::common::{running_nodes, user_tablets};

/// What a setup file can change, but the saved tables do not keep.
pub(super) struct Unsaved {
    nodes: usize,
    clocks: Vec<(u64, ClockSettings)>,
    links: Vec<LinkSettings>,
}

impl Unsaved {
    /// The functions that have made another state of this one, and the settings to use instead.
    pub(super) fn changed_by(&self, later: &Self) -> Option<(&'static str, &'static str)> {
        let changes = [
            (self.nodes != later.nodes, ("stopping or adding a node", "nodes or [[fault]]")),
            (self.clocks != later.clocks, ("meridian.set_clock", "epsilon, clocks or skew")),
            (
                self.links != later.links,
                (
                    "meridian.set_latency or meridian.partition",
                    "topology, jitter, loss or [[fault]]",
                ),
            ),
        ];
        changes.into_iter().find_map(|(differs, change)| differs.then_some(change))
    }
}

impl Testbed<'_> {
    pub(super) fn unsaved(&self) -> Unsaved {
        let clock = |node| Some((node, self.cluster.clock(node)?.reading().settings));
        Unsaved {
            nodes: running_nodes(&self.cluster).len(),
            clocks: self.cluster.numbers().into_iter().filter_map(clock).collect(),
            links: self.cluster.network().links().into_iter().map(|it| it.settings).collect(),
        }
    }

    pub(super) fn cluster_state(&self) -> ClusterState {
        let mut state = ClusterState::default();
        (state.placement, state.clocks) = (self.placement(), self.clocks());
        state
    }

    fn placement(&self) -> Vec<String> {
        let (kind, groups): (_, Vec<_>) = if self.settings.protocol == Protocol::Calvin {
            let all = running_nodes(&self.cluster).first().map_or_default(|it| it.sequencers());
            ("sequencer", all.into_iter().map(|it| (Some(it.preferred_leader), it)).collect())
        } else {
            (
                "tablet",
                user_tablets(&self.cluster)
                    .values()
                    .map(|it| (it[0].leader, it[0].descriptor.clone()))
                    .collect(),
            )
        };
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for (leader, group) in &groups {
            let roles = [
                ("leader", leader.as_slice()),
                ("voters", &group.voters),
                ("read-only replicas", &group.read_only),
            ];
            let roles =
                roles.into_iter().filter(|(_, nodes)| !nodes.is_empty()).map(|(role, nodes)| {
                    let mut regions: Vec<_> = nodes.iter().map(|it| self.region_of(*it)).collect();
                    regions.sort_unstable();
                    format!("{role} in {}", regions.join(", "))
                });
            *counts.entry(roles.collect::<Vec<_>>().join("; ")).or_default() += 1;
        }
        let line = |(roles, count)| {
            format!("{count} {kind}{}: {roles}", if count == 1 { "" } else { "s" })
        };
        counts.into_iter().map(line).collect()
    }

    fn clocks(&self) -> Vec<String> {
        let mut regions: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for (node, clock) in self.unsaved().clocks {
            let mut text = format!("ε = {:?}", clock.floor);
            if clock.drift_bound_ppm > 0.0 {
                text += &format!(
                    ", growing by {} µs per second for {:?}",
                    clock.drift_bound_ppm, clock.poll
                );
            }
            if clock.offset_nanos != 0 {
                text += &format!(", offset {:+} µs", clock.offset_nanos / 1_000);
            }
            regions.entry(text).or_default().insert(self.region_of(NodeId::new(node)));
        }
        regions
            .into_iter()
            .map(|(clock, all)| format!("{}: {clock}", Vec::from_iter(all).join(", ")))
            .collect()
    }
}
