//! Reservations, which let a schema change read a whole table while other transactions try to write
//! to it.
//!
//! Validation aborts a transaction if any row that it has read has changed, so a scan of a busy
//! table would never commit. Such a transaction asks all gateways to delay the commits that write
//! to the table (a *reservation*), waits for the commits in flight, and then reads from a newer
//! snapshot.
//!
//! Reservations are needed for progress, not for correctness. They are not sequenced or stored, and
//! the transaction is validated like any other, so a lost or ignored reservation costs only a
//! retry.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join;
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::watch;

use super::requests::{Request, broadcast};
use super::{snapshots, transaction};
use crate::api::{Columns, Result, TxnError, TxnId};
use crate::gateway::Node;
use crate::gateway::transaction::Transaction;

const RENEWAL: Duration = Duration::from_millis(500);

/// A range counts as busy if it was written within this period, or since the transaction's
/// snapshot. A transaction's first attempt reserves only busy ranges; a retry reserves any range.
const BUSY: Duration = Duration::from_secs(5);

/// Sends a reservation to all gateways. Each waits, for a limited time, for its commits in flight,
/// and responds with the timestamp up to which it has executed all transactions. Returns the
/// highest of these timestamps.
async fn send(node: &Node, txn: TxnId, ranges: Vec<KeyRange>) -> Timestamp {
    let calvin = node.calvin();
    let own =
        calvin.reservations.observe(node.env(), txn, ranges.clone()).map(|()| calvin.visible());
    let (own, others) = join(own, broadcast(node, Request::Reserve { txn, ranges })).await;
    others.into_iter().flatten().fold(own, Timestamp::max)
}

/// Renews a reservation until its transaction drops the sender of `ranges`, and then ends the
/// reservation.
async fn renew(node: &Node, txn: TxnId, mut ranges: watch::Receiver<Vec<KeyRange>>) {
    while !matches!(node.env().timeout(RENEWAL, Box::pin(ranges.changed())).await, Ok(Err(_))) {
        let ranges = ranges.borrow().clone();
        send(node, txn, ranges).await;
    }
    send(node, txn, Vec::new()).await;
}

/// Implements [`Transaction::reserve`]. After reserving `range`, moves the transaction to a newer
/// snapshot, or fails with a conflict if its earlier reads have changed.
pub(super) async fn reserve(txn: &Transaction, range: &KeyRange) -> Result<()> {
    let (node, id) = (&txn.node, txn.id());
    let calvin = node.calvin();
    txn.await_catch_up().await?;
    let mut announced = txn.announced.lock().await;
    if announced.iter().any(|known| known.contains_range(range)) {
        return Ok(());
    }
    announced.push(range.clone());
    let recently = node.clock().now().earliest.minus(BUSY).min(txn.snapshot().unwrap_or_default());
    if txn.age().first == id
        && snapshots::is_unchanged_between(
            node,
            &[(range.clone(), Columns::ALL)],
            recently,
            calvin.visible(),
        )
        .await?
    {
        return Ok(());
    }
    let ranges = announced.clone();
    let keep = || {
        let ((sender, receiver), own) = (watch::channel(Vec::new()), Arc::clone(node));
        node.env().spawn(async move { renew(&own, id, receiver).await });
        sender
    };
    txn.state().read.reserved.get_or_insert_with(keep).send_if_modified(|renewed| {
        renewed.clone_from(&ranges);
        false
    });
    let now = calvin.reached(send(node, id, ranges).await).await?;
    let read = transaction::read_set(txn);
    if !snapshots::is_unchanged_at(node, &read, now).await? {
        return Err(TxnError::Conflict);
    }
    txn.advance_snapshot(now, read.reads.ranges.len());
    Ok(())
}
