//! A participant's vote in a parallel commit. Unlike in two-phase commit, the coordinator and the tablets
//! that were only read log their votes too.

use std::ops::Range;
use std::time::Duration;

use meridian_truetime::{EnvironmentExt, Timestamp, Work, mutants};

use super::messages::{LoggedVote, VoteRequest, Voted};
use crate::api::{LockEpoch, Result, TxnError, TxnId, decode};
use crate::failpoints;
use crate::gateway::Node;
use crate::spanner::command::Command;
use crate::spanner::commit::one_entry::leader::{Durability, choose_durability};
use crate::spanner::commit::two_phase::messages::{Interval, Part, Prepared};
use crate::spanner::commit::two_phase::participant::PrepareStatus;
use crate::spanner::commit::two_phase::prepare::{enter_doubt, pin_locks, vote_expiry};
use crate::spanner::leader::Leader;
use crate::spanner::tablet::state::vote_record;

/// Locks and votes. Fails with [`TxnError::Locked`] if the gateway must ask again.
pub(crate) async fn start(node: &Node, request: VoteRequest) -> Result<Voted> {
    let (tablet, txn) = (node.tablet(request.part.tablet)?, request.part.txn);
    let (leader, admitted) = tablet.admit(txn).await?;
    let work = async move {
        let (env, _admitted) = (&leader.context.env, admitted);
        env.work(Work::Write(request.part.mutations.len() as u64)).await;
        env.reach(failpoints::PREPARE_REQUESTED).await;
        let began = env.moment();
        let epoch =
            leader.locks.with_timeout(Duration::MAX, leader.lock_part(&request.part)).await?;
        let lock_wait = env.moment().since(began);
        if leader.participant().begin_prepare(txn.id) != PrepareStatus::New {
            return Err(TxnError::Unknown { reason: "it is being committed".to_owned() });
        }
        let vote = log_vote(&leader, request, epoch).await;
        if !matches!(vote, Ok(_) | Err(TxnError::Unknown { .. })) {
            env.note(failpoints::REFUSED);
            leader.mark_resolved(txn.id);
        }
        leader.participant().end_prepare(txn.id);
        Ok((vote?, lock_wait))
    };
    tablet.context.run_detached(Box::pin(work)).await
}

async fn log_vote(
    leader: &Leader,
    request: VoteRequest,
    epoch: LockEpoch,
) -> Result<Range<Timestamp>> {
    let VoteRequest { part, coordinator, anchor, proposal, links } = request;
    let latch = pin_locks(leader, &part, epoch).await?;
    leader.context.env.reach(failpoints::LOGS_VOTE).await;
    let is_logged = !(mutants::is("read-vote-not-logged") && part.mutations.is_empty());
    let durability = (links && !part.mutations.is_empty())
        .then(|| choose_durability(leader, coordinator, &part.schema, &part.mutations));
    let link =
        if let Some(Durability::Logged { link }) = durability.transpose()? { link } else { None };
    // A gateway with a wrong clock must not push later writes beyond the lease.
    leader.term.reserve(proposal.accepts.start).await?;
    let in_order = leader.term.log_order.lock().await;
    // A refusal is kept only for a while after the expiry.
    if leader.context.clock.now().latest > proposal.expires {
        return Err(TxnError::Conflict);
    }
    leader.timestamps.allocator().raise_high_water_mark(proposal.accepts.start.prev());
    let min = enter_doubt(leader, &part, (coordinator, anchor.clone()), is_logged, latch);
    let accepts = min..vote_expiry(leader, &part, min, false).await?.min(proposal.accepts.end);
    leader
        .participant()
        .set_vote(part.txn.id, Interval { until: accepts.end, ..Interval::empty(min) });
    if is_logged {
        let (Part { txn, schema, mutations, staged, alters, .. }, locks) = (part, Vec::new());
        let record =
            Prepared { txn, min, coordinator, anchor, schema, mutations, staged, alters, locks };
        let entry = Command::Vote(record, LoggedVote { accepts: accepts.clone(), ..proposal });
        let proposed = leader.propose(min, entry, link).await?;
        drop(in_order);
        leader.term.outcome(proposed).await?;
        leader.context.env.reach(failpoints::PREPARED).await;
    }
    Ok(accepts)
}

pub(super) fn logged_vote(leader: &Leader, txn: TxnId) -> Result<Option<LoggedVote>> {
    let record = leader.context.data.snapshot()?.record(&vote_record(leader.context.id, txn))?;
    record.map(|bytes| decode(&bytes)).transpose()
}
