//! The commit of a read-write transaction that wrote nothing. If it still has all its locks, its
//! reads were all valid at one time. Each tablet checks that the locks are still held, and releases
//! them; nothing is logged.

use futures::future::join_all;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use crate::api::{Committed, ConflictCause, LockEpoch, Phases, Result, TxnError, TxnId};
use crate::failpoints;
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;
use crate::spanner::leader::Leader;
use crate::spanner::requests::Request;

/// At the gateway: asks each locked tablet to check and release the transaction's locks. Fails with
/// a conflict if a check fails, or if the transaction cannot be serialized at or below `max_timestamp`.
pub(super) async fn commit(txn: &Transaction, max_timestamp: Timestamp) -> Result<Committed> {
    let (env, epochs) = (txn.node.env(), txn.held.granted());
    env.reach(failpoints::CONFIRMS).await;
    // Serialize the transaction after every commit that it has read, and after every commit that
    // finished before it began.
    let at = txn.seen().max(txn.began);
    if at > max_timestamp {
        return Err(TxnError::Conflict);
    }
    let sent = env.moment();
    let checks = epochs.into_iter().map(|(tablet, epoch)| {
        let request = Request::Release { tablet, txn: txn.id(), held: Some(epoch), at };
        txn.ask::<()>(tablet, request, Effect::Once)
    });
    if let Some(error) = join_all(checks).await.into_iter().find_map(Result::err) {
        return Err(ConflictCause::of(&error).map_or(TxnError::Conflict, |_| error));
    }
    let phases = Phases { prepare: env.moment().since(sent), ..Phases::default() };
    Ok(Committed { phases, ..Committed::untimed(Timestamp::MIN) })
}

/// At a tablet's leader: checks that the transaction still has its locks, makes later writes commit
/// above `at`, and releases the locks. `held` is the token that was granted with the locks. A
/// rollback passes `None`, and only releases the locks.
pub(crate) async fn release(
    leader: &Leader,
    txn: TxnId,
    held: Option<LockEpoch>,
    at: Timestamp,
) -> Result<()> {
    if leader.participant().is_in_doubt(txn) {
        // This tablet has voted to commit the transaction in two-phase commit, and must keep its
        // locks until the coordinator's decision arrives.
        return Ok(());
    }
    if let Some(epoch) = held {
        // Check first that the leader lease covers `at`. Otherwise a gateway with a wrong clock
        // could push the timestamps of later writes beyond the lease's end.
        leader.term.reserve(at).await?;
        leader.timestamps.allocator().raise_high_water_mark(at);
        if !leader.locks.holds(txn, epoch) && !mutants::is("read-locks-unconfirmed") {
            return Err(leader.locks.loss(txn));
        }
    }
    leader.locks.release(txn);
    Ok(())
}
