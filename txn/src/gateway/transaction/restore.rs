//! Restores the locks that a split or a change of leaders has taken from a transaction.
//!
//! Clients of the isolation levels below SERIALIZABLE rarely retry. Their transactions remember each
//! lock, with the timestamp of the read under it. After a loss they take all locks again, and fail
//! only if a locked row has changed. A commit that fails for a loss is repeated under a new id.

use std::sync::Arc;

use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;

use super::Transaction;
use super::state::{GrantedLocks, Restorable, State};
use crate::api::{ConflictCause, LockSavepoint, Mode, Result, TxnError};
use crate::sync::lock;

/// How often one request or one commit is repeated after a loss.
pub(super) const ATTEMPTS: u32 = 8;

impl Transaction {
    /// Declares that the transaction need not be serializable. It then restores lost locks, and
    /// [`Self::unlock_since`] releases locks entirely. Call this before the first read.
    pub fn relax_isolation(&self) {
        if !self.is_optimistic() {
            self.state().restorable.get_or_insert_default();
        }
    }

    /// From now on, a loss of locks fails the transaction. Call this before relying on a lock for
    /// more than its own rows, such as for the absence of rows that refer to them.
    pub fn rely_on_locks(&self) {
        if let Some(restorable) = &mut self.state().restorable {
            restorable.is_disabled = true;
        }
    }

    /// Takes read locks on ranges that must not have changed after `at`.
    ///
    /// # Errors
    /// As for [`Self::get`]. Also fails with a conflict if one has changed.
    pub async fn lock_unchanged(&self, ranges: Vec<KeyRange>, at: Timestamp) -> Result<()> {
        let locks = GrantedLocks {
            ranges,
            mode: Mode::Shared.into(),
            savepoint: LockSavepoint::default(),
            at,
        };
        self.concurrency().relock(self, vec![locks]).await.map_err(|error| match error {
            TxnError::Moved { .. } | TxnError::NoSuchTablet { .. } => {
                self.conflict(ConflictCause::LostLocks)
            }
            other => other,
        })
    }

    /// Whether this attempt or an earlier one of its session has lost locks.
    pub(crate) fn has_lost_locks(&self) -> bool {
        self.active.session.get().is_some_and(|it| it.has_lost_locks())
            || self.state().restorable.as_ref().is_some_and(|it| it.losses > 0)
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
    pub(super) fn successor(&self) -> Arc<Self> {
        let next = Arc::new(self.node.begin(Some(self.age()), self.protocol, self.seen()));
        self.active.session.get().inspect(|session| next.belongs_to(session));
        let own = self.state();
        let locks = own.restorable.as_ref().map_or_default(|it| it.locks.clone());
        *next.state() = State {
            after: own.after,
            schema: own.schema.clone(),
            fences: own.fences.clone(),
            catalog: own.catalog.clone(),
            wait: own.wait,
            mechanisms: own.mechanisms,
            restorable: Some(Restorable { locks, losses: 1, ..Restorable::default() }),
            ..State::default()
        };
        *lock(&self.successor) = Some(Arc::clone(&next));
        next
    }
}
