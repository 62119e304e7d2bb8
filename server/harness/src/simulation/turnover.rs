//! Changes of the set of nodes: joins, decommissions, permanent losses and graceful restarts. They
//! have a random sequence of their own and come on top of a seed's other faults.
//!
//! One change follows another, as a careful operator would make them, so at most one node is lost
//! whose replicas are not restored yet. Every change must complete once the other faults have ended.

use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;
use meridian_txn::Policy;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fault::Kind;
use super::plan::{one_of, up_to};
use super::run::{Simulation, is_fault};

/// Distinguishes the random sequence of these changes.
const STREAM: u64 = 0x7475_726e_6f76_6572;

/// How long one change may take, beyond the outages of its plan.
const PATIENCE: Duration = Duration::from_secs(180);

/// A move takes about 25ε. The usual patience covers one, but a node's removal may have to wait for an
/// earlier move, and needs several rounds of its own.
const EPSILONS_OF_REMOVAL: u32 = 30;

const PAUSE: Duration = Duration::from_millis(500);

/// The most voters that a simulated operator asks for.
const MOST_VOTERS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turnover {
    /// A node joins in the region with this index.
    Join { node: u64, region: usize },
    /// A node is decommissioned.
    Decommission { node: u64 },
    /// A node and its disk are gone for ever.
    Lose { node: u64 },
    /// The cluster replaces the replicas of a lost node by itself.
    AwaitRepair { node: u64 },
    /// A node hands over its leaderships, stops, and starts again.
    Restart { node: u64, lasts: Duration },
}

/// What the changes can be drawn from.
pub(super) struct Draw {
    pub nodes: u64,
    pub regions: usize,
    /// Whether every row has enough other copies for a node to be lost.
    pub may_lose: bool,
    pub lasts: Duration,
}

impl Draw {
    /// The cluster's policy, and changes with the time at which the first begins.
    pub fn changes(
        &self,
        seed: u64,
        kinds: Option<&[Kind]>,
    ) -> (Policy, Option<(Duration, Vec<Turnover>)>) {
        let rng = &mut StdRng::seed_from_u64(seed ^ STREAM);
        let drawn = rng.random_ratio(1, 4);
        if !kinds.map_or(drawn, |kinds| kinds.contains(&Kind::Nodes)) {
            return (Policy::default(), None);
        }
        let replace_after = one_of(rng, &[None, Some(2), Some(6)]).map(Duration::from_secs);
        let policy = Policy { replace_after, balance: rng.random_bool(0.5) };
        let regions = (0..self.regions).cycle();
        let mut members: Vec<(u64, usize)> = (1..=self.nodes).zip(regions).collect();
        let mut changes = Vec::new();
        for new in (self.nodes + 1..).take(rng.random_range(1..=3)) {
            let place = rng.random_range(0..members.len());
            let (node, region) = members[place];
            let join = Turnover::Join { node: new, region };
            let (lose, remove) = (Turnover::Lose { node }, Turnover::Decommission { node });
            let next = match rng.random_range(0..7) {
                0 => vec![Turnover::Join { node: new, region: rng.random_range(0..self.regions) }],
                1 => vec![Turnover::Restart { node, lasts: up_to(rng, Duration::from_secs(2)) }],
                2 if members.len() > MOST_VOTERS => vec![remove],
                3 | 4 if self.may_lose && replace_after.is_some() => {
                    vec![lose, join, Turnover::AwaitRepair { node }, remove]
                }
                3..6 if self.may_lose => vec![lose, join, remove],
                _ => vec![join, remove],
            };
            for change in &next {
                match *change {
                    Turnover::Join { node, region } => members.push((node, region)),
                    Turnover::Decommission { node } => members.retain(|it| it.0 != node),
                    _ => {}
                }
            }
            changes.extend(next);
        }
        (policy, Some((up_to(rng, self.lasts / 2), changes)))
    }
}

impl Turnover {
    pub fn name(self) -> &'static str {
        match self {
            Self::Join { .. } => "a node joins",
            Self::Decommission { .. } => "a node is decommissioned",
            Self::Lose { .. } => "a node is lost for ever",
            Self::AwaitRepair { .. } => "a lost node's replicas are recreated",
            Self::Restart { .. } => "a node hands over and restarts",
        }
    }

    /// Makes the changes in turn, until one does not complete. Returns the names of those that did.
    pub async fn happen(changes: &[Self], sim: &Simulation) -> Vec<&'static str> {
        let mut done = Vec::new();
        for change in changes {
            sim.events.log(&sim.env, || format!("{} ({change:?})", change.name()));
            let moves = match change {
                Self::Decommission { .. } => EPSILONS_OF_REMOVAL * sim.database.largest_epsilon,
                _ => Duration::ZERO,
            };
            let give_up = sim.env.moment().plus(sim.database.patience(PATIENCE + moves));
            loop {
                match change.attempt(sim).await {
                    Ok(true) => break done.push(change.name()),
                    Ok(false) => return done,
                    Err(why) if sim.env.moment() > give_up => {
                        sim.violation(format!("{change:?} does not complete: {why}"));
                        return done;
                    }
                    Err(_) => sim.env.sleep(PAUSE).await,
                }
            }
        }
        done
    }

    /// False if the cluster rightly refuses the change. An error means that it has to be repeated.
    async fn attempt(self, sim: &Simulation) -> Result<bool, String> {
        match self {
            Self::Join { node, region } => {
                sim.cluster.add_node(node, region).await.map_err(|error| error.to_string())?;
            }
            Self::Decommission { node } => {
                let sql = format!("SELECT meridian.decommission({node})");
                match sim.database.ask(&sql, Duration::from_secs(15)).await {
                    Ok(_) => {}
                    Err(error) if error.message.ends_with("does not answer") => {
                        return Err(error.to_string());
                    }
                    // A placement may need the node. A lost one was replaced first, so it must go.
                    Err(error) if error.sqlstate == "22023" && !sim.is_lost(node) => {
                        return Ok(false);
                    }
                    Err(error) if is_fault(sim, &error) => return Err(error.to_string()),
                    Err(error) => sim.violation(format!("{sql} failed: {error}")),
                }
            }
            Self::Lose { node } => sim.lose(node).await,
            Self::AwaitRepair { node } => check_repaired(sim, NodeId::new(node))?,
            Self::Restart { node, lasts } => {
                if let Some(running) = sim.cluster.node(node) {
                    let (done, handed_over) = tokio::sync::oneshot::channel::<()>();
                    running.env().clone().spawn(async move {
                        running.hand_over().await;
                        drop(done);
                    });
                    // The task also ends if its node crashes.
                    let _ = handed_over.await;
                }
                sim.stop(node).await;
                sim.pause(lasts).await;
                sim.start(node).await;
            }
        }
        Ok(true)
    }
}

/// Checks that a lost node votes in no group, according to some running node for each group.
fn check_repaired(sim: &Simulation, lost: NodeId) -> Result<(), String> {
    let running =
        || sim.cluster.numbers().into_iter().filter_map(|number| sim.cluster.node(number));
    if !running().any(|node| node.membership().node(lost).is_some_and(|it| it.is_away)) {
        return Err("it does not count as away".to_owned());
    }
    for node in running() {
        let led = node.replicas().unwrap_or_default().into_iter();
        let led = led.filter(|status| status.leader == Some(status.node));
        let mut groups = node.sequencers().into_iter().chain(led.map(|status| status.descriptor));
        if let Some(group) = groups.find(|group| group.voters.contains(&lost)) {
            return Err(format!("it still votes in {}", group.id));
        }
    }
    Ok(())
}
