//! Proposes the commands that change a tablet itself, such as splits, merges and moves.

use std::time::Duration;

use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::handle::Tablet;
use crate::api::{CommitProtocol, Phases};
use crate::failpoints;
use crate::spanner::command::{Absorb, Command, Outcome};
use crate::spanner::commit::one_phase::leader::await_commit;
use crate::spanner::leader::Leader;

/// How long a split or a merge waits for committing transactions.
const LATCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Replicates a command that writes no rows.
pub(crate) async fn run(tablet: &Tablet, command: Command) -> Outcome {
    let leader = tablet.leader().await?;
    let shrinks = matches!(command, Command::Split { .. } | Command::Freeze { .. });
    if !shrinks && !matches!(command, Command::Place { .. }) {
        return leader.term.replicate(&command).await;
    }
    let work = async move {
        // A read lease promises replicas that the tablet is not written before a future timestamp.
        // It must not outlive the key range or placement for which it was granted, so stop granting
        // read leases, and wait for the last one to end.
        let (_suspension, end) = leader.timestamps.read_leases.suspend();
        if end > Timestamp::MIN {
            leader.context.env.sleep(end.since(leader.context.clock.now().latest)).await;
            leader.timestamps.allocator().raise_high_water_mark(end);
            leader.term.reserve(end).await?;
        }
        if shrinks {
            split_or_freeze(&leader, &command).await
        } else {
            leader.term.replicate(&command).await
        }
    };
    tablet.context.run_detached(work).await
}

/// Splits the tablet, or freezes it for a merge.
///
/// Locks do not move with their keys to another tablet, so a transaction that loses a lock here
/// must not commit. Committing transactions share the split latch, which this function takes
/// exclusively, so they finish first. Any other transaction with a lock outside the remaining range
/// loses all its locks in the tablet before the latch is released, and so cannot commit.
async fn split_or_freeze(leader: &Leader, command: &Command) -> Outcome {
    let context = &leader.context;
    leader.unlogged_outcomes.is_due.notify_waiters();
    let latch = Box::pin(leader.split_latch.exclusive());
    let Ok(_latch) = context.uncertainty.timeout(LATCH_TIMEOUT, latch).await else {
        return Err(context.unavailable("transactions are prepared in it"));
    };
    context.env.reach(failpoints::BEFORE_SPLIT).await;
    let outcome = leader.term.replicate(command).await;
    if mutants::is("locks-survive-split") {
        return outcome;
    }
    let state = context.machine.state().filter(|state| state.frozen.is_none());
    let remaining = state.map(|state| state.descriptor.range);
    let end = remaining.as_ref().and_then(|range| range.end.clone());
    let nothing = KeyRange { start: Vec::new(), end: Some(Vec::new()) };
    leader.locks.abort_outside(&remaining.unwrap_or(nothing));
    if matches!(command, Command::Split { key, .. } if end.as_ref() == Some(key)) {
        context.env.reach(failpoints::SPLIT).await;
    }
    outcome
}

/// Completes a merge with the right neighbour, which is frozen and whose rows were copied into this log.
pub(crate) async fn absorb(tablet: Tablet, mut absorb: Absorb) -> Outcome {
    let (context, leader) = (&tablet.context, tablet.leader().await?);
    let in_order = leader.term.log_order.lock().await;
    // This tablet may have writes that only their coordinator has logged so far (one-entry commit).
    // When it logs them itself, it skips any at or below its garbage collection horizon. The merge
    // can raise that horizon to `absorb.horizon`, so refuse it if such writes would be lost.
    if leader.participant().has_unlogged_up_to(absorb.horizon) {
        return Err(context.unavailable("old transactions are in doubt in it"));
    }
    let at_least = context.clock.now().latest.max(absorb.at.next());
    let at = leader.timestamps.allocator().assign_merge(at_least);
    absorb.at = at;
    let propose = async {
        leader.term.reserve(at).await?;
        leader.term.propose(&Command::Absorb(absorb)).await
    };
    let proposal = propose.await.inspect_err(|_| leader.timestamps.release(at))?;
    drop(in_order);
    let (protocol, mut phases) = (CommitProtocol::CommitWait, Phases::default());
    let outcome = await_commit(&leader, at, proposal, protocol, &mut phases).await;
    // The merge brought along the neighbour's two-phase commit decision records. Load them, because
    // this tablet is now the coordinator of those transactions.
    leader.load_decisions()?;
    if outcome.is_ok() {
        context.env.reach(failpoints::MERGED).await;
    }
    outcome
}
