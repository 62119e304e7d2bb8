//! The lock table of a tablet, for strict two-phase locking. A pure state machine: each operation
//! returns its effects, such as granted requests and wounded transactions.
//!
//! # Guarantees
//!
//! * No two transactions hold locks of conflicting [modes](LockMode) on a common key. A lock on a
//!   range covers every key in it, whether there is a row or not: no phantoms.
//! * Under [`LockPolicy::Wait`], a request waits for any holder, and the caller detects deadlocks.
//! * Under [`LockPolicy::WoundWait`] (Corbett et al., *Spanner*, OSDI 2012, section 4.2.1), a request
//!   *wounds* a younger holder, which loses its locks in this tablet at once. It waits only for older
//!   transactions, and for *pinned* ones, which are committing. The table reports a wait for a younger
//!   pinned transaction (`Effect::Pressed`), so that its coordinator can abort it.
//! * Requests are granted in order of age, except that a transaction passes the requests that wait
//!   for it (and see [`Claim::passes_row_locks`]). A retry keeps its age, so each transaction
//!   eventually is the oldest, and none starves.
//!
//! # Caveats
//!
//! * The table forgets a wounded transaction, and would grant it new locks. The caller detects that
//!   the earlier locks were lost by a [lock epoch](crate::api::LockEpoch), a token that changes
//!   whenever a transaction loses its locks.
//! * A request examines all range locks that start before its end, and all older waiting requests.
//!   Releasing locks repeats that scan for each waiting request.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use meridian_storage::KeyRange;
use meridian_truetime::mutants;
use serde::{Deserialize, Serialize};

use crate::api::{Age, Columns, Lock, LockMode, LockPolicy, LockSavepoint, Mode, RowLock, TxnId};

/// What a request does when it can't be granted at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitPolicy {
    /// Wait, or wound the holder, as the table's policy says.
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
    ranges: Vec<Claim>,
}

/// A lock that is requested or held.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) range: KeyRange,
    pub(crate) mode: LockMode,
    pub(crate) savepoint: LockSavepoint,
    /// Whether it is granted ahead of older requests for the row lock on one key, as in PostgreSQL.
    /// A stream of such claims can starve a stronger one.
    pub(crate) passes_row_locks: bool,
}

impl Claim {
    /// A lock that lasts until its transaction ends.
    pub(crate) fn new(range: KeyRange, mode: impl Into<LockMode>) -> Self {
        Self {
            range,
            mode: mode.into(),
            savepoint: LockSavepoint::default(),
            passes_row_locks: false,
        }
    }
}

#[derive(Clone, Debug)]
struct Held {
    owner: TxnId,
    mode: LockMode,
    savepoint: LockSavepoint,
    end: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
struct Waiting {
    owner: TxnId,
    claim: Claim,
}

/// The locks of one tablet.
#[derive(Clone, Debug)]
pub struct LockTable {
    policy: LockPolicy,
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

impl Default for LockTable {
    fn default() -> Self {
        Self::new()
    }
}

impl LockTable {
    /// An empty lock table with wound-wait.
    #[must_use]
    pub fn new() -> Self {
        Self::with_policy(LockPolicy::WoundWait)
    }

    pub(crate) fn with_policy(policy: LockPolicy) -> Self {
        let (owners, keys, ranges, waiting, requests) = Default::default();
        Self { policy, owners, keys, ranges, waiting, requests }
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
        self.claim(owner, age, Claim::new(range, mode), policy)
    }

    /// As [`Self::request`], in any mode.
    pub(crate) fn claim(
        &mut self,
        owner: TxnId,
        age: Age,
        claim: Claim,
        policy: WaitPolicy,
    ) -> (RequestId, Vec<Effect>) {
        self.requests += 1;
        let request = RequestId(self.requests);
        // The release of another savepoint's locks may be on its way, so those do not count.
        let lasts = |it| it == claim.savepoint || it == LockSavepoint::default();
        if self.covers(owner, &claim.range, claim.mode, lasts) {
            return (request, vec![Effect::Granted(request)]);
        }
        let holders = self.holders(owner, &claim);
        let Some(blocker) = holders.first().copied().or_else(|| self.older(owner, age, &claim))
        else {
            self.grant(owner, age, claim);
            return (request, vec![Effect::Granted(request)]);
        };
        if policy == WaitPolicy::None {
            return (request, vec![Effect::Refused(request, blocker)]);
        }
        self.waiting.insert((age, request), Waiting { owner, claim });
        let mut effects = Vec::new();
        if self.policy == LockPolicy::WoundWait {
            for other in holders {
                match self.owners.get(&other).filter(|holder| holder.age >= age) {
                    Some(Owner { pinned: true, .. }) => {
                        effects.push(Effect::Pressed { pinned: other, by: owner });
                    }
                    Some(_) => {
                        self.forget(other);
                        effects.push(Effect::Wounded { victim: other, by: owner });
                    }
                    None => {}
                }
            }
            self.grant_waiting(&mut effects);
        }
        (request, effects)
    }

