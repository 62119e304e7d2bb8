//! Reads and writes of rows, as the layers above ask for them.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::{DataSnapshot, KeyRange, TabletId, WriteBatch};
use meridian_truetime::{Timestamp, TtInterval};
use serde::{Deserialize, Serialize};

use super::commit::CommitProtocol;
use super::locks::{LockEpoch, Mode, TxnMeta};

/// A change of one row or index entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mutation {
    /// Adds a row; the write fails with [`DuplicateKey`](super::TxnError::DuplicateKey) if the key exists.
    Insert {
        /// The key.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        /// The row.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
    },
    /// Adds or replaces a row.
    Put {
        /// The key.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        /// The row.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
    },
    /// Removes a row, if it exists.
    Delete {
        /// The key.
        #[serde(with = "serde_bytes")]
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
    pub txn: Option<OnePhaseTxn>,
}

/// A transaction that concerns one tablet only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnePhaseTxn {
    /// The transaction's identity.
    pub stamp: TxnMeta,
    /// The locks that it has in the tablet already; without them it is over.
    pub held: Option<LockEpoch>,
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
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// The commit timestamp of the version.
    pub ts: Timestamp,
    /// The value.
    #[serde(with = "serde_bytes")]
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

/// For whom a read takes locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnLock {
    pub(crate) stamp: TxnMeta,
    pub(crate) mode: Mode,
    /// The locks that the transaction has in the tablet already; without them it is over.
    pub(crate) held: Option<LockEpoch>,
    /// So long it waits for them.
    pub(crate) wait: Duration,
    /// Where there are no locks: all that the transaction reads is as of then.
    pub snapshot: Option<Timestamp>,
}

/// What a read under locks is answered with beside its rows: when all was committed that it has seen, the
/// locks that the transaction has there, and how long it has waited for them.
pub(crate) type Grant = (Timestamp, Option<LockEpoch>, Duration);

/// A view of a tablet's rows at one timestamp.
#[derive(Debug)]
pub struct TabletRead {
    /// The timestamp: versions above it are not to be seen.
    pub at: Timestamp,
    /// Under which locks, if any.
    pub hold: Option<LockEpoch>,
    /// So long it has waited for them.
    pub lock_wait: Duration,
    /// The node's data as of now; read it at `at`.
    pub snapshot: DataSnapshot,
}

/// So long a read waits for its timestamp to have certainly passed by this node's clock. Without commit
/// wait a commit may be told of before that: where a clock is ahead, and where a new leader begins above
/// the end of the last one's lease.
pub const SOON: Duration = Duration::from_secs(3);

/// A view of a global tablet, from a replica with a read lease.
#[derive(Debug)]
pub struct LeasedRead {
    /// The view.
    pub read: TabletRead,
    /// Nothing is written to the tablet after the view up to this timestamp.
    pub until: Timestamp,
}

/// What a transaction has read in one tablet under read leases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leased {
    /// The end of the first lease.
    pub(crate) until: Timestamp,
    /// Each with the end of the lease under which it was read.
    pub(crate) ranges: Vec<(KeyRange, Timestamp)>,
}

/// How far ahead a read lease ends. It bounds the wait of a writer, and the length of a transaction that
/// needs no lock.
pub(crate) const READ_LEASE: Duration = Duration::from_secs(2);

/// Changes by key, at most one each.
pub type Changes = BTreeMap<Vec<u8>, Mutation>;

/// The row that a change leaves.
#[must_use]
pub fn row_of(mutation: &Mutation) -> Option<Row> {
    match mutation {
        Mutation::Insert { key, value } | Mutation::Put { key, value } => {
            Some(Row { key: key.clone(), ts: Timestamp::MAX, value: value.clone() })
        }
        Mutation::Delete { .. } => None,
    }
}

/// The changes in a range.
pub fn changes_within<'c>(
    changes: &'c Changes,
    range: &'c KeyRange,
) -> impl Iterator<Item = (&'c Vec<u8>, &'c Mutation)> {
    changes.range(range.start.clone()..).take_while(|(key, _)| range.contains(key))
}
