//! The participant of two-phase commit: the transactions that have voted in a tablet.
//!
//! A pure state machine. From its vote until its outcome is applied and visible, a transaction is *in
//! doubt*: whoever reads what it is to write, at its vote's lowest timestamp or above, has to wait, and
//! no timestamp is closed there. Who is in doubt for long asks the coordinator, and so does whoever is
//! in the way of an older transaction.
//!
//! A transaction can also be *released* before its outcome is logged here
//! (`crate::spanner::tablet::early_release`). Nobody waits for it then, and later entries carry its outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Moment, Timestamp, mutants};
use serde::{Deserialize, Serialize};

use super::carried::{CommittedWrites, LINK_IDLE, MOST_IN_DOUBT};
use super::staging::Ahead;
use super::{Anchor, Interval, Vote};
use crate::api::{Mutation, TxnError, TxnId};

/// Who is in doubt for longer asks the coordinator.
pub(crate) const DOUBT: Duration = Duration::from_secs(1);

/// What a transaction is to write in a tablet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Writes {
    /// These keys; none if it has only read.
    Keys(BTreeSet<Vec<u8>>),
    /// Keys in this range.
    Within(KeyRange),
    /// The schema of whatever is there.
    Everything,
}

impl Writes {
    pub(crate) fn of(mutations: &[Mutation], ahead: Option<&Ahead>, alters: bool) -> Self {
        match ahead {
            _ if alters => Self::Everything,
            Some(ahead) => Self::Within(ahead.span.clone()),
            None => Self::Keys(mutations.iter().map(|change| change.key().to_vec()).collect()),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Keys(keys) if keys.is_empty())
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Keys(keys) => keys.contains(key),
            Self::Within(span) => span.contains(key),
            Self::Everything => true,
        }
    }

    pub(crate) fn meets(&self, range: &KeyRange) -> bool {
        let keys = match self {
            Self::Keys(keys) => keys,
            Self::Within(span) => return span.overlaps(range),
            Self::Everything => return true,
        };
        let from = (Bound::Included(range.start.as_slice()), Bound::Unbounded);
        keys.range::<[u8], _>(from).next().is_some_and(|key| range.contains(key))
    }
}

/// A transaction that has voted to commit, until its outcome is applied and visible.
#[derive(Clone, Debug)]
pub(crate) struct InDoubt {
    pub(crate) vote: Interval,
    pub(crate) writes: Writes,
    /// The log has to have its outcome.
    pub(crate) logged: bool,
    pub(crate) coordinator: TabletId,
    pub(crate) anchor: Anchor,
    pub(crate) since: Moment,
}

/// What a request to prepare comes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    /// It is the first.
    New,
    /// The same was asked before, and the first request delivers the vote.
    UnderWay,
    /// It has voted.
    Voted(Interval),
}

/// A question to a transaction's coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// An older transaction waits for it: can it be aborted?
    Press(TxnId, TabletId),
    /// What became of it?
    Outcome(TxnId, Anchor),
}

/// Transactions that take part in a commit here.
#[derive(Debug, Default)]
pub(crate) struct Participant {
    preparing: BTreeSet<TxnId>,
    in_doubt: BTreeMap<TxnId, InDoubt>,
    /// Of those in doubt: their outcome is being logged.
    finishing: BTreeSet<TxnId>,
    /// Of those in doubt: they are committed, visible and without locks.
    released: BTreeMap<TxnId, Released>,
    /// Of those in doubt: the writes that the log does not have, because the coordinator's entry
    /// [carries](super::carried) them.
    unlogged: BTreeMap<TxnId, Vec<Mutation>>,
    /// The coordinators that this leader has made or used a link to.
    links: BTreeMap<TabletId, Link>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    LastUsed(Moment),
    BeingRemoved,
}

/// The outcomes of released transactions, as a log entry has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcomes {
    /// The commit timestamps of those that are prepared in the log.
    pub(crate) prepared: Vec<(TxnId, Timestamp)>,
    /// The writes of the others.
    pub(crate) unlogged: Vec<CommittedWrites>,
}

#[derive(Clone, Copy, Debug)]
struct Released {
    at: Timestamp,
    /// An entry with its outcome was handed to the log, which may have refused it.
    is_submitted: bool,
}