    /// The holders that block a waiting request, and the first request that is queued before it.
    pub(crate) fn blockers(
        &self,
        age: Age,
        request: RequestId,
    ) -> (BTreeSet<TxnId>, Option<TxnId>) {
        let both = |Waiting { owner, claim }: &_| {
            (self.holders(*owner, claim), self.older(*owner, age, claim))
        };
        self.waiting.get(&(age, request)).map_or_default(both)
    }

    /// Grants a waiting request ahead of its turn, unless a holder blocks it.
    pub(crate) fn overtake(&mut self, age: Age, request: RequestId) -> Vec<Effect> {
        if self.blockers(age, request).0.is_empty()
            && let Some(Waiting { owner, claim }) = self.waiting.remove(&(age, request))
        {
            self.grant(owner, age, claim);
            return vec![Effect::Granted(request)];
        }
        Vec::new()
    }

    /// If a transaction has locked a row against other writers, makes that lock last until the
    /// transaction ends, and returns true.
    pub(crate) fn keep_row_lock(&mut self, owner: TxnId, age: Age, key: &KeyRange) -> bool {
        let mode = RowLock::NoKeyUpdate.into();
        let is_locked = self.covers(owner, key, mode, |_| true);
        if is_locked && !self.covers(owner, key, mode, |it| it == LockSavepoint::default()) {
            self.grant(owner, age, Claim::new(key.clone(), mode));
        }
        is_locked
    }

    /// Releases a transaction's locks on one key.
    pub(crate) fn release_key(&mut self, owner: TxnId, key: &[u8]) -> Vec<Effect> {
        let mut effects = Vec::new();
        if let Some(here) = self.owners.get_mut(&owner).filter(|it| !it.pinned)
            && let Some(position) = here.keys.iter().rposition(|it| it == key)
        {
            remove(&mut self.keys, [here.keys.remove(position)], owner);
            self.grant_waiting(&mut effects);
        }
        effects
    }

    /// Releases the locks that a transaction took under some savepoints, or reduces them to read locks.
    pub(crate) fn unlock(
        &mut self,
        owner: TxnId,
        savepoints: &Range<LockSavepoint>,
        keeps_reads: bool,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let Some(here) = self.owners.get_mut(&owner).filter(|it| !it.pinned) else {
            return effects;
        };
        let reduce = |mode: &mut LockMode, savepoint| {
            if savepoints.contains(&savepoint) {
                *mode = if keeps_reads { LockMode::new(None, mode.reads) } else { LockMode::NONE };
            }
            *mode != LockMode::NONE
        };
        let reduce_at = |index: &mut BTreeMap<Vec<u8>, Vec<Held>>, start: &Vec<u8>| {
            let Some(all) = index.get_mut(start) else { return false };
            all.retain_mut(|held| held.owner != owner || reduce(&mut held.mode, held.savepoint));
            let remains = all.iter().any(|held| held.owner == owner);
            if all.is_empty() {
                index.remove(start);
            }
            remains
        };
        here.keys.retain(|key| reduce_at(&mut self.keys, key));
        here.ranges.retain_mut(|Claim { range, mode, savepoint, .. }| {
            !savepoints.contains(savepoint)
                || reduce_at(&mut self.ranges, &range.start) && reduce(mode, *savepoint)
        });
        self.grant_waiting(&mut effects);
        effects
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
            self.grant(owner, age, Claim::new(range, mode));
        }
        self.pin(owner);
    }

    pub(crate) fn waiting_requests(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn age_of(&self, owner: TxnId) -> Option<Age> {
        self.owners.get(&owner).map(|it| it.age)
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
            let own = self.keys.get(key)?.iter().filter(|held| held.owner == owner);
            Some((KeyRange::point(key.clone()), own.map(|held| Mode::from(held.mode)).max()?))
        };
        let ranges = ranges.iter().map(|claim| (claim.range.clone(), claim.mode.into()));
        Some(keys.iter().filter_map(on_key).chain(ranges).collect())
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
        self.covers(owner, range, mode.into(), |_| true)
    }

    /// As [`Self::has`], among the locks of the selected savepoints.
    pub(crate) fn covers(
        &self,
        owner: TxnId,
        range: &KeyRange,
        mode: LockMode,
        select: impl Fn(LockSavepoint) -> bool,
    ) -> bool {
        let on_key = |it: &Held| it.owner == owner && it.mode.covers(mode) && select(it.savepoint);
        let on_range = |it: &Claim| {
            it.mode.covers(mode) && select(it.savepoint) && it.range.contains_range(range)
        };
        range.is_point() && self.keys.get(&range.start).is_some_and(|all| all.iter().any(on_key))
            || self.owners.get(&owner).is_some_and(|owner| owner.ranges.iter().any(on_range))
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
                || owner.ranges.iter().any(|held| !range.contains_range(&held.range))
        };
        let held = self.owners.iter().filter(|(_, owner)| outside(owner)).map(|(id, _)| *id);
        let wanted =
            self.waiting.values().filter(|wanted| !range.contains_range(&wanted.claim.range));
        held.chain(wanted.map(|wanted| wanted.owner)).filter(|id| !self.is_pinned(*id)).collect()
    }

