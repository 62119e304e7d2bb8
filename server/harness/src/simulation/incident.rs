//! Incidents on one node: wrong clocks, stalled disks, failed syncs and operators' mistakes.
//!
//! Each needs a particular order of events, so it comes after the random faults, on the converged
//! cluster. It must lose no acknowledged write and stop no other node, and writes must [resume](liveness).

use std::time::Duration;

use meridian_storage::{NodeId, SimulatedDisk};
use meridian_truetime::{ClockSettings, EnvironmentExt};
use meridian_txn::TabletDescriptor;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fault::{Cut, Kind, pairs, set};
use super::liveness::{self, Ledger};
use super::plan::{one_of, up_to};
use super::run::Simulation;
use crate::common::{running_nodes, user_tablets};

/// Distinguishes the random sequence of the incidents.
const STREAM: u64 = 0x696e_6369_6465_6e74;

const SECOND: Duration = Duration::from_secs(1);

/// How long an incident waits for the cluster to reach the state that it needs.
const SETUP: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Incident {
    /// A running node's clock is wrong by so many seconds, plus 8ε.
    ClockJump { seconds: i64, lasts: Duration },
    /// A node starts with such a clock, while too few others run to outvote it.
    WrongClockAtStart { seconds: i64 },
    /// A node's syncs hang.
    Stall,
    /// One sync of a starting node fails, and soon afterwards the node loses power.
    FailedSync,
    /// A node restarts on a wrong folder, possibly while only a lagging replica runs beside it.
    WrongFolder { folder: Folder, beside_laggard: bool },
    /// A replica is removed and added again, and then reaches only a member that has missed both.
    ReplicaReturns,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Folder {
    CopyOfStopped,
    CopyOfRunning,
    Empty,
    OfAnotherNode,
}

impl Incident {
    /// The incident of a seed. It belongs to one of the kinds of faults, if they are given.
    pub fn draw(seed: u64, kinds: Option<&[Kind]>, can_move_replicas: bool) -> Option<Self> {
        let rng = &mut StdRng::seed_from_u64(seed ^ STREAM);
        let seconds = one_of(rng, &[1, 20, 3_600, 40_000_000]) * one_of(rng, &[1, 1, -1]);
        let folder = one_of(
            rng,
            &[Folder::CopyOfStopped, Folder::CopyOfRunning, Folder::Empty, Folder::OfAnotherNode],
        );
        let mut all = vec![
            (Kind::Clocks, Self::ClockJump { seconds, lasts: up_to(rng, 4 * SECOND) }),
            (Kind::Clocks, Self::WrongClockAtStart { seconds }),
            (Kind::Pauses, Self::Stall),
            (Kind::Disks, Self::FailedSync),
            (Kind::Crashes, Self::WrongFolder { folder, beside_laggard: true }),
            (Kind::Crashes, Self::WrongFolder { folder, beside_laggard: false }),
        ];
        all.extend(can_move_replicas.then_some((Kind::Tablets, Self::ReplicaReturns)));
        all.retain(|(kind, _)| kinds.is_none_or(|kinds| kinds.contains(kind)));
        (rng.random_bool(0.5) && !all.is_empty()).then(|| one_of(rng, &all).1)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::ClockJump { .. } => "a clock jumps far beyond its uncertainty",
            Self::WrongClockAtStart { .. } => "a node starts with a wrong clock",
            Self::Stall => "a disk stalls until its node hands over",
            Self::FailedSync => "power lost after a failed sync",
            Self::WrongFolder { folder: Folder::Empty, .. } => "a node starts on an empty folder",
            Self::WrongFolder { folder: Folder::OfAnotherNode, .. } => {
                "a node starts on another's folder"
            }
            Self::WrongFolder { .. } => "a node starts on an old copy of its folder",
            Self::ReplicaReturns => "a removed replica returns to a stale member",
        }
    }

    /// Plays the incident. Returns `None` if the cluster did not reach the state that it needs.
    pub async fn happen(self, sim: &Simulation, ledger: &Ledger) -> Option<()> {
        let scene = Scene::new(sim, ledger).await?;
        sim.events
            .log(&sim.env, || format!("{} ({self:?}), on node {}", self.name(), scene.victim));
        let played = match self {
            Self::ClockJump { seconds, lasts } => scene.clock_jump(seconds, lasts).await,
            Self::WrongClockAtStart { seconds } => scene.wrong_clock_at_start(seconds).await,
            Self::Stall => scene.stall().await,
            Self::FailedSync => scene.failed_sync().await,
            Self::WrongFolder { folder, beside_laggard } => {
                scene.wrong_folder(folder, beside_laggard).await
            }
            Self::ReplicaReturns => scene.replica_returns().await,
        };
        sim.cluster.network().heal();
        liveness::check(sim, Some(scene.victim), "after the incident").await;
        played
    }
}

