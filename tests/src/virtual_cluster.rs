//! Clusters in virtual time, and sessions on them.

use std::sync::Arc;
use std::time::Duration;

use meridian_replication::net::Topology;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::{Cluster, ClusterOptions};
use meridian_sql::SessionParameters;
use meridian_truetime::World;
use meridian_txn::{CommitProtocol, ConcurrencyOptions};

/// A cluster with one node for each region of a shipped topology, disks in memory, right clocks
/// with a constant uncertainty.
///
/// # Panics
/// When it doesn't start: a test's cluster has to.
pub async fn start(world: World, topology: &str, epsilon: Duration) -> Arc<Cluster> {
    start_with(world, topology, epsilon, CommitProtocol::default()).await
}

/// The same with another protocol.
///
/// # Panics
/// When it doesn't start.
pub async fn start_with(
    world: World,
    topology: &str,
    epsilon: Duration,
    protocol: CommitProtocol,
) -> Arc<Cluster> {
    start_with_concurrency(world, topology, epsilon, protocol, ConcurrencyOptions::default()).await
}

/// The same with other isolation levels or another lock policy. A protocol in `concurrency`
/// overrides `protocol`.
///
/// # Panics
/// When it doesn't start.
pub async fn start_with_concurrency(
    world: World,
    topology: &str,
    epsilon: Duration,
    protocol: CommitProtocol,
    concurrency: ConcurrencyOptions,
) -> Arc<Cluster> {
    let topology = Topology::load(topology).expect("a shipped topology");
    let nodes = topology.regions().len();
    let options =
        ClusterOptions { protocol, ..ClusterOptions::in_memory(topology, nodes, epsilon) };
    Cluster::start_with(world, options, concurrency.into()).await.expect("the cluster starts")
}

/// A session on a node.
///
/// # Panics
/// When the node doesn't run.
pub fn session(cluster: &Cluster, node: u64) -> SessionClient {
    let engine = cluster.engine(node).expect("the node runs");
    SessionClient::new(engine.session(SessionParameters::default()).expect("a session"))
}
