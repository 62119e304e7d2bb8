//! One-phase commit at the gateway: sends a transaction's writes to its only tablet.
//!
//! The gateway's *catalog lease* guarantees that the schema does not change up to some timestamp. A
//! commit that relies on the lease *pins* it, which keeps the gateway from giving it up.

use std::time::Duration;

use meridian_truetime::Timestamp;

use crate::api::{Committed, Mode, OnePhaseTxn, ReadSet, Result, TxnError, TxnLock, WriteRequest};
use crate::gateway::transaction::Transaction;
use crate::gateway::transaction::locking::ask_until_granted;
use crate::spanner::catalog::commit::pin_catalog;
use crate::spanner::catalog::holder::Pin;
use crate::spanner::commit::rpc::request_commit;
use crate::spanner::commit::two_phase::messages::Part;
use crate::spanner::requests::Request;

/// How long a commit waits for locks before it unpins the gateway's catalog lease and retries. The
/// lock holder may be a schema change that is itself waiting for that lease to be given up.
const LEASED_WAIT: Duration = Duration::from_millis(200);

/// Sends the writes to the tablet's leader, and repeats the request while the transaction waits for
/// locks. The commit timestamp is at most `max_timestamp`, and within the catalog lease if there is a
/// `pin`.
pub(crate) async fn commit<'t>(
    txn: &'t Transaction,
    part: Part,
    max_timestamp: Timestamp,
    mut pin: Option<Pin<'t>>,
) -> Result<Committed> {
    let Part { tablet, schema, mutations, reads, .. } = part;
    let (after, wait) = {
        let mut state = txn.state();
        state.commit_sent_to = Some(tablet);
        (state.after, state.wait)
    };
    let mut request =
        WriteRequest { tablet, schema, reads: ReadSet::default(), mutations, after, txn: None };
    let (locking, is_leased) = (txn.lock_request(tablet, Mode::Exclusive, wait), pin.is_some());
    loop {
        let TxnLock { meta, held, wait, .. } = locking.lock();
        let wait = if is_leased { wait.min(LEASED_WAIT) } else { wait };
        request.txn = Some(OnePhaseTxn { stamp: meta, held, protocol: txn.protocol, wait });
        let waited = locking.waited();
        let max_timestamp =
            pin.as_ref().map_or(max_timestamp, |pin| pin.until().min(max_timestamp));
        let outcome = request_commit(
            txn,
            tablet,
            Request::Write(request.clone(), max_timestamp, reads.clone()),
        )
        .await;
        if let Some(pin) = pin.take() {
            pin.end(&outcome);
        }
        if !outcome.as_ref().is_err_and(|error| locking.goes_on(error)) {
            let mut committed = outcome?;
            if !is_leased {
                txn.waited(waited);
            }
            committed.phases.locks += waited;
            return Ok(committed);
        }
        if is_leased {
            // Wait without the lease, in requests that last long enough for deadlock detection.
            txn.held.enlist(tablet);
            let lock =
                |lock| Request::LockWrites { tablet, lock, mutations: request.mutations.clone() };
            Box::pin(ask_until_granted::<(), _, _>(txn, &locking, lock)).await?;
            pin = Some(Box::pin(pin_catalog(txn)).await?.ok_or(TxnError::Conflict)?);
            request.after = txn.seen();
        }
    }
}
