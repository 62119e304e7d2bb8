//! The faults and operator actions that a simulation injects (its nemesis).

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use meridian_replication::net::LinkSettings;
use meridian_storage::{DiskFaults, NodeId};
use meridian_truetime::ClockSettings;
use rand::RngExt;
use rand::rngs::StdRng;

use super::plan::{Clocks, clock, one_of, up_to};
use super::run::Simulation;
use super::severe::Severe;
use super::targeted::Targeted;
use super::turnover::Turnover;

/// Something that happens. What has a length ends after it, or with the simulation's first phase.
///
/// Tablets, and their leaders, are not known before: `pick` chooses among those that there are.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Fault {
    /// Nodes lose power at one moment: of what wasn't synced, anything may be lost. Before that, their
    /// disks take so many more writes and fail for half a second.
    Crash { nodes: Vec<u64>, writes: Option<u64>, lasts: Duration },
    /// A node is stopped as by an operator, and started again.
    Stop { node: u64, lasts: Duration },
    /// A node stands still.
    Pause { node: u64, lasts: Duration },
    /// A disk fails for a while. Its node must recover by itself.
    Disk { node: u64, failure: Failure, lasts: Duration },
    /// A disk's syncs hang.
    Stall { node: u64, lasts: Duration },
    /// Nothing arrives from the first to the second.
    Partition { cut: Cut, lasts: Duration },
    /// Links treat messages badly: those from a node, or from all, to a node, or to all.
    Links { from: Option<u64>, to: Option<u64>, trouble: Trouble, lasts: Duration },
    /// A clock is set.
    Clock { node: u64, settings: ClockSettings },
    /// A clock declares another uncertainty from now on.
    Epsilon { node: u64, settings: ClockSettings },
    /// A clock jumps to and fro, so often.
    Strobe { node: u64, settings: [ClockSettings; 2], every: Duration, times: usize },
    /// An operator changes a tablet.
    Tablet { pick: u64, change: Change },
    /// One of the rare kinds.
    Severe(Severe),
    /// The set of nodes changes, step by step.
    Turnover(Vec<Turnover>),
    /// One that aims at a mechanism of the protocol.
    Targeted(Targeted),
}

/// How a disk fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// It takes no writes.
    Writes,
    /// It makes nothing durable.
    Syncs,
    /// It has so many bytes left.
    Full(u64),
    /// It has no space even to overwrite.
    Exhausted,
    /// It cannot be read.
    Reads,
}

impl Failure {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Writes | Self::Syncs => "a disk fails",
            Self::Full(_) | Self::Exhausted => "a disk is full",
            Self::Reads => "a disk cannot be read",
        }
    }
}

/// The shape of a network partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// One node doesn't hear another.
    OneWay(u64, u64),
    /// Two nodes don't hear each other.
    Two(u64, u64),
    /// One node is cut off in both directions.
    Alone(u64),
    /// The same for the node that leads a tablet.
    Leader(u64),
    /// Those up to this one and those after it.
    Halves(u64),
    /// Each hears its two neighbours only.
    Ring,
}

/// What is wrong with a link.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Trouble {
    /// It loses messages.
    Loss(f64),
    /// Messages come twice and overtake each other.
    Disorder,
    /// It holds everything back.
    Clog,
    /// It is slower by that, and each message by up to that.
    Slow(Duration, Duration),
}

/// What an operator does with a tablet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// It is split where its workload says that it can be.
    Split,
    /// It is merged with its right neighbour.
    Merge,
    /// It is split, and put together again at once.
    SplitAndMerge,
    /// Another replica leads.
    Transfer(u64),
    /// One of its replicas moves.
    Move(u64),
    /// It is led from a region.
    Lead(u64),
    /// It gets so many voters.
    Voters(u64),
}

/// What faults can be drawn from.
#[derive(Clone, Debug)]
pub(super) struct Draw {
    pub nodes: u64,
    pub regions: u64,
    pub epsilon: Duration,
    pub clocks: Clocks,
    /// At least one.
    pub kinds: Vec<Kind>,
}

