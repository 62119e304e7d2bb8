//! The coordinator of two-phase commit, as a pure state machine that turns events into [`Effect`]s.
//!
//! It collects the votes of undecided transactions, and tracks decisions until they can be deleted. It
//! exists only in the leader's memory, and the tablet's log takes precedence over it.
//!
//! ```text
//!   request ────┐
//!   votes ──────┼──▶ all are in ──▶ Commit ──▶ (log) ──▶ remember ──▶ Notify ──▶ Forget
//!   own locks ──┘    a refusal, the expiry, a wound or a possible deadlock ──▶ Abort
//! ```
//!
//! # Deadlocks under wound-wait
//!
//! A committing transaction *pins* its locks in each tablet, after which wound-wait cannot wound it
//! there. It may still wait for a lock in another tablet, so deadlocks are possible. In every such
//! deadlock, a pinned transaction blocks an older one. Leaders report [`Contention`] when a
//! committing transaction waits for a lock, and when it blocks an older transaction. The
//! coordinator aborts a transaction that does both. It assumes that a reported wait lasts until
//! that tablet's vote arrives. If a report is lost, periodic recovery [wounds](Coordinator::wound)
//! the transaction a little later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{Moment, Timestamp};
use serde::{Deserialize, Serialize};

use super::messages::{Ballot, Decided, Interval, Vote};
use crate::api::{ConflictCause, TxnError, TxnId};
use crate::spanner::commit::one_entry::messages::Carried;
use crate::waits::Served;

/// An upper bound on how long a commit request is valid. It must exceed `gateway::EXPIRY`, from
/// which the gateway computes the request's deadline. If a transaction's request has not arrived,
/// the coordinator keeps its votes or its abort record this long.
pub(crate) const REQUEST_LIFETIME: Duration = Duration::from_secs(20);

/// How long a decision is kept after its commit request has expired. A gateway that got no response
/// polls for the outcome until `RETENTION / 2` after the expiry.
pub(crate) const RETENTION: Duration = Duration::from_mins(1);

/// An action for the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// All participants accept the commit timestamps in this interval. Choose one, and log the
    /// decision.
    Commit(TxnId, Interval),
    /// Abort the transaction with this error.
    Abort(TxnId, TxnError),
    /// Send this decision to its participants.
    Notify(Decided),
    /// Delete the transaction's decision record.
    Forget(TxnId),
}

/// A lock conflict of a committing transaction. A transaction with both kinds of conflict may be
/// deadlocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Contention {
    /// An older transaction waits for a lock that the committing transaction holds.
    BlocksOlder,
    /// The committing transaction waits for a lock in the given tablet.
    WaitsIn(TabletId),
}

/// The transactions that one tablet coordinates.
#[derive(Debug, Default)]
pub(crate) struct Coordinator {
    voting: BTreeMap<TxnId, Voting>,
    /// The commits that some participant has not acknowledged.
    unacked: BTreeMap<TxnId, Unacknowledged>,
    /// The decisions that need no more acknowledgements, each with the expiry of its commit
    /// request. They are kept for `RETENTION` after that expiry.
    retained: BTreeMap<TxnId, Timestamp>,
    /// An index of `retained` by expiry.
    by_expiry: BTreeSet<(Timestamp, TxnId)>,
}

/// A transaction whose votes are being collected. They can arrive before its commit request.
#[derive(Debug)]
struct Voting {
    since: Moment,
    votes: BTreeMap<TabletId, Vote>,
    /// The writes that participants sent with their votes instead of logging them. The coordinator
    /// logs them with its decision (one-entry commit).
    carried: Vec<Carried>,
    /// Whether an abort was requested, because the transaction blocks an older one or was canceled.
    /// The request has no effect if the transaction is already able to commit.
    is_wounded: bool,
    /// Whether a leader has reported [`Contention`] in which this transaction blocks an older one.
    blocks_older: bool,
    waits_in: BTreeSet<TabletId>,
    /// For statistics: the node that sent the latest vote, and the time that it spent preparing
    /// ([`Interval::voter`]).
    last_voter: Option<(NodeId, Served)>,
    request: Option<CommitRequest>,
}

#[derive(Debug)]
struct CommitRequest {
    participants: Vec<TabletId>,
    expires: Timestamp,
    /// Whether the transaction holds its locks in the coordinator's own tablet, and can no longer
    /// be wounded there.
    locked: bool,
    /// Whether [`Effect::Commit`] or [`Effect::Abort`] was returned. That happens only once.
    is_decided: bool,
}

#[derive(Debug)]
struct Unacknowledged {
    decided: Decided,
    /// Whether a task is notifying the participants.
    is_notifying: bool,
}

