//! Two-phase commit over tablets: what is sent, what is logged, and what a coordinator decides.
//!
//! After Spanner (Corbett et al., OSDI 2012, section 4.2.1). The gateway sends prepare to all
//! participants at once and names the coordinator, one of those that write; they answer it directly.
//!
//! # What is promised
//!
//! * *Atomicity*: the transaction ends in one way everywhere. The coordinator's log decides: the first
//!   entry there about a transaction is its outcome, and every later one is answered with it. Who has
//!   prepared asks until it knows; who asks about a transaction that the coordinator knows nothing of
//!   makes it log that it is aborted, before it is told so.
//! * *The commit timestamp* lies in the interval of every vote. `min` is above everything that the
//!   participant has assigned or promised to readers, and until it knows the outcome it lets nobody read
//!   what is to be written at or above it. `until` is the end of its leader's lease: to there it
//!   promises that the locks, which it has held without a break, keep what was read as it was. Later
//!   leaders write above it. With the outcome it raises its floor to the timestamp.
//! * *Visibility*: each tablet shows the commit when its timestamp has certainly passed by its leader's
//!   clock, so one may show it before another. Whoever has seen it there must find it everywhere: a strong
//!   read waits for what is in doubt, and at the coordinator for what it has told of and doesn't show yet.
//! * *Recovery*: what is to be written is in the log of each participant before it votes; its next
//!   leader takes the locks again. Read locks need no log, by `until`. (Those of large transactions are
//!   logged: their votes have no end.)
//!
//! * *A change of the schema* ([`Part::alters`]) writes to all of a tablet: whoever reads there at its
//!   vote or above waits for the outcome, and from then on plans of the older schema are refused.
//!
//! [`coordinator`] and [`participant`] are what a leader keeps in mind for this, and decide; what they
//! say is done by `crate::spanner::tablet::commit`.
//!
//! # Caveats
//!
//! * A coordinator decides nothing after `expires`. It remembers outcomes until every participant knows,
//!   and for as long after `expires` as a gateway that had no answer may ask: who asks later would be
//!   told that nothing was committed.
//! * An abort that nobody asks about is not logged.
//!
//! Transactions that are too large for one entry send their writes ahead ([`staging`]). Small ones over
//! tablets with one leader leave out the participants' entries ([`carried`]).

pub(crate) mod carried;
pub(crate) mod coordinator;
pub(crate) mod participant;
pub(crate) mod staging;
#[cfg(test)]
mod tests;

use std::time::Duration;

use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use self::staging::Ahead;
use super::catalog::Window;
use crate::api::{CommitProtocol, Hold, Mode, Mutation, Stamp, TxnError, TxnId};
use crate::waits::Served;

/// A transaction's part in one tablet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) tablet: TabletId,
    pub(crate) txn: Stamp,
    /// The locks that it has here already; without them it is over.
    pub(crate) held: Option<Hold>,
    /// The tables concerned, each with the schema version that was planned under.
    pub(crate) schema: Vec<(u64, u64)>,
    /// The changes, at most one per key.
    pub(crate) mutations: Vec<Mutation>,
    /// Those that the tablet has already, in place of `mutations`.
    pub(crate) ahead: Option<Ahead>,
    /// From its commit on the tablet refuses plans of older schema versions than these, whether
    /// anything is written there or not.
    pub(crate) alters: bool,
    /// Something was sent ahead, here or elsewhere: the vote must hold for as long as it takes.
    pub(crate) large: bool,
}

impl Part {
    /// A key that it writes, if it writes any.
    pub(crate) fn first_key(&self) -> Option<&[u8]> {
        let sent = self.ahead.as_ref().map(|ahead| ahead.span.start.as_slice());
        sent.or_else(|| self.mutations.first().map(Mutation::key))
    }
}

/// Where the outcome of a transaction is to be found: in the tablet that holds this key.
pub(crate) type Anchor = Vec<u8>;

/// Asks a participant to prepare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Prepare {
    pub(crate) part: Part,
    pub(crate) coordinator: TabletId,
    pub(crate) anchor: Anchor,
    /// The coordinator's entry may [carry](carried) the writes.
    pub(crate) may_be_carried: bool,
}

/// Asks the coordinator to commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub(crate) part: Part,
    pub(crate) anchor: Anchor,
    /// The others.
    pub(crate) participants: Vec<TabletId>,
    pub(crate) protocol: CommitProtocol,
    /// The commit timestamp lies above this.
    pub(crate) after: Timestamp,
    /// And at or below this.
    pub(crate) latest: Timestamp,
    /// And in this window or a later one, if the commit relies on the catalog lease.
    pub(crate) window: Option<Window>,
    /// Nothing is decided later.
    pub(crate) expires: Timestamp,
}

/// What a participant can agree to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Interval {
    pub(crate) min: Timestamp,
    /// Below this.
    pub(crate) until: Timestamp,
    /// How long it has waited for its locks.
    pub(crate) lock_wait: Duration,
    /// The node that has voted, and its waits. Of several votes, those of the last to arrive.
    pub(crate) voter: Option<(NodeId, Served)>,
}

impl Interval {
    /// That of a participant that has yet to say how far it goes, or needn't any more.
    pub(crate) fn unsaid(min: Timestamp) -> Self {
        Self { min, until: Timestamp::MIN, lock_wait: Duration::ZERO, voter: None }
    }
}

/// A participant's answer.
pub(crate) type Vote = Result<Interval, TxnError>;

/// A vote, with the writes that the coordinator's entry has to carry if they are not logged.
pub(crate) type Ballot = (Vote, Option<carried::Carried>);

/// The outcome of a transaction, as its coordinator knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fate {
    Pending,
    Aborted,
    Committed(Timestamp),
}

/// What a participant that writes remembers in its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Prepared {
    pub(crate) txn: Stamp,
    /// See [`Interval::min`].
    pub(crate) min: Timestamp,
    pub(crate) coordinator: TabletId,
    pub(crate) anchor: Anchor,
    pub(crate) schema: Vec<(u64, u64)>,
    pub(crate) mutations: Vec<Mutation>,
    /// See [`Part::ahead`].
    pub(crate) ahead: Option<Ahead>,
    /// See [`Part::alters`].
    pub(crate) alters: bool,
    /// The locks that it has beside those on what it writes, if its vote holds for as long as it takes.
    pub(crate) locks: Vec<(KeyRange, Mode)>,
}

/// What a coordinator remembers in its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Decided {
    pub(crate) txn: TxnId,
    pub(crate) anchor: Anchor,
    /// `None`: it is aborted.
    pub(crate) commit: Option<Timestamp>,
    /// Who has to know.
    pub(crate) participants: Vec<TabletId>,
    pub(crate) protocol: CommitProtocol,
    pub(crate) expires: Timestamp,
}
