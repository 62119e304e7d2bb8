//! Extends votes that have expired while the commit waited for a lock in another tablet.
//!
//! A vote ends with the leader lease, because a later leader would not know the transaction's read
//! locks. The leader that has voted still holds them, so it can accept any timestamp of its current lease.

use std::time::Duration;

use futures::future::try_join_all;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp};

use crate::api::{Result, TxnError, TxnId};
use crate::failpoints;
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::spanner::leader::Leader;
use crate::spanner::requests::Request;

/// Waiting for a new leader is useless, because it would refuse.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the participants to accept `at`. Returns the earliest end of their extended votes.
pub(crate) async fn request(
    node: &Node,
    txn: TxnId,
    participants: &[TabletId],
    at: Timestamp,
) -> Result<Timestamp> {
    node.env().reach(failpoints::LATE).await;
    let requests = participants.iter().map(|&tablet| {
        let request = Request::RenewVote { tablet, txn, at };
        ask_leader::<Timestamp>(node, tablet, request, Effect::Repeatable)
    });
    let timeout = TIMEOUT + node.uncertainty().allowance();
    match node.env().timeout(timeout, try_join_all(requests)).await {
        Ok(Ok(ends)) => Ok(ends.into_iter().min().unwrap_or(Timestamp::MAX)),
        _ => Err(TxnError::Conflict),
    }
}

/// At a participant: extends this leader's own vote beyond `at`, and returns its new end.
pub(crate) async fn renew(leader: &Leader, txn: TxnId, at: Timestamp) -> Result<Timestamp> {
    if !leader.participant().has_own_vote(txn) {
        return Err(TxnError::Conflict);
    }
    let until = leader.term.reserve(at).await?;
    leader.term.reserve(until.prev()).await?;
    Ok(until)
}
