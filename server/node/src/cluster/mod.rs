//! A cluster in one process: all nodes over a simulated network, in real or virtual time.
//!
//! The demo, the tests and the experiments all use it, with different worlds and disks. A stopped
//! node is unreachable, and restarts with only what is on its disk.

mod clock_check;
mod membership;
mod supervision;
pub(crate) mod view;

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use meridian_replication::net::{Registry, SimulatedNetwork, Topology, TopologyError, Transport};
use meridian_replication::{Failure, Timing};
use meridian_sql::{Engine, SqlError};
use meridian_storage::{
    Disk, FolderDisk, NodeId, SimulatedDisk, Storage, StorageError, StorageOptions,
};
use meridian_truetime::{
    ClockError, ClockSettings, Env, EnvironmentExt, NodeEnvironment, SimulatedClock, Timestamp,
    TrueTime, World,
};
use meridian_txn::{
    CalvinOptions, CommitProtocol, ConcurrencyOptions, Member, Membership, Node, NodeOptions,
    PlacementChange, Policy, Protocol, Safeguards, Sequencers, SplitOptions, TxnError,
};

use crate::options::{DataPlace, NodeConfig};
use crate::recovery::{self, Recovery};

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Regions and round trips.
    pub topology: Topology,
    /// The nodes.
    pub nodes: Vec<NodeConfig>,
    /// How every node's clock behaves at first.
    pub clock: ClockSettings,
    /// Where the data is.
    pub data: DataPlace,
    /// Where replicas go when a table asks for nothing.
    pub placement: PlacementChange,
    /// When tablets split and merge by themselves.
    pub splits: SplitOptions,
    /// How transactions commit, where a session says nothing.
    pub protocol: CommitProtocol,
    /// For how long old versions are kept.
    pub retention: Duration,
    /// What a transaction writes in a tablet beyond so many bytes goes ahead of the commit.
    pub piece: usize,
    /// How long epochs are, if the protocol has any.
    pub epoch: Duration,
    /// Into how many partitions the nodes of a region then divide rows.
    pub partitions: usize,
    /// How many log entries are kept for lagging replicas; thousands by default.
    pub log_keep: Option<u64>,
}

impl ClusterOptions {
    /// What virtual worlds begin with: so many nodes, spread over the regions in turn, disks in memory,
    /// right clocks with a constant uncertainty, and tablets that split by size only.
    #[must_use]
    pub fn in_memory(topology: Topology, nodes: usize, epsilon: Duration) -> Self {
        let regions = (0..topology.regions().len()).cycle();
        let nodes = (1..).zip(regions).take(nodes);
        Self {
            placement: PlacementChange::default(),
            nodes: nodes.map(|(number, region)| NodeConfig { number, region, port: 0 }).collect(),
            topology,
            clock: ClockSettings::constant(epsilon),
            data: DataPlace::Memory,
            splits: SplitOptions::virtual_time(),
            protocol: CommitProtocol::default(),
            retention: meridian_txn::DEFAULT_RETENTION,
            piece: meridian_txn::CHUNK_BYTES,
            epoch: meridian_txn::EPOCH,
            partitions: 1,
            log_keep: None,
        }
    }
}

/// Further settings of all nodes. They extend [`ClusterOptions`], whose released fields cannot grow.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct NodeSettings {
    /// Whether the cluster balances itself, and replaces the replicas of lost nodes.
    pub policy: Policy,
    /// Whether nodes check each other's folders and clocks.
    pub safeguards: Safeguards,
    /// The isolation levels, the lock policy, and a protocol that overrides that of the options.
    pub concurrency: ConcurrencyOptions,
}

impl From<ConcurrencyOptions> for NodeSettings {
    fn from(concurrency: ConcurrencyOptions) -> Self {
        Self { concurrency, ..Self::default() }
    }
}

