//! The plan of a seed: a cluster, its clocks, its clients and its faults.
//!
//! The whole plan is drawn before the simulation starts. Removing a part therefore leaves the rest
//! unchanged, which minimization relies on.

use std::time::Duration;

use meridian_lab::checkers::{Isolation as Level, Promise};
use meridian_replication::net::Topology;
use meridian_truetime::{ClockSettings, CostModel};
use meridian_txn::{CommitProtocol, ConcurrencyOptions, Isolation, Policy, Protocol, SplitOptions};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::concurrency::Concurrency;
use super::fault::{Draw, Fault, Kind, Trouble};
use super::incident::Incident;
use super::severe::Severity;
use super::turnover;
use crate::common::promised_order;

/// What a simulation's clocks may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Clocks {
    /// Clock errors stay within the declared uncertainty, so all guarantees must hold.
    #[default]
    Inside,
    /// Clock errors exceed the declared uncertainty.
    Beyond,
}

/// Clients of one workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Load {
    /// The workload's name.
    pub workload: &'static str,
    /// How many clients.
    pub clients: u64,
    /// The mean pause between two operations of a client.
    pub think: Duration,
    /// How many operations a client stays in one session.
    pub stay: u64,
    /// Whether clients take their time now and then in the middle of a transaction.
    pub pauses: bool,
}

/// All that a seed decides before the simulation begins.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub(super) seed: u64,
    /// How transactions commit.
    pub(super) protocol: Protocol,
    /// The protocols among which each session chooses. If there are none, it uses the cluster's.
    pub(super) mixed: Vec<Protocol>,
    /// The cluster's settings of concurrency control.
    pub(super) concurrency: ConcurrencyOptions,
    /// The isolation level that clients request, unless their workload needs a stronger one.
    pub(super) level: Option<Level>,
    /// Where the nodes are.
    pub(super) topology: Topology,
    /// How many there are.
    pub(super) nodes: u64,
    /// What every clock declares to begin with.
    pub(super) epsilon: Duration,
    /// Each node's clock.
    pub(super) clocks: Vec<ClockSettings>,
    /// What work takes: a disk may be slow.
    pub(super) costs: CostModel,
    /// When tablets split and merge by themselves.
    pub(super) splits: SplitOptions,
    /// Whether each table starts as one tablet on one leader, which allows one-entry commits.
    pub(super) starts_unsplit: bool,
    /// What transactions write beyond so many bytes goes ahead of the commit.
    pub(super) piece: usize,
    /// Into how many partitions `calvin` divides rows.
    pub(super) partitions: usize,
    /// For how long nodes keep old versions and input, if not for the default time.
    pub(super) retention: Option<Duration>,
    /// How many entries a log keeps, if only a few.
    pub(super) log_keep: Option<u64>,
    /// Whether failpoints delay tasks.
    pub(super) holds_up: bool,
    /// For how long clients go on, and accidents happen.
    pub(super) lasts: Duration,
    /// The workloads and their clients.
    pub(super) loads: Vec<Load>,
    /// What its rare faults need.
    pub(super) severity: Severity,
    /// What the cluster does by itself about its nodes.
    pub(super) policy: Policy,
    /// What happens after the faults. A seed with one has the safeguards of a real cluster throughout.
    pub(super) incident: Option<Incident>,
    /// What happens, and when.
    pub(super) faults: Vec<(Duration, Fault)>,
}

/// Uncertainties, in milliseconds, that lengthen leases and deadlines.
const LARGE_EPSILONS: [u64; 5] = [100, 500, 500, 2_000, 10_000];
/// Uncertainties, in milliseconds, that a running clock changes to.
const CHANGED_EPSILONS: [u64; 7] = [0, 4, 300, 600, 1_000, 3_000, 10_000];

/// Distinguishes the random sequence that decides about large and changing uncertainties.
const EPSILON_STREAM: u64 = 0x6570_7369_6c6f_6e00;
/// Distinguishes the random sequence that decides whether the tables start unsplit.
const UNSPLIT_STREAM: u64 = 0x756e_7370_6c69_7400;
/// Retention periods that a long outage exceeds, and that any crash may exceed.
const SHORT_RETENTION: Duration = Duration::from_secs(40);

const SHORTEST_RETENTION: Duration = Duration::from_secs(3);
/// A replica that misses so many entries needs a snapshot.
const SHORT_LOG: u64 = 10;

