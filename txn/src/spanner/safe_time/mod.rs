//! Safe time: the timestamp up to which a replica can serve reads without asking the leader
//! (Corbett et al., *Spanner*, OSDI 2012, sections 4.1.3 and 4.2.4).
//!
//! # Closed timestamps
//!
//! A leader *closes* a timestamp t by guaranteeing that every write that it has not applied yet
//! will be above t. It publishes t with its applied log index i:
//!
//! > A replica that has applied the log through i has every version at or below t.
//!
//! A replica's safe time is the highest t whose i it has applied. The index corresponds to the
//! paper's `t_paxos_safe`, and the limit from prepared transactions to `t_tm_safe`.
//!
//! ```text
//!   log of the leader      ── w1 ── w2 ── p ── w3 ── w4 ──▶     p: prepared, at 45 or above
//!   timestamps                10    20    45   50    60
//!   applied                            i ─┘
//!   may be closed now         up to 44: below p, below w3 and w4, and not above the clock
//! ```
//!
//! The leader (`reads::close_timestamp`) chooses t
//!
//! * below `TT.now().earliest`, so that t delays no later commit (except in global tables, whose
//!   read leases close future timestamps);
//! * below every assigned timestamp whose write is not applied yet, and below the prepare timestamp
//!   of every transaction in doubt;
//! * within its leader lease, so that later leaders start above t.
//!
//! The leader reads i only after it has chosen t. Entry i is committed, so the guarantee above
//! stays true under any later leader, and a closed timestamp needs no term. It needs no descriptor
//! generation either:
//!
//! * *Split.* If the leader closed t before it applied the split, the new tablet writes only above
//!   t. A replica that has not applied the split may therefore serve the whole old range at t. If
//!   the leader closed t afterwards, a replica that has reached i has applied the split too. The
//!   new tablet starts without closed timestamps.
//! * *Merge.* The left tablet absorbs the right one's rows at a timestamp m above every timestamp
//!   that either has assigned or closed. The left tablet closes nothing at or above m before that
//!   entry is applied. The right tablet is frozen and closes nothing, because its closed timestamp
//!   could otherwise exceed the timestamps of the left one's later writes.
//! * Remaining replicas of the right tablet may serve reads up to their safe time until they are
//!   removed. A read takes the range, the rows and the garbage collection horizon from one storage
//!   snapshot, and the removal deletes all three in one batch.
//!
//! # Distribution
//!
//! Every [`INTERVAL`], a node sends each peer one timestamp, and the set of its tablets that are
//! closed up to it. Only changes of that set are sent ([`Sender`], [`Receiver`]), so an idle tablet
//! adds nothing to the message. A busy tablet has a timestamp of its own. The messages of a
//! *session* are numbered, and the first has the whole set. If one is not acknowledged, a new
//! session begins.
//! The closed timestamps of earlier sessions stay valid. A node whose tablets are all idle closes them
//! [together](idle), without visiting each.
//!
//! # Limits
//!
//! * Like leader leases, closed timestamps are correct only while every clock's error is within its
//!   ε.
//! * The system tablet closes no timestamps, so that an empty cluster sends no messages. Its leader
//!   serves all its reads.
//! * A transaction in doubt holds back the safe time of its tablets.
//! * Safe time is not stored. A restarted replica learns it from the next message.

mod idle;
pub(crate) mod publisher;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

/// How often timestamps are closed. A follower's safe time lags by up to this interval plus the
/// one-way delay, and by another interval after a lost message.
pub(crate) const INTERVAL: Duration = Duration::from_millis(300);

/// A closed timestamp: a replica that has applied the log through `index` has every version at or
/// below `at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Closed {
    pub(crate) at: Timestamp,
    pub(crate) index: u64,
}

/// A message with the closed timestamps of the tablets that a node leads. Idle tablets form a set
/// that shares one timestamp, and only the changes of that set are sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Closing {
    /// Identifies a sequence of messages. It is never 0.
    session: u64,
    /// The message's number in its session. Message 0 starts from an empty set.
    number: u64,
    /// The closed timestamp of all tablets in the set.
    at: Timestamp,
    /// The tablets that leave the set.
    removed: Vec<TabletId>,
    /// The tablets that join the set or have a new log index.
    added: Vec<(TabletId, u64)>,
    /// The tablets outside the set, each with its own closed timestamp. Unchanged ones are omitted.
    own: Vec<(TabletId, Closed)>,
}

/// The closed timestamps that this node has sent to one peer, from which it computes the next
/// message.
#[derive(Debug)]
pub(crate) struct Sender {
    session: u64,
    /// The number of the next message.
    number: u64,
    set: BTreeMap<TabletId, u64>,
    own: BTreeMap<TabletId, Closed>,
}

impl Sender {
    /// Starts a session. A restarted node must use a different `session`.
    pub(crate) fn new(session: u64) -> Self {
        Self { session: session.max(1), number: 0, set: BTreeMap::new(), own: BTreeMap::new() }
    }

