//! The participant of two-phase commit: the transactions that have voted in a tablet.
//!
//! This is a pure state machine. A transaction is *in doubt* from its vote until its outcome is
//! applied and visible. Reads of its written keys at or above its prepare timestamp wait for it,
//! and the closed timestamp stays below its writes. The participant queries the coordinator if a
//! transaction stays in doubt for long, or blocks an older one.
//!
//! A committed transaction can be [released](super::early_release), giving up its locks, before its
//! outcome is logged. It then blocks no reads, and its outcome is added to a later log entry.
//!
//! In *one-entry commit*, the participant votes without logging its writes, and the coordinator
//! logs them. That needs a *link*: a record in the participant's tablet that the coordinator may
//! hold writes for that tablet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Moment, Timestamp, mutants};
use serde::{Deserialize, Serialize};

use super::messages::{Anchor, Interval, Prepared, Vote, Writes};
use crate::api::{Mutation, TxnError, TxnId};
use crate::spanner::commit::one_entry::messages::{CommittedWrites, LINK_IDLE, MAX_IN_DOUBT};

/// The coordinator is asked about a transaction that has been in doubt for this long.
pub(crate) const STATUS_DELAY: Duration = Duration::from_secs(1);

/// A transaction that has voted to commit, until its outcome is applied and visible.
#[derive(Clone, Debug)]
pub(crate) struct InDoubt {
    pub(crate) vote: Interval,
    pub(crate) writes: Writes,
    /// Whether this tablet must log the outcome. False if the transaction has neither written nor
    /// logged its locks here.
    pub(crate) needs_entry: bool,
    pub(crate) coordinator: TabletId,
    pub(crate) anchor: Anchor,
    pub(crate) since: Moment,
}

impl InDoubt {
    /// The state of a transaction that has a prepare record. Its vote is an empty interval, which
    /// allows no commit timestamp. A new leader may have lost the transaction's read locks, so a
    /// vote that it resends must not let the coordinator commit.
    pub(crate) fn logged(record: &Prepared, since: Moment) -> Self {
        let writes = Writes::of(&record.mutations, record.staged.as_ref(), record.alters);
        let (vote, coordinator, anchor) =
            (Interval::empty(record.min), record.coordinator, record.anchor.clone());
        Self { vote, writes, needs_entry: true, coordinator, anchor, since }
    }
}

/// A transaction's state in this tablet when a prepare request for it arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrepareStatus {
    /// This is the first request.
    New,
    /// This request is a duplicate and gets no vote. The first request is still running, or has
    /// already sent its vote and writes for a one-entry commit.
    InProgress,
    /// The participant has already cast this vote.
    Voted(Interval),
}

/// A question to a transaction's coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Query {
    /// Abort the transaction if that is still possible, because it blocks an older one.
    Wound(TxnId, TabletId),
    /// Report the transaction's outcome.
    Status(TxnId, Anchor),
}

/// The transactions that are preparing or in doubt in one tablet.
#[derive(Debug, Default)]
pub(crate) struct Participant {
    preparing: BTreeSet<TxnId>,
    in_doubt: BTreeMap<TxnId, InDoubt>,
    /// The transactions in doubt whose outcome is known and is being logged.
    resolving: BTreeSet<TxnId>,
    /// The transactions in doubt that were released early: committed, visible and without locks.
    released: BTreeMap<TxnId, Released>,
    /// The writes of one-entry commits in doubt, which are not in this tablet's log yet.
    unlogged: BTreeMap<TxnId, Vec<Mutation>>,
    /// The coordinators with which this leader has used one-entry commit.
    links: BTreeMap<TabletId, Link>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    LastUsed(Moment),
    BeingRemoved,
}

/// The outcomes of transactions whose locks were released early, in the form in which they are
/// logged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcomes {
    /// The transactions whose writes are in a prepare record, with their commit timestamps.
    pub(crate) prepared: Vec<(TxnId, Timestamp)>,
    /// The writes of the transactions that used one-entry commit.
    pub(crate) unlogged: Vec<CommittedWrites>,
}