/// One of these, evenly.
pub(super) fn one_of<T: Copy>(rng: &mut StdRng, from: &[T]) -> T {
    from[rng.random_range(0..from.len())]
}

/// A duration up to that, evenly.
pub(super) fn up_to(rng: &mut StdRng, most: Duration) -> Duration {
    rng.random_range(Duration::ZERO..=most)
}

/// A clock that is wrong: constantly, by drifting, or both, with what it declares constant or a
/// sawtooth.
pub(super) fn clock(rng: &mut StdRng, epsilon: Duration, clocks: Clocks) -> ClockSettings {
    let mut settings = ClockSettings::constant(epsilon);
    settings.faulty = clocks == Clocks::Beyond;
    let most = i64::try_from(epsilon.as_nanos()).unwrap_or(i64::MAX);
    let most = if settings.faulty { most.max(1_000_000) * 10 } else { most };
    settings.offset_nanos = rng.random_range(-most..=most);
    if rng.random_bool(0.5) {
        // As much as the declared drift allows until the next poll.
        settings.poll = Duration::from_secs(rng.random_range(1..=30));
        settings.drift_bound_ppm = 200.0;
        settings.drift_ppm = f64::from(rng.random_range(-200_i32..=200));
    }
    settings
}

/// A few changes of single clocks' uncertainties, up or down, at any time of the run.
fn epsilon_changes(rng: &mut StdRng, nodes: u64, lasts: Duration) -> Vec<(Duration, Fault)> {
    let count = rng.random_range(1..=4);
    let change = |_| {
        let epsilon = Duration::from_millis(one_of(rng, &CHANGED_EPSILONS));
        let (node, settings) = (rng.random_range(1..=nodes), clock(rng, epsilon, Clocks::Inside));
        (up_to(rng, lasts), Fault::Epsilon { node, settings })
    };
    (0..count).map(change).collect()
}

/// Faults at random intervals for as long as the run lasts.
fn usual_faults(rng: &mut StdRng, draw: &Draw, lasts: Duration) -> Vec<(Duration, Fault)> {
    let pause = lasts / one_of(rng, &[4, 8, 16, 32]);
    let mut faults = Vec::new();
    let mut at = up_to(rng, 2 * pause);
    while at < lasts && !draw.kinds.is_empty() {
        faults.push((at, draw.fault(rng)));
        at += up_to(rng, 2 * pause);
    }
    faults
}

