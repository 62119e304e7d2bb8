//! The largest clock uncertainty in the cluster, from which leases and deadlines are derived.
//!
//! Let E be the largest ε of any node. A clock's `latest` is at most 2E ahead of the true time and
//! its `earliest` at most 2E behind, so two nodes' readings are at most 4E apart:
//!
//! ```text
//!   one node's earliest         true time         another node's latest
//!            ├────────── 2E ────────┼────────── 2E ────────┤
//! ```
//!
//! A lease is measured from its leader's `earliest` and must cover timestamps that other nodes
//! take from their `latest`, so it grows by that [`margin`](Uncertainty::margin). A request may
//! wait first for an old leader's lease and then for commit wait, so deadlines grow by twice as
//! much, the [`allowance`](Uncertainty::allowance).
//!
//! The fixed timeouts have room for an ε of 50 ms. Only the *excess* over that lengthens them, and
//! only nodes with an excess announce it.
//!
//! Deadlines also grow while very large messages are in transit
//! ([`expect_transfer`](Uncertainty::expect_transfer)).
//!
//! Safety does not depend on this estimate. If it is too low, leaders have no usable lease and
//! requests time out; if it is too high, failover is slower.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures::future::{Either, select};
use meridian_storage::NodeId;
use meridian_truetime::{Elapsed, Env, MAX_EPSILON, Moment, Timestamp, TrueTime};
use serde::{Deserialize, Serialize};

use crate::backlog::{Backlog, LARGE_MESSAGE};

/// The fixed timeouts have room for this ε. The excess is rounded up to a multiple of it, so that
/// a slowly growing ε rarely changes the lease length.
const STEP: Duration = Duration::from_millis(50);

/// An excess counts for at least this long after it was last seen.
const HOLD: Duration = Duration::from_secs(10);

/// What a node with an excess or a backlog tells the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    excess: Duration,
    /// When the promises that the node may have made before its restart have run out.
    promises_end: Timestamp,
    /// For how long its large messages may still be in transit.
    backlog: Duration,
}

/// One node's estimate of the largest clock uncertainty in its cluster.
#[derive(Debug)]
pub struct Uncertainty {
    env: Env,
    clock: Arc<dyn TrueTime>,
    /// Each excess that was seen, and until when it counts.
    seen: Mutex<BTreeMap<Duration, Moment>>,
    /// The excess behind this node's promises from before its restart, and when they have run out.
    inherited: OnceLock<(Duration, Timestamp)>,
    /// When the earlier promises of other nodes have run out, as they have announced it.
    promises_end: Mutex<BTreeMap<NodeId, Timestamp>>,
    backlog: Mutex<Backlog>,
}

impl Uncertainty {
    /// The largest [`allowance`](Self::allowance) that any node can have.
    pub const MAX_ALLOWANCE: Duration = MAX_EPSILON.saturating_mul(8);

    pub(crate) fn new(env: Env, clock: Arc<dyn TrueTime>) -> Self {
        Self {
            env,
            clock,
            seen: Mutex::default(),
            inherited: OnceLock::new(),
            promises_end: Mutex::default(),
            backlog: Mutex::new(Backlog::EMPTY),
        }
    }

    /// By how much this node's own ε exceeds what the fixed timeouts have room for. After a
    /// restart its earlier ε counts too, for as long as new leaders must wait for its old promises.
    fn own_excess(&self) -> Duration {
        let now = self.clock.now();
        let inherited = self.inherited.get().filter(|(_, until)| now.earliest <= *until);
        let inherited = inherited.map_or(Duration::ZERO, |(excess, _)| *excess);
        rounded(now.epsilon().saturating_sub(STEP).max(inherited))
    }

    /// What this node has to tell the others; nothing while its clock is good and its messages
    /// are small.
    #[must_use]
    pub fn announcement(&self) -> Option<Announcement> {
        let promises_end = self.inherited.get().map_or(Timestamp::MIN, |(_, until)| *until);
        let excess = self.own_excess();
        let backlog = lock(&self.backlog).own(self.env.moment());
        (!(excess + backlog).is_zero()).then_some(Announcement { excess, promises_end, backlog })
    }

    /// Takes in another node's announcement.
    pub fn hear(&self, from: NodeId, announcement: Announcement) {
        self.observe(announcement.excess);
        lock(&self.promises_end).insert(from, announcement.promises_end);
        lock(&self.backlog).hear(self.env.moment(), announcement.backlog);
    }

    /// Notes that this node sends a message of so many bytes. A very large one extends the deadlines
    /// of all nodes by the time that it needs on a slow link.
    pub fn expect_transfer(&self, bytes: usize) {
        if bytes > LARGE_MESSAGE {
            lock(&self.backlog).add(self.env.moment(), bytes);
        }
    }

    /// Whether a node that became leader now would first have to wait out its earlier promises.
    pub(crate) fn is_bound_by_old_promises(&self, node: NodeId) -> bool {
        lock(&self.promises_end).get(&node).is_some_and(|end| !self.clock.after(*end))
    }