impl Participant {
    /// A transaction is asked for its vote. After [`Asked::New`], [`Participant::prepared`] has to
    /// follow.
    pub(crate) fn prepare(&mut self, txn: TxnId) -> Asked {
        if self.preparing.contains(&txn) || self.unlogged.contains_key(&txn) {
            return Asked::UnderWay;
        }
        if let Some(in_doubt) = self.in_doubt.get(&txn) {
            return Asked::Voted(in_doubt.vote);
        }
        self.preparing.insert(txn);
        Asked::New
    }

    /// Its vote is certain, or refused.
    pub(crate) fn prepared(&mut self, txn: TxnId) {
        self.preparing.remove(&txn);
    }

    /// A transaction is in doubt from here on.
    pub(crate) fn doubt(&mut self, txn: TxnId, in_doubt: InDoubt) {
        self.in_doubt.insert(txn, in_doubt);
    }

    /// It votes for this interval.
    pub(crate) fn votes(&mut self, txn: TxnId, vote: Interval) {
        if let Some(in_doubt) = self.in_doubt.get_mut(&txn) {
            in_doubt.vote = vote;
        }
    }

    /// Its vote, for a coordinator that may have missed it. A vote that came with writes is repeated as
    /// a refusal, which counts only if the first one was lost.
    pub(crate) fn vote_of(&self, txn: TxnId) -> Option<Vote> {
        let in_doubt = self.in_doubt.get(&txn).filter(|_| !self.preparing.contains(&txn))?;
        let is_unlogged = self.unlogged.contains_key(&txn);
        Some(if is_unlogged { Err(TxnError::Conflict) } else { Ok(in_doubt.vote) })
    }

    /// Whether a transaction that is being prepared may use or make the link to its coordinator.
    pub(crate) fn use_link(&mut self, coordinator: TabletId, now: Moment) -> bool {
        let link = self.links.entry(coordinator).or_insert(Link::LastUsed(now));
        if *link == Link::BeingRemoved {
            return false;
        }
        *link = Link::LastUsed(now);
        self.in_doubt.len() < MOST_IN_DOUBT
    }

