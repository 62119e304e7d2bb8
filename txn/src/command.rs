//! What tablets are asked to do and what their logs hold.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_replication::{Generation, Placement, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId, WriteBatch};
use meridian_truetime::{Timestamp, TtInterval};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::calvin::Ask;
use crate::commit::{Anchor, Commit, CommitProtocol, Decided, Prepare, Prepared, Vote};
use crate::error::TxnError;
use crate::locks::{Hold, Mode, Stamp, TxnId};
use crate::once::RequestId;
use crate::tablet::{Fences, Target, Unchanged};

/// A change of one row or index entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mutation {
    /// Adds a row; the write fails with [`TxnError::DuplicateKey`] if the key exists.
    Insert {
        /// The key.
        key: Vec<u8>,
        /// The row.
        value: Vec<u8>,
    },
    /// Adds or replaces a row.
    Put {
        /// The key.
        key: Vec<u8>,
        /// The row.
        value: Vec<u8>,
    },
    /// Removes a row, if it exists.
    Delete {
        /// The key.
        key: Vec<u8>,
    },
}

impl Mutation {
    /// The key that changes.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        match self {
            Self::Insert { key, .. } | Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }

    /// Adds to a batch what it leaves at a timestamp.
    pub(crate) fn write(self, at: Timestamp, batch: &mut WriteBatch) {
        match self {
            Self::Insert { key, value } | Self::Put { key, value } => {
                batch.put(key, at, Some(value));
            }
            Self::Delete { key } => batch.put(key, at, None),
        }
    }

    /// The bytes that it adds to a request, about.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Insert { key, value } | Self::Put { key, value } => key.len() + value.len() + 8,
            Self::Delete { key } => key.len() + 8,
        }
    }
}

/// What a write was computed from. Apply refuses the write if any of it has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSet {
    /// The timestamp that the ranges were read at.
    pub at: Timestamp,
    /// Keys, each with the version that was seen; `None` for a key that had no row.
    pub keys: Vec<(Vec<u8>, Option<Timestamp>)>,
    /// Ranges of which everything was seen as of `at`, absences included.
    pub ranges: Vec<KeyRange>,
}

/// A write to one tablet, carried out whole or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRequest {
    /// The tablet.
    pub tablet: TabletId,
    /// The tables concerned, each with the schema version that the write was planned under.
    pub schema: Vec<(u64, u64)>,
    /// What it was computed from.
    pub reads: ReadSet,
    /// The changes, at most one per key.
    pub mutations: Vec<Mutation>,
    /// The commit timestamp lies above this: the highest timestamp that the session has seen.
    pub after: Timestamp,
    /// The transaction that it is all of; if there is none, it is one of its own.
    pub txn: Option<WholeTxn>,
}

/// A transaction that concerns one tablet only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeTxn {
    /// Who it is.
    pub stamp: Stamp,
    /// The locks that it has in the tablet already; without them it is over.
    pub held: Option<Hold>,
    /// How its timestamp is chosen and released.
    pub protocol: CommitProtocol,
    /// How long it waits for locks.
    pub wait: Duration,
}

impl WriteRequest {
    /// From the first key that changes to the last.
    pub(crate) fn span(&self) -> KeyRange {
        let keys = || self.mutations.iter().map(Mutation::key);
        let start = keys().min().unwrap_or_default().to_vec();
        KeyRange { start, end: keys().max().map(|last| [last, &[0]].concat()) }
    }

    /// The request's size in bytes, about.
    #[must_use]
    pub fn size(&self) -> usize {
        let keys: usize = self.reads.keys.iter().map(|(key, _)| key.len() + 16).sum();
        keys + self.mutations.iter().map(Mutation::size).sum::<usize>()
    }
}

