//! Drives a leader's lock table, and wakes the requests that wait for locks.
//!
//! A transaction's first request starts a *lock epoch*, a token that stays valid until its locks
//! are released or lost. Later requests present the token, and so detect a loss. A committing
//! transaction is *pinned*: it cannot be wounded.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{Either, poll_immediate, select};
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::events::Event;
use meridian_truetime::{Env, EnvironmentExt, Moment, Timestamp};
use tokio::sync::oneshot;

use crate::api::{
    ConflictCause, Lock, LockEpoch, LockMode, LockPolicy, LockSavepoint, Mode, Mutation, Result,
    TxnError, TxnId, TxnMeta,
};
use crate::gateway::deadlock::registry::{Blockers, WaitRegistry};
use crate::gateway::deadlock::search::{Party, Resource, Verdict};
use crate::spanner::locks::{Claim, Effect, LockTable, RequestId, WaitPolicy};
use crate::sync::lock;
use crate::waits::{Cause, Span};

/// The most locks in one prepare record.
const MAX_LOGGED: usize = 1_000;
/// The most bytes of lock keys in one prepare record.
const MAX_LOGGED_BYTES: usize = 26 << 20;

/// The longest that one request waits for locks. The leader must respond before the gateway's
/// request times out.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// A commit that writes more unlocked keys than this in a tablet takes one lock on their whole span.
const ESCALATION: usize = 1_000;

/// The policy for a lock request that may wait for `wait`. With a zero `wait`, the request neither
/// waits for a lock's holder nor wounds it.
pub(crate) fn wait_policy(wait: Duration) -> WaitPolicy {
    if wait.is_zero() { WaitPolicy::None } else { WaitPolicy::Wait }
}

/// The ranges that a transaction locks to apply these mutations.
pub(crate) fn write_locks<'m>(mutations: impl IntoIterator<Item = &'m Mutation>) -> Vec<KeyRange> {
    let keys: BTreeSet<&[u8]> = mutations.into_iter().map(Mutation::key).collect();
    if let (Some(first), Some(last), true) = (keys.first(), keys.last(), keys.len() > ESCALATION) {
        return vec![KeyRange::new(*first, KeyRange::point(*last).end)];
    }
    keys.into_iter().map(KeyRange::point).collect()
}

/// Awaits a request for locks, and calls `report` if it has to wait.
pub(super) async fn on_wait<T>(locks: impl Future<Output = T>, report: impl FnOnce()) -> T {
    let mut locks = pin!(locks);
    if let Some(granted) = poll_immediate(&mut locks).await {
        return granted;
    }
    report();
    locks.await
}

/// The locks of one leader. They are lost when its term ends.
#[derive(Debug)]
pub(crate) struct Locks {
    env: Env,
    tablet: TabletId,
    waits: Arc<WaitRegistry>,
    state: Arc<Mutex<State>>,
}

/// A transaction that has requested locks.
#[derive(Clone, Copy, Debug)]
struct Holder {
    /// The time of its last request or heartbeat.
    at: Moment,
    epoch: LockEpoch,
    /// When its first lock was granted.
    since: Option<Moment>,
}

#[derive(Debug)]
struct State {
    table: LockTable,
    waiting: BTreeMap<RequestId, (TxnId, oneshot::Sender<()>)>,
    holders: BTreeMap<TxnId, Holder>,
    /// The transactions that were wounded, with the time of their last request or heartbeat.
    wounded: BTreeMap<TxnId, Moment>,
    /// The next unused lock epoch.
    next: LockEpoch,
    /// The committing transactions that block older ones. Only their coordinators can abort them.
    wound_requests: Vec<TxnId>,
    /// How many of `wound_requests` were already reported to their coordinators.
    reported: usize,
    /// Whether the leader's term has ended.
    closed: bool,
}

