//! What a gateway records about a transaction in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{Env, Moment, Timestamp};
use tokio::sync::watch;

use crate::api::{CatalogDependency, CommitPath, CommitReport, Leased, WriteBuffer};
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
    pub(crate) schema: BTreeMap<u64, u64>,
    /// The tables of `schema`, in the order of their first use.
    pub(super) planned: Vec<u64>,
    /// For each altered table: its new schema version, and the key range whose tablets must refuse
    /// older schema versions.
    pub(crate) fences: BTreeMap<u64, (u64, KeyRange)>,
    pub(crate) catalog: Option<CatalogDependency>,
    /// The tablets that a DROP could not lock because they have no Raft majority. The value is the
    /// id of the tablet's table.
    pub(crate) abandoned: BTreeMap<TabletId, u64>,
    pub(crate) writes: WriteBuffer,
    /// The read set, if the engine validates reads instead of locking.
    pub(crate) read: OptimisticReads,
    /// The reads of global tables that rely on read leases instead of locks.
    pub(crate) leased: BTreeMap<TabletId, Leased>,
    /// How long the commit may wait for locks.
    pub(crate) wait: Wait,
    /// Whether the commit or rollback has begun.
    pub(crate) has_ended: bool,
    /// The tablet to which the commit request was sent.
    pub(crate) commit_sent_to: Option<TabletId>,
    /// The total time spent waiting for locks.
    pub(crate) lock_wait: Duration,
    /// The statistics since the last call of `take_visits`.
    pub(crate) visits: Visits,
    pub(crate) report: CommitReport,
    pub(crate) path: CommitPath,
}

/// A shared handle to the read set of a transaction that takes no locks.
#[derive(Clone, Debug, Default)]
pub struct ReadRanges(pub(super) Arc<Mutex<BTreeSet<KeyRange>>>);

impl ReadRanges {
    /// Adds ranges to the read set.
    pub fn add(&self, ranges: impl IntoIterator<Item = KeyRange>) {
        self.lock().extend(ranges);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeSet<KeyRange>> {
        lock(&self.0)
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
    /// Whether this is the re-execution of a procedure, which must read at exactly its snapshot.
    pub(crate) is_fixed: bool,
    pub(crate) ranges: ReadRanges,
    /// The new schema version of each table that the transaction alters.
    pub(crate) raised: BTreeMap<u64, u64>,
    /// The encoded procedure call, if the transaction consists of that call only.
    pub(crate) call: Option<Vec<u8>>,
    /// The result of `call`, if the procedure was re-executed.
    pub(crate) answer: Option<Vec<u8>>,
    /// The ranges in which other writers are delayed (`Transaction::reserve`). Dropping the sender
    /// ends the reservation.
    pub(crate) reserved: Option<watch::Sender<Vec<KeyRange>>>,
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
