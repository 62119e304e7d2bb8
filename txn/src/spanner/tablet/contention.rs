//! Finds deadlocks through committing transactions as they arise.
//!
//! Wound-wait cannot wound a transaction that has pinned its locks in one tablet, although it may
//! still wait for a lock in another. Every deadlock has such a transaction that an older one waits
//! for. Leaders report both facts to its coordinator, which aborts it when they coincide: a
//! wait counts until that tablet's vote arrives. A transaction that never waits is left alone.
//!
//! Reports are not repeated. If one is lost, the periodic check in [`Tablet::look_after`] aborts the
//! transaction a little later.

use std::pin::pin;

use futures::future::poll_immediate;
use meridian_storage::TabletId;

use super::leader::Tablet;
use super::leadership::{Leadership, guard};
use super::state::Event;
use crate::api::{TxnError, TxnId};
use crate::spanner::commit::coordinator::Contention;

/// Awaits a request for locks, and calls `report` if it has to wait.
pub(super) async fn on_wait<T>(locks: impl Future<Output = T>, report: impl FnOnce()) -> T {
    let mut locks = pin!(locks);
    if let Some(granted) = poll_immediate(&mut locks).await {
        return granted;
    }
    report();
    locks.await
}

impl Tablet {
    /// Reports that a committing transaction waits for a lock here.
    pub(super) fn report_waiting(&self, txn: TxnId, coordinator: TabletId) {
        let contention = Contention::WaitsIn(self.inner.id);
        self.inner.machine.report(Event::Contended { coordinator, txn, contention });
    }

    /// Reports the undecided transactions that older ones have begun to wait for.
    pub(super) fn report_pressed(&self, leadership: &Leadership) {
        for txn in leadership.locks.newly_pressed() {
            let is_coordinator = guard(&leadership.coordinator).is_undecided(txn);
            let elsewhere = || guard(&leadership.participant).undecided_at(txn);
            if let Some(coordinator) = is_coordinator.then_some(self.inner.id).or_else(elsewhere) {
                let contention = Contention::BlocksOlder;
                self.inner.machine.report(Event::Contended { coordinator, txn, contention });
            }
        }
    }

    /// Takes a report about a transaction that is coordinated here.
    pub(crate) async fn contended(
        &self,
        txn: TxnId,
        contention: Contention,
    ) -> Result<(), TxnError> {
        let leadership = self.leadership().await?;
        let now = self.inner.env.moment();
        let effect = guard(&leadership.coordinator).contended(txn, contention, now);
        leadership.say(effect);
        Ok(())
    }
}
