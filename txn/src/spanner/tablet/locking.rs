//! Drives a leader's lock table, and wakes the requests that wait for locks.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use meridian_storage::KeyRange;
use meridian_truetime::events::Event;
use meridian_truetime::{Env, Moment, Timestamp};
use tokio::sync::oneshot;

use crate::api::{Hold, Lock, Mode, Stamp, TxnError, TxnId};
use crate::spanner::locks::{Effect, LockTable, Patience, RequestId};
use crate::waits::{Cause, Span};

/// A vote is logged with so many locks at most.
const MOST_LOGGED: usize = 1_000;
/// The most bytes that the keys of those locks may have.
const MOST_LOGGED_BYTES: usize = 26 << 20;

/// The locks of one leadership. They end with it.
#[derive(Debug)]
pub(crate) struct Locks {
    env: Env,
    state: Mutex<State>,
}

/// What is known of a transaction that has asked for locks.
#[derive(Clone, Copy, Debug)]
struct Heard {
    /// When it was last heard of.
    at: Moment,
    hold: Hold,
    /// Since when it has locks.
    since: Option<Moment>,
}

#[derive(Debug)]
struct State {
    table: LockTable,
    waiting: BTreeMap<RequestId, (TxnId, oneshot::Sender<()>)>,
    heard: BTreeMap<TxnId, Heard>,
    /// The next one.
    next: Hold,
    /// Pinned transactions that older ones wait for.
    pressed: Vec<TxnId>,
    /// How many of them were reported.
    reported: usize,
    /// The leadership is over.
    closed: bool,
}

impl State {
    fn follow(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Granted(request) => {
                    if let Some((_, granted)) = self.waiting.remove(&request) {
                        let _ = granted.send(());
                    }
                }
                Effect::Wounded { victim, .. } => self.gone(victim),
                Effect::Pressed { pinned, .. } => self.pressed.push(pinned),
                Effect::Refused(..) => {}
            }
        }
    }

    fn holds(&self, txn: TxnId, hold: Hold) -> bool {
        self.heard.get(&txn).is_some_and(|heard| heard.hold == hold) && self.table.knows(txn)
    }

    /// A transaction ends here; since when it has held something, if it was heard of.
    fn end(&mut self, txn: TxnId) -> Option<Moment> {
        let since = self.heard.get(&txn).and_then(|heard| heard.since);
        self.gone(txn);
        let effects = self.table.release(txn);
        self.follow(effects);
        since
    }

    /// A transaction has lost its locks here: its requests will not be granted.
    fn gone(&mut self, txn: TxnId) {
        self.waiting.retain(|_, (owner, _)| *owner != txn);
        self.heard.remove(&txn);
    }
}

/// Takes a request back when nobody waits for it any more.
struct Waiting<'l> {
    locks: &'l Locks,
    request: RequestId,
    /// When it was made, if it was not granted at once.
    blocked: Option<Moment>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(since) = self.blocked {
            let env = &self.locks.env;
            env.report(&Event::LockWait(env.moment().since(since)));
        }
        let mut state = self.locks.lock();
        if state.waiting.remove(&self.request).is_some() {
            let effects = state.table.cancel(self.request);
            state.follow(effects);
        }
    }
}

