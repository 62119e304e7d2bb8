//! The commit of a read-write transaction that wrote nothing. If it still has all its locks, its
//! reads were all valid at one time. Each tablet checks that the locks are still held, and releases
//! them; nothing is logged.

use futures::future::join_all;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use crate::api::{Committed, LockEpoch, Phases, Result, TxnError, TxnId};
use crate::failpoints;
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;
use crate::spanner::leader::Leader;
use crate::spanner::requests::Request;

/// The gateway's side. The transaction must be serialized at or below `latest`.
pub(super) async fn commit(txn: &Transaction, latest: Timestamp) -> Result<Committed> {
    let (env, epochs) = (txn.node.env(), txn.held.granted());
    env.reach(failpoints::CONFIRMS).await;
    // Serialize the transaction after the commits that it has read, and after those from before its
    // start.
    let at = txn.seen().max(txn.began);
    if at > latest {
        return Err(TxnError::Conflict);
    }
    let sent = env.moment();
    let checks = epochs.into_iter().map(|(tablet, epoch)| {
        let request = Request::Release { tablet, txn: txn.id(), held: Some(epoch), at };
        txn.ask::<()>(tablet, request, Effect::Once)
    });
    if join_all(checks).await.iter().any(Result::is_err) {
        return Err(TxnError::Conflict);
    }
    let phases = Phases { prepare: env.moment().since(sent), ..Phases::default() };
    Ok(Committed { phases, ..Committed::untimed(Timestamp::MIN) })
}

/// The leader's side: checks that the lock epoch `held` is intact, keeps later writes above `at`, and
/// releases the locks. A rollback passes no epoch.
pub(crate) async fn release(
    leader: &Leader,
    txn: TxnId,
    held: Option<LockEpoch>,
    at: Timestamp,
) -> Result<()> {
    if leader.participant().is_in_doubt(txn) {
        // The transaction has voted here, so only its coordinator may end it.
        return Ok(());
    }
    if let Some(epoch) = held {
        // Check that the leader lease covers `at` before keeping later writes above `at`. A
        // gateway's wrong clock could otherwise push their timestamps beyond the lease.
        leader.term.reserve(at).await?;
        leader.timestamps.allocator().promise(at);
        if !leader.locks.holds(txn, epoch) && !mutants::is("read-locks-unconfirmed") {
            return Err(TxnError::Conflict);
        }
    }
    leader.locks.release(txn);
    Ok(())
}
