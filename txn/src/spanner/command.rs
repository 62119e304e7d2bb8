//! The entries of a tablet's Raft log. They are stored, so their encoding must not change.

use std::collections::BTreeSet;

use meridian_replication::{Generation, Placement, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::commit::one_entry::messages::Carried;
use super::commit::parallel::messages::LoggedVote;
use super::commit::staged::packed::Packed;
use super::commit::two_phase::messages::{Decided, Prepared, Writes};
use super::commit::two_phase::participant::Outcomes;
use crate::api::{Mutation, Result, TxnId, WriteRequest};
use crate::tablets::fences::Fences;
use crate::tablets::placement::Target;

/// An entry of a tablet's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Complete a merge with the right neighbour. This must stay the first variant, because
    /// [`Command::is_absorb`] tests the encoded variant index.
    Absorb(Absorb),
    /// A one-phase commit: validate the request, and write at `at`.
    Write { at: Timestamp, request: WriteRequest },
    /// Split off the keys from `key` on as the tablet `child`. A `sticky` split is never merged
    /// automatically. If the tablet already starts at `key`, nothing is split, but `sticky` still
    /// marks the existing boundary.
    Split { key: Vec<u8>, child: TabletId, sticky: bool },
    /// Set the placement, and the `target` replica set to which the leader then moves the tablet.
    Place { placement: Placement, preferred_leader: NodeId, target: Target },
    /// Set a new `target` replica set, and keep the placement. Has no effect if a move is in
    /// progress or the descriptor has changed since `generation`.
    Move { generation: Generation, preferred_leader: NodeId, target: Target },
    /// Sets the tablet's preferred leader.
    Prefer { leader: NodeId },
    /// Stop serving, to be merged into the left neighbour, `into`. If `unchanged` is set, the merge
    /// happens only if neither tablet's descriptor has changed since the merge was planned.
    Freeze { into: TabletId, unchanged: Option<Unchanged> },
    /// Resume serving after a failed merge.
    Thaw,
    /// Store a part of the right neighbour's rows for a merge. Part 0 deletes the parts of earlier
    /// attempts.
    Stage { content: Content, part: u64, versions: Versions },
    /// Stop serving permanently, because the tablet was merged away or its table was dropped.
    Retire,
    /// [`Command::StageChunk`] as storage formats 7 and 8 have logged it.
    StagePlainChunk { txn: TxnId, number: u64, min: Timestamp, mutations: Vec<Mutation> },
    /// Delete the chunks that `StageChunk` stored for `txns`, which have lost their locks or
    /// retracted the chunks.
    Discard { txns: Vec<TxnId> },
    /// A participant's vote to commit, with its writes.
    Prepare(Prepared),
    /// Commit a prepared transaction at the timestamp `commit`, or abort it if `commit` is `None`.
    /// If `StageChunk` stored the writes, committing takes one `Resolve` entry for each chunk.
    Resolve { txn: TxnId, commit: Option<Timestamp> },
    /// A coordinator's decision, with the writes to its own tablet. If `StageChunk` stored those
    /// writes, `prepared_part` records them as prepared, and later `Resolve` entries apply them.
    Decide {
        decided: Decided,
        schema: Vec<(u64, u64)>,
        mutations: Vec<Mutation>,
        prepared_part: Option<Prepared>,
    },
    /// Delete the coordinator's decision records for `txns`.
    Forget { txns: Vec<TxnId> },
    /// Garbage collection: remove the row versions in `range` that are invisible to all reads at or
    /// above `horizon`.
    Collect { horizon: Timestamp, range: KeyRange },
    /// An optional command, preceded by the deferred outcomes and cleanup of earlier transactions.
    Piggybacked { extras: Extras, then: Option<Box<Command>> },
    /// Like [`Command::Decide`], but also store the other participants' writes (`carried`), so that
    /// those participants can vote without a log entry of their own. This is [one-entry
    /// commit](super::commit::one_entry).
    DecideForAll {
        decided: Decided,
        schema: Vec<(u64, u64)>,
        mutations: Vec<Mutation>,
        carried: Vec<Carried>,
    },
    /// One-entry commit: `participant` has a new leader in `term`. From now on, this coordinator
    /// refuses the commit votes that the participant's earlier leaders sent without logging them,
    /// because the new leader lacks those transactions' locks.
    Recall { participant: TabletId, term: u64 },
    /// Like [`Command::Move`], but if a move is in progress, replace its target.
    Relocate { generation: Generation, preferred_leader: NodeId, target: Target },
    /// A vote of a [parallel commit](super::commit::parallel), with its writes.
    Vote(Prepared, LoggedVote),
    /// Refuse any later vote of `txn` until `expires`, unless it has voted. Also deletes the refusals that
    /// have expired before `now`.
    BarVote { txn: TxnId, expires: Timestamp, now: Timestamp },
    /// The outcome that the votes of a parallel commit imply.
    Conclude(Decided),
    /// Validate a chunk of a large transaction's writes as if it were written at the timestamp
    /// `min`, and store the chunk.
    StageChunk { txn: TxnId, number: u64, min: Timestamp, chunk: Packed },
    /// Write the rows of a [direct load](super::commit::direct_load).
    LoadChunk(Packed),
}

