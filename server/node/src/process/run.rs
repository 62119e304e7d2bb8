//! One run of the node inside its process: from opening the storage until it stops or fails.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_replication::clock_monitor::{self, ClockMonitor};
use meridian_replication::net::grpc::NodeIdentity;
use meridian_replication::net::{GrpcTransport, Registry};
use meridian_replication::{Failure, Timing};
use meridian_sql::Engine;
use meridian_storage::{Disk, FolderDisk, Health, NodeId, Storage, StorageOptions, completion};
use meridian_truetime::{Env, EnvironmentExt, NodeEnvironment, Timestamp, TrueTime, World};
use meridian_txn::{ConcurrencyOptions, Membership, Node, NodeOptions, Protocol};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::config::StartConfig;
use super::info::{self, NodeService};
use super::peers::{self, Peers};
use super::view::View;
use super::{DRAIN, StartError, agreement, bootstrap, join};
use crate::monitoring::{LocalNode, LocalNodes};
use crate::recovery::{self, Recovery};

/// The data file's page cache for a node with a process of its own. Up to half of it holds the pages that a
/// flush changes. Those that do not fit are written, read back for redb's checksums, and written again.
const DATA_CACHE: usize = 128 << 20;

/// What outlives the runs of a node.
pub(super) struct Process {
    pub config: Arc<StartConfig>,
    /// The address of a member that is to add this node.
    pub join: Option<String>,
    pub concurrency: ConcurrencyOptions,
    /// Whether the initial password must not replace an earlier one.
    pub keeps_password: bool,
    pub world: World,
    /// Its tasks end with the process.
    pub env: Env,
    pub clock: Arc<dyn TrueTime>,
    pub clock_monitor: Arc<ClockMonitor>,
    pub started: Timestamp,
    pub disk: Arc<FolderDisk>,
    pub passport: Arc<NodeIdentity>,
    pub peers: std::net::TcpListener,
    pub condition: Arc<Condition>,
}

impl Process {
    pub fn protocol(&self) -> Protocol {
        self.concurrency.protocol.unwrap_or(self.config.protocol.into())
    }
}

/// How the node is doing, for its clients and for other nodes.
#[derive(Default)]
pub(super) struct Condition(Mutex<Current>);

#[derive(Default)]
struct Current {
    /// The state of a node that has stopped.
    stopped: Option<String>,
    serving: Option<(Arc<Engine>, Arc<Node>, Health)>,
}

impl Condition {
    fn lock(&self) -> MutexGuard<'_, Current> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where new sessions run.
    pub fn engine(&self) -> Option<(Arc<Engine>, Env)> {
        self.serving().map(|(node, engine)| (engine, Arc::clone(node.env())))
    }

    fn serving(&self) -> Option<(Arc<Node>, Arc<Engine>)> {
        self.lock().serving.as_ref().map(|(engine, node, _)| (Arc::clone(node), Arc::clone(engine)))
    }

    /// The `state` in `meridian.nodes`.
    pub fn state(&self) -> String {
        let current = self.lock();
        match &current.serving {
            Some((_, node, health)) => {
                recovery::impairment(node, health).unwrap_or_else(|| "running".to_owned())
            }
            None => current.stopped.clone().unwrap_or_else(|| "starting".to_owned()),
        }
    }

    pub fn set_stopped(&self, state: Option<String>) {
        *self.lock() = Current { stopped: state, serving: None };
    }

    pub fn set_clock_problem(&self, problem: String) {
        self.set_stopped(Some(format!("stopped: {problem}")));
    }
}

/// The node of a process, for monitoring.
pub(super) struct OwnNode {
    id: NodeId,
    condition: Arc<Condition>,
    clock_monitor: Arc<ClockMonitor>,
}

impl OwnNode {
    pub fn of(process: &Process) -> Self {
        Self {
            id: process.config.id,
            condition: Arc::clone(&process.condition),
            clock_monitor: Arc::clone(&process.clock_monitor),
        }
    }
}

impl std::fmt::Debug for OwnNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OwnNode").field("id", &self.id).finish_non_exhaustive()
    }
}

impl LocalNodes for OwnNode {
    fn local_nodes(&self) -> Vec<LocalNode> {
        vec![LocalNode {
            number: self.id.get(),

            clock_offset_ms: self.clock_monitor.offsets(self.id).get(&self.id).copied(),
            is_cut_off: false,
            serving: self.condition.serving(),
        }]
    }
}