impl Voting {
    fn new(since: Moment) -> Self {
        let (votes, carried, is_wounded, blocks_older, waits_in, request) = Default::default();
        Self {
            since,
            votes,
            carried,
            is_wounded,
            blocks_older,
            waits_in,
            last_voter: None,
            request,
        }
    }

    /// Returns the decision the first time that the votes determine one.
    fn evaluate(&mut self, txn: TxnId) -> Option<Effect> {
        let request = self.request.as_mut().filter(|request| !request.is_decided)?;
        let refusal = self.votes.values().find_map(|vote| vote.as_ref().err().cloned());
        let (min, until, lock_wait) = (Timestamp::MIN, Timestamp::MAX, Duration::ZERO);
        let mut agreed = Interval { min, until, lock_wait, voter: self.last_voter };
        let mut all = request.locked;
        for participant in &request.participants {
            match self.votes.get(participant) {
                Some(Ok(vote)) => {
                    agreed.min = agreed.min.max(vote.min);
                    agreed.until = agreed.until.min(vote.until);
                    agreed.lock_wait += vote.lock_wait;
                }
                _ => all = false,
            }
        }
        let still_waits = |tablet: &TabletId| match request.participants.contains(tablet) {
            true => !self.votes.contains_key(tablet),
            false => !request.locked,
        };
        let may_deadlock = self.blocks_older && self.waits_in.iter().any(still_waits);
        let effect = match refusal {
            Some(refusal) => Effect::Abort(txn, refusal),
            None if all => Effect::Commit(txn, agreed),
            None if self.is_wounded || may_deadlock => {
                Effect::Abort(txn, ConflictCause::Wound.into_error())
            }
            None => return None,
        };
        request.is_decided = true;
        Some(effect)
    }
}

impl Coordinator {
    fn voting(&mut self, txn: TxnId, now: Moment) -> &mut Voting {
        self.voting.entry(txn).or_insert_with(|| Voting::new(now))
    }

    /// Whether the coordinator is tracking a transaction: from the first message about it until
    /// its commit has ended.
    pub(crate) fn knows(&self, txn: TxnId) -> bool {
        self.voting.contains_key(&txn)
    }

    /// Whether the first message about any undecided transaction arrived less than `recent` ago.
    /// Older entries of `voting` are ignored, because they may be late votes for transactions that
    /// have ended.
    pub(crate) fn is_collecting(&self, now: Moment, recent: Duration) -> bool {
        self.voting.values().any(|voting| now.since(voting.since) < recent)
    }

    /// Returns a transaction's decision the first time that the votes determine one.
    pub(crate) fn evaluate(&mut self, txn: TxnId) -> Option<Effect> {
        self.voting.get_mut(&txn)?.evaluate(txn)
    }

    /// Registers a commit request, and returns false for a duplicate. The caller must then
    /// [evaluate](Self::evaluate) the votes that have arrived earlier.
    pub(crate) fn begin(
        &mut self,
        txn: TxnId,
        participants: Vec<TabletId>,
        expires: Timestamp,
        now: Moment,
    ) -> bool {
        let voting = self.voting(txn, now);
        if voting.request.is_some() {
            return false;
        }
        voting.request =
            Some(CommitRequest { participants, expires, locked: false, is_decided: false });
        true
    }

    /// Records a participant's vote, and the writes that came with it. Only its first vote counts.
    pub(crate) fn on_vote(
        &mut self,
        txn: TxnId,
        by: TabletId,
        (vote, carried): Ballot,
        now: Moment,
    ) -> Option<Effect> {
        let voting = self.voting(txn, now);
        voting.carried.extend(carried.filter(|_| !voting.votes.contains_key(&by)));
        voting.last_voter =
            voting.votes.entry(by).or_insert(vote).as_ref().ok().and_then(|it| it.voter);
        self.evaluate(txn)
    }

    /// Takes the writes that participants sent with their votes instead of logging them. The caller
    /// must log them with the decision.
    pub(crate) fn take_carried(&mut self, txn: TxnId) -> Vec<Carried> {
        self.voting.get_mut(&txn).map_or_default(|voting| std::mem::take(&mut voting.carried))
    }

    /// Records that a transaction holds its locks in the coordinator's own tablet, and can no
    /// longer be wounded there. Returns the decision if this event determines it.
    pub(crate) fn on_locked(&mut self, txn: TxnId) -> Option<Effect> {
        if let Some(request) = self.voting.get_mut(&txn).and_then(|voting| voting.request.as_mut())
        {
            request.locked = true;
        }
        self.evaluate(txn)
    }

    /// Aborts a transaction that blocks an older one or was canceled. Does nothing if the
    /// transaction can already commit: all votes are in, and it has its locks in this tablet.
    pub(crate) fn wound(&mut self, txn: TxnId) -> Option<Effect> {
        self.voting.get_mut(&txn)?.is_wounded = true;
        self.evaluate(txn)
    }