/// Changes that are piggybacked on another entry, because no client waits for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extras {
    pub(crate) outcomes: Outcomes,
    /// At a coordinator: drop the participants' writes that `DecideForAll` stored for these
    /// transactions. The participants have now logged the writes themselves.
    pub(crate) delivered: Vec<TxnId>,
    /// At a participant: remove the links (see `link`) to these coordinators.
    pub(crate) unlink: Vec<TabletId>,
    /// At a participant: record that the given coordinator may hold writes that this tablet has yet
    /// to log (a *link*, see [one-entry commit](super::commit::one_entry)).
    pub(crate) link: Option<TabletId>,
}

impl Extras {
    /// A log entry with only these changes.
    pub(crate) fn alone(self) -> Command {
        Command::Piggybacked { extras: self, then: None }
    }

    /// A log entry that applies these changes and then `command`.
    pub(crate) fn before(self, command: Command) -> Command {
        match self == Self::default() {
            true => command,
            false => Command::Piggybacked { extras: self, then: Some(Box::new(command)) },
        }
    }
}

/// The descriptor versions (generations) of two neighbouring tablets when their merge was planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unchanged {
    pub(crate) left: Generation,
    pub(crate) right: Generation,
}

/// Versions of rows: key, timestamp, value.
pub(crate) type Versions = Vec<(Vec<u8>, Timestamp, Option<Vec<u8>>)>;

/// The state that a tablet takes over from its right neighbour in a merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Absorb {
    /// The merge's timestamp, above every read and write timestamp of both tablets.
    pub(crate) at: Timestamp,
    /// The left tablet's expected generation. The tablet refuses the entry if its generation
    /// differs.
    pub(crate) generation: Generation,
    pub(crate) right: TabletDescriptor,
    pub(crate) fences: Fences,
    /// The tablets that the neighbour has absorbed.
    pub(crate) absorbed: BTreeSet<TabletId>,
    /// Identifies the neighbour's rows, which earlier `Command::Stage` entries have copied.
    pub(crate) content: Content,
    /// The number of parts in which those rows were copied.
    pub(crate) parts: u64,
    /// The decisions that the neighbour stores as a coordinator of two-phase commits.
    pub(crate) outcomes: Vec<Decided>,
    /// The neighbour's garbage collection horizon.
    pub(crate) horizon: Timestamp,
}

/// Identifies the rows of a tablet that is frozen for a merge. It differs between two merge
/// attempts if the tablet resumed serving and changed in between.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content {
    pub(crate) tablet: TabletId,
    pub(crate) generation: Generation,
    pub(crate) last_write: Timestamp,
}

impl Command {
    /// Whether this command's outcome may depend on another transaction's `writes`.
    pub(crate) fn may_depend_on(&self, writes: &Writes) -> bool {
        let mutations = match self {
            Self::Write { request: WriteRequest { reads, mutations, .. }, .. }
                if reads.keys.is_empty() && reads.ranges.is_empty() =>
            {
                mutations
            }
            Self::Prepare(Prepared { mutations, staged: None, alters: false, .. })
            | Self::Vote(Prepared { mutations, .. }, _)
            | Self::Decide { mutations, prepared_part: None, .. }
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

/// The result of applying a [`Command`], which is the same on every replica.
pub(crate) type Outcome = Result<Timestamp>;