/// It answers other nodes from its creation on, so that they can ask why the node does not start.
pub(super) struct Run {
    env: Arc<NodeEnvironment>,
    registry: Registry,
    transport: GrpcTransport,
    /// Dropping it stops the listener.
    listening: oneshot::Sender<()>,
    listener_ended: oneshot::Receiver<std::io::Result<()>>,
    storage: Option<Storage>,
    node: Option<Arc<Node>>,
}

impl Run {
    /// `number` tells it from the earlier runs of this process.
    pub fn new(process: &Process, number: u64) -> Result<Self, StartError> {
        let Process { config, clock, started, condition, .. } = process;
        let (env, registry) = (process.world.node(config.id.get() | number << 32), Registry::new());
        let transport = GrpcTransport::with_passport(
            Arc::clone(&process.passport),
            peers::addresses(config, &process.passport),
            peers::latencies(config),
            Arc::clone(&env) as Env,
            registry.clone(),
        );
        let service = NodeService {
            config: Arc::clone(config),
            clock: Arc::clone(clock),
            protocol: process.protocol(),
            started: *started,
            transport: transport.clone(),
            condition: Arc::clone(condition),
        };
        registry.register(info::SERVICE, Arc::new(service));
        process.clock_monitor.register(&registry);
        let (server, listener) =
            (transport.clone(), TcpListener::from_std(process.peers.try_clone()?)?);
        let ((listening, stop), (ended, listener_ended)) = (oneshot::channel(), oneshot::channel());
        process.env.spawn(async move {
            let _ = ended.send(server.serve(listener, async { stop.await.unwrap_or(()) }).await);
        });
        Ok(Self { env, registry, transport, listening, listener_ended, storage: None, node: None })
    }

    /// Meets the other nodes, opens the storage and starts serving.
    pub async fn start(
        &mut self,
        process: &Process,
        recovery: &mut Recovery,
    ) -> Result<Arc<Node>, StartError> {
        let (config, env) = (&process.config, Arc::clone(&self.env) as Env);
        let peers = Peers {
            config: Arc::clone(config),
            passport: Arc::clone(&process.passport),
            transport: self.transport.clone(),
        };
        // A rebuild may need every member, and an outdated folder lacks the later ones.
        if recovery.failure().is_some()
            && let Some((_, newest)) =
                meridian_txn::discover(&self.transport, &self.transport.peers()).await
        {
            peers.refuse_removed(&newest).and_then(|()| peers.learn(&newest))?;
        }
        let (id, others) = (config.id, self.transport.peers());
        recovery.prepare(&env, &*process.disk, &self.transport, (id, &others)).await?;
        recovery::migrate(&*process.disk)?;
        let disk = Arc::clone(&process.disk) as Arc<dyn Disk>;
        let options = StorageOptions { data_cache: DATA_CACHE, ..StorageOptions::default() };
        let storage = Storage::open(Arc::clone(&env), disk, options)?;
        let health = self.storage.insert(storage.clone()).health().clone();
        let started = match Membership::stored(&storage.data.snapshot()?) {
            Ok(stored) => {
                let is_new = stored.is_none() && storage.logs.groups().is_empty();
                let (voters, membership) = find_cluster(process, &peers, stored, &env).await?;
                if is_new {
                    agreement::confirm_protocol(&peers, process.protocol(), &voters, &env).await?;
                }
                let mut cluster = peers.options(membership);
                cluster.concurrency = process.concurrency;
                Node::start_with(self.options(process, &voters, storage), cluster).await
            }
            Err(error) => Err(error),
        };
        let node = started.map_err(|error| match recovery::trouble(&health) {
            Some(cause) => StartError::Storage(cause),
            None => StartError::Start { node: id, error },
        })?;
        self.node = Some(Arc::clone(&node));
        env.spawn(peers.follow(Arc::clone(&env), node.watch_membership()));
        env.compute(recovery::log_isolation(Arc::downgrade(&node), Arc::clone(&env)));
        let view = View::new(
            Arc::clone(config),
            &node,
            self.transport.clone(),
            Arc::clone(&process.clock_monitor),
        );
        let engine = Engine::new(Arc::clone(&node), Arc::new(view), config.protocol)
            .map_err(|error| StartError::Engine { node: id, error })?;
        if process.keeps_password {
            engine.keep_administrator_password();
        }
        *process.condition.lock() =
            Current { serving: Some((engine, Arc::clone(&node), health)), ..Current::default() };
        recovery.started(id.get());
        node.claim_leadership().await;
        Ok(node)
    }

