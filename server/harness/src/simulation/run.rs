//! Runs one plan on a cluster in virtual time, and checks the result.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use meridian_lab::checkers::{Lease, Promise, leases};
use meridian_lab::workloads::recorder::Pace;
use meridian_lab::workloads::trial::{Trial, Verdict};
use meridian_lab::{ClientError, Environment, Outcome, workloads};
use meridian_replication::Failure;
use meridian_server_node::cluster::{Cluster, ClusterError, ClusterOptions, NodeSettings};
use meridian_storage::{DiskFaults, TabletId};
use meridian_truetime::failpoints::Leader;
use meridian_truetime::{Env, EnvironmentExt, Moment, Timestamp, World};
use meridian_txn::{Safeguards, TabletStatus, convergence};

use super::event_log::EventLog;
use super::fault::Change;
use super::large_rows::{self, LargeRows};
use super::liveness::{self, Ledger};
use super::plan::{Load, Plan, up_to};
use super::report::Report;
use super::sessions::RandomGateway;
use super::watchdog::Watchdog;
use crate::clients::{ClientTime, NodeTime};
use crate::common::{client_env, digest, timeout, user_tablets};

/// How long the replicas of a healed cluster may take to converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// Between two checks whether it has.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Added to the 2ε by which two correct clocks can differ.
const CLOCK_SLACK: Duration = Duration::from_millis(250);
/// How long an operator waits for a change of a tablet.
const PATIENCE: Duration = Duration::from_secs(8);

/// How long a statement may wait without faults. It may queue behind several slow transactions, and
/// behind the advisory locks of a crashed node, which last 30 s.
const LONGEST_WAIT: Duration = Duration::from_secs(90);

/// For so long at most a tablet stays split that is put together again.
const MEANWHILE: Duration = Duration::from_secs(1);

/// For how long the workloads run during an incident.
const INCIDENT_CLIENTS: Duration = Duration::from_secs(6);

/// The state that the clients and faults of one run share.
pub(super) struct Simulation {
    pub cluster: Arc<Cluster>,
    /// Time and randomness for operators and faults.
    pub env: Env,
    pub events: EventLog,
    pub database: RandomGateway,
    pub large_rows: LargeRows,
    /// The node whose files may be damaged.
    damaged: Option<u64>,
    /// Whether a transaction may outlast the versions that it reads.
    outlasts_retention: bool,
    /// When the faults are over.
    until: Moment,
    /// Where tables can be split.
    splits: Vec<(String, u64)>,
    regions: Vec<String>,
    wrong: Mutex<Vec<String>>,
    /// The nodes that never start again.
    lost: Mutex<BTreeSet<u64>>,
    /// The node that an incident may stop.
    excused: OnceLock<u64>,
    /// The parts of faults that have had an effect.
    counted: Mutex<Vec<&'static str>>,
}

impl Simulation {
    /// Something must not be.
    pub fn violation(&self, what: String) {
        self.events.log(&self.env, || format!("WRONG: {what}"));
        self.wrong.lock().unwrap_or_else(PoisonError::into_inner).push(what);
    }

    /// What a simulation does must succeed.
    pub fn expect<T, E: std::fmt::Display>(&self, what: &str, done: Result<T, E>) -> Option<T> {
        done.map_err(|error| self.violation(format!("{what}: {error}"))).ok()
    }

    /// Waits so long, but not longer than faults last.
    pub async fn pause(&self, time: Duration) {
        let until = self.env.moment().plus(time).min(self.until);
        self.env.sleep_until(until).await;
    }

    /// Counts a part of a fault in the report.
    pub fn count(&self, name: &'static str) {
        self.counted.lock().unwrap_or_else(PoisonError::into_inner).push(name);
    }