#[derive(Clone, Copy, Debug)]
struct Released {
    at: Timestamp,
    /// Whether a log entry with the outcome was proposed. Raft may still have refused it.
    is_submitted: bool,
}

impl Participant {
    /// Registers a prepare request. After [`PrepareStatus::New`], [`Self::end_prepare`] must
    /// follow.
    pub(crate) fn begin_prepare(&mut self, txn: TxnId) -> PrepareStatus {
        if self.preparing.contains(&txn) || self.unlogged.contains_key(&txn) {
            return PrepareStatus::InProgress;
        }
        if let Some(in_doubt) = self.in_doubt.get(&txn) {
            return PrepareStatus::Voted(in_doubt.vote);
        }
        self.preparing.insert(txn);
        PrepareStatus::New
    }

    /// Whether a transaction is being prepared, or is in doubt.
    pub(crate) fn knows(&self, txn: TxnId) -> bool {
        self.preparing.contains(&txn) || self.in_doubt.contains_key(&txn)
    }

    /// Whether a transaction has voted so recently that its outcome is probably on its way.
    pub(crate) fn expects_outcome(&self, txn: TxnId, now: Moment) -> bool {
        self.in_doubt.get(&txn).is_some_and(|it| now.since(it.since) < STATUS_DELAY)
    }

    /// Whether a transaction is in doubt by this leader's vote, and not by an earlier leader's.
    pub(crate) fn has_own_vote(&self, txn: TxnId) -> bool {
        self.in_doubt.get(&txn).is_some_and(|it| it.vote.until > Timestamp::MIN)
    }

    /// Records that a prepare request has finished, so its vote to commit or abort may be sent.
    pub(crate) fn end_prepare(&mut self, txn: TxnId) {
        self.preparing.remove(&txn);
    }

    pub(crate) fn mark_in_doubt(&mut self, txn: TxnId, in_doubt: InDoubt) {
        self.in_doubt.insert(txn, in_doubt);
    }

    pub(crate) fn set_vote(&mut self, txn: TxnId, vote: Interval) {
        if let Some(in_doubt) = self.in_doubt.get_mut(&txn) {
            in_doubt.vote = vote;
        }
    }

    /// The vote to resend to a coordinator that may have missed it. For a one-entry commit this is
    /// a vote to abort, because the writes are not sent again. If the original vote did arrive, the
    /// coordinator ignores this one.
    pub(crate) fn vote_of(&self, txn: TxnId) -> Option<Vote> {
        let in_doubt = self.in_doubt.get(&txn).filter(|_| !self.preparing.contains(&txn))?;
        let is_unlogged = self.unlogged.contains_key(&txn);
        Some(if is_unlogged { Err(TxnError::Conflict) } else { Ok(in_doubt.vote) })
    }

    /// Marks the link to `coordinator` as used at `now`. Returns false if one-entry commit is not
    /// allowed, because the link is being removed or too many transactions are in doubt.
    pub(crate) fn use_link(&mut self, coordinator: TabletId, now: Moment) -> bool {
        let link = self.links.entry(coordinator).or_insert(Link::LastUsed(now));
        if *link == Link::BeingRemoved {
            return false;
        }
        *link = Link::LastUsed(now);
        self.in_doubt.len() < MAX_IN_DOUBT
    }

    /// Marks idle links as being removed, and returns their coordinators. The caller logs the
    /// removal, and reports the result to [`Participant::unlinked`].
    pub(crate) fn unlink(&mut self, now: Moment) -> Vec<TabletId> {
        // A transaction that is still preparing may be about to use any of the links.
        if self.preparing.iter().any(|txn| !self.in_doubt.contains_key(txn)) {
            return Vec::new();
        }
        let mut idle = Vec::new();
        for (coordinator, link) in &mut self.links {
            if matches!(*link, Link::LastUsed(at) if now.since(at) >= LINK_IDLE)
                && self.in_doubt.values().all(|txn| txn.coordinator != *coordinator)
            {
                *link = Link::BeingRemoved;
                idle.push(*coordinator);
            }
        }
        idle
    }

