//! The coordinator of two-phase commit.
//!
//! A pure state machine: what happens goes in, what is to be done comes out ([`Effect`]). It knows the
//! votes of transactions that may commit, and the outcomes of those that have ended, for as long as
//! somebody may ask. What the log says comes first wherever both say something.
//!
//! ```text
//!   asked ──────┐
//!   votes ──────┼──▶ all are in, own locks held ──▶ Choose ──▶ (log) ──▶ remember ──▶ Tell ──▶ Forget
//!   own locks ──┘    one refuses, it is late, or an older one waits ──▶ Refuse
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{Moment, Timestamp};
use serde::{Deserialize, Serialize};

use super::carried::Carried;
use super::{Decided, Interval, Vote};
use crate::api::{TxnError, TxnId};
use crate::waits::Served;

/// Nobody asks for a commit any more so long after it could first have been asked for: the gateway's
/// patience is over, and copies on the network are gone.
pub(crate) const LATE: Duration = Duration::from_secs(20);

/// An outcome is remembered for so long after it could last be decided: a gateway that had no answer
/// asks for half of it.
pub(crate) const REMEMBERED: Duration = Duration::from_mins(1);

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// All can agree to a timestamp in this interval: choose one, and log the outcome.
    Choose(TxnId, Interval),
    /// It can't be committed.
    Refuse(TxnId, TxnError),
    /// These participants have to hear of the outcome.
    Tell(Decided),
    /// Nobody asks for this outcome any more.
    Forget(TxnId),
}

/// What a leader reports of a committing transaction. Both together may be a deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Contention {
    /// An older transaction waits for one of its locks.
    BlocksOlder,
    /// It waits for a lock in this tablet.
    WaitsIn(TabletId),
}

/// Transactions that are coordinated here.
#[derive(Debug, Default)]
pub(crate) struct Coordinator {
    open: BTreeMap<TxnId, Open>,
    /// The outcomes that some participant has yet to hear of.
    untold: BTreeMap<TxnId, Untold>,
    /// The others, with the time at which they expired.
    told: BTreeMap<TxnId, Timestamp>,
    /// The same in the order of that time.
    by_expiry: BTreeSet<(Timestamp, TxnId)>,
}

/// One whose outcome isn't known yet.
#[derive(Debug)]
struct Open {
    since: Moment,
    votes: BTreeMap<TabletId, Vote>,
    /// The writes that came with those votes.
    carried: Vec<Carried>,
    /// Somebody older waits for what it has prepared.
    pressed: bool,
    /// See [`Contention`].
    blocks_older: bool,
    waits_in: BTreeSet<TabletId>,
    /// See [`Interval::voter`].
    last_voter: Option<(NodeId, Served)>,
    asked: Option<Asked>,
}

/// Its commit was asked for.
#[derive(Debug)]
struct Asked {
    participants: Vec<TabletId>,
    expires: Timestamp,
    /// Its locks here are held and can't be lost.
    locked: bool,
    /// What is to be done was said.
    said: bool,
}

#[derive(Debug)]
struct Untold {
    decided: Decided,
    /// The participants are being told.
    telling: bool,
}

impl Open {
    fn new(since: Moment) -> Self {
        let (votes, carried, pressed, blocks_older, waits_in, asked) = Default::default();
        Self { since, votes, carried, pressed, blocks_older, waits_in, last_voter: None, asked }
    }

    /// What comes of it so far.
    fn say(&mut self, txn: TxnId) -> Option<Effect> {
        let asked = self.asked.as_mut().filter(|asked| !asked.said)?;
        let refusal = self.votes.values().find_map(|vote| vote.as_ref().err().cloned());
        let (min, until, lock_wait) = (Timestamp::MIN, Timestamp::MAX, Duration::ZERO);
        let mut agreed = Interval { min, until, lock_wait, voter: self.last_voter };
        let mut all = asked.locked;
        for participant in &asked.participants {
            match self.votes.get(participant) {
                Some(Ok(vote)) => {
                    agreed.min = agreed.min.max(vote.min);
                    agreed.until = agreed.until.min(vote.until);
                    agreed.lock_wait += vote.lock_wait;
                }
                _ => all = false,
            }
        }
        let still_waits = |tablet: &TabletId| match asked.participants.contains(tablet) {
            true => !self.votes.contains_key(tablet),
            false => !asked.locked,
        };
        let may_deadlock = self.blocks_older && self.waits_in.iter().any(still_waits);
        let effect = match refusal {
            Some(refusal) => Effect::Refuse(txn, refusal),
            None if all => Effect::Choose(txn, agreed),
            None if self.pressed || may_deadlock => Effect::Refuse(txn, TxnError::Conflict),
            None => return None,
        };
        asked.said = true;
        Some(effect)
    }
}

impl Coordinator {
    fn open(&mut self, txn: TxnId, now: Moment) -> &mut Open {
        self.open.entry(txn).or_insert_with(|| Open::new(now))
    }

    /// Whether a vote or the commit of a transaction has arrived, and it is not decided yet.
    pub(crate) fn knows(&self, txn: TxnId) -> bool {
        self.open.contains_key(&txn)
    }

    /// Whether any undecided transaction was first heard of within `recent`. An older one may be only
    /// a late vote for a transaction that has ended.
    pub(crate) fn is_collecting(&self, now: Moment, recent: Duration) -> bool {
        self.open.values().any(|open| now.since(open.since) < recent)
    }

    /// What comes of a transaction as it stands, if that wasn't said yet.
    pub(crate) fn say(&mut self, txn: TxnId) -> Option<Effect> {
        self.open.get_mut(&txn)?.say(txn)
    }

