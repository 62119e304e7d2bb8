//! The Raft host of a node: opens and closes its replicas, and starts the services and periodic
//! tasks that they share.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::Duration;

use meridian_storage::{LogMeta, NodeId, Storage, TabletId};
use meridian_truetime::events::{Event, StorageFile};
use meridian_truetime::threads::blocking;
use meridian_truetime::{Env, EnvironmentExt, TrueTime};
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::runtime::Handle;

use super::failure_detector::FailureDetector;
use super::group::Group;
use super::group_lease::GroupLease;
use super::group_liveness::GroupLiveness;
use super::heartbeats::{self, Heartbeats, Replicas, is_open};
use super::instance::Instance;
use super::lease_record::LeaseRecord;
use super::log::GroupLog;
use super::log_trimming::IDLE_BYTES;
use super::machine::{Machine, log_id};
use super::messages::{SERVICE, StreamHeader};
use super::mutex::lock;
use super::network::Network;
use super::node_leases::NodeLeases;
use super::peer_stream::PeerStreams;
use super::replica::Replica;
use super::service::RaftService;
use super::shared_reservation::SharedReservation;
use super::timing::Timing;
use super::vote_cache::VoteCache;
use crate::applier::{Applier, flush};
use crate::codec::encode;
use crate::net::{Registry, Transport};
use crate::state_machine::StateMachine;
use crate::uncertainty::Uncertainty;
use crate::watchdog::Watchdog;

/// Opens, finds and closes a node's replicas.
#[derive(Debug)]
pub struct Host {
    node: NodeId,
    env: Env,
    storage: Storage,
    transport: Arc<dyn Transport>,
    peers: Arc<PeerStreams>,
    timing: Timing,
    /// Replicas hold this lock shared while they apply entries. A change that involves several
    /// groups, such as a split, holds it exclusively.
    applying: Arc<RwLock<()>>,
    replicas: Arc<Replicas>,
    /// Held by [`Self::shutdown`] until all replicas have stopped.
    stopping: tokio::sync::Mutex<()>,
    leases: Arc<NodeLeases>,
    /// Keeps the periodic tasks running.
    _heartbeats: Arc<Heartbeats>,
    watchdog: Watchdog,
}

