//! The verdict on the local clock, as a pure function of the comparisons so far.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::NodeId;

use super::Sample;

/// A clock that was wrong is trusted again after so many rounds of agreement.
const GOOD_ROUNDS: u32 = 5;

/// A jump that a majority of the clocks have made together is accepted after this time.
const COMMON_JUMP: Duration = Duration::from_mins(1);

/// A larger common jump backward is not accepted, because writes would wait for that long.
const MAX_SETBACK: Duration = Duration::from_secs(5);

/// One comparison with all peers.
pub(super) struct Round {
    /// The number of nodes in the cluster, including this one.
    pub(super) nodes: usize,
    pub(super) samples: BTreeMap<NodeId, Sample>,
    /// For how long the local clock has contradicted the monotonic clock.
    pub(super) holdover: Option<Duration>,
    /// How far the system clock is behind the time that the node uses.
    pub(super) setback: Duration,
}

impl Round {
    fn is_majority(&self, count: usize) -> bool {
        count * 2 > self.nodes
    }

    /// Whether a majority, including this node, shows that the system clock is right.
    fn confirms(&self) -> bool {
        let counts_jumped =
            self.holdover.is_none_or(|time| time >= COMMON_JUMP && self.setback <= MAX_SETBACK);
        let agrees = |it: &&Sample| !it.conflicts() && (counts_jumped || !it.peer.has_jumped);
        self.is_majority(self.samples.values().filter(agrees).count() + 1)
    }

    /// The problem, if a majority of the cluster contradicts the system clock.
    fn refutation(&self) -> Option<String> {
        let is_witness = |it: &Sample| !it.peer.is_wrong && !it.peer.has_jumped;
        let against: Vec<_> =
            self.samples.iter().filter(|(_, it)| is_witness(it) && it.conflicts()).collect();
        let epsilon =
            against.first().filter(|_| self.is_majority(against.len()))?.1.after.epsilon();
        let apart = |(node, sample): &(&NodeId, &Sample)| {
            let side = if sample.offset_ms() < 0.0 { "ahead of" } else { "behind" };
            format!("{:.1} ms {side} node {}", sample.offset_ms().abs(), node.get())
        };
        let apart: Vec<String> = against.iter().map(apart).collect();
        Some(format!(
            "its clock is outside its uncertainty of {epsilon:?}: it is {}",
            apart.join(" and ")
        ))
    }
}

#[derive(Debug, Default)]
pub(super) struct Judge {
    /// Why the node must not run.
    pub(super) problem: Option<String>,
    good_rounds: u32,
}

impl Judge {
    /// Returns true when the node may run again, with the system clock as it is now.
    pub(super) fn observe(&mut self, round: &Round) -> bool {
        let is_confirmed = round.confirms();
        if let Some(problem) = round.refutation() {
            self.problem = Some(problem);
        } else if is_confirmed && round.holdover.is_some() && round.nodes > 1 {
            let restart = || "its clock was set, and it restarts with the new time".to_owned();
            self.problem.get_or_insert_with(restart);
        }
        self.good_rounds =
            if is_confirmed && self.problem.is_some() { self.good_rounds + 1 } else { 0 };
        self.problem.take_if(|_| self.good_rounds >= GOOD_ROUNDS).is_some()
    }
}

#[cfg(test)]
mod tests {
    use meridian_truetime::{Timestamp, TtInterval};

    use super::*;
    use crate::clock_monitor::Reading;

    /// A sample with ε = 4 ms, from a peer's offset and the latencies in both directions.
    fn sample(offset: i64, there: i64, back: i64) -> Sample {
        let at = |millis: i64| {
            let middle =
                Timestamp::MIN.plus(Duration::from_millis((1_000_000 + millis).unsigned_abs()));
            TtInterval::around(middle, Duration::from_millis(4))
        };
        let peer = Reading { clock: at(offset + there).into(), is_wrong: false, has_jumped: false };
        Sample { before: at(0), peer, after: at(there + back) }
    }

    fn round(nodes: usize, offsets: &[i64]) -> Round {
        let samples = (2..).map(NodeId::new).zip(offsets.iter().map(|it| sample(*it, 1, 1)));
        Round { nodes, samples: samples.collect(), holdover: None, setback: Duration::ZERO }
    }

    fn with_jumped_peers(mut round: Round) -> Round {
        round.samples.values_mut().for_each(|sample| sample.peer.has_jumped = true);
        round
    }

    fn verdict(round: &Round) -> Option<String> {
        let mut judge = Judge::default();
        judge.observe(round);
        judge.problem
    }

    #[test]
    fn clocks_within_their_bounds_never_conflict() {
        for offset in -8..=8 {
            for (there, back) in [(0, 0), (0, 500), (500, 0), (70, 70)] {
                assert!(!sample(offset, there, back).conflicts());
            }
        }
    }

    #[test]
    fn only_a_majority_of_the_cluster_stops_a_node() {
        let expected = "its clock is outside its uncertainty of 4ms: it is 10.0 ms ahead of node 2 and 11.0 ms ahead of node 3";
        assert_eq!(verdict(&round(3, &[-10, -11])).as_deref(), Some(expected));
        assert!(verdict(&round(3, &[10, 10])).is_some_and(|own| own.contains("behind")));
        for round in [
            round(3, &[0, 50]),
            round(3, &[50]),
            round(5, &[50, 50]),
            with_jumped_peers(round(3, &[50, 50])),
        ] {
            assert_eq!(verdict(&round), None);
        }
    }

    #[test]
    fn a_jump_is_accepted_only_with_the_support_of_peers() {
        let after =
            |seconds, round| Round { holdover: Some(Duration::from_secs(seconds)), ..round };
        assert!(verdict(&after(1, round(3, &[0]))).is_some());
        assert_eq!(verdict(&after(59, with_jumped_peers(round(3, &[0, 0])))), None);
        assert!(verdict(&after(60, with_jumped_peers(round(3, &[0, 0])))).is_some());
        assert_eq!(verdict(&after(600, with_jumped_peers(round(5, &[0])))), None);
        let back = Round { setback: Duration::from_hours(1), ..round(3, &[0, 0]) };
        assert_eq!(verdict(&after(600, with_jumped_peers(back))), None);
        assert_eq!(verdict(&after(600, round(1, &[]))), None);
    }

    #[test]
    fn a_stopped_node_needs_several_rounds_of_agreement() {
        let mut judge = Judge::default();
        for offsets in [&[50, 50][..], &[0], &[], &[50]].repeat(3) {
            assert!(!judge.observe(&round(3, offsets)));
        }
        let resumed = [(); 6].map(|()| judge.observe(&round(3, &[0])));
        assert_eq!(resumed, [false, false, false, false, true, false]);
        assert_eq!(judge.problem, None);
    }
}
