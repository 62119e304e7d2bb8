//! The messages and the records of two-phase commit. [`Prepared`] and [`Decided`] are stored, so their
//! encoding must not change.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::{CommitProtocol, LockEpoch, Mode, Mutation, Result, TxnId, TxnMeta};
use crate::spanner::catalog::Window;
use crate::spanner::commit::one_entry::messages::Carried;
use crate::spanner::commit::staged::chunks::Staged;
use crate::spanner::optimistic::ReadCheck;
use crate::waits::Served;

/// What a committing transaction sends to one tablet: its writes there, and the locks and schema
/// versions that the tablet must check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) tablet: TabletId,
    pub(crate) txn: TxnMeta,
    /// The token that was granted with the transaction's earlier locks in this tablet, if any. The
    /// leader uses it to detect that those locks were lost, and then aborts the transaction.
    pub(crate) held: Option<LockEpoch>,
    /// A `(table id, schema version)` pair for each table that the transaction has used and that may
    /// have rows in this tablet. The version is the one for which its statements were planned.
    pub(crate) schema: Vec<(u64, u64)>,
    /// The changes, at most one per key.
    pub(crate) mutations: Vec<Mutation>,
    /// Set instead of `mutations` if the writes were *staged*: sent earlier, in chunks.
    pub(crate) staged: Option<Staged>,
    /// Whether the transaction changes the schema. After its commit, the tablet refuses plans for
    /// older versions than `schema`, even if no row was written there.
    pub(crate) alters: bool,
    /// Whether the transaction has staged writes in any tablet. Participants then log their locks,
    /// if they fit. A new leader restores those locks, so the vote need not expire with the leader
    /// lease.
    pub(crate) large: bool,
    pub(crate) reads: ReadCheck,
}

impl Part {
    pub(crate) fn writes(&self) -> Writes {
        Writes::of(&self.mutations, self.staged.as_ref(), self.alters)
    }

    /// The first written key, or `None` if the transaction has only read in this tablet.
    pub(crate) fn first_key(&self) -> Option<&[u8]> {
        let first_staged = self.staged.as_ref().map(|staged| staged.span.start.as_slice());
        first_staged.or_else(|| self.mutations.first().map(Mutation::key))
    }
}

/// The keys that a transaction writes in a tablet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Writes {
    /// Exactly these keys. The set is empty if the transaction has only read in the tablet.
    Keys(BTreeSet<Vec<u8>>),
    /// Staged writes, somewhere in this range.
    Within(KeyRange),
    /// A schema change, which affects every key.
    Everything,
}

impl Writes {
    pub(crate) fn of(mutations: &[Mutation], staged: Option<&Staged>, alters: bool) -> Self {
        match staged {
            _ if alters => Self::Everything,
            Some(staged) => Self::Within(staged.span.clone()),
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

    pub(crate) fn overlaps(&self, range: &KeyRange) -> bool {
        let keys = match self {
            Self::Keys(keys) => keys,
            Self::Within(span) => return span.overlaps(range),
            Self::Everything => return true,
        };
        let from = (Bound::Included(range.start.as_slice()), Bound::Unbounded);
        keys.range::<[u8], _>(from).next().is_some_and(|key| range.contains(key))
    }
}

/// A key that a transaction writes in its coordinator's tablet. The decision record moves with this
/// key in splits and merges, so it is always found in the tablet that contains the key.
pub(crate) type Anchor = Vec<u8>;

/// Asks a participant to prepare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Prepare {
    pub(crate) part: Part,
    pub(crate) coordinator: TabletId,
    pub(crate) anchor: Anchor,
    /// Whether the participant may send its writes with its vote, for the coordinator to log
    /// ([one-entry commit](crate::spanner::commit::one_entry)).
    pub(crate) may_be_carried: bool,
}

/// Asks the coordinator to commit. `after`, `max_timestamp` and `window` limit the commit timestamp,
/// whereas `expires` limits when the coordinator may decide.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub(crate) part: Part,
    pub(crate) anchor: Anchor,
    /// The tablets whose votes are needed.
    pub(crate) participants: Vec<TabletId>,
    pub(crate) protocol: CommitProtocol,
    /// The exclusive lower limit of the commit timestamp. It is at or above every commit that the
    /// transaction has seen.
    pub(crate) after: Timestamp,
    /// The inclusive upper limit of the commit timestamp, which cannot be extended. A read that
    /// used a read lease instead of a lock is valid only until that lease ends. This is the
    /// earliest such end, or `Timestamp::MAX` if there were no such reads.
    pub(crate) max_timestamp: Timestamp,
    /// The commit timestamps at which the schema that the transaction used is known to be valid.
    /// Set if the gateway protects the schema with a lease on the catalog instead of a lock. The
    /// coordinator can ask the gateway for a later range.
    pub(crate) window: Option<Window>,
    /// The request's deadline. Once the coordinator's clock has passed it, the coordinator no
    /// longer decides to commit.
    pub(crate) expires: Timestamp,
}

