//! All groups that a node holds a replica of.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::Duration;

use meridian_storage::{LogMeta, NodeId, Storage, TabletId};
use meridian_truetime::events::{Event, StorageFile};
use meridian_truetime::{Env, EnvironmentExt, TrueTime};
use openraft::async_runtime::watch::WatchReceiver;

use super::handover::Handing;
use super::heartbeats::{self, HeartbeatService, Heartbeats};
use super::lease_record::LeaseRecord;
use super::log::GroupLog;
use super::log_trimming::IDLE_BYTES;
use super::machine::{Machine, log_id};
use super::network::{Network, Opening, SERVICE};
use super::peer_stream::PeerStreams;
use super::pulse::Pulse;
use super::replica::Replica;
use super::service::RaftService;
use super::timing::Timing;
use super::types::Raft;
use crate::applier::{Applier, flush};
use crate::codec::encode;
use crate::net::{Registry, Transport};
use crate::state_machine::StateMachine;
use crate::uncertainty::Uncertainty;
use crate::watchdog::Watchdog;

pub(crate) type Replicas = Mutex<BTreeMap<TabletId, Replica>>;

/// Opens, finds and closes a node's replicas.
#[derive(Debug)]
pub struct Host {
    node: NodeId,
    env: Env,
    storage: Storage,
    transport: Arc<dyn Transport>,
    peers: Arc<PeerStreams>,
    timing: Timing,
    /// Held alone while what concerns several groups is applied.
    applying: Arc<RwLock<()>>,
    replicas: Arc<Replicas>,
    heartbeats: Arc<Heartbeats>,
    handing: Arc<Handing>,
    watchdog: Watchdog,
}

/// Reports the elections that a replica wins, and the end of its Raft instance unless it was closed
/// or absorbed.
async fn watch(replica: Replica, replicas: Weak<Replicas>, watchdog: Watchdog) {
    let mut metrics = replica.raft.server_metrics();
    let mut last_led = None;
    while metrics.changed().await.is_ok() {
        let term = replica.leads();
        if term > last_led {
            last_led = term;
            replica.handing.env.report(&Event::Elected);
        }
    }
    let is_open = |replicas: Arc<Replicas>| {
        lock(&replicas).get(&replica.group).is_some_and(|it| Arc::ptr_eq(&it.pulse, &replica.pulse))
    };
    if !replica.machine.is_over() && replicas.upgrade().is_some_and(is_open) {
        let reason = replica.ending().map_or_else(|| "it panicked".into(), |why| why.to_string());
        watchdog.task_failed(format_args!("the replica of {}", replica.group), reason);
    }
}

