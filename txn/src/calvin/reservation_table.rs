//! The [reservations](super::reservations) known to one gateway, and its commits in flight. A
//! reservation names key ranges that a transaction is scanning, and the gateway delays other
//! commits that write to them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_storage::KeyRange;
use meridian_truetime::{Env, EnvironmentExt, Moment};
use tokio::sync::watch;

use super::requests::BROADCAST_TIMEOUT;
use crate::api::{Changes, Result, TxnError, TxnId, changes_within};
use crate::gateway::transaction::Transaction;
use crate::waits::{Cause, Span};

/// How long a reservation lasts without a renewal.
const LIFETIME: Duration = Duration::from_secs(3);

/// The reservations that a gateway enforces: a pure state machine.
#[derive(Debug, Default)]
struct Reservations {
    reserved: BTreeMap<TxnId, (Vec<KeyRange>, Moment)>,
    /// This gateway's unfinished commits that have passed the reservation check in `admit`. They
    /// may already be in a sequencer's log, where a new reservation cannot delay them.
    in_flight: BTreeSet<TxnId>,
}

impl Reservations {
    /// Records a commit as in flight, or returns the expiry of the reservation that blocks it. A
    /// transaction with a reservation of its own never waits, so there are no deadlocks.
    fn admit(&mut self, txn: TxnId, writes: &Changes, now: Moment) -> Result<(), Moment> {
        self.reserved.retain(|_, (_, until)| *until > now);
        let is_written = |range| changes_within(writes, range).next().is_some();
        match self.reserved.values().find(|(ranges, _)| ranges.iter().any(is_written)) {
            Some((_, until)) if !self.reserved.contains_key(&txn) => Err(*until),
            _ => {
                self.in_flight.insert(txn);
                Ok(())
            }
        }
    }
}

/// A guard for a commit that has passed the reservation check. The commit counts as in flight until
/// the guard is dropped.
pub(super) struct Admitted<'t>(&'t ReservationTable, TxnId);

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.0.send_if_modified(|all| all.in_flight.remove(&self.1));
    }
}

#[derive(Debug, Default)]
pub(super) struct ReservationTable(watch::Sender<Reservations>);

impl ReservationTable {
    /// Sets or renews a transaction's reservation. If `ranges` is new and not empty, also waits, up
    /// to a timeout, until the commits that were already in flight have finished.
    pub(super) async fn observe(&self, env: &Env, txn: TxnId, ranges: Vec<KeyRange>) {
        let (mut earlier, now) = (BTreeSet::new(), env.moment());
        self.0.send_modify(|all| {
            all.reserved.retain(|_, (_, until)| *until > now);
            if !ranges.is_empty() && all.reserved.get(&txn).is_none_or(|(old, _)| *old != ranges) {
                earlier.clone_from(&all.in_flight);
            }
            all.reserved.insert(txn, (ranges, now.plus(LIFETIME)));
        });
        let mut all = self.0.subscribe();
        let drained =
            async { all.wait_for(|all| all.in_flight.is_disjoint(&earlier)).await.is_ok() };
        let _ = env.timeout(BROADCAST_TIMEOUT * 4 / 5, Box::pin(drained)).await;
    }

    /// Waits until no other transaction has reserved a key in `writes`, and records the commit as
    /// in flight. A transaction that has a reservation of its own does not wait.
    pub(super) async fn admit(&self, txn: &Transaction, writes: &Changes) -> Result<Admitted<'_>> {
        let env = txn.node.env();
        let (mut changes, deadline) = (self.0.subscribe(), txn.state().wait.until(env));
        loop {
            let (now, mut admitted) = (env.moment(), Ok(()));
            self.0.send_if_modified(|all| {
                admitted = all.admit(txn.id(), writes, now);
                false
            });
            let Err(expires) = admitted else { return Ok(Admitted(self, txn.id())) };
            if deadline.is_some_and(|deadline| deadline <= now) {
                return Err(TxnError::Locked);
            }
            let until = deadline.map_or(expires, |deadline| deadline.min(expires));
            let _span = Span::of(Cause::Lock);
            let _ = env.timeout(until.since(now), Box::pin(changes.changed())).await;
            txn.waited(env.moment().since(now));
        }
    }
}