/// Which versions a read sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadAt {
    /// Everything acknowledged before the read began; the leader picks the timestamp, no lower than
    /// `min`, and no later write to what is read gets one up to `began`.
    Strong {
        /// The highest timestamp that the session has seen.
        min: Timestamp,
        /// When the read began, by [`CommitProtocol::present`](crate::CommitProtocol::present).
        began: Timestamp,
    },
    /// As of this timestamp, which no later write to what is read will get.
    Exact(Timestamp),
    /// What the leader has, however old: for the reading part of a write, which apply validates.
    Unconfirmed,
}

impl ReadAt {
    /// A strong read that begins now, of a session that has seen nothing.
    #[must_use]
    pub fn strong(now: TtInterval) -> Self {
        Self::Strong { min: Timestamp::MIN, began: now.latest }
    }
}

/// A read of a range's rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    /// The keys.
    pub range: KeyRange,
    /// Which versions.
    pub at: ReadAt,
    /// At most so many rows; `u64::MAX` for all that fit into one answer.
    pub limit: u64,
    /// From the end.
    pub reverse: bool,
}

/// A row as it was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// Its key.
    pub key: Vec<u8>,
    /// The commit timestamp of the version.
    pub ts: Timestamp,
    /// The value.
    pub value: Vec<u8>,
}

/// The answer to a [`ScanRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanResult {
    /// The timestamp of the read.
    pub at: Timestamp,
    /// The rows in the order of the scan.
    pub rows: Vec<Row>,
    /// Whether rows were left out, because of the limit or of the answer's size.
    pub more: bool,
}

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
    /// Who should lead.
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
    /// Whether encoded bytes are an [`Absorb`].
    pub(crate) fn is_absorb(encoded: &[u8]) -> bool {
        encoded.first() == Some(&0)
    }
}

/// What applying a [`Command`] came to; the same on every replica.
pub(crate) type Outcome = Result<Timestamp, TxnError>;

/// A request as it crosses the network.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Message {
    /// Of a request that must not take effect twice.
    pub(crate) id: Option<RequestId>,
    pub(crate) request: Request,
}

