//! Faults that aim at the steps of one mechanism, which faults at random times seldom hit.

use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, join, select};
use meridian_truetime::EnvironmentExt;
use meridian_txn::failpoints::{
    AGREED, AWAITS_GATEWAY, ISSUES, LOGS_VOTE, PREPARE_REQUESTED, PREPARED, RECOVERS, UNCERTAIN,
    VALIDATED, VOTE_BARRED, VOTES_LOGGED,
};
use meridian_txn::{CommitMethod, ConcurrencyMethod, Mechanisms, TimestampSource};
use rand::rngs::StdRng;

use super::fault::{Cut, Fault, Kind};
use super::plan::{one_of, up_to};
use super::presets::extreme_clocks;
use super::run::Simulation;
use super::turnover::Turnover;

/// How long a fault waits for its failpoint, and how long it lasts at most. Recovery begins sooner.
const LONGEST: Duration = Duration::from_secs(4);
/// The node's other tasks go on for up to this time, in which a gateway can answer its client.
const GRACE: Duration = Duration::from_millis(100);

/// A fault of the next node that reaches a failpoint. The task that has reached it is delayed there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Targeted {
    point: &'static str,
    /// Chooses what happens to the node.
    pub kind: Kind,
    lasts: Duration,
    /// The uncertainty within which its clock may jump.
    epsilon: Duration,
}

impl Targeted {
    /// The faults of one run. Mechanisms without steps of their own have none.
    pub fn draw(rng: &mut StdRng, mechanisms: Mechanisms, epsilon: Duration) -> Vec<Self> {
        let (mut points, mut targets) = (Vec::new(), Vec::new());
        if mechanisms.commit == CommitMethod::Parallel {
            // The two around the decision are twice as likely.
            points.extend([VOTES_LOGGED, AGREED].repeat(2));
            points.extend([PREPARE_REQUESTED, LOGS_VOTE, PREPARED, RECOVERS, VOTE_BARRED]);
        }
        points
            .extend((mechanisms.concurrency == ConcurrencyMethod::Optimistic).then_some(VALIDATED));
        points.extend((mechanisms.timestamps == TimestampSource::Hlc).then_some(UNCERTAIN));
        if mechanisms.timestamps == TimestampSource::Oracle {
            points.extend([ISSUES; 2]);
            for _ in 0..one_of(rng, &[0, 2, 4]) {
                targets.push((ISSUES, one_of(rng, &[Kind::Nodes, Kind::Clocks])));
            }
        }
        let count = if points.is_empty() { 0 } else { one_of(rng, &[0, 3, 6]) };
        let kinds = [Kind::Crashes, Kind::Pauses, Kind::Partitions];
        targets.extend((0..count).map(|_| (one_of(rng, &points), one_of(rng, &kinds))));
        let fault = |(point, kind)| Self { point, kind, lasts: up_to(rng, LONGEST), epsilon };
        targets.into_iter().map(fault).collect()
    }

    pub fn name(self) -> &'static str {
        match self.kind {
            Kind::Crashes => "a node crashes at a failpoint",
            Kind::Partitions => "a node is cut off at a failpoint",
            Kind::Nodes => "a node hands over at a failpoint",
            Kind::Clocks => "a clock jumps at a failpoint",
            _ => "a task is paused at a failpoint",
        }
    }

    /// Injects the fault and waits for its end. Returns whether it had an effect.
    pub async fn happen(self, sim: &Simulation) -> bool {
        let Self { point, kind, lasts, epsilon } = self;
        let reached = pin!(sim.cluster.world().hold_next(point, lasts));
        let Either::Left((Some(passed), _)) = select(reached, pin!(sim.pause(LONGEST))).await
        else {
            return false;
        };
        // A node's environment has its number in its label.
        let node = passed.label & u64::from(u32::MAX);
        sim.events.log(&sim.env, || format!("node {node} is at the failpoint: {point}"));
        sim.pause(up_to(&mut sim.env.fork_rng(), GRACE)).await;
        let fault = match kind {
            Kind::Crashes => Fault::Crash { nodes: vec![node], writes: None, lasts },
            Kind::Partitions => Fault::Partition { cut: Cut::Alone(node), lasts },
            Kind::Nodes => Fault::Turnover(vec![Turnover::Restart { node, lasts }]),
            Kind::Clocks => Fault::Strobe {
                node,
                settings: extreme_clocks(epsilon),
                every: lasts / 40,
                times: 40,
            },
            _ => {
                // Recovery starts meanwhile, although the gateway is alive.
                let recovery = sim.cluster.world().hold_next(AWAITS_GATEWAY, lasts);
                let _ = join(sim.pause(lasts), sim.env.timeout(lasts, recovery)).await;
                return true;
            }
        };
        Box::pin(fault.happen(sim)).await
    }
}
