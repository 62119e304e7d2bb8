//! The [catalog version](CatalogVersion) as a gateway and its transactions use it.

use std::sync::Arc;

use meridian_storage::KeyRange;
use meridian_truetime::{Moment, Timestamp};

use super::{Node, Transaction};
use crate::api::{CatalogAccess, CatalogCheck, CatalogDependency, CatalogVersion, TxnError};

impl Node {
    /// The catalog version at a timestamp, if this node knows it without asking another.
    #[must_use]
    pub fn catalog_version_at(&self, at: Timestamp) -> Option<CatalogVersion> {
        self.engine().catalog_version_at(at)
    }

    /// The catalog version that a statement may be planned with, if this node knows it without
    /// asking another. With `privileges`, it includes every revocation that was acknowledged.
    #[must_use]
    pub fn recent_catalog_version(&self, privileges: bool) -> Option<CatalogVersion> {
        self.engine().recent_catalog_version(self, privileges)
    }

    /// A catalog version that includes every change that was acknowledged before `since`.
    ///
    /// # Errors
    /// When the system tablet or a sequencer is unavailable.
    pub async fn catalog_version(&self, since: Moment) -> Result<CatalogVersion, TxnError> {
        self.engine().catalog_version(self, since).await
    }

    /// Keeps [`Self::recent_catalog_version`] available, if it is called at least once a second.
    ///
    /// # Errors
    /// When the system tablet is unavailable.
    pub async fn renew_catalog_version(&self) -> Result<CatalogVersion, TxnError> {
        self.engine().renew_catalog_version(self).await
    }

    /// Waits until no unreachable gateway would delay a change of the catalog. A transaction calls
    /// this before it locks tables, so that it blocks no other while it waits.
    ///
    /// # Errors
    /// When the system tablet is unavailable.
    pub async fn prepare_catalog_change(&self) -> Result<CatalogVersion, TxnError> {
        self.engine().prepare_catalog_change(self).await
    }
}

impl Transaction {
    /// Makes the transaction commit above a timestamp.
    pub fn commit_after(&self, at: Timestamp) {
        let mut state = self.state();
        state.after = state.after.max(at);
    }

    /// Makes the transaction commit only under `version`, or under a later one that `check` accepts.
    pub fn depend_on_catalog(
        &self,
        version: CatalogVersion,
        access: CatalogAccess,
        check: Arc<dyn CatalogCheck>,
    ) {
        if access != CatalogAccess::Read {
            self.put(CatalogVersion::key(), Vec::new());
        }
        self.commit_after(version.since());
        self.state().catalog = Some(CatalogDependency { version, access, check });
    }

    pub(crate) fn catalog_dependency(&self) -> Option<(CatalogVersion, CatalogAccess)> {
        self.state().catalog.as_ref().map(|dependency| (dependency.version, dependency.access))
    }

    /// Moves the dependency forward to `version` or beyond, and returns the version that it has then.
    pub(crate) async fn accept_catalog(
        &self,
        version: CatalogVersion,
    ) -> Result<CatalogVersion, TxnError> {
        let Some(dependency) = self.state().catalog.clone() else { return Ok(version) };
        if dependency.version >= version {
            return Ok(dependency.version);
        }
        let version = dependency.check.revalidate(version).await?;
        self.commit_after(version.since());
        self.state().catalog = Some(CatalogDependency { version, ..dependency });
        Ok(version)
    }

    /// Announces a long read of a range. An engine without locks then delays other writers of the
    /// range until the transaction ends, because they would otherwise abort it again and again.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if something that the transaction has read has changed already.
    pub async fn reserve(&self, range: &KeyRange) -> Result<(), TxnError> {
        self.node.engine().reserve(self, range).await
    }
}
