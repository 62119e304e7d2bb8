//! Finds the outcome of a parallel commit from the participants' logs.

use std::ops::Range;

use futures::future::try_join_all;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::decision::conclude;
use super::messages::{LoggedVote, outcome};
use super::vote::logged_vote;
use crate::api::{Result, TxnError, TxnId};
use crate::failpoints;
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::spanner::command::Command;
use crate::spanner::commit::two_phase::coordinator::RETENTION;
use crate::spanner::commit::two_phase::log;
use crate::spanner::commit::two_phase::messages::Decided;
use crate::spanner::leader::Leader;
use crate::spanner::requests::Request;

/// Whether this tablet has voted in a parallel commit whose gateway may still be collecting votes.
pub(crate) fn is_collecting(leader: &Leader, txn: TxnId) -> bool {
    matches!(logged_vote(leader, txn), Ok(Some(vote)) if leader.context.clock.before(vote.expires))
}

fn decision(leader: &Leader, txn: TxnId) -> Result<Option<Decided>> {
    log::decision(leader.context.id, txn, &leader.context.data.snapshot()?)
}

/// Logs the outcome of a transaction, if it is an undecided parallel commit that this tablet coordinates.
pub(crate) async fn recover(leader: &Leader, txn: TxnId) -> Result<()> {
    let own = logged_vote(leader, txn)?.filter(|it| !it.participants.is_empty());
    let (Some(LoggedVote { participants, expires, .. }), None) = (own, decision(leader, txn)?)
    else {
        return Ok(());
    };
    let node = leader.context.node()?;
    node.env().reach(failpoints::RECOVERS).await;
    let queries = participants.into_iter().map(|tablet| ask_for_vote(&node, tablet, txn, expires));
    let votes: Option<Vec<_>> = try_join_all(queries).await?.into_iter().collect();
    let commit =
        votes.and_then(outcome).filter(|_| !mutants::is("recovery-aborts-implicit-commit"));
    conclude(node.tablet(leader.context.id)?, txn, commit).await
}

async fn ask_for_vote(
    node: &Node,
    tablet: TabletId,
    txn: TxnId,
    expires: Timestamp,
) -> Result<Option<Range<Timestamp>>> {
    match ask_leader(node, tablet, Request::QueryVote { tablet, txn, expires }, Effect::Repeatable)
        .await
    {
        // A tablet is not merged away or removed while it has a vote, and logs none afterwards.
        Err(_) if node.tablet_map.is_gone(tablet) => Ok(None),
        // The caller must not take the error for one of the coordinator's own tablet.
        answer => answer.map_err(|error| TxnError::Unknown { reason: error.to_string() }),
    }
}

/// At a participant: the timestamps of its logged vote. `None` means that it will never vote, or that
/// the coordinator has decided already.
pub(crate) async fn query_vote(
    leader: &Leader,
    txn: TxnId,
    expires: Timestamp,
) -> Result<Option<Range<Timestamp>>> {
    let vote = logged_vote(leader, txn)?;
    if vote.is_some() || mutants::is("refusal-not-logged") {
        return Ok(vote.map(|it| it.accepts));
    }
    let in_order = leader.term.log_order.lock().await;
    let (expires, now) = (expires.plus(RETENTION), leader.context.clock.now().earliest);
    let proposal = leader.term.propose(&Command::BarVote { txn, expires, now }).await?;
    drop(in_order);
    match leader.term.outcome(proposal).await {
        Ok(_) => {
            leader.context.env.note(failpoints::VOTE_BARRED);
            Ok(None)
        }
        // The vote has reached the log first, so the coordinator must ask again.
        Err(TxnError::Locked) => Err(leader.context.redirect()),
        Err(error) => Err(error),
    }
}