    /// Ends the removal of the links to these coordinators. `refused` is `None` on success.
    /// Otherwise it is the time of the failure, and the links count as last used at that time.
    pub(crate) fn unlinked(&mut self, coordinators: &[TabletId], refused: Option<Moment>) {
        for coordinator in coordinators {
            match refused {
                Some(now) => self.links.insert(*coordinator, Link::LastUsed(now)),
                None => self.links.remove(coordinator),
            };
        }
    }

    /// Keeps the writes of a transaction that votes without logging them.
    pub(crate) fn keep_unlogged(&mut self, txn: TxnId, mutations: Vec<Mutation>) {
        if self.in_doubt.contains_key(&txn) {
            self.unlogged.insert(txn, mutations);
        }
    }

    /// Whether a transaction has voted without logging its writes.
    pub(crate) fn is_unlogged(&self, txn: TxnId) -> bool {
        self.unlogged.contains_key(&txn)
    }

    /// Whether a one-entry commit that this tablet has not logged may have a timestamp `<= at`.
    pub(crate) fn has_unlogged_up_to(&self, at: Timestamp) -> bool {
        let votes = self.unlogged.keys().filter_map(|txn| self.in_doubt.get(txn));
        votes.into_iter().any(|txn| txn.vote.min <= at)
    }

    /// The contents of the log entry that records these commits.
    pub(crate) fn outcomes(&self, commits: Vec<(TxnId, Timestamp)>) -> Outcomes {
        let mut outcomes = Outcomes::default();
        for (txn, at) in commits {
            let Some(mutations) = self.unlogged.get(&txn) else {
                outcomes.prepared.push((txn, at));
                continue;
            };
            // A prepare timestamp above the commit timestamp means that a late duplicate request
            // prepared the transaction again after it had committed. Skip such writes.
            if self.in_doubt.get(&txn).is_some_and(|txn| txn.vote.min <= at) {
                outcomes.unlogged.push(CommittedWrites { at, mutations: mutations.clone() });
            }
        }
        outcomes
    }

    pub(crate) fn mark_resolved(&mut self, txn: TxnId) {
        self.in_doubt.remove(&txn);
        self.resolving.remove(&txn);
        self.released.remove(&txn);
        self.unlogged.remove(&txn);
    }

    /// Makes a transaction that has committed at `at` visible before its outcome is logged.
    pub(crate) fn release(&mut self, txn: TxnId, at: Timestamp) {
        if self.in_doubt.contains_key(&txn) {
            self.released.entry(txn).or_insert(Released { at, is_submitted: false });
        }
    }

    /// The outcomes of the transactions that released their locks early, are still in doubt, and
    /// write to any of these ranges.
    pub(crate) fn released_in(&self, ranges: &[KeyRange]) -> Outcomes {
        let overlaps = |txn: &InDoubt| ranges.iter().any(|range| txn.writes.overlaps(range));
        let found =
            self.released.iter().filter(|(txn, _)| self.in_doubt.get(txn).is_some_and(overlaps));
        self.outcomes(found.map(|(txn, released)| (*txn, released.at)).collect())
    }

    /// Selects the outcomes of released transactions to include in the next log entry:
    ///
    /// * Every outcome whose writes the entry depends on. It is included even if it was proposed
    ///   before, because Raft may have refused that earlier entry.
    /// * Every outcome that was not proposed yet, except those of one-entry commits.
    ///
    /// Outcomes at or above the entry's own timestamp `at` are left out. The entry cannot depend on
    /// them, and would fail validation after a write with a higher timestamp.
    pub(crate) fn piggyback(
        &mut self,
        at: Timestamp,
        depends_on: impl Fn(&Writes) -> bool,
    ) -> Outcomes {
        let mut commits = Vec::new();
        for (txn, released) in self.released.iter_mut().filter(|(_, released)| released.at < at) {
            let is_new = !std::mem::replace(&mut released.is_submitted, true);
            if (is_new && !self.unlogged.contains_key(txn))
                || self.in_doubt.get(txn).is_some_and(|txn| depends_on(&txn.writes))
            {
                commits.push((*txn, released.at));
            }
        }
        self.outcomes(commits)
    }