/// Kinds of faults. Many runs have only one or two, because with constant crashes no run gets far
/// enough to be hurt by a split (Groce et al., *Swarm Testing*, ISSTA 2012).
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// Nodes crash, stop or start on a wrong folder; disks fail.
    Crashes,
    /// Nodes are paused, or their disks stall.
    Pauses,
    /// The network is partitioned.
    Partitions,
    /// Links lose, duplicate, reorder or delay messages.
    Links,
    /// Clocks jump.
    Clocks,
    /// Operators split, merge and move tablets.
    Tablets,
    /// Pauses and partitions last up to four minutes.
    Outages,
    /// Bits are flipped, reads fail, disks are full, power is lost during catch-up.
    Disks,
    /// Large rows are written over links with limited bandwidth.
    Bulk,
    /// Nodes join, are decommissioned, or are lost for ever.
    Nodes,
}

/// Any of these is a fault.
const DICE: Range<u32> = 0..105;

impl Kind {
    /// What a throw of the dice stands for.
    fn of(dice: u32) -> Self {
        match dice {
            0..18 | 100..103 => Self::Crashes,
            18..26 => Self::Pauses,
            26..44 => Self::Partitions,
            44..58 => Self::Links,
            58..63 | 103..105 => Self::Clocks,
            _ => Self::Tablets,
        }
    }

    /// Whether its faults are drawn apart from the others ([`severe`](super::severe)).
    pub(super) fn is_severe(self) -> bool {
        matches!(self, Self::Outages | Self::Disks | Self::Bulk | Self::Nodes)
    }

    /// Those of a run: what comes up first.
    pub(super) fn draw(rng: &mut StdRng) -> Vec<Self> {
        let count = one_of(rng, &[1, 2, 4, 30]);
        (0..count).map(|_| Self::of(rng.random_range(DICE))).collect()
    }
}

impl Draw {
    pub fn fault(&self, rng: &mut StdRng) -> Fault {
        let node = |rng: &mut StdRng| rng.random_range(1..=self.nodes);
        let seconds = |rng: &mut StdRng, most| up_to(rng, Duration::from_secs(most));
        let mut dice = rng.random_range(DICE);
        while !self.kinds.contains(&Kind::of(dice)) {
            dice = rng.random_range(DICE);
        }
        match dice {
            0..12 => {
                let writes = rng.random_bool(0.4).then(|| rng.random_range(0..40));
                let first = node(rng);
                let (nodes, longest) = match rng.random_range(0..6) {
                    0 => ((1..=self.nodes).collect(), 1),
                    1 => (vec![first, first % self.nodes + 1], 3),
                    _ => (vec![first], 5),
                };
                Fault::Crash { nodes, writes, lasts: seconds(rng, longest) }
            }
            12..18 => Fault::Stop { node: node(rng), lasts: seconds(rng, 4) },
            18..20 => Fault::Stall { node: node(rng), lasts: seconds(rng, 8) },
            20..26 => Fault::Pause { node: node(rng), lasts: seconds(rng, 6) },
            26..44 => {
                let cut = match rng.random_range(0..9) {
                    0 | 1 => Cut::OneWay(node(rng), node(rng)),
                    2 => Cut::Two(node(rng), node(rng)),
                    3 => Cut::Alone(node(rng)),
                    4..7 => Cut::Leader(rng.random()),
                    7 => Cut::Halves(node(rng)),
                    _ => Cut::Ring,
                };
                Fault::Partition { cut, lasts: seconds(rng, 5) }
            }
            44..58 => {
                let trouble = match rng.random_range(0..4) {
                    0 => Trouble::Loss(f64::from(rng.random_range(1..20)) / 100.0),
                    1 => Trouble::Disorder,
                    2 => Trouble::Clog,
                    _ => {
                        let (by, jitter) = (Duration::from_millis(60), Duration::from_millis(40));
                        Trouble::Slow(up_to(rng, by), up_to(rng, jitter))
                    }
                };
                let end = |rng: &mut StdRng| rng.random_bool(0.6).then(|| node(rng));
                Fault::Links { from: end(rng), to: end(rng), trouble, lasts: seconds(rng, 5) }
            }
            58..63 => {
                let settings = clock(rng, self.epsilon, self.clocks);
                Fault::Clock { node: node(rng), settings }
            }
            100..103 => {
                let failure = match rng.random_range(0..3) {
                    0 => Failure::Writes,
                    1 => Failure::Syncs,
                    _ => Failure::Full(rng.random_range(0..100_000)),
                };
                Fault::Disk { node: node(rng), failure, lasts: seconds(rng, 5) }
            }
            103..105 => {
                let settings = [(); 2].map(|()| clock(rng, self.epsilon, self.clocks));
                let every = up_to(rng, Duration::from_millis(50));
                Fault::Strobe { node: node(rng), settings, every, times: rng.random_range(2..60) }
            }
            dice => {
                let change = match dice {
                    63..70 => Change::Split,
                    70..75 => Change::Merge,
                    75..79 => Change::SplitAndMerge,
                    79..87 => Change::Transfer(node(rng)),
                    87..95 => Change::Move(node(rng)),
                    95..98 => Change::Lead(rng.random_range(0..self.regions)),
                    _ => Change::Voters(one_of(rng, &[3, 5])),
                };
                Fault::Tablet { pick: rng.random(), change }
            }
        }
    }
}