impl Plan {
    /// Draws the plan of a seed from these workloads. Faults are of the given kinds, or of kinds
    /// that the seed chooses.
    ///
    /// # Panics
    /// If a shipped topology cannot be loaded.
    pub fn draw(
        seed: u64,
        protocol: CommitProtocol,
        clocks: Clocks,
        kinds: Option<&[Kind]>,
        workloads: &[&'static str],
    ) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let rng = &mut rng;
        let topology =
            one_of(rng, &["us-eu-3", "us-eu-3", "metro-3", "local", "spanner-osdi12", "world-10"]);
        // Where regions have several nodes, they may share the rows.
        let divides = protocol == CommitProtocol::Calvin && rng.random_bool(0.4);
        let topology =
            if divides { one_of(rng, &["metro-3", "us-eu-3", "local"]) } else { topology };
        #[expect(clippy::expect_used, reason = "it is shipped")]
        let topology = Topology::load(topology).expect("a shipped topology");
        let nodes = one_of(rng, &[3, 3, 3, 4, 5, 5, 5, 6, 7, 9]);
        let nodes = if divides { one_of(rng, &[6, 6, 7, 9]) } else { nodes };
        let epsilon = Duration::from_millis(one_of(rng, &[0, 1, 4, 7, 20, 40]));
        let epsilon_rng = &mut StdRng::seed_from_u64(seed ^ EPSILON_STREAM);
        let is_large = epsilon_rng.random_ratio(1, 8) && clocks == Clocks::Inside;
        let large = Duration::from_millis(one_of(epsilon_rng, &LARGE_EPSILONS));
        let epsilon = if is_large { large } else { epsilon };
        let settings = (0..nodes).map(|_| clock(rng, epsilon, clocks)).collect();
        let lasts = Duration::from_secs(one_of(rng, &[2, 3, 4, 6, 8, 10, 12, 25]));
        // Leave time for several commit waits in a row.
        let lasts = if is_large { lasts + epsilon * 10 } else { lasts };
        let mut left = workloads.to_vec();
        let mut loads = Vec::new();
        for _ in 0..one_of(rng, &[1, 2, 2, 3]) {
            if left.is_empty() {
                break;
            }
            loads.push(Load {
                workload: left.swap_remove(rng.random_range(0..left.len())),
                clients: rng.random_range(2..=6),
                think: lasts / one_of(rng, &[30, 100, 400]),
                stay: one_of(rng, &[1, 4, 12]),
                pauses: rng.random_bool(0.4),
            });
        }
        // A global table has read leases only some seconds after its last write.
        let has_leases = loads.iter().any(|load| load.workload == "global");
        let lasts = if has_leases { lasts.max(Duration::from_secs(14)) } else { lasts };
        let regions = nodes.min(topology.regions().len() as u64);
        let may_change =
            clocks == Clocks::Inside && kinds.is_none_or(|it| it.contains(&Kind::Clocks));
        let (severity, severe) = Severity::draw(seed, kinds, nodes, lasts);
        let mut usual = kinds.map_or(Kind::draw(rng), <[Kind]>::to_vec);
        usual.retain(|kind| !kind.is_severe());
        let mut faults =
            usual_faults(rng, &Draw { nodes, regions, epsilon, clocks, kinds: usual }, lasts);
        faults.extend(severe);
        if may_change && epsilon_rng.random_ratio(1, 6) {
            faults.extend(epsilon_changes(epsilon_rng, nodes, lasts));
        }
        faults.sort_by_key(|(at, _)| *at);
        if rng.random_bool(0.25) {
            let (from, to, trouble) = (None, None, Trouble::Disorder);
            faults.insert(0, (Duration::ZERO, Fault::Links { from, to, trouble, lasts }));
        }
        let sync = Duration::from_millis(one_of(rng, &[0, 0, 0, 1, 5, 20]));
        let costs = CostModel { sync, ..CostModel::default() };
        let splits = if rng.random_bool(0.3) {
            SplitOptions {
                split_size: Some(2_000),
                split_load: Some(20),
                load_window: Duration::from_secs(2),
                merge_after: Some(Duration::from_secs(3)),
            }
        } else {
            SplitOptions { split_size: None, merge_after: None, ..SplitOptions::virtual_time() }
        };
        let holds_up = rng.random_bool(0.5);
        let piece = one_of(rng, &[meridian_txn::CHUNK_BYTES, meridian_txn::CHUNK_BYTES, 200, 50]);
        // Calvin would cut a large row into a hundred thousand small pieces.
        let piece = if severity.bandwidth.is_some() { meridian_txn::CHUNK_BYTES } else { piece };
        let per_region = usize::try_from(nodes / regions).unwrap_or(1);
        let partitions = if divides { per_region.min(3) } else { 1 };
        // A workload that reads the past would miss it.
        let reads_back = loads.iter().any(|load| load.workload == "snapshots");
        let forgets = protocol == CommitProtocol::Calvin && !reads_back && rng.random_bool(0.3);
        let short = (severity.has_short_retention && !reads_back).then_some(SHORT_RETENTION);
        let retention = forgets.then_some(SHORTEST_RETENTION).or(short);
        Self {
            seed,
            protocol: protocol.into(),
            mixed: Vec::new(),
            concurrency: ConcurrencyOptions::default(),
            level: None,
            topology,
            nodes,
            epsilon,
            clocks: settings,
            costs,
            splits,
            starts_unsplit: StdRng::seed_from_u64(seed ^ UNSPLIT_STREAM).random_ratio(1, 4),
            piece,
            partitions,
            retention,
            log_keep: (forgets || severity.has_short_logs).then_some(SHORT_LOG),
            severity,
            holds_up,
            lasts,
            loads,
            policy: Policy::default(),
            incident: None,
            faults,
        }
        .with_turnover(kinds)
        .with_incident(clocks, kinds)
    }

    /// Sets the isolation level and the lock policy, and lets the seed choose what is not given.
    #[must_use]
    pub fn with_concurrency(self, given: Concurrency) -> Self {
        let (concurrency, level) = given.draw(self.seed);
        Self { concurrency, level, ..self }
    }

