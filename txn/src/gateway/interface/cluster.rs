//! The cluster's members, and the state of their replicas.

use std::sync::Arc;

use meridian_replication::{Replica, ReplicaStatus, TabletDescriptor};
use meridian_storage::{Direction, KeyRange, NodeId};
use meridian_truetime::Timestamp;
use meridian_truetime::events::StorageFile;
use tokio::sync::watch;

use crate::api::{Member, Result, Row, TabletLock, TabletStatus};
use crate::gateway::Node;
use crate::gateway::comparison::{self, ReplicaCheck};
use crate::gateway::requests::Request;
use crate::gateway::rpc::{Effect, ask};
use crate::tablets::map::SYSTEM_TABLET;
use crate::tablets::membership::Membership;

impl Node {
    /// The status of a node's replicas.
    ///
    /// # Errors
    /// When the node can't be reached.
    pub async fn status_of(&self, node: NodeId) -> Result<Vec<TabletStatus>> {
        ask(self, node, SYSTEM_TABLET, Request::Status, Effect::Repeatable).await
    }

    /// The locks in the tablets that a node leads. A very long list is truncated.
    ///
    /// # Errors
    /// When the node can't be reached.
    pub async fn locks_of(&self, node: NodeId) -> Result<Vec<TabletLock>> {
        ask(self, node, SYSTEM_TABLET, Request::Locks, Effect::Repeatable).await
    }

    /// Compares the replicas of all tablets of a range at a timestamp. Returns one result for each
    /// replica, ordered by key and node.
    ///
    /// # Errors
    /// When the tablet map cannot be read; [`crate::TxnError::TooOld`] if the timestamp is below
    /// the garbage collection horizon.
    pub async fn compare_replicas(
        &self,
        range: &KeyRange,
        at: Timestamp,
    ) -> Result<Vec<ReplicaCheck>> {
        comparison::compare_replicas(self, range, at).await
    }

    /// The committed rows that this node's replicas have applied in a range. This needs no other
    /// node, so it works during an outage, but the rows may be stale.
    ///
    /// # Errors
    /// When the data cannot be read.
    pub fn local_rows(&self, range: &KeyRange) -> Result<Vec<Row>> {
        let (view, at) = (self.storage.data.snapshot()?, self.clock().now().earliest);
        let rows = view.scan(range, at, Direction::Forward)?;
        Ok(rows
            .map(|row| row.map(|it| Row { key: it.key, ts: it.ts, value: it.value }))
            .collect::<Result<_, _>>()?)
    }

    /// All tablets, from the cached tablet map and the local replica of the system tablet.
    #[must_use]
    pub fn known_tablets(&self) -> Vec<TabletDescriptor> {
        // If the local read fails, use only the cached map. The node's health status already
        // reports storage failures.
        let (view, at) = (self.storage.data.snapshot().ok(), self.clock().now().earliest);
        let rows = view.and_then(|view| self.tablet_map.scan_local(&view, at).ok());
        let mut all = self.tablet_map.with(rows.unwrap_or_default());
        all.iter_mut().for_each(|tablet| self.engine.layout.locate(tablet));
        all
    }

    /// The reason why this node is cut off from all its peers, if it knows one.
    #[must_use]
    pub fn isolation(&self) -> Option<String> {
        self.admission.isolation()
    }

    /// The newest membership that this node has seen.
    #[must_use]
    pub fn membership(&self) -> Arc<Membership> {
        self.roster.membership()
    }

    /// A channel that yields each new [`Node::membership`].
    #[must_use]
    pub fn watch_membership(&self) -> watch::Receiver<Arc<Membership>> {
        self.roster.subscribe()
    }

    /// The nodes that belong to the cluster now, including this one.
    #[must_use]
    pub fn current_members(&self) -> Arc<[Member]> {
        self.roster.members()
    }

    /// A member, if there is one with this id.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<Member> {
        self.current_members().iter().find(|member| member.id == id).cloned()
    }

    /// The members in this node's startup configuration. [`Node::current_members`] includes later
    /// changes.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        self.roster.configured()
    }

    /// Starts an election at once in every Raft group of which this node is the preferred leader. A
    /// group that has a live leader keeps that leader. Call this after the cluster's other nodes
    /// have started.
    pub async fn claim_leadership(&self) {
        self.engine.maintenance.claim_leadership(self).await;
    }

    /// Waits until the system tablet can be read.
    ///
    /// # Errors
    /// If it is still unavailable after several election timeouts.
    pub async fn ready(&self) -> Result<()> {
        self.refresh_directory().await
    }

    /// Stops serving and ends the replicas' tasks. All acknowledged writes are already durable.
    pub async fn shutdown(&self) {
        self.host.shutdown().await;
        self.engine.maintenance.stop(self);
    }

    /// The locks in the tablets that this node leads. A very long list is truncated.
    #[must_use]
    pub fn locks(&self) -> Vec<TabletLock> {
        self.engine.maintenance.locks(self)
    }

    /// The status of this node's replicas.
    ///
    /// # Errors
    /// When the data can't be read.
    pub fn replicas(&self) -> Result<Vec<TabletStatus>> {
        self.engine.maintenance.replicas(self)
    }

    /// The state of this node's replicas in their Raft groups, which are tablets or, under Calvin,
    /// sequencers.
    #[must_use]
    pub fn raft_groups(&self) -> Vec<ReplicaStatus> {
        self.host.replicas().iter().map(Replica::status).collect()
    }

    /// The size of one of the node's files in bytes; `None` if it cannot be read.
    #[must_use]
    pub fn file_size(&self, file: StorageFile) -> Option<u64> {
        self.storage.file_size(file)
    }

    /// Calvin's sequencers: one Raft group for each region. Empty if the cluster does not run
    /// Calvin.
    #[must_use]
    pub fn sequencers(&self) -> Vec<TabletDescriptor> {
        self.engine.maintenance.groups().unwrap_or_default()
    }
}
