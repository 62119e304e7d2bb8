//! The [reservations](super::reservations) known to one gateway, and its commits in flight. A
//! reservation names key ranges that a transaction is scanning, and the gateway delays other
//! commits that write to them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_storage::KeyRange;
use meridian_truetime::{Env, EnvironmentExt, Moment};
use tokio::sync::watch;

use super::requests::BROADCAST_TIMEOUT;
use crate::api::{Age, Changes, Result, TxnError, TxnId, TxnMeta, changes_within};
use crate::gateway::transaction::Transaction;
use crate::waits::{Cause, Span};

/// How long a reservation lasts without a renewal.
const LIFETIME: Duration = Duration::from_secs(3);

/// The reservations that a gateway enforces: a pure state machine.
#[derive(Debug, Default)]
struct Reservations {
    reserved: BTreeMap<TxnId, (Vec<KeyRange>, Moment)>,
    /// The [turns](super::turns) of starving transactions, the oldest first.
    turns: BTreeMap<(Age, TxnId), (Vec<KeyRange>, Moment)>,
    /// This gateway's unfinished commits that have passed the reservation check in `admit`. They
    /// may already be in a sequencer's log, where a new reservation cannot delay them.
    in_flight: BTreeSet<TxnId>,
}

impl Reservations {
    fn turns_before(
        &self,
        age: Age,
        now: Moment,
    ) -> impl Iterator<Item = &(Vec<KeyRange>, Moment)> {
        let older = self.turns.iter().take_while(move |((other, _), _)| *other < age);
        older.map(|(_, turn)| turn).filter(move |(_, until)| *until > now)
    }

    /// Records a commit as in flight, or returns the expiry of the reservation or turn that blocks
    /// it. A transaction with a reservation of its own never waits, and only an older transaction's
    /// turn blocks, so there are no deadlocks.
    fn admit(
        &mut self,
        TxnMeta { id: txn, age }: TxnMeta,
        writes: &Changes,
        now: Moment,
    ) -> Result<(), Moment> {
        self.reserved.retain(|_, (_, until)| *until > now);
        let is_written = |range| changes_within(writes, range).next().is_some();
        let blocker = self
            .reserved
            .values()
            .chain(self.turns_before(age, now))
            .find(|(ranges, _)| ranges.iter().any(is_written));
        match blocker {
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
        self.drain(env, earlier).await;
    }

    /// Begins a transaction's turn and waits for the commits in flight, or ends the turn if `ranges`
    /// is empty.
    pub(super) async fn observe_turn(
        &self,
        env: &Env,
        of: (Age, TxnId),
        ranges: Vec<KeyRange>,
        lasts: Duration,
    ) {
        let (mut earlier, now) = (BTreeSet::new(), env.moment());
        self.0.send_modify(|all| {
            all.turns.retain(|other, (_, until)| *until > now && *other != of);
            if !ranges.is_empty() {
                earlier.clone_from(&all.in_flight);
                all.turns.insert(of, (ranges, now.plus(lasts)));
            }
        });
        self.drain(env, earlier).await;
    }

    /// Waits until no older transaction has a turn on any of these ranges.
    pub(super) async fn await_older_turns(&self, env: &Env, age: Age, ranges: &[KeyRange]) {
        let overlaps = |other: &KeyRange| ranges.iter().any(|own| own.overlaps(other));
        let mut changes = self.0.subscribe();
        loop {
            let now = env.moment();
            let blocks =
                |(others, until): &(Vec<_>, Moment)| others.iter().any(overlaps).then_some(*until);
            let until = changes.borrow_and_update().turns_before(age, now).find_map(blocks);
            let Some(until) = until else { return };
            let _ = env.timeout(until.since(now), Box::pin(changes.changed())).await;
        }
    }

    /// Waits, up to a timeout, until these commits have finished.
    async fn drain(&self, env: &Env, earlier: BTreeSet<TxnId>) {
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
                admitted = all.admit(txn.meta, writes, now);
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
