//! The cluster views and fault injection behind the schema `meridian`.
//!
//! A view reads each node's state directly, so it also works while the nodes cannot reach each
//! other.

mod faults;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_replication::net::LinkView;
use meridian_sql::cluster_view::{
    ClockChange, ClockRow, ClusterView, Effect, LinkChange, LinkRow, LockRow, NodeRow, Place,
    ReplicaRow, TabletRow,
};
use meridian_sql::{SqlError, SqlState};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::clock::ClockReading;
use meridian_truetime_macros::async_impl;
use meridian_txn::{NodeState, TabletDescriptor, TabletStatus};

use super::{Cluster, ClusterError};
use crate::monitoring::{LocalNode, LocalNodes};

/// A cluster's view, for the engines of its nodes, which the cluster owns.
#[derive(Debug)]
pub(super) struct View(Weak<Cluster>);

impl View {
    pub(super) fn new(cluster: Weak<Cluster>) -> Self {
        Self(cluster)
    }

    fn cluster(&self) -> Result<Arc<Cluster>, SqlError> {
        let stopping = || SqlError::new(SqlState::ADMIN_SHUTDOWN, "the cluster is stopping");
        self.0.upgrade().ok_or_else(stopping)
    }

    fn statuses(&self) -> Result<BTreeMap<TabletId, Vec<TabletStatus>>, SqlError> {
        let mut found: BTreeMap<TabletId, Vec<TabletStatus>> = BTreeMap::new();
        let cluster = self.cluster()?;
        for (_, node) in cluster.running().into_iter().filter(|(it, _)| !cluster.is_removed(*it)) {
            // `meridian.nodes` shows why a node cannot read its data.
            for status in node.replicas().unwrap_or_default() {
                found.entry(status.descriptor.id).or_default().push(status);
            }
        }
        Ok(found)
    }
}

#[expect(clippy::cast_precision_loss, reason = "an offset is far below 2^52 ns")]
fn offset_ms(reading: &ClockReading) -> f64 {
    reading.true_offset_nanos as f64 / 1e6
}

impl LocalNodes for Cluster {
    fn local_nodes(&self) -> Vec<LocalNode> {
        let links = self.network().links().into_iter().filter(|link| link.settings.cut);
        let cuts: Vec<_> = links.map(|link| (link.from.get(), link.to.get())).collect();
        let slots = self.lock();
        let is_cut_off = |node: u64| {
            let running = slots.iter().filter(|(_, slot)| slot.running.is_some());
            let (cut, reached): (Vec<u64>, Vec<u64>) = running
                .map(|(other, _)| *other)
                .partition(|&other| cuts.contains(&(node, other)) || cuts.contains(&(other, node)));
            cut.len() > reached.len()
        };
        let nodes = slots.iter().filter(|(_, slot)| !slot.is_removed).map(|(number, slot)| {
            let awake = slot.running.as_ref().filter(|running| !running.env.is_paused());
            LocalNode {
                number: *number,
                clock_offset_ms: Some(offset_ms(&slot.clock.reading())),
                is_cut_off: is_cut_off(*number),
                serving: awake.and_then(|running| {
                    Some((Arc::clone(&running.node), Arc::clone(&running.engine).downcast().ok()?))
                }),
            }
        });
        nodes.collect()
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

fn to_sql(cluster: &Cluster, error: &ClusterError) -> SqlError {
    match error {
        ClusterError::NoSuchNode { .. } => {
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, error.to_string())
                .hint(faults::known_nodes(cluster))
        }
        ClusterError::LastAwake { .. } => {
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string())
                .detail("There would be no node left to resume it from.")
                .hint("Give the pause a duration: pause => '5s'.")
        }
        error => SqlError::new(SqlState::CANNOT_CONNECT_NOW, error.to_string()),
    }
}

/// The leader of a tablet: the one that says so itself, in the latest term.
fn leader(replicas: &[TabletStatus]) -> Option<&TabletStatus> {
    let claims = replicas.iter().filter(|status| status.leader == Some(status.node));
    claims.max_by_key(|status| status.term)
}

/// The best-informed replica: the leader, or else the one that is furthest ahead.
fn best(replicas: &[TabletStatus]) -> Option<&TabletStatus> {
    leader(replicas).or_else(|| replicas.iter().max_by_key(|status| status.applied_index))
}

