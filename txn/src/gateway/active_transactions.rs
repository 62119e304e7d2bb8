//! Numbers a gateway's transactions, and records the tablets in which they have locks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use meridian_storage::{NodeId, TabletId};

use crate::api::{LockEpoch, Result, TxnError, TxnId};
use crate::sync::lock;

/// The tablets in which a transaction has requested locks, each with the lock epoch (fencing token)
/// that the tablet returned when it first granted the transaction a lock. `None` if the tablet has
/// granted none yet.
#[derive(Debug, Default)]
pub(crate) struct LockEpochs(Mutex<BTreeMap<TabletId, Option<LockEpoch>>>);

impl LockEpochs {
    pub(crate) fn get(&self, tablet: TabletId) -> Option<LockEpoch> {
        lock(&self.0).get(&tablet).copied().flatten()
    }

    /// Records that a tablet has granted locks. Fails if `epoch` differs from the lock epoch of the
    /// tablet's first grant, which means that the transaction has lost its earlier locks there.
    pub(super) fn on_grant(&self, tablet: TabletId, epoch: LockEpoch) -> Result<()> {
        let first = *lock(&self.0).entry(tablet).or_default().get_or_insert(epoch);
        if first == epoch { Ok(()) } else { Err(TxnError::Conflict) }
    }

    /// The tablets that were asked for locks, including those that have not responded.
    pub(crate) fn requested(&self) -> BTreeSet<TabletId> {
        lock(&self.0).keys().copied().collect()
    }

    pub(crate) fn granted(&self) -> BTreeMap<TabletId, LockEpoch> {
        lock(&self.0).iter().filter_map(|(tablet, epoch)| Some((*tablet, (*epoch)?))).collect()
    }
}

#[derive(Debug)]
pub(crate) struct ActiveTransactions {
    gateway: NodeId,
    next_number: AtomicU64,
    /// The transactions that have requested locks. Lock order: take this mutex before the mutex
    /// inside any [`LockEpochs`].
    with_locks: Mutex<BTreeMap<TxnId, Arc<LockEpochs>>>,
}

impl ActiveTransactions {
    pub(super) fn new(gateway: NodeId, first_number: u64) -> Self {
        Self { gateway, next_number: AtomicU64::new(first_number), with_locks: Mutex::default() }
    }

    pub(crate) fn next_id(&self) -> TxnId {
        TxnId { gateway: self.gateway, number: self.next_number.fetch_add(1, Ordering::Relaxed) }
    }

    /// Records that a transaction is about to request locks in a tablet.
    pub(super) fn enlist(&self, txn: TxnId, epochs: &Arc<LockEpochs>, tablet: TabletId) {
        // `by_tablet` locks `with_locks` and then `epochs`. To avoid a deadlock with it, unlock
        // `epochs` before locking `with_locks`.
        if lock(&epochs.0).is_empty() {
            lock(&self.with_locks).insert(txn, Arc::clone(epochs));
        }
        lock(&epochs.0).entry(tablet).or_default();
    }

    pub(super) fn remove(&self, txn: TxnId) {
        lock(&self.with_locks).remove(&txn);
    }

    /// The transactions that may have locks in each tablet.
    pub(crate) fn by_tablet(&self) -> BTreeMap<TabletId, Vec<TxnId>> {
        let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (txn, epochs) in lock(&self.with_locks).iter() {
            lock(&epochs.0).keys().for_each(|tablet| found.entry(*tablet).or_default().push(*txn));
        }
        found
    }
}