/// A request to the node that a tablet's replica is on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    Get {
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    },
    Scan {
        tablet: TabletId,
        scan: ScanRequest,
    },
    Write(WriteRequest),
    /// Open a replica; with `lead`, stand for election.
    Ensure {
        descriptor: TabletDescriptor,
        lead: bool,
    },
    /// Does the tablet have a leader that serves? Asked of the leader.
    Confirm {
        tablet: TabletId,
    },
    Split {
        tablet: TabletId,
        key: Vec<u8>,
        child: TabletId,
        sticky: bool,
    },
    Place {
        tablet: TabletId,
        placement: Placement,
        preferred_leader: NodeId,
        target: Target,
    },
    Move {
        tablet: TabletId,
        generation: Generation,
        preferred_leader: NodeId,
        target: Target,
    },
    Prefer {
        tablet: TabletId,
        leader: NodeId,
    },
    /// Hand leadership to that node and wait until it leads.
    Transfer {
        tablet: TabletId,
        to: NodeId,
    },
    /// Freeze a tablet, to be merged into its left neighbour.
    Freeze {
        tablet: TabletId,
        into: TabletId,
        unchanged: Option<Unchanged>,
    },
    Stage {
        tablet: TabletId,
        content: Content,
        part: u64,
        versions: Versions,
    },
    /// Absorb the right neighbour. The timestamp is the highest that was assigned or promised there;
    /// the leader assigns one above it.
    Absorb {
        tablet: TabletId,
        absorb: Absorb,
    },
    /// A tablet's present descriptor and what it has absorbed, from its leader.
    Describe {
        tablet: TabletId,
    },
    /// Does the leader count on that node's replica?
    Wants {
        tablet: TabletId,
        on: NodeId,
    },
    /// A tablet's present descriptor and how large and how hot it is, from its leader.
    Measure {
        tablet: TabletId,
    },
    /// How the node's replicas stand.
    Status,
    /// The locks in the tablets that the node leads.
    Locks,
    /// The oldest timestamp at which somebody reads through the node.
    OldestRead,
    /// Read under locks on the keys.
    LockedGet {
        tablet: TabletId,
        lock: TxnLock,
        keys: Vec<Vec<u8>>,
    },
    /// Read under a lock on the range.
    LockedScan {
        tablet: TabletId,
        lock: TxnLock,
        scan: ScanRequest,
    },
    /// Keep a part of what a transaction may write.
    Keep(Piece),
    Prepare(Prepare),
    Commit(Commit),
    /// A participant's vote, to the coordinator.
    Vote {
        tablet: TabletId,
        txn: TxnId,
        by: TabletId,
        vote: Vote,
    },
    /// An older transaction waits for one that has prepared: to its coordinator.
    Press {
        tablet: TabletId,
        txn: TxnId,
    },
    /// The outcome, to a participant.
    Finish {
        tablet: TabletId,
        txn: TxnId,
        commit: Option<Timestamp>,
        protocol: CommitProtocol,
    },
    /// What became of a transaction? To its coordinator.
    Inquire {
        tablet: TabletId,
        txn: TxnId,
        anchor: Anchor,
    },
    /// A transaction that writes nothing ends: the locks go. With `held`, they must be there still,
    /// and nothing is written below `floor` after.
    End {
        tablet: TabletId,
        txn: TxnId,
        held: Option<Hold>,
        floor: Timestamp,
    },
    /// Keep a commit that was asked for from taking effect, if that is still possible.
    Cancel {
        tablet: TabletId,
        txn: TxnId,
    },
    /// The gateways of these transactions live.
    Alive {
        tablet: TabletId,
        txns: Vec<TxnId>,
    },
    Stale(Stale),
    /// To a sequencer's leader.
    Sequencer {
        group: TabletId,
        ask: Ask,
    },
    /// What has a sequencer closed behind that epoch?
    Epochs {
        place: usize,
        after: Timestamp,
        wanted: Timestamp,
    },
    /// A node has executed all input up to there, durably, with that digest.
    Executed {
        from: NodeId,
        through: Timestamp,
        digest: u64,
    },
}

/// A part of what a transaction may write in a tablet, sent ahead (`crate::commit::ahead`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) tablet: TabletId,
    pub(crate) txn: TxnId,
    /// The locks that it has in the tablet; without them it is over.
    pub(crate) held: Hold,
    pub(crate) number: u64,
    pub(crate) mutations: Vec<Mutation>,
}

/// A request to a replica that need not lead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stale {
    /// Read, if the replica has everything up to that timestamp.
    Get {
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: Timestamp,
    },
    Scan {
        tablet: TabletId,
        scan: ScanRequest,
    },
    /// Up to which timestamp does it have everything?
    SafeTime {
        tablet: TabletId,
    },
    /// A checksum of the first rows of a range (`crate::compare`).
    Digest {
        tablet: TabletId,
        range: KeyRange,
        at: Timestamp,
    },
}

/// For whom a read takes locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnLock {
    pub(crate) stamp: Stamp,
    pub(crate) mode: Mode,
    /// The locks that the transaction has in the tablet already; without them it is over.
    pub(crate) held: Option<Hold>,
    /// So long it waits for them.
    pub(crate) wait: Duration,
    /// Where there are no locks: all that the transaction reads is as of then.
    pub snapshot: Option<Timestamp>,
}

/// What a read under locks is answered with beside its rows: when all was committed that it has seen, the
/// locks that the transaction has there, and how long it has waited for them.
pub(crate) type Grant = (Timestamp, Option<Hold>, Duration);

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, TxnError> {
    postcard::to_stdvec(value).map_err(|error| TxnError::Internal(error.to_string()))
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, TxnError> {
    postcard::from_bytes(bytes).map_err(|error| TxnError::Internal(error.to_string()))
}
