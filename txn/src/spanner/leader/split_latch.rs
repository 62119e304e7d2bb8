//! The split latch, which prevents a split or merge of a tablet while transactions commit in it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedRwLockReadGuard, RwLock, RwLockWriteGuard};

use crate::api::{Result, TxnError, TxnId};
use crate::sync::lock;

/// While this guard exists, the leader can neither split the tablet nor freeze it for a merge.
pub(crate) type SharedLatch = OwnedRwLockReadGuard<()>;

/// A committing transaction holds the latch in shared mode until the transaction is resolved. A
/// split or merge takes the latch exclusively, in `split_or_freeze` of
/// [`commands`](crate::spanner::tablet::commands). The latch is fair, so new commits queue behind a
/// waiting split.
#[derive(Debug, Default)]
pub(crate) struct SplitLatch {
    latch: Arc<RwLock<()>>,
    /// A shared guard of `latch` for each transaction that is in doubt (prepared, but not
    /// resolved).
    holders: Mutex<BTreeMap<TxnId, SharedLatch>>,
}

impl SplitLatch {
    pub(crate) async fn share(&self) -> SharedLatch {
        Arc::clone(&self.latch).read_owned().await
    }

    /// Takes the latch in shared mode during a new leader's recovery. This never waits, because no
    /// split can be running yet.
    pub(crate) fn share_during_recovery(&self) -> Result<SharedLatch> {
        let latch = Arc::clone(&self.latch).try_read_owned();
        latch.map_err(|_| TxnError::Internal("a split began during recovery".to_owned()))
    }

    pub(crate) async fn exclusive(&self) -> RwLockWriteGuard<'_, ()> {
        self.latch.write().await
    }

    /// Keeps the latch shared for a transaction in doubt, until [`Self::release`].
    pub(super) fn keep_for(&self, txn: TxnId, latch: SharedLatch) {
        lock(&self.holders).insert(txn, latch);
    }

    pub(super) fn release(&self, txn: TxnId) {
        lock(&self.holders).remove(&txn);
    }
}
