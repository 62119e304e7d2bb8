//! One run of an experiment: a cluster with its tables, clients and injected faults.
//!
//! The tables are loaded once, in a separate virtual world, and saved to a folder. A run in virtual
//! time starts from that folder an hour later by its clocks, and does not modify it. A run in real
//! time loads its own tables on its own disks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;
use std::{fs, io};

use futures::future::{BoxFuture, FutureExt, join_all};
use meridian_lab::benchmarks::{Benchmark, Seat, Tally, Terminals, Window, drive};
use meridian_lab::experiments::outcome::Outcome;
use meridian_lab::experiments::{Fault, FaultKind, Protocol, Service, Settings};
use meridian_lab::workloads::recorder::Pace;
use meridian_lab::workloads::trial::Trial;
use meridian_lab::{ClientError, Environment, workloads};
use meridian_replication::net::{Topology, TopologyError};
use meridian_server_node::cluster::{Cluster, ClusterError};
use meridian_server_node::options::DataPlace;
use meridian_storage::NodeId;
use meridian_truetime::world::Done;
use meridian_truetime::{
    ClockError, ClockSettings, CostModel, Env, EnvironmentExt, Moment, Timestamp, World,
};
use meridian_txn::{TabletDescriptor, TabletStatus, convergence};

use super::lower_bounds::{Map, Replicas};
use super::pairs;
use super::service_times::{ServiceError, ServiceTimes};
use super::setup::{benchmark, clients_at, clock, commit_protocol, leader, options, topology};
use crate::clients::NodeTime;
use crate::clients::in_process::RegionalTerminals;
use crate::common::{self, client_env, promised_level, running_nodes, user_tablets};

/// How long the replicas may take to converge after the tables are loaded.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(10);
/// How long a client waits for an answer when clocks are perfect.
const TIMEOUT: Duration = Duration::from_mins(1);

/// How long the cluster is left idle, to measure its background traffic.
const IDLE: Duration = Duration::from_secs(10);
/// Between loading and the runs.
const LATER: Duration = Duration::from_hours(1);

/// What is drawn while tables are loaded. No run may draw the same: what is numbered at random must differ.
const LOADING: u64 = 0x6c6f_6164;
/// The clients of the consistency checker: how many in each region, and their think time.
const CHECKERS: (u32, Duration) = (1, Duration::from_millis(100));

/// The file that tells when the tables were loaded.
const LOADED: &str = "loaded";