    /// Whether a node was lost for ever.
    pub fn is_lost(&self, node: u64) -> bool {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner).contains(&node)
    }

    /// Crashes a node, which then never starts again.
    pub async fn lose(&self, node: u64) {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner).insert(node);
        self.crash(node).await;
    }

    /// Cuts a node's power.
    pub async fn crash(&self, node: u64) {
        self.expect("a node crashes", self.cluster.crash_node(node, self.env.random()).await);
    }

    /// Allows a node to stop because of its clock or its folder.
    pub fn excuse(&self, node: u64) {
        self.excused.get_or_init(|| node);
    }

    /// Starts a node, unless it runs, was lost or was removed.
    pub async fn start(&self, node: u64) {
        if self.is_lost(node) {
            return;
        }
        let failures = || self.cluster.disk(node).map_or(0, |disk| disk.failures());
        let before = failures();
        let started = self.cluster.start_node(node).await;
        if self.cluster.is_removed(node) {
            return;
        }
        let is_damage = matches!(&started, Err(ClusterError::Storage(error)) if error.is_damage());
        if started.is_err() && (is_damage || failures() > before) {
            return self.events.log(&self.env, || format!("node {node} has no working disk"));
        }
        self.expect("a node starts", started);
    }

    /// Stops a node as an operator would. Whether it ran.
    pub async fn stop(&self, node: u64) -> bool {
        self.expect("a node stops", self.cluster.stop_node(node).await) == Some(true)
    }

    fn pick(&self, pick: u64) -> Option<(TabletId, Vec<TabletStatus>)> {
        let mut tablets = user_tablets(&self.cluster);
        let count = u64::try_from(tablets.len()).ok().filter(|count| *count > 0)?;
        let place = usize::try_from(pick % count).ok()?;
        let id = *tablets.keys().nth(place)?;
        tablets.remove_entry(&id)
    }

    /// The node that leads one of the tablets.
    pub fn leader(&self, pick: u64) -> Option<u64> {
        let (_, replicas) = self.pick(pick)?;
        let leads = |status: &&TabletStatus| status.leader == Some(status.node);
        let leader = replicas.iter().filter(leads).max_by_key(|status| status.term);
        leader.map(|status| status.node.get())
    }

    /// An operator changes a tablet. It may fail, but it must not do harm. Whether it was done.
    pub async fn change(&self, pick: u64, change: Change) -> bool {
        let call = match change {
            Change::SplitAndMerge => {
                let split = self.call(pick, Change::Split);
                let Some(right) = self.operate(split).await else { return false };
                self.pause(up_to(&mut self.env.fork_rng(), MEANWHILE)).await;
                self.left_of(&right).map(|left| format!("merge({})", left.get()))
            }
            change => self.call(pick, change),
        };
        self.operate(call).await.is_some_and(|answer| answer != "f")
    }

    /// The left neighbour of a tablet.
    fn left_of(&self, right: &str) -> Option<TabletId> {
        let tablets = user_tablets(&self.cluster);
        let mut all = tablets.values().flatten().map(|status| &status.descriptor);
        let start = &all.clone().find(|tablet| tablet.id.get().to_string() == right)?.range.start;
        all.find(|tablet| tablet.range.end.as_ref() == Some(start)).map(|tablet| tablet.id)
    }

    /// How that is asked for.
    fn call(&self, pick: u64, change: Change) -> Option<String> {
        let (tablet, replicas) = self.pick(pick)?;
        let tablet = tablet.get();
        let voters = &replicas[0].descriptor.voters;
        let place = usize::try_from(pick / 1_000).unwrap_or_default();
        let split = self.splits.get(place % self.splits.len().max(1));
        Some(match (change, split) {
            (Change::Split, Some((table, key))) => format!("split('{table}', {key})"),
            (Change::Merge, _) => format!("merge({tablet})"),
            (Change::Transfer(to), _) => format!("transfer_leader({tablet}, {to})"),
            (Change::Move(to), _) => {
                format!("move_replica({tablet}, {}, {to})", voters[place % voters.len()].get())
            }
            (Change::Lead(region), Some((table, _))) => {
                let region = &self.regions[usize::try_from(region).unwrap_or_default()];
                format!("place('{table}', leader_region => '{region}')")
            }
            (Change::Voters(voters), _) if self.would_need_lost_node(voters) => return None,
            (Change::Voters(voters), Some((table, _))) => {
                format!("place('{table}', voters => {voters})")
            }
            (Change::SplitAndMerge, _) | (_, None) => return None,
        })
    }

    /// A lost node is a member until it is decommissioned. A placement that needs it would be accepted,
    /// and would then prevent its removal.
    fn would_need_lost_node(&self, voters: u64) -> bool {
        let members = self.cluster.numbers().into_iter().filter(|it| !self.cluster.is_removed(*it));
        let (lost, others): (Vec<u64>, Vec<u64>) = members.partition(|it| self.is_lost(*it));
        !lost.is_empty() && (others.len() as u64) < voters
    }

    /// Asks for it; the first answer.
    async fn operate(&self, call: Option<String>) -> Option<String> {
        let call = call?;
        let asked = self.database.ask(&format!("SELECT meridian.{call}"), PATIENCE).await;
        if let Err(error) = &asked {
            // It may make no sense any more, or not yet.
            let refused = error.sqlstate == "22023";
            if !refused && !is_fault(self, error) {
                self.violation(format!("{call} failed: {error}"));
            }
        }
        asked.ok()?.rows.into_iter().next()?.into_iter().next()?
    }

    /// Ends all faults.
    async fn heal(&self) {
        for node in self.cluster.numbers() {
            let resumed = self.cluster.resume_node(node);
            self.expect("a node is resumed", resumed);
        }
        self.cluster.network().heal();
        for disk in self.cluster.numbers().into_iter().filter_map(|node| self.cluster.disk(node)) {
            disk.set_faults(DiskFaults::default());
        }
        // A node that has failed must come back by itself.
        for node in self.cluster.numbers() {
            if self.cluster.trouble(node).is_none() {
                self.start(node).await;
            }
        }
    }

    /// Waits until all nodes run undamaged, everything is in its place and all replicas are equal.
    async fn converge(&self) {
        let patience = self.database.patience(CONVERGENCE_TIMEOUT);
        let give_up = self.env.moment().plus(patience);
        while let Err(why) = self.check_converged().await {
            if self.env.moment() > give_up {
                return self.violation(format!(
                    "the cluster has not converged {patience:?} after the last fault: {why}"
                ));
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }

    async fn check_converged(&self) -> Result<(), String> {
        if let Some(node) = self.damaged.and_then(|node| self.cluster.node(node)) {
            node.verify_storage().await.map_err(|error| error.to_string())?;
        }
        let working = |number| match (self.cluster.node(number), self.cluster.trouble(number)) {
            (Some(node), None) => Ok(node),
            (_, trouble) => Err(format!("node {number}: {}", trouble.unwrap_or("stopped".into()))),
        };
        let nodes = || {
            self.cluster.member_numbers().into_iter().map(working).collect::<Result<Vec<_>, _>>()
        };
        convergence::wait(&nodes()?, Duration::ZERO).await?;
        // The comparison may have met damage.
        nodes().map(drop)
    }
}

/// Whether faults explain that error: the client is to try again, the outcome is unknown, a node is
/// ending or has lost its disk, or the plan has an outage longer than the retention.
pub(super) fn is_fault(sim: &Simulation, error: &ClientError) -> bool {
    match error.sqlstate.as_str() {
        "57P01" | "58030" => true,
        "72000" => sim.outlasts_retention,
        _ => error.outcome != Outcome::Failed,
    }
}

fn options(plan: &Plan) -> ClusterOptions {
    let nodes = plan.clocks.len();
    let (splits, protocol, piece) = (plan.splits, plan.protocol.into(), plan.piece);
    let options = ClusterOptions::in_memory(plan.topology.clone(), nodes, plan.epsilon);
    // Each region closes each epoch, and tells all nodes.
    let epoch = meridian_txn::EPOCH * u32::try_from(plan.regions().len()).unwrap_or(1);
    let (retention, log_keep) = (plan.retention.unwrap_or(options.retention), plan.log_keep);
    let partitions = plan.partitions;
    ClusterOptions { splits, protocol, retention, piece, epoch, partitions, log_keep, ..options }
}

fn node_settings(plan: &Plan) -> NodeSettings {
    let mut settings = NodeSettings::from(plan.concurrency);
    settings.concurrency.protocol = Some(plan.protocol);
    settings.policy = plan.policy;
    settings.safeguards = plan.incident.map_or(Safeguards::Off, |_| Safeguards::FoldersAndClocks);
    settings
}

/// Plays a plan to its end, in a virtual world. Call it once in a process, on a thread that has done
/// nothing before.
pub(super) fn play(plan: &Plan, events: EventLog) -> (Report, Vec<Arc<dyn Trial>>) {
    World::run_virtual(plan.seed, plan.costs, |world| async move {
        let mut report = Report::of(plan);
        let cluster =
            match Cluster::start_with(world.clone(), options(plan), node_settings(plan)).await {
                Ok(cluster) => cluster,
                Err(error) => {
                    report.violations.push(format!("could not start the cluster: {error}"));
                    return (report, Vec::new());
                }
            };
        let env = |label| client_env(&world, label);
        let named =
            |(at, load): (u64, &Load)| workloads::named(load.workload, plan.seed.wrapping_add(at));
        let trials: Vec<Arc<dyn Trial>> = (0..).zip(&plan.loads).filter_map(named).collect();
        let (largest_epsilon, longest_outage) =
            (plan.largest_epsilon(), plan.severity.longest_outage);
        let mut sim = Simulation {
            database: RandomGateway {
                cluster: Arc::clone(&cluster),
                env: env(1),
                events,
                pauses: false,
                largest_epsilon,
                longest_outage,
                expects_damage: plan.severity.damaged.is_some(),
                level: plan.level,
                protocols: plan.mixed.clone(),
                watchdog: Arc::new(Watchdog::new(timeout(LONGEST_WAIT, 3 * largest_epsilon))),
            },
            large_rows: LargeRows::default(),
            damaged: plan.severity.damaged,
            outlasts_retention: plan.retention.is_some_and(|kept| longest_outage * 2 > kept),
            env: env(0),
            until: Moment::START,
            splits: trials.iter().flat_map(|trial| trial.splits()).collect(),
            regions: plan.regions().to_vec(),
            wrong: Mutex::default(),
            lost: Mutex::default(),
            excused: OnceLock::new(),
            counted: Mutex::default(),
            cluster,
            events,
        };
        prepare(&sim, plan, &trials).await;
        // Without commit wait, a clock that is behind sees what there is only when that has passed.
        sim.env.sleep(2 * largest_epsilon + CLOCK_SLACK).await;
        for (node, clock) in (1..).zip(&plan.clocks) {
            if let Some(simulated) = sim.cluster.clock(node) {
                sim.expect("a clock is set", simulated.set(*clock));
            }
        }
        if plan.holds_up {
            world.hold_up();
        }
        sim.until = sim.env.moment().plus(plan.lasts);
        for name in run(&sim, plan, &trials, &env).await {
            *report.faults.entry(name.to_owned()).or_default() += 1;
        }
        sim.converge().await;
        let played = run_incident(&sim, plan, &trials, &env).await;
        report.faults.extend(played.map(|name| (name.to_owned(), 1)));
        sim.env.sleep(2 * largest_epsilon + CLOCK_SLACK).await;
        for trial in &trials {
            let time = ClientTime { time: NodeTime(env(2)), largest_epsilon };
            if let Err(error) = trial.finish(&sim.database, &time).await {
                sim.violation(format!(
                    "the healed cluster does not serve {}: {error}",
                    trial.name()
                ));
            }
        }
        if plan.severity.bandwidth.is_some() {
            sim.large_rows.check(&sim).await;
        }
        sim.database.watchdog.hangs().into_iter().for_each(|hang| sim.violation(hang));
        check_failures(&sim);
        for trial in &trials {
            check_history(&sim, &mut report, &**trial, plan.promise(trial.needs()));
        }
        check_leaders(&sim, &world);
        let mut wrong = sim.wrong.lock().unwrap_or_else(PoisonError::into_inner);
        report.violations = std::mem::take(&mut *wrong);
        drop(wrong);
        report.reached = world.reached().into_iter().map(|(at, n)| (at.to_owned(), n)).collect();
        report.lasted = NodeTime(env(3)).now();
        report.digest = digest(&sim.cluster);
        (report, trials)
    })
}

/// Creates the workloads' tables. Most plans split them, and spread their leaders over the regions.
async fn prepare(sim: &Simulation, plan: &Plan, trials: &[Arc<dyn Trial>]) {
    sim.cluster.network().set_bandwidth(plan.severity.bandwidth);
    let disks = sim.cluster.numbers().into_iter().filter_map(|node| sim.cluster.disk(node));
    for disk in disks.filter(|_| plan.severity.cuts_groups) {
        disk.cut_groups(sim.env.random());
    }
    let mut statements: Vec<String> = trials.iter().flat_map(|trial| trial.schema()).collect();
    statements.extend(plan.severity.bandwidth.map(|_| large_rows::SCHEMA.to_owned()));
    let regions = sim.regions.iter().cycle().skip(1);
    for ((table, key), region) in sim.splits.iter().zip(regions) {
        if plan.starts_unsplit || sim.env.random().is_multiple_of(2) {
            // It may be split there later, while it is used.
            continue;
        }
        let place = format!("'{table}', leader_region => '{region}', from_key => {key}");
        statements.push(format!("SELECT meridian.split('{table}', {key})"));
        statements.push(format!("SELECT meridian.place({place})"));
    }
    for sql in statements {
        let done = sim.database.ask(&sql, CONVERGENCE_TIMEOUT).await;
        sim.expect(&sql, done);
    }
}

/// The first phase, with clients and faults. Returns the faults that had an effect.
async fn run(
    sim: &Simulation,
    plan: &Plan,
    trials: &[Arc<dyn Trial>],
    env: &dyn Fn(u64) -> Env,
) -> Vec<&'static str> {
    let began = sim.env.moment();
    let faults = plan.faults.iter().map(|(at, fault)| async move {
        sim.env.sleep_until(began.plus(*at)).await;
        sim.events.log(&sim.env, || fault.to_string());
        fault.happen(sim).await.then(|| fault.name())
    });
    let faults = async {
        let names = sim.database.watchdog.excuse(&sim.env, join_all(faults)).await;
        sim.events.log(&sim.env, || "all faults have ended".to_owned());
        sim.heal().await;
        liveness::check(sim, None, "after the last fault").await;
        names
    };
    let clients = run_clients(sim, &plan.loads, trials, sim.until, |label| env(100 + label));
    let mut names: Vec<_> = futures::join!(clients, faults).1.into_iter().flatten().collect();
    names.append(&mut sim.counted.lock().unwrap_or_else(PoisonError::into_inner));
    names
}