/// Why a cluster or a node can't start or stop.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// A node's region isn't in the topology.
    #[error(transparent)]
    Topology(#[from] TopologyError),
    /// The clock's settings contradict themselves.
    #[error(transparent)]
    Clock(#[from] ClockError),
    /// A node's disk can't be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A node doesn't come up.
    #[error("could not start node {node}: {error}")]
    Start {
        /// The node.
        node: u64,
        /// Why.
        error: TxnError,
    },
    /// A node's SQL engine can't be set up.
    #[error("node {node} can't serve SQL: {error}")]
    Engine {
        /// The node.
        node: u64,
        /// Why.
        error: SqlError,
    },
    /// There is no such node.
    #[error("there is no node {node}")]
    NoSuchNode {
        /// The number asked for.
        node: u64,
        /// The greatest number that there is.
        nodes: usize,
    },
    /// No node would be left to resume the others.
    #[error("node {node} is the last node that is not paused")]
    LastAwake {
        /// The node.
        node: u64,
    },
}

/// A node that runs.
#[derive(Debug)]
struct Running {
    env: Arc<NodeEnvironment>,
    node: Arc<Node>,
    storage: Storage,
    /// An [`Engine`]. With its type erased, the compiler need not inspect all of DataFusion's types
    /// for every future that holds the cluster (see `docs/development.md`).
    engine: Arc<dyn Any + Send + Sync>,
    started: Timestamp,
    /// Counts its pauses and their ends, so that the timer of one doesn't end another.
    pauses: u64,
}

/// A node's place, whether it runs or not.
#[derive(Debug)]
struct Slot {
    place: NodeConfig,
    clock: Arc<SimulatedClock>,
    /// In memory, it outlives the node.
    memory: Option<Arc<SimulatedDisk>>,
    /// How often the node was started.
    incarnation: u64,
    running: Option<Running>,
    recovery: Recovery,
    failures: Vec<Failure>,
    /// What the node was told when it joined.
    joined: Option<Membership>,
    is_removed: bool,
}

impl Slot {
    fn new(
        world: &World,
        options: &ClusterOptions,
        place: NodeConfig,
    ) -> Result<Self, ClusterError> {
        let memory = match &options.data {
            DataPlace::Memory => Some(SimulatedDisk::new()),
            DataPlace::Over(folder) => {
                Some(SimulatedDisk::over(&folder.join(format!("node{}", place.number)))?)
            }
            DataPlace::Folder(_) => None,
        };
        Ok(Self {
            place,
            clock: Arc::new(SimulatedClock::new(world.clone(), options.clock)?),
            memory: memory.map(Arc::new),
            incarnation: 0,
            running: None,
            recovery: Recovery::default(),
            failures: Vec::new(),
            joined: None,
            is_removed: false,
        })
    }
}

/// A cluster in one process.
#[derive(Debug)]
pub struct Cluster {
    world: World,
    options: ClusterOptions,
    policy: Policy,
    safeguards: Safeguards,
    concurrency: ConcurrencyOptions,
    checks_clocks: AtomicBool,
    network: SimulatedNetwork,
    /// Timers of the cluster's own, beside those of its nodes.
    env: Env,
    slots: Mutex<BTreeMap<u64, Slot>>,
    /// Calvin's sequencers, as the first node that started has them.
    sequencers: OnceLock<Sequencers>,
    /// One node is started or stopped at a time.
    changing: tokio::sync::Mutex<()>,
    itself: std::sync::Weak<Cluster>,
}

/// How many replicas a tablet has where nothing else is asked for.
pub const DEFAULT_VOTERS: usize = 3;
/// The cluster's label among the world's environments, apart from any node's.
const LABEL: u64 = u64::MAX - 2;

/// How long a disk may stay in use by the remains of a node that was stopped.
const RELEASE: Duration = Duration::from_secs(5);

impl Cluster {
    /// Starts all nodes and waits until the cluster serves.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub async fn start(world: World, options: ClusterOptions) -> Result<Arc<Self>, ClusterError> {
        Self::start_with_policy(world, options, Policy::default()).await
    }

    /// The same, for a cluster that balances itself or replaces the replicas of lost nodes.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub async fn start_with_policy(
        world: World,
        options: ClusterOptions,
        policy: Policy,
    ) -> Result<Arc<Self>, ClusterError> {
        Self::start_guarded(world, options, policy, Safeguards::Off).await
    }

    /// The same, for a cluster whose nodes check each other's folders or clocks as real ones do.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub async fn start_guarded(
        world: World,
        options: ClusterOptions,
        policy: Policy,
        safeguards: Safeguards,
    ) -> Result<Arc<Self>, ClusterError> {
        let settings = NodeSettings { policy, safeguards, ..NodeSettings::default() };
        Self::start_with(world, options, settings).await
    }

    /// The same with all settings.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub async fn start_with(
        world: World,
        mut options: ClusterOptions,
        settings: NodeSettings,
    ) -> Result<Arc<Self>, ClusterError> {
        let NodeSettings { policy, safeguards, concurrency } = settings;
        options.protocol = concurrency.protocol.map_or(options.protocol, Into::into);
        let network = SimulatedNetwork::new(&world, options.topology.clone());
        let mut slots = BTreeMap::new();
        for place in &options.nodes {
            slots.insert(place.number, Slot::new(&world, &options, place.clone())?);
        }
        let env: Env = world.node(LABEL);
        let cluster = Arc::new_cyclic(|itself| Self {
            env,
            world,
            options,
            policy,
            safeguards,
            concurrency,
            checks_clocks: AtomicBool::new(safeguards == Safeguards::FoldersAndClocks),
            network,
            slots: Mutex::new(slots),
            sequencers: OnceLock::new(),
            changing: tokio::sync::Mutex::new(()),
            itself: std::sync::Weak::clone(itself),
        });

        let mut waiting = cluster.numbers();
        // A Calvin node without data takes the sequencers from one that has some.
        let may_have_sequencers = cluster.options.protocol == CommitProtocol::Calvin
            && matches!(cluster.options.data, DataPlace::Folder(_));
        for needs_sequencers in [may_have_sequencers, false] {
            for number in std::mem::take(&mut waiting) {
                match cluster.start_if(number, needs_sequencers).await {
                    // It is rebuilt once the others run.
                    Err(ClusterError::Storage(error)) if error.is_damage() => {}
                    Err(_) if cluster.is_removed(number) => {}
                    started => waiting.extend((!started?).then_some(number)),
                }
            }
        }
        for number in cluster.numbers() {
            cluster.claim(number).await;
        }
        cluster.await_ready().await?;
        Ok(cluster)
    }

    /// The nodes' numbers, including those of removed nodes.
    #[must_use]
    pub fn numbers(&self) -> Vec<u64> {
        self.lock().keys().copied().collect()
    }

    /// A node's SQL engine, while the node runs.
    #[must_use]
    pub fn engine(&self, number: u64) -> Option<Arc<Engine>> {
        let slots = self.lock();
        Arc::clone(&slots.get(&number)?.running.as_ref()?.engine).downcast().ok()
    }

    /// A node, while it runs.
    #[must_use]
    pub fn node(&self, number: u64) -> Option<Arc<Node>> {
        let slots = self.lock();
        slots.get(&number)?.running.as_ref().map(|running| Arc::clone(&running.node))
    }

    /// A node's environment, while it runs.
    #[must_use]
    pub fn env(&self, number: u64) -> Option<Env> {
        let slots = self.lock();
        slots.get(&number)?.running.as_ref().map(|running| Arc::clone(&running.env) as Env)
    }

    /// A node's clock.
    #[must_use]
    pub fn clock(&self, number: u64) -> Option<Arc<SimulatedClock>> {
        self.lock().get(&number).map(|slot| Arc::clone(&slot.clock))
    }

    /// A node's disk, if it is in memory: for its faults.
    #[must_use]
    pub fn disk(&self, number: u64) -> Option<Arc<SimulatedDisk>> {
        self.lock().get(&number)?.memory.clone()
    }

    /// The network between the nodes.
    #[must_use]
    pub fn network(&self) -> &SimulatedNetwork {
        &self.network
    }

    /// The options that the cluster was started with.
    #[must_use]
    pub fn options(&self) -> &ClusterOptions {
        &self.options
    }

    /// The isolation levels and the lock policy of its nodes.
    #[must_use]
    pub fn concurrency(&self) -> ConcurrencyOptions {
        self.concurrency
    }

    /// The protocol of sessions that choose none.
    #[must_use]
    pub fn preset(&self) -> Protocol {
        self.concurrency.protocol.unwrap_or(self.options.protocol.into())
    }

    /// The world that the cluster lives in.
    #[must_use]
    pub fn world(&self) -> &World {
        &self.world
    }

    /// Stops a node as an operator would: it finishes what it has begun to write, and is gone.
    /// False if it doesn't run.
    ///
    /// # Errors
    /// [`ClusterError::NoSuchNode`].
    pub async fn stop_node(&self, number: u64) -> Result<bool, ClusterError> {
        let _one_at_a_time = self.changing.lock().await;
        let Some(running) = self.take(number)? else { return Ok(false) };
        self.network.stop_node(NodeId::new(number));
        // Paused, it couldn't finish anything.
        running.env.resume();
        running.node.shutdown().await;
        running.env.halt();
        Ok(true)
    }

    /// Crashes a node: its network is cut and its disk fails at the same moment, and of what wasn't
    /// synced, `seed` decides what is lost. Only for disks in memory; another node is stopped.
    ///
    /// # Errors
    /// [`ClusterError::NoSuchNode`].
    pub async fn crash_node(&self, number: u64, seed: u64) -> Result<(), ClusterError> {
        let _one_at_a_time = self.changing.lock().await;
        let memory = self.lock().get(&number).and_then(|slot| slot.memory.clone());
        let (has_failed, running) = (self.trouble(number).is_some(), self.take(number)?);
        self.network.stop_node(NodeId::new(number));
        if let Some(disk) = memory.filter(|_| has_failed || running.is_some()) {
            // What was open is dead from here on.
            disk.crash(seed);
        }
        let Some(running) = running else { return Ok(()) };
        running.env.halt();
        running.node.shutdown().await;
        Ok(())
    }

    /// Starts a node that was stopped. False if it runs.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub async fn start_node(&self, number: u64) -> Result<bool, ClusterError> {
        let _one_at_a_time = self.changing.lock().await;
        if self.node(number).is_some() {
            return Ok(false);
        }
        self.start_one(number).await?;
        self.claim(number).await;
        Ok(true)
    }

    /// Pauses a node as SIGSTOP does a process (see [`NodeEnvironment::pause`]), until it is
    /// resumed or for as long as is said; a paused node's pause gets another end. False if it was
    /// paused or doesn't run.
    ///
    /// # Errors
    /// [`ClusterError::NoSuchNode`]; [`ClusterError::LastAwake`] for a pause without an end that
    /// would leave no node to end it from.
    pub fn pause_node(&self, number: u64, pause: Option<Duration>) -> Result<bool, ClusterError> {
        let mut slots = self.lock();
        let awake = |slot: &Slot| slot.running.as_ref().is_some_and(|r| !r.env.is_paused());
        let others = slots.iter().any(|(other, slot)| *other != number && awake(slot));
        let Some(running) = Self::find(&mut slots, number)?.running.as_mut() else {
            return Ok(false);
        };
        if pause.is_none() && !others {
            return Err(ClusterError::LastAwake { node: number });
        }
        let changed = running.env.pause();
        running.pauses += 1;
        if let Some(pause) = pause {
            let (env, pauses) = (Arc::clone(&running.env), running.pauses);
            let (cluster, over) = (std::sync::Weak::clone(&self.itself), self.env.sleep(pause));
            self.env.spawn(async move {
                over.await;
                let Some(cluster) = cluster.upgrade() else { return };
                let mut slots = cluster.lock();
                let slot = slots.get_mut(&number).and_then(|slot| slot.running.as_mut());
                // It may have been resumed, or started again, and paused once more since.
                if slot.is_some_and(|r| Arc::ptr_eq(&r.env, &env) && r.pauses == pauses) {
                    env.resume();
                }
            });
        }
        Ok(changed)
    }

    /// Lets a paused node go on. False if it wasn't paused.
    ///
    /// # Errors
    /// [`ClusterError::NoSuchNode`].
    pub fn resume_node(&self, number: u64) -> Result<bool, ClusterError> {
        let mut slots = self.lock();
        let Some(running) = Self::find(&mut slots, number)?.running.as_mut() else {
            return Ok(false);
        };
        running.pauses += 1;
        Ok(running.env.resume())
    }

    /// Stops all nodes.
    pub async fn shutdown(&self) {
        for number in self.numbers() {
            // Only an unknown number fails.
            let _ = self.stop_node(number).await;
        }
    }

    /// Writes what disks in memory have into a new folder, for clusters that are to begin with it
    /// ([`DataPlace::Over`]). The nodes have to be stopped.
    ///
    /// # Errors
    /// What the operating system says.
    pub fn save(&self, folder: &Path) -> io::Result<()> {
        for (number, slot) in &*self.lock() {
            if let Some(disk) = &slot.memory {
                disk.save(&folder.join(format!("node{number}")))?;
            }
        }
        Ok(())
    }

    fn running(&self) -> Vec<(u64, Arc<Node>)> {
        let slots = self.lock();
        let running = slots.iter().filter_map(|(number, slot)| {
            slot.running.as_ref().map(|running| (*number, Arc::clone(&running.node)))
        });
        running.collect()
    }

    /// Takes a node out of service. One that has failed is not restarted any more.
    fn take(&self, number: u64) -> Result<Option<Running>, ClusterError> {
        let mut slots = self.lock();
        let slot = Self::find(&mut slots, number)?;
        slot.recovery = Recovery::default();
        Ok(slot.running.take())
    }

    fn find(slots: &mut BTreeMap<u64, Slot>, number: u64) -> Result<&mut Slot, ClusterError> {
        let nodes = slots.len();
        slots.get_mut(&number).ok_or(ClusterError::NoSuchNode { node: number, nodes })
    }

    async fn claim(&self, number: u64) {
        if let Some(node) = self.node(number) {
            node.claim_leadership().await;
        }
    }

    async fn start_one(&self, number: u64) -> Result<(), ClusterError> {
        self.start_if(number, false).await.map(drop)
    }

    /// Starts a node, unless it `needs_sequencers` and its data has none. Returns whether it runs.
    async fn start_if(&self, number: u64, needs_sequencers: bool) -> Result<bool, ClusterError> {
        self.check_member(number)?;
        let (place, clock, incarnation, mut recovery) = {
            let mut slots = self.lock();
            let slot = Self::find(&mut slots, number)?;
            slot.incarnation += 1;
            (slot.place.clone(), Arc::clone(&slot.clock), slot.incarnation, slot.recovery.clone())
        };
        let env = self.world.node(number | (incarnation << 32));
        let as_env = Arc::clone(&env) as Env;
        let monitor = self.clock_monitor(Arc::clone(&clock) as _);
        let clock = monitor.as_ref().map_or(clock as _, |monitor| monitor.clock());
        let opened = self.open_node(&as_env, &place, clock, &mut recovery, needs_sequencers).await;
        if opened.is_ok() {
            recovery.started(number);
        }
        Self::find(&mut self.lock(), number)?.recovery = recovery;
        let opened = opened.inspect_err(|error| {
            self.network.stop_node(NodeId::new(number));
            env.halt();
            match error {
                _ if self.is_removed(number) => {}
                ClusterError::Storage(error) if incarnation > 1 || error.is_damage() => {
                    self.note_failure(number, Failure::Storage(error.clone()));
                }
                error if incarnation > 1 => {
                    let (task, reason) = ("the start".to_owned(), error.to_string());
                    self.note_failure(number, Failure::Task { task, reason });
                }
                _ => {}
            }
        })?;
        let Some((node, storage, engine)) = opened else {
            self.network.stop_node(NodeId::new(number));
            env.halt();
            return Ok(false);
        };
        let (watchdog, started) = (node.watchdog().clone(), self.world.true_time());
        self.follow_removals(&node);
        monitor.into_iter().for_each(|monitor| self.watch_clock(&node, monitor));
        let running = Running { env, node, storage, engine, started, pauses: 0 };
        Self::find(&mut self.lock(), number)?.running = Some(running);
        self.supervise(&as_env, (number, incarnation), watchdog);
        Ok(true)
    }

    async fn open_node(
        &self,
        env: &Env,
        place: &NodeConfig,
        clock: Arc<dyn TrueTime>,
        recovery: &mut Recovery,
        needs_sequencers: bool,
    ) -> Result<Option<(Arc<Node>, Storage, Arc<Engine>)>, ClusterError> {
        let (number, id, registry) = (place.number, NodeId::new(place.number), Registry::new());
        let region = self.region_of(place);
        let transport = self.network.add_node(id, region, Arc::clone(env), registry.clone())?;
        let storage = self.open_storage(env, id, &*transport, recovery).await?;
        if needs_sequencers && !Sequencers::are_stored_in(&storage) {
            storage.release();
            return Ok(None);
        }
        let options = NodeOptions {
            id,
            members: self.members(place),
            env: Arc::clone(env),
            clock,
            storage: storage.clone(),
            transport,
            registry,
            timing: self.timing(),
            voters: DEFAULT_VOTERS.min(self.options.nodes.len()),
            placement: self.options.placement.clone(),
            splits: self.options.splits,
            retention: self.options.retention,
            piece: self.options.piece,
            calvin: self.calvin(),
        };
        let mut membership = self.membership_options(place, &storage);
        let is_founder = self.options.nodes.iter().any(|it| it.number == number);
        membership.sequencers =
            options.calvin.filter(|_| is_founder).map(|_| self.sequencers(&options));
        let node = Node::start_with(options, membership).await.map_err(|error| {
            let cause = recovery::trouble(storage.health());
            // What has begun must not keep the disk.
            storage.release();
            cause.map_or(ClusterError::Start { node: number, error }, ClusterError::Storage)
        })?;
        let voters = || node.sequencers().into_iter().map(|group| group.voters).collect();
        self.sequencers.get_or_init(|| Sequencers(voters()));
        let view = Arc::new(view::View::new(std::sync::Weak::clone(&self.itself)));
        let engine = Engine::new(Arc::clone(&node), view, self.options.protocol)
            .map_err(|error| ClusterError::Engine { node: number, error })?;
        Ok(Some((node, storage, engine)))
    }

    fn calvin(&self) -> Option<CalvinOptions> {
        let ClusterOptions { protocol, epoch, partitions, .. } = self.options;
        (protocol == CommitProtocol::Calvin).then_some(CalvinOptions { epoch, partitions })
    }

    /// The sequencers for a node without data: the cluster's, or the nearest if the cluster is new.
    fn sequencers(&self, options: &NodeOptions) -> Sequencers {
        let ClusterOptions { nodes, topology, placement, .. } = &self.options;
        let regions: BTreeMap<u64, usize> = nodes.iter().map(|it| (it.number, it.region)).collect();
        let round_trip =
            |a: NodeId, b: NodeId| topology.round_trip(regions[&a.get()], regions[&b.get()]);
        let voters = placement.voters.map_or(options.voters, usize::from);
        let nearest = || Sequencers::nearest(&options.members, voters, round_trip);
        self.sequencers.get().cloned().unwrap_or_else(nearest)
    }

    async fn open_storage(
        &self,
        env: &Env,
        id: NodeId,
        transport: &dyn Transport,
        recovery: &mut Recovery,
    ) -> Result<Storage, StorageError> {
        let (number, give_up) = (id.get(), env.moment().plus(RELEASE));
        let others = self.member_numbers().into_iter().filter(|other| *other != number);
        let others: Vec<NodeId> = others.map(NodeId::new).collect();
        loop {
            let opened = async {
                let disk = self.open_disk(number)?;
                recovery.prepare(env, &*disk, transport, (id, &others)).await?;
                recovery::migrate(&*disk)?;
                Storage::open(Arc::clone(env), disk, StorageOptions::default())
            };
            match opened.await {
                Err(StorageError::InUse { .. })
                    if env.moment() < give_up && self.was_started_before(number) =>
                {
                    env.sleep(Duration::from_millis(20)).await;
                }
                opened => return opened,
            }
        }
    }

    fn open_disk(&self, number: u64) -> Result<Arc<dyn Disk>, StorageError> {
        Ok(match (&self.options.data, self.disk(number)) {
            (DataPlace::Folder(folder), None) => {
                let disk = FolderDisk::open(folder.join(format!("node{number}")))?;
                // In virtual time, syncs are modelled.
                Arc::new(if self.env.may_block() { disk } else { disk.without_syncs() })
            }
            (_, disk) => disk.unwrap_or_default(),
        })
    }

    /// Raft's timeouts, which follow from the topology that the cluster began with.
    fn timing(&self) -> Timing {
        let timing = Timing::for_round_trip(self.options.topology.longest_round_trip());
        Timing { log_keep: self.options.log_keep.unwrap_or(timing.log_keep), ..timing }
    }

    fn was_started_before(&self, number: u64) -> bool {
        self.lock().get(&number).is_some_and(|slot| slot.incarnation > 1)
    }

    /// The list of nodes that `here` is started with: the first ones, or only itself if it joined later.
    fn members(&self, here: &NodeConfig) -> Vec<Member> {
        let topology = &self.options.topology;
        let is_founder = self.options.nodes.iter().any(|it| it.number == here.number);
        let listed = if is_founder { &self.options.nodes[..] } else { std::slice::from_ref(here) };
        let members = listed.iter().map(|there| Member {
            id: NodeId::new(there.number),
            region: self.region_of(there).to_owned(),
            round_trip: topology.round_trip(here.region, there.region),
        });
        members.collect()
    }

    fn region_of(&self, place: &NodeConfig) -> &str {
        self.options.topology.regions().get(place.region).map_or("", String::as_str)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
