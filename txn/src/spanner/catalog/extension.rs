//! Two-phase commit under the catalog lease.
//!
//! Such a commit may wait for the locks of a schema change that waits for the lease, and it cannot be
//! withdrawn and sent again. It therefore relies on the lease only up to a near timestamp. A
//! coordinator that needs a later one asks the gateway, which checks the catalog again.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use futures::future::{pending, select};
use meridian_storage::NodeId;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use super::{LeaseHolder, Pin};
use crate::api::{Committed, TxnError, TxnId};
use crate::gateway::Node;
use crate::gateway::rpc::{Effect, ask};
use crate::gateway::transaction::Transaction;
use crate::spanner::requests::{CatalogRequest, Request};
use crate::sync::lock;
use crate::tablets::map::SYSTEM_TABLET;

/// A window lasts this long, plus the round trips of the prepare phase.
const WINDOW: Duration = Duration::from_millis(200);

/// The timestamps at which a transaction's catalog lookups are known to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Window {
    gateway: NodeId,
    /// Exclusive.
    pub(crate) after: Timestamp,
    pub(crate) until: Timestamp,
}

/// A coordinator's request for a window above a timestamp.
pub(super) type Extension = (Timestamp, oneshot::Sender<Result<Window, TxnError>>);

impl Window {
    /// Asks the gateway for a later window, at the coordinator.
    pub(crate) async fn extend(
        self,
        node: &Node,
        txn: TxnId,
        above: Timestamp,
    ) -> Result<Self, TxnError> {
        let request = Request::Catalog(CatalogRequest::Extend { txn, above });
        ask(node, self.gateway, SYSTEM_TABLET, request, Effect::Repeatable).await
    }
}

impl LeaseHolder {
    /// Passes a coordinator's request to the transaction, if that still waits for its commit.
    pub(crate) async fn extend(&self, txn: TxnId, above: Timestamp) -> Result<Window, TxnError> {
        let (reply, window) = oneshot::channel();
        let commit = lock(&self.commits).get(&txn).cloned().ok_or(TxnError::Conflict)?;
        commit.send((above, reply)).map_err(|_| TxnError::Conflict)?;
        window.await.unwrap_or(Err(TxnError::Conflict))
    }

    fn listen(&self, txn: TxnId) -> mpsc::UnboundedReceiver<Extension> {
        let ((sender, receiver), mut commits) = (mpsc::unbounded_channel(), lock(&self.commits));
        commits.retain(|_, commit| !commit.is_closed());
        commits.insert(txn, sender);
        receiver
    }
}

impl Transaction {
    /// Runs a commit with a first window, and grants later ones until it ends.
    pub(in crate::spanner) async fn commit_in_windows<
        't,
        F: Future<Output = Result<Committed, TxnError>>,
    >(
        &'t self,
        first: Option<Pin<'t>>,
        commit: impl FnOnce(Option<Window>) -> F,
    ) -> Result<Committed, TxnError> {
        let Some(mut first) = first else { return commit(None).await };
        let mut requests = self.node.spanner().catalog.listen(self.id());
        let (window, mut pins) = (self.open_window(&mut first), vec![first]);
        let extend = async {
            while let Some((above, reply)) = requests.recv().await {
                self.commit_after(above);
                let window = Box::pin(self.pin_catalog()).await.and_then(|next| {
                    let mut next = next.ok_or(TxnError::Conflict)?;
                    let window = self.open_window(&mut next);
                    pins.push(next);
                    Ok(window)
                });
                let _ = reply.send(window);
            }
            pending().await
        };
        let outcome = select(pin!(commit(Some(window))), pin!(extend)).await.factor_first().0;
        for pin in pins {
            pin.end(&outcome);
        }
        outcome
    }

    fn open_window(&self, pin: &mut Pin<'_>) -> Window {
        let (node, after) = (&self.node, self.seen());
        let farthest = node.current_members().iter().map(|member| member.round_trip).max();
        let length = WINDOW + 3 * farthest.unwrap_or_default() + node.uncertainty().margin();
        pin.shorten(node.clock().now().latest.max(after).plus(length));
        Window { gateway: node.id(), after, until: pin.until() }
    }
}
