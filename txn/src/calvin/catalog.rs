//! The [catalog version](CatalogVersion) under Calvin, which keeps a transaction from committing
//! with an outdated cached catalog. Unlike in the Spanner engine, gateways need no lease for that.
//!
//! Each transaction names the catalog version that it was planned under. Every node rejects the
//! transaction if that version is outdated, using the same [check](crate::tablets::fences) as for a
//! table's schema version. The gateway then revalidates its catalog lookups and submits the
//! transaction again. The row that stores the catalog version is kept out of the read set, because
//! every partition would otherwise take part in every transaction.
//!
//! A running transaction uses the catalog as of the last change that its own node has executed. A
//! catalog change therefore returns only when all reachable nodes have executed it, so that the
//! next statement on any of them sees it.

use std::sync::Arc;
use std::time::Duration;

use meridian_truetime::{EnvironmentExt, Moment, Timestamp};
use meridian_truetime_macros::async_impl;

use super::node::Calvin;
use super::requests::{Request, broadcast};
use super::snapshots;
use crate::api::{CATALOG_VERSION, CatalogAccess, CatalogVersion, Result};
use crate::gateway::Node;
use crate::gateway::engine::CatalogVersions;
use crate::sync::lock;

/// How long a node trusts its cached privileges after its last contact with all sequencers. This
/// limits how long a node that is cut off from the others still allows reads after a REVOKE.
/// Commits need no such limit, because each is checked against the current catalog version.
const PRIVILEGES_LAST: Duration = Duration::from_secs(1);

pub(super) struct FencedCatalog(pub(super) Arc<Calvin>);

#[async_impl]
impl CatalogVersions for FencedCatalog {
    fn catalog_version_at(&self, at: Timestamp) -> Option<CatalogVersion> {
        let visible = self.0.visible();
        let metadata = &self.0.progress().metadata;
        let is_known = (metadata.horizon..=visible).contains(&at);
        is_known.then(|| CatalogVersion(metadata.fences.raised_at(CATALOG_VERSION, at)))
    }

    fn recent_catalog_version(&self, node: &Node, privileges: bool) -> Option<CatalogVersion> {
        if privileges {
            let (now, confirmations) = (node.env().moment(), &self.0.confirmations);
            let succeeded = *lock(&confirmations.succeeded);
            let succeeded = succeeded.filter(|began| now.since(*began) < PRIVILEGES_LAST)?;
            let mut started = lock(&confirmations.started);
            let last = started.map_or(succeeded, |started| started.max(succeeded));
            if now.since(last) > PRIVILEGES_LAST / 2 {
                // Contact the sequencers in the background before the privileges expire, so that no
                // statement waits.
                *started = Some(now);
                let own = node.this().ok()?;
                node.env().spawn(async move { drop(snapshots::present(&own).await) });
            }
        }
        Some(self.0.catalog_version())
    }

    async fn catalog_version(&self, node: &Node, since: Moment) -> Result<CatalogVersion> {
        let succeeded = *lock(&self.0.confirmations.succeeded);
        if succeeded < Some(since) {
            snapshots::present(node).await?;
        }
        Ok(self.0.catalog_version())
    }

    async fn renew_catalog_version(&self, _: &Node) -> Result<CatalogVersion> {
        Ok(self.0.catalog_version())
    }

    async fn prepare_catalog_change(&self, _: &Node) -> Result<CatalogVersion> {
        Ok(self.0.catalog_version())
    }
}

/// Waits until the other reachable nodes have executed the catalog change at `at`. If the change
/// may revoke privileges and a node does not respond, also waits until that node's cached
/// privileges have expired.
pub(super) async fn announce_change(node: &Node, at: Timestamp, access: CatalogAccess) {
    // The margin allows for timers that run at different rates.
    let expired = node.env().moment().plus(PRIVILEGES_LAST + PRIVILEGES_LAST / 20);
    let answers = broadcast::<Timestamp>(node, Request::Reach(at)).await;
    if access == CatalogAccess::ChangePrivileges && answers.contains(&None) {
        node.env().sleep_until(expired).await;
    }
}
