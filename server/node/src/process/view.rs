//! The cluster views of the schema `meridian`, collected by asking every node.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_replication::clock_monitor::ClockMonitor;
use meridian_replication::net::GrpcTransport;
use meridian_sql::cluster_view::{
    ClockRow, ClusterView, LinkRow, LockRow, NodeRow, ReplicaRow, TabletRow,
};
use meridian_sql::{SqlError, SqlState};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, TtInterval};
use meridian_truetime_macros::async_impl;
use meridian_txn::{Node, NodeState, TabletStatus};

use super::config::StartConfig;
use super::info::{About, Link, Question, ask};
use crate::cluster::view::{replica_rows, tablet_rows};

/// How long a node may take to answer, beyond its distance.
const PATIENCE: Duration = Duration::from_secs(1);

/// A real cluster as one of its nodes sees it.
#[derive(Debug)]
pub(super) struct View {
    config: Arc<StartConfig>,
    /// Its registry holds the engine that holds this.
    node: Weak<Node>,
    transport: GrpcTransport,
    clock_monitor: Arc<ClockMonitor>,
}

impl View {
    pub fn new(
        config: Arc<StartConfig>,
        node: &Arc<Node>,
        transport: GrpcTransport,
        clock_monitor: Arc<ClockMonitor>,
    ) -> Self {
        Self { config, node: Arc::downgrade(node), transport, clock_monitor }
    }

    fn node(&self) -> Result<Arc<Node>, SqlError> {
        let stopping = || SqlError::new(SqlState::ADMIN_SHUTDOWN, "the node is stopping");
        self.node.upgrade().ok_or_else(stopping)
    }

    fn patience(&self) -> Duration {
        PATIENCE + 3 * self.config.max_round_trip
    }

    fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        let members = self.node.upgrade().map_or_default(|node| node.current_members());
        let mut ids: Vec<NodeId> = members.iter().map(|member| member.id).collect();
        ids.sort_unstable();
        ids.into_iter()
    }

    /// What each node says of itself; nothing for one that doesn't answer.
    async fn about(&self) -> Vec<(NodeId, Option<About>)> {
        let patience = self.patience();
        let asked = self.ids().map(|node| async move {
            (node, ask(&self.transport, node, Question::About, patience).await.ok())
        });
        futures::future::join_all(asked).await
    }

    /// The replicas on the nodes that answer, and those nodes.
    async fn statuses(
        &self,
    ) -> Result<(BTreeMap<TabletId, Vec<TabletStatus>>, Vec<NodeId>), SqlError> {
        let (node, patience) = (self.node()?, self.patience());
        let here = &node;
        let asked = self.ids().map(|id| async move {
            Some((id, here.env().timeout(patience, here.status_of(id)).await.ok()?.ok()?))
        });
        let mut found: BTreeMap<TabletId, Vec<TabletStatus>> = BTreeMap::new();
        let (answered, statuses): (Vec<_>, Vec<_>) =
            futures::future::join_all(asked).await.into_iter().flatten().unzip();
        for status in statuses.into_iter().flatten() {
            found.entry(status.descriptor.id).or_default().push(status);
        }
        Ok((found, answered))
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

/// A function that only a cluster in one process has.
#[async_impl]
impl ClusterView for View {
    async fn nodes(&self) -> Result<Vec<NodeRow>, SqlError> {
        let (here, answers) = (self.node()?, self.about().await);
        let membership = here.membership();
        let rows = answers.into_iter().filter_map(|(node, about)| {
            let record = membership.node(node);
            let is_leaving = record.is_some_and(|it| it.state == NodeState::Decommissioning);
            let state = match about.as_ref().map_or("unreachable", |about| &about.state) {
                "running" if is_leaving => "decommissioning".to_owned(),
                state => state.to_owned(),
            };
            Some(NodeRow {
                node,
                region: here.member(node)?.region,
                started: about.as_ref().map(|about| about.started),
                sql_address: about.map(|it| it.sql).or_else(|| record?.contact.sql.clone()),
                state,
            })
        });
        Ok(rows.collect())
    }

    async fn clocks(&self) -> Result<Vec<ClockRow>, SqlError> {
        let offsets = self.clock_monitor.offsets(self.config.id);
        let rows = self.about().await.into_iter().filter_map(|(node, about)| {
            let About { earliest, latest, .. } = about?;
            let interval = TtInterval { earliest, latest };
            Some(ClockRow {
                node,
                interval,
                offset_ms: offsets.get(&node).copied(),
                drift_ppm: None,
            })
        });
        Ok(rows.collect())
    }

    async fn links(&self) -> Result<Vec<LinkRow>, SqlError> {
        let patience = self.patience();
        let asked = self.ids().map(|from| async move {
            let question = Question::Links { patience };
            // The one that is asked asks the others in turn.
            let links = ask::<Vec<Link>>(&self.transport, from, question, 2 * patience).await;
            (from, links.unwrap_or_default())
        });
        let answers = futures::future::join_all(asked).await;
        let rows = answers.into_iter().flat_map(|(from, links)| {
            links.into_iter().map(move |link| LinkRow {
                from,
                to: link.to,
                rtt_ms: link.round_trip.map_or(f64::NAN, millis),
                jitter_ms: 0.0,
                loss: 0.0,
                state: if link.round_trip.is_some() { "up" } else { "unreachable" }.into(),
                messages: link.messages,
                bytes: link.bytes,
            })
        });
        Ok(rows.collect())
    }

    async fn tablets(&self) -> Result<Vec<TabletRow>, SqlError> {
        let (here, (statuses, answered)) = (self.node()?, self.statuses().await?);
        let region = |node: NodeId| Some(here.member(node)?.region);
        Ok(tablet_rows(region, &statuses, here.known_tablets(), &answered))
    }

    async fn replicas(&self) -> Result<Vec<ReplicaRow>, SqlError> {
        let (statuses, _) = self.statuses().await?;
        Ok(statuses.values().flat_map(|replicas| replica_rows(replicas)).collect())
    }

    async fn locks(&self) -> Result<Vec<LockRow>, SqlError> {
        let (node, patience) = (self.node()?, self.patience());
        let here = &node;
        let asked = self.ids().map(|id| async move {
            let locks = here.env().timeout(patience, here.locks_of(id)).await.ok()?.ok()?;
            Some(locks.into_iter().map(move |locked| LockRow { node: id, locked }))
        });
        Ok(futures::future::join_all(asked).await.into_iter().flatten().flatten().collect())
    }
}
