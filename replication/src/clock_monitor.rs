//! Compares a node's clock with those of its peers.
//!
//! A node reads its own interval, asks a peer for the peer's, and reads its own again. If both clocks are
//! within their ε, the peer's interval overlaps the span of the two readings, however long the messages take.
//! Otherwise one of the clocks is provably wrong. A node blames itself if it conflicts with more than half of
//! the peers that answer.
//!
//! # Caveats
//!
//! * An error smaller than both ε plus the one-way latency cannot be proved, and already breaks the bound.
//! * Clocks that are all wrong alike, or a wrong majority, are not noticed.
//! * If only two nodes answer and they conflict, both may stop.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use meridian_storage::NodeId;
use meridian_truetime::{Timestamp, TrueTime, TtInterval};
use meridian_truetime_macros::async_impl;
use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode};
use crate::net::{Registry, Service, ServiceError, Transport};

const SERVICE: &str = "clock";

/// The time between two rounds of comparisons.
pub const INTERVAL: Duration = Duration::from_millis(500);

/// A clock that was wrong is trusted again after so many rounds without a conflict.
const GOOD_ROUNDS: u32 = 5;

/// An offset is estimated from so many samples.
const RECENT: usize = 8;

/// A peer's answer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Reading {
    earliest: Timestamp,
    latest: Timestamp,
    /// Whether the peer has found its own clock wrong.
    is_wrong: bool,
}

/// One exchange with a peer.
#[derive(Clone, Copy, Debug)]
struct Sample {
    before: TtInterval,
    peer: Reading,
    after: TtInterval,
}

impl Sample {
    fn conflicts(&self) -> bool {
        // If the local clock was set back meanwhile, the second reading is the earlier one.
        self.before.earliest.min(self.after.earliest) > self.peer.latest
            || self.peer.earliest > self.after.latest.max(self.before.latest)
    }

    /// The peer's clock minus the local one in milliseconds, if both directions take equally long.
    fn offset_ms(&self) -> f64 {
        let peer = TtInterval { earliest: self.peer.earliest, latest: self.peer.latest }.middle();
        let ahead = |own: Timestamp| peer.since(own).as_secs_f64() - own.since(peer).as_secs_f64();
        f64::midpoint(ahead(self.before.middle()), ahead(self.after.middle())) * 1e3
    }
}

/// The verdict on the local clock, as a function of the rounds so far.
#[derive(Debug, Default)]
struct Judge {
    /// Why the clock is wrong.
    problem: Option<String>,
    good_rounds: u32,
    /// The latest samples of the peers that answered in the last round.
    recent: BTreeMap<NodeId, VecDeque<Sample>>,
}

impl Judge {
    fn observe(&mut self, round: &BTreeMap<NodeId, Sample>) {
        self.recent.retain(|node, _| round.contains_key(node));
        for (node, sample) in round {
            let recent = self.recent.entry(*node).or_default();
            recent.push_front(*sample);
            recent.truncate(RECENT);
        }
        // A peer that has blamed itself does not stop a running node. It does keep a stopped one from starting.
        let witnesses: Vec<_> =
            round.iter().filter(|(_, own)| !own.peer.is_wrong || self.problem.is_some()).collect();
        let against: Vec<_> = witnesses.iter().filter(|(_, sample)| sample.conflicts()).collect();
        if let Some((_, first)) = against.first().filter(|_| against.len() * 2 > witnesses.len()) {
            let apart = |(node, sample): &&(&NodeId, &Sample)| {
                let side = if sample.offset_ms() < 0.0 { "ahead of" } else { "behind" };
                format!("{:.1} ms {side} node {}", sample.offset_ms().abs(), node.get())
            };
            let apart: Vec<String> = against.iter().map(apart).collect();
            let epsilon = first.after.epsilon();
            self.problem = Some(format!(
                "its clock is outside its uncertainty of {epsilon:?}: it is {}",
                apart.join(" and ")
            ));
            self.good_rounds = 0;
        } else if !witnesses.is_empty() {
            self.good_rounds = self.good_rounds.saturating_add(1);
            self.problem.take_if(|_| self.good_rounds >= GOOD_ROUNDS);
        }
    }
}

/// What a node knows of its clock. It outlives the node's restarts.
#[derive(Debug)]
pub struct ClockMonitor {
    clock: Arc<dyn TrueTime>,
    judge: Mutex<Judge>,
    /// Whether a wrong clock is reported, and not only measured.
    is_enforced: bool,
}

impl ClockMonitor {
    /// A monitor without measurements. Unless it `is_enforced`, it never reports a problem.
    #[must_use]
    pub fn new(clock: Arc<dyn TrueTime>, is_enforced: bool) -> Arc<Self> {
        Arc::new(Self { clock, judge: Mutex::default(), is_enforced })
    }

