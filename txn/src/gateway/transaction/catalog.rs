//! A transaction's dependency on the [catalog version](CatalogVersion).

use std::sync::Arc;

use meridian_truetime::Timestamp;

use super::Transaction;
use crate::api::{CatalogAccess, CatalogCheck, CatalogDependency, CatalogVersion, Result};

impl Transaction {
    /// Requires the transaction's commit timestamp to be above `at`.
    pub fn commit_after(&self, at: Timestamp) {
        let mut state = self.state();
        state.after = state.after.max(at);
    }

    /// Lets the transaction commit only if the catalog is still at `version`, or is at a later
    /// version that `check` accepts.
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

    /// Checks that the transaction's catalog lookups give the same results under catalog `version`
    /// or a later one. Returns the catalog version that the transaction now depends on.
    pub(crate) async fn accept_catalog(&self, version: CatalogVersion) -> Result<CatalogVersion> {
        let Some(dependency) = self.state().catalog.clone() else { return Ok(version) };
        if dependency.version >= version {
            return Ok(dependency.version);
        }
        let version = dependency.check.revalidate(version).await?;
        self.commit_after(version.since());
        self.state().catalog = Some(CatalogDependency { version, ..dependency });
        Ok(version)
    }
}