/// The Raft group that logs the ledger's writes, and its voters.
struct Scene<'s> {
    sim: &'s Simulation,
    ledger: &'s Ledger,
    group: TabletDescriptor,
    victim: u64,
    healthy: u64,
    laggard: u64,
}

impl<'s> Scene<'s> {
    async fn new(sim: &'s Simulation, ledger: &'s Ledger) -> Option<Self> {
        let sql = "SELECT tablet FROM meridian.tablets WHERE table_name = 'public.incident_ledger'";
        let id = sim.database.ask(sql, SETUP).await.ok()?.rows.pop()?.pop()??;
        let (_, mut replicas) =
            user_tablets(&sim.cluster).into_iter().find(|(it, _)| it.get().to_string() == id)?;
        let group = running_nodes(&sim.cluster)
            .first()?
            .sequencers()
            .pop()
            .or(replicas.pop().map(|it| it.descriptor))?;
        let mut voters: Vec<u64> = group.voters.iter().map(|voter| voter.get()).collect();
        voters.sort_by_cached_key(|_| sim.env.random());
        let [victim, healthy, laggard] = voters.try_into().ok()?;
        Some(Self { sim, ledger, group, victim, healthy, laggard })
    }

    async fn write(&self, node: u64, rows: usize) {
        self.ledger.write(self.sim, node, rows).await;
    }

    /// Makes the victim's clock wrong. Returns its right settings.
    fn break_clock(&self, seconds: i64) -> Option<ClockSettings> {
        let clock = self.sim.cluster.clock(self.victim)?;
        let (right, margin) = (
            clock.reading().settings,
            i64::try_from(self.sim.database.largest_epsilon.as_nanos() * 8).ok()?,
        );
        let offset_nanos = seconds * 1_000_000_000 + seconds.signum() * margin;
        self.sim.excuse(self.victim);
        clock.set(ClockSettings { offset_nanos, faulty: true, ..right }).ok().map(|()| right)
    }

    /// Corrects the clock, and requires that no wrong reading has become a timestamp.
    async fn mend_clock(&self, right: ClockSettings) -> Option<()> {
        let sim = self.sim;
        sim.cluster.clock(self.victim)?.set(right).ok()?;
        // A process does this by itself.
        sim.stop(self.victim).await;
        for node in sim.cluster.member_numbers() {
            sim.start(node).await;
        }
        self.write(self.healthy, 1).await;
        let limit =
            sim.cluster.world().true_time().plus(10 * SECOND + 8 * sim.database.largest_epsilon);
        if let Some(ahead) =
            user_tablets(&sim.cluster).values().flatten().find(|it| it.last_write > limit)
        {
            sim.violation(format!(
                "{} has a write in the future, at {}",
                ahead.descriptor.id, ahead.last_write
            ));
        }
        Some(())
    }

    async fn clock_jump(&self, seconds: i64, lasts: Duration) -> Option<()> {
        self.write(self.victim, 1).await;
        let right = self.break_clock(seconds)?;
        let others = async {
            self.sim.env.sleep(lasts).await;
            liveness::check(self.sim, Some(self.victim), "beside a wrong clock").await;
        };
        futures::join!(self.write(self.victim, 3), others);
        self.mend_clock(right).await
    }

    async fn wrong_clock_at_start(&self, seconds: i64) -> Option<()> {
        for node in self.sim.cluster.member_numbers().into_iter().filter(|it| *it != self.healthy) {
            self.sim.stop(node).await;
        }
        let right = self.break_clock(seconds)?;
        self.sim.start(self.victim).await;
        futures::join!(self.write(self.victim, 2), self.write(self.healthy, 2));
        self.mend_clock(right).await
    }

