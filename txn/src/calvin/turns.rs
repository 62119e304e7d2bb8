//! Turns, which keep a transaction from failing validation forever.
//!
//! The client whose commit succeeds learns of it first, or comes first in the next epoch, and so
//! can win every time. After several [failures](super::failures), a transaction therefore asks all
//! gateways to delay the commits of younger transactions to the rows that it has read. It waits for
//! the turns of older transactions and for the commits in flight, and only then takes its snapshot.
//!
//! Like a [reservation](super::reservations), a turn is not needed for correctness. It expires, so an
//! idle client cannot block others for long.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::oneshot;

use super::requests::{Request, broadcast};
use crate::api::{Age, TxnId};
use crate::gateway::Node;
use crate::gateway::transaction::Transaction;
use crate::waits::{Cause, Span};

/// How long a turn lasts, in addition to the duration of the last attempt.
const MARGIN: Duration = Duration::from_secs(3);

/// Sends a turn to all gateways, and returns a timestamp that covers their earlier commits.
async fn announce(
    node: &Node,
    of: (Age, TxnId),
    ranges: &[KeyRange],
    lasts: Duration,
) -> Timestamp {
    let own = node.calvin().reservations.observe_turn(node.env(), of, ranges.to_vec(), lasts);
    let after = node.calvin().visible();
    let others = broadcast(node, Request::Turn { of, ranges: ranges.to_vec(), lasts, after });
    join(own, others).await.1.into_iter().flatten().max().unwrap_or_default()
}

/// Implements [`Transaction::await_turn`].
pub(super) async fn await_turn(txn: &Transaction) {
    let (node, calvin, of) = (&txn.node, txn.node.calvin(), (txn.age(), txn.id()));
    let Some((ranges, took)) = calvin.failures.claim(txn.age()) else { return };
    let ((turn, ended), own) = (oneshot::channel(), Arc::clone(node));
    txn.state().read.turn = Some(turn);
    node.env().spawn(async move {
        let _ = ended.await;
        announce(&own, of, &[], Duration::ZERO).await;
    });
    let _span = Span::of(Cause::Lock);
    loop {
        let executed = announce(node, of, &ranges, MARGIN + took).await;
        // After a failure, the transaction reads an older snapshot, and may fail once more.
        let _ = calvin.reached(executed).await;
        let older = calvin.reservations.await_older_turns(node.env(), txn.age(), &ranges);
        if node.env().timeout(MARGIN / 2, Box::pin(older)).await.is_ok() {
            return;
        }
    }
}