/// Why a run has no result.
#[derive(Debug, thiserror::Error)]
pub enum TestbedError {
    /// The topology is invalid.
    #[error(transparent)]
    Topology(#[from] TopologyError),
    /// The cluster cannot start.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// A clock refuses its settings.
    #[error(transparent)]
    Clock(#[from] ClockError),
    /// A statement of the harness has failed.
    #[error("{what}: {error}")]
    Statement {
        /// The statement, or the step that it belongs to.
        what: String,
        /// Its error.
        error: ClientError,
    },
    /// The replicas have not converged in time.
    #[error("the replicas have not converged: {0}")]
    Unsettled(String),
    /// The service times cannot be loaded.
    #[error("could not read the service times: {0}")]
    Service(#[from] ServiceError),
    /// The loaded tables cannot be saved or read.
    #[error("could not save or read the loaded tables: {0}")]
    Data(#[from] io::Error),
}

/// Wraps a client's error with the name of the step that failed.
pub fn failed(what: &str) -> impl Fn(ClientError) -> TestbedError {
    move |error| TestbedError::Statement { what: what.to_owned(), error }
}

/// What nodes have said to each other, and done.
#[derive(Clone, Copy, Debug, Default)]
struct Traffic {
    messages: u64,
    round_trips: u64,
    bytes: u64,
    done: Done,
}

impl Traffic {
    /// By their names in results.
    fn since(self, before: Self) -> [(&'static str, u64); 6] {
        let (done, earlier) = (self.done, before.done);
        [
            ("messages", self.messages - before.messages),
            ("round_trips", self.round_trips - before.round_trips),
            ("bytes", self.bytes - before.bytes),
            ("log_syncs", done.syncs - earlier.syncs),
            ("rows_read", done.rows_read - earlier.rows_read),
            ("rows_written", done.rows_written - earlier.rows_written),
        ]
    }
}

/// Loads the tables for these settings into a new folder. Call it once in a process, on a new
/// thread.
///
/// # Errors
/// When the cluster cannot start, load the tables or save them.
pub fn load(settings: &Settings, folder: &Path) -> Result<(), TestbedError> {
    World::run_virtual(LOADING, CostModel::default(), |world| async move {
        let testbed = Testbed::build(world.clone(), settings, DataPlace::Memory).await?;
        testbed.load().await?;
        testbed.converge().await?;
        let until = world.true_time();
        testbed.cluster.shutdown().await;
        testbed.cluster.save(folder)?;
        fs::write(folder.join(LOADED), until.as_nanos().to_string())?;
        Ok(())
    })
}

/// Runs in virtual time, over tables that [`load`] has saved. Call it once in a process, on a new
/// thread.
///
/// # Errors
/// When the inputs cannot be read, or the run cannot be set up.
pub fn play(settings: &Settings, folder: &Path) -> Result<Outcome, TestbedError> {
    let costs = match settings.service {
        Service::Free => CostModel::default(),
        Service::Measured => ServiceTimes::load(&settings.service_times)?.into(),
    };
    let loaded = fs::read_to_string(folder.join(LOADED))?;
    let loaded = Timestamp::from_nanos(loaded.trim().parse().map_err(io::Error::other)?);
    let place = DataPlace::Over(folder.to_owned());
    World::run_virtual_from(loaded.plus(LATER), settings.seed, costs, |world| async move {
        let testbed = Testbed::build(world, settings, place).await?;
        testbed.converge().await?;
        let outcome = testbed.perform().await;
        testbed.cluster.shutdown().await;
        outcome
    })
}

/// Runs in real time, with disks in a new folder.
///
/// # Errors
/// When the run cannot be set up.
pub async fn play_real(settings: &Settings, folder: &Path) -> Result<Outcome, TestbedError> {
    let world = World::real(settings.seed);
    let testbed = Testbed::build(world, settings, DataPlace::Folder(folder.to_owned())).await?;
    testbed.load().await?;
    testbed.converge().await?;
    let outcome = testbed.perform().await;
    testbed.cluster.shutdown().await;
    outcome
}

/// A running cluster with the benchmark of an experiment.
pub struct Testbed<'a> {
    /// The settings of the run.
    pub settings: &'a Settings,
    /// Its regions and round trips.
    pub topology: Topology,
    /// Its cluster.
    pub cluster: Arc<Cluster>,
    world: World,
    /// The harness's own time and randomness.
    pub env: Env,
    benchmark: Arc<dyn Benchmark>,
}

impl<'a> Testbed<'a> {
    /// Starts the cluster.
    ///
    /// # Errors
    /// When the topology is invalid, or the cluster cannot start.
    pub async fn build(
        world: World,
        settings: &'a Settings,
        data: DataPlace,
    ) -> Result<Self, TestbedError> {
        let topology = topology(settings)?;
        let cluster = Cluster::start(world.clone(), options(settings, &topology, data)?).await?;
        let benchmark = benchmark(settings, &topology)?;
        let env = client_env(&world, 0);
        Ok(Self { settings, topology, cluster, world, env, benchmark })
    }

    /// Opens sessions in each region.
    #[must_use]
    pub fn terminals(&self) -> RegionalTerminals {
        RegionalTerminals {
            cluster: Arc::clone(&self.cluster),
            regions: self.topology.regions().len(),
            env: Arc::clone(&self.env),
            patience: common::timeout(TIMEOUT, self.settings.epsilon.0),
            next: AtomicUsize::default(),
        }
    }

    /// Creates and fills the benchmark's tables.
    ///
    /// # Errors
    /// When a statement fails.
    pub async fn load(&self) -> Result<(), TestbedError> {
        let terminals = self.terminals();
        let lead = leader(self.settings, &self.topology)?;
        let mut first = terminals.open(lead).await.map_err(failed("no session"))?;
        let regions = self.topology.regions();
        for sql in self.benchmark.schema().iter().chain(&self.benchmark.placement(regions)) {
            first.execute(sql).await.map_err(failed(sql))?;
        }
        for part in 0..self.benchmark.parts() {
            self.benchmark.load(part, &mut *first).await.map_err(failed("loading"))?;
        }
        Ok(())
    }

    /// The workload that checks isolation, with its own tables.
    async fn checkers(&self) -> Result<Option<Arc<dyn Trial>>, TestbedError> {
        let trial = workloads::named("lists", self.settings.seed).filter(|_| self.settings.check);
        let Some(trial) = trial else { return Ok(None) };
        let mut first = self.terminals().open(0).await.map_err(failed("no session"))?;
        let splits = trial.splits().into_iter();
        let splits = splits.map(|(table, key)| format!("SELECT meridian.split('{table}', {key})"));
        for sql in trial.schema().into_iter().chain(splits) {
            first.execute(&sql).await.map_err(failed(&sql))?;
        }
        self.converge().await?;
        Ok(Some(trial))
    }

    /// The violations in the checker's histories and in the benchmark's tables.
    async fn violations(&self, trial: &dyn Trial) -> Result<Vec<String>, TestbedError> {
        self.converge().await?;
        let terminals = self.terminals();
        let time = NodeTime(Arc::clone(&self.env));
        trial.finish(&terminals, &time).await.map_err(failed("a last look"))?;
        let level = promised_level(commit_protocol(self.settings.protocol));
        let mut violations = trial.verdict(level).violations;
        let mut last = terminals.open(0).await.map_err(failed("no session"))?;
        let found = self.benchmark.violations(&mut *last).await;
        violations.extend(found.map_err(failed("a last look"))?);
        Ok(violations)
    }

    /// Waits until all replicas are in place, and each tablet is led from its preferred region.
    ///
    /// # Errors
    /// When that takes too long.
    pub async fn converge(&self) -> Result<(), TestbedError> {
        let nodes = running_nodes(&self.cluster);
        convergence::wait(&nodes, CONVERGENCE_TIMEOUT).await.map_err(TestbedError::Unsettled)?;
        let give_up = self.env.moment().plus(CONVERGENCE_TIMEOUT);
        loop {
            let astray = user_tablets(&self.cluster).into_values().find(|replicas| {
                let status = &replicas[0];
                let wanted = status.descriptor.placement.leader_region.as_ref();
                let leads = status.leader.map(|node| self.region_of(node));
                wanted.is_some_and(|wanted| leads.is_none_or(|region| region != wanted))
            });
            let Some(replicas) = astray else { return Ok(()) };
            if self.env.moment() > give_up {
                let id = replicas[0].descriptor.id;
                return Err(TestbedError::Unsettled(format!(
                    "{id} is not led from its preferred region"
                )));
            }
            self.env.sleep(Duration::from_millis(500)).await;
        }
    }

    /// The name of a node's region.
    #[must_use]
    pub fn region_of(&self, node: NodeId) -> &str {
        let regions = self.topology.regions();
        let place = usize::try_from(node.get() - 1).unwrap_or_default() % regions.len();
        &regions[place]
    }

    fn traffic(&self) -> Traffic {
        let links = self.cluster.network().links();
        Traffic {
            messages: links.iter().map(|link| link.messages).sum(),
            round_trips: links.iter().map(|link| link.requests).sum(),
            bytes: links.iter().map(|link| link.bytes).sum(),
            done: self.world.worked(),
        }
    }

    /// Tells whether two runs were the same.
    #[must_use]
    pub fn digest(&self) -> String {
        common::digest(&self.cluster)
    }

    async fn perform(&self) -> Result<Outcome, TestbedError> {
        self.skew()?;
        if self.settings.workload.name == "pairs" {
            return pairs::perform(self).await;
        }
        let floors = self.lower_bounds()?;
        let trial = self.checkers().await?;
        let before = self.traffic();
        self.env.sleep(IDLE).await;
        let idle = (before, self.traffic());
        let time = NodeTime(Arc::clone(&self.env));
        let began = time.now();
        let from = began + self.settings.warm_up.0;
        let window = Window { from, until: from + self.settings.duration.0 };
        let tally = Tally::new(began, window, true);
        let tally = if self.settings.records { tally.with_records() } else { tally };
        let (regions, terminals) = (self.topology.regions(), self.terminals());
        let time_of = |label: u64| NodeTime(client_env(&self.world, 1 + label));
        let times = (0..).zip(self.benchmark.seats()).map(|(label, seat)| (seat, time_of(label)));
        let times: Vec<(Seat, NodeTime)> = times.collect();
        let clients = times.iter().map(|(seat, time)| {
            drive(&*self.benchmark, &terminals, time, *seat, window, &tally).boxed()
        });
        let faults = self.settings.faults.iter().map(|fault| self.inject(fault).boxed());
        let pace = Pace { until: window.until, think: CHECKERS.1, stay: 1_000 };
        let checkers = CHECKERS.0 * u32::try_from(regions.len()).unwrap_or(1);
        let checkers = trial.iter().flat_map(|trial| (0..checkers).map(move |at| (at, trial)));
        let checkers = checkers.map(|(at, trial)| {
            let (time, terminals) = (time_of(u64::MAX / 4 + u64::from(at)), &terminals);
            async move { trial.client(terminals, &time, pace).await }.boxed()
        });
        let all: Vec<BoxFuture<'_, ()>> = clients.chain(faults).chain(checkers).collect();
        let counted = async {
            self.env.sleep_until(Moment::START.plus(window.from)).await;
            let before = self.traffic();
            self.env.sleep_until(Moment::START.plus(window.until)).await;
            (before, self.traffic())
        };
        let (_, busy) = futures::future::join(join_all(all), counted).await;
        let violations = match &trial {
            Some(trial) => Some(self.violations(&**trial).await?),
            None => None,
        };
        let measured = tally.measured();
        let done = measured.latencies(None, None).count();
        Ok(Outcome {
            regions: regions.to_vec(),
            kinds: self.benchmark.kinds().iter().map(ToString::to_string).collect(),
            floors,
            costs: costs(busy, idle, self.settings.duration.0, done),
            violations,
            digest: self.digest(),
            measured,
        })
    }

    /// Sets the clocks of the first two regions apart.
    fn skew(&self) -> Result<(), TestbedError> {
        let skew = self.settings.skew.0;
        if skew.is_zero() {
            return Ok(());
        }
        let half = i64::try_from(skew.as_nanos() / 2).unwrap_or(i64::MAX);
        let faulty = skew > 2 * self.settings.epsilon.0;
        for node in self.cluster.numbers() {
            let region = self.region_of(NodeId::new(node));
            let offset_nanos = match self.topology.region(region)? {
                0 => half,
                1 => -half,
                _ => continue,
            };
            if let Some(own) = self.cluster.clock(node) {
                own.set(ClockSettings { offset_nanos, faulty, ..clock(self.settings) })?;
            }
        }
        Ok(())
    }

    fn lower_bounds(&self) -> Result<BTreeMap<usize, Duration>, TestbedError> {
        if self.settings.workload.name != "rows" {
            return Ok(BTreeMap::new());
        }
        let place = |node: NodeId| usize::try_from(node.get() - 1).unwrap_or_default();
        let replicas = |statuses: Vec<TabletStatus>| {
            let descriptor = &statuses[0].descriptor;
            let all = descriptor.voters.iter().map(|node| place(*node)).collect();
            statuses[0].leader.map(|leader| Replicas { leader: place(leader), all })
        };
        let tablets: Vec<Replicas> = match self.settings.protocol {
            Protocol::Calvin => {
                let first =
                    self.cluster.numbers().first().and_then(|node| self.cluster.node(*node));
                let groups = first.map(|node| node.sequencers()).unwrap_or_default().into_iter();
                let replicas = |group: TabletDescriptor| Replicas {
                    leader: place(group.preferred_leader),
                    all: group.voters.into_iter().map(place).collect(),
                };
                groups.map(replicas).collect()
            }
            _ => user_tablets(&self.cluster).into_values().filter_map(replicas).collect(),
        };
        let map = Map { topology: &self.topology };
        let floor = |region| (region, map.lower_bound(region, &tablets, self.settings));
        Ok(clients_at(self.settings, &self.topology)?.into_iter().map(floor).collect())
    }

    /// Lets something happen to a region, until it is over.
    async fn inject(&self, fault: &Fault) {
        self.env.sleep(fault.at.0).await;
        let numbers = self.cluster.numbers().into_iter();
        let region = self.topology.region(&fault.region).ok();
        let region = region.map_or("", |region| &self.topology.regions()[region]);
        let (here, others): (Vec<u64>, Vec<u64>) =
            numbers.partition(|node| self.region_of(NodeId::new(*node)) == region);
        let cut = |cut: bool| {
            for (a, b) in here.iter().flat_map(|a| others.iter().map(move |b| (*a, *b))) {
                for (from, to) in [(a, b), (b, a)] {
                    let (from, to) = (NodeId::new(from), NodeId::new(to));
                    self.cluster.network().update_link(from, to, |link| link.cut = cut);
                }
            }
        };
        for node in &here {
            match fault.what {
                FaultKind::Crash => drop(self.cluster.crash_node(*node, self.env.random()).await),
                FaultKind::Stop => drop(self.cluster.stop_node(*node).await),
                FaultKind::Pause => drop(self.cluster.pause_node(*node, Some(fault.lasts.0))),
                FaultKind::NoMasters => self.set_poll(*node, Duration::from_hours(24)),
                FaultKind::Partition => {}
            }
        }
        if fault.what == FaultKind::Partition {
            cut(true);
        }
        self.env.sleep(fault.lasts.0).await;
        for node in &here {
            match fault.what {
                FaultKind::Crash | FaultKind::Stop => drop(self.cluster.start_node(*node).await),
                FaultKind::NoMasters => self.set_poll(*node, clock(self.settings).poll),
                FaultKind::Pause | FaultKind::Partition => {}
            }
        }
        if fault.what == FaultKind::Partition {
            cut(false);
        }
    }

    fn set_poll(&self, node: u64, poll: Duration) {
        let settings = ClockSettings { poll, ..clock(self.settings) };
        // They are what they were, but for the time between polls.
        let _ = self.cluster.clock(node).map(|clock| clock.set(settings));
    }
}

/// What a transaction costs, without what goes on anyway; and for how long it keeps a tablet's locks.
fn costs(
    busy: (Traffic, Traffic),
    idle: (Traffic, Traffic),
    lasted: Duration,
    transactions: u64,
) -> BTreeMap<String, f64> {
    let mut costs = BTreeMap::new();
    let holds = busy.1.done.holds - busy.0.done.holds;
    if let Ok(holds @ 1..) = u32::try_from(holds) {
        let held = (busy.1.done.held - busy.0.done.held) / holds;
        costs.insert("lock_hold_ms".to_owned(), held.as_secs_f64() * 1e3);
    }
    if transactions == 0 {
        return costs;
    }
    for ((name, busy), (_, idle)) in busy.1.since(busy.0).into_iter().zip(idle.1.since(idle.0)) {
        #[expect(clippy::cast_precision_loss, reason = "nobody counts to 2^52")]
        let [busy, idle, count] = [busy, idle, transactions].map(|count| count as f64);
        let anyway = idle * lasted.as_secs_f64() / IDLE.as_secs_f64();
        costs.insert(name.to_owned(), ((busy - anyway) / count).max(0.0));
    }
    costs
}