impl Locks {
    /// No locks. What is held will be numbered from `first` on; drawn at random, so that no two
    /// leaders use the same numbers.
    pub(crate) fn new(env: Env, first: u64) -> Self {
        let state = State {
            table: LockTable::new(),
            waiting: BTreeMap::new(),
            heard: BTreeMap::new(),
            next: Hold(first),
            pressed: Vec::new(),
            reported: 0,
            closed: false,
        };
        Self { env, state: Mutex::new(state) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a lock, beside those that the transaction has already. [`TxnError::Conflict`] if it
    /// has them no more, or is wounded meanwhile; [`TxnError::Locked`] if it has no patience and
    /// another has the lock.
    pub(crate) async fn acquire(
        &self,
        (stamp, held): (Stamp, Option<Hold>),
        range: KeyRange,
        mode: Mode,
        patience: Patience,
    ) -> Result<Hold, TxnError> {
        let (request, hold, granted, blocked) = {
            let (now, mut state) = (self.env.moment(), self.lock());
            let before = state.heard.get(&stamp.id).copied();
            let known = before.map(|heard| heard.hold);
            if state.closed || (held.is_some() && held != known) {
                return Err(TxnError::Conflict);
            }
            let hold = known.unwrap_or(state.next);
            state.next = Hold(state.next.0.wrapping_add(u64::from(known.is_none())));
            let since = before.and_then(|heard| heard.since);
            state.heard.insert(stamp.id, Heard { at: now, hold, since });
            let (request, effects) =
                state.table.request(stamp.id, stamp.age, range, mode, patience);
            if let [Effect::Refused(..)] = effects[..] {
                return Err(TxnError::Locked);
            }
            let (grant, granted) = oneshot::channel();
            state.waiting.insert(request, (stamp.id, grant));
            state.follow(effects);
            (request, hold, granted, state.waiting.contains_key(&request).then_some(now))
        };
        let _waiting = Waiting { locks: self, request, blocked };
        let _span = blocked.map(|_| Span::of(Cause::Lock));
        granted.await.map_err(|_| TxnError::Conflict)?;
        let now = self.env.moment();
        if let Some(heard) = self.lock().heard.get_mut(&stamp.id) {
            heard.since.get_or_insert(now);
        }
        Ok(hold)
    }

    /// All locks, held and wanted.
    pub(crate) fn all(&self) -> Vec<Lock> {
        self.lock().table.locks()
    }

    /// Whether nobody holds or wants anything.
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().heard.is_empty()
    }

    /// Whether a transaction has these locks still.
    pub(crate) fn holds(&self, txn: TxnId, hold: Hold) -> bool {
        self.lock().holds(txn, hold)
    }

    /// A transaction promises to commit: it isn't wounded any more. False if it has lost these locks.
    pub(crate) fn pin(&self, txn: TxnId, hold: Hold) -> bool {
        let mut state = self.lock();
        state.holds(txn, hold) && state.table.pin(txn)
    }

    /// Gives a prepared transaction its locks back.
    pub(crate) fn restore(&self, stamp: Stamp, locks: Vec<(KeyRange, Mode)>) {
        self.lock().table.restore(stamp.id, stamp.age, locks);
    }

    /// What a transaction has locked; `None` if that is more than the log should be told.
    pub(crate) fn held_by(&self, txn: TxnId) -> Option<Vec<(KeyRange, Mode)>> {
        let locks = self.lock().table.held_by(txn, MOST_LOGGED)?;
        let size = |range: &KeyRange| range.start.len() + range.end.as_ref().map_or(0, Vec::len);
        let bytes: usize = locks.iter().map(|(range, _)| size(range)).sum();
        (bytes <= MOST_LOGGED_BYTES).then_some(locks)
    }

    /// Since when those have lived who have locked what lies on both sides of a key.
    pub(crate) fn across(&self, key: &[u8]) -> Vec<Timestamp> {
        self.lock().table.across(key).map(|age| age.began).collect()
    }

    /// Whether a transaction has any locks here.
    pub(crate) fn knows(&self, txn: TxnId) -> bool {
        self.lock().table.knows(txn)
    }

    /// A transaction ends.
    pub(crate) fn release(&self, txn: TxnId) {
        let since = self.lock().end(txn);
        if let Some(since) = since {
            self.env.held(self.env.moment().since(since));
        }
    }

    /// A transaction that waits for locks, or holds some, ends unless it is about to commit. Whether it
    /// has.
    pub(crate) fn cancel(&self, txn: TxnId) -> bool {
        let mut state = self.lock();
        let known = state.heard.contains_key(&txn) && !state.table.is_pinned(txn);
        if known {
            state.end(txn);
        }
        known
    }

    /// Whoever holds or wants locks outside of `range`, and isn't pinned, loses all.
    pub(crate) fn shrink(&self, range: &KeyRange) {
        let mut state = self.lock();
        for victim in state.table.outside(range) {
            state.end(victim);
        }
    }

    /// The gateways of these transactions live.
    pub(crate) fn heard(&self, now: Moment, txns: &[TxnId]) {
        let mut state = self.lock();
        for txn in txns {
            if let Some(heard) = state.heard.get_mut(txn) {
                heard.at = now;
            }
        }
    }

    /// Releases what transactions hold that were last heard of before `since`, but for pinned ones.
    pub(crate) fn sweep(&self, since: Moment) {
        let mut state = self.lock();
        let silent: Vec<TxnId> = {
            let heard = |txn: &TxnId| state.heard.get(txn).is_some_and(|heard| heard.at >= since);
            let owners = state.table.owners().filter(|(txn, pinned)| !pinned && !heard(txn));
            owners.map(|(txn, _)| txn).collect()
        };
        for txn in silent {
            state.end(txn);
        }
        let State { heard, table, .. } = &mut *state;
        heard.retain(|txn, heard| heard.at >= since || table.knows(*txn));
    }

    /// The pinned transactions that older ones wait for, since this was last asked.
    pub(crate) fn take_pressed(&self) -> Vec<TxnId> {
        let mut state = self.lock();
        state.reported = 0;
        std::mem::take(&mut state.pressed)
    }

    /// The pressed transactions that were not reported yet.
    pub(crate) fn newly_pressed(&self) -> Vec<TxnId> {
        let State { pressed, reported, .. } = &mut *self.lock();
        pressed[std::mem::replace(reported, pressed.len())..].to_vec()
    }

    /// The leadership is over: nobody gets anything any more.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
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

    fn stamp(number: u64) -> Stamp {
        let id = TxnId { gateway: NodeId::new(1), number };
        Stamp { id, age: Age { began: Timestamp::from_nanos(number), first: id } }
    }

    fn acquire(
        locks: &Locks,
        txn: u64,
        held: Option<Hold>,
        key: u8,
    ) -> Option<Result<Hold, TxnError>> {
        let range = KeyRange::point(vec![key]);
        let asking = (stamp(txn), held);
        locks.acquire(asking, range, Mode::Exclusive, Patience::Wait).now_or_never()
    }

    #[test]
    fn what_a_transaction_holds_has_one_name_until_it_is_lost() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            names_of_holds(world.node(1));
        });
    }

    fn names_of_holds(env: Env) {
        let locks = Locks::new(env, u64::MAX);
        let first = acquire(&locks, 2, None, 1).expect("at once").expect("granted");
        assert_eq!(acquire(&locks, 2, None, 2), Some(Ok(first)), "as if asked at the same time");
        assert_eq!(acquire(&locks, 2, Some(first), 3), Some(Ok(first)));

        // An older one takes a key away; then a copy of the first request comes late.
        let wounds = acquire(&locks, 1, None, 1).expect("at once").expect("granted");
        assert_ne!(wounds, first);
        assert!(!locks.holds(stamp(2).id, first));
        let late = acquire(&locks, 2, None, 2).expect("at once").expect("granted");
        assert_ne!(late, first);

        // What was read under the first locks may have changed.
        assert_eq!(acquire(&locks, 2, Some(first), 2), Some(Err(TxnError::Conflict)));
        assert!(!locks.pin(stamp(2).id, first));
        assert!(locks.pin(stamp(2).id, late));
    }
}
