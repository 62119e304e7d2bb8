//! The lock table of a tablet: two-phase locking, with wound-wait to resolve conflicts.
//!
//! Strict two-phase locking with wound-wait (Corbett et al., *Spanner*, OSDI 2012, section 4.2.1;
//! Rosenkrantz, Stearns and Lewis, *System Level Concurrency Control for Distributed Database
//! Systems*, TODS 1978). A pure state machine: each operation returns its effects, such as granted
//! requests and wounded transactions.
//!
//! # Guarantees
//!
//! * No two transactions hold conflicting locks on a common key ("yes" means compatible):
//!
//!   | held, wanted | shared | update | exclusive |
//!   |---|---|---|---|
//!   | shared    | yes | yes | no |
//!   | update    | yes | no  | no |
//!   | exclusive | no  | no  | no |
//!
//!   A lock on a range covers every key in it, whether there is a row or not: no phantoms.
//! * A transaction that conflicts with a younger one *wounds* it: the younger one loses its locks
//!   in this tablet at once, and must retry. A transaction waits only for older ones, and for
//!   *pinned* ones, which are committing. Every deadlock therefore involves a pinned transaction.
//!   The table reports a wait for a younger pinned transaction (`Effect::Pressed`), so that the
//!   pinned transaction's coordinator can abort it.
//! * No request overtakes a conflicting request of an older transaction. A retry keeps its age, so each
//!   transaction eventually is the oldest, and none starves.
//! * A transaction's locks are released all at once.
//!
//! # Caveats
//!
//! * The table forgets a wounded transaction, and would grant it new locks. The caller detects that
//!   the earlier locks were lost by a [lock epoch](crate::api::LockEpoch), a token that changes
//!   whenever a transaction loses its locks.
//! * A request examines all range locks that start before its end, and all older waiting requests.
//!   Releasing locks repeats that scan for each waiting request.

use std::collections::{BTreeMap, BTreeSet};

use meridian_storage::KeyRange;
use meridian_truetime::mutants;
use serde::{Deserialize, Serialize};

use crate::api::{Age, Lock, Mode, TxnId};

/// What a request does when it can't be granted at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitPolicy {
    /// Wound younger holders, and wait for the others.
    Wait,
    /// Fail at once, as for NOWAIT and SKIP LOCKED.
    None,
}

/// Identifies a lock request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(u64);

/// A result of an operation on the table. Effects are returned in the order in which they happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The lock is held.
    Granted(RequestId),
    /// A request is dropped, because it conflicts with the given transaction and may not wait.
    Refused(RequestId, TxnId),
    /// A transaction has lost its locks and its waiting requests, because an older transaction
    /// requested a conflicting lock.
    Wounded {
        /// The wounded transaction.
        victim: TxnId,
        /// The older transaction.
        by: TxnId,
    },
    /// A transaction waits for a younger one that is pinned (committing). The table cannot wound
    /// the pinned transaction, so the caller should ask its coordinator to abort it.
    Pressed {
        /// The pinned transaction.
        pinned: TxnId,
        /// The older transaction.
        by: TxnId,
    },
}

#[derive(Clone, Debug)]
struct Owner {
    age: Age,
    pinned: bool,
    /// The keys on which the transaction has point locks.
    keys: Vec<Vec<u8>>,
    /// Locks on ranges.
    ranges: Vec<(KeyRange, Mode)>,
}

