//! The part of a node that all engines share.
//!
//! [`Node`] only holds the components below. Its public methods are in [`interface`], and wherever
//! protocols differ they call its [`Engine`].
//!
//! | component | state | used by |
//! |---|---|---|
//! | [`Roster`] | the cluster's members | [`membership`] |
//! | [`TabletMap`] | the cached tablet descriptors | [`tablet_map`], [`admin`] |
//! | [`RoutingHints`], [`Departures`] | known leaders; slow and stopping nodes | [`routing`], [`follower_reads`] |
//! | [`UsageMeter`] | recent requests and commits, by tablet | the controller |
//! | [`Deduplicator`] | recent responses | [`rpc`] |
//! | [`ActiveTransactions`] | the tablets in which transactions have locks | [`transaction`] |
//! | [`WaitRegistry`], [`Sessions`] | blocked requests; advisory locks | [`deadlock`] |
//! | [`SharedQueue`] | held and awaited table locks | [`table_locks`] |
//! | [`Readers`] | the timestamps of running reads | [`garbage`] |
//!
//! The tablet map is stored in the system tablet, so routing a request may read the map, which is
//! itself a routed request. That recursion ends because a node finds the system tablet's replicas
//! without reading the map: its local copy of the cluster membership lists them.

mod abandonment;
mod active_transactions;
pub(crate) mod activity;
pub(crate) mod admin;
pub(crate) mod client_session;
pub(crate) mod comparison;
pub(crate) mod deadlock;
mod deduplication;
pub(crate) mod departures;
pub(crate) mod engine;
mod follower_reads;
pub(crate) mod garbage;
mod hints;
mod interface;
pub(crate) mod membership;
mod reconcile;
pub(crate) mod requests;
pub(crate) mod retry;
pub(crate) mod roster;
pub(crate) mod routing;
mod row_lock_service;
pub(crate) mod rpc;
mod search;
mod service;
pub(crate) mod sizes;
pub(crate) mod startup;
pub(crate) mod system_writes;
pub(crate) mod table_locks;
pub(crate) mod tablet_map;
pub(crate) mod transaction;
pub(crate) mod uncertain_reads;
mod uncertainty;
mod usage;

use std::fmt;
use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_replication::admission::Admission;
use meridian_replication::net::{Registry, Transport};
use meridian_replication::{Host, Placement, Timing, Uncertainty, Watchdog};
use meridian_storage::{NodeId, Storage, TabletId};
use meridian_truetime::{Env, EnvironmentExt, TrueTime};

use self::active_transactions::ActiveTransactions;
use self::client_session::Sessions;
use self::deadlock::registry::WaitRegistry;
use self::deduplication::Deduplicator;
use self::departures::Departures;
use self::engine::Engine;
use self::hints::RoutingHints;
use self::roster::{Policy, Roster};
use self::table_locks::shared::SharedQueue;
use self::usage::UsageMeter;
use crate::api::{ConcurrencyOptions, Result, TxnError};
use crate::tablets::map::TabletMap;
use crate::tablets::protected_timestamps::Readers;

/// One node of a cluster.
pub struct Node {
    id: NodeId,
    pub(crate) roster: Roster,
    pub(crate) policy: Policy,
    concurrency: ConcurrencyOptions,
    pub(crate) waits: Arc<WaitRegistry>,
    sessions: Arc<Sessions>,
    table_queue: Arc<SharedQueue>,
    pub(crate) departures: Departures,
    env: Env,
    clock: Arc<dyn TrueTime>,
    pub(crate) storage: Storage,
    transport: Arc<dyn Transport>,
    registry: Registry,
    timing: Timing,
    default_placement: Placement,
    pub(crate) chunk_bytes: usize,
    pub(crate) host: Host,
    pub(crate) admission: Arc<Admission>,
    pub(crate) tablet_map: TabletMap,
    pub(crate) engine: Engine,
    pub(crate) hints: RoutingHints,
    pub(crate) usage: UsageMeter,
    readers: Arc<Readers>,
    deduplicator: Deduplicator,
    pub(crate) transactions: ActiveTransactions,
    this: Weak<Self>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Node {
    /// The watchdog that reports fatal failures. After such a failure, the code that started the
    /// node must stop the node.
    #[must_use]
    pub fn watchdog(&self) -> &Watchdog {
        self.host.watchdog()
    }

    /// Starts a task. If the task panics, the watchdog reports a fatal failure of the node.
    pub(crate) fn spawn_vital(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.env.spawn(self.watchdog().vital(name, task));
    }

    /// The node's identity.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The node's timers, tasks and randomness.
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

    /// The transport to other nodes.
    #[must_use]
    pub fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// The registry in which higher layers add their network services.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The isolation levels and the lock policy.
    #[must_use]
    pub fn concurrency(&self) -> ConcurrencyOptions {
        self.concurrency
    }

    /// Raft's timeouts.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.timing
    }

    /// A shared handle to this node. Fails if the node is being dropped.
    pub(crate) fn this(&self) -> Result<Arc<Self>> {
        let stopped = || TxnError::Internal("the node has stopped".to_owned());
        self.this.upgrade().ok_or_else(stopped)
    }

    /// The timestamps of this gateway's running reads, which garbage collection must preserve.
    #[must_use]
    pub fn readers(&self) -> &Arc<Readers> {
        &self.readers
    }

    /// Waits until all log entries that this node has applied so far are durable.
    pub(crate) async fn flush(&self) -> Result<()> {
        self.host.flush().await.map_err(|error| TxnError::Internal(error.to_string()))
    }

    /// The node that this gateway asks first for a tablet: normally the last known leader.
    #[must_use]
    pub fn leader_hint(&self, tablet: TabletId) -> Option<NodeId> {
        self.hints.leader(tablet)
    }

    /// Forgets a tablet's last known leader. Call this when that node does not respond.
    pub fn forget_leader(&self, tablet: TabletId) {
        self.hints.forget_leader(tablet);
    }

    /// The placement of tables that specify none.
    #[must_use]
    pub fn default_placement(&self) -> Placement {
        self.default_placement.clone()
    }
}

/// Sleeps without keeping the node alive, and returns the node unless it has stopped.
pub(crate) async fn tick_after(pause: Duration, node: &Weak<Node>) -> Option<Arc<Node>> {
    let pause = node.upgrade()?.env().tick(pause);
    pause.await;
    node.upgrade()
}
