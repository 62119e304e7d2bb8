//! One node of a real cluster as a server process, over gRPC: what `meridian start` runs.
//!
//! ```text
//!   configuration ─▶ listeners ─▶ folder and identity ─▶ handshake with peers ─▶ node ─▶ clients
//! ```
//!
//! Nothing is written before the configuration is valid and the addresses are bound. The node then
//! presents its identity ([`NodeIdentity`]) to every peer that it reaches. It exits if it was removed,
//! or if one rejects it before the cluster has confirmed it as a member.
//!
//! When its storage fails, the node restarts inside the process. It also stops while its clock is
//! provably wrong ([`clock_monitor`]). Any other failure ends the process.
//!
//! **Cluster bootstrap.** All nodes must agree on the initial replicas of the system tablet, also
//! after the list of nodes has grown. A new node therefore asks its peers for them. If none knows,
//! it waits for all would-be initial voters, and then creates the cluster. Waiting for all, not a
//! majority, keeps nodes that lost their disks from creating a second cluster while a node of the
//! first is down.
//!
//! **Later nodes** are added by a member (`join`), and all nodes then follow the replicated
//! membership (`peers`). A node that is told to stop first hands over its leaderships. A node that
//! is removed from the cluster stops by itself.

mod agreement;
mod bootstrap;
pub mod config;
mod info;
mod join;
mod peers;
mod run;
mod security;
mod view;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use meridian_replication::Failure;
use meridian_replication::clock_monitor::{self, ClockMonitor};
use meridian_replication::net::grpc::NodeIdentity;
use meridian_sql::SqlError;
use meridian_storage::{FolderDisk, Identity, NodeId, StorageError};
use meridian_truetime::{Env, EnvironmentExt, GuardedClock, SystemClock, World, threads};
use meridian_txn::{ConcurrencyOptions, Node, TxnError};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use self::bootstrap::Refused;
use self::config::{ConfigError, SecurityConfig, StartConfig};
use self::run::{OwnNode, Process, Run};
use crate::console::{StopSignals, say};
use crate::monitoring::LocalNodes;
use crate::options::fresh_seed;
use crate::pg::{FrontEnd, Limits, NodeSource, Security};
use crate::recovery::Recovery;

/// How long sessions may take to end when the node stops.
const DRAIN: Duration = Duration::from_secs(2);
/// How long a node still serves after it was removed.
const FAREWELL: Duration = Duration::from_millis(500);
/// How long the system tablet may take to serve before the terminal is told that it doesn't.
const QUIET: Duration = Duration::from_secs(4);

/// Why a node can't run, or not any more.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration doesn't hold together.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An address is taken or isn't this machine's.
    #[error("can't listen at {address} for {whom}: {error}")]
    Listen {
        /// Host and port.
        address: String,
        /// The other nodes or clients.
        whom: &'static str,
        /// What the system says.
        error: io::Error,
    },
    /// The folder can't be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// It must not run as the node that it claims to be.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The node doesn't come up.
    #[error("could not start node {}: {error}", node.get())]
    Start {
        /// The node.
        node: NodeId,
        /// Why.
        error: TxnError,
    },
    /// The SQL engine can't be set up.
    #[error("node {} can't serve SQL: {error}", node.get())]
    Engine {
        /// The node.
        node: NodeId,
        /// Why.
        error: SqlError,
    },
    /// Signals or the terminal don't work.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// A task without which the node cannot work has ended.
    #[error("the node has stopped: {0}")]
    Failed(Failure),
}

impl StartError {
    /// What can be done about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Listen { error, .. } if error.kind() == io::ErrorKind::AddrInUse => {
                Some("Another process uses it, perhaps another node; correct one of them.".into())
            }
            Self::Listen { .. } => {
                Some("It must be an address of this machine, or 0.0.0.0 with the port.".into())
            }
            Self::Storage(error) => error.hint().map(str::to_owned),
            Self::Failed(_) => Some("Start the node again, and report this as a defect.".into()),
            Self::Refused(refused) => Some(refused.hint()),
            Self::Start { error: TxnError::Refused { hint, .. }, .. } => hint.clone(),
            Self::Config(_) | Self::Start { .. } | Self::Engine { .. } | Self::Io(_) => None,
        }
    }
}

