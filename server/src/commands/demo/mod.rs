//! `meridian demo`: a cluster in this process, and a port for each of its nodes.

pub mod args;
pub mod banner;
pub mod config;

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use meridian_server_console::{Collector, Console, HttpListener};
use meridian_server_node::cluster::{Cluster, ClusterError, ClusterOptions, NodeSettings};
use meridian_server_node::console::{StopSignals, say};
use meridian_server_node::options::{DataPlace, NodeConfig, warn_of_missing_levels};
use meridian_server_node::pg::{FrontEnd, Limits, NodeSource};
use meridian_truetime::{ClockSettings, Env, EnvironmentExt, World, threads};
use meridian_txn::{ConcurrencyOptions, Policy, Safeguards};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::banner::banner_with_console;
use self::config::{ConfigError, DemoConfig};
use crate::address::HttpAddress;

/// How long sessions may take to end when the server stops.
const DRAIN: Duration = Duration::from_secs(2);

/// The console's port, if it is free.
const HTTP_PORT: u16 = 8080;

/// Why a demo can't run.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// The configuration doesn't hold together.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A port is taken.
    #[error("port {port} on 127.0.0.1 can't be used: {error}")]
    Port {
        /// The port.
        port: u16,
        /// What the system says.
        error: io::Error,
    },
    /// The cluster doesn't start.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// Signals or the terminal don't work.
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl DemoError {
    /// What can be done about it.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Port { error, .. } if error.kind() == io::ErrorKind::AddrInUse => Some(
                "another server, perhaps another demo, uses that port; choose another with \
                     --port",
            ),
            Self::Port { .. } => Some("choose another with --port"),
            Self::Config(_) | Self::Cluster(_) | Self::Io(_) => None,
        }
    }
}

/// Runs a demo until it is told to stop by SIGINT or SIGTERM; what queries compute runs on
/// `computing`.
///
/// # Errors
/// If it can't start.
pub async fn run(config: DemoConfig, computing: Handle) -> Result<(), DemoError> {
    let options = RunOptions { http: Some(HttpAddress::Off), ..RunOptions::default() };
    run_with(config, options, computing).await
}

/// What a demo does besides serving SQL.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RunOptions {
    /// Whether the cluster balances itself.
    pub policy: Policy,
    /// Whether a node stops when its clock is provably wrong.
    pub checks_clocks: bool,
    /// Where the console is; by default on loopback. Its traces need the `meridian` binary.
    pub http: Option<HttpAddress>,
    /// The isolation levels, the lock policy, and a protocol that overrides the configuration's.
    pub concurrency: ConcurrencyOptions,
}

/// The same as [`run`], with more options.
///
/// # Errors
/// If it can't start.
pub async fn run_with(
    config: DemoConfig,
    options: RunOptions,
    computing: Handle,
) -> Result<(), DemoError> {
    let RunOptions { policy, checks_clocks, http, concurrency } = options;
    let protocol = concurrency.protocol.unwrap_or(config.protocol.into());
    warn_of_missing_levels(protocol.into(), concurrency);
    let mut stop = StopSignals::new()?;
    let listeners = listen(&config.nodes).await?;
    let http = listen_for_http(http).await?;
    let sessions = threads::runtime("sql", meridian_sql::STACK)?;
    let world = World::real_with_sessions(config.seed, computing, sessions);
    let numbers: Vec<u64> = config.nodes.iter().map(|node| node.number).collect();
    let http = http.map(|listener| (listener, Collector::install_for(&world, &numbers, protocol)));
    // The front ends' environment lasts as long as the process; nodes have their own, which end
    // when they are stopped. No node has the number 0.
    let env: Env = world.node(0);
    let options = cluster_options(&config);
    let mut settings = NodeSettings::from(concurrency);
    settings.policy = policy;
    settings.safeguards = match options.data {
        _ if checks_clocks => Safeguards::FoldersAndClocks,
        DataPlace::Folder(_) => Safeguards::Folders,
        _ => Safeguards::Off,
    };
    let cluster = tokio::select! {
        cluster = Cluster::start_with(world, options, settings) => cluster?,
        () = stop.next() => return Ok(()),
    };

    let (shutdown, stopping) = watch::channel(false);
    let mut front_ends = Vec::new();
    for (node, listener) in config.nodes.iter().zip(listeners) {
        let node = node_source(&cluster, node.number);
        let front_end = FrontEnd::new(Arc::clone(&env), node, Limits::default(), stopping.clone());
        env.spawn(front_end.clone().serve(listener));
        front_ends.push(front_end);
    }
    let console = http.map(|(listener, collector)| {
        Console::of_demo(Arc::clone(&cluster), collector).start(listener, stopping)
    });
    say(&banner_with_console(&config, protocol, console.as_deref()))?;
    stop.next().await;
    // A second signal exits at once.
    env.spawn(async move {
        stop.next().await;
        std::process::exit(130);
    });
    say("\nStopping.")?;
    shutdown.send_replace(true);
    let drained = futures::future::join_all(front_ends.iter().map(FrontEnd::drained));
    if env.timeout(DRAIN, drained).await.is_err() {
        tracing::warn!("some sessions did not end in time");
    }
    cluster.shutdown().await;
    Ok(())
}

/// Takes every port before anything else happens, so that a taken one leaves no traces.
async fn listen(nodes: &[NodeConfig]) -> Result<Vec<TcpListener>, DemoError> {
    let mut listeners = Vec::new();
    for node in nodes {
        let port = node.port;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        listeners.push(listener.map_err(|error| DemoError::Port { port, error })?);
    }
    Ok(listeners)
}

async fn listen_for_http(http: Option<HttpAddress>) -> io::Result<Option<HttpListener>> {
    let address = match http {
        None => return HttpListener::on_loopback(HTTP_PORT).await.map(Some),
        Some(HttpAddress::Off) => return Ok(None),
        Some(HttpAddress::At(address)) => address.to_string(),
    };
    let listener = HttpListener::bind(&address).await.map_err(|error| {
        let message = format!(
            "the console cannot listen at {address}: {error}; choose another address with --http"
        );
        io::Error::new(error.kind(), message)
    })?;
    if !listener.is_loopback() {
        eprintln!("WARNING: anyone who can reach {address} can watch and operate this demo.");
    }
    Ok(Some(listener))
}

fn cluster_options(config: &DemoConfig) -> ClusterOptions {
    ClusterOptions {
        topology: config.topology.clone(),
        nodes: config.nodes.clone(),
        clock: ClockSettings::constant(config.epsilon),
        data: config.data.clone(),
        placement: config.placement.clone(),
        splits: config.splits,
        protocol: config.protocol,
        retention: config.retention,
        piece: meridian_txn::CHUNK_BYTES,
        epoch: config.epoch,
        partitions: config.partitions,
        log_keep: None,
    }
}

fn node_source(cluster: &Arc<Cluster>, number: u64) -> NodeSource {
    let cluster = Arc::clone(cluster);
    Arc::new(move || Some((cluster.engine(number)?, cluster.env(number)?)))
}