impl State {
    fn apply(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Granted(request) => {
                    if let Some((_, granted)) = self.waiting.remove(&request) {
                        let _ = granted.send(());
                    }
                }
                Effect::Wounded { victim, .. } => self.mark_wounded(victim),
                Effect::Pressed { pinned, .. } => self.wound_requests.push(pinned),
                Effect::Refused(..) => {}
            }
        }
    }

    fn mark_wounded(&mut self, victim: TxnId) {
        self.wounded.extend(self.holders.get(&victim).map(|holder| (victim, holder.at)));
        self.forget(victim);
    }

    fn loss(&self, txn: TxnId) -> TxnError {
        match self.wounded.contains_key(&txn) {
            true => ConflictCause::Wound.into_error(),
            false => TxnError::Conflict,
        }
    }

    fn holds(&self, txn: TxnId, epoch: LockEpoch) -> bool {
        self.holders.get(&txn).is_some_and(|holder| holder.epoch == epoch) && self.table.knows(txn)
    }

    /// Releases a transaction's locks. Returns the time at which its first lock was granted.
    fn end(&mut self, txn: TxnId) -> Option<Moment> {
        let since = self.holders.get(&txn).and_then(|holder| holder.since);
        self.forget(txn);
        self.wounded.remove(&txn);
        let effects = self.table.release(txn);
        self.apply(effects);
        since
    }

    /// Ends a transaction's lock epoch, and fails its waiting requests.
    fn forget(&mut self, txn: TxnId) {
        self.waiting.retain(|_, (owner, _)| *owner != txn);
        self.holders.remove(&txn);
    }
}

/// Cancels a lock request if its future is dropped.
struct Waiting<'l> {
    locks: &'l Locks,
    request: RequestId,
    since: Moment,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let env = &self.locks.env;
        env.report(&Event::LockWait(env.moment().since(self.since)));
        let mut state = lock(&self.locks.state);
        if state.waiting.remove(&self.request).is_some() {
            let effects = state.table.cancel(self.request);
            state.apply(effects);
        }
    }
}

impl Locks {
    /// Lock epochs are numbered from `first`, which is random so that no two leaders share an
    /// epoch.
    pub(crate) fn new(
        env: Env,
        first: u64,
        tablet: TabletId,
        policy: LockPolicy,
        waits: Arc<WaitRegistry>,
    ) -> Self {
        let state = State {
            table: LockTable::with_policy(policy),
            wounded: BTreeMap::new(),
            waiting: BTreeMap::new(),
            holders: BTreeMap::new(),
            next: LockEpoch(first),
            wound_requests: Vec::new(),
            reported: 0,
            closed: false,
        };
        Self { env, tablet, waits, state: Arc::new(Mutex::new(state)) }
    }

    /// Waits for a lock, and returns the transaction's lock epoch. Fails with a conflict if the
    /// epoch `held` has ended or the transaction is wounded or deadlocked, and with
    /// [`TxnError::Locked`] if it would have to wait and the policy forbids that.
    pub(crate) async fn acquire(
        &self,
        (meta, held): (TxnMeta, Option<LockEpoch>),
        claim: Claim,
        policy: WaitPolicy,
    ) -> Result<LockEpoch> {
        let (request, epoch, granted, blocked) = {
            let (now, mut state) = (self.env.moment(), lock(&self.state));
            let before = state.holders.get(&meta.id).copied();
            let known = before.map(|holder| holder.epoch);
            if state.closed || (held.is_some() && held != known) {
                return Err(state.loss(meta.id));
            }
            let epoch = known.unwrap_or(state.next);
            state.next = LockEpoch(state.next.0.wrapping_add(u64::from(known.is_none())));
            let since = before.and_then(|holder| holder.since);
            state.holders.insert(meta.id, Holder { at: now, epoch, since });
            let (request, effects) = state.table.claim(meta.id, meta.age, claim, policy);
            if let [Effect::Refused(..)] = effects[..] {
                return Err(TxnError::Locked);
            }
            let (grant, granted) = oneshot::channel();
            state.waiting.insert(request, (meta.id, grant));
            state.apply(effects);
            (request, epoch, granted, state.waiting.contains_key(&request).then_some(now))
        };
        if let Some(since) = blocked {
            Box::pin(self.wait(meta, Waiting { locks: self, request, since }, granted)).await?;
        }
        let now = self.env.moment();
        if let Some(holder) = lock(&self.state).holders.get_mut(&meta.id) {
            holder.since.get_or_insert(now);
        }
        Ok(epoch)
    }