#[derive(Clone, Debug)]
struct Held {
    owner: TxnId,
    mode: Mode,
    end: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
struct Waiting {
    owner: TxnId,
    range: KeyRange,
    mode: Mode,
}

/// The locks of one tablet.
#[derive(Clone, Debug, Default)]
pub struct LockTable {
    owners: BTreeMap<TxnId, Owner>,
    /// Locks on single keys.
    keys: BTreeMap<Vec<u8>, Vec<Held>>,
    /// Locks on ranges, by their first keys.
    ranges: BTreeMap<Vec<u8>, Vec<Held>>,
    /// The waiting requests, by the age of their transactions and then by arrival.
    waiting: BTreeMap<(Age, RequestId), Waiting>,
    requests: u64,
}

fn remove(
    index: &mut BTreeMap<Vec<u8>, Vec<Held>>,
    starts: impl IntoIterator<Item = Vec<u8>>,
    owner: TxnId,
) {
    for start in starts {
        if let Some(here) = index.get_mut(&start) {
            here.retain(|held| held.owner != owner);
            if here.is_empty() {
                index.remove(&start);
            }
        }
    }
}

fn overlap(a: &KeyRange, b: &KeyRange) -> bool {
    !a.intersect(b).is_empty()
}

impl LockTable {
    /// An empty lock table.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Requests a lock on a range of keys, or on one ([`KeyRange::point`]). A lock that the
    /// transaction already holds is granted at once.
    pub fn request(
        &mut self,
        owner: TxnId,
        age: Age,
        range: KeyRange,
        mode: Mode,
        policy: WaitPolicy,
    ) -> (RequestId, Vec<Effect>) {
        self.requests += 1;
        let request = RequestId(self.requests);
        let mut effects = Vec::new();
        if self.has(owner, &range, mode) {
            return (request, vec![Effect::Granted(request)]);
        }
        if policy == WaitPolicy::None {
            let in_the_way = self.holders(owner, &range, mode).into_iter().next();
            if let Some(other) = in_the_way.or_else(|| self.older(owner, age, &range, mode)) {
                effects.push(Effect::Refused(request, other));
            } else {
                self.grant(owner, age, range, mode);
                effects.push(Effect::Granted(request));
            }
            return (request, effects);
        }
        for other in self.holders(owner, &range, mode) {
            let Some(holder) = self.owners.get(&other) else { continue };
            if holder.age < age {
                continue;
            }
            if holder.pinned {
                effects.push(Effect::Pressed { pinned: other, by: owner });
            } else {
                self.forget(other);
                effects.push(Effect::Wounded { victim: other, by: owner });
            }
        }
        self.waiting.insert((age, request), Waiting { owner, range, mode });
        self.grant_waiting(&mut effects);
        (request, effects)
    }

    /// Cancels a waiting request.
    pub fn cancel(&mut self, request: RequestId) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.waiting.retain(|(_, waiting), _| *waiting != request);
        self.grant_waiting(&mut effects);
        effects
    }

    /// Protects a committing transaction from being wounded. Returns false if it has lost its
    /// locks.
    pub fn pin(&mut self, owner: TxnId) -> bool {
        self.owners.get_mut(&owner).is_some_and(|owner| {
            owner.pinned = true;
            true
        })
    }

    /// Restores a prepared transaction's locks after a leader change.
    pub fn restore(&mut self, owner: TxnId, age: Age, locks: Vec<(KeyRange, Mode)>) {
        for (range, mode) in locks {
            self.grant(owner, age, range, mode);
        }
        self.pin(owner);
    }

    /// The ages of the transactions that have a range lock that a split at `key` would cut in two.
    pub fn across<'l>(&'l self, key: &'l [u8]) -> impl Iterator<Item = Age> + 'l {
        let before = self.ranges.iter().take_while(move |(start, _)| start.as_slice() < key);
        let reach = move |held: &&Held| held.end.as_ref().is_none_or(|end| key < end.as_slice());
        let held = before.flat_map(|(_, held)| held).filter(reach);
        held.filter_map(move |held| Some(self.owners.get(&held.owner)?.age))
    }

    /// A transaction's locks, or `None` if it has more than `most`.
    #[must_use]
    pub fn held_by(&self, owner: TxnId, most: usize) -> Option<Vec<(KeyRange, Mode)>> {
        let Some(Owner { keys, ranges, .. }) = self.owners.get(&owner) else {
            return Some(Vec::new());
        };
        if keys.len() + ranges.len() > most {
            return None;
        }
        let on_key = |key: &Vec<u8>| {
            let held = self.keys.get(key)?.iter().find(|held| held.owner == owner)?;
            Some((KeyRange::point(key.clone()), held.mode))
        };
        Some(keys.iter().filter_map(on_key).chain(ranges.iter().cloned()).collect())
    }

