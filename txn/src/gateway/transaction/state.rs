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
    /// So long; not at all, if that is zero.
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
    /// The commit timestamp lies above this: what the session, and this transaction, has seen.
    pub(crate) after: Timestamp,
    pub(crate) schema: BTreeMap<u64, u64>,
    /// The tables of `schema`, in the order of their first use.
    pub(super) planned: Vec<u64>,
    /// Tables whose older versions no tablet serves any more that holds these keys.
    pub(crate) fences: BTreeMap<u64, (u64, KeyRange)>,
    pub(crate) catalog: Option<CatalogDependency>,
    /// The tablets of dropped tables that could not be locked, each with its table.
    pub(crate) abandoned: BTreeMap<TabletId, u64>,
    pub(crate) writes: WriteBuffer,
    /// What it has read, where there are no locks.
    pub(crate) read: OptimisticReads,
    /// What it has read of global tables without locks.
    pub(crate) leased: BTreeMap<TabletId, Leased>,
    /// How long its commit waits for locks.
    pub(crate) wait: Wait,
    /// It has ended, or the commit was asked for.
    pub(crate) over: bool,
    /// The tablet that was asked for the commit.
    pub(crate) asked: Option<TabletId>,
    /// How long it has waited for locks.
    pub(crate) lock_wait: Duration,
    /// What came of its requests since somebody wanted to know.
    pub(crate) visits: Visits,
    pub(crate) report: CommitReport,
    pub(crate) path: CommitPath,
}

/// The ranges that a transaction has read without locks, and may go on reading.
#[derive(Clone, Debug, Default)]
pub struct ReadRanges(pub(super) Arc<Mutex<BTreeSet<KeyRange>>>);

impl ReadRanges {
    /// Something was read.
    pub fn add(&self, ranges: impl IntoIterator<Item = KeyRange>) {
        self.lock().extend(ranges);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeSet<KeyRange>> {
        lock(&self.0)
    }
}

/// What a transaction has read without locks.
#[derive(Debug, Default)]
pub(crate) struct OptimisticReads {
    /// How long it has waited for other partitions, and until when.
    pub(super) remote: (Duration, Option<Moment>),
    /// All of it as of then.
    pub(super) at: Option<Reading>,
    /// The transaction cannot restart at a later timestamp ([`Node::begin_at`]).
    pub(crate) is_fixed: bool,
    pub(crate) ranges: ReadRanges,
    /// The schema versions that it makes the oldest that will do.
    pub(crate) raised: BTreeMap<u64, u64>,
    /// The encoded procedure call, if the transaction consists of that call only.
    pub(crate) call: Option<Vec<u8>>,
    /// The result of `call`, if the procedure was re-executed.
    pub(crate) answer: Option<Vec<u8>>,
    /// The ranges that it has reserved. Dropping this releases them.
    pub(crate) reserved: Option<watch::Sender<Vec<KeyRange>>>,
}

/// Which tablets were asked for something, and what that took: of all of them together, also where they were
/// asked at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Visits {
    /// The tablets.
    pub tablets: BTreeSet<TabletId>,
    /// Who has answered for them.
    pub nodes: BTreeSet<NodeId>,
    /// How many requests went to other nodes.
    pub round_trips: u32,
    /// The time spent waiting for locks.
    pub lock_wait: Duration,
}

impl Visits {
    /// A node has answered for a tablet, after so many requests to other nodes.
    pub fn add(&mut self, tablet: TabletId, node: NodeId, round_trips: u32) {
        self.tablets.insert(tablet);
        self.nodes.insert(node);
        self.round_trips += round_trips;
    }
}
