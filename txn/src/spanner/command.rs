//! The entries of a tablet's Raft log. They are stored, so their encoding must not change.

use std::collections::BTreeSet;

use meridian_replication::{Generation, Placement, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::commit::carried::Carried;
use super::commit::participant::{Outcomes, Writes};
use super::commit::{Decided, Prepared};
use super::tablet::Unchanged;
use crate::api::{Mutation, TxnError, TxnId, WriteRequest};
use crate::tablets::fences::Fences;
use crate::tablets::placement::Target;

/// An entry of a tablet's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Take in the right neighbour: the staged parts of it become rows, its range this tablet's. The
    /// first variant, so that its encoding can be told by its first byte.
    Absorb(Absorb),
    /// Validate and write at `at`.
    Write { at: Timestamp, request: WriteRequest },
    /// Split in front of `key`; what lies behind becomes the tablet `child`. Where a tablet begins
    /// there already, that is made `sticky`.
    Split { key: Vec<u8>, child: TabletId, sticky: bool },
    /// Where the replicas should be; the leaders see to it.
    Place { placement: Placement, preferred_leader: NodeId, target: Target },
    /// The same within the present placement, unless the replicas are on their way already or
    /// anything else has changed since `generation`.
    Move { generation: Generation, preferred_leader: NodeId, target: Target },
    /// Sets the tablet's preferred leader.
    Prefer { leader: NodeId },
    /// Serve nothing, because the left neighbour is to absorb this tablet; if `unchanged` is given,
    /// only as long as both are what they were then.
    Freeze { into: TabletId, unchanged: Option<Unchanged> },
    /// Serve again: it can't.
    Thaw,
    /// A part of what is to be absorbed; the first one puts those staged before away.
    Stage { content: Content, part: u64, versions: Versions },
    /// Serve nothing any more: the tablet's table was dropped, or it was absorbed.
    Retire,
    /// A piece of what a transaction may write, which is sent ahead. Nothing that concerns it is written
    /// at `min` or above before it ends.
    Keep { txn: TxnId, number: u64, min: Timestamp, mutations: Vec<Mutation> },
    /// These transactions have no locks here any more: what they have sent ahead goes.
    Discard { txns: Vec<TxnId> },
    /// A transaction may commit here; it is not known yet whether it does.
    Prepare(Prepared),
    /// The outcome of a transaction that was prepared here: committed at that timestamp, or not. Of what
    /// was sent ahead, one piece is written; the last one ends it.
    Finish { txn: TxnId, commit: Option<Timestamp> },
    /// The outcome of a transaction that is coordinated here, unless there is one already. What it
    /// writes here, it writes with it; `rest` is what is yet to be finished, because it was sent ahead.
    Decide {
        decided: Decided,
        schema: Vec<(u64, u64)>,
        mutations: Vec<Mutation>,
        rest: Option<Prepared>,
    },
    /// Nobody asks for these outcomes any more.
    Forget { txns: Vec<TxnId> },
    /// Remove the versions of the range that no read at or above `horizon` sees.
    Collect { horizon: Timestamp, range: KeyRange },
    /// Bookkeeping of other transactions, and then the command that it travels with.
    Piggybacked { extras: Extras, then: Option<Box<Command>> },
    /// [`Command::Decide`] with the writes of other tablets (`crate::spanner::commit::carried`). It aborts
    /// the transaction if one of them was recalled since it voted.
    DecideForAll {
        decided: Decided,
        schema: Vec<(u64, u64)>,
        mutations: Vec<Mutation>,
        carried: Vec<Carried>,
    },
    /// Refuse the carried writes of a participant's leaders before this term.
    Recall { participant: TabletId, term: u64 },
    /// [`Command::Move`] that also replaces a move that is under way.
    Relocate { generation: Generation, preferred_leader: NodeId, target: Target },
}

/// What travels with another entry, because no client waits for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extras {
    pub(crate) outcomes: Outcomes,
    /// Transactions whose carried writes are in their own tablets' logs by now.
    pub(crate) delivered: Vec<TxnId>,
    /// Remove the links to these coordinators.
    pub(crate) unlink: Vec<TabletId>,
    /// Add a link to this one.
    pub(crate) link: Option<TabletId>,
}

impl Extras {
    /// An entry of their own.
    pub(crate) fn alone(self) -> Command {
        Command::Piggybacked { extras: self, then: None }
    }

    /// An entry with these in front of a command.
    pub(crate) fn before(self, command: Command) -> Command {
        match self == Self::default() {
            true => command,
            false => Command::Piggybacked { extras: self, then: Some(Box::new(command)) },
        }
    }
}

/// Versions of rows: key, timestamp, value.
pub(crate) type Versions = Vec<(Vec<u8>, Timestamp, Option<Vec<u8>>)>;

/// What a tablet takes in with its right neighbour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Absorb {
    /// Above everything that was assigned or promised in either tablet.
    pub(crate) at: Timestamp,
    /// The generation of the tablet that absorbs; it is refused in any other.
    pub(crate) generation: Generation,
    pub(crate) right: TabletDescriptor,
    pub(crate) fences: Fences,
    /// The tablets that the neighbour has absorbed.
    pub(crate) absorbed: BTreeSet<TabletId>,
    /// What was staged, and in how many parts.
    pub(crate) content: Content,
    pub(crate) parts: u64,
    /// The outcomes of transactions that were coordinated there.
    pub(crate) outcomes: Vec<Decided>,
    /// Of the neighbour.
    pub(crate) horizon: Timestamp,
}

/// What a frozen tablet holds: the same for as long as it is frozen, and something else after it
/// was not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content {
    pub(crate) tablet: TabletId,
    pub(crate) generation: Generation,
    pub(crate) last_write: Timestamp,
}

impl Command {
    /// Whether its outcome may depend on rows that another transaction writes.
    pub(crate) fn may_depend_on(&self, writes: &Writes) -> bool {
        let mutations = match self {
            Self::Write { request: WriteRequest { reads, mutations, .. }, .. }
                if reads.keys.is_empty() && reads.ranges.is_empty() =>
            {
                mutations
            }
            Self::Prepare(Prepared { mutations, ahead: None, alters: false, .. })
            | Self::Decide { mutations, rest: None, .. }
            | Self::DecideForAll { mutations, .. } => mutations,
            _ => return true,
        };
        mutations.iter().any(|mutation| writes.contains(mutation.key()))
    }

    /// Whether encoded bytes are an [`Absorb`].
    pub(crate) fn is_absorb(encoded: &[u8]) -> bool {
        encoded.first() == Some(&0)
    }
}

/// What applying a [`Command`] came to; the same on every replica.
pub(crate) type Outcome = Result<Timestamp, TxnError>;