    /// Waits for a grant, and carries out the verdicts of the deadlock detector meanwhile.
    async fn wait(
        &self,
        TxnMeta { id, age }: TxnMeta,
        waiting: Waiting<'_>,
        mut granted: oneshot::Receiver<()>,
    ) -> Result<()> {
        let _span = Span::of(Cause::Lock);
        let (state, request) = (Arc::clone(&self.state), waiting.request);
        let blockers = move || match lock(&state).table.blockers(age, request) {
            (holders, Some(first)) if holders.is_empty() => {
                Blockers { parties: vec![Party::Txn(first)], is_queued: true }
            }
            (holders, _) => Blockers::holders(holders.into_iter().map(Party::Txn)),
        };
        let resource = Resource::Lock(self.tablet);
        let mut registration =
            self.waits.register((Party::Txn(id), age), resource, waiting.since, blockers);
        loop {
            let verdict = match select(&mut granted, pin!(registration.verdict())).await {
                Either::Left((grant, _)) => return grant.map_err(|_| self.loss(id)),
                Either::Right((verdict, _)) => verdict,
            };
            let mut state = lock(&self.state);
            let effects = match verdict {
                Verdict::Abort(cycle) => return Err(ConflictCause::Deadlock(cycle).into_error()),
                Verdict::Overtake => state.table.overtake(age, request),
                Verdict::Wound(victim) if state.table.is_pinned(victim) => continue,
                Verdict::Wound(victim) => {
                    state.mark_wounded(victim);
                    state.table.release(victim)
                }
            };
            state.apply(effects);
        }
    }

    /// The error for a transaction that has lost its locks.
    pub(crate) fn loss(&self, txn: TxnId) -> TxnError {
        lock(&self.state).loss(txn)
    }

    /// See [`LockTable::keep_row_lock`].
    pub(super) fn keep_row_lock(&self, txn: TxnMeta, key: &KeyRange) -> bool {
        lock(&self.state).table.keep_row_lock(txn.id, txn.age, key)
    }

    /// The other transactions that hold a lock which conflicts with one of these.
    pub(super) fn holders(&self, txn: TxnId, wanted: &[Claim]) -> BTreeSet<TxnId> {
        let state = lock(&self.state);
        wanted.iter().flat_map(|claim| state.table.holders(txn, claim)).collect()
    }

    /// Whether a transaction has a lock of any mode on a whole range.
    pub(crate) fn has_any(&self, txn: TxnId, range: &KeyRange) -> bool {
        lock(&self.state).table.covers(txn, range, LockMode::NONE, |_| true)
    }

    /// See [`LockTable::release_key`].
    pub(crate) fn release_key(&self, txn: TxnId, key: &[u8]) {
        let mut state = lock(&self.state);
        let effects = state.table.release_key(txn, key);
        state.apply(effects);
    }

    /// See [`LockTable::unlock`].
    pub(crate) fn unlock(&self, txn: TxnId, savepoints: &Range<LockSavepoint>, keeps_reads: bool) {
        let mut state = lock(&self.state);
        let effects = state.table.unlock(txn, savepoints, keeps_reads);
        state.apply(effects);
    }

    /// Runs a lock request, and fails with [`TxnError::Locked`] after `min(wait, MAX_WAIT)`. The
    /// transaction keeps the locks granted so far, because the gateway may repeat the request.
    pub(crate) async fn with_timeout<T: Send>(
        &self,
        wait: Duration,
        request: impl Future<Output = Result<T>> + Send,
    ) -> Result<T> {
        self.env.timeout(wait.min(MAX_WAIT), request).await.unwrap_or(Err(TxnError::Locked))
    }

