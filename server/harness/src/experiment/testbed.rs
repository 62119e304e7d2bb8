//! One run of an experiment: a cluster with its tables, clients and injected faults.
//!
//! The tables are loaded once, in a separate virtual world, into the files of a folder. A run in virtual
//! time starts from that folder an hour later by its clocks, and does not modify it. A run in real
//! time loads its own tables on its own disks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;
use std::{fs, io};

use futures::future::{BoxFuture, FutureExt, join_all};
use meridian_lab::benchmarks::script::ScriptError;
use meridian_lab::benchmarks::{Benchmark, Terminals};
use meridian_lab::checkers::{Isolation, Promise};
use meridian_lab::experiments::FaultKind;
use meridian_lab::experiments::outcome::{Outcome, RunDetails};
use meridian_lab::experiments::{ClientSettings, Protocol, Service, Settings};
use meridian_lab::workloads::recorder::Pace;
use meridian_lab::workloads::trial::Trial;
use meridian_lab::{ClientError, workloads};
use meridian_replication::net::{Topology, TopologyError};
use meridian_server_node::cluster::{Cluster, ClusterError, NodeSettings};
use meridian_server_node::options::DataPlace;
use meridian_storage::{FolderDisk, NodeId, Storage};
use meridian_truetime::{
    ClockError, CostModel, Env, EnvironmentExt, Moment, Timestamp, WorkCosts, World,
};
use meridian_txn::{
    ConcurrencyOptions, PlacementChange, TabletDescriptor, TabletStatus, convergence,
};

use super::concurrency::{self, AtLevel};
use super::load::Load;
use super::lower_bounds::{Map, Replicas};
use super::pairs;
use super::scripts::scripts;
use super::service_times::{Calibration, ServiceError};
use super::setup::{built_in, clients_at, crowd, leader, options, topology};
use super::traffic::{IDLE, Traffic, costs};
use crate::clients::NodeTime;
use crate::clients::in_process::RegionalTerminals;
use crate::common::{self, client_env, promised_order, running_nodes, user_tablets};

/// How long the replicas may take to converge after the tables are loaded.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(10);
/// How long a client waits for an answer when clocks are perfect.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Between loading and the runs.
const LATER: Duration = Duration::from_hours(1);

/// What is drawn while tables are loaded. No run may draw the same: what is numbered at random must differ.
const LOADING: u64 = 0x6c6f_6164;
/// The clients of the consistency checker: how many in each region, and their think time.
const CHECKERS: (u32, Duration) = (1, Duration::from_millis(100));