/// The tablets as their replicas describe them, and the `known` ones that have none on an `answering` node.
pub(crate) fn tablet_rows(
    region: impl Fn(NodeId) -> Option<String>,
    statuses: &BTreeMap<TabletId, Vec<TabletStatus>>,
    mut known: Vec<TabletDescriptor>,
    answering: &[NodeId],
) -> Vec<TabletRow> {
    known.retain(|it| {
        !statuses.contains_key(&it.id) && !it.replicas().any(|node| answering.contains(&node))
    });
    let reported =
        statuses.values().filter_map(|all| Some(tablet_row(&region, &best(all)?.descriptor, all)));
    reported.chain(known.iter().map(|it| tablet_row(&region, it, &[]))).collect()
}

fn tablet_row(
    region: impl Fn(NodeId) -> Option<String>,
    descriptor: &TabletDescriptor,
    replicas: &[TabletStatus],
) -> TabletRow {
    let (leader, best) = (leader(replicas), best(replicas));
    TabletRow {
        tablet: descriptor.id,
        start: descriptor.range.start.clone(),
        end: descriptor.range.end.clone(),
        replicas: descriptor.replicas().collect(),
        voters: descriptor.voters.clone(),
        read_only: descriptor.read_only.clone(),
        preferred_leader: descriptor.preferred_leader,
        placement: descriptor.placement.clone(),
        leader: leader.map(|status| status.node),
        leader_region: leader.and_then(|status| region(status.node)),
        size_bytes: best.map(|best| best.size_bytes),
        requests_per_second: leader.and_then(|leader| leader.requests_per_second),
        raft_term: best.map(|best| best.term),
        applied_index: best.map(|best| best.applied_index),
        generation: descriptor.generation.get(),
    }
}

/// The rows of one tablet's replicas.
pub(crate) fn replica_rows(replicas: &[TabletStatus]) -> impl Iterator<Item = ReplicaRow> + '_ {
    let ahead = leader(replicas).map(|leader| leader.last_index);
    let descriptor = best(replicas).map(|best| &best.descriptor);
    let role = move |node: NodeId| {
        let descriptor = descriptor?;
        let roles = [(&descriptor.voters, "voter"), (&descriptor.read_only, "read-only")];
        roles.into_iter().find(|(nodes, _)| nodes.contains(&node)).map(|(_, role)| role)
    };
    replicas.iter().map(move |status| ReplicaRow {
        tablet: status.descriptor.id,
        node: status.node,
        role: role(status.node),
        leads: status.leader == Some(status.node),
        raft_term: status.term,
        last_index: status.last_index,
        lag: ahead.map(|ahead| ahead.saturating_sub(status.last_index)),
        applied_index: status.applied_index,
        last_write: status.last_write,
        size_bytes: status.size_bytes,
    })
}

fn link_row(link: &LinkView, back: Duration) -> LinkRow {
    let settings = &link.settings;
    let state = match (settings.cut, settings.clogged) {
        (true, _) => "partitioned",
        (false, true) => "clogged",
        (false, false) => "up",
    };
    LinkRow {
        from: link.from,
        to: link.to,
        rtt_ms: millis(settings.latency + back),
        jitter_ms: millis(settings.jitter),
        loss: settings.loss,
        state: state.into(),
        messages: link.messages,
        bytes: link.bytes,
    }
}

#[async_impl]
impl ClusterView for View {
    async fn nodes(&self) -> Result<Vec<NodeRow>, SqlError> {
        let cluster = self.cluster()?;
        let membership = cluster.newest_membership().unwrap_or_default();
        let is_leaving =
            |number| membership.state_of(NodeId::new(number)) == Some(NodeState::Decommissioning);
        let slots = cluster.lock();
        let members = slots.iter().filter(|(_, slot)| !slot.is_removed);
        let rows = members.map(|(number, slot)| NodeRow {
            node: NodeId::new(*number),
            region: cluster.region_of(&slot.place).to_owned(),
            sql_address: Some(format!("127.0.0.1:{}", slot.place.port)),
            state: match (&slot.running, slot.trouble()) {
                (Some(running), _) if running.env.is_paused() => "paused".to_owned(),
                (_, Some(trouble)) => trouble,
                (Some(_), None) if is_leaving(*number) => "decommissioning".to_owned(),
                (Some(_), None) => "running".to_owned(),
                (None, None) => "stopped".to_owned(),
            },
            started: slot.running.as_ref().map(|running| running.started),
        });
        Ok(rows.collect())
    }

    async fn clocks(&self) -> Result<Vec<ClockRow>, SqlError> {
        let cluster = self.cluster()?;
        let slots = cluster.lock();
        let rows = slots.iter().filter(|(_, slot)| !slot.is_removed).map(|(number, slot)| {
            let reading = slot.clock.reading();

            ClockRow {
                node: NodeId::new(*number),
                interval: reading.interval,
                offset_ms: Some(offset_ms(&reading)),
                drift_ppm: Some(reading.settings.drift_ppm),
            }
        });
        Ok(rows.collect())
    }

