//! The end of a transaction: commit, cancellation and rollback, which the engine carries out.

use meridian_truetime::Timestamp;

use crate::api::{
    Age, CommitPath, CommitReport, Committed, Mutation, ReadSet, TxnError, WriteRequest,
};
use crate::gateway::{Node, Transaction};
use crate::tablets::map::SYSTEM_TABLET;

fn of_the_system(reads: ReadSet, mutations: Vec<Mutation>) -> WriteRequest {
    let (schema, after) = (Vec::new(), Timestamp::MIN);
    WriteRequest { tablet: SYSTEM_TABLET, schema, reads, mutations, after, txn: None }
}

impl Node {
    /// Carries out a write, as a transaction of its own; its commit timestamp.
    ///
    /// # Errors
    /// [`TxnError::Unknown`] when the write may have been carried out; otherwise it was not.
    pub async fn write(&self, request: WriteRequest) -> Result<Timestamp, TxnError> {
        self.engine().write(self, request, None).await
    }

    /// Changes rows of the system tablet, if what was read still holds.
    pub(crate) async fn write_system(
        &self,
        reads: ReadSet,
        mutations: Vec<Mutation>,
    ) -> Result<Timestamp, TxnError> {
        self.write_system_for(None, reads, mutations).await
    }

    /// The same, with the priority of a transaction that holds locks while it waits for the write.
    pub(crate) async fn write_system_for(
        &self,
        waiter: Option<Age>,
        reads: ReadSet,
        mutations: Vec<Mutation>,
    ) -> Result<Timestamp, TxnError> {
        let written = self.engine().write(self, of_the_system(reads, mutations), waiter).await;
        written.map_err(|error| match error {
            // No caller has set a lock timeout, and the write can be repeated.
            TxnError::Locked => TxnError::Unavailable {
                tablet: SYSTEM_TABLET,
                reason: "other changes of the cluster keep it locked".to_owned(),
            },
            error => error,
        })
    }

    /// As [`Self::write_system`], unless a transaction has locked any of it.
    pub(crate) async fn write_if_free(
        &self,
        reads: ReadSet,
        mutations: Vec<Mutation>,
    ) -> Result<Timestamp, TxnError> {
        self.engine().try_write(self, of_the_system(reads, mutations)).await
    }
}

impl Transaction {
    /// Commits; the commit timestamp. It is [`Timestamp::MIN`] if nothing was written.
    ///
    /// # Errors
    /// [`TxnError::Unknown`] when it may have been committed; otherwise it was not, and
    /// [`TxnError::Conflict`] says that it is worth another attempt.
    pub async fn commit(&self) -> Result<Timestamp, TxnError> {
        let env = self.node.env();
        let began = env.moment();
        let abandoned = self.confirm_abandoned().await.inspect_err(|_| self.roll_back())?;
        let Committed { at, epsilon, phases, .. } = self.commit_all().await?;
        if !abandoned.is_empty() {
            Box::pin(self.node.announce_abandoned(&abandoned, at)).await?;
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
        self.node.engine().cancel(self).await
    }

    /// Ends it without effect.
    pub fn roll_back(&self) {
        if !std::mem::replace(&mut self.state().over, true) {
            self.node.engine().release(self);
        }
    }

    async fn commit_all(&self) -> Result<Committed, TxnError> {
        let (writes, size) = {
            let mut state = self.state();
            if std::mem::replace(&mut state.over, true) {
                return Err(TxnError::Conflict);
            }
            let size = state.writes.size();
            (state.writes.finish(), size)
        };
        self.node.engine().commit(self, writes, size).await
    }
}
