//! The end of a transaction: commit, cancellation and rollback, which the engine carries out.

use meridian_truetime::Timestamp;

use super::Transaction;
use crate::api::{CommitPath, CommitReport, Committed, TxnError};
use crate::gateway::abandonment;

impl Transaction {
    /// Commits; the commit timestamp. It is [`Timestamp::MIN`] if nothing was written.
    ///
    /// # Errors
    /// [`TxnError::Unknown`] when it may have been committed; otherwise it was not, and
    /// [`TxnError::Conflict`] says that it is worth another attempt.
    pub async fn commit(&self) -> Result<Timestamp, TxnError> {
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

    /// What its commit came to.
    #[must_use]
    pub fn report(&self) -> CommitReport {
        self.state().report
    }

    /// The way that its commit took.
    #[must_use]
    pub fn commit_path(&self) -> CommitPath {
        self.state().path
    }

    /// After its commit was given up where it stood: keeps it from taking effect, if that is still
    /// possible. False if it may have been committed, or may yet be.
    pub async fn cancel(&self) -> bool {
        self.node.engine.commits.cancel(self).await
    }

    /// Ends it without effect.
    pub fn roll_back(&self) {
        if !std::mem::replace(&mut self.state().over, true) {
            self.concurrency().release(self);
        }
    }
}

async fn commit_writes(txn: &Transaction) -> Result<Committed, TxnError> {
    let (writes, size) = {
        let mut state = txn.state();
        if std::mem::replace(&mut state.over, true) {
            return Err(TxnError::Conflict);
        }
        let size = state.writes.size();
        (state.writes.finish(), size)
    };
    txn.node.engine.commits.commit(txn, writes, size).await
}