    /// Records a lock conflict that a tablet's leader has reported. Returns an abort if the
    /// transaction may now be deadlocked.
    pub(crate) fn on_contention(
        &mut self,
        txn: TxnId,
        contention: Contention,
        now: Moment,
    ) -> Option<Effect> {
        match contention {
            // This report often arrives after the transaction has ended, so it must not add the
            // transaction to `voting`.
            Contention::BlocksOlder => self.voting.get_mut(&txn)?.blocks_older = true,
            Contention::WaitsIn(tablet) => _ = self.voting(txn, now).waits_in.insert(tablet),
        }
        self.evaluate(txn)
    }

    /// Whether the transaction's commit request has arrived, and the coordinator can still abort
    /// it.
    pub(crate) fn is_undecided(&self, txn: TxnId) -> bool {
        self.voting
            .get(&txn)
            .and_then(|voting| voting.request.as_ref())
            .is_some_and(|request| !request.is_decided)
    }

    /// The transactions that are undecided after more than `limit`.
    pub(crate) fn overdue(&self, now: Moment, limit: Duration) -> Vec<TxnId> {
        let old = self.voting.iter().filter(|(_, voting)| now.since(voting.since) > limit);
        old.map(|(txn, _)| *txn).filter(|txn| self.is_undecided(*txn)).collect()
    }

    /// Whether this leader is processing the transaction's commit request.
    pub(crate) fn is_pending(&self, txn: TxnId) -> bool {
        self.voting.get(&txn).is_some_and(|voting| voting.request.is_some())
    }

    /// Forgets a transaction's request and votes.
    pub(crate) fn end(&mut self, txn: TxnId) {
        self.voting.remove(&txn);
    }

    /// Starts tracking a logged decision. `is_notifying` means that a task is already sending it to
    /// the participants, so `tick` need not ask for that.
    pub(crate) fn remember(&mut self, decided: Decided, is_notifying: bool) {
        let txn = decided.txn;
        if self.retained.contains_key(&txn) || self.unacked.contains_key(&txn) {
            return;
        }
        if decided.commit.is_some() && !decided.participants.is_empty() {
            self.unacked.insert(txn, Unacknowledged { decided, is_notifying });
        } else {
            self.keep_until_expired(&decided);
        }
    }

    fn keep_until_expired(&mut self, decided: &Decided) {
        self.retained.insert(decided.txn, decided.expires);
        self.by_expiry.insert((decided.expires, decided.txn));
    }

    /// Records the end of a round of notifications, and whether `all` participants have
    /// acknowledged.
    pub(crate) fn on_notified(&mut self, txn: TxnId, all: bool) {
        let Some(unacked) = self.unacked.remove(&txn) else { return };
        if all {
            self.keep_until_expired(&unacked.decided);
        } else {
            self.unacked.insert(txn, Unacknowledged { is_notifying: false, ..unacked });
        }
    }

    /// Records that these decisions were deleted from the replicated state.
    pub(crate) fn on_forgotten(&mut self, txns: &[TxnId]) {
        for txn in txns {
            self.unacked.remove(txn);
            if let Some(expires) = self.retained.remove(txn) {
                self.by_expiry.remove(&(expires, *txn));
            }
        }
    }

    /// Whether any transaction is undecided, or any commit is unacknowledged.
    pub(crate) fn has_unresolved(&self) -> bool {
        !self.voting.is_empty() || !self.unacked.is_empty()
    }

    /// Whether periodic recovery has nothing to do.
    pub(crate) fn is_idle(&self) -> bool {
        !self.has_unresolved() && self.retained.is_empty()
    }

    /// Returns the aborts, notifications and deletions that are due. `earliest` is
    /// `TT.now().earliest`.
    pub(crate) fn tick(&mut self, now: Moment, earliest: Timestamp) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.voting.retain(|_, voting| {
            voting.request.is_some() || now.since(voting.since) <= REQUEST_LIFETIME
        });
        for (txn, voting) in &mut self.voting {
            if let Some(request) = voting.request.as_mut().filter(|request| !request.is_decided)
                && earliest > request.expires
            {
                request.is_decided = true;
                effects.push(Effect::Abort(*txn, TxnError::Conflict));
            }
        }
        for unacked in self.unacked.values_mut().filter(|unacked| !unacked.is_notifying) {
            unacked.is_notifying = true;
            effects.push(Effect::Notify(unacked.decided.clone()));
        }
        let is_over = |(expires, _): &&(Timestamp, TxnId)| earliest > expires.plus(RETENTION);
        effects.extend(self.by_expiry.iter().take_while(is_over).map(|it| Effect::Forget(it.1)));
        effects
    }
}
