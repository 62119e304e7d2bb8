//! Turns, which keep a transaction from failing validation forever.
//!
//! The client whose commit succeeds learns of it first, or comes first in the next epoch, and so can
//! win every time. After [`FAILURES`] failed attempts, a transaction therefore asks all gateways to
//! delay the commits of younger transactions to the rows that it has read. It waits for the turns of
//! older transactions and for the commits in flight, and only then takes its snapshot.
//!
//! Like a [reservation](super::reservations), a turn is not needed for correctness. It expires, so an
//! idle client cannot block others for long.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join;
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp};
use tokio::sync::oneshot;

use super::input::Change;
use super::requests::{Request, broadcast};
use crate::api::{Age, Columns, TxnId, hull};
use crate::gateway::Node;
use crate::gateway::transaction::Transaction;
use crate::sync::lock;
use crate::waits::{Cause, Span};

/// After this many failures, a transaction claims the rows that it has read whole, as it does to
/// write them. After twice as many, it claims everything that it has read.
const FAILURES: u32 = 3;
/// How long a turn lasts, in addition to the duration of the last attempt.
const MARGIN: Duration = Duration::from_secs(3);
/// How long a gateway remembers a failure, and the limit on the duration of an attempt that counts.
const MEMORY: Duration = Duration::from_secs(10);
/// More ranges than this are merged.
const MAX_RANGES: usize = 100;

#[derive(Clone, Debug)]
struct Failed {
    count: u32,
    at: Moment,
    took: Duration,
    ranges: Vec<KeyRange>,
}

/// The recent failures of this gateway's transactions. A retry has the age of the failed attempt.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<BTreeMap<Age, Failed>>);

impl Failures {
    pub(super) fn record(&self, txn: &Transaction, change: &Change) {
        let (at, mut all) = (txn.node.env().moment(), lock(&self.0));
        let count = all.get(&txn.age()).map_or(1, |it| it.count + 1);
        while let Some(oldest) = all.first_entry().filter(|it| at.since(it.get().at) > MEMORY) {
            oldest.remove();
        }
        let is_claimed =
            |columns| count >= if columns == Columns::ALL { FAILURES } else { 2 * FAILURES };
        let ranges: Vec<_> =
            change.read_ranges().filter(|it| is_claimed(it.1)).map(|it| it.0.clone()).collect();
        let ranges = ranges.chunks(ranges.len() / MAX_RANGES + 1).map(hull).collect();
        all.insert(txn.age(), Failed { count, at, took: at.since(txn.begun).min(MEMORY), ranges });
    }
}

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
    let failed = lock(&calvin.failures.0).get(&txn.age()).cloned();
    let Some(Failed { took, ranges, .. }) = failed.filter(|it| !it.ranges.is_empty()) else {
        return;
    };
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