    fn options(&self, process: &Process, voters: &[NodeId], storage: Storage) -> NodeOptions {
        let config = &process.config;
        NodeOptions {
            id: config.id,
            members: config.members(voters),
            env: Arc::clone(&self.env) as Env,
            clock: Arc::clone(&process.clock),
            storage,
            transport: Arc::new(self.transport.clone()),
            registry: self.registry.clone(),
            timing: Timing::for_round_trip(config.max_round_trip),
            voters: voters.len(),
            placement: config.placement.clone(),
            splits: config.splits,
            retention: config.retention,
            piece: meridian_txn::CHUNK_BYTES,
            calvin: config.calvin(),
        }
    }

    /// Compares the clock with those of the peers once, and returns what is wrong with it.
    pub async fn check_clock(&self, process: &Process) -> Option<String> {
        compare_clocks(process, &self.transport).await
    }

    /// Compares the clock with those of the peers until it is found wrong.
    pub fn clock_failed<'p>(&self, process: &'p Process) -> impl Future<Output = String> + use<'p> {
        let transport = self.transport.clone();
        async move {
            loop {
                process.env.tick(clock_monitor::INTERVAL).await;
                if let Some(problem) = compare_clocks(process, &transport).await {
                    return problem;
                }
            }
        }
    }

    /// Whether the node knows of no other.
    pub fn is_alone(&self) -> bool {
        self.transport.peers().is_empty()
    }

    /// Hands the node's leaderships to other nodes, unless it has not started or was removed.
    pub async fn hand_over(&self) {
        if let Some(node) = self.node.as_ref().filter(|it| !it.membership().is_removed(it.id())) {
            node.hand_over().await;
        }
    }

    /// Waits until the node can no longer work.
    pub async fn failed(&mut self, node: &Node) -> Failure {
        tokio::select! {
            failure = node.watchdog().failed() => failure,
            ended = &mut self.listener_ended => {
                let error = ended.ok().and_then(Result::err);
                let reason = error.map_or_else(|| "it has ended".to_owned(), |it| it.to_string());
                Failure::Task { task: "the listener for other nodes".to_owned(), reason }
            }
        }
    }

    /// Ends the node where it stands, as a crash would. It must not vote or write any more.
    pub async fn abort(self) {
        self.registry.clear();
        self.storage.iter().for_each(Storage::release);
        self.env.halt();
        if let Some(node) = &self.node {
            node.shutdown().await;
        }
    }

    /// Lets the node finish what it has begun.
    pub async fn stop(self, process: &Env) {
        drop(self.listening);
        if let Some(node) = &self.node {
            node.shutdown().await;
        }
        if let Some(storage) = &self.storage {
            // Only spares the next start from replaying the logs.
            let (done, flushed) = completion();
            storage.data.flush(done);
            let _ = flushed.await;
        }
        let _ = process.timeout(DRAIN, self.listener_ended).await;
        self.env.halt();
    }
}

/// Meets the other nodes. Returns the cluster's first voters, and its membership if it has one.
async fn find_cluster(
    process: &Process,
    peers: &Peers,
    stored: Option<Membership>,
    env: &Env,
) -> Result<(Vec<NodeId>, Option<Membership>), StartError> {
    match (&stored, &process.join) {
        (Some(stored), _) => {
            peers.refuse_removed(stored)?;
            peers.learn(stored)?;
        }
        (None, Some(address)) => join::meet_seed(peers, address, env).await?,
        (None, None) => {}
    }
    let voters = bootstrap::gather(peers, env).await?;
    let membership = match stored {
        Some(stored) => Some(stored),
        None => join::obtain_membership(peers, process.protocol(), &voters, env).await?,
    };
    membership.as_ref().map(|membership| peers.learn(membership)).transpose()?;
    Ok((voters, membership))
}

async fn compare_clocks(process: &Process, transport: &GrpcTransport) -> Option<String> {
    let deadline = Timing::for_round_trip(process.config.max_round_trip).deadline();
    let mut peers = transport.peers();
    peers.retain(|peer| *peer != process.config.id);
    process.clock_monitor.compare(transport, &peers, deadline).await
}
