//! Reads and writes of rows, as the layers above ask for them.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::{DataSnapshot, KeyRange, TabletId, WriteBatch};
use meridian_truetime::{Timestamp, TtInterval};
use serde::{Deserialize, Serialize};

use super::clocks::UncertaintyLimit;
use super::commit::CommitProtocol;
use super::error::Result;
use super::lock_mode::{LockMode, LockSavepoint};
use super::locks::{LockEpoch, TxnMeta};

/// A change of one row or index entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mutation {
    /// Adds a row. The write fails with [`DuplicateKey`](super::TxnError::DuplicateKey) if the key
    /// exists.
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

    /// The approximate encoded size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Insert { key, value } | Self::Put { key, value } => key.len() + value.len() + 8,
            Self::Delete { key } => key.len() + 8,
        }
    }
}

/// A [`Mutation`] that borrows its key and value. Both have the same encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum MutationRef<'m> {
    Insert { key: &'m [u8], value: &'m [u8] },
    Put { key: &'m [u8], value: &'m [u8] },
    Delete { key: &'m [u8] },
}

impl<'m> MutationRef<'m> {
    pub(crate) fn key(self) -> &'m [u8] {
        match self {
            Self::Insert { key, .. } | Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }

    pub(crate) fn value(self) -> Option<&'m [u8]> {
        match self {
            Self::Insert { value, .. } | Self::Put { value, .. } => Some(value),
            Self::Delete { .. } => None,
        }
    }

    /// The bytes of its key and value.
    pub(crate) fn bytes(self) -> usize {
        self.key().len() + self.value().map_or(0, <[u8]>::len)
    }
}

/// An owned or borrowed mutation.
pub(crate) trait AsMutation {
    fn as_mutation(&self) -> MutationRef<'_>;

    /// Adds the change to a batch, as a version at `at`.
    fn write(&self, at: Timestamp, batch: &mut WriteBatch) {
        let change = self.as_mutation();
        batch.put_slice(change.key(), at, change.value());
    }
}

impl AsMutation for Mutation {
    fn as_mutation(&self) -> MutationRef<'_> {
        match self {
            Self::Insert { key, value } => MutationRef::Insert { key, value },
            Self::Put { key, value } => MutationRef::Put { key, value },
            Self::Delete { key } => MutationRef::Delete { key },
        }
    }
}

impl AsMutation for MutationRef<'_> {
    fn as_mutation(&self) -> MutationRef<'_> {
        *self
    }
}

/// The reads that a conditional write depends on. The write is refused if any of them has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSet {
    /// The timestamp that the ranges were read at.
    pub at: Timestamp,
    /// Keys, each with the version that was seen; `None` for a key that had no row.
    pub keys: Vec<(Vec<u8>, Option<Timestamp>)>,
    /// Ranges that were scanned at `at`. Any later insert, update or deletion in them is a
    /// conflict.
    pub ranges: Vec<KeyRange>,
}

/// An atomic write to one tablet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRequest {
    /// The tablet.
    pub tablet: TabletId,
    /// The tables concerned, each with the schema version that the write was planned under.
    pub schema: Vec<(u64, u64)>,
    /// The reads that must still be valid.
    pub reads: ReadSet,
    /// The changes, at most one per key.
    pub mutations: Vec<Mutation>,
    /// The highest timestamp that the session has seen. The commit timestamp will be higher.
    pub after: Timestamp,
    /// The transaction that this write commits. With `None`, the write is a transaction of its own.
    pub txn: Option<OnePhaseTxn>,
}

/// A transaction that concerns one tablet only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnePhaseTxn {
    /// The transaction's id and wound-wait priority.
    pub stamp: TxnMeta,
    /// The lock epoch (fencing token) of the transaction's existing locks in the tablet. The write
    /// fails if those locks were lost.
    pub held: Option<LockEpoch>,
    /// How the commit timestamp is chosen, and whether there is commit wait.
    pub protocol: CommitProtocol,
    /// How long the write may wait for locks.
    pub wait: Duration,
}

impl WriteRequest {
    /// The smallest range that contains all written keys.
    pub(crate) fn span(&self) -> KeyRange {
        let keys = || self.mutations.iter().map(Mutation::key);
        let start = keys().min().unwrap_or_default().to_vec();
        KeyRange { start, end: keys().max().map(|last| [last, &[0]].concat()) }
    }

    /// The approximate encoded size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let keys: usize = self.reads.keys.iter().map(|(key, _)| key.len() + 16).sum();
        keys + self.mutations.iter().map(Mutation::size).sum::<usize>()
    }
}