/// The file that tells when the tables were loaded.
const LOADED: &str = "loaded";
/// The file with a warning about the setup, if there is one.
const WARNING: &str = "warning";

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
    /// A script or a setup file is invalid.
    #[error(transparent)]
    Script(#[from] ScriptError),
    /// A statement of a script or a setup file has failed. The error names its file and line.
    #[error(transparent)]
    InScript(ClientError),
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

/// Loads the tables for these settings into a new folder. Call it once in a process, on a new
/// thread.
///
/// # Errors
/// When the cluster cannot start, load the tables or save them.
pub fn load(settings: &Settings, folder: &Path) -> Result<(), TestbedError> {
    load_for(settings, &ClientSettings::default(), folder)
}

/// Like [`load`], with all settings.
///
/// # Errors
/// As [`load`].
pub fn load_for(
    settings: &Settings,
    clients: &ClientSettings,
    folder: &Path,
) -> Result<(), TestbedError> {
    let (until, nodes) = World::run_virtual(LOADING, CostModel::default(), |world| async move {
        let testbed = Testbed::build_for(
            world.clone(),
            settings,
            concurrency::options(clients),
            DataPlace::Folder(folder.to_owned()),
        )
        .await?;
        let before = testbed.unsaved();
        testbed.load().await?;
        let warning = before.changed_by(&testbed.unsaved()).map(|(change, keys)| format!(
"{change} in a setup file has no effect in virtual time, where runs start from the saved tables; use {keys}, or --real"));
        let converged = testbed.converge().await;
        if let Some(problem) = warning {
            fs::write(folder.join(WARNING), &problem)?;
            converged.map_err(|_| ScriptError { file: String::new(), line: 0, problem })?;
        } else {
            converged?;
        }
        let until = world.true_time();
        testbed.cluster.shutdown().await;
        Ok::<_, TestbedError>((until, testbed.cluster.numbers()))
    })?;
    // Otherwise every run would compact the logs when it opens them.
    for node in nodes {
        let disk = FolderDisk::open(folder.join(format!("node{node}")));
        disk.and_then(|it| Storage::compact(&it.without_syncs())).map_err(ClusterError::from)?;
    }
    Ok(fs::write(folder.join(LOADED), until.as_nanos().to_string())?)
}

/// Runs in virtual time, over tables that [`load`] has saved. Call it once in a process, on a new
/// thread.
///
/// # Errors
/// When the inputs cannot be read, or the run cannot be set up.
pub fn play(settings: &Settings, folder: &Path) -> Result<Outcome, TestbedError> {
    Ok(measure(settings, &ClientSettings::default(), folder)?.0)
}

/// Like [`play`], with all settings and results.
///
/// # Errors
/// As [`play`].
pub fn measure(
    settings: &Settings,
    clients: &ClientSettings,
    folder: &Path,
) -> Result<(Outcome, RunDetails), TestbedError> {
    let costs = match settings.service {
        Service::Free => WorkCosts::default(),
        Service::Measured => Calibration::load(&settings.service_times, settings.protocol)?.into(),
    };
    let (mut outcome, details) =
        on_loaded_tables(settings, clients, folder, costs, async |testbed| {
            testbed.perform(clients).await
        })?;
    outcome.notes.extend(fs::read_to_string(folder.join(WARNING)).ok());
    Ok((outcome, details))
}

/// Runs each of the user's scripts once over tables that [`load`] has saved, to find mistakes in their
/// SQL. Call it once in a process, on a new thread.
///
/// # Errors
/// The first mistake, with its file and line.
pub fn try_scripts(settings: &Settings, folder: &Path) -> Result<(), TestbedError> {
    try_scripts_for(settings, &ClientSettings::default(), folder)
}

/// Like [`try_scripts`], with all settings.
///
/// # Errors
/// As [`try_scripts`].
pub fn try_scripts_for(
    settings: &Settings,
    clients: &ClientSettings,
    folder: &Path,
) -> Result<(), TestbedError> {
    on_loaded_tables(settings, clients, folder, WorkCosts::default(), async |testbed| {
        testbed.try_scripts().await
    })
}

fn on_loaded_tables<T>(
    settings: &Settings,
    clients: &ClientSettings,
    folder: &Path,
    costs: WorkCosts,
    work: impl AsyncFnOnce(&Testbed<'_>) -> Result<T, TestbedError>,
) -> Result<T, TestbedError> {
    let loaded = fs::read_to_string(folder.join(LOADED))?;
    let loaded = Timestamp::from_nanos(loaded.trim().parse().map_err(io::Error::other)?);
    let place = DataPlace::Over(folder.to_owned());
    World::run_virtual_with(loaded.plus(LATER), settings.seed, costs, |world| async move {
        let testbed =
            Testbed::build_for(world, settings, concurrency::options(clients), place).await?;
        testbed.converge().await?;
        let outcome = work(&testbed).await;
        testbed.cluster.shutdown().await;
        outcome
    })
}

/// Runs in real time, with disks in a new folder.
///
/// # Errors
/// When the run cannot be set up.
pub async fn play_real(settings: &Settings, folder: &Path) -> Result<Outcome, TestbedError> {
    Ok(measure_real(settings, &ClientSettings::default(), folder).await?.0)
}

/// Like [`play_real`], with all settings and results.
///
/// # Errors
/// As [`play_real`].
pub async fn measure_real(
    settings: &Settings,
    clients: &ClientSettings,
    folder: &Path,
) -> Result<(Outcome, RunDetails), TestbedError> {
    let world = World::real(settings.seed);
    let testbed = Testbed::build_for(
        world,
        settings,
        concurrency::options(clients),
        DataPlace::Folder(folder.to_owned()),
    )
    .await?;
    testbed.load().await?;
    testbed.converge().await?;
    let outcome = testbed.perform(clients).await;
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
        Self::build_for(world, settings, ConcurrencyOptions::default(), data).await
    }

    /// Like [`Self::build`], with any protocol, isolation and lock policy.
    ///
    /// # Errors
    /// As [`Self::build`].
    pub async fn build_for(
        world: World,
        settings: &'a Settings,
        concurrency: ConcurrencyOptions,
        data: DataPlace,
    ) -> Result<Self, TestbedError> {
        let topology = topology(settings)?;
        let benchmark = match settings.workload.name.as_str() {
            "script" => {
                Arc::new(scripts(settings, topology.regions(), crowd(settings, &topology)?)?)
            }
            _ => built_in(settings, &topology)?,
        };
        let mut nodes = NodeSettings::from(concurrency);
        nodes.policy = meridian_txn::Policy { balance: settings.balance, replace_after: None };
        let mut options = options(settings, &topology, data)?;
        options.protocol = concurrency.protocol.map_or(options.protocol, Into::into);
        let cluster = Cluster::start_with(world.clone(), options, nodes).await?;
        let env = client_env(&world, 0);
        Ok(Self { settings, topology, cluster, world, env, benchmark })
    }

    /// Takes a running cluster for one of the built-in benchmarks.
    pub(super) fn on_cluster(
        cluster: Arc<Cluster>,
        settings: &'a Settings,
    ) -> Result<Self, TestbedError> {
        let (topology, world) = (cluster.options().topology.clone(), cluster.world().clone());
        let (benchmark, env) = (built_in(settings, &topology)?, client_env(&world, 0));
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
        if self.settings.workload.setup.is_none() {
            self.place_voters_near_leaders().await?;
        }
        for part in 0..self.benchmark.parts() {
            let loaded = self.benchmark.load(part, &mut *first).await;
            loaded.map_err(|error| match self.settings.workload.name.as_str() {
                "script" => TestbedError::InScript(error),
                _ => failed("loading")(error),
            })?;
        }
        // A setup file places its tables itself.
        if self.settings.workload.setup.is_some() {
            self.place_voters_near_leaders().await?;
        }
        Ok(())
    }

    /// Gives each tablet the voters nearest to its leader, as Calvin's sequencers have. A tablet keeps its
    /// voters when another region is to lead it, and they may be far from there. Regions that the
    /// user has named are kept.
    async fn place_voters_near_leaders(&self) -> Result<(), TestbedError> {
        let regions = self.topology.regions();
        let Some(node) = running_nodes(&self.cluster).into_iter().next() else { return Ok(()) };
        let has_choice = |voters: u8| usize::from(voters) < regions.len();
        let mut tablets = user_tablets(&self.cluster).into_values();
        if self.settings.protocol == Protocol::Calvin
            || !(has_choice(self.settings.replicas)
                || tablets.any(|it| has_choice(it[0].descriptor.placement.voters)))
        {
            return Ok(());
        }
        self.converge().await?;
        for replicas in user_tablets(&self.cluster).into_values() {
            let TabletDescriptor { range, placement, .. } = &replicas[0].descriptor;
            let is_open = placement.regions.is_empty() && has_choice(placement.voters);
            let Some(leader) = placement.leader_region.as_ref().filter(|_| is_open) else {
                continue;
            };
            let leader = self.topology.region(leader)?;
            let mut nearest: Vec<usize> = (0..regions.len()).collect();
            nearest.sort_by_key(|it| {
                (
                    *it != leader,
                    placement.read_only.contains(&regions[*it]),
                    self.topology.round_trip(leader, *it),
                    &regions[*it],
                )
            });
            let nearest =
                nearest[..placement.voters.into()].iter().map(|it| regions[*it].clone()).collect();
            let change = PlacementChange { regions: Some(nearest), ..PlacementChange::default() };
            let placed = node.place(range, change).await;
            placed.map_err(|error| TestbedError::Unsettled(error.to_string()))?;
        }
        Ok(())
    }

    async fn try_scripts(&self) -> Result<(), TestbedError> {
        let (settings, topology) = (self.settings, &self.topology);
        let scripts = scripts(settings, topology.regions(), crowd(settings, topology)?)?;
        let mut terminal = self.terminals().open(0).await.map_err(failed("no session"))?;
        scripts.try_each(&mut *terminal).await.map_err(TestbedError::InScript)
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

    /// The violations in the checker's histories and in the benchmark's tables, and the number of
    /// anomalies that the level permits.
    async fn violations(
        &self,
        trial: &dyn Trial,
        level: Isolation,
    ) -> Result<(Vec<String>, u64), TestbedError> {
        self.converge().await?;
        let terminals = self.terminals();
        let time = NodeTime(Arc::clone(&self.env));
        trial.finish(&terminals, &time).await.map_err(failed("a last look"))?;
        let promise = Promise::new(level, promised_order(self.cluster.preset()));
        let (verdict, permitted) = trial.check(promise);
        let mut last = terminals.open(0).await.map_err(failed("no session"))?;
        let found = self.benchmark.violations(&mut *last).await.map_err(failed("a last look"))?;
        Ok(if level < self.benchmark.needs() {
            (verdict.violations, permitted.total() + found.len() as u64)
        } else {
            ([verdict.violations, found].concat(), permitted.total())
        })
    }

    /// Waits until all replicas are in place, and each tablet is led from its preferred region.
    ///
    /// # Errors
    /// When that takes too long.
    pub async fn converge(&self) -> Result<(), TestbedError> {
        let nodes = running_nodes(&self.cluster);
        let converged = match self.settings.check {
            true => convergence::wait(&nodes, CONVERGENCE_TIMEOUT).await,
            false => convergence::wait_for_logs(&nodes, CONVERGENCE_TIMEOUT).await,
        };
        converged.map_err(TestbedError::Unsettled)?;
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

    /// Tells whether two runs were the same.
    #[must_use]
    pub fn digest(&self) -> String {
        common::digest(&self.cluster)
    }

    async fn perform(
        &self,
        clients: &ClientSettings,
    ) -> Result<(Outcome, RunDetails), TestbedError> {
        self.skew()?;
        self.impair_network();
        let state = self.cluster_state();
        let (outcome, mut details) = match self.settings.workload.name.as_str() {
            "pairs" => (pairs::perform(self).await?, RunDetails::default()),
            _ => self.run_benchmark(clients).await?,
        };
        details.preset = Some(clients.preset(self.settings));
        details.cluster = state;
        details.concurrency.level = Some(clients.level_in_force(self.settings));
        details.concurrency.policy = clients.policy_in_force(self.settings);
        Ok((outcome, details))
    }

    async fn run_benchmark(
        &self,
        clients: &ClientSettings,
    ) -> Result<(Outcome, RunDetails), TestbedError> {
        let floors = self.lower_bounds()?;
        let trial = self.checkers().await?;
        let before = Traffic::of(self);
        self.env.sleep(IDLE).await;
        let idle = (before, Traffic::of(self));
        let load = Load::new(self.settings, &*self.benchmark, &self.world);
        let (regions, window) = (self.topology.regions(), load.window);
        let terminals = AtLevel { terminals: self.terminals(), level: clients.isolation_level };
        let level = clients.level_in_force(self.settings);
        let clients =
            load.run(&terminals, clients.failover.then_some(|region| self.routes(region)));
        let faults = self.settings.faults.iter().map(|fault| self.inject(fault).boxed());
        let pace = Pace { until: window.until, think: CHECKERS.1, stay: 1_000 };
        let checkers = CHECKERS.0 * u32::try_from(regions.len()).unwrap_or(1);
        let checkers = trial.iter().flat_map(|trial| (0..checkers).map(move |at| (at, trial)));
        let checkers = checkers.map(|(at, trial)| {
            let (time, terminals) = (load.client_time(u64::MAX / 4 + u64::from(at)), &terminals);
            async move { trial.client(terminals, &time, pace).await }.boxed()
        });
        let all: Vec<BoxFuture<'_, ()>> = faults.chain(checkers).collect();
        let counted = async {
            self.env.sleep_until(Moment::START.plus(window.from)).await;
            let before = Traffic::of(self);
            self.env.sleep_until(Moment::START.plus(window.until)).await;
            (before, Traffic::of(self))
        };
        let ((), _, busy) = futures::future::join3(clients, join_all(all), counted).await;
        let (mut outcome, mut details) = load.results(regions, Some(level));
        if let Some(trial) = &trial {
            let (violations, permitted) = self.violations(&**trial, level.promise()).await?;
            outcome.violations.get_or_insert_default().extend(violations);
            details.concurrency.permitted = Some(permitted);
        }
        let costs =
            costs(busy, idle, self.settings.duration.0, outcome.measured.completed(None, None));
        Ok((Outcome { floors, costs, digest: self.digest(), ..outcome }, details))
    }

    fn lower_bounds(&self) -> Result<BTreeMap<usize, Duration>, TestbedError> {
        // The bound depends on the leaders' regions.
        let moves_leaders = self.settings.faults.iter().any(|it| it.what != FaultKind::NoMasters);
        if self.settings.workload.name != "rows" || moves_leaders {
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
                let groups = first.map_or_default(|node| node.sequencers()).into_iter();
                let replicas = |group: TabletDescriptor| Replicas {
                    leader: place(group.preferred_leader),
                    all: group.voters.into_iter().map(place).collect(),
                };
                groups.map(replicas).collect()
            }
            _ => user_tablets(&self.cluster).into_values().filter_map(replicas).collect(),
        };
        let all = convergence::replicas(&running_nodes(&self.cluster)).unwrap_or_default();
        let system_leader = all.into_values().next().and_then(replicas).map_or(0, |it| it.leader);
        let map = Map { topology: &self.topology, protocol: self.cluster.preset(), system_leader };
        let floor = |region| (region, map.lower_bound(region, &tablets, self.settings));
        Ok(clients_at(self.settings, &self.topology)?.into_iter().map(floor).collect())
    }
}