/// Runs a node until it is told to stop by SIGINT or SIGTERM, or must stop because another process
/// is the node that this one claims to be.
///
/// # Errors
/// If it can't start, or must stop.
pub async fn run(config: StartConfig, computing: Handle) -> Result<(), StartError> {
    run_monitored(config, None, computing, |_| None).await
}

/// What a monitoring server is given before the node starts.
#[derive(Debug)]
#[non_exhaustive]
pub struct Monitored {
    /// The world that the node reports its events to.
    pub world: World,
    /// The node.
    pub nodes: Arc<dyn LocalNodes>,
    /// What the node requires of its clients.
    pub security: Option<Security>,
    /// Becomes true when the node is told to stop.
    pub stopping: watch::Receiver<bool>,
}

/// The same as [`run`], with two additions. The member at the address `join` adds the node to its
/// cluster, unless it belongs to one. `monitor` may start a console, and returns its URL.
///
/// # Errors
/// If it can't start, or must stop.
pub async fn run_monitored(
    config: StartConfig,
    join: Option<String>,
    computing: Handle,
    monitor: impl FnOnce(Monitored) -> Option<String>,
) -> Result<(), StartError> {
    run_with(config, RunOptions { join, ..RunOptions::default() }, computing, monitor).await
}

/// Further options of a node. They extend [`StartConfig`], whose released fields cannot grow.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RunOptions {
    /// The address of a member that adds the node to its cluster.
    pub join: Option<String>,
    /// Added to the system clock, for a cluster that has stored timestamps in the future.
    pub clock_offset: Duration,
    /// The isolation levels, the lock policy, and a protocol that overrides the configuration's.
    pub concurrency: ConcurrencyOptions,
    /// Whether clients may bind their login to the node's certificate.
    pub channel_binding: bool,
}

/// The same as [`run_monitored`], with all options.
///
/// # Errors
/// If it can't start, or must stop.
pub async fn run_with(
    mut config: StartConfig,
    options: RunOptions,
    computing: Handle,
    monitor: impl FnOnce(Monitored) -> Option<String>,
) -> Result<(), StartError> {
    config.protocol = options.concurrency.protocol.map_or(config.protocol, Into::into);
    let mut stop = StopSignals::new()?;
    let peers = listen(&config.listen, "the other nodes").await?;
    let clients = listen(&config.sql, "clients").await?;
    let security = config.security.as_ref().map(SecurityConfig::for_clients);

    if security.is_none()
        && let Some(warning) = security::exposure_warning([&config.listen, &config.sql])
    {
        eprintln!("{warning}");
    }
    crate::options::warn_of_missing_levels(config.protocol, options.concurrency);
    let channel_binding = options.channel_binding;
    let process = open(config, options, peers, computing)?;
    let (shutdown, stopping) = watch::channel(false);
    let console = monitor(Monitored {
        world: process.world.clone(),
        nodes: Arc::new(OwnNode::of(&process)),
        security: security.clone(),
        stopping: stopping.clone(),
    });
    let banner = banner(&process, console.as_deref());
    let condition = Arc::clone(&process.condition);
    let source: NodeSource = Arc::new(move || condition.engine());
    let front_end = FrontEnd::new(Arc::clone(&process.env), source, Limits::default(), stopping)
        .with_security(security)
        .with_channel_binding(channel_binding);
    let (accepting, accepting_ended) = oneshot::channel::<()>();
    let accept = front_end.clone().serve(clients);
    let accept = async move {
        accept.await;
        drop(accepting);
    };
    let mut run = Run::new(&process, 0)?;
    let failure = tokio::select! {
        ended = supervise(&process, &mut run, &banner, accept) => ended.err(),
        refused = bootstrap::exposed(&process.passport) => Some(refused.into()),
        _ = accepting_ended => {
            let (task, reason) = ("the listener for clients".into(), "it has ended".into());
            Some(StartError::Failed(Failure::Task { task, reason }))
        }
        () = stop.next() => None,
    };
    if let Some(failure) = failure {
        let _ = process.env.timeout(DRAIN, run.abort()).await;
        return Err(failure);
    }
    // A second signal ends the process at once.
    process.env.spawn(async move {
        stop.next().await;
        std::process::exit(130);
    });
    say("\nStopping.")?;
    shutdown.send_replace(true);
    if process.env.timeout(DRAIN, front_end.drained()).await.is_err() {
        tracing::warn!("some sessions did not end in time");
    }
    run.hand_over().await;
    run.stop(&process.env).await;
    Ok(())
}