    /// Lets other nodes read the clock.
    pub fn register(self: &Arc<Self>, registry: &Registry) {
        registry.register(SERVICE, Arc::clone(self) as Arc<dyn Service>);
    }

    fn judge(&self) -> MutexGuard<'_, Judge> {
        self.judge.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Compares the clock with those of the peers that answer within `deadline`, and returns [`Self::problem`].
    pub async fn compare(
        &self,
        transport: &dyn Transport,
        peers: &[NodeId],
        deadline: Duration,
    ) -> Option<String> {
        let samples = peers.iter().map(|peer| async move {
            let before = self.clock.now();
            let answer = transport.call(*peer, SERVICE, Bytes::new(), deadline).await.ok()?;
            Some((*peer, Sample { before, after: self.clock.now(), peer: decode(&answer).ok()? }))
        });
        let round = join_all(samples).await.into_iter().flatten().collect();
        self.judge().observe(&round);
        self.problem()
    }

    /// Why the node must not assign timestamps, if so.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        self.judge().problem.clone().filter(|_| self.is_enforced)
    }

    /// The estimated offsets from the median clock in milliseconds, of `own` and the peers that last answered.
    #[must_use]
    pub fn offsets(&self, own: NodeId) -> BTreeMap<NodeId, f64> {
        // As in NTP, the sample with the shortest round trip is the most accurate.
        let best = |(node, recent): (&NodeId, &VecDeque<Sample>)| {
            Some((
                *node,
                recent
                    .iter()
                    .min_by_key(|own| own.after.latest.since(own.before.latest))?
                    .offset_ms(),
            ))
        };
        let mut offsets: BTreeMap<_, _> = self.judge().recent.iter().filter_map(best).collect();
        offsets.insert(own, 0.0);
        let mut sorted: Vec<f64> = offsets.values().copied().collect();
        sorted.sort_by(f64::total_cmp);
        let median = f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2]);
        offsets.into_iter().map(|(node, offset)| (node, offset - median)).collect()
    }
}

#[async_impl]
impl Service for ClockMonitor {
    async fn call(&self, _: NodeId, _: Bytes) -> Result<Bytes, ServiceError> {
        let TtInterval { earliest, latest } = self.clock.now();
        encode(&Reading { earliest, latest, is_wrong: self.problem().is_some() })
            .map_err(ServiceError::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A round with ε = 4 ms. Each peer has its offset, the latencies there and back, and its own verdict.
    fn round(peers: &[(i64, u64, u64, bool)]) -> BTreeMap<NodeId, Sample> {
        let at = |millis: i64| {
            let middle =
                Timestamp::MIN.plus(Duration::from_millis((1_000_000 + millis).unsigned_abs()));
            TtInterval::around(middle, Duration::from_millis(4))
        };
        let sample = |&(offset, there, back, is_wrong): &(i64, u64, u64, bool)| {
            let TtInterval { earliest, latest } = at(offset + there.cast_signed());
            Sample {
                before: at(0),
                peer: Reading { earliest, latest, is_wrong },
                after: at((there + back).cast_signed()),
            }
        };
        (2..).map(NodeId::new).zip(peers.iter().map(sample)).collect()
    }

    fn verdict(peers: &[(i64, u64, u64, bool)]) -> Option<String> {
        let mut judge = Judge::default();
        judge.observe(&round(peers));
        judge.problem
    }

    #[test]
    fn clocks_within_their_bounds_never_conflict() {
        for offset in -8..=8 {
            for (there, back) in [(0, 0), (0, 500), (500, 0), (70, 70)] {
                assert_eq!(verdict(&[(offset, there, back, false)]), None);
            }
        }
    }

    #[test]
    fn only_the_node_that_differs_from_most_stops() {
        let expected = "its clock is outside its uncertainty of 4ms: it is 10.0 ms ahead of node 2 and 11.0 ms ahead of node 3";
        assert_eq!(verdict(&[(-10, 1, 1, false), (-11, 1, 1, false)]).as_deref(), Some(expected));
        assert!(
            verdict(&[(10, 1, 1, false), (10, 1, 1, false)])
                .is_some_and(|own| own.contains("behind"))
        );
        assert_eq!(verdict(&[(0, 1, 1, false), (50, 1, 1, false)]), None);
        assert_eq!(verdict(&[(50, 1, 1, true)]), None);
    }

    #[test]
    fn a_stopped_node_needs_several_rounds_of_agreement() {
        let mut judge = Judge::default();
        judge.observe(&round(&[(50, 1, 1, false)]));
        for _ in 0..2 * GOOD_ROUNDS {
            judge.observe(&round(&[]));
            judge.observe(&round(&[(50, 1, 1, true)]));
        }
        for _ in 0..GOOD_ROUNDS {
            assert!(judge.problem.is_some());
            judge.observe(&round(&[(0, 1, 1, false)]));
        }
        assert_eq!(judge.problem, None);
    }
}