/// Runs the clients of all workloads until a moment.
async fn run_clients(
    sim: &Simulation,
    loads: &[Load],
    trials: &[Arc<dyn Trial>],
    until: Moment,
    env: impl Fn(u64) -> Env,
) {
    let mut running = Vec::new();
    for (load, trial) in loads.iter().zip(trials) {
        let pace = Pace { until: until.since(Moment::START), think: load.think, stay: load.stay };
        for _ in 0..load.clients {
            let label = 2 * running.len() as u64 + 2;
            let time = ClientTime {
                time: NodeTime(env(label)),
                largest_epsilon: sim.database.largest_epsilon,
            };
            let level = sim.database.level.map(|level| level.max(trial.needs()));
            let database = RandomGateway {
                env: env(label + 1),
                pauses: load.pauses,
                level,
                ..sim.database.clone()
            };
            running.push(async move { trial.client(&database, &time, pace).await });
        }
    }
    join_all(running).await;
}

/// The second phase, with the plan's incident and fewer clients. Returns its name if it had an effect.
async fn run_incident(
    sim: &Simulation,
    plan: &Plan,
    trials: &[Arc<dyn Trial>],
    env: &dyn Fn(u64) -> Env,
) -> Option<&'static str> {
    let (incident, ledger) = (plan.incident?, Ledger::default());
    // Before a node is excused.
    check_failures(sim);
    sim.expect(Ledger::SCHEMA, sim.database.ask(Ledger::SCHEMA, CONVERGENCE_TIMEOUT).await)?;
    sim.env.sleep(2 * sim.database.largest_epsilon + CLOCK_SLACK).await;
    let loads: Vec<_> =
        plan.loads.iter().map(|load| Load { clients: 2, think: POLL_INTERVAL, ..*load }).collect();
    let clients =
        run_clients(sim, &loads, trials, sim.env.moment().plus(INCIDENT_CLIENTS), |label| {
            env(1_000 + label)
        });
    let happen = sim.database.watchdog.excuse(&sim.env, Box::pin(incident.happen(sim, &ledger)));
    let ((), played) = futures::join!(clients, happen);
    sim.converge().await;
    sim.env.sleep(2 * sim.database.largest_epsilon + CLOCK_SLACK).await;
    ledger.check(sim).await;
    played.map(|()| incident.name())
}