/// Takes the data folder, and checks that it is this node's.
fn open(
    config: StartConfig,
    options: RunOptions,
    peers: TcpListener,
    computing: Handle,
) -> Result<Process, StartError> {
    let sessions = threads::runtime("sql", meridian_sql::STACK)?;
    let world = World::real_with_sessions(fresh_seed(), computing, sessions);
    let env: Env = world.node(0);
    let disk = Arc::new(match &config.security {
        // The data has the verifiers.
        Some(_) => FolderDisk::open_private(&config.data_dir)?,
        None => FolderDisk::open(&config.data_dir)?,
    });
    if let Some(security) = &config.security {
        env.spawn(security::reload_certificates(security.tls.clone(), Arc::clone(&env)));
    }
    let identity = Arc::new(Identity::open(&env, &*disk, &config.cluster, config.id)?);
    let system = Arc::new(SystemClock::new(config.epsilon).ahead_by(options.clock_offset));
    let clock_monitor = match config.checks_clock {
        true => ClockMonitor::guarding(Arc::new(GuardedClock::of_system(system))),
        false => ClockMonitor::new(system, false),
    };
    let clock = clock_monitor.clock();
    Ok(Process {
        passport: Arc::new(
            NodeIdentity::new(identity, config.first_voters())
                .with_tls(config.security.as_ref().map(|own| own.tls.clone())),
        ),
        clock_monitor,
        keeps_password: config.security.as_ref().is_some_and(SecurityConfig::password_came_with_ca),
        config: Arc::new(config),
        join: options.join,
        concurrency: options.concurrency,
        started: clock.now().earliest,
        peers: peers.into_std()?,
        condition: Arc::default(),
        world,
        env,
        clock,
        disk,
    })
}

