//! The part of a node that all engines share.
//!
//! [`Node`] routes requests to tablets, runs [transactions](Transaction) for its clients, and serves
//! reads. Wherever protocols differ, it asks its [`Engine`].

mod abandonment;
pub(crate) mod admin;
mod catalog;
pub(crate) mod comparison;
mod deduplication;
pub(crate) mod departures;
pub(crate) mod engine;
mod follower_reads;
pub(crate) mod garbage;
mod local_view;
pub(crate) mod membership;
mod reads;
mod reconcile;
pub(crate) mod routing;
pub(crate) mod rpc;
mod search;
mod tablet_map;
pub(crate) mod transaction;
mod uncertainty;

pub use transaction::Transaction;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use meridian_replication::admission::Admission;
use meridian_replication::net::{Registry, Transport};
use meridian_replication::{
    Host, Placement, Replica, ReplicaStatus, TabletDescriptor, Timing, Uncertainty, Watchdog,
};
use meridian_storage::{NodeId, Storage, TabletId};
use meridian_truetime::events::StorageFile;
use meridian_truetime::{Env, EnvironmentExt, TrueTime};

use self::deduplication::Deduplicator;
use self::departures::Departures;
use self::engine::Engine;
use self::follower_reads::Silent;
use self::membership::{Policy, Roster};
use self::transaction::Held;
use crate::api::{Member, TabletLock, TabletStatus, TxnError, TxnId};
use crate::tablets::map::TabletMap;
use crate::tablets::membership::NodeRecord;
use crate::tablets::protected_timestamps::Readers;
use std::any::Any;
use std::sync::atomic::{AtomicU64, Ordering};

/// What a node is assembled from, whichever engine it has.
pub(crate) struct NodeParts {
    pub(crate) id: NodeId,
    pub(crate) roster: Roster,
    pub(crate) policy: Policy,
    pub(crate) env: Env,
    pub(crate) clock: Arc<dyn TrueTime>,
    pub(crate) storage: Storage,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) registry: Registry,
    pub(crate) timing: Timing,
    pub(crate) host: Host,
    pub(crate) admission: Arc<Admission>,
    pub(crate) default_placement: Placement,
    pub(crate) piece: usize,
    pub(crate) retention: Duration,
}

