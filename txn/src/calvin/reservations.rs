//! Reservations, which let a schema change read a whole table beside writers.
//!
//! Validation aborts a transaction if any row that it has read has changed, so a scan of a busy table
//! would never commit. Such a transaction asks all gateways to delay the commits that write to the
//! table, waits for those in flight, and then reads from a newer snapshot.
//!
//! Reservations only ensure progress. They are not sequenced or stored, and the transaction is
//! validated as any other, so a reservation that is lost or ignored costs a retry.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp};
use tokio::sync::watch;

use super::node::Calvin;
use super::requests::{BROADCAST, Request};
use crate::api::{Changes, TxnError, TxnId, changes_within};
use crate::gateway::Node;
use crate::gateway::transaction::Transaction;
use crate::waits::{Cause, Span};

/// How long a reservation lasts without a renewal.
const TERM: Duration = Duration::from_secs(3);
const RENEWAL: Duration = Duration::from_millis(500);

/// A first attempt reserves only a range that was written within this time.
const BUSY: Duration = Duration::from_secs(5);

/// The reservations that a gateway observes: a pure state machine.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    reserved: BTreeMap<TxnId, (Vec<KeyRange>, Moment)>,
    /// This gateway's commits that may be in a sequencer's log.
    in_flight: BTreeSet<TxnId>,
}

impl Reservations {
    /// Starts a commit, or returns when the reservation in its way expires. A transaction with a
    /// reservation of its own never waits, so there are no deadlocks.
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

/// A commit in flight, until this is dropped.
pub(super) struct Admitted<'c>(&'c Calvin, TxnId);

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.reservations.send_if_modified(|all| all.in_flight.remove(&self.1));
    }
}

impl Calvin {
    /// Replaces a transaction's reservation. Returns a timestamp at or above the commits that this
    /// gateway had in flight.
    pub(super) async fn observe_reservation(&self, txn: TxnId, ranges: Vec<KeyRange>) -> Timestamp {
        let (mut earlier, now) = (BTreeSet::new(), self.env.moment());
        self.reservations.send_modify(|all| {
            all.reserved.retain(|_, (_, until)| *until > now);
            if !ranges.is_empty() && all.reserved.get(&txn).is_none_or(|(old, _)| *old != ranges) {
                earlier.clone_from(&all.in_flight);
            }
            all.reserved.insert(txn, (ranges, now.plus(TERM)));
        });
        let mut all = self.reservations.subscribe();
        let drained =
            async { all.wait_for(|all| all.in_flight.is_disjoint(&earlier)).await.is_ok() };
        let _ = self.env.timeout(BROADCAST * 4 / 5, Box::pin(drained)).await;
        self.visible()
    }
}

impl Node {
    /// Sends a reservation to all gateways, and returns the highest of their timestamps.
    async fn send_reservation(&self, txn: TxnId, ranges: Vec<KeyRange>) -> Timestamp {
        let Some(calvin) = self.calvin() else { return Timestamp::MIN };
        let own = calvin.observe_reservation(txn, ranges.clone());
        let (own, others) = join(own, self.broadcast(Request::Reserve { txn, ranges })).await;
        others.into_iter().flatten().fold(own, Timestamp::max)
    }

    /// Renews a reservation until its transaction drops the sender, and then releases it.
    async fn keep_reservation(&self, txn: TxnId, mut ranges: watch::Receiver<Vec<KeyRange>>) {
        while !matches!(self.env().timeout(RENEWAL, Box::pin(ranges.changed())).await, Ok(Err(_))) {
            let ranges = ranges.borrow().clone();
            self.send_reservation(txn, ranges).await;
        }
        self.send_reservation(txn, Vec::new()).await;
    }
}

impl Transaction {
    /// See [`Transaction::reserve`].
    pub(super) async fn reserve_range(&self, range: &KeyRange) -> Result<(), TxnError> {
        let (node, txn) = (&self.node, self.id());
        let calvin = node.calvin_or_else()?;
        let mut announced = self.announced.lock().await;
        if announced.iter().any(|known| known.contains_range(range)) {
            return Ok(());
        }
        announced.push(range.clone());
        let recently =
            node.clock().now().earliest.minus(BUSY).min(self.snapshot().unwrap_or_default());
        if self.age().first == txn
            && node.is_unchanged_between(slice::from_ref(range), recently, calvin.visible()).await?
        {
            return Ok(());
        }
        let ranges = announced.clone();
        let keep = || {
            let ((sender, receiver), own) = (watch::channel(Vec::new()), Arc::clone(node));
            node.env().spawn(async move { own.keep_reservation(txn, receiver).await });
            sender
        };
        self.state().read.reserved.get_or_insert_with(keep).send_if_modified(|renewed| {
            renewed.clone_from(&ranges);
            false
        });
        let now = calvin.reached(node.send_reservation(txn, ranges).await).await?;
        let reads = self.basis().reads;
        if !node.is_unchanged_between(&reads.ranges, reads.at, now).await? {
            return Err(TxnError::Conflict);
        }
        self.advance_snapshot(now, reads.ranges.len());
        Ok(())
    }

    /// Waits until no other transaction has reserved what this one writes.
    pub(super) async fn admit(&self, writes: &Changes) -> Result<Admitted<'_>, TxnError> {
        let (calvin, env, txn) = (self.node.calvin_or_else()?, self.node.env(), self.id());
        let (mut changes, deadline) =
            (calvin.reservations.subscribe(), self.state().wait.until(env));
        loop {
            let (now, mut admitted) = (env.moment(), Ok(()));
            calvin.reservations.send_if_modified(|all| {
                admitted = all.admit(txn, writes, now);
                false
            });
            let Err(expires) = admitted else { return Ok(Admitted(calvin, txn)) };
            if deadline.is_some_and(|deadline| deadline <= now) {
                return Err(TxnError::Locked);
            }
            let until = deadline.map_or(expires, |deadline| deadline.min(expires));
            let _span = Span::of(Cause::Lock);
            let _ = env.timeout(until.since(now), Box::pin(changes.changed())).await;
            self.waited(env.moment().since(now));
        }
    }
}
