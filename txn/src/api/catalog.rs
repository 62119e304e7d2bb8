//! The catalog version, which makes a cached catalog part of a transaction's read set.
//!
//! This crate does not know what a catalog contains. It knows only the *version row*, a row of the
//! system tablet that every change of the catalog writes. A transaction commits only if its catalog
//! lookups are valid under the version that this row has at the commit timestamp. The SQL layer
//! decides that, through `CatalogCheck`.

use std::fmt::Debug;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_storage::KeyBuilder;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::data::Row;
use super::error::Result;

/// The table id of the version row. It comes right after the ids of the catalog's tables, so one
/// scan reads the catalog and its version.
pub(crate) const CATALOG_VERSION: u64 = 34;

/// Identifies a state of the catalog by the commit timestamp of the change that produced it. The
/// default value means that the cluster has no version row yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CatalogVersion(pub(crate) Timestamp);

impl CatalogVersion {
    /// The key of the version row. Its value is empty.
    #[must_use]
    pub fn key() -> Vec<u8> {
        KeyBuilder::new().table(CATALOG_VERSION).finish()
    }

    /// The catalog version, given the result of reading the version row.
    #[must_use]
    pub fn of(row: Option<&Row>) -> Self {
        row.map_or_else(Self::default, |row| Self(row.ts))
    }

    /// The timestamp from which the catalog has this version.
    #[must_use]
    pub fn since(self) -> Timestamp {
        self.0
    }
}

/// Compares what a transaction has looked up with a newer catalog.
pub trait CatalogCheck: Debug + Send + Sync {
    /// Repeats the transaction's catalog lookups under `version` or a later version, and returns
    /// the version that was used. Fails with [`crate::TxnError::SchemaChanged`] if a result
    /// differs.
    fn revalidate(&self, version: CatalogVersion) -> BoxFuture<'_, Result<CatalogVersion>>;
}

/// What a transaction does with the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CatalogAccess {
    /// The transaction only reads the catalog.
    Read,
    /// The transaction changes the catalog.
    Change,
    /// The transaction may revoke privileges. Its commit returns only when all gateways, even
    /// unreachable ones, have stopped using the old catalog version.
    ChangePrivileges,
}

/// A transaction's dependency on the catalog version.
#[derive(Clone, Debug)]
pub(crate) struct CatalogDependency {
    /// The latest version that `check` has accepted.
    pub(crate) version: CatalogVersion,
    pub(crate) access: CatalogAccess,
    pub(crate) check: Arc<dyn CatalogCheck>,
}