/// One node of a cluster.
pub struct Node {
    id: NodeId,
    roster: Roster,
    policy: Policy,
    departures: Departures,
    env: Env,
    clock: Arc<dyn TrueTime>,
    storage: Storage,
    transport: Arc<dyn Transport>,
    registry: Registry,
    timing: Timing,
    default_placement: Placement,
    piece: usize,
    host: Host,
    admission: Arc<Admission>,
    tablet_map: TabletMap,
    engine: Box<dyn Engine>,
    leader_hints: Mutex<BTreeMap<TabletId, NodeId>>,
    silent: Silent,
    readers: Arc<Readers>,
    deduplicator: Deduplicator,
    /// The number of the last transaction that was begun here.
    numbers: AtomicU64,
    /// The transactions of this gateway that have locks.
    transactions: Mutex<BTreeMap<TxnId, Weak<Held>>>,
    this: Weak<Self>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.id).finish_non_exhaustive()
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Node {
    /// Puts a node together, and starts the services and tasks that every engine needs.
    pub(crate) fn assemble(
        parts: NodeParts,
        system: TabletDescriptor,
        engine: Box<dyn Engine>,
    ) -> Arc<Self> {
        let (first, deduplicator) = (parts.env.random(), Deduplicator::new(parts.env.random()));
        let node = Arc::new_cyclic(|this| Self {
            id: parts.id,
            roster: parts.roster,
            policy: parts.policy,
            departures: Departures::default(),
            env: parts.env,
            clock: parts.clock,
            storage: parts.storage,
            transport: parts.transport,
            registry: parts.registry,
            timing: parts.timing,
            default_placement: parts.default_placement,
            piece: parts.piece,
            host: parts.host,
            admission: parts.admission,
            tablet_map: TabletMap::new(system),
            engine,
            leader_hints: Mutex::default(),
            silent: Silent::default(),
            readers: Arc::new(Readers::new(parts.retention)),
            deduplicator,
            numbers: AtomicU64::new(first),
            transactions: Mutex::default(),
            this: Weak::clone(this),
        });
        rpc::register::<reads::Request>(&node);
        uncertainty::start(&node);
        let this = Arc::downgrade(&node);
        node.spawn_vital(
            "the admission of peers",
            Arc::clone(&node.admission).maintain(move || Some(this.upgrade()?.peers())),
        );
        node.spawn_vital("the directory check", reconcile::run(Arc::downgrade(&node)));
        node
    }

    pub(crate) fn engine(&self) -> &dyn Engine {
        &*self.engine
    }

    /// The engine, if it is of this type. An engine's own tasks and requests find its state with it.
    pub(crate) fn engine_as<E: Engine>(&self) -> Option<&E> {
        (self.engine() as &dyn Any).downcast_ref()
    }

    pub(crate) fn admission(&self) -> &Admission {
        &self.admission
    }

    pub(crate) fn host(&self) -> &Host {
        &self.host
    }

    /// Tells when the node can no longer work. Its owner must then stop it.
    #[must_use]
    pub fn watchdog(&self) -> &Watchdog {
        self.host.watchdog()
    }

    /// Starts a task whose panic is a failure of the node.
    pub(crate) fn spawn_vital(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.env.spawn(self.watchdog().vital(name, task));
    }

    /// Stands for election in every tablet that this node should lead, without waiting for a
    /// timeout. Groups that hear from a leader refuse. To be called when the other nodes of a
    /// cluster have started, as far as one knows.
    pub async fn claim_leadership(&self) {
        self.engine.claim_leadership(self).await;
    }

    /// Waits until the system tablet serves.
    ///
    /// # Errors
    /// When it doesn't within several elections.
    pub async fn ready(&self) -> Result<(), TxnError> {
        self.refresh_directory().await
    }

    /// Stops serving and ends the replicas' tasks. What was acknowledged is on disk.
    pub async fn shutdown(&self) {
        self.host.shutdown().await;
        self.engine.stop();
    }

    /// The locks in the tablets that this node leads; of many, the first.
    #[must_use]
    pub fn locks(&self) -> Vec<TabletLock> {
        self.engine().locks(self)
    }

    /// How this node's replicas stand.
    ///
    /// # Errors
    /// When the data can't be read.
    pub fn replicas(&self) -> Result<Vec<TabletStatus>, TxnError> {
        self.engine().replicas(self)
    }

    /// The state of this node's replicas in their Raft groups, whether tablets or sequencers.
    #[must_use]
    pub fn raft_groups(&self) -> Vec<ReplicaStatus> {
        self.host.replicas().iter().map(Replica::status).collect()
    }

    /// The size of one of the node's files in bytes; `None` if it cannot be read.
    #[must_use]
    pub fn file_size(&self, file: StorageFile) -> Option<u64> {
        self.storage.file_size(file)
    }

    /// The Raft groups that sequence transactions, one for each region; none if tablets have leaders.
    #[must_use]
    pub fn sequencers(&self) -> Vec<TabletDescriptor> {
        self.engine.groups().unwrap_or_default()
    }

    /// See [`NodeOptions::piece`](crate::NodeOptions::piece).
    pub(crate) fn piece(&self) -> usize {
        self.piece
    }

    /// The node's identity.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The nodes that this node was started with. [`Node::current_members`] includes later changes.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        self.roster.configured()
    }

    /// This node as it was started.
    pub(crate) fn own_record(&self) -> &NodeRecord {
        self.roster.own()
    }

    pub(crate) fn policy(&self) -> Policy {
        self.policy
    }

    /// The node's timers, tasks and chance.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.env
    }

    /// The node's clock.
    #[must_use]
    pub fn clock(&self) -> &Arc<dyn TrueTime> {
        &self.clock
    }

    /// The largest clock uncertainty in the cluster, as far as this node knows.
    #[must_use]
    pub fn uncertainty(&self) -> &Arc<Uncertainty> {
        self.host.uncertainty()
    }

    /// The node's way to the others.
    #[must_use]
    pub fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// The node's services, for those of the layers above.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Raft's timeouts.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.timing
    }

    /// The node itself, unless it is about to go.
    pub(crate) fn this(&self) -> Result<Arc<Self>, TxnError> {
        let stopped = || TxnError::Internal("the node has stopped".to_owned());
        self.this.upgrade().ok_or_else(stopped)
    }

    /// A number that no other transaction of this node's has.
    pub(crate) fn next_txn(&self) -> TxnId {
        TxnId { gateway: self.id, number: self.numbers.fetch_add(1, Ordering::Relaxed) }
    }

    /// The transactions that were begun here and have locks.
    pub(crate) fn transactions(&self) -> MutexGuard<'_, BTreeMap<TxnId, Weak<Held>>> {
        lock(&self.transactions)
    }

    /// The timestamps at which this gateway reads: what is there is kept for them.
    #[must_use]
    pub fn readers(&self) -> &Arc<Readers> {
        &self.readers
    }

    /// Waits until all that was applied so far is durable.
    pub(crate) async fn flush(&self) -> Result<(), TxnError> {
        self.host.flush().await.map_err(|error| TxnError::Internal(error.to_string()))
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.storage
    }

    pub(crate) fn silent(&self) -> &Silent {
        &self.silent
    }

    pub(crate) fn tablet_map(&self) -> &TabletMap {
        &self.tablet_map
    }

    /// The node that led a tablet when this gateway last asked.
    #[must_use]
    pub fn leader_hint(&self, tablet: TabletId) -> Option<NodeId> {
        lock(&self.leader_hints).get(&tablet).copied()
    }

    pub(crate) fn set_leader_hint(&self, tablet: TabletId, leader: NodeId) {
        lock(&self.leader_hints).insert(tablet, leader);
    }

    /// Forgets a tablet's last known leader, because it does not answer.
    pub fn forget_leader(&self, tablet: TabletId) {
        lock(&self.leader_hints).remove(&tablet);
    }

    /// The placement of a table for which none is asked for.
    #[must_use]
    pub fn default_placement(&self) -> Placement {
        self.default_placement.clone()
    }
}