/// Nodes have stopped by themselves only for what was done to their disks or clocks.
fn check_failures(sim: &Simulation) {
    for node in sim.cluster.numbers() {
        let is_excused = sim.excused.get() == Some(&node);
        let is_explained = |failure: &Failure| match failure {
            Failure::Storage(error) => {
                !error.is_damage() || sim.damaged == Some(node) || is_excused
            }
            Failure::Task { task, .. } => is_excused && task == "the clock check",
        };
        if let Some(failure) = sim.cluster.failures(node).iter().find(|it| !is_explained(it)) {
            sim.violation(format!("node {node} has stopped: {failure}"));
        }
    }
}

/// No two leaders of a tablet could have acted at one time.
fn check_leaders(sim: &Simulation, world: &World) {
    let lease = |(leader, (from, until)): (Leader, (Timestamp, Timestamp))| Lease {
        tablet: leader.group,
        term: leader.term,
        from: from.as_nanos(),
        until: until.as_nanos(),
        holder: leader.node,
    };
    for violation in leases(&world.acted().into_iter().map(lease).collect::<Vec<_>>()) {
        sim.violation(violation);
    }
}

fn check_history(sim: &Simulation, report: &mut Report, trial: &dyn Trial, promise: Promise) {
    let (Verdict { ok, failed, unknown, errors, violations }, permitted) = trial.check(promise);
    sim.events.log(&sim.env, || format!("{} at {promise}, permitted: {permitted}", trial.name()));
    report.ok += ok;
    report.failed += failed;
    report.unknown += unknown;
    for (count, error) in errors.values() {
        if !is_fault(sim, error) {
            sim.violation(format!("{} clients of {} got the error {error}", count, trial.name()));
        }
    }
    for violation in violations {
        sim.violation(format!("{}: {violation}", trial.name()));
    }
}
