//! Drains a tablet before a leadership transfer or an automatic split: admits no new transactions, and
//! lets the running ones finish. A transfer would abort them, because the locks of unprepared
//! transactions and the votes that a coordinator has collected exist only in the leader's memory. A split
//! would abort those that have locks in the new tablet.
//!
//! During a drain, transactions that began earlier continue. Later ones wait, and are then redirected to
//! the new leader. Younger transactions thus wait for older ones, as under wound-wait, so several
//! tablets can be drained at once without a deadlock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_truetime::{EnvironmentExt, Moment, Timestamp};

use crate::spanner::tablet::context::TabletContext;
use crate::sync::lock;

/// The longest that a drain waits for running transactions to finish.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The polling interval of a drain, and of the requests that wait for the drain to end.
pub(crate) const DRAIN_POLL: Duration = Duration::from_millis(2);

/// Decides which transactions may begin to use a tablet.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// During a drain, a transaction that is new to the tablet is admitted only if it began before
    /// this time.
    cutoff: Mutex<Timestamp>,
    /// Each `Draining` guard holds a clone, so `strong_count - 1` drains are in progress.
    drains: Arc<()>,
    /// Each `Admitted` guard holds a clone, so `strong_count - 1` requests are in progress.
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

    /// Starts a drain, and waits up to `DRAIN_TIMEOUT` until `is_idle` holds, which is given the number
    /// of admitted requests in progress. From then until the returned guard is dropped, the tablet admits only
    /// transactions that already have locks or votes in it.
    pub(super) async fn drain(
        &self,
        context: &TabletContext,
        is_idle: impl Fn(Moment, usize) -> bool,
    ) -> Draining {
        let TabletContext { env, clock, .. } = context;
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
                if now > deadline || is_idle(now, Arc::strong_count(&self.admitted) - 1) {
                    *cutoff = Timestamp::MIN;
                    break;
                }
            }
            env.sleep(DRAIN_POLL).await;
        }
        draining
    }
}
