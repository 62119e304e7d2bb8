//! Early lock release in two-phase commit, at a participant whose leader is on the same node as the
//! coordinator's leader.
//!
//! Unlike in Spanner, such a participant releases a transaction's locks before it logs the outcome.
//! It does so once the decision is durable at the coordinator and any commit wait is over. Reads
//! then see the prepared writes overlaid on the stored rows. The outcome is piggybacked on the
//! participant's next log entry.
//!
//! ```text
//!   remote participant   Prepare ─ decision ─ Resolve ─ unlock
//!   local participant    Prepare ─ decision ─ unlock ··· the next transaction's entry
//! ```
//!
//! # Guarantees
//!
//! * An entry that depends on a released transaction's writes includes that transaction's outcome,
//!   so all replicas apply those writes first.
//! * The transaction stays in doubt until its outcome is applied. Until then its commit timestamp
//!   is not closed, the tablet is neither split nor merged, and the coordinator keeps the decision.
//!   A new leader finds the transaction prepared, and asks the coordinator.
//! * Outcomes that are not piggybacked within one or two [`LINGER`] periods are logged together in
//!   a separate entry. So are the writes of [one-entry commits](crate::spanner::commit::one_entry).
//!   No client waits for that entry. It is logged sooner if many outcomes are queued, or if a split
//!   waits for them.

use std::sync::Arc;
use std::time::Duration;

use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::oneshot;

use super::log;
use crate::api::{CommitProtocol, TxnId};
use crate::failpoints;
use crate::spanner::leader::Leader;
use crate::spanner::leader::unlogged_outcomes::UnloggedOutcome;
use crate::spanner::tablet::context::TabletContext;

/// How long an outcome waits to be piggybacked before the leader logs it in a separate entry. Each such
/// entry costs every replica a message and a sync, however many outcomes it has.
const LINGER: Duration = Duration::from_millis(50);

/// Releases a committed transaction's locks, and then waits until its outcome is logged. Returns
/// false if early release is impossible or the logging fails. The transaction must then be
/// [resolved](super::resolve::resolve) in the ordinary way.
pub(super) async fn release(
    leader: Arc<Leader>,
    txn: TxnId,
    at: Timestamp,
    protocol: CommitProtocol,
) -> bool {
    let is_unlogged = leader.participant().is_unlogged(txn);
    if !(is_unlogged || can_overlay(&leader, txn, at)) || !leader.participant().begin_resolve(txn) {
        return false;
    }
    leader.context.env.reach(failpoints::OUTCOME_RECEIVED).await;
    if leader.context.policies.of(protocol).participants_wait() {
        leader.context.commit_wait(at, protocol).await;
    }
    leader.timestamps.allocator().record_commit(at);
    leader.participant().release(txn, at);
    leader.locks.release(txn);
    leader.timestamps.wake_waiters();
    let (applied, is_applied) = oneshot::channel();
    if leader.unlogged_outcomes.push(UnloggedOutcome { txn, at, applied }) {
        leader.context.env.clone().spawn(log_remaining(leader));
    }
    is_applied.await.unwrap_or(false)
}

/// Whether reads can take a committed transaction's writes from its prepare record. That is
/// impossible for schema changes, and for staged writes, which are stored in separate chunks.
fn can_overlay(leader: &Leader, txn: TxnId, at: Timestamp) -> bool {
    let TabletContext { id, data, machine, .. } = &*leader.context;
    if leader.participant().needs_entry(txn) != Some(true) {
        return false;
    }
    let prepared = data.snapshot().ok().and_then(|view| log::prepared(*id, txn, &view).ok()?);
    prepared.is_some_and(|it| {
        it.min <= at && it.staged.is_none() && !it.alters && machine.has_schema(&it.schema, at)
    })
}

/// Logs the outcomes that were not piggybacked, until the queue is empty.
async fn log_remaining(leader: Arc<Leader>) {
    while let Some(mut due) = leader.unlogged_outcomes.take_or_stop() {
        let _ =
            leader.context.env.timeout(LINGER, leader.unlogged_outcomes.is_due.notified()).await;
        finish_piggybacked(&leader, &mut due);
        if due.is_empty() {
            continue;
        }
        due.extend(leader.unlogged_outcomes.take());
        let outcomes =
            leader.participant().outcomes(due.iter().map(|it| (it.txn, it.at)).collect());
        let is_applied = leader.log_outcomes(outcomes).await.is_ok();
        due.into_iter().for_each(|outcome| finish(&leader, outcome, is_applied));
    }
}

/// Removes from `due` the outcomes that were applied as part of another entry, and marks their
/// transactions as resolved.
fn finish_piggybacked(leader: &Leader, due: &mut Vec<UnloggedOutcome>) {
    let TabletContext { id, data, replica, .. } = &*leader.context;
    // Resolving a transaction lets the closed timestamp pass its writes. A closed timestamp is sent
    // with the log index `replica.applied()`, so that index must include those writes. Resolve
    // nothing if the storage snapshot is ahead of that index.
    let is_published = |view: &_| replica.applied_in(view).is_ok_and(|it| replica.applied() >= it);
    let Some(view) = data.snapshot().ok().filter(is_published) else { return };
    let is_applied = |UnloggedOutcome { txn, .. }: &mut UnloggedOutcome| {
        !leader.participant().is_unlogged(*txn) && log::prepared(*id, *txn, &view) == Ok(None)
    };
    due.extract_if(.., is_applied).for_each(|outcome| finish(leader, outcome, true));
}

fn finish(leader: &Leader, outcome: UnloggedOutcome, is_applied: bool) {
    match is_applied {
        true => leader.mark_resolved(outcome.txn),
        false => leader.participant().cancel_resolve(outcome.txn),
    }
    let _ = outcome.applied.send(is_applied);
}
