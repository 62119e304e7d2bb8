//! The requests that several commit paths send to tablet leaders.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::two_phase::messages::{Anchor, TxnStatus};
use crate::api::{Committed, Result, TxnId};
use crate::gateway::routing::{ask_leader, ask_leader_periodically};
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;
use crate::gateway::{Node, tablet_map};
use crate::spanner::requests::Request;

/// Sends a commit request, and adds its waiting times to the transaction's report.
pub(super) async fn request_commit(
    txn: &Transaction,
    tablet: TabletId,
    request: Request,
) -> Result<Committed> {
    let (committed, took) = txn.ask::<Committed>(tablet, request, Effect::Once).await?;
    txn.waited(committed.lock_wait);
    let round_trip = took.saturating_sub(committed.phases.total());
    let return_trip = txn.node.clock().now().middle().since(committed.answered);
    txn.state().report.notify = return_trip.min(round_trip);
    Ok(committed)
}

/// Sends an idempotent request that has no result to a tablet's leader.
pub(crate) fn send(node: &Node, tablet: TabletId, request: Request) -> BoxFuture<'_, Result<()>> {
    Box::pin(ask_leader(node, tablet, request, Effect::Repeatable))
}

/// Runs [`send`] in the background and ignores errors. Use it only where a timeout recovers from a
/// lost request.
pub(crate) fn send_detached(node: &Arc<Node>, tablet: TabletId, request: Request) {
    let sender = Arc::clone(node);
    node.env().spawn(async move { _ = send(&sender, tablet, request).await });
}

/// Asks these tablets to release a transaction's locks. Sends the requests in the background, and
/// ignores failures. A tablet where the transaction is in doubt keeps the locks.
pub(crate) fn release_locks(txn: &Transaction, tablets: impl IntoIterator<Item = TabletId>) {
    for tablet in tablets {
        let request = Request::Release { tablet, txn: txn.id(), held: None, at: Timestamp::MIN };
        send_detached(&txn.node, tablet, request);
    }
}

/// Asks a transaction's coordinator for the outcome.
pub(crate) async fn check_status(node: &Node, txn: TxnId, anchor: &Anchor) -> Result<TxnStatus> {
    let (tablet, request) = status_request(node, txn, anchor).await?;
    ask_leader(node, tablet, request, Effect::Repeatable).await
}

/// As [`check_status`], for a caller that asks again every `period` without waiting for the answer.
pub(crate) async fn poll_status(
    node: &Node,
    txn: TxnId,
    anchor: &Anchor,
    period: Duration,
) -> Result<TxnStatus> {
    let (tablet, request) = status_request(node, txn, anchor).await?;
    ask_leader_periodically(node, tablet, request, period).await
}

/// The coordinator's tablet, and the request for the outcome. `anchor` is a key that the transaction
/// writes in that tablet. The decision record follows that key through splits and merges, so the
/// request goes to the tablet that now contains the key.
async fn status_request(node: &Node, txn: TxnId, anchor: &Anchor) -> Result<(TabletId, Request)> {
    let tablet = tablet_map::coordinator_of(node, anchor).await?;
    Ok((tablet, Request::CheckStatus { tablet, txn, anchor: anchor.clone() }))
}