    /// Notes a node's excess. It counts until the leases and timestamps that were derived from it
    /// have passed, even if that node lowers its ε or stops.
    pub fn observe(&self, excess: Duration) {
        let excess = rounded(excess);
        if !excess.is_zero() {
            lock(&self.seen).insert(excess, self.env.moment().plus(HOLD + excess * 16));
        }
    }

    /// The largest excess that currently counts.
    #[must_use]
    pub fn excess(&self) -> Duration {
        self.observe(self.own_excess());
        let mut seen = lock(&self.seen);
        seen.retain(|_, until| *until > self.env.moment());
        seen.last_key_value().map_or(Duration::ZERO, |(excess, _)| *excess)
    }

    /// An upper bound on the ε that any node has announced, or need not announce.
    #[must_use]
    pub fn epsilon_bound(&self) -> Duration {
        STEP + self.excess()
    }

    /// What is added to a lease, and to how far in the future a timestamp may lie.
    #[must_use]
    pub fn margin(&self) -> Duration {
        self.excess() * 4
    }

    /// Notes that promises from before the restart had this margin, and may last until then.
    pub(crate) fn inherit(&self, margin: Duration, until: Timestamp) {
        self.inherited.get_or_init(|| (margin / 4, until));
    }

    /// What is added to the deadline of a request that may wait for a lease, for commit wait and
    /// for large messages.
    #[must_use]
    pub fn allowance(&self) -> Duration {
        self.allowance_since(self.env.moment())
    }

    /// The part of the allowance that is for large messages.
    #[must_use]
    pub fn transfers(&self) -> Duration {
        lock(&self.backlog).end().since(self.env.moment())
    }

    /// The allowance of a request that was sent at `began`.
    #[must_use]
    pub fn allowance_since(&self, began: Moment) -> Duration {
        let transfers = lock(&self.backlog).end().since(began);
        (self.margin() * 2 + transfers).min(Self::MAX_ALLOWANCE)
    }

    /// Runs `future` for at most `base` plus the allowance. The deadline moves if the allowance
    /// grows meanwhile.
    ///
    /// # Errors
    /// [`Elapsed`] when the deadline passes first.
    pub async fn timeout<F: Future + Send>(
        &self,
        base: Duration,
        future: F,
    ) -> Result<F::Output, Elapsed> {
        match select(pin!(future), pin!(self.deadline(base))).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(_) => Err(Elapsed),
        }
    }

    /// It reads no clock before it is polled, which a future that is ready at once prevents.
    async fn deadline(&self, base: Duration) {
        let (began, mut passed) = (self.env.moment(), None);
        loop {
            let limit = base + self.allowance_since(began);
            if Some(limit) <= passed {
                return;
            }
            self.env.sleep_until(began.plus(limit)).await;
            passed = Some(limit);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Rounds up to a multiple of [`STEP`], and no higher than the largest ε.
fn rounded(excess: Duration) -> Duration {
    let steps = excess.min(MAX_EPSILON).as_nanos().div_ceil(STEP.as_nanos());
    STEP * u32::try_from(steps).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use meridian_truetime::{ClockSettings, CostModel, EnvironmentExt, SimulatedClock, World};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn node(world: &World, epsilon: Duration) -> (Env, Arc<SimulatedClock>, Uncertainty) {
        let env: Env = world.node(1);
        let clock = SimulatedClock::new(world.clone(), ClockSettings::constant(epsilon));
        let clock = Arc::new(clock.expect("valid"));
        (Arc::clone(&env), Arc::clone(&clock), Uncertainty::new(env, clock))
    }

    #[test]
    fn a_large_epsilon_counts_until_its_leases_have_passed() {
        World::run_virtual(0, CostModel::default(), |world| async move {
            let (env, clock, uncertainty) = node(&world, STEP);
            assert_eq!(uncertainty.allowance(), Duration::ZERO);
            clock.set(ClockSettings::constant(2 * SECOND + STEP)).expect("valid");
            assert_eq!((uncertainty.margin(), uncertainty.allowance()), (8 * SECOND, 16 * SECOND));
            clock.set(ClockSettings::constant(Duration::ZERO)).expect("valid");
            env.sleep(41 * SECOND).await;
            uncertainty.observe(SECOND);
            assert_eq!(uncertainty.excess(), 2 * SECOND);
            env.sleep(2 * SECOND).await;
            assert_eq!(uncertainty.excess(), SECOND);
            uncertainty.observe(Duration::MAX);
            assert_eq!(uncertainty.allowance(), Uncertainty::MAX_ALLOWANCE);
        });
    }

    #[test]
    fn a_deadline_moves_when_epsilon_rises_during_the_request() {
        World::run_virtual(0, CostModel::default(), |world| async move {
            let (env, _, uncertainty) = node(&world, Duration::ZERO);
            let request = async {
                env.sleep(SECOND).await;
                uncertainty.observe(SECOND);
                std::future::pending::<()>().await;
            };
            assert_eq!(uncertainty.timeout(5 * SECOND, request).await, Err(Elapsed));
            assert_eq!(env.moment().since(Moment::START), 13 * SECOND);
        });
    }
}