impl Commit {
    /// The tablets that must learn the outcome. They include the coordinator if its writes were
    /// staged in chunks, because it then applies them as a participant does.
    pub(crate) fn recipients(&self) -> Vec<TabletId> {
        let own = self.part.staged.as_ref().map(|_| self.part.tablet);
        self.participants.iter().copied().chain(own).collect()
    }
}

/// A vote to commit: the commit timestamps that a participant accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Interval {
    /// The prepare timestamp, which is the lowest possible commit timestamp.
    pub(crate) min: Timestamp,
    /// The exclusive upper limit of the commit timestamp: the end of the participant's leader
    /// lease, or `Timestamp::MAX` if the participant has logged all the transaction's locks.
    pub(crate) until: Timestamp,
    /// How long the participant has waited for its locks.
    pub(crate) lock_wait: Duration,
    /// For statistics: the node that voted, and the time that it spent preparing. When the
    /// coordinator intersects the votes, it keeps this field from the last one to arrive.
    pub(crate) voter: Option<(NodeId, Served)>,
}

impl Interval {
    /// A vote that has the prepare timestamp `min`, but accepts no commit timestamp. A participant
    /// uses it as a placeholder until it knows the end of its leader lease. A new leader uses it
    /// for the transactions that it finds prepared in the log.
    pub(crate) fn empty(min: Timestamp) -> Self {
        Self { min, until: Timestamp::MIN, lock_wait: Duration::ZERO, voter: None }
    }
}

/// A vote to commit, or the reason to abort.
pub(crate) type Vote = Result<Interval>;

/// A vote, with the participant's writes if the coordinator must log them (one-entry commit).
pub(crate) type Ballot = (Vote, Option<Carried>);

/// The outcome of a transaction, as its coordinator knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TxnStatus {
    Pending,
    Aborted,
    Committed(Timestamp),
}

/// The prepare record in a participant's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Prepared {
    pub(crate) txn: TxnMeta,
    /// The prepare timestamp.
    pub(crate) min: Timestamp,
    pub(crate) coordinator: TabletId,
    pub(crate) anchor: Anchor,
    pub(crate) schema: Vec<(u64, u64)>,
    pub(crate) mutations: Vec<Mutation>,
    /// See [`Part::staged`].
    pub(crate) staged: Option<Staged>,
    /// See [`Part::alters`].
    pub(crate) alters: bool,
    /// The transaction's read and write locks in this tablet, for a new leader to restore. They are
    /// logged only for a large transaction (`Part::large`), and only if they fit into the record.
    /// If this is empty, a new leader restores only the write locks.
    pub(crate) locks: Vec<(KeyRange, Mode)>,
}

/// The decision record in a coordinator's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Decided {
    pub(crate) txn: TxnId,
    pub(crate) anchor: Anchor,
    /// The commit timestamp, or `None` for an abort.
    pub(crate) commit: Option<Timestamp>,
    /// The tablets that must acknowledge a commit before the record can be deleted.
    pub(crate) participants: Vec<TabletId>,
    pub(crate) protocol: CommitProtocol,
    pub(crate) expires: Timestamp,
}
