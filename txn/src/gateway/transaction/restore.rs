//! Restores the locks that a split or a change of leaders has taken from a transaction.
//!
//! Clients of the isolation levels below SERIALIZABLE rarely retry. Their transactions remember each
//! lock, with the timestamp of the read under it. After a loss they take all locks again, and fail
//! only if a locked row has changed. A commit that fails for a loss is repeated under a new id.

use std::sync::Arc;

use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;

use super::state::State;
use super::{Transaction, commit};
use crate::api::{Committed, ConflictCause, LockMode, LockSavepoint, OwnWrites, Result, TxnError};
use crate::tablets::protected_timestamps::Reading;

/// How often one request or one commit is repeated after a loss.
pub(super) const ATTEMPTS: u32 = 8;

/// The locks of one request.
#[derive(Clone, Debug)]
pub(crate) struct GrantedLocks {
    pub(crate) ranges: Vec<KeyRange>,
    pub(crate) mode: LockMode,
    pub(crate) savepoint: LockSavepoint,
    /// The rows must not have changed since this timestamp.
    pub(crate) at: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Restorable {
    pub(super) locks: Vec<GrantedLocks>,
    /// Keeps the versions that would show a change from garbage collection.
    pub(super) protection: Option<Reading>,
    /// How many losses were noticed, and how many of them are repaired.
    pub(super) losses: u64,
    restored: u64,
    /// See [`Transaction::rely_on_locks`].
    is_disabled: bool,
}

impl State {
    pub(super) fn is_restorable(&self) -> bool {
        self.restorable.as_ref().is_some_and(|it| !it.is_disabled)
    }
}

impl Transaction {
    /// Declares that the transaction need not be serializable. It then restores lost locks, and
    /// [`Self::unlock_since`] releases locks entirely. Call this before the first read.
    pub fn relax_isolation(&self) {
        self.state().restorable.get_or_insert_default();
    }

    /// From now on, a loss of locks fails the transaction. Call this before relying on a lock for
    /// more than its own rows, such as for the absence of rows that refer to them.
    pub fn rely_on_locks(&self) {
        if let Some(restorable) = &mut self.state().restorable {
            restorable.is_disabled = true;
        }
    }

    /// Takes all locks again if a loss was noticed.
    pub(super) async fn restore_locks(&self) -> Result<()> {
        for attempt in 0.. {
            let (losses, locks) = match &self.state().restorable {
                Some(it) if it.restored == it.losses => return Ok(()),
                Some(it) if it.is_disabled || attempt == ATTEMPTS => break,
                Some(it) => (it.losses, it.locks.clone()),
                None => return Ok(()),
            };
            match self.concurrency().relock(self, locks).await {
                Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => {
                    Box::pin(self.node.refresh_directory()).await?;
                    continue;
                }
                outcome => outcome?,
            }
            if let Some(it) = &mut self.state().restorable {
                it.restored = it.restored.max(losses);
            }
        }
        Err(self.conflict(ConflictCause::LostLocks))
    }

    /// Another attempt at the commit. It holds no locks yet.
    fn successor(&self) -> Arc<Self> {
        let next = Arc::new(self.node.begin(Some(self.age()), self.protocol, self.seen()));
        self.active.session.get().inspect(|session| next.belongs_to(session));
        let mut own = self.state();
        let locks = own.restorable.as_ref().map(|it| it.locks.clone()).unwrap_or_default();
        *next.state() = State {
            after: own.after,
            schema: own.schema.clone(),
            fences: own.fences.clone(),
            catalog: own.catalog.clone(),
            wait: own.wait,
            restorable: Some(Restorable { locks, losses: 1, ..Restorable::default() }),
            ..State::default()
        };
        own.successor = Some(Arc::clone(&next));
        next
    }
}

/// Commits, and tries again after each conflict that no other transaction has caused.
pub(super) async fn commit(txn: &Transaction, writes: OwnWrites, size: usize) -> Result<Committed> {
    txn.state().has_conflict = false;
    let mut outcome = commit::attempt(txn, writes.clone(), size).await;
    for _ in 0..ATTEMPTS {
        if !matches!(outcome, Err(TxnError::Conflict)) || txn.state().has_conflict {
            break;
        }
        // Without heartbeats, the failed attempt's locks expire even if their release is lost.
        txn.node.transactions.remove(txn.id());
        let next = txn.successor();
        let _ = txn.node.refresh_directory().await;
        outcome = commit::attempt(&next, writes.clone(), size).await;
        let (mut own, next) = (txn.state(), next.state());
        (own.after, own.report, own.path) = (next.after, next.report, next.path);
        own.lock_wait += next.lock_wait;
        own.has_conflict = next.has_conflict;
    }
    outcome
}
