//! Compares a node's clock with those of its peers.
//!
//! A node reads its own interval, asks a peer for the peer's, and reads its own again. If both clocks are
//! within their ε, the peer's interval overlaps the span of the two readings, however long the messages take.
//! Otherwise one of the clocks is provably wrong. A node stops if it conflicts with a majority of the cluster.
//!
//! The comparison uses the unguarded clocks. Until it has a result, the [`GuardedClock`] hides a jump. If the
//! peers confirm the new time, the node restarts with it.
//!
//! # Caveats
//!
//! * An error smaller than both ε plus the one-way latency cannot be proved, and already breaks the bound.
//! * Clocks that are all wrong alike, or a wrong majority, are not noticed.

mod judge;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use meridian_storage::NodeId;
use meridian_truetime::{GuardedClock, Timestamp, TrueTime, TtInterval};
use meridian_truetime_macros::async_impl;
use serde::{Deserialize, Serialize};

use self::judge::{Judge, Round};
use crate::codec::{decode, encode};
use crate::net::{Registry, Service, ServiceError, Transport};

/// The name of the service.
pub const SERVICE: &str = "clock";

/// The time between two rounds of comparisons.
pub const INTERVAL: Duration = Duration::from_millis(500);

/// An offset is estimated from so many samples.
const RECENT: usize = 8;

/// A peer's interval in a message.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Span {
    earliest: Timestamp,
    latest: Timestamp,
}

impl From<TtInterval> for Span {
    fn from(TtInterval { earliest, latest }: TtInterval) -> Self {
        Self { earliest, latest }
    }
}

impl Span {
    /// Whether it can have been read between two local readings.
    pub(crate) fn overlaps(self, before: TtInterval, after: TtInterval) -> bool {
        // If the local clock was set back meanwhile, the second reading is the earlier one.
        before.earliest.min(after.earliest) <= self.latest
            && self.earliest <= after.latest.max(before.latest)
    }
}

/// A peer's answer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Reading {
    clock: Span,
    /// Whether the peer's clock contradicts its monotonic clock.
    has_jumped: bool,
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
        !self.peer.clock.overlaps(self.before, self.after)
    }

    /// The peer's clock minus the local one in milliseconds, if both directions take equally long.
    fn offset_ms(&self) -> f64 {
        let peer =
            TtInterval { earliest: self.peer.clock.earliest, latest: self.peer.clock.latest }
                .middle();
        let ahead = |own: Timestamp| peer.since(own).as_secs_f64() - own.since(peer).as_secs_f64();
        f64::midpoint(ahead(self.before.middle()), ahead(self.after.middle())) * 1e3
    }
}

#[derive(Debug, Default)]
struct State {
    judge: Judge,
    /// The latest samples of the peers that answered in the last round.
    recent: BTreeMap<NodeId, VecDeque<Sample>>,
    is_in_holdover: bool,
}

/// What a node knows of its clock. It outlives the node's restarts.
#[derive(Debug)]
pub struct ClockMonitor {
    clock: Arc<dyn TrueTime>,
    guard: Option<Arc<GuardedClock>>,
    state: Mutex<State>,
    /// Whether a wrong clock is reported, and not only measured.
    is_enforced: bool,
}

impl ClockMonitor {
    /// A monitor without measurements. Unless it `is_enforced`, it never reports a problem.
    #[must_use]
    pub fn new(clock: Arc<dyn TrueTime>, is_enforced: bool) -> Arc<Self> {
        Arc::new(Self { clock, guard: None, state: Mutex::default(), is_enforced })
    }

    /// An enforcing monitor that also decides when the guard accepts a jump.
    #[must_use]
    pub fn guarding(guard: Arc<GuardedClock>) -> Arc<Self> {
        let clock = Arc::clone(guard.source());
        Arc::new(Self { clock, guard: Some(guard), state: Mutex::default(), is_enforced: true })
    }

    /// The clock that the node must use.
    #[must_use]
    pub fn clock(&self) -> Arc<dyn TrueTime> {
        self.guard.clone().map_or_else(|| Arc::clone(&self.clock), |guard| guard as _)
    }

    fn holdover(&self) -> Option<Duration> {
        self.guard.as_ref()?.holdover()
    }

    fn observe(&self, round: &Round) {
        let mut state = self.state();
        state.recent.retain(|node, _| round.samples.contains_key(node));
        for (node, sample) in &round.samples {
            let recent = state.recent.entry(*node).or_default();
            recent.push_front(*sample);
            recent.truncate(RECENT);
        }
        if !std::mem::replace(&mut state.is_in_holdover, round.holdover.is_some())
            && state.is_in_holdover
        {
            tracing::warn!(
                "the system clock has jumped; this node continues from the earlier time"
            );
        }
        match (state.judge.observe(round), &self.guard) {
            (true, Some(guard)) if round.holdover.is_some() => guard.accept(),
            (_, Some(guard)) if round.nodes == 1 => guard.forget_drift(),
            _ => {}
        }
    }

    /// Lets other nodes read the clock.
    pub fn register(self: &Arc<Self>, registry: &Registry) {
        registry.register(SERVICE, Arc::clone(self) as Arc<dyn Service>);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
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
        let before = self.holdover();
        let (samples, holdover) = (join_all(samples).await, self.holdover());
        // Samples from before a jump say nothing about the new time.
        if before.is_some() == holdover.is_some() {
            let samples = samples.into_iter().flatten().collect();
            let setback = self.clock().now().latest.since(self.clock.now().latest);
            self.observe(&Round { nodes: peers.len() + 1, samples, holdover, setback });
        }
        self.problem()
    }

    /// Why the node must not assign timestamps, if so.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        self.state().judge.problem.clone().filter(|_| self.is_enforced)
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
        let mut offsets: BTreeMap<_, _> = self.state().recent.iter().filter_map(best).collect();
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
        let (before, clock) = (self.holdover(), self.clock.now().into());
        let has_jumped = before.or(self.holdover()).is_some();
        encode(&Reading { clock, has_jumped, is_wrong: self.problem().is_some() })
            .map_err(ServiceError::new)
    }
}
