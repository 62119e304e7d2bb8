//! Rare and severe faults: outages longer than every expiry, damaged disks, and bulk data on slow
//! links. They have a random sequence of their own and come on top of a seed's other faults.

use std::num::NonZeroU64;
use std::time::Duration;

use meridian_storage::DiskFaults;
use meridian_truetime::EnvironmentExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fault::{Cut, Failure, Fault, Kind, fail, set};
use super::plan::{one_of, up_to};
use super::run::Simulation;

/// Distinguishes the random sequence of these faults.
const STREAM: u64 = 0x7365_7665_7265_0000;
/// Longer than a coordinator remembers an outcome (three minutes at most), the longest expiry.
const LONGEST_OUTAGE: Duration = Duration::from_mins(4);

/// 50 Mbit/s in bytes per second.
const BANDWIDTH: u64 = 6_250_000;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Severe {
    /// Links are cut, also beyond the end of the other faults.
    LongPartition { cut: Cut, lasts: Duration },
    /// A node stands still. With `isolated_before` it is also cut off, from so much earlier on.
    LongPause { node: u64, isolated_before: Option<Duration>, lasts: Duration },
    /// Bits of a file's synced pages are flipped. A restart empties the cache that hides them.
    Damage { node: u64, file: &'static str, bits: usize, restarts: bool },
    /// A node restarts with an empty cache, and then its disk fails.
    ColdDisk { node: u64, failure: Failure, lasts: Duration },
    /// A node is away. While it catches up, it loses power several times, each after this many syncs.
    CrashCatchingUp { node: u64, away: Duration, syncs: u64 },
    /// A client inserts a row of so many bytes.
    LargeRow { bytes: u64 },
}

/// What a seed adds to its plan.
#[derive(Clone, Debug, Default)]
pub(super) struct Severity {
    /// Of every link, in bytes per second; large rows are written only where there is one.
    pub bandwidth: Option<NonZeroU64>,
    /// The one node whose files may be damaged, so that a copy is always left.
    pub damaged: Option<u64>,
    pub longest_outage: Duration,
    /// Whether logs are so short that lagging replicas need snapshots.
    pub has_short_logs: bool,
    /// Whether old versions are kept for less long than an outage lasts.
    pub has_short_retention: bool,
    /// Whether group commits end after any request.
    pub cuts_groups: bool,
}

/// Evenly distributed over the orders of magnitude from `least` to `most`.
fn magnitude(rng: &mut StdRng, least: u64, most: u64) -> u64 {
    let top = (most >> rng.random_range(0..=(most / least).ilog2())).max(least);
    rng.random_range(top / 2..=top).max(least)
}

impl Severity {
    /// Draws the faults of the given kinds, or of those that the seed chooses.
    pub fn draw(
        seed: u64,
        kinds: Option<&[Kind]>,
        nodes: u64,
        lasts: Duration,
    ) -> (Self, Vec<(Duration, Fault)>) {
        let rng = &mut StdRng::seed_from_u64(seed ^ STREAM);
        let [outages, disks, bulk] = [(Kind::Outages, 5), (Kind::Disks, 4), (Kind::Bulk, 10)]
            .map(|(kind, one_in)| (kind, rng.random_ratio(1, one_in)))
            .map(|(kind, drawn)| kinds.map_or(drawn, |kinds| kinds.contains(&kind)));
        let mut severity = Self {
            has_short_logs: rng.random_ratio(1, 3) || disks,
            has_short_retention: rng.random_bool(0.5) && outages,
            cuts_groups: rng.random_bool(0.5) || disks,
            ..Self::default()
        };
        let mut faults = Vec::new();
        let count =
            |rng: &mut StdRng, wanted, most| if wanted { rng.random_range(1..=most) } else { 0 };
        for _ in 0..count(rng, outages, 2) {
            faults.push(severity.outage(rng, nodes));
        }
        for _ in 0..count(rng, disks, 4) {
            faults.push(severity.disk_fault(rng, nodes));
        }
        for _ in 0..count(rng, bulk, 3) {
            severity.bandwidth = NonZeroU64::new(BANDWIDTH / one_of(rng, &[1, 2]));
            faults.push(Severe::LargeRow { bytes: magnitude(rng, 100_000, 6_000_000) });
        }
        let timed = faults.into_iter().map(|fault| (up_to(rng, lasts), Fault::Severe(fault)));
        (severity, timed.collect())
    }

    fn outage(&mut self, rng: &mut StdRng, nodes: u64) -> Severe {
        let lasts = if rng.random_bool(0.6) {
            rng.random_range(LONGEST_OUTAGE / 4..=LONGEST_OUTAGE)
        } else {
            Duration::from_millis(magnitude(rng, 1, 60_000))
        };
        self.longest_outage = self.longest_outage.max(lasts);
        let node = rng.random_range(1..=nodes);
        let isolated = up_to(rng, Duration::from_secs(15));
        match rng.random_range(0..6) {
            0 => Severe::LongPartition { cut: Cut::Alone(node), lasts },
            1 => Severe::LongPartition { cut: Cut::Halves(node), lasts },
            2 => Severe::LongPause { node, isolated_before: None, lasts },
            _ => Severe::LongPause { node, isolated_before: Some(isolated), lasts },
        }
    }

    fn disk_fault(&mut self, rng: &mut StdRng, nodes: u64) -> Severe {
        let (node, time) = (rng.random_range(1..=nodes), up_to(rng, Duration::from_secs(4)));
        match rng.random_range(0..8) {
            0..3 => Severe::Damage {
                node: *self.damaged.get_or_insert(node),
                file: one_of(rng, &["data.redb", "data.redb", "log.redb", "log.journal"]),
                bits: one_of(rng, &[1, 4, 16]),
                restarts: rng.random_bool(0.8),
            },
            3 => Severe::ColdDisk { node, failure: Failure::Reads, lasts: time },
            4 => Severe::ColdDisk { node, failure: Failure::Exhausted, lasts: time },
            _ => Severe::CrashCatchingUp { node, away: time, syncs: rng.random_range(4..30) },
        }
    }
}

impl Severe {
    pub fn name(&self) -> &'static str {
        match self {
            Self::LongPartition { .. } => "a partition lasts up to minutes",
            Self::LongPause { isolated_before: None, .. } => "a node is paused for up to minutes",
            Self::LongPause { .. } => "a node is cut off, then paused for up to minutes",
            Self::Damage { .. } => "bits on a disk are flipped",
            Self::ColdDisk { failure, .. } => failure.name(),
            Self::CrashCatchingUp { .. } => "power lost while a node catches up",
            Self::LargeRow { .. } => "a large row is written over slow links",
        }
    }

    /// As [`Fault::happen`].
    pub async fn happen(&self, sim: &Simulation) -> bool {
        match *self {
            Self::LongPartition { ref cut, lasts } => {
                let pairs = cut.pairs(sim);
                set(sim, &pairs, |link| link.cut = true);
                sim.env.sleep(lasts).await;
                set(sim, &pairs, |link| link.cut = false);
                !pairs.is_empty()
            }
            Self::LongPause { node, isolated_before, lasts } => {
                let pairs = isolated_before.map_or_else(Vec::new, |_| Cut::Alone(node).pairs(sim));
                set(sim, &pairs, |link| link.cut = true);
                sim.env.sleep(isolated_before.unwrap_or_default()).await;
                let paused = sim.cluster.pause_node(node, Some(lasts));
                sim.env.sleep(lasts).await;
                set(sim, &pairs, |link| link.cut = false);
                sim.expect("a node is paused", paused) == Some(true)
            }
            Self::Damage { node, file, bits, restarts } => {
                if restarts {
                    sim.stop(node).await;
                }
                let (disk, mut rng) = (sim.cluster.disk(node), sim.env.fork_rng());
                disk.inspect(|disk| disk.damage(file, |bytes| flip(bytes, bits, &mut rng)));
                if restarts {
                    sim.start(node).await;
                }
                true
            }
            Self::ColdDisk { node, failure, lasts } => {
                sim.stop(node).await;
                sim.start(node).await;
                fail(sim, node, failure, lasts).await
            }
            Self::CrashCatchingUp { node, away, syncs } => {
                crash_catching_up(sim, node, away, syncs).await
            }
            Self::LargeRow { bytes } => sim.large_rows.insert(sim, bytes).await.is_ok(),
        }
    }
}

/// Flips bits of bytes that are not zero: most of a file is unused.
fn flip(bytes: &mut [u8], bits: usize, rng: &mut StdRng) {
    let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    for _ in 0..bits.min(used.len()) {
        bytes[one_of(rng, &used)] ^= 1 << rng.random_range(0..8);
    }
}

/// Only a few of the syncs of a catch-up belong to the installation of a snapshot, so one power loss
/// would rarely interrupt that.
const POWER_LOSSES: usize = 6;

async fn crash_catching_up(sim: &Simulation, node: u64, away: Duration, syncs: u64) -> bool {
    let Some(disk) = sim.cluster.disk(node) else { return false };
    sim.stop(node).await;
    sim.pause(away).await;
    let before = disk.failures();
    for _ in 0..POWER_LOSSES {
        disk.fail_after_syncs(syncs);
        sim.start(node).await;
        sim.env.sleep(Duration::from_secs(1)).await;
        sim.expect("a node crashes", sim.cluster.crash_node(node, sim.env.random()).await);
        disk.set_faults(DiskFaults::default());
    }
    sim.start(node).await;
    disk.failures() > before
}
