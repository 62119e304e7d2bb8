//! Measures what a statement waits for, across tasks and nodes.
//!
//! A [`Tracker`] belongs to a statement, or to a request that another node has sent. Code that
//! waits opens a [`Span`], which finds the tracker in a task-local variable. A response reports how
//! long the serving node took and what it waited for ([`Served`]). The rest of the round trip
//! counts as network time.
//!
//! Waits overlap, as when a statement asks several tablets at once. A tracker keeps only the
//! *critical path*: the longest chain of waits that do not overlap. The recorded times therefore
//! never add up to more than the statement took.

use std::ops::AddAssign;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{Env, Moment};
use serde::{Deserialize, Serialize};

tokio::task_local! {
    static CURRENT: Option<Tracker>;
}

/// What is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// Requests and answers between nodes.
    Network,
    /// Another transaction: its locks, its pending writes, or its turn in Calvin's order.
    Lock,
    /// Replicating a log entry to a majority, and applying it.
    Replication,
    /// A timestamp that has not passed yet.
    CommitWait,
    /// The end of one of Calvin's epochs, the intervals in which a sequencer collects a batch.
    Epoch,
}

impl Cause {
    /// All causes.
    pub const ALL: &[Self] =
        &[Self::Network, Self::Lock, Self::Replication, Self::CommitWait, Self::Epoch];

    /// The cause's name in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Lock => "lock_wait",
            Self::Replication => "replication",
            Self::CommitWait => "commit_wait",
            Self::Epoch => "epoch_wait",
        }
    }
}

/// The time for each [`Cause`], and the number of round trips between regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitTimes {
    nanos: [u64; Cause::ALL.len()],
    round_trips: u64,
}

impl WaitTimes {
    /// The time for one cause.
    #[must_use]
    pub fn of(&self, cause: Cause) -> Duration {
        Duration::from_nanos(self.nanos[cause as usize])
    }

    /// The time for all causes.
    #[must_use]
    pub fn total(&self) -> Duration {
        Duration::from_nanos(self.nanos.into_iter().fold(0, u64::saturating_add))
    }

    /// The number of cross-region round trips, for requests and for replication.
    #[must_use]
    pub fn round_trips(&self) -> u64 {
        self.round_trips
    }

    pub(crate) fn with(mut self, cause: Cause, time: Duration) -> Self {
        let own = &mut self.nanos[cause as usize];
        *own = own.saturating_add(time.as_nanos().try_into().unwrap_or(u64::MAX));
        self
    }

    pub(crate) fn with_round_trip(self, crosses_regions: bool) -> Self {
        Self { round_trips: self.round_trips.saturating_add(crosses_regions.into()), ..self }
    }

    /// Shortens the total wait time to at most `limit`, by dropping the earliest waits. The order
    /// of the waits is not recorded, so this assumes the order of `Cause::ALL`, which is that of a
    /// typical request.
    fn last(self, mut limit: Duration) -> Self {
        let none = Self { round_trips: self.round_trips, ..Self::default() };
        Cause::ALL.iter().rfold(none, |kept, cause| {
            let time = self.of(*cause).min(limit);
            limit -= time;
            kept.with(*cause, time)
        })
    }
}

impl AddAssign for WaitTimes {
    fn add_assign(&mut self, other: Self) {
        for (own, other) in self.nanos.iter_mut().zip(other.nanos) {
            *own = own.saturating_add(other);
        }
        self.round_trips = self.round_trips.saturating_add(other.round_trips);
    }
}

/// Collects the waits of one piece of work. Clones are handles of the same tracker.
#[derive(Clone, Debug)]
pub struct Tracker(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    env: Env,
    began: Moment,
    /// The node that has asked for the work, unless that is this one.
    origin: Option<NodeId>,
    longest: Mutex<WaitTimes>,
}

impl Tracker {
    /// A tracker with no recorded waits.
    #[must_use]
    pub fn new(env: &Env) -> Self {
        Self::with_origin(env, origin())
    }

    fn with_origin(env: &Env, origin: Option<NodeId>) -> Self {
        Self(Arc::new(Shared {
            env: Arc::clone(env),
            origin,
            began: env.moment(),
            longest: Mutex::default(),
        }))
    }

    /// A tracker for serving another node's request. If `crosses_regions` is true, it starts with
    /// one cross-region round trip, for the request itself.
    pub(crate) fn of_request(env: &Env, from: NodeId, crosses_regions: bool) -> Self {
        let tracker = Self::with_origin(env, Some(from));
        tracker.longest().round_trips = crosses_regions.into();
        tracker
    }