    /// The next message, if there is anything to send. The tablets in `set` are closed up to `at`,
    /// and those in `own` have their own timestamps.
    pub(crate) fn next(
        &mut self,
        at: Timestamp,
        set: BTreeMap<TabletId, u64>,
        own: BTreeMap<TabletId, Closed>,
    ) -> Option<Closing> {
        if set.is_empty() && own.is_empty() && self.set.is_empty() {
            return None;
        }
        let before = |tablet: &TabletId| self.set.get(tablet);
        let added = set.iter().filter(|(tablet, index)| before(tablet) != Some(index));
        let added = added.map(|(tablet, index)| (*tablet, *index)).collect();
        let removed = self.set.keys().filter(|tablet| !set.contains_key(tablet)).copied().collect();
        let news = own.iter().filter(|(tablet, closed)| self.own.get(tablet) != Some(closed));
        let news = news.map(|(tablet, closed)| (*tablet, *closed)).collect();
        let Self { session, number, .. } = *self;
        self.number += 1;
        (self.set, self.own) = (set, own);
        Some(Closing { session, number, at, removed, added, own: news })
    }

    /// The next message if the set is unchanged, and now closed up to `at`.
    fn extend(&mut self, at: Timestamp) -> Option<Closing> {
        let Self { session, number, .. } = *self;
        (!self.set.is_empty()).then(|| {
            self.number += 1;
            let (removed, added, own) = Default::default();
            Closing { session, number, at, removed, added, own }
        })
    }

    /// Handles an unacknowledged message of `session` by starting a new session, unless `session`
    /// has already been replaced.
    pub(crate) fn failed(&mut self, session: u64) {
        if self.session == session {
            *self = Self::new(session.wrapping_add(1));
        }
    }
}

impl Closing {
    pub(crate) fn session(&self) -> u64 {
        self.session
    }
}

/// The closed timestamps received for one tablet. While the tablet is in a sender's set of idle
/// tablets, the set's current timestamp is stored in `Session`, not here.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    /// The highest closed timestamp whose log index the replica has applied.
    reached: Option<Closed>,
    /// A closed timestamp whose index is not applied yet. It is kept even if one with a higher
    /// index arrives. Otherwise a replica that always lags would never reach the stored index, and
    /// its safe time would never advance.
    ahead: Option<Closed>,
}

impl Known {
    fn note(&mut self, closed: Closed, applied: u64) {
        let (ahead, reached) = (self.ahead.take_if(|a| a.index <= applied), self.reached);
        let news = Some(closed).filter(|closed| closed.index <= applied);
        let reached = [reached, ahead, news].into_iter().flatten();
        self.reached = reached.max_by_key(|closed| closed.at);
        if closed.index > applied
            && self.ahead.is_none_or(|ahead| closed.index <= ahead.index && closed.at > ahead.at)
        {
            self.ahead = Some(closed);
        }
    }

    fn safe(&self, applied: u64) -> Option<Timestamp> {
        let usable = [self.reached, self.ahead].into_iter().flatten();
        usable.filter(|closed| closed.index <= applied).map(|closed| closed.at).max()
    }
}

#[derive(Debug)]
struct Session {
    id: u64,
    /// The number of the next message.
    next: u64,
    at: Timestamp,
    set: BTreeMap<TabletId, u64>,
}

/// The closed timestamps that this node has received, including those of its own leaders.
#[derive(Debug, Default)]
pub(crate) struct Receiver {
    sessions: BTreeMap<NodeId, Session>,
    known: BTreeMap<TabletId, Known>,
}

impl Receiver {
    /// Applies a message, or returns false if an earlier one is missing. `applied` gives the
    /// applied index of a local replica.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        closing: Closing,
        applied: impl Fn(TabletId) -> u64,
    ) -> bool {
        let known = &mut self.known;
        let mut note = |tablet: TabletId, closed: Closed| {
            known.entry(tablet).or_default().note(closed, applied(tablet));
        };
        let session = self.sessions.entry(from).or_insert_with(|| Session {
            id: 0,
            next: 0,
            at: Timestamp::MIN,
            set: BTreeMap::new(),
        });
        let Closing { session: id, number, at, removed, added, own } = closing;
        if number == 0 && id != session.id {
            for (tablet, index) in std::mem::take(&mut session.set) {
                note(tablet, Closed { at: session.at, index });
            }
            (session.id, session.next) = (id, 0);
        }
        if (id, number) != (session.id, session.next) {
            return false;
        }
        session.next += 1;
        for tablet in removed {
            if let Some(index) = session.set.remove(&tablet) {
                note(tablet, Closed { at: session.at, index });
            }
        }
        for (tablet, index) in added {
            if let Some(before) = session.set.insert(tablet, index) {
                note(tablet, Closed { at: session.at, index: before });
            }
        }
        session.at = at;
        for (tablet, closed) in own {
            note(tablet, closed);
        }
        true
    }

    /// The safe time of a replica that has applied its log through `applied`.
    pub(crate) fn safe(&self, tablet: TabletId, applied: u64) -> Option<Timestamp> {
        let in_session = |session: &Session| {
            session.set.get(&tablet).filter(|index| **index <= applied).map(|_| session.at)
        };
        let known = self.known.get(&tablet).and_then(|known| known.safe(applied));
        self.sessions.values().filter_map(in_session).chain(known).max()
    }

    /// Drops the `known` timestamps of tablets that have no replica here.
    pub(crate) fn retain(&mut self, is_here: impl Fn(TabletId) -> bool) {
        self.known.retain(|tablet, _| is_here(*tablet));
    }
}