    async fn links(&self) -> Result<Vec<LinkRow>, SqlError> {
        let links = self.cluster()?.network().links();
        let latencies: BTreeMap<(NodeId, NodeId), Duration> =
            links.iter().map(|link| ((link.from, link.to), link.settings.latency)).collect();
        let rows = links.iter().map(|link| {
            let back = latencies.get(&(link.to, link.from)).copied().unwrap_or_default();
            link_row(link, back)
        });
        Ok(rows.collect())
    }

    async fn tablets(&self) -> Result<Vec<TabletRow>, SqlError> {
        let (cluster, statuses) = (self.cluster()?, self.statuses()?);
        let region = |node: NodeId| {
            let slots = cluster.lock();
            Some(cluster.region_of(&slots.get(&node.get())?.place).to_owned())
        };
        let running = cluster.running();
        let known = running.first().map_or_default(|(_, node)| node.known_tablets());
        let answering: Vec<NodeId> = running.iter().map(|(_, node)| node.id()).collect();
        Ok(tablet_rows(region, &statuses, known, &answering))
    }

    async fn replicas(&self) -> Result<Vec<ReplicaRow>, SqlError> {
        let statuses = self.statuses()?;
        Ok(statuses.values().flat_map(|replicas| replica_rows(replicas)).collect())
    }

    async fn locks(&self) -> Result<Vec<LockRow>, SqlError> {
        let rows = self.cluster()?.running().into_iter().flat_map(|(number, node)| {
            let node_id = NodeId::new(number);
            node.locks().into_iter().map(move |locked| LockRow { node: node_id, locked })
        });
        Ok(rows.collect())
    }

    async fn stop_node(&self, node: NodeId) -> Result<bool, SqlError> {
        let cluster = self.cluster()?;
        let stopped = cluster.stop_node(node.get()).await;
        stopped.map_err(|error| to_sql(&cluster, &error))
    }

    async fn start_node(&self, node: NodeId) -> Result<bool, SqlError> {
        let cluster = self.cluster()?;
        let started = cluster.start_node(node.get()).await;
        started.map_err(|error| to_sql(&cluster, &error))
    }

    async fn pause_node(&self, node: NodeId, pause: Option<Duration>) -> Result<Effect, SqlError> {
        let cluster = self.cluster()?;
        let paused = cluster.pause_node(node.get(), pause);
        paused.map(Effect::from).map_err(|error| to_sql(&cluster, &error))
    }

    async fn resume_node(&self, node: NodeId) -> Result<Effect, SqlError> {
        let cluster = self.cluster()?;
        let resumed = cluster.resume_node(node.get());
        resumed.map(Effect::from).map_err(|error| to_sql(&cluster, &error))
    }

    async fn partition(&self, a: &Place, b: &Place, both: bool) -> Result<Effect, SqlError> {
        let cluster = self.cluster()?;
        let pairs = faults::pairs(&cluster, a, b)?;
        Ok(faults::changing(&cluster, |network| {
            for (from, to) in pairs {
                network.cut_one_way(from, to);
                if both {
                    network.cut_one_way(to, from);
                }
            }
        })
        .into())
    }

    async fn heal(&self, between: Option<&[Place; 2]>) -> Result<Effect, SqlError> {
        let cluster = self.cluster()?;
        let pairs = between.map(|[a, b]| faults::pairs(&cluster, a, b)).transpose()?;
        Ok(faults::changing(&cluster, |network| match pairs {
            None => network.heal(),
            Some(pairs) => faults::both_ways(network, pairs, |_, link| *link = link.healed()),
        })
        .into())
    }

    async fn set_latency(
        &self,
        a: &Place,
        b: &Place,
        change: LinkChange,
    ) -> Result<Effect, SqlError> {
        let cluster = self.cluster()?;
        Ok(faults::set_latency(&cluster, &faults::pairs(&cluster, a, b)?, change))
    }

    async fn reset_latency(&self, between: Option<&[Place; 2]>) -> Result<Effect, SqlError> {
        let cluster = self.cluster()?;
        let pairs = match between {
            Some([a, b]) => faults::pairs(&cluster, a, b)?,
            None => faults::all_pairs(&cluster),
        };
        Ok(faults::reset_latency(&cluster, pairs).into())
    }

    async fn set_clock(&self, node: NodeId, change: ClockChange) -> Result<Effect, SqlError> {
        let cluster = self.cluster()?;
        faults::set_clock(&cluster, node, change)
    }
}