    /// All granted and requested locks.
    pub(crate) fn all(&self) -> Vec<Lock> {
        lock(&self.state).table.locks()
    }

    /// Whether no transaction holds or requests a lock.
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.state).holders.is_empty()
    }

    /// Whether a transaction still holds every lock that it took in the lock epoch `epoch`.
    pub(crate) fn holds(&self, txn: TxnId, epoch: LockEpoch) -> bool {
        lock(&self.state).holds(txn, epoch)
    }

    /// Protects a committing transaction from being wounded. Returns false if its lock epoch has
    /// ended.
    pub(crate) fn pin(&self, txn: TxnId, epoch: LockEpoch) -> bool {
        let mut state = lock(&self.state);
        state.holds(txn, epoch) && state.table.pin(txn)
    }

    /// Restores a prepared transaction's locks after a leader change.
    pub(crate) fn restore(&self, meta: TxnMeta, locks: Vec<(KeyRange, Mode)>) {
        lock(&self.state).table.restore(meta.id, meta.age, locks);
    }

    /// A transaction's locks, or `None` if they are too many for a prepare record.
    pub(crate) fn held_by(&self, txn: TxnId) -> Option<Vec<(KeyRange, Mode)>> {
        let locks = lock(&self.state).table.held_by(txn, MAX_LOGGED)?;
        let size = |range: &KeyRange| range.start.len() + range.end.as_ref().map_or(0, Vec::len);
        let bytes: usize = locks.iter().map(|(range, _)| size(range)).sum();
        (bytes <= MAX_LOGGED_BYTES).then_some(locks)
    }

    /// The start times of the transactions that hold a range lock that a split at `key` would cut.
    pub(crate) fn start_times_across(&self, key: &[u8]) -> Vec<Timestamp> {
        lock(&self.state).table.across(key).map(|age| age.began).collect()
    }

    /// The start times of the transactions that would lose their locks in a split at `key`.
    pub(crate) fn start_times_from(&self, key: &[u8]) -> Vec<Timestamp> {
        let table = &lock(&self.state).table;
        let victims = table.outside(&KeyRange::new([], Some(key.to_vec())));
        victims.into_iter().filter_map(|txn| Some(table.age_of(txn)?.began)).collect()
    }

    /// The number of requests that wait for a lock.
    pub(crate) fn waiting(&self) -> usize {
        lock(&self.state).table.waiting_requests()
    }

    /// Whether a transaction has any locks here.
    pub(crate) fn knows(&self, txn: TxnId) -> bool {
        lock(&self.state).table.knows(txn)
    }

    /// Releases all locks of a transaction.
    pub(crate) fn release(&self, txn: TxnId) {
        let since = lock(&self.state).end(txn);
        if let Some(since) = since {
            self.env.held(self.env.moment().since(since));
        }
    }

    /// Releases a transaction's locks unless it is committing, and returns whether they were
    /// released.
    pub(crate) fn cancel(&self, txn: TxnId) -> bool {
        let mut state = lock(&self.state);
        let known = state.holders.contains_key(&txn) && !state.table.is_pinned(txn);
        if known {
            state.end(txn);
        }
        known
    }

    /// Aborts each transaction that holds or requests a lock outside `range`, by releasing all its
    /// locks. Pinned transactions are exempt.
    pub(crate) fn abort_outside(&self, range: &KeyRange) {
        let mut state = lock(&self.state);
        for victim in state.table.outside(range) {
            state.end(victim);
        }
    }

    /// Records a heartbeat for each of these transactions.
    pub(crate) fn on_heartbeat(&self, now: Moment, txns: &[TxnId]) {
        let mut state = lock(&self.state);
        for txn in txns {
            if let Some(holder) = state.holders.get_mut(txn) {
                holder.at = now;
            }
            state.wounded.entry(*txn).and_modify(|at| *at = now);
        }
    }

    /// Whether a transaction has sent a request or a heartbeat within `timeout`.
    pub(crate) fn is_alive(&self, txn: TxnId, now: Moment, timeout: Duration) -> bool {
        lock(&self.state).holders.get(&txn).is_some_and(|it| now.since(it.at) <= timeout)
    }

    /// Releases the locks of transactions that have sent no heartbeat for `timeout`, unless they
    /// are committing.
    pub(crate) fn release_silent(&self, now: Moment, timeout: Duration) {
        let (mut state, is_alive) = (lock(&self.state), |it: &Holder| now.since(it.at) <= timeout);
        let unpinned = state.table.owners().filter_map(|(txn, pinned)| (!pinned).then_some(txn));
        let silent: Vec<_> =
            unpinned.filter(|it| !state.holders.get(it).is_some_and(is_alive)).collect();
        for txn in silent {
            state.end(txn);
        }
        state.wounded.retain(|_, at| now.since(*at) <= timeout);
        let State { holders, table, .. } = &mut *state;
        holders.retain(|txn, holder| is_alive(holder) || table.knows(*txn));
    }

    /// The committing transactions that have begun to block older ones since the last call.
    pub(crate) fn take_wound_requests(&self) -> Vec<TxnId> {
        let mut state = lock(&self.state);
        state.reported = 0;
        std::mem::take(&mut state.wound_requests)
    }

    /// Returns the committing transactions that block older ones and were not reported to their
    /// coordinators yet, and marks them as reported. They stay in `wound_requests`, so that
    /// periodic recovery can still ask for their abort if a report is lost.
    pub(crate) fn new_wound_requests(&self) -> Vec<TxnId> {
        let State { wound_requests, reported, .. } = &mut *lock(&self.state);
        wound_requests[std::mem::replace(reported, wound_requests.len())..].to_vec()
    }

    /// Fails all waiting and future requests, at the end of the term.
    pub(crate) fn close(&self) {
        let mut state = lock(&self.state);
        state.closed = true;
        state.waiting.clear();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use meridian_storage::NodeId;
    use meridian_truetime::{CostModel, World};

    use super::*;
    use crate::api::Age;

    fn meta(number: u64) -> TxnMeta {
        let id = TxnId { gateway: NodeId::new(1), number };
        TxnMeta { id, age: Age { began: Timestamp::from_nanos(number), first: id } }
    }

    fn acquire(
        locks: &Locks,
        txn: u64,
        held: Option<LockEpoch>,
        key: u8,
    ) -> Option<Result<LockEpoch>> {
        let range = KeyRange::point(vec![key]);
        let asking = (meta(txn), held);
        locks.acquire(asking, Claim::new(range, Mode::Exclusive), WaitPolicy::Wait).now_or_never()
    }

    #[test]
    fn a_lock_epoch_lasts_until_its_locks_are_lost() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            check_epochs(world.node(1));
        });
    }

    fn check_epochs(env: Env) {
        let locks =
            Locks::new(env, u64::MAX, TabletId::new(1), LockPolicy::WoundWait, Arc::default());
        let first = acquire(&locks, 2, None, 1).expect("at once").expect("granted");
        assert_eq!(acquire(&locks, 2, None, 2), Some(Ok(first)), "as if asked at the same time");
        assert_eq!(acquire(&locks, 2, Some(first), 3), Some(Ok(first)));

        // The older transaction 1 wounds transaction 2. A duplicate of an early request of
        // transaction 2 then arrives, and starts a new lock epoch.
        let wounds = acquire(&locks, 1, None, 1).expect("at once").expect("granted");
        assert_ne!(wounds, first);
        assert!(!locks.holds(meta(2).id, first));
        let late = acquire(&locks, 2, None, 2).expect("at once").expect("granted");
        assert_ne!(late, first);

        // What was read under the lost locks may have changed, so their epoch is refused.
        assert_eq!(
            acquire(&locks, 2, Some(first), 2),
            Some(Err(ConflictCause::Wound.into_error()))
        );
        assert!(!locks.pin(meta(2).id, first));
        assert!(locks.pin(meta(2).id, late));
    }
}
