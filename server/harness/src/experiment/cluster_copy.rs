//! Traces a transaction on a virtual copy of a running demo: its nodes, latencies and clocks, without
//! its data, load and faults.
//!
//! The copy is serialized and traced in a child process, because a virtual world replaces the
//! process's source of entropy.

use std::time::Duration;

use meridian_lab::experiments::{Preset, Settings, Span};
use meridian_lab::reports::Timeline;
use meridian_replication::net::{LinkSettings, Topology, TopologyError};
use meridian_server_node::cluster::{Cluster, ClusterOptions, DEFAULT_VOTERS};
use meridian_storage::NodeId;
use meridian_truetime::{ClockSettings, CostModel, World};
use meridian_txn::{CommitProtocol, ConcurrencyOptions, PlacementChange, Protocol, failpoints};
use serde::{Deserialize, Serialize};

use super::testbed::{Testbed, TestbedError};
use super::trace;

/// The shape of a demo, and the transaction to trace on it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterCopy {
    /// The regions that have nodes. Node `n` is in the `(n - 1) % regions`th.
    regions: Vec<String>,
    /// Each node's ε and its offset in nanoseconds.
    clocks: Vec<(Duration, i64)>,
    /// The latency from one node to another.
    links: Vec<(NodeId, NodeId, Duration)>,
    protocol: Protocol,
    epoch: Duration,
    partitions: usize,
    voters: Option<u8>,
    participants: u64,
    client_region: usize,
}

/// A traced transaction.
#[derive(Debug, Serialize)]
pub struct Traced {
    timeline: Timeline,
    /// The lane of the node that chose the commit timestamp; none under Calvin.
    coordinator: Option<usize>,
}

impl ClusterCopy {
    /// Describes a cluster as it is now. The client is in the region with the index `client_region`,
    /// and inserts a row into each of `participants` tablets.
    #[must_use]
    pub fn of(
        cluster: &Cluster,
        protocol: CommitProtocol,
        participants: u64,
        client_region: usize,
    ) -> Self {
        Self::with_preset(cluster, protocol.into(), participants, client_region)
    }

    /// Like [`Self::of`], with any protocol.
    #[must_use]
    pub fn with_preset(
        cluster: &Cluster,
        protocol: Protocol,
        participants: u64,
        client_region: usize,
    ) -> Self {
        let options = cluster.options();
        let clocks = options.nodes.iter().filter_map(|node| cluster.clock(node.number));
        let clocks = clocks.map(|clock| clock.reading());
        let links = cluster.network().links().into_iter();
        Self {
            regions: options.topology.regions().iter().take(options.nodes.len()).cloned().collect(),
            clocks: clocks.map(|it| (it.interval.epsilon(), it.true_offset_nanos)).collect(),
            links: links.map(|link| (link.from, link.to, link.settings.latency)).collect(),
            protocol,
            epoch: options.epoch,
            partitions: options.partitions,
            voters: options.placement.voters,
            participants,
            client_region,
        }
    }

    /// Runs the transaction in virtual time. Call it once in a process, on a new thread.
    ///
    /// # Errors
    /// When the copy cannot start, or a statement fails.
    pub fn trace(&self) -> Result<Traced, TestbedError> {
        let mut timeline = World::run_virtual(1, CostModel::default(), |world| self.record(world))?;
        for (node, region) in (1..timeline.lanes.len()).zip(self.regions.iter().cycle()) {
            timeline.lanes[node].name = format!("n{node} ({region})");
        }
        if self.protocol.mechanisms().is_none() {
            // Every epoch has a batch to apply, whether or not it has the transaction.
            timeline.steps.retain(|step| step.what != meridian_replication::failpoints::APPLIES);
        }
        let commits = [failpoints::WRITTEN, failpoints::VOTES_LOGGED, failpoints::DECIDED];
        let decision = timeline.steps.iter().find(|step| commits.contains(&step.what.as_str()));
        Ok(Traced { coordinator: decision.map(|step| step.lane), timeline })
    }

    async fn record(&self, world: World) -> Result<Timeline, TestbedError> {
        let nodes = self.clocks.len();
        let epsilon = self.clocks.iter().map(|(epsilon, _)| *epsilon).max().unwrap_or_default();
        let options = ClusterOptions {
            protocol: self.protocol.into(),
            epoch: self.epoch,
            partitions: self.partitions,
            placement: PlacementChange { voters: self.voters, ..PlacementChange::default() },
            ..ClusterOptions::in_memory(self.topology()?, nodes, epsilon)
        };
        let mut concurrency = ConcurrencyOptions::default();
        concurrency.protocol = Some(self.protocol);
        let cluster = Cluster::start_with(world, options, concurrency.into()).await?;
        for &(from, to, latency) in &self.links {
            cluster.network().set_link(from, to, LinkSettings { latency, ..Default::default() });
        }
        for (node, &(epsilon, offset_nanos)) in (1..).zip(&self.clocks) {
            let settings =
                ClockSettings { offset_nanos, faulty: true, ..ClockSettings::constant(epsilon) };
            cluster.clock(node).map_or(Ok(()), |clock| clock.set(settings))?;
        }
        let default_voters = u8::try_from(DEFAULT_VOTERS.min(nodes)).unwrap_or(1);
        let settings = Settings {
            epsilon: Span(epsilon),
            protocol: Preset::named(self.protocol.name()).unwrap_or_default().into(),
            replicas: self.voters.unwrap_or(default_voters),
            workload: trace::workload(self.participants),
            ..Settings::default()
        };
        let testbed = Testbed::on_cluster(cluster, &settings)?;
        trace::record(&testbed, self.client_region, None, None).await
    }

    /// The longest round trip between each two regions, from which Raft's timeouts follow. The regions
    /// get names that need no quoting.
    fn topology(&self) -> Result<Topology, TopologyError> {
        let count = self.regions.len() as u64;
        let region = |node: NodeId| (node.get() - 1) % count;
        let round_trip_ms = |a: u64, b: u64| {
            let links = self.links.iter().filter(|(from, to, _)| {
                a != b && [(a, b), (b, a)].contains(&(region(*from), region(*to)))
            });
            links.map(|(.., latency)| *latency).max().unwrap_or_default().as_secs_f64() * 2e3
        };
        let mut text: String = (0..count).map(|to| format!(",r{to}")).collect();
        for from in 0..count {
            text += &format!("\nr{from}");
            text.extend((0..count).map(|to| format!(",{:.3}", round_trip_ms(from, to))));
        }
        Topology::parse("copy", &format!("region{text}\n"))
    }
}
