//! Builds the cluster options and the benchmark from an experiment's settings.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use meridian_lab::benchmarks::anomalies::Anomalies;
use meridian_lab::benchmarks::micro::Micro;
use meridian_lab::benchmarks::rows::Rows;
use meridian_lab::benchmarks::smallbank::SmallBank;
use meridian_lab::benchmarks::tpcb::{ACCOUNTS, Tpcb};
use meridian_lab::benchmarks::tpcc::{Queue, Sizes, TERMINALS, Tpcc};
use meridian_lab::benchmarks::ycsb::{THETA, Ycsb};
use meridian_lab::benchmarks::{Benchmark, Crowd};
use meridian_lab::experiments::{Clocks, Load, MICRO, Protocol, Settings};
use meridian_replication::net::{Topology, TopologyError};
use meridian_server_node::cluster::ClusterOptions;
use meridian_server_node::options::DataPlace;
use meridian_truetime::ClockSettings;
use meridian_txn::{CommitProtocol, PlacementChange};

use super::pairs;

/// How many rows or customers there are, if nothing is said.
const ROWS: u64 = 10_000;

/// The topology, with only the chosen regions.
pub(super) fn topology(settings: &Settings) -> Result<Topology, TopologyError> {
    Topology::load_only(&settings.topology, &settings.only)
}

/// The place of the region that leads.
pub(super) fn leader(settings: &Settings, topology: &Topology) -> Result<usize, TopologyError> {
    if settings.leader.is_empty() { Ok(0) } else { topology.region(&settings.leader) }
}

/// The indexes of the regions where clients are. `all` and `leader` are keywords only if no region
/// has that name.
pub(super) fn clients_at(
    settings: &Settings,
    topology: &Topology,
) -> Result<Vec<usize>, TopologyError> {
    let is_region = |name: &str| topology.regions().iter().any(|region| region == name);
    Ok(match settings.workload.from.as_deref() {
        Some(name) if is_region(name) => vec![topology.region(name)?],
        None | Some("all") => (0..topology.regions().len()).collect(),
        Some("leader") => vec![leader(settings, topology)?],
        Some(name) => vec![topology.region(name)?],
    })
}

/// The factor by which `per-node` multiplies clients and warehouses.
pub(super) fn node_factor(settings: &Settings) -> u64 {
    if settings.workload.per_node == Some(true) { settings.nodes } else { 1 }
}

/// The clients of a workload.
pub(super) fn crowd(settings: &Settings, topology: &Topology) -> Result<Crowd, TopologyError> {
    let load = &settings.workload;
    Ok(Crowd {
        clients: load.clients_per_region().saturating_mul(node_factor(settings)),
        regions: clients_at(settings, topology)?,
        think: load.think.unwrap_or_default().0,
    })
}

/// The terminals of each TPC-C warehouse. An open loop needs ten to reach all districts.
pub(super) fn terminals(load: &Load) -> u64 {
    load.terminals.unwrap_or(if load.has_waits() || load.rate.is_some() { TERMINALS } else { 1 })
}

/// One of the built-in benchmarks.
pub(super) fn built_in(
    settings: &Settings,
    topology: &Topology,
) -> Result<Arc<dyn Benchmark>, TopologyError> {
    Ok(built_in_for(settings, topology.regions().len(), crowd(settings, topology)?, true))
}

/// The same for any server with this many regions.
pub(super) fn built_in_for(
    settings: &Settings,
    regions: usize,
    crowd: Crowd,
    is_meridian: bool,
) -> Arc<dyn Benchmark> {
    let load = &settings.workload;
    let partitions = load.partitions.unwrap_or(1);
    match load.name.as_str() {
        "anomalies" => Arc::new(Anomalies::new(load.hot.unwrap_or(1), crowd)),
        "pairs" => Arc::new(pairs::tables()),
        "tpcc" => Arc::new(Tpcc {
            warehouses: load.warehouses.unwrap_or(1).saturating_mul(node_factor(settings)),
            sizes: Sizes::scaled(load.scale.unwrap_or(1.0)),
            waits: load.has_waits(),
            terminals: terminals(load),
            remote: load.remote.unwrap_or(0.01),
            regions,
            interleaved: is_meridian,
            queue: Queue::default(),
            procedures: load.procedures.unwrap_or(false),
        }),
        "tpcb" => {
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                clippy::cast_precision_loss,
                reason = "these are small and positive"
            )]
            let accounts = (ACCOUNTS as f64 * load.scale.unwrap_or(1.0)).max(10.0) as u64;
            let branches = load.branches.unwrap_or(1);
            let partitions = partitions.min(branches);
            Arc::new(Tpcb { branches, accounts, partitions, crowd })
        }
        "ycsb" => {
            let choice = (load.distribution, load.theta.unwrap_or(THETA));
            let sizes = (load.rows.unwrap_or(ROWS), partitions);
            Arc::new(Ycsb::new(load.mix.unwrap_or_default(), choice, sizes, crowd))
        }
        "smallbank" => Arc::new(SmallBank {
            customers: load.rows.unwrap_or(ROWS),
            hot: load.hot,
            partitions,
            crowd,
        }),
        "micro" => {
            let micro = Micro {
                partitions: load.partitions.unwrap_or(regions as u64 * settings.nodes),
                rows: load.rows.unwrap_or(MICRO),
                hot: load.hot.unwrap_or(1),
                distributed: load.distributed.unwrap_or_default(),
                regions,
                procedures: load.procedures.unwrap_or(false),
                crowd,
            };
            Arc::new(if load.local == Some(false) { micro.without_locality() } else { micro })
        }
        _ => Arc::new(Rows {
            operation: load.operation.unwrap_or_default(),
            participants: load.participants.unwrap_or(1),
            spread: load.spread == Some(true),
            hot: load.hot,
            crowd,
            inserted: AtomicU64::default(),
        }),
    }
}

/// How clocks behave at first.
pub(super) fn clock(settings: &Settings) -> ClockSettings {
    match settings.clocks {
        Clocks::Constant => ClockSettings::constant(settings.epsilon.0),
        Clocks::Sawtooth => ClockSettings { floor: settings.epsilon.0, ..ClockSettings::spanner() },
    }
}

/// The cluster.
pub(super) fn options(
    settings: &Settings,
    topology: &Topology,
    data: DataPlace,
) -> Result<ClusterOptions, TopologyError> {
    let (regions, lead) = (topology.regions(), leader(settings, topology)?);
    let nodes = regions.len() * usize::try_from(settings.nodes).unwrap_or(usize::MAX);
    let options = ClusterOptions::in_memory(topology.clone(), nodes, settings.epsilon.0);
    let placement = PlacementChange {
        voters: Some(settings.replicas),
        leader_region: Some(Some(regions[lead].clone())),
        ..PlacementChange::default()
    };
    let protocol = commit_protocol(settings.protocol);
    let (clock, epoch) = (clock(settings), settings.epoch.0);
    // A region has one copy of everything.
    let partitions = usize::try_from(settings.nodes).unwrap_or(usize::MAX);
    Ok(ClusterOptions { clock, data, placement, protocol, epoch, partitions, ..options })
}

/// The engine's name for an experiment's protocol.
fn commit_protocol(protocol: Protocol) -> CommitProtocol {
    match protocol {
        Protocol::CommitWait => CommitProtocol::CommitWait,
        Protocol::TwoPhase => CommitProtocol::TwoPhase,
        Protocol::Calvin => CommitProtocol::Calvin,
    }
}
