//! The end of a transaction: commit, cancellation and rollback, which the engine carries out.

use meridian_truetime::Timestamp;

use super::{Transaction, restore};
use crate::api::{
    CommitKind, CommitPath, CommitReport, Committed, ConcurrencyMethod, ConflictCause, OwnWrites,
    Result, TxnError,
};
use crate::gateway::abandonment;
use crate::sync::lock;

impl Transaction {
    /// Commits, and returns the commit timestamp, or [`Timestamp::MIN`] if nothing was written.
    ///
    /// # Errors
    /// After [`TxnError::Unknown`] the transaction may have committed. After any other error it has
    /// not. [`TxnError::Conflict`] means that it should be retried.
    pub async fn commit(&self) -> Result<Timestamp> {
        let env = self.node.env();
        let began = env.moment();
        let abandoned = abandonment::confirm(self).await.inspect_err(|_| self.roll_back())?;
        let Committed { at, epsilon, phases, .. } = commit_writes(self).await?;
        if !abandoned.is_empty() {
            Box::pin(abandonment::announce(&self.node, &abandoned, at)).await?;
        }
        let took = env.moment().since(began);
        let mut state = self.state();
        let (lock_wait, notify) = (state.lock_wait, state.report.notify);
        let gateway = took.saturating_sub(phases.total() + notify);
        state.report = CommitReport { at, epsilon, lock_wait, gateway, phases, ..state.report };
        Ok(at)
    }

    /// The timestamp and timing of the commit.
    #[must_use]
    pub fn report(&self) -> CommitReport {
        self.state().report
    }

    /// How the transaction committed, for example with a single Raft log entry in one tablet, or
    /// with two-phase commit.
    #[must_use]
    pub fn commit_path(&self) -> CommitPath {
        self.commit_kind().into()
    }

    /// As [`Self::commit_path`], but tells parallel commit from two-phase commit.
    #[must_use]
    pub fn commit_kind(&self) -> CommitKind {
        self.state().path
    }

    /// Tries to abort the transaction after the future of [`Self::commit`] was dropped. Returns
    /// false if it may have committed, or still may.
    pub async fn cancel(&self) -> bool {
        let successor = lock(&self.successor).clone();
        self.node.engine.commits.cancel(successor.as_deref().unwrap_or(self)).await
    }

    /// Aborts the transaction and releases its locks.
    pub fn roll_back(&self) {
        if self.active.close() {
            self.concurrency().release(self);
        }
    }
}

async fn commit_writes(txn: &Transaction) -> Result<Committed> {
    if txn.state().mechanisms.concurrency == ConcurrencyMethod::Optimistic {
        Box::pin(txn.end_optimistic_reads()).await.inspect_err(|_| txn.roll_back())?;
    }
    let (writes, size, is_restorable) = {
        let mut state = txn.state();
        let size = state.writes.size();
        (state.writes.finish(), size, state.is_restorable())
    };
    match is_restorable && txn.active.is_open() {
        true => Box::pin(attempt_repeatedly(txn, writes, size)).await,
        false => attempt(txn, writes, size).await,
    }
}

async fn attempt(txn: &Transaction, writes: OwnWrites, size: usize) -> Result<Committed> {
    txn.restore_locks().await.inspect_err(|_| txn.roll_back())?;
    if !txn.active.close() {
        return Err(TxnError::Conflict);
    }
    let outcome = txn.node.engine.commits.commit(txn, writes, size).await;
    if let (Err(TxnError::Conflict), Some(session)) = (&outcome, txn.active.session.get()) {
        session.set_lost_locks();
    }
    outcome.map_err(|error| ConflictCause::of(&error).map_or(error, |cause| txn.conflict(cause)))
}

/// Commits, and tries again after each conflict that no other transaction has caused.
async fn attempt_repeatedly(
    txn: &Transaction,
    writes: OwnWrites,
    size: usize,
) -> Result<Committed> {
    txn.state().has_conflict = false;
    let mut outcome = attempt(txn, writes.clone(), size).await;
    for _ in 0..restore::ATTEMPTS {
        if !matches!(outcome, Err(TxnError::Conflict)) || txn.state().has_conflict {
            break;
        }
        // Without heartbeats, the failed attempt's locks expire even if their release is lost.
        txn.node.transactions.remove(txn.id());
        let next = txn.successor();
        let _ = txn.node.refresh_directory().await;
        outcome = attempt(&next, writes.clone(), size).await;
        let (mut own, next) = (txn.state(), next.state());
        (own.after, own.report, own.path) = (next.after, next.report, next.path);
        own.lock_wait += next.lock_wait;
        own.has_conflict = next.has_conflict;
    }
    outcome
}