/// Reports each election that the replica wins. Notifies the watchdog if the replica's Raft
/// instance stops unexpectedly.
async fn watch(replica: Replica, replicas: Weak<Replicas>, watchdog: Watchdog) {
    let mut metrics = replica.instance.raft.server_metrics();
    let mut last_led = None;
    while metrics.changed().await.is_ok() {
        let term = replica.leader_term();
        if term > last_led {
            last_led = term;
            replica.group.env.report(&Event::Elected);
        }
    }
    if !replica.group.machine.is_over()
        && replicas.upgrade().is_some_and(|all| is_open(&all, &replica))
    {
        let reason = replica
            .instance
            .stop_reason()
            .map_or_else(|| "it panicked".into(), |why| why.to_string());
        watchdog.task_failed(format_args!("the replica of {}", replica.group()), reason);
    }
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
        let detector = Arc::new(FailureDetector::new(node, &env, timing));
        let uncertainty = Arc::new(Uncertainty::new(Arc::clone(&env), Arc::clone(&clock)));
        let promises = record.promises(clock.now(), timing.lease, &uncertainty);
        let leases =
            Arc::new(NodeLeases::new(detector, clock, uncertainty, timing.lease, promises));
        let opening = (SERVICE, encode(&StreamHeader::Appends).unwrap_or_default());
        let peers = Arc::new(PeerStreams::new(Arc::clone(&env), Arc::clone(&transport), opening));
        let heartbeats = Arc::new(Heartbeats::new(
            Arc::clone(&transport),
            timing,
            Arc::clone(&replicas),
            Arc::clone(&leases),
            Arc::clone(&peers.ranking),
        ));
        let service =
            RaftService::new(Arc::clone(&replicas), Arc::clone(&env), storage.data.spool());
        registry.register(SERVICE, Arc::new(service));
        registry.register(heartbeats::SERVICE, Arc::clone(&heartbeats) as _);
        let watchdog = Watchdog::new(storage.health().clone());
        let weak = || Arc::downgrade(&heartbeats);
        env.spawn(watchdog.vital("the lease record", Heartbeats::record_loop(weak(), record)));
        env.spawn(
            watchdog
                .vital("the election timer", Heartbeats::poll_loop(weak(), storage.logs.clone())),
        );
        env.spawn(watchdog.vital("the heartbeat", Heartbeats::send_loop(weak())));
        Self {
            node,
            env,
            storage,
            transport,
            peers,
            timing,
            applying: Arc::default(),
            replicas,
            stopping: tokio::sync::Mutex::default(),
            leases,
            _heartbeats: heartbeats,
            watchdog,
        }
    }

    /// Starts this node's replica of `group` from its stored state, if it has any. The replica of a
    /// group that was just split off inherits the lease state of its parent's replica.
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
        let shared = Arc::new(self.new_group(group, Arc::clone(&machine), split_from));
        let applier = Applier::open(group, data, machine, applying)?;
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
            // All groups share the node's log file, which has grown large. The per-group byte
            // counts that trigger purges are lost at a restart. Start this group's count above the
            // `IDLE_BYTES` threshold, so that its log is purged soon.
            shared.applied.add_log_bytes(IDLE_BYTES + 1);
        }
        let adapter =
            Machine::new(env, applier, self.storage.logs.clone(), Arc::clone(&shared.applied));
        let applier = adapter.applier();
        let network = Network { group: Arc::clone(&shared), peers: Arc::clone(&self.peers) };
        let config = self.timing.config(&*self.env).validate().map_err(io::Error::other)?;
        let quorum_timeout = Duration::from_millis(self.env.tokio_millis(self.timing.election_max));
        let mut raft = pin!(Raft::new(self.node.get(), Arc::new(config), network, log, adapter));
        // openraft starts its tasks on the current runtime, which may be that of the sessions.
        let raft = poll_fn(|context| {
            let _entered = self.env.node_runtime().map(Handle::enter);
            raft.as_mut().poll(context)
        });
        let raft = raft.await.map_err(io::Error::other)?;
        let instance =
            Instance { raft, applier, node: self.node, quorum_timeout, floor, may_lack_floor };
        let replica = Replica::new(shared, instance);
        lock(&self.replicas).insert(group, replica.clone());
        self.leases.detector.note_change();
        let replicas = Arc::downgrade(&self.replicas);
        self.env.spawn(watch(replica.clone(), replicas, self.watchdog.clone()));
        Ok(replica)
    }

    fn new_group(
        &self,
        id: TabletId,
        machine: Arc<dyn StateMachine>,
        split_from: Option<TabletId>,
    ) -> Group {
        let parent = split_from.and_then(|parent| self.replica(parent));
        let parent_lease = parent.as_ref().map(|it| &it.group.lease);
        Group {
            id,
            env: Arc::clone(&self.env),
            timing: self.timing,
            transport: Arc::clone(&self.transport),
            node_leases: Arc::clone(&self.leases),
            machine,
            applied: Arc::default(),
            lease: GroupLease::new(id, Arc::clone(&self.leases), parent_lease),
            liveness: GroupLiveness::new(Arc::clone(&self.leases.detector)),
            votes: VoteCache::default(),
            spares: Mutex::default(),
            has_failed: false.into(),
        }
    }

    /// The watchdog that reports failures of the node's storage and vital tasks.
    #[must_use]
    pub fn watchdog(&self) -> &Watchdog {
        &self.watchdog
    }

    /// The node's estimate of the largest clock uncertainty in the cluster.
    #[must_use]
    pub fn uncertainty(&self) -> &Arc<Uncertainty> {
        &self.leases.uncertainty
    }

    /// A new reservation without members.
    #[must_use]
    pub fn shared_reservation(&self) -> Arc<SharedReservation> {
        Arc::new(SharedReservation::new(Arc::clone(&self.leases)))
    }

    /// Runs `change` while no replica of this node applies entries.
    pub fn with_apply_paused<T>(&self, change: impl FnOnce() -> T) -> T {
        let _paused = blocking(|| self.applying.write().unwrap_or_else(PoisonError::into_inner));
        change()
    }

    /// Waits until all writes to the data file so far, including applied entries, are durable.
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

    /// Stops a replica if it is open. Its stored state is kept and no longer changes, so the caller
    /// may remove it or open the replica again.
    ///
    /// Set `group_is_over` if the whole group is being shut down permanently. A leader then does not
    /// prompt its followers to elect a successor.
    pub async fn close(&self, group: TabletId, group_is_over: bool) {
        let replica = lock(&self.replicas).remove(&group).inspect(|it| it.instance.close_applier());
        // Wait for an entry or snapshot that is being applied, also after `shutdown` has closed the applier.
        self.with_apply_paused(|| {});
        if let Some(replica) = replica {
            replica.retire(group_is_over);
            replica.instance.shutdown().await;
        } else {
            // A shutdown may have taken the replica, which appends to its log until Raft has stopped.
            drop(self.stopping.lock().await);
        }
    }

    /// Removes a group's log, but keeps the replica's Raft vote and the position of its last entry.
    /// The caller must first durably remove the group from the data file. Otherwise, after a crash,
    /// the node could reopen the replica without the log entries that it has acknowledged.
    ///
    /// # Errors
    /// When the log can't be written.
    pub async fn forget(&self, group: TabletId) -> io::Result<()> {
        GroupLog::new(self.storage.logs.clone(), group).remove().await
    }

    /// Stops every replica, at a shutdown or after a simulated crash.
    pub async fn shutdown(&self) {
        let _stopping = self.stopping.lock().await;
        // A concurrent `close` that no longer finds its replica relies on a closed applier.
        let replicas = {
            let mut open = lock(&self.replicas);
            open.values().for_each(|replica| replica.instance.close_applier());
            std::mem::take(&mut *open)
        };
        for replica in replicas.values() {
            replica.instance.shutdown().await;
        }
    }
}