    /// The links that are to be removed now. [`Participant::unlinked`] has to follow.
    pub(crate) fn unlink(&mut self, now: Moment) -> Vec<TabletId> {
        // A transaction that is not in doubt yet may have chosen any link.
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

    /// The entry that removes these links was applied, or it was refused at `refused`.
    pub(crate) fn unlinked(&mut self, coordinators: &[TabletId], refused: Option<Moment>) {
        for coordinator in coordinators {
            match refused {
                Some(now) => self.links.insert(*coordinator, Link::LastUsed(now)),
                None => self.links.remove(coordinator),
            };
        }
    }

    /// A transaction in doubt votes without logging these writes.
    pub(crate) fn keep_unlogged(&mut self, txn: TxnId, mutations: Vec<Mutation>) {
        if self.in_doubt.contains_key(&txn) {
            self.unlogged.insert(txn, mutations);
        }
    }

    /// Whether a transaction has voted without logging its writes.
    pub(crate) fn is_unlogged(&self, txn: TxnId) -> bool {
        self.unlogged.contains_key(&txn)
    }

    /// Whether writes that are not logged may commit at or below `at`.
    pub(crate) fn has_unlogged_up_to(&self, at: Timestamp) -> bool {
        let votes = self.unlogged.keys().filter_map(|txn| self.in_doubt.get(txn));
        votes.into_iter().any(|txn| txn.vote.min <= at)
    }

    /// What the log has to learn about these commits.
    pub(crate) fn outcomes(&self, commits: Vec<(TxnId, Timestamp)>) -> Outcomes {
        let mut outcomes = Outcomes::default();
        for (txn, at) in commits {
            let Some(mutations) = self.unlogged.get(&txn) else {
                outcomes.prepared.push((txn, at));
                continue;
            };
            // A vote above the commit timestamp answers a late duplicate of the request.
            if self.in_doubt.get(&txn).is_some_and(|txn| txn.vote.min <= at) {
                outcomes.unlogged.push(CommittedWrites { at, mutations: mutations.clone() });
            }
        }
        outcomes
    }

    /// It is in doubt no more.
    pub(crate) fn settled(&mut self, txn: TxnId) {
        self.in_doubt.remove(&txn);
        self.finishing.remove(&txn);
        self.released.remove(&txn);
        self.unlogged.remove(&txn);
    }

    /// A transaction in doubt has committed at `at`, and is visible although the log does not say so.
    pub(crate) fn release(&mut self, txn: TxnId, at: Timestamp) {
        if self.in_doubt.contains_key(&txn) {
            self.released.entry(txn).or_insert(Released { at, is_submitted: false });
        }
    }

    /// The outcomes of the released transactions that write to any of these ranges.
    pub(crate) fn released_in(&self, ranges: &[KeyRange]) -> Outcomes {
        let meets = |txn: &InDoubt| ranges.iter().any(|range| txn.writes.meets(range));
        let found =
            self.released.iter().filter(|(txn, _)| self.in_doubt.get(txn).is_some_and(meets));
        self.outcomes(found.map(|(txn, released)| (*txn, released.at)).collect())
    }

    /// The outcomes that travel with the next entry: those of prepared transactions that no entry has
    /// taken yet, and all on whose writes it depends, because the log may have refused an earlier entry.
    ///
    /// Outcomes from the entry's own timestamp `at` on wait for a later one. The entry does not depend
    /// on them, and would be refused behind them.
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
    pub(crate) fn is_logged(&self, txn: TxnId) -> Option<bool> {
        self.in_doubt.get(&txn).map(|in_doubt| in_doubt.logged)
    }

    /// The outcome of a transaction in doubt is about to be logged. False if somebody is at it already.
    /// [`Participant::settled`] or [`Participant::unfinished`] has to follow.
    pub(crate) fn finish(&mut self, txn: TxnId) -> bool {
        self.finishing.insert(txn)
    }

    /// The outcome could not be logged.
    pub(crate) fn unfinished(&mut self, txn: TxnId) {
        self.finishing.remove(&txn);
    }

    /// Whom a read of `range` at `at` has to wait for.
    pub(crate) fn in_the_way(&self, range: &KeyRange, at: Timestamp) -> BTreeSet<TxnId> {
        if mutants::is("doubt-ignored") {
            return BTreeSet::new();
        }
        let writes = |txn: &InDoubt| txn.vote.min <= at && txn.writes.meets(range);
        let unreleased = self.in_doubt.iter().filter(|(id, _)| !self.released.contains_key(id));
        unreleased.filter(|(_, txn)| writes(txn)).map(|(id, _)| *id).collect()
    }

    /// The highest timestamp below everything that may yet be written by those in doubt.
    pub(crate) fn certain(&self) -> Option<Timestamp> {
        let writers = self.in_doubt.iter().filter(|(_, txn)| !txn.writes.is_empty());
        writers.map(|(id, txn)| self.released.get(id).map_or(txn.vote.min, |it| it.at).prev()).min()
    }

    /// The coordinator of a transaction in doubt, unless its outcome is known.
    pub(crate) fn undecided_at(&self, txn: TxnId) -> Option<TabletId> {
        let in_doubt = self.in_doubt.get(&txn).filter(|_| !self.finishing.contains(&txn))?;
        Some(in_doubt.coordinator)
    }

    /// Whether there is nothing to see to.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_doubt.is_empty() && self.links.is_empty()
    }

    /// Whether any transaction is in doubt.
    pub(crate) fn has_doubts(&self) -> bool {
        !self.in_doubt.is_empty()
    }

    /// What there is to ask; older transactions wait for those in `pressed`.
    pub(crate) fn tick(&self, now: Moment, pressed: &BTreeSet<TxnId>) -> Vec<Question> {
        let ask = |(txn, in_doubt): (&TxnId, &InDoubt)| {
            let press = Question::Press(*txn, in_doubt.coordinator);
            let outcome = || Question::Outcome(*txn, in_doubt.anchor.clone());
            let known = self.finishing.contains(txn);
            let overdue = now.since(in_doubt.since) >= DOUBT && !known;
            [pressed.contains(txn).then_some(press), overdue.then(outcome)]
        };
        self.in_doubt.iter().flat_map(ask).flatten().collect()
    }
}
