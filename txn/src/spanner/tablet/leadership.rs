//! The state that a replica has for one term as leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;
use tokio::sync::{OwnedRwLockReadGuard, RwLock, oneshot, watch};

use super::catalog::CatalogLeases;
use super::drain::Admission;
use super::early_release::Lingering;
use super::locking::Locks;
use super::one_entry::Deliveries;
use super::read_leases::ReadLeases;
use crate::api::TxnId;
use crate::spanner::commit::Vote;
use crate::spanner::commit::coordinator::Coordinator;
use crate::spanner::commit::participant::{Participant, Writes};
use crate::spanner::timestamps::TabletTimestamps;

/// What exists while this replica leads, for one term.
#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) term: u64,
    allocator: Mutex<TabletTimestamps>,
    /// The last write of earlier leaders.
    pub(super) inherited: Timestamp,
    /// Sends whenever writes were released.
    pub(super) released: watch::Sender<Timestamp>,
    /// Held from assigning a timestamp until the write is in the log: the log's order is the order
    /// of timestamps.
    pub(super) log_order: tokio::sync::Mutex<()>,
    /// Which transactions may begin to take locks.
    pub(super) admission: Mutex<Admission>,
    /// The locks of transactions.
    pub(super) locks: Locks,
    /// Held by whatever is about to commit; the tablet is split or merged by who has it alone.
    pub(super) gate: Arc<RwLock<()>>,
    /// Transactions that take part in a commit here.
    pub(super) participant: Mutex<Participant>,
    /// Each of those in doubt keeps the gate open.
    pub(super) open: Mutex<BTreeMap<TxnId, OwnedRwLockReadGuard<()>>>,
    /// Transactions that are coordinated here.
    pub(super) coordinator: Mutex<Coordinator>,
    /// Released transactions whose outcomes are not applied yet.
    pub(super) lingering: Mutex<Lingering>,
    /// The state of the writes that this tablet holds for others.
    pub(super) deliveries: Mutex<Deliveries>,
    pub(super) read_leases: Mutex<ReadLeases>,
    /// Used only in the system tablet. Locked before the lock table.
    pub(super) catalog_leases: Mutex<CatalogLeases>,
    /// What is being written here, by timestamp, until it is visible.
    assigned: Mutex<BTreeMap<Timestamp, (TxnId, Writes)>>,
    /// Who waits for what comes of their votes; `None` when the leadership is over.
    pub(super) verdicts: Mutex<Option<BTreeMap<TxnId, oneshot::Sender<Vote>>>>,
}

pub(super) fn guard<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Leadership {
    pub(super) fn new(
        term: u64,
        allocator: TabletTimestamps,
        last_write: Timestamp,
        locks: Locks,
    ) -> Self {
        Self {
            term,
            allocator: Mutex::new(allocator),
            inherited: last_write,
            released: watch::Sender::new(last_write.prev()),
            log_order: tokio::sync::Mutex::new(()),
            locks,
            gate: Arc::default(),
            admission: Mutex::default(),
            participant: Mutex::default(),
            open: Mutex::default(),
            coordinator: Mutex::default(),
            lingering: Mutex::default(),
            deliveries: Mutex::default(),
            read_leases: Mutex::default(),
            catalog_leases: Mutex::default(),
            assigned: Mutex::default(),
            verdicts: Mutex::new(Some(BTreeMap::new())),
        }
    }

    /// The transactions in doubt that may write to `range` at or below `at`.
    pub(super) fn in_doubt(&self, range: &KeyRange, at: Timestamp) -> BTreeSet<TxnId> {
        guard(&self.participant).in_the_way(range, at)
    }

    /// The transactions that write to `range` at or below `at`, or may do so, and are not visible yet.
    pub(super) fn unseen(&self, range: &KeyRange, at: Timestamp) -> BTreeSet<TxnId> {
        let mut unseen = self.in_doubt(range, at);
        let assigned = guard(&self.assigned);
        let meeting = assigned.range(..=at).filter(|(_, (_, writes))| writes.meets(range));
        unseen.extend(meeting.map(|(_, (txn, _))| *txn));
        unseen
    }

    /// A timestamp for what a transaction writes here; strong reads of that wait from here on.
    pub(super) fn assign(&self, at_least: Timestamp, txn: TxnId, writes: Writes) -> Timestamp {
        let leased = guard(&self.read_leases).pause(at_least);
        let mut allocator = self.allocator();
        let at = allocator.assign(at_least.max(leased.next()));
        guard(&self.assigned).insert(at, (txn, writes));
        at
    }

    /// A transaction is in doubt no more.
    pub(super) fn settled(&self, txn: TxnId) {
        guard(&self.participant).settled(txn);
        guard(&self.open).remove(&txn);
        self.locks.release(txn);
        let visible = self.allocator().visible();
        self.released.send_replace(visible);
    }

    /// Shows a transaction that has committed at `at`, and frees its locks, ahead of the log.
    pub(super) fn release_early(&self, txn: TxnId, at: Timestamp) {
        self.allocator().learn(at);
        guard(&self.participant).release(txn, at);
        self.locks.release(txn);
        let visible = self.allocator().visible();
        self.released.send_replace(visible);
    }

    /// Nobody waits here any more.
    pub(super) fn close(&self) {
        self.locks.close();
        guard(&self.verdicts).take();
    }

    pub(super) fn allocator(&self) -> MutexGuard<'_, TabletTimestamps> {
        self.allocator.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn release(&self, at: Timestamp) {
        let visible = {
            let mut allocator = self.allocator();
            allocator.release(at);
            allocator.visible()
        };
        guard(&self.assigned).retain(|at, _| *at > visible);
        self.released.send_replace(visible);
    }
}