impl Fault {
    /// What it is called in a report.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Crash { writes: Some(_), .. } => "power lost in the middle of writes",
            Self::Crash { nodes, .. } => match nodes.len() {
                1 => "a node crashes",
                2 => "two nodes crash",
                _ => "all nodes crash",
            },
            Self::Stop { .. } => "a node is stopped",
            Self::Stall { .. } => "a disk stalls",
            Self::Pause { .. } => "a node is paused",
            Self::Disk { failure, .. } => failure.name(),
            Self::Severe(severe) => severe.name(),
            Self::Targeted(targeted) => targeted.name(),
            Self::Turnover(_) => "the nodes change",
            Self::Partition { cut, .. } => match cut {
                Cut::OneWay(..) => "a link is cut one way",
                Cut::Two(..) => "a link is cut",
                Cut::Alone(_) => "a node is cut off",
                Cut::Leader(_) => "a leader is cut off",
                Cut::Halves(_) => "the cluster is cut in two",
                Cut::Ring => "the cluster is a ring",
            },
            Self::Links { trouble, .. } => match trouble {
                Trouble::Loss(_) => "links lose messages",
                Trouble::Disorder => "links repeat and reorder",
                Trouble::Clog => "links are clogged",
                Trouble::Slow(..) => "links are slow",
            },
            Self::Clock { .. } => "a clock is set",
            Self::Epsilon { .. } => "a clock's uncertainty changes",
            Self::Strobe { .. } => "a clock jumps to and fro",
            Self::Tablet { change, .. } => match change {
                Change::Split => "a tablet is split",
                Change::Merge => "a tablet is merged",
                Change::SplitAndMerge => "a tablet is split and put together again",
                Change::Transfer(_) => "a tablet's leadership is transferred",
                Change::Move(_) => "a replica is moved",
                Change::Lead(_) => "a table is led from elsewhere",
                Change::Voters(_) => "a table gets more or fewer voters",
            },
        }
    }

    /// Injects the fault and waits for its end. Returns whether it had a visible effect.
    pub(super) async fn happen(&self, sim: &Simulation) -> bool {
        match self {
            Self::Crash { nodes, writes, lasts } => crash(sim, nodes, *writes, *lasts).await,
            Self::Stop { node, lasts } => {
                let stopped = sim.stop(*node).await;
                sim.pause(*lasts).await;
                sim.start(*node).await;
                stopped
            }
            Self::Pause { node, lasts } => {
                let paused = sim.cluster.pause_node(*node, Some(*lasts));
                let paused = sim.expect("a node is paused", paused);
                sim.pause(*lasts).await;
                paused == Some(true)
            }
            Self::Stall { node, lasts } => {
                let Some(disk) = sim.cluster.disk(*node) else { return false };
                disk.set_stalled(true);
                sim.pause(*lasts).await;
                disk.set_stalled(false);
                true
            }
            Self::Disk { node, failure, lasts } => fail(sim, *node, *failure, *lasts).await,
            Self::Partition { cut, lasts } => {
                let pairs = cut.pairs(sim);
                set(sim, &pairs, |link| link.cut = true);
                sim.pause(*lasts).await;
                set(sim, &pairs, |link| link.cut = false);
                !pairs.is_empty()
            }
            Self::Links { from, to, trouble, lasts } => {
                let within = |end: &Option<u64>, node| end.is_none_or(|end| end == node);
                let pairs = pairs(sim, |a, b| within(from, a) && within(to, b));
                set(sim, &pairs, |link| trouble.begin(link));
                sim.pause(*lasts).await;
                set(sim, &pairs, |link| trouble.end(link));
                !pairs.is_empty()
            }
            Self::Clock { node, settings } | Self::Epsilon { node, settings } => {
                set_clock(sim, *node, *settings)
            }
            Self::Strobe { node, settings, every, times } => {
                let mut jumped = false;
                for settings in settings.iter().cycle().take(*times) {
                    jumped |= set_clock(sim, *node, *settings);
                    sim.pause(*every).await;
                }
                jumped
            }
            Self::Tablet { pick, change } => sim.change(*pick, *change).await,
            Self::Severe(severe) => severe.happen(sim).await,
            Self::Targeted(targeted) => targeted.happen(sim).await,
            Self::Turnover(changes) => {
                let done = Turnover::happen(changes, sim).await;
                done.iter().for_each(|name| sim.count(name));
                !done.is_empty()
            }
        }
    }
}