/// Starts the node, and starts it again whenever its storage fails. `accept` serves clients from
/// the end of the first attempt on. Returns when the node was removed from the cluster.
async fn supervise(
    process: &Process,
    run: &mut Run,
    banner: &str,
    accept: impl Future<Output = ()> + Send + 'static,
) -> Result<(), StartError> {
    let id = process.config.id.get();
    let (mut recovery, mut accept) = (Recovery::default(), Some(accept));
    let (mut has_served, mut is_clock_wrong, mut runs) = (false, false, 0);
    loop {
        while let Some(problem) = run.check_clock(process).await {
            if !std::mem::replace(&mut is_clock_wrong, true) {
                report_clock(id, &problem);
            }
            process.condition.set_clock_problem(problem);
            accept.take().into_iter().for_each(|accept| process.env.spawn(accept));
            process.env.sleep(clock_monitor::INTERVAL).await;
        }
        if std::mem::take(&mut is_clock_wrong) {
            tracing::warn!("the clock of node {id} agrees with the others again");
        }
        let started = match run.start(process, &mut recovery).await {
            Ok(node) => Ok(node),
            Err(StartError::Storage(error)) if error.is_damage() && !run.is_alone() => Err(error),
            Err(StartError::Storage(error)) if !error.is_damage() && runs > 0 => Err(error),
            Err(error) => return Err(error),
        };
        accept.take().into_iter().for_each(|accept| process.env.spawn(accept));
        let failure = match started {
            Ok(node) => {
                if !std::mem::replace(&mut has_served, true) {
                    say(banner)?;
                    node.env().spawn(announce(Arc::clone(&node), Arc::clone(&process.env)));
                }
                let clock_failed = run.clock_failed(process);
                tokio::select! {
                    failure = run.failed(&node) => failure,
                    () = removed(&node) => {
                        say(&format!("\nNode {id} was removed from the cluster."))?;
                        // The statement that removed it may be running here.
                        process.env.sleep(FAREWELL).await;
                        return Ok(());
                    }
                    problem = clock_failed => {
                        report_clock(id, &problem);
                        process.condition.set_clock_problem(problem);
                        (is_clock_wrong, runs) = (true, runs + 1);
                        std::mem::replace(run, Run::new(process, runs)?).abort().await;
                        continue;
                    }
                }
            }
            Err(error) => Failure::Storage(error),
        };
        let pause = recovery.failed(id, failure.clone(), process.env.moment());
        process.condition.set_stopped(recovery.state());
        let Some(pause) = pause else {
            return Err(StartError::Failed(failure));
        };
        runs += 1;
        std::mem::replace(run, Run::new(process, runs)?).abort().await;
        process.env.sleep(pause).await;
    }
}

/// Completes when the node learns that it was removed from the cluster.
async fn removed(node: &Node) {
    let mut memberships = node.watch_membership();
    // The sender lives as long as the node.
    let _ = memberships.wait_for(|membership| membership.is_removed(node.id())).await;
}

fn report_clock(node: u64, problem: &str) {
    tracing::error!(
        "node {node} has stopped serving until its clock is corrected, because {problem}"
    );
}

async fn listen(address: &str, whom: &'static str) -> Result<TcpListener, StartError> {
    let listener = TcpListener::bind(address).await;
    listener.map_err(|error| StartError::Listen { address: address.to_owned(), whom, error })
}

/// Says when the cluster serves, and that it doesn't if that takes long.
async fn announce(node: Arc<Node>, env: Env) {
    if let Ok(Ok(())) = env.timeout(QUIET, node.ready()).await {
        return;
    }
    let _ = say("Waiting for a majority of the system tablet's replicas.");
    while node.ready().await.is_err() {
        env.sleep(Duration::from_secs(1)).await;
    }
    let _ = say("The cluster is ready.");
}

fn banner(process: &Process, console: Option<&str>) -> String {
    let (config, protocol) = (&process.config, process.protocol().name());
    let console = console.map_or_default(|url| format!("Web console        {url}\n"));
    let region = config.own().map_or("", |own| own.region.as_str());
    let (host, port) = config.sql.rsplit_once(':').unwrap_or((&config.sql, "5433"));
    let host = if host == "0.0.0.0" || host == "[::]" { "127.0.0.1" } else { host };
    let (user, security) = match &config.security {
        Some(own) => (format!(" -U {} meridian", own.administrator.name), "TLS and passwords"),
        None => (String::new(), "none"),
    };
    format!(
        "Meridian {} is running: node {} of cluster {}, in {region}.\n\n\
         Connect with       psql -h {} -p {port}{user}\n\
         {console}\
         Security           {security}\n\
         Other nodes at     {}\n\
         Protocol           {protocol}\n\
         Clock uncertainty  {} (of the system's clock, as declared)\n\
         Added latency      {}\n\
         Data               {}\n\n\
         Press Ctrl-C to stop.",
        env!("CARGO_PKG_VERSION"),
        config.id.get(),
        config.cluster,
        host.trim_matches(['[', ']']),
        config.listen,
        humantime::format_duration(config.epsilon),
        config.topology.as_ref().map_or("none", |topology| topology.name()),
        config.data_dir.display(),
    )
}