    /// All granted locks and all waiting requests.
    #[must_use]
    pub fn locks(&self) -> Vec<Lock> {
        let held = self.owners.iter().flat_map(|(id, owner)| {
            let (age, pinned) = (owner.age, owner.pinned);
            self.held_by(*id, usize::MAX).into_iter().flatten().map(move |(range, mode)| {
                let waits_for = BTreeSet::new();
                Lock { owner: *id, age, pinned, range, mode, held: true, waits_for }
            })
        });
        let wanted = self.waiting.iter().map(|(&(age, request), &Waiting { owner, ref claim })| {
            let (mut waits_for, queued) = self.blockers(age, request);
            waits_for.extend(queued);
            let (pinned, range, mode) =
                (self.is_pinned(owner), claim.range.clone(), claim.mode.into());
            Lock { owner, age, pinned, range, mode, held: false, waits_for }
        });
        held.chain(wanted).collect()
    }

    /// The other transactions that hold a conflicting lock.
    pub(crate) fn holders(
        &self,
        owner: TxnId,
        Claim { range, mode, .. }: &Claim,
    ) -> BTreeSet<TxnId> {
        let mut holders = BTreeSet::new();
        let mut look = |held: &Held| {
            if held.owner != owner && held.mode.conflicts(*mode) {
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

    /// An older transaction with a conflicting request, unless that request waits for `owner`.
    fn older(&self, owner: TxnId, age: Age, claim: &Claim) -> Option<TxnId> {
        let mut before = self.waiting.range(..(age, RequestId(0))).map(|(_, waiting)| waiting);
        let passes = claim.passes_row_locks && self.policy == LockPolicy::Wait;
        let first = before.find(|other| {
            !(passes && other.claim.range.is_point() && other.claim.mode.writes == Columns::NONE)
                && other.owner != owner
                && other.claim.mode.conflicts(claim.mode)
                && overlap(&other.claim.range, &claim.range)
                && !(self.knows(owner) && self.holders(other.owner, &other.claim).contains(&owner))
        });
        first.map(|waiting| waiting.owner)
    }

    fn grant(&mut self, owner: TxnId, age: Age, claim: Claim) {
        let new = Owner { age, pinned: false, keys: Vec::new(), ranges: Vec::new() };
        let here = self.owners.entry(owner).or_insert(new);
        let Claim { ref range, mode, savepoint, .. } = claim;
        if !range.is_point() {
            let held = Held { owner, mode, savepoint, end: range.end.clone() };
            self.ranges.entry(range.start.clone()).or_default().push(held);
            if mode == LockMode::EXCLUSIVE && savepoint == LockSavepoint::default() {
                // The range lock subsumes the transaction's point locks inside it.
                let within = |key: &mut Vec<u8>| range.contains(key);
                let keys: Vec<Vec<u8>> = here.keys.extract_if(.., within).collect();
                remove(&mut self.keys, keys, owner);
            }
            here.ranges.push(claim);
            return;
        }
        let on_key = self.keys.entry(range.start.clone()).or_default();
        if on_key.iter().all(|held| held.owner != owner) {
            here.keys.push(claim.range.start);
        }
        match on_key.iter_mut().find(|held| held.owner == owner && held.savepoint == savepoint) {
            Some(held) => held.mode = held.mode.union(mode),
            None => on_key.push(Held { owner, mode, savepoint, end: claim.range.end }),
        }
    }

    fn forget(&mut self, owner: TxnId) {
        self.waiting.retain(|_, waiting| waiting.owner != owner);
        let Some(Owner { keys, ranges, .. }) = self.owners.remove(&owner) else { return };
        let ranges = ranges.into_iter().map(|claim| claim.range.start);
        remove(&mut self.keys, keys, owner);
        remove(&mut self.ranges, ranges, owner);
    }

    /// Grants the waiting requests that no longer conflict, oldest first.
    fn grant_waiting(&mut self, effects: &mut Vec<Effect>) {
        let mut next = self.waiting.first_key_value().map(|(at, _)| *at);
        while let Some(at @ (age, request)) = next {
            let free = self.waiting.get(&at).filter(|Waiting { owner, claim }| {
                self.holders(*owner, claim).is_empty() && self.older(*owner, age, claim).is_none()
            });
            if free.is_some()
                && let Some(Waiting { owner, claim }) = self.waiting.remove(&at)
            {
                self.grant(owner, age, claim);
                effects.push(Effect::Granted(request));
            }
            let after = (std::ops::Bound::Excluded(at), std::ops::Bound::Unbounded);
            next = self.waiting.range(after).next().map(|(at, _)| *at);
        }
    }
}

#[cfg(test)]
mod tests;