async fn crash(sim: &Simulation, nodes: &[u64], writes: Option<u64>, lasts: Duration) -> bool {
    let failures = || {
        let disks = nodes.iter().filter_map(|node| sim.cluster.disk(*node));
        disks.map(|disk| disk.failures()).sum::<u64>()
    };
    let before = failures();
    if let Some(left) = writes {
        for disk in nodes.iter().filter_map(|node| sim.cluster.disk(*node)) {
            disk.set_faults(DiskFaults { changes_left: Some(left), ..DiskFaults::default() });
        }
        sim.pause(Duration::from_millis(500)).await;
    }
    let effective = match writes {
        Some(_) => failures() > before,
        None => nodes.iter().all(|node| sim.cluster.node(*node).is_some()),
    };
    for node in nodes {
        sim.crash(*node).await;
        if let Some(disk) = sim.cluster.disk(*node) {
            disk.set_faults(DiskFaults::default());
        }
    }
    sim.pause(lasts).await;
    for node in nodes {
        sim.start(*node).await;
    }
    effective
}

pub(super) async fn fail(sim: &Simulation, node: u64, failure: Failure, lasts: Duration) -> bool {
    let Some(disk) = sim.cluster.disk(node) else { return false };
    let before = disk.failures();
    disk.set_faults(match failure {
        Failure::Writes => DiskFaults { fail_writes: true, ..DiskFaults::default() },
        Failure::Syncs => DiskFaults { fail_syncs: true, ..DiskFaults::default() },
        Failure::Reads => DiskFaults { fail_reads: true, ..DiskFaults::default() },
        Failure::Exhausted => DiskFaults { capacity: Some(0), ..DiskFaults::default() },
        Failure::Full(left) => {
            DiskFaults { capacity: Some(disk.used() + left), ..DiskFaults::default() }
        }
    });
    sim.pause(lasts).await;
    disk.set_faults(DiskFaults::default());
    disk.failures() > before
}