    async fn stall(&self) -> Option<()> {
        let (sim, disk) = (self.sim, self.sim.cluster.disk(self.victim)?);
        disk.set_stalled(true);
        let writes = async {
            for _ in 0..4 {
                liveness::check(sim, Some(self.victim), "beside a stalled disk").await;
                sim.env.sleep(2 * SECOND).await;
            }
        };
        self.write(self.healthy, 1).await;
        futures::join!(writes, sim.env.sleep(15 * SECOND));
        let groups =
            running_nodes(&sim.cluster).into_iter().filter(|it| it.id().get() != self.victim);
        let follows = groups
            .flat_map(|node| node.raft_groups())
            .any(|it| it.group == self.group.id && it.leader == Some(NodeId::new(self.victim)));
        if follows || !sim.cluster.trouble(self.victim).is_some_and(|it| it.starts_with("stalled"))
        {
            sim.violation(format!(
                "node {} is stalled, but still leads or is not reported",
                self.victim
            ));
        }
        disk.set_stalled(false);
        Some(())
    }

    async fn failed_sync(&self) -> Option<()> {
        let (sim, disk) = (self.sim, self.sim.cluster.disk(self.victim)?);
        // One of the first syncs moves the journal into the log file.
        for syncs in 0..10 {
            self.write(self.healthy, 1).await;
            sim.crash(self.victim).await;
            disk.fail_one_sync(syncs);
            sim.start(self.victim).await;
            sim.env.sleep(SECOND / 10).await;
            sim.start(self.victim).await;
        }
        disk.set_faults(meridian_storage::DiskFaults::default());
        sim.crash(self.victim).await;
        sim.start(self.victim).await;
        Some(())
    }

    async fn wrong_folder(&self, folder: Folder, beside_laggard: bool) -> Option<()> {
        let (sim, disk, wrong) =
            (self.sim, self.sim.cluster.disk(self.victim)?, SimulatedDisk::new());
        match folder {
            Folder::CopyOfStopped => {
                sim.stop(self.victim).await;
                wrong.copy_from(&disk).ok()?;
                sim.start(self.victim).await;
            }
            Folder::CopyOfRunning => wrong.copy_from(&disk).ok()?,
            Folder::OfAnotherNode => wrong.copy_from(&*sim.cluster.disk(self.laggard)?).ok()?,
            Folder::Empty => {}
        }
        // The laggard must have seen a later state than the copy.
        self.write(self.healthy, 2).await;
        sim.env.sleep(2 * SECOND).await;
        if beside_laggard {
            sim.stop(self.laggard).await;
            self.write(self.healthy, 3).await;
            sim.stop(self.healthy).await;
        }
        sim.crash(self.victim).await;
        disk.copy_from(&wrong).ok()?;
        sim.excuse(self.victim);
        sim.start(self.victim).await;
        sim.start(self.laggard).await;
        self.write(self.laggard, 3).await;
        sim.start(self.healthy).await;
        Some(())
    }

    async fn replica_returns(&self) -> Option<()> {
        let (sim, id) = (self.sim, self.group.id);
        let spare = sim
            .cluster
            .member_numbers()
            .into_iter()
            .find(|it| !self.group.voters.contains(&NodeId::new(*it)))?;
        let replica_on =
            |node| sim.cluster.node(node)?.raft_groups().into_iter().find(|it| it.group == id);
        let relocate = async |from, to| {
            let sql = format!("SELECT meridian.move_replica({}, {from}, {to})", id.get());
            sim.database.ask_node(self.healthy, &sql, SETUP).await.ok()
        };
        let until_victim_has = async |wanted| {
            while replica_on(self.victim).is_some() != wanted {
                sim.env.sleep(if wanted { SECOND / 5_000 } else { SECOND / 5 }).await;
            }
        };
        set(sim, &Cut::Alone(self.laggard).pairs(sim), |link| link.cut = true);
        relocate(self.victim, spare).await?;
        sim.env.timeout(SETUP, until_victim_has(false)).await.ok()?;
        self.write(self.healthy, 2).await;
        tokio::select! {
            biased;
            () = until_victim_has(true) => {}
            _ = relocate(self.laggard, self.victim) => return None,
        }
        let is_stale = |node| [self.victim, self.laggard].contains(&node);
        sim.cluster.network().heal();
        set(sim, &pairs(sim, |a, b| is_stale(a) != is_stale(b)), |link| link.cut = true);
        let before = replica_on(self.laggard)?;
        let is_blank = replica_on(self.victim)?.last_index == 0;
        sim.env.sleep(6 * SECOND).await;
        let after = replica_on(self.laggard)?;
        if is_blank && after.term > before.term && after.leader == Some(NodeId::new(self.laggard)) {
            sim.violation(format!(
                "node {} leads {id} without its committed entries",
                self.laggard
            ));
        }
        is_blank.then_some(())
    }
}