pub(crate) fn lock(replicas: &Replicas) -> MutexGuard<'_, BTreeMap<TabletId, Replica>> {
    replicas.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Host {
    /// A host without replicas, reachable by its peers through `registry`.
    #[must_use]
    pub fn new(
        node: NodeId,
        env: Env,
        clock: Arc<dyn TrueTime>,
        storage: Storage,
        transport: Arc<dyn Transport>,
        registry: &Registry,
        timing: Timing,
    ) -> Self {
        let replicas = Arc::new(Replicas::default());
        let record = LeaseRecord::read(&storage, timing.lease);
        let heartbeats = Heartbeats::new(
            node,
            Arc::clone(&env),
            clock,
            Arc::clone(&transport),
            timing,
            Arc::clone(&replicas),
            &record,
        );
        let heartbeats = Arc::new(heartbeats);
        let handing = Handing {
            env: Arc::clone(&env),
            transport: Arc::clone(&transport),
            timing,
            heartbeats: Arc::downgrade(&heartbeats),
        };
        let service = RaftService::new(
            Arc::clone(&replicas),
            Arc::clone(&heartbeats),
            Arc::clone(&env),
            storage.data.spool(),
        );
        registry.register(SERVICE, Arc::new(service));
        registry.register(heartbeats::SERVICE, Arc::new(HeartbeatService(Arc::clone(&heartbeats))));
        let watchdog = Watchdog::new(storage.health().clone());
        let maintain =
            record.maintain(Arc::downgrade(&heartbeats), Arc::clone(&env), timing.heartbeat);
        env.spawn(watchdog.vital("the lease record", maintain));
        env.spawn(
            watchdog.vital("the election timer", Heartbeats::run(Arc::downgrade(&heartbeats))),
        );
        env.spawn(watchdog.vital("the heartbeat", Heartbeats::beats(Arc::downgrade(&heartbeats))));
        let opening = (SERVICE, encode(&Opening::Appends).unwrap_or_default());
        let peers = Arc::new(PeerStreams::new(Arc::clone(&env), Arc::clone(&transport), opening));
        Self {
            node,
            env,
            storage,
            transport,
            peers,
            timing,
            applying: Arc::default(),
            replicas,
            heartbeats,
            handing: Arc::new(handing),
            watchdog,
        }
    }

    /// Starts this node's replica of `group`, new or as its files have it. If it was just split from
    /// another, it goes on as the replica of that one: bound to the same leader.
    ///
    /// # Errors
    /// When the files can't be read.
    pub async fn open(
        &self,
        group: TabletId,
        machine: Arc<dyn StateMachine>,
        split_from: Option<TabletId>,
    ) -> io::Result<Replica> {
        if let Some(replica) = self.replica(group) {
            return Ok(replica);
        }
        let env = Arc::clone(&self.env);
        let (data, applying) = (self.storage.data.clone(), Arc::clone(&self.applying));
        let pulse = Arc::new(Pulse::default());
        if let Some(parent) = split_from.and_then(|parent| self.replica(parent)) {
            pulse.inherit(&parent.pulse);
        }
        let applier = Applier::open(group, data, Arc::clone(&machine), applying)?;
        let mut log = GroupLog::new(self.storage.logs.clone(), group);
        log.repair(applier.progress().at.map(log_id)).await?;
        let (floor, applied) = (log.floor()?, applier.progress().at);
        if applied.is_some_and(|at| Some(at.index) < self.storage.logs.purged(group)) {
            self.storage.health().report_unusable("data.redb", "it is older than the log");
            return Err(io::Error::other("the data file is older than the log"));
        }
        let has_voted = self.storage.logs.meta(group, LogMeta::Vote).is_some();
        let may_lack_floor = has_voted && applied.is_none() && floor.is_none();
        if self.storage.logs.bounds(group).is_some()
            && self.storage.file_size(StorageFile::Log) > Some(2 * IDLE_BYTES)
        {
            // The sizes of the entries from before the start are not known.
            pulse.bulk.store(IDLE_BYTES + 1, Ordering::Relaxed);
        }
        let adapter = Machine::new(env, applier, self.storage.logs.clone(), Arc::clone(&pulse));
        let network = Network {
            env: Arc::clone(&self.env),
            group,
            transport: Arc::clone(&self.transport),
            peers: Arc::clone(&self.peers),
            timing: self.timing,
            heartbeats: Arc::downgrade(&self.heartbeats),
            pulse: Arc::clone(&pulse),
            holds_notices: machine.followers_may_lag(),
            machine: Arc::clone(&machine),
        };
        let config = self.timing.config(&*self.env).validate().map_err(io::Error::other)?;
        let patience = Duration::from_millis(self.env.tokio_millis(self.timing.election_max));
        let raft = Raft::new(self.node.get(), Arc::new(config), network, log, adapter)
            .await
            .map_err(io::Error::other)?;
        let replica = Replica {
            group,
            node: self.node,
            raft,
            machine,
            pulse,
            handing: Arc::clone(&self.handing),
            patience,
            floor,
            may_lack_floor,
        };
        lock(&self.replicas).insert(group, replica.clone());
        let replicas = Arc::downgrade(&self.replicas);
        self.env.spawn(watch(replica.clone(), replicas, self.watchdog.clone()));
        Ok(replica)
    }

    /// Tells when the node can no longer work.
    #[must_use]
    pub fn watchdog(&self) -> &Watchdog {
        &self.watchdog
    }

    /// The node's estimate of the largest clock uncertainty in the cluster.
    #[must_use]
    pub fn uncertainty(&self) -> &Arc<Uncertainty> {
        self.heartbeats.uncertainty()
    }

    /// Keeps everything from being applied on this node while `change` runs.
    pub fn alone<T>(&self, change: impl FnOnce() -> T) -> T {
        let _alone = self.applying.write().unwrap_or_else(PoisonError::into_inner);
        change()
    }

    /// Waits until everything that was applied or recorded so far is durable.
    ///
    /// # Errors
    /// When the data file can't be written.
    pub async fn flush(&self) -> io::Result<()> {
        flush(&self.storage.data).await
    }

    /// This node's replica of `group`.
    #[must_use]
    pub fn replica(&self, group: TabletId) -> Option<Replica> {
        lock(&self.replicas).get(&group).cloned()
    }

    /// Every replica, in the order of their groups.
    #[must_use]
    pub fn replicas(&self) -> Vec<Replica> {
        lock(&self.replicas).values().cloned().collect()
    }

    /// Ends a replica, if it is open. What it has on disk is left. The group may be over as a whole, or goes
    /// on without it.
    pub async fn close(&self, group: TabletId, group_is_over: bool) {
        let replica = lock(&self.replicas).remove(&group);
        if let Some(replica) = replica {
            self.heartbeats.ended(&replica, group_is_over);
            replica.shutdown().await;
        }
    }

    /// Removes what the log has of a group, except its vote and floor. What the data file has of it must be
    /// gone before, durably: a crash must not bring back a replica that has forgotten what it
    /// acknowledged.
    ///
    /// # Errors
    /// When the log can't be written.
    pub async fn forget(&self, group: TabletId) -> io::Result<()> {
        GroupLog::new(self.storage.logs.clone(), group).remove().await
    }

    /// Stops every replica, as for a clean end or after a crash was simulated.
    pub async fn shutdown(&self) {
        let replicas = std::mem::take(&mut *lock(&self.replicas));
        for replica in replicas.values() {
            replica.shutdown().await;
        }
    }
}