fn set_clock(sim: &Simulation, node: u64, settings: ClockSettings) -> bool {
    let set = sim.cluster.clock(node).map(|clock| clock.set(settings));
    set.is_some_and(|set| sim.expect("a clock is set", set).is_some())
}

/// The directed links that satisfy a predicate.
pub(super) fn pairs(sim: &Simulation, wanted: impl Fn(u64, u64) -> bool) -> Vec<(u64, u64)> {
    let all = sim.cluster.numbers();
    let pairs = all.iter().flat_map(|a| all.iter().map(move |b| (*a, *b)));
    pairs.filter(|(a, b)| a != b && wanted(*a, *b)).collect()
}

pub(super) fn set(sim: &Simulation, pairs: &[(u64, u64)], change: impl Fn(&mut LinkSettings)) {
    for (from, to) in pairs {
        sim.cluster.network().update_link(NodeId::new(*from), NodeId::new(*to), &change);
    }
}

impl Trouble {
    fn begin(self, link: &mut LinkSettings) {
        match self {
            Self::Loss(loss) => link.loss = loss,
            Self::Disorder => (link.duplication, link.reordering) = (0.2, 0.3),
            Self::Clog => link.clogged = true,
            Self::Slow(by, jitter) => {
                link.latency += by;
                link.jitter += jitter;
            }
        }
    }

    fn end(self, link: &mut LinkSettings) {
        match self {
            Self::Loss(_) => link.loss = 0.0,
            Self::Disorder => (link.duplication, link.reordering) = (0.0, 0.0),
            Self::Clog => link.clogged = false,
            Self::Slow(by, jitter) => {
                link.latency = link.latency.saturating_sub(by);
                link.jitter = link.jitter.saturating_sub(jitter);
            }
        }
    }
}

impl Cut {
    /// The directed links that are cut.
    pub(super) fn pairs(&self, sim: &Simulation) -> Vec<(u64, u64)> {
        let nodes = sim.cluster.numbers().len() as u64;
        let between = |apart: &dyn Fn(u64, u64) -> bool| pairs(sim, apart);
        let alone = |node: u64| between(&|a, b| a == node || b == node);
        match *self {
            Self::OneWay(from, to) => between(&|a, b| (a, b) == (from, to)),
            Self::Two(one, other) => between(&|a, b| [(a, b), (b, a)].contains(&(one, other))),
            Self::Alone(node) => alone(node),
            Self::Leader(pick) => sim.leader(pick).map_or_else(Vec::new, alone),
            Self::Halves(last) => between(&|a, b| (a <= last) != (b <= last)),
            Self::Ring => {
                between(&|a, b| !matches!(a.abs_diff(b), 1) && a.abs_diff(b) != nodes - 1)
            }
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({self:?})", self.name())
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn faults_are_of_the_kinds_that_they_are_drawn_from() {
        let mut rng = StdRng::seed_from_u64(1);
        for kind in Kind::value_variants().iter().filter(|kind| !kind.is_severe()) {
            let (epsilon, clocks, kinds) = (Duration::from_millis(1), Clocks::Inside, vec![*kind]);
            let draw = Draw { nodes: 3, regions: 3, epsilon, clocks, kinds };
            for _ in 0..300 {
                let fault = draw.fault(&mut rng);
                let own = match fault {
                    Fault::Crash { .. } | Fault::Stop { .. } | Fault::Disk { .. } => Kind::Crashes,
                    Fault::Pause { .. } | Fault::Stall { .. } => Kind::Pauses,
                    Fault::Partition { .. } => Kind::Partitions,
                    Fault::Links { .. } => Kind::Links,
                    Fault::Clock { .. } | Fault::Epsilon { .. } | Fault::Strobe { .. } => {
                        Kind::Clocks
                    }
                    Fault::Tablet { .. } => Kind::Tablets,
                    Fault::Severe(_) | Fault::Turnover(_) | Fault::Targeted(_) => {
                        panic!("{fault:?} has a sequence of its own")
                    }
                };
                assert_eq!(own, *kind, "{fault:?}");
            }
        }
    }
}