    /// A commit is asked for, over these other tablets; nothing is decided after `expires`. False if it
    /// was asked for before and isn't over. Some may have voted already: [`Coordinator::say`] tells.
    pub(crate) fn ask(
        &mut self,
        txn: TxnId,
        participants: Vec<TabletId>,
        expires: Timestamp,
        now: Moment,
    ) -> bool {
        let open = self.open(txn, now);
        if open.asked.is_some() {
            return false;
        }
        open.asked = Some(Asked { participants, expires, locked: false, said: false });
        true
    }

    /// A participant has voted; its first word counts.
    pub(crate) fn vote(
        &mut self,
        txn: TxnId,
        by: TabletId,
        vote: Vote,
        now: Moment,
    ) -> Option<Effect> {
        let open = self.open(txn, now);
        open.last_voter =
            open.votes.entry(by).or_insert(vote).as_ref().ok().and_then(|it| it.voter);
        self.say(txn)
    }

    /// Keeps the writes of a participant that is about to [vote](Self::vote), unless it has voted before.
    pub(crate) fn carry(&mut self, txn: TxnId, carried: Carried, now: Moment) {
        let open = self.open(txn, now);
        if !open.votes.contains_key(&carried.tablet) {
            open.carried.push(carried);
        }
    }

    /// The writes that the decision to commit has to carry.
    pub(crate) fn take_carried(&mut self, txn: TxnId) -> Vec<Carried> {
        self.open.get_mut(&txn).map(|open| std::mem::take(&mut open.carried)).unwrap_or_default()
    }

    /// Its locks here are held, and can't be lost any more.
    pub(crate) fn locked(&mut self, txn: TxnId) -> Option<Effect> {
        if let Some(asked) = self.open.get_mut(&txn).and_then(|open| open.asked.as_mut()) {
            asked.locked = true;
        }
        self.say(txn)
    }

    /// An older transaction waits for what this one has prepared: unless all votes are in, it is
    /// aborted.
    pub(crate) fn press(&mut self, txn: TxnId) -> Option<Effect> {
        self.open.get_mut(&txn)?.pressed = true;
        self.say(txn)
    }

    /// A leader reports contention. A transaction that may be deadlocked is aborted.
    pub(crate) fn contended(
        &mut self,
        txn: TxnId,
        contention: Contention,
        now: Moment,
    ) -> Option<Effect> {
        match contention {
            // This often comes after the transaction's end, and must not open it again.
            Contention::BlocksOlder => self.open.get_mut(&txn)?.blocks_older = true,
            Contention::WaitsIn(tablet) => _ = self.open(txn, now).waits_in.insert(tablet),
        }
        self.say(txn)
    }

    /// Whether a commit was asked for, and can still be aborted.
    pub(crate) fn is_undecided(&self, txn: TxnId) -> bool {
        self.open.get(&txn).and_then(|open| open.asked.as_ref()).is_some_and(|asked| !asked.said)
    }

    /// Whether an outcome is about to be known. If not, and the log says nothing either, it is to be
    /// aborted there before anybody is told that nothing is known.
    pub(crate) fn is_pending(&self, txn: TxnId) -> bool {
        self.open.get(&txn).is_some_and(|open| open.asked.is_some())
    }

    /// It is over here, whatever came of it.
    pub(crate) fn end(&mut self, txn: TxnId) {
        self.open.remove(&txn);
    }

    /// The log holds an outcome. `telling`: somebody tells the participants at present.
    pub(crate) fn remember(&mut self, decided: Decided, telling: bool) {
        let txn = decided.txn;
        if self.told.contains_key(&txn) || self.untold.contains_key(&txn) {
            return;
        }
        if decided.commit.is_some() && !decided.participants.is_empty() {
            self.untold.insert(txn, Untold { decided, telling });
        } else {
            self.keep_until_expired(&decided);
        }
    }

    fn keep_until_expired(&mut self, decided: &Decided) {
        self.told.insert(decided.txn, decided.expires);
        self.by_expiry.insert((decided.expires, decided.txn));
    }

    /// Everybody was told of an outcome, or not.
    pub(crate) fn told(&mut self, txn: TxnId, all: bool) {
        let Some(untold) = self.untold.remove(&txn) else { return };
        if all {
            self.keep_until_expired(&untold.decided);
        } else {
            self.untold.insert(txn, Untold { telling: false, ..untold });
        }
    }

    /// Outcomes are gone from the log.
    pub(crate) fn forgotten(&mut self, txns: &[TxnId]) {
        for txn in txns {
            self.untold.remove(txn);
            if let Some(expires) = self.told.remove(txn) {
                self.by_expiry.remove(&(expires, *txn));
            }
        }
    }

    /// Whether somebody has yet to hear of an outcome from here.
    pub(crate) fn is_owed(&self) -> bool {
        !self.open.is_empty() || !self.untold.is_empty()
    }

    /// Whether there is nothing to see to.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_owed() && self.told.is_empty()
    }

    /// Time goes by; `earliest` has certainly passed.
    pub(crate) fn tick(&mut self, now: Moment, earliest: Timestamp) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.open.retain(|_, open| open.asked.is_some() || now.since(open.since) <= LATE);
        for (txn, open) in &mut self.open {
            if let Some(asked) = open.asked.as_mut().filter(|asked| !asked.said)
                && earliest > asked.expires
            {
                asked.said = true;
                effects.push(Effect::Refuse(*txn, TxnError::Conflict));
            }
        }
        for untold in self.untold.values_mut().filter(|untold| !untold.telling) {
            untold.telling = true;
            effects.push(Effect::Tell(untold.decided.clone()));
        }
        let is_over = |(expires, _): &&(Timestamp, TxnId)| earliest > expires.plus(REMEMBERED);
        effects.extend(self.by_expiry.iter().take_while(is_over).map(|it| Effect::Forget(it.1)));
        effects
    }
}