    /// Collects the waits of a future.
    pub fn track<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(Some(self.clone()), work)
    }

    /// The critical path so far.
    #[must_use]
    pub fn times(&self) -> WaitTimes {
        *self.longest()
    }

    /// The wait times to include in the response to a request.
    #[must_use]
    pub fn served(&self) -> Served {
        Served { took: self.0.env.moment().since(self.0.began), waits: self.times() }
    }

    fn longest(&self) -> MutexGuard<'_, WaitTimes> {
        self.0.longest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn current() -> Option<Tracker> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// The node whose request this task serves, such as the gateway of a forwarded statement.
pub(crate) fn origin() -> Option<NodeId> {
    CURRENT.try_with(|tracker| tracker.as_ref()?.0.origin).ok().flatten()
}

/// Lets a future that will run as another task report to this task's tracker.
pub fn inherit<F: Future>(task: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(current(), task)
}

/// Runs a future without recording its waits, for a caller that records them itself.
pub(crate) fn ignore<F: Future>(work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(None, work)
}

/// How a node has spent the time from a request's arrival to its answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    pub(crate) took: Duration,
    pub(crate) waits: WaitTimes,
}

/// One wait, which ends when the span is dropped. A span that is opened inside another overlaps it,
/// so their times are not added together.
#[derive(Debug)]
#[must_use]
pub struct Span {
    /// The tracker, the span's start time, and the critical path at that time. `None` if the task
    /// has no tracker.
    start: Option<(Tracker, Moment, WaitTimes)>,
    /// The part of this wait that was measured elsewhere, usually by the node that responded.
    known: Served,
    /// The cause that is charged with the span's time beyond `known.took`. If `None`, only
    /// `known.waits` is recorded.
    rest: Option<Cause>,
}

impl Span {
    /// Begins to wait for one cause.
    pub fn of(cause: Cause) -> Self {
        let mut span = Self::begin();
        span.rest = Some(cause);
        span
    }

    /// Starts waiting for a response that will report its own wait times. Without a response,
    /// nothing is recorded.
    pub fn begin() -> Self {
        let start = current().map(|tracker| {
            let (now, before) = (tracker.0.env.moment(), tracker.times());
            (tracker, now, before)
        });
        Self { start, known: Served::default(), rest: None }
    }

    /// Begins to wait for a log entry to be replicated. `crosses_regions` says whether reaching a
    /// majority takes a round trip to another region.
    pub(crate) fn replication(crosses_regions: bool) -> Self {
        let mut span = Self::of(Cause::Replication);
        span.known.waits.round_trips = crosses_regions.into();
        span
    }

    /// Ends the wait with the times that another node has reported. The time that was not spent on
    /// that node counts as network time.
    pub fn answered(mut self, served: Served) {
        (self.known, self.rest) = (served, Some(Cause::Network));
    }

    /// Ends the span, and records `waits` instead of its elapsed time. The caller has measured
    /// `waits` elsewhere on this node.
    pub(crate) fn end_with(mut self, waits: WaitTimes) {
        self.known.waits += waits;
        self.rest = None;
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let Some((tracker, began, mut path)) = self.start.take() else { return };
        let elapsed = tracker.0.env.moment().since(began);
        path += self.known.waits.last(elapsed);
        if let Some(cause) = self.rest {
            path = path.with(cause, elapsed.saturating_sub(self.known.took));
        }
        let mut longest = tracker.longest();
        if path.total() >= longest.total() {
            *longest = path;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use meridian_truetime::{CostModel, EnvironmentExt, World};

    use super::Cause::{CommitWait, Lock, Network};
    use super::*;

    /// The milliseconds of each cause on the critical path through the given waits, in the order of
    /// `Cause::ALL`. Each wait is `(cause, start, end)`, in milliseconds.
    fn critical_path(waits: &[(Cause, u64, u64)]) -> [u64; 5] {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let env: &Env = &(world.node(1) as _);
            let wait = async |&(cause, from, until): &(Cause, u64, u64)| {
                env.sleep(Duration::from_millis(from)).await;
                let _waiting = Span::of(cause);
                env.sleep(Duration::from_millis(until - from)).await;
            };
            let tracker = Tracker::new(env);
            tracker.track(join_all(waits.iter().map(wait))).await;
            tracker.times().nanos.map(|it| it / 1_000_000)
        })
    }

    #[test]
    fn only_the_longest_chain_counts() {
        assert_eq!(critical_path(&[(Network, 0, 50), (Lock, 60, 80)]), [50, 20, 0, 0, 0]);
        assert_eq!(
            critical_path(&[(Network, 0, 50), (Network, 0, 40), (Lock, 49, 51)]),
            [50, 0, 0, 0, 0]
        );
        assert_eq!(
            critical_path(&[(Network, 0, 50), (Lock, 0, 30), (CommitWait, 31, 61)]),
            [0, 30, 0, 30, 0]
        );
    }
}
