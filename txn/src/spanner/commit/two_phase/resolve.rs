//! The second phase of two-phase commit: participants learn the outcome, apply it and release their locks.

use futures::future::join_all;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::early_release;
use crate::api::{CommitProtocol, Result, TxnId};
use crate::failpoints;
use crate::gateway::Node;
use crate::spanner::command::Command;
use crate::spanner::commit::rpc;
use crate::spanner::leader::Leader;
use crate::spanner::requests::Request;
use crate::spanner::tablet::handle::Tablet;

/// A large transaction's writes are *staged* in chunks, and each chunk is applied by its own log
/// entry. The leader proposes this many such entries before it lets other transactions propose.
const CHUNKS_PER_TURN: u64 = 16;

/// Sends an outcome to the participants, and records whether all have acknowledged it. Participants
/// that this node leads may release their locks before they log a commit (`early_release`). Returns
/// those that did so and have since logged it.
pub(crate) async fn notify(
    node: &Node,
    coordinator: &Tablet,
    txn: TxnId,
    participants: Vec<TabletId>,
    commit: Option<Timestamp>,
    protocol: CommitProtocol,
) -> Vec<TabletId> {
    let notify_one = |tablet| async move {
        if let Some(at) = commit
            && let Some(leader) = node.tablet(tablet).ok().and_then(|it| it.try_leader())
            && early_release::release(leader, txn, at, protocol).await
        {
            return (true, Some(tablet));
        }
        let sent =
            rpc::send(node, tablet, Request::Resolve { tablet, txn, commit, protocol }).await;
        // A tablet that no longer exists counts as acknowledged, because it cannot be removed with
        // prepared transactions.
        (sent.is_ok() || node.tablet_map.is_gone(tablet), None)
    };
    let results = join_all(participants.into_iter().map(notify_one)).await;
    if let Some(leader) = coordinator.try_leader() {
        leader.coordinator.with(|it| it.on_notified(txn, results.iter().all(|result| result.0)));
    }
    results.into_iter().filter_map(|(_, local)| local).collect()
}

/// Applies an outcome at a participant, and returns once the outcome is logged. Under commit wait,
/// a background task releases a committed transaction's locks when the wait is over. After an
/// abort, or under plain 2PC, the locks are released at once.
pub(crate) async fn resolve(
    tablet: &Tablet,
    txn: TxnId,
    commit: Option<Timestamp>,
    protocol: CommitProtocol,
) -> Result<()> {
    let leader = tablet.leader().await?;
    tablet.context.env.reach(failpoints::OUTCOME_RECEIVED).await;
    let Some(needs_entry) = leader.participant().needs_entry(txn) else {
        // This leader does not know the transaction. Check the leader lease before acknowledging,
        // because a newer leader might have it prepared. `Timestamp::MIN` makes `reserve` check
        // only that the lease is valid now.
        leader.term.reserve(Timestamp::MIN).await?;
        leader.locks.release(txn);
        return Ok(());
    };
    if !leader.participant().begin_resolve(txn) {
        // Another request is resolving the transaction, so wait for it to finish.
        return leader.timestamps.wait_until(|_| !leader.participant().is_in_doubt(txn)).await;
    }
    let work = async move {
        let logged = log_outcome(&leader, txn, commit, needs_entry).await;
        logged.inspect_err(|_| leader.participant().cancel_resolve(txn))?;
        if let Some(at) = commit.filter(|_| needs_entry) {
            leader.timestamps.allocator().record_commit(at);
        }
        match commit.filter(|_| leader.context.policies.of(protocol).participants_wait()) {
            // The coordinator sends the outcome before its own commit wait is over, so the
            // participant must also wait before it makes the writes visible.
            Some(at) => leader.context.env.clone().spawn(async move {
                leader.context.commit_wait(at, protocol).await;
                leader.mark_resolved(txn);
            }),
            None => leader.mark_resolved(txn),
        }
        Ok(())
    };
    tablet.context.run_detached(work).await
}

/// Logs an outcome, and waits until the writes are applied. Staged writes need one entry for each chunk.
async fn log_outcome(
    leader: &Leader,
    txn: TxnId,
    commit: Option<Timestamp>,
    needs_entry: bool,
) -> Result<()> {
    if leader.participant().is_unlogged(txn) {
        let Some(at) = commit else { return Ok(()) };
        let outcomes = leader.participant().outcomes(vec![(txn, at)]);
        return leader.log_outcomes(outcomes).await;
    }
    loop {
        let chunks = commit.map_or(0, |_| leader.context.machine.chunks_left(txn));
        let entries = if needs_entry { chunks.clamp(1, CHUNKS_PER_TURN) } else { 0 };
        let (in_order, mut proposals) = (leader.term.log_order.lock().await, Vec::new());
        // Later writes must commit above this transaction, even if it has only read in this tablet.
        leader.timestamps.allocator().raise_high_water_mark(commit.unwrap_or(Timestamp::MIN));
        for _ in 0..entries {
            proposals.push(leader.term.propose(&Command::Resolve { txn, commit }).await?);
        }
        drop(in_order);
        for proposal in proposals {
            leader.term.outcome(proposal).await?;
        }
        if chunks <= CHUNKS_PER_TURN {
            return Ok(());
        }
    }
}
