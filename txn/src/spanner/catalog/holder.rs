//! Drives a gateway's catalog [`Lease`]: renews it, tracks the commits that rely on it, and returns
//! it when the system tablet's leader revokes it. The lease guarantees that the catalog does not
//! change up to a timestamp.
//!
//! A two-phase commit relies on the lease only for a *window*, a short range of commit timestamps.
//! Its coordinator asks the gateway for a later window if it needs a higher timestamp.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp};
use meridian_truetime_macros::async_impl;
use tokio::sync::{mpsc, oneshot, watch};

use super::lease::{Lease, Ticket};
use super::{HolderId, Window};
use crate::api::{CatalogVersion, Committed, Result, TxnError, TxnId};
use crate::gateway::Node;
use crate::gateway::engine::CatalogVersions;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::spanner::requests::{CatalogRequest, Request};
use crate::sync::lock;
use crate::tablets::map::SYSTEM_TABLET;

/// How long a revocation waits for this gateway's commits in flight before it reports that the
/// lease is still in use.
const DRAIN: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct LeaseHolder {
    id: HolderId,
    /// The lease, in a watch channel so that a revocation can wait for commits to end.
    lease: watch::Sender<Lease>,
    /// For each two-phase commit in flight: the channel on which it receives its coordinator's
    /// requests for a later window.
    commits: Mutex<BTreeMap<TxnId, mpsc::UnboundedSender<Extension>>>,
}

/// Marks the catalog lease as used by a commit in flight. If the `Pin` is dropped without a known
/// outcome, the gateway cannot return the lease until the commit's highest allowed timestamp has
/// passed.
#[derive(Debug)]
pub(crate) struct Pin<'h> {
    holder: &'h LeaseHolder,
    ticket: Ticket,
}

impl Pin<'_> {
    /// The highest timestamp that the commit may get.
    pub(crate) fn until(&self) -> Timestamp {
        self.ticket.until
    }

    pub(super) fn shorten(&mut self, until: Timestamp) {
        self.holder.lease.send_modify(|lease| lease.shorten(&mut self.ticket, until));
    }

    pub(crate) fn end(self, outcome: &Result<Committed>) {
        if !matches!(outcome, Err(TxnError::Unknown { .. })) {
            let at = outcome.as_ref().ok().map(|committed| committed.at);
            self.holder.lease.send_modify(|lease| lease.end_commit(self.ticket, at));
        }
    }
}

impl LeaseHolder {
    pub(crate) fn new(node: NodeId, started: Timestamp) -> Self {
        Self {
            id: HolderId { node, started },
            lease: watch::Sender::default(),
            commits: Mutex::default(),
        }
    }

    fn update<T>(&self, update: impl FnOnce(&mut Lease) -> Option<T>) -> Option<T> {
        let mut result = None;
        self.lease.send_if_modified(|lease| {
            result = update(lease);
            false
        });
        result
    }

    /// The leased catalog version, if the lease lasts until `needed`.
    pub(super) fn held(&self, needed: Timestamp) -> Option<CatalogVersion> {
        self.lease.borrow().held(needed).map(|(version, _)| version)
    }

    /// Registers a commit as relying on the lease, if the lease is on `version` and lasts until
    /// `needed`.
    pub(super) fn pin(&self, version: CatalogVersion, needed: Timestamp) -> Option<Pin<'_>> {
        let ticket = self.update(|lease| lease.begin_commit(version, needed))?;
        Some(Pin { holder: self, ticket })
    }

    /// Asks the system tablet's leader for a catalog lease. Returns the current catalog version,
    /// even if no lease is granted. If `waits` is set and a catalog change is committing, the
    /// leader waits for that change before it responds.
    pub(super) async fn renew(&self, node: &Node, waits: bool) -> Result<CatalogVersion> {
        let epoch = self.lease.borrow().epoch();
        let request = Request::Catalog(CatalogRequest::Renew { holder: self.id, waits });
        let (version, until): (_, Option<Timestamp>) =
            ask_leader(node, SYSTEM_TABLET, request, Effect::Repeatable).await?;
        self.lease.send_modify(|lease| {
            lease.expire(node.clock().now().earliest);
            if let Some(until) = until {
                lease.granted(epoch, version, until);
            }
        });
        Ok(version)
    }

    /// Handles a ping from the system tablet's leader, or a revocation if `revokes` is set. Returns
    /// the highest timestamp at which the lease was used, if the gateway has given the lease up.
    /// Returns `None` for a ping, or if commits are still in flight after `DRAIN`.
    pub(crate) async fn answer(
        &self,
        node: &Node,
        holder: HolderId,
        revokes: bool,
    ) -> Result<Option<Timestamp>> {
        if holder != self.id {
            let reason = "the holder of the catalog lease has restarted".to_owned();
            return Err(TxnError::Unavailable { tablet: SYSTEM_TABLET, reason });
        }
        if !revokes {
            return Ok(None);
        }
        let now = node.clock().now();
        self.lease.send_modify(|lease| {
            lease.revoke(now);
            lease.expire(now.earliest);
        });
        let mut lease = self.lease.subscribe();
        let drained = async { lease.wait_for(|it| it.returned().is_some()).await.ok()?.returned() };
        Ok(node.env().timeout(DRAIN, Box::pin(drained)).await.ok().flatten())
    }

    /// Passes a coordinator's request for a later window to the transaction. Fails if the
    /// transaction no longer waits for its commit.
    pub(crate) async fn extend(&self, txn: TxnId, lower_bound: Timestamp) -> Result<Window> {
        let (reply, window) = oneshot::channel();
        let commit = lock(&self.commits).get(&txn).cloned().ok_or(TxnError::Conflict)?;
        commit.send((lower_bound, reply)).map_err(|_| TxnError::Conflict)?;
        window.await.unwrap_or(Err(TxnError::Conflict))
    }

    pub(super) fn listen(&self, txn: TxnId) -> mpsc::UnboundedReceiver<Extension> {
        let ((sender, receiver), mut commits) = (mpsc::unbounded_channel(), lock(&self.commits));
        commits.retain(|_, commit| !commit.is_closed());
        commits.insert(txn, sender);
        receiver
    }
}

#[async_impl]
impl CatalogVersions for LeaseHolder {
    fn catalog_version_at(&self, at: Timestamp) -> Option<CatalogVersion> {
        self.update(|lease| lease.version_at(at))
    }

    fn recent_catalog_version(&self, node: &Node, _: bool) -> Option<CatalogVersion> {
        self.held(node.clock().now().latest)
    }

    async fn catalog_version(&self, node: &Node, _: Moment) -> Result<CatalogVersion> {
        match self.recent_catalog_version(node, true) {
            Some(version) => Ok(version),
            None => self.renew(node, false).await,
        }
    }

    async fn renew_catalog_version(&self, node: &Node) -> Result<CatalogVersion> {
        self.renew(node, false).await
    }

    async fn prepare_catalog_change(&self, node: &Node) -> Result<CatalogVersion> {
        loop {
            let request = Request::Catalog(CatalogRequest::AwaitSilent { from: self.id });
            match ask_leader(node, SYSTEM_TABLET, request, Effect::Repeatable).await {
                Err(TxnError::Locked) => {}
                outcome => return outcome,
            }
        }
    }
}

/// A coordinator's request for a window above a timestamp, with the channel for the reply.
pub(super) type Extension = (Timestamp, oneshot::Sender<Result<Window>>);