    /// Releases a transaction's locks, and cancels its waiting requests.
    pub fn release(&mut self, owner: TxnId) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.forget(owner);
        self.grant_waiting(&mut effects);
        effects
    }

    /// Whether a transaction holds a lock of at least this mode on the whole range.
    #[must_use]
    pub fn has(&self, owner: TxnId, range: &KeyRange, mode: Mode) -> bool {
        let on_key = range.is_point()
            && self.keys.get(&range.start).is_some_and(|held| {
                held.iter().any(|held| held.owner == owner && held.mode >= mode)
            });
        let covers = |(held, at): &(KeyRange, Mode)| *at >= mode && held.contains_range(range);
        on_key || self.owners.get(&owner).is_some_and(|owner| owner.ranges.iter().any(covers))
    }

    /// Whether a transaction holds any lock.
    #[must_use]
    pub fn knows(&self, owner: TxnId) -> bool {
        self.owners.contains_key(&owner)
    }

    /// Whether a transaction is committing, and so cannot be wounded.
    #[must_use]
    pub fn is_pinned(&self, owner: TxnId) -> bool {
        self.owners.get(&owner).is_some_and(|owner| owner.pinned)
    }

    /// The transactions that hold any lock, and whether they are pinned.
    pub fn owners(&self) -> impl Iterator<Item = (TxnId, bool)> {
        self.owners.iter().map(|(id, owner)| (*id, owner.pinned))
    }

    /// The unpinned transactions that hold or request a lock outside `range`.
    #[must_use]
    pub fn outside(&self, range: &KeyRange) -> BTreeSet<TxnId> {
        let outside = |owner: &Owner| {
            owner.keys.iter().any(|key| !range.contains(key))
                || owner.ranges.iter().any(|(held, _)| !range.contains_range(held))
        };
        let held = self.owners.iter().filter(|(_, owner)| outside(owner)).map(|(id, _)| *id);
        let wanted = self.waiting.values().filter(|wanted| !range.contains_range(&wanted.range));
        held.chain(wanted.map(|wanted| wanted.owner)).filter(|id| !self.is_pinned(*id)).collect()
    }

    /// All granted locks and all waiting requests.
    #[must_use]
    pub fn locks(&self) -> Vec<Lock> {
        let held = self.owners.iter().flat_map(|(id, owner)| {
            let (age, pinned) = (owner.age, owner.pinned);
            let lock = |range, mode| {
                let waits_for = BTreeSet::new();
                Lock { owner: *id, age, pinned, range, mode, held: true, waits_for }
            };
            let ranges = owner.ranges.iter().map(|(range, mode)| lock(range.clone(), *mode));
            let mode = |key: &Vec<u8>| {
                let held = self.keys.get(key).into_iter().flatten();
                held.filter(|held| held.owner == *id).map(|held| held.mode).max()
            };
            let on_key = |key| Some(lock(KeyRange::point(Vec::clone(key)), mode(key)?));
            owner.keys.iter().filter_map(on_key).chain(ranges).collect::<Vec<_>>()
        });
        let wanted = self.waiting.iter().map(|((age, _), waiting)| {
            let Waiting { owner, range, mode } = waiting;
            let mut waits_for = self.holders(*owner, range, *mode);
            waits_for.extend(self.older(*owner, *age, range, *mode));
            let pinned = self.is_pinned(*owner);
            let (owner, age, range, mode) = (*owner, *age, range.clone(), *mode);
            Lock { owner, age, pinned, range, mode, held: false, waits_for }
        });
        held.chain(wanted).collect()
    }

    /// The other transactions that hold a conflicting lock.
    fn holders(&self, owner: TxnId, range: &KeyRange, mode: Mode) -> BTreeSet<TxnId> {
        let mut holders = BTreeSet::new();
        let mut look = |held: &Held| {
            if held.owner != owner && held.mode.conflicts(mode) {
                holders.insert(held.owner);
            }
        };
        if range.is_point() {
            self.keys.get(&range.start).into_iter().flatten().for_each(&mut look);
        } else if !mutants::is("no-range-locks") {
            let keys = self.keys.range(range.start.clone()..);
            let within = keys.take_while(|(key, _)| range.contains(key));
            within.flat_map(|(_, held)| held).for_each(&mut look);
        }
        if mutants::is("no-range-locks") {
            return holders;
        }
        let begin_before = self
            .ranges
            .iter()
            .take_while(|(start, _)| range.end.as_ref().is_none_or(|end| *start < end));
        let reach = |held: &&Held| held.end.as_ref().is_none_or(|end| range.start < *end);
        begin_before.flat_map(|(_, held)| held).filter(reach).for_each(&mut look);
        holders
    }

    /// An older transaction with a conflicting request.
    fn older(&self, owner: TxnId, age: Age, range: &KeyRange, mode: Mode) -> Option<TxnId> {
        let before = self.waiting.range(..(age, RequestId(0)));
        let mut in_the_way = before.filter(|(_, waiting)| {
            waiting.owner != owner && waiting.mode.conflicts(mode) && overlap(&waiting.range, range)
        });
        in_the_way.next().map(|(_, waiting)| waiting.owner)
    }

    fn grant(&mut self, owner: TxnId, age: Age, range: KeyRange, mode: Mode) {
        let new = Owner { age, pinned: false, keys: Vec::new(), ranges: Vec::new() };
        let here = self.owners.entry(owner).or_insert(new);
        if !range.is_point() {
            let held = Held { owner, mode, end: range.end.clone() };
            self.ranges.entry(range.start.clone()).or_default().push(held);
            if mode == Mode::Exclusive {
                // The range lock subsumes the transaction's point locks inside it.
                let within = |key: &mut Vec<u8>| range.contains(key);
                let keys: Vec<Vec<u8>> = here.keys.extract_if(.., within).collect();
                remove(&mut self.keys, keys, owner);
            }
            here.ranges.push((range, mode));
            return;
        }
        let on_key = self.keys.entry(range.start.clone()).or_default();
        if let Some(held) = on_key.iter_mut().find(|held| held.owner == owner) {
            held.mode = held.mode.max(mode);
        } else {
            on_key.push(Held { owner, mode, end: range.end });
            here.keys.push(range.start);
        }
    }

    fn forget(&mut self, owner: TxnId) {
        self.waiting.retain(|_, waiting| waiting.owner != owner);
        let Some(Owner { keys, ranges, .. }) = self.owners.remove(&owner) else { return };
        let ranges = ranges.into_iter().map(|(range, _)| range.start);
        remove(&mut self.keys, keys, owner);
        remove(&mut self.ranges, ranges, owner);
    }

    /// Grants the waiting requests that no longer conflict, oldest first.
    fn grant_waiting(&mut self, effects: &mut Vec<Effect>) {
        let mut next = self.waiting.first_key_value().map(|(at, _)| *at);
        while let Some(at @ (age, request)) = next {
            let free = self.waiting.get(&at).filter(|waiting| {
                let Waiting { owner, range, mode } = waiting;
                self.holders(*owner, range, *mode).is_empty()
                    && self.older(*owner, age, range, *mode).is_none()
            });
            if free.is_some()
                && let Some(Waiting { owner, range, mode }) = self.waiting.remove(&at)
            {
                self.grant(owner, age, range, mode);
                effects.push(Effect::Granted(request));
            }
            let after = (std::ops::Bound::Excluded(at), std::ops::Bound::Unbounded);
            next = self.waiting.range(after).next().map(|(at, _)| *at);
        }
    }
}

#[cfg(test)]
mod tests;
