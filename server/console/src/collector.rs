//! Turns the nodes' events into Prometheus counters and histograms, and into the history of the load.
//!
//! Every series is registered at the start, so its labels are bounded and it begins at zero.
//! Recording an event then needs no lookup by name.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use meridian_server_node::monitoring::LocalNodes;
use meridian_truetime::events::{AbortCause, Event, Observer, Phase, StorageFile};
use meridian_truetime::{Env, EnvironmentExt, World};
use meridian_txn::{CommitProtocol, Protocol};
use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram, with_local_recorder,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

use crate::load::{self, LoadHistory};

/// The upper bounds of all histograms' buckets, in seconds. Most lie among wide-area round trips.
const BUCKETS: [f64; 22] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.15, 0.2, 0.3,
    0.4, 0.5, 0.75, 1.0, 2.5, 5.0, 10.0, 30.0,
];

/// Collects the events of the nodes in one process.
pub struct Collector {
    protocol: Protocol,
    nodes: BTreeMap<u64, NodeSeries>,
    prometheus: PrometheusHandle,
    load: LoadHistory,
}

struct NodeSeries {
    commits: Vec<CommitSeries>,
    aborts: BTreeMap<AbortCause, Counter>,
    syncs: BTreeMap<StorageFile, Histogram>,
    lock_waits: Histogram,
    elections: Counter,
    connections: Gauge,
}

struct CommitSeries {
    protocol: &'static str,
    count: Counter,
    commit: Histogram,
    transaction: Histogram,
    phases: Vec<(Phase, Histogram)>,
}

/// The phases that a cluster's transactions have, in the order of time.
fn phases_of(protocol: Protocol) -> &'static [Phase] {
    use Phase::{
        CommitWait, EpochWait, Execute, Locks, Network, Prepare, RemoteReads, Replicate,
        ScheduleWait, Statements,
    };
    if protocol.mechanisms().is_some() {
        &[Statements, Locks, Network, Prepare, Replicate, CommitWait]
    } else {
        &[Statements, Network, EpochWait, Replicate, ScheduleWait, RemoteReads, Execute]
    }
}

/// The protocols that sessions can choose in a cluster with this default.
pub(crate) fn session_protocols(default: Protocol) -> impl Iterator<Item = Protocol> {
    Protocol::ALL.iter().copied().filter(move |it| default.can_switch_to(*it))
}

impl Collector {
    /// [`Self::install_for`] with a [`CommitProtocol`].
    #[must_use]
    pub fn install(world: &World, nodes: &[u64], protocol: CommitProtocol) -> Arc<Self> {
        Self::install_for(world, nodes, protocol.into())
    }

    /// Observes the `nodes` of a world, whose default commit protocol is `protocol`.
    ///
    /// # Panics
    /// Never: the buckets are not empty.
    #[must_use]
    pub fn install_for(world: &World, nodes: &[u64], protocol: Protocol) -> Arc<Self> {
        let builder = PrometheusBuilder::new().set_buckets(&BUCKETS).expect("there are buckets");
        let recorder = builder.build_recorder();
        let nodes = with_local_recorder(&recorder, || {
            describe();
            nodes.iter().map(|&node| (node, NodeSeries::register(node, protocol))).collect()
        });
        let load = LoadHistory::new(phases_of(protocol));
        let collector = Arc::new(Self { protocol, nodes, prometheus: recorder.handle(), load });
        world.set_observer(Arc::clone(&collector) as Arc<dyn Observer>);
        collector
    }

