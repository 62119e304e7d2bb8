//! Beginning transactions, and the catalog version that they depend on.

use std::sync::Arc;

use meridian_truetime::{Moment, Timestamp};

use crate::api::{
    Age, CatalogVersion, CommitProtocol, Procedures, Result, SessionId, WriteRequest,
};
use crate::gateway::Node;
use crate::gateway::client_session::ClientSession;
use crate::gateway::transaction::{self, Transaction, validation};

impl Node {
    /// Registers a session. Descriptions of deadlocks name it by its `process` id.
    #[must_use]
    pub fn open_session(&self, process: i32) -> Arc<ClientSession> {
        let id = SessionId { gateway: self.id(), number: self.transactions.next_id().number };
        let (env, clock) = (Arc::clone(self.env()), Arc::clone(self.clock()));
        self.sessions.open(id, process, env, clock, Arc::clone(&self.waits))
    }

    /// Begins a transaction whose commit timestamp will be greater than the timestamp `after`. A
    /// retry passes the `age` of its first attempt, to keep its priority.
    pub fn begin(
        self: &Arc<Self>,
        age: Option<Age>,
        protocol: CommitProtocol,
        after: Timestamp,
    ) -> Transaction {
        transaction::begin(self, age, protocol, after)
    }

    /// Sets the callback with which Calvin runs a stored procedure call again if the rows that the
    /// call read have changed.
    pub fn set_procedures(&self, procedures: Arc<dyn Procedures>) {
        self.engine.commits.set_procedures(procedures);
    }

    /// Commits a write as a transaction of its own, and returns its timestamp.
    ///
    /// # Errors
    /// After [`crate::TxnError::Unknown`] the write may have committed. After any other error it
    /// has not.
    pub async fn write(&self, request: WriteRequest) -> Result<Timestamp> {
        self.engine.commits.write(self, request, None).await
    }

    /// The catalog version at a timestamp, if this node knows it without asking another node.
    #[must_use]
    pub fn catalog_version_at(&self, at: Timestamp) -> Option<CatalogVersion> {
        self.engine.catalog.catalog_version_at(at)
    }

    /// The catalog version that a statement may be planned with, or `None` if this node would have
    /// to ask another node. If `privileges` is true, the version includes every acknowledged
    /// revocation of privileges.
    #[must_use]
    pub fn recent_catalog_version(&self, privileges: bool) -> Option<CatalogVersion> {
        self.engine.catalog.recent_catalog_version(self, privileges)
    }

    /// A catalog version that includes every change that was acknowledged before the time `since`.
    ///
    /// # Errors
    /// When the system tablet or a Calvin sequencer is unavailable.
    pub async fn catalog_version(&self, since: Moment) -> Result<CatalogVersion> {
        self.engine.catalog.catalog_version(self, since).await
    }

    /// Renews this node's catalog lease (its permission to use the cached catalog), if the engine
    /// has such leases, and returns the catalog version. Call this at least once a second to keep
    /// [`Self::recent_catalog_version`] available.
    ///
    /// # Errors
    /// When the system tablet is unavailable.
    pub async fn renew_catalog_version(&self) -> Result<CatalogVersion> {
        self.engine.catalog.renew_catalog_version(self).await
    }

    /// Waits until the catalog leases of unreachable gateways have expired, and returns the catalog
    /// version. A catalog lease lets a gateway use its cached catalog. A schema change calls this
    /// before locking tables, so that its locks do not block other transactions during the wait.
    ///
    /// # Errors
    /// When the system tablet is unavailable.
    pub async fn prepare_catalog_change(&self) -> Result<CatalogVersion> {
        self.engine.catalog.prepare_catalog_change(self).await
    }

    /// Begins a transaction that reads at timestamp `at` and cannot commit. Under Calvin,
    /// [`Procedures::run`] uses it to run a stored procedure call again.
    ///
    /// # Errors
    /// When the disk can't be read.
    pub fn begin_at(self: &Arc<Self>, at: Timestamp) -> Result<Transaction> {
        validation::begin_at(self, at)
    }
}
