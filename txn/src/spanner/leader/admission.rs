//! Drains a tablet before a leadership transfer: admits no new transactions, and lets the running
//! ones finish. A transfer would abort them, because the locks of unprepared transactions and the
//! votes that a coordinator has collected exist only in the leader's memory.
//!
//! During a drain, transactions that began earlier continue. Later ones wait, and are then redirected to
//! the new leader. Younger transactions thus wait for older ones, as under wound-wait, so several
//! tablets can be drained at once without a deadlock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_truetime::{EnvironmentExt, Moment, Timestamp};

use crate::spanner::tablet::context::TabletContext;
use crate::sync::lock;

/// How long running transactions have to finish.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a drain, and each request that it delays, checks whether it can continue.
pub(crate) const DRAIN_POLL: Duration = Duration::from_millis(2);

/// Decides which transactions may begin to use a tablet.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// During a drain, only transactions that began before this time are admitted.
    cutoff: Mutex<Timestamp>,
    /// The reference count of this tells how many drains are in progress.
    drains: Arc<()>,
    /// The reference count of this tells how many admitted requests are in progress.
    admitted: Arc<()>,
}

/// Keeps a drain from finishing while an admitted request has not taken its locks yet.
#[derive(Debug)]
pub(crate) struct Admitted(#[expect(dead_code, reason = "it is counted")] Arc<()>);

/// While this guard exists, the tablet admits no new transactions.
#[derive(Debug)]
pub(crate) struct Draining(#[expect(dead_code, reason = "it is counted")] Arc<()>);

impl Admission {
    /// Admits a request. During a drain, its transaction must have begun before the cutoff, or
    /// already have locks or votes in the tablet (`is_known`).
    pub(super) fn admit(&self, began: Timestamp, is_known: impl Fn() -> bool) -> Option<Admitted> {
        let cutoff = lock(&self.cutoff);
        let admits = Arc::strong_count(&self.drains) == 1 || began < *cutoff || is_known();
        admits.then(|| Admitted(Arc::clone(&self.admitted)))
    }

    /// Waits until `is_idle` holds or the timeout has passed, and then admits only transactions
    /// that already have locks or votes in the tablet.
    pub(super) async fn drain(
        &self,
        context: &TabletContext,
        is_idle: impl Fn(Moment) -> bool,
    ) -> Draining {
        let TabletContext { env, clock, replica, .. } = context;
        let draining = {
            let mut cutoff = lock(&self.cutoff);
            if Arc::strong_count(&self.drains) == 1 {
                *cutoff = clock.now().latest;
            }
            Draining(Arc::clone(&self.drains))
        };
        let deadline = env.moment().plus(DRAIN_TIMEOUT);
        loop {
            {
                let (now, mut cutoff) = (env.moment(), lock(&self.cutoff));
                if now > deadline || Arc::strong_count(&self.admitted) == 1 && is_idle(now) {
                    *cutoff = Timestamp::MIN;
                    break;
                }
            }
            env.sleep(DRAIN_POLL).await;
        }
        // Two-phase commit votes may allow commit timestamps up to the end of the leader lease, and
        // the next leader must start above them. Wait for that time to come closer, or the next
        // leader's votes would have no timestamp in common with those of other tablets.
        let reserved = replica.highest_reserved().since(clock.now().latest);
        if !reserved.is_zero() {
            env.sleep(reserved.min(DRAIN_TIMEOUT)).await;
        }
        draining
    }
}