    /// What the cluster promises to the clients of a workload that needs this level.
    pub(super) fn promise(&self, needs: Level) -> Promise {
        let has_levels =
            self.concurrency.isolation == Isolation::Postgres && self.protocol != Protocol::Calvin;
        let level = self.level.filter(|_| has_levels).unwrap_or(Level::Serializable);
        let has_snapshots = self.protocol.is_optimistic() && self.mixed.is_empty();
        let level = if has_snapshots { level.max(Level::Snapshot) } else { level };
        let orders = self.mixed.iter().copied().map(promised_order);
        Promise::new(level.max(needs), orders.fold(promised_order(self.protocol), Ord::min))
    }

    /// Adds an incident, unless the seed has wrong clocks or a damaged node already.
    fn with_incident(self, clocks: Clocks, kinds: Option<&[Kind]>) -> Self {
        let can_move_replicas = self.protocol != Protocol::Calvin && self.nodes > 3;
        let incident = Incident::draw(self.seed, kinds, can_move_replicas)
            .filter(|_| clocks == Clocks::Inside && self.severity.damaged.is_none());
        Self { incident, ..self }
    }

    /// Adds changes of the set of nodes to some seeds. They come last, so that the other faults keep
    /// their places.
    fn with_turnover(mut self, kinds: Option<&[Kind]>) -> Self {
        // A damaged node may have no copy left, and neither may Calvin's nodes that lag beyond the
        // retention.
        let may_lag = self.protocol == Protocol::Calvin && self.retention.is_some();
        let draw = turnover::Draw {
            nodes: self.nodes,
            regions: self.regions().len(),
            may_lose: self.severity.damaged.is_none() && !may_lag,
            lasts: self.lasts,
        };
        let (policy, changes) = draw.changes(self.seed, kinds);
        self.policy = policy;
        self.faults.extend(changes.map(|(at, changes)| (at, Fault::Turnover(changes))));
        self
    }

    /// The largest uncertainty that a clock declares at any time, drift aside.
    pub(super) fn largest_epsilon(&self) -> Duration {
        let changed = self.faults.iter().filter_map(|(_, fault)| match fault {
            Fault::Epsilon { settings, .. } => Some(settings.floor),
            _ => None,
        });
        changed.fold(self.epsilon, Ord::max)
    }

    /// The regions that have nodes.
    pub(super) fn regions(&self) -> &[String] {
        let regions = self.topology.regions();
        let count = usize::try_from(self.nodes).unwrap_or(usize::MAX);
        &regions[..count.min(regions.len())]
    }

    /// Whether the plan runs the named workload.
    #[must_use]
    pub fn has_workload(&self, name: &str) -> bool {
        self.loads.iter().any(|load| load.workload == name)
    }

    /// Leaves all but these workloads out, and all but these faults, by their places in the plan.
    pub fn keep(&mut self, workloads: Option<&[String]>, faults: Option<&[usize]>) {
        if let Some(workloads) = workloads {
            self.loads.retain(|load| workloads.iter().any(|name| name == load.workload));
        }
        if let Some(kept) = faults {
            // The incident counts as the last fault.
            self.incident.take_if(|_| !kept.contains(&self.faults.len()));
            let mut place = 0..;
            self.faults.retain(|_| place.next().is_some_and(|place| kept.contains(&place)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_seeds_have_a_large_or_a_changing_epsilon() {
        let draw = |seed| Plan::draw(seed, CommitProtocol::CommitWait, Clocks::Inside, None, &[]);
        let plans: Vec<Plan> = (0..300).map(draw).collect();
        let largest = meridian_truetime::MAX_EPSILON;
        assert!(plans.iter().any(|plan| plan.epsilon == largest));
        assert!(
            plans.iter().any(|plan| plan.epsilon < largest && plan.largest_epsilon() == largest)
        );
    }

    #[test]
    fn clocks_are_further_off_than_they_declare_only_if_they_are_to_be() {
        for (clocks, lie) in [(Clocks::Inside, false), (Clocks::Beyond, true)] {
            let draw = |seed| Plan::draw(seed, CommitProtocol::CommitWait, clocks, None, &[]);
            let plans = (0..100).map(draw);
            let lies = |plan: &Plan| {
                let off = plan.clocks.iter().map(|clock| clock.offset_nanos.unsigned_abs());
                off.max().is_some_and(|off| u128::from(off) > plan.epsilon.as_nanos())
            };
            let lying = plans.filter(lies).count();
            assert!(if lie { lying > 90 } else { lying == 0 }, "{clocks:?}: {lying} of 100");
        }
    }
}