    /// Whether the outcome of a transaction in doubt has to be logged here; `None` if there is no such
    /// transaction.
    pub(crate) fn needs_entry(&self, txn: TxnId) -> Option<bool> {
        self.in_doubt.get(&txn).map(|in_doubt| in_doubt.needs_entry)
    }

    /// Claims the logging of a transaction's outcome, and returns false if another request has
    /// claimed it. [`Self::mark_resolved`] or [`Self::cancel_resolve`] must follow.
    pub(crate) fn begin_resolve(&mut self, txn: TxnId) -> bool {
        self.resolving.insert(txn)
    }

    /// Undoes `begin_resolve` after a failure to log the outcome, so that another request can try.
    pub(crate) fn cancel_resolve(&mut self, txn: TxnId) {
        self.resolving.remove(&txn);
    }

    /// The transactions for which a read of `range` at `at` must wait.
    pub(crate) fn blockers(&self, range: &KeyRange, at: Timestamp) -> BTreeSet<TxnId> {
        if mutants::is("doubt-ignored") {
            return BTreeSet::new();
        }
        let writes = |txn: &InDoubt| txn.vote.min <= at && txn.writes.overlaps(range);
        let unreleased = self.in_doubt.iter().filter(|(id, _)| !self.released.contains_key(id));
        unreleased.filter(|(_, txn)| writes(txn)).map(|(id, _)| *id).collect()
    }

    /// The highest timestamp below all writes in doubt, or `None` if there are none. This is the
    /// transaction manager's safe time in Spanner's section 4.1.3. Writes count at their prepare
    /// timestamp, or at their commit timestamp after an early lock release.
    pub(crate) fn safe_time(&self) -> Option<Timestamp> {
        let writers = self.in_doubt.iter().filter(|(_, txn)| !txn.writes.is_empty());
        writers.map(|(id, txn)| self.released.get(id).map_or(txn.vote.min, |it| it.at).prev()).min()
    }

    /// The coordinator of a transaction in doubt, unless its outcome is known.
    pub(crate) fn coordinator_of(&self, txn: TxnId) -> Option<TabletId> {
        let in_doubt = self.in_doubt.get(&txn).filter(|_| !self.resolving.contains(&txn))?;
        Some(in_doubt.coordinator)
    }

    /// Whether periodic recovery has nothing to do.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_doubt.is_empty() && self.links.is_empty()
    }

    pub(crate) fn is_in_doubt(&self, txn: TxnId) -> bool {
        self.in_doubt.contains_key(&txn)
    }

    /// Whether any transaction is in doubt.
    pub(crate) fn has_in_doubt(&self) -> bool {
        !self.in_doubt.is_empty()
    }

    /// The queries that are due. `wounded` are the transactions that block older ones.
    pub(crate) fn tick(&self, now: Moment, wounded: &BTreeSet<TxnId>) -> Vec<Query> {
        let ask = |(txn, in_doubt): (&TxnId, &InDoubt)| {
            let wound = Query::Wound(*txn, in_doubt.coordinator);
            let outcome = || Query::Status(*txn, in_doubt.anchor.clone());
            let known = self.resolving.contains(txn);
            let overdue = now.since(in_doubt.since) >= STATUS_DELAY && !known;
            [wounded.contains(txn).then_some(wound), overdue.then(outcome)]
        };
        self.in_doubt.iter().flat_map(ask).flatten().collect()
    }
}