    /// The counters and histograms in Prometheus's text format.
    #[must_use]
    pub fn render(&self) -> String {
        self.prometheus.render()
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub(crate) fn load(&self) -> &LoadHistory {
        &self.load
    }

    /// Extends the history of the load, and moves the histograms' pending values into their buckets
    /// so that they do not pile up between scrapes.
    pub(crate) async fn sample(
        self: Arc<Self>,
        world: World,
        nodes: Arc<dyn LocalNodes>,
        env: Env,
    ) {
        let mut last = env.moment();
        loop {
            env.sleep(load::INTERVAL).await;
            let running = nodes.local_nodes().into_iter().filter_map(|node| node.serving);
            let epsilon = running.map(|(node, _)| node.clock().now().epsilon()).max();
            let now = env.moment();
            self.load.close_interval(world.true_time(), now.since(last), epsilon);
            self.prometheus.run_upkeep();
            last = now;
        }
    }
}

fn describe() {
    describe_counter!(
        "meridian_commits_total",
        "Committed read-write transactions, at their gateway."
    );
    describe_histogram!(
        "meridian_commit_duration_seconds",
        "Time from the request to commit until its answer."
    );
    describe_histogram!(
        "meridian_transaction_duration_seconds",
        "Time of a committed transaction, from its first statement."
    );
    describe_histogram!(
        "meridian_transaction_phase_seconds",
        "Time of a committed transaction in each phase."
    );
    describe_counter!(
        "meridian_aborts_total",
        "Attempts at read-write transactions that ended without a confirmed commit."
    );
    describe_histogram!(
        "meridian_lock_wait_seconds",
        "Waits of blocked lock requests, at the tablet's leader."
    );
    describe_counter!(
        "meridian_raft_elections_won_total",
        "Terms in which a replica of this node became the leader."
    );
    describe_histogram!(
        "meridian_storage_sync_seconds",
        "Time to write and sync one group of writes."
    );
    describe_gauge!("meridian_connections", "Open sessions of SQL clients.");
}

impl NodeSeries {
    fn register(node: u64, default: Protocol) -> Self {
        let node = node.to_string();
        let aborts = |cause: &AbortCause| {
            let series =
                counter!("meridian_aborts_total", "node" => node.clone(), "cause" => cause.name());
            (*cause, series)
        };
        let syncs = |file: &StorageFile| {
            let labels = [("node", node.clone()), ("file", file.name().to_owned())];
            (*file, histogram!("meridian_storage_sync_seconds", &labels))
        };
        let labels = [("node", node.clone())];
        Self {
            commits: session_protocols(default)
                .map(|it| CommitSeries::register(&node, it))
                .collect(),
            aborts: AbortCause::ALL.iter().map(aborts).collect(),
            syncs: StorageFile::ALL.iter().map(syncs).collect(),
            lock_waits: histogram!("meridian_lock_wait_seconds", &labels),
            elections: counter!("meridian_raft_elections_won_total", &labels),
            connections: gauge!("meridian_connections", &labels),
        }
    }
}

impl CommitSeries {
    fn register(node: &str, protocol: Protocol) -> Self {
        let labels = [("node", node.to_owned()), ("protocol", protocol.name().to_owned())];
        let phase = |phase: &Phase| {
            let labels = [&labels[..], &[("phase", phase.name().to_owned())]].concat();
            (*phase, histogram!("meridian_transaction_phase_seconds", &labels))
        };
        Self {
            protocol: protocol.name(),
            count: counter!("meridian_commits_total", &labels),
            commit: histogram!("meridian_commit_duration_seconds", &labels),
            transaction: histogram!("meridian_transaction_duration_seconds", &labels),
            phases: phases_of(protocol).iter().map(phase).collect(),
        }
    }
}

impl Observer for Collector {
    fn observe(&self, node: u64, event: &Event) {
        let Some(series) = self.nodes.get(&node) else { return };
        match event {
            Event::Commit { protocol, commit, phases } => {
                self.load.record_commit(phases);
                for own in series.commits.iter().filter(|own| own.protocol == *protocol) {
                    own.count.increment(1);
                    own.commit.record(*commit);
                    own.transaction.record(phases.total());
                    own.phases.iter().for_each(|(phase, series)| series.record(phases[*phase]));
                }
            }
            Event::Abort(cause) => {
                self.load.record_abort();
                series.aborts[cause].increment(1);
            }
            Event::LockWait(time) => series.lock_waits.record(*time),
            Event::Elected => series.elections.increment(1),
            Event::Sync(file, time) => series.syncs[file].record(*time),
            Event::Connected => series.connections.increment(1),
            Event::Disconnected => series.connections.decrement(1),
            _ => {}
        }
    }
}

impl fmt::Debug for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Collector").field("nodes", &self.nodes.keys()).finish_non_exhaustive()
    }
}
