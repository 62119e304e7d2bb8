//! What a gateway records about a transaction in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{Env, Moment, Timestamp};
use tokio::sync::{oneshot, watch};

use super::early_chunks::EarlyChunks;
use crate::api::{
    CatalogDependency, Columns, CommitKind, CommitReport, Leased, LockMode, LockSavepoint,
    Mechanisms, Protocol, Row, WriteBuffer,
};
use crate::sync::lock;
use crate::tablets::protected_timestamps::Reading;

/// How long to wait for a lock that another transaction holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// Until it is granted.
    #[default]
    Forever,
    /// At most this long. Zero means not to wait.
    For(Duration),
}

impl Wait {
    pub(crate) fn until(self, env: &Env) -> Option<Moment> {
        match self {
            Self::Forever => None,
            Self::For(wait) => Some(env.moment().plus(wait)),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// The highest timestamp that the session or this transaction has seen. The commit timestamp
    /// must be higher.
    pub(crate) after: Timestamp,
    /// For each table id, the schema version under which the transaction uses the table.
    pub(crate) schema: BTreeMap<u64, u64>,
    /// The keys of `schema`, in the order in which the transaction first used those tables.
    pub(super) planned: Vec<u64>,
    /// For each altered table: its new schema version, and the key range whose tablets must refuse
    /// older schema versions.
    pub(crate) fences: BTreeMap<u64, (u64, KeyRange)>,
    pub(crate) catalog: Option<CatalogDependency>,
    /// The tablets that a DROP could not lock because they have no Raft majority. The value is the
    /// id of the tablet's table.
    pub(crate) abandoned: BTreeMap<TabletId, u64>,
    pub(crate) writes: WriteBuffer,
    pub(crate) early: EarlyChunks,
    pub(crate) mechanisms: Mechanisms,
    /// Without locks: the snapshot and the read set, which the commit validates.
    pub(crate) read: OptimisticReads,
    /// The reads of global tables that took no locks. Each relies on a read lease, a period in
    /// which the tablet is not written.
    pub(crate) leased: BTreeMap<TabletId, Leased>,
    /// How long the commit may wait for locks.
    pub(crate) wait: Wait,
    /// The savepoint that new locks belong to.
    pub(super) savepoint: LockSavepoint,
    pub(super) restorable: Option<Restorable>,
    pub(super) locked_keys: LockedKeys,
    /// Whether a conflict with a known cause has occurred.
    pub(super) has_conflict: bool,
    /// See `Transaction::use_protocol`.
    pub(super) preset: Option<Protocol>,
    /// The tablet to which the commit request was sent.
    pub(crate) commit_sent_to: Option<TabletId>,
    /// The key by which the coordinator of a parallel commit is found, once votes are requested.
    pub(crate) parallel_anchor: Option<Vec<u8>>,
    /// The total time spent waiting for locks.
    pub(crate) lock_wait: Duration,
    /// The request statistics since the last call of `Transaction::take_visits`.
    pub(crate) visits: Visits,
    pub(crate) report: CommitReport,
    pub(crate) path: CommitKind,
}

/// The locks of one request.
#[derive(Clone, Debug)]
pub(crate) struct GrantedLocks {
    pub(crate) ranges: Vec<KeyRange>,
    pub(crate) mode: LockMode,
    pub(crate) savepoint: LockSavepoint,
    /// The rows must not have changed since this timestamp.
    pub(crate) at: Timestamp,
}

/// How many locked keys a transaction remembers.
const MAX_LOCKED_KEYS: usize = 256;

/// Keys of committed rows on which the transaction holds a FOR KEY SHARE lock.
#[derive(Debug, Default)]
pub(super) struct LockedKeys(BTreeSet<Vec<u8>>);

impl LockedKeys {
    pub(super) fn add(&mut self, rows: &[Option<Row>]) {
        if self.0.len() + rows.len() > MAX_LOCKED_KEYS {
            self.clear();
        }
        self.0.extend(rows.iter().flatten().take(MAX_LOCKED_KEYS).map(|row| row.key.clone()));
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.0.contains(key)
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// The state of a transaction that restores lost locks.
#[derive(Debug, Default)]
pub(super) struct Restorable {
    pub(super) locks: Vec<GrantedLocks>,
    /// Keeps the versions that would show a change from garbage collection.
    pub(super) protection: Option<Reading>,
    /// How many losses were noticed, and how many of them are repaired.
    pub(super) losses: u64,
    pub(super) restored: u64,
    /// See `Transaction::rely_on_locks`.
    pub(super) is_disabled: bool,
}

impl State {
    /// The write buffer, for a change of one key.
    pub(super) fn writes_to(&mut self, key: &[u8]) -> &mut WriteBuffer {
        self.early.on_write(key);
        &mut self.writes
    }

    /// The write buffer, for undoing changes.
    pub(super) fn writes_to_undo(&mut self) -> &mut WriteBuffer {
        self.early.on_undo();
        &mut self.writes
    }

    pub(super) fn is_restorable(&self) -> bool {
        self.restorable.as_ref().is_some_and(|it| !it.is_disabled)
    }
}

/// A shared handle to the read set of a transaction that takes no locks.
#[derive(Clone, Debug, Default)]
pub struct ReadRanges {
    pub(super) all: Arc<Mutex<BTreeSet<(KeyRange, LockMode)>>>,
    /// The mode of the ranges that are added through this handle. By default they are reads of whole rows.
    pub(super) mode: Option<LockMode>,
}

impl ReadRanges {
    /// Adds ranges to the read set.
    pub fn add(&self, ranges: impl IntoIterator<Item = KeyRange>) {
        let mode = self.mode.unwrap_or(LockMode::new(None, Columns::ALL));
        self.lock().extend(ranges.into_iter().map(|range| (range, mode)));
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeSet<(KeyRange, LockMode)>> {
        lock(&self.all)
    }
}

/// The state of a transaction that reads a snapshot without locks.
#[derive(Debug, Default)]
pub(crate) struct OptimisticReads {
    /// The total wait for reads of tablets that this node does not store, and when the last such
    /// wait ended.
    pub(super) remote: (Duration, Option<Moment>),
    /// The snapshot timestamp, protected from garbage collection.
    pub(super) at: Option<Reading>,
    /// Whether this transaction is a *re-execution*: Calvin is running a stored procedure call
    /// again because the first run's reads have changed. The snapshot `at` must then not move.
    pub(crate) is_reexecution: bool,
    pub(crate) ranges: ReadRanges,
    /// Whether a statement has asked for a row lock.
    pub(super) marks_rows: bool,
    /// The new schema version of each table that the transaction alters.
    pub(crate) raised: BTreeMap<u64, u64>,
    /// If the whole transaction is one stored procedure call: that call, encoded.
    pub(crate) call: Option<Vec<u8>>,
    /// If Calvin ran `call` again because its reads had changed: the new result, encoded.
    pub(crate) answer: Option<Vec<u8>>,
    /// The ranges passed to `Transaction::reserve`. Gateways delay other transactions' writes to
    /// these ranges until this sender is dropped.
    pub(crate) reserved: Option<watch::Sender<Vec<KeyRange>>>,
    /// Ends the turn from `Transaction::await_turn` when it is dropped.
    pub(crate) turn: Option<oneshot::Sender<()>>,
}

/// Statistics about a transaction's requests. Each request counts in full, even if it ran
/// concurrently with others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Visits {
    /// The tablets that were used.
    pub tablets: BTreeSet<TabletId>,
    /// The nodes that served them.
    pub nodes: BTreeSet<NodeId>,
    /// How many requests went to other nodes.
    pub round_trips: u32,
    /// The time spent waiting for locks.
    pub lock_wait: Duration,
}

impl Visits {
    /// Records that `node` served `tablet`, which took `round_trips` requests to other nodes.
    pub fn add(&mut self, tablet: TabletId, node: NodeId, round_trips: u32) {
        self.tablets.insert(tablet);
        self.nodes.insert(node);
        self.round_trips += round_trips;
    }
}