/// Which versions a read sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadAt {
    /// Sees every commit that was acknowledged before the read began. The leader chooses a
    /// timestamp of at least `min`. Later writes to the same keys get timestamps above `began`.
    Strong {
        /// The highest timestamp that the session has seen.
        min: Timestamp,
        /// When the read began, as computed by
        /// [`CommitProtocol::present`](crate::CommitProtocol::present).
        began: Timestamp,
    },
    /// Reads at this timestamp. Later writes to the same keys get higher timestamps.
    Exact(Timestamp),
    /// Reads the leader's latest visible data, which may lack writes that are in progress. Use it
    /// only for a conditional write, whose [`ReadSet`] is validated.
    Unconfirmed,
}

impl ReadAt {
    /// A strong read that begins now, for a session that has not seen any timestamp yet.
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
    /// The versions to read.
    pub at: ReadAt,
    /// The maximum number of rows; `u64::MAX` for as many as fit into one response.
    pub limit: u64,
    /// Whether to scan in descending key order.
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
    /// Whether the scan left rows out because it reached the row limit or the response size limit.
    pub more: bool,
}

/// The lock request that accompanies a transaction's read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnLock {
    pub(crate) meta: TxnMeta,
    pub(crate) mode: LockMode,
    pub(crate) savepoint: LockSavepoint,
    /// Whether the transaction restores lost locks. It then relies on the read's timestamp, so the
    /// leader lease must cover that.
    pub(crate) is_restorable: bool,
    /// Whether a new lock on a key is released at once if its row has been deleted.
    pub(crate) needs_row: bool,
    /// The lock epoch (fencing token) of the transaction's existing locks in the tablet. The read
    /// fails if those locks were lost.
    pub(crate) held: Option<LockEpoch>,
    /// How long the read may wait for locks.
    pub(crate) wait: Duration,
    /// If set, the transaction reads at this timestamp, and takes no locks.
    pub snapshot: Option<Timestamp>,
    /// If set, a read of a snapshot fails if its rows have a later version up to this limit.
    pub(crate) uncertainty: Option<UncertaintyLimit>,
}

/// The part of a locked read's response besides the rows: a timestamp at or above every commit that
/// the read saw, the transaction's lock epoch in the tablet, and the time spent waiting for locks.
pub(crate) type Grant = (Timestamp, Option<LockEpoch>, Duration);

/// A view of a tablet's rows at one timestamp.
#[derive(Debug)]
pub struct TabletRead {
    /// The read timestamp. The reader must ignore newer versions.
    pub at: Timestamp,
    /// If the read took locks: their fencing token. Later requests of the transaction pass it to
    /// the tablet, and fail if the locks were lost.
    pub hold: Option<LockEpoch>,
    /// How long the read waited for locks.
    pub lock_wait: Duration,
    /// A storage snapshot of the node's data, which may include versions newer than `at`.
    pub snapshot: DataSnapshot,
}

impl TabletRead {
    pub(crate) fn row(&self, key: Vec<u8>) -> Result<Option<Row>> {
        let version = self.snapshot.get(&key, self.at)?;
        Ok(version.and_then(|it| Some(Row { key, ts: it.ts, value: it.value? })))
    }

    pub(crate) fn grant(&self) -> Grant {
        (self.at, self.hold, self.lock_wait)
    }
}

/// How far in the future a read timestamp may be. Without commit wait, a client can learn a commit
/// timestamp that has not passed yet, and then read at it. That happens if the leader's clock is
/// ahead, or if a new leader assigns timestamps above the end of the previous leader's lease.
pub const SOON: Duration = Duration::from_secs(3);

/// A view of a tablet from a replica that holds a *read lease*: a period in which the tablet is not
/// written, so that the replica can serve current reads without locks. Only tables that are
/// declared global use read leases.
#[derive(Debug)]
pub struct LeasedRead {
    /// The view.
    pub read: TabletRead,
    /// The end of the read lease. The view includes every write with a timestamp up to `until`.
    pub until: Timestamp,
}

/// What a transaction has read in one tablet under read leases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leased {
    /// The earliest end of any of these leases.
    pub(crate) until: Timestamp,
    /// The ranges that were read, each with the end of its lease.
    pub(crate) ranges: Vec<(KeyRange, Timestamp)>,
}

/// The length of a read lease. A writer waits at most this long for read leases to expire. A
/// transaction that outlasts a read lease must lock what it read under that lease.
pub(crate) const READ_LEASE: Duration = Duration::from_secs(2);

/// Changes by key, at most one each.
pub type Changes = BTreeMap<Vec<u8>, Mutation>;

/// The row that results from an uncommitted change, with `Timestamp::MAX` as its timestamp. `None`
/// for a deletion.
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

/// The smallest range that contains all these ranges.
pub(crate) fn hull(ranges: &[KeyRange]) -> KeyRange {
    let start = ranges.iter().map(|it| &it.start).min().cloned().unwrap_or_default();
    let end = ranges.iter().try_fold(&start, |end, it| Some(end.max(it.end.as_ref()?))).cloned();
    KeyRange { start, end }
}
