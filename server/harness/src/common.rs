//! What simulations and experiments do alike to a cluster in this process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_lab::checkers::Order;
use meridian_server_node::cluster::Cluster;
use meridian_storage::TabletId;
use meridian_truetime::{Env, World};
use meridian_txn::{Node, Protocol, TabletStatus, TimestampSource, convergence};

/// A statement may need several commit waits and a failover, so a client's timeout grows by this
/// many times ε.
const TIMEOUT_IN_EPSILONS: u32 = 30;

/// The timeout for what takes at most `base` with perfect clocks.
pub(crate) fn timeout(base: Duration, epsilon: Duration) -> Duration {
    base + epsilon * TIMEOUT_IN_EPSILONS
}

/// Time and randomness for a client or an operator, which belong to no node.
pub(crate) fn client_env(world: &World, client: u64) -> Env {
    world.node(u64::MAX / 2 + client)
}

/// The order of transactions that a protocol promises.
pub(crate) fn promised_order(protocol: Protocol) -> Order {
    match protocol.mechanisms().map(|it| it.timestamps) {
        Some(TimestampSource::Local) => Order::Session,
        Some(TimestampSource::Hlc) => Order::PerKey,
        _ => Order::RealTime,
    }
}

pub(crate) fn running_nodes(cluster: &Cluster) -> Vec<Arc<Node>> {
    cluster.numbers().into_iter().filter_map(|node| cluster.node(node)).collect()
}

/// The replicas of every tablet but the system tablet, as the running nodes report them. There
/// are none while a disk has failed.
pub(crate) fn user_tablets(cluster: &Cluster) -> BTreeMap<TabletId, Vec<TabletStatus>> {
    let mut tablets = convergence::replicas(&running_nodes(cluster)).unwrap_or_default();
    tablets.pop_first();
    tablets
}

/// A hash of every message and its delivery time. Equal digests mean equal runs.
pub(crate) fn digest(cluster: &Cluster) -> String {
    format!("{:016x}", cluster.network().trace_hash())
}
