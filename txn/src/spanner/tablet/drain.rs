//! Lets the transactions in a tablet end before its leadership is handed over. Locks and votes exist
//! only at the leader, so a transaction that still had any would have to abort.
//!
//! While a tablet drains, transactions that began earlier go on, and later ones wait and are then
//! sent to the new leader. So younger transactions wait for older ones, as under wound-wait, and
//! several tablets can drain at once without a deadlock.

use std::sync::Arc;
use std::time::Duration;

use meridian_truetime::{EnvironmentExt, Moment, Timestamp};

use super::leader::Tablet;
use super::leadership::{Leadership, guard};
use crate::api::{TxnError, TxnId};

/// How long running transactions have to end.
const PATIENCE: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Which transactions may begin to use a tablet.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// Only those that began before this time, while the tablet drains.
    before: Timestamp,
    /// Each [`Drained`] holds a clone.
    drains: Arc<()>,
    /// Each [`Admitted`] holds a clone.
    admitted: Arc<()>,
}

/// Keeps a drain from ending while a request is on its way to its locks.
#[derive(Debug)]
pub(crate) struct Admitted(#[expect(dead_code, reason = "it is counted")] Arc<()>);

/// Keeps new transactions out of a tablet until it is dropped.
#[derive(Debug)]
pub(crate) struct Drained(#[expect(dead_code, reason = "it is counted")] Arc<()>);

impl Leadership {
    fn admit(&self, txn: TxnId, began: Timestamp) -> Option<Admitted> {
        let admission = guard(&self.admission);
        let is_open = Arc::strong_count(&admission.drains) == 1
            || began < admission.before
            || self.locks.knows(txn)
            || guard(&self.coordinator).knows(txn);
        is_open.then(|| Admitted(Arc::clone(&admission.admitted)))
    }

    /// Admits no more transactions, if none is running here or the deadline has passed.
    fn close_admission(&self, now: Moment, deadline: Moment) -> bool {
        let forced = now > deadline;
        let mut admission = guard(&self.admission);
        let is_idle = Arc::strong_count(&admission.admitted) == 1
            && self.locks.is_empty()
            && !guard(&self.coordinator).is_collecting(now, PATIENCE / 2);
        if is_idle || forced {
            admission.before = Timestamp::MIN;
        }
        is_idle || forced
    }
}

impl Tablet {
    /// The leadership for a request of a transaction that began at that time. Waits while the tablet
    /// drains, unless the transaction may go on.
    pub(super) async fn admitting_leadership(
        &self,
        txn: TxnId,
        began: Timestamp,
    ) -> Result<(Arc<Leadership>, Admitted), TxnError> {
        loop {
            let leadership = self.lasting_leadership().await?;
            if let Some(admitted) = leadership.admit(txn, began) {
                return Ok((leadership, admitted));
            }
            self.inner.env.sleep(POLL_INTERVAL).await;
        }
    }

    /// The same, for a caller that gets the leadership later.
    pub(crate) async fn admit(&self, txn: TxnId, began: Timestamp) -> Result<Admitted, TxnError> {
        self.admitting_leadership(txn, began).await.map(|(_, admitted)| admitted)
    }

    /// Waits while the tablet drains, unless the transaction is known here. A vote that came before
    /// its transaction would otherwise be lost with this leadership.
    pub(crate) async fn admit_vote(&self, txn: TxnId) -> Result<Admitted, TxnError> {
        loop {
            let leadership = self.leadership().await?;
            if let Some(admitted) = leadership.admit(txn, Timestamp::MAX) {
                return Ok(admitted);
            }
            self.inner.env.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until no transaction is running here, or for a limited time. `None` if this replica does
    /// not lead.
    pub(crate) async fn drain(&self) -> Option<Drained> {
        let (inner, leadership) = (&self.inner, self.leadership().await.ok()?);
        let drained = {
            let mut admission = guard(&leadership.admission);
            if Arc::strong_count(&admission.drains) == 1 {
                admission.before = inner.clock.now().latest;
            }
            Drained(Arc::clone(&admission.drains))
        };
        let deadline = inner.env.moment().plus(PATIENCE);
        while !leadership.close_admission(inner.env.moment(), deadline) {
            inner.env.sleep(POLL_INTERVAL).await;
        }
        // A vote reserves timestamps up to the end of the lease. A successor that had to begin
        // above those could not agree on a timestamp with other tablets, whose leases end earlier.
        let reserved = inner.replica.taken().since(inner.clock.now().latest);
        if !reserved.is_zero() {
            inner.env.sleep(reserved.min(PATIENCE)).await;
        }
        Some(drained)
    }
}
