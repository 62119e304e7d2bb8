//! One-phase commit at the tablet's leader: takes the locks, chooses the commit timestamp, logs the
//! writes in one entry, and performs commit wait.

use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp, Work, mutants};

use crate::api::{
    CommitProtocol, Committed, Grant, LockEpoch, Mode, Mutation, OnePhaseTxn, Phases, Result,
    TxnError, TxnId, TxnLock, WriteRequest,
};
use crate::failpoints;
use crate::spanner::command::{Command, Outcome};
use crate::spanner::commit::entry_size::check_entry_size;
use crate::spanner::commit::two_phase::messages::Writes;
use crate::spanner::leader::Leader;
use crate::spanner::leader::locks::wait_policy;
use crate::spanner::leader::term::Proposal;
use crate::spanner::locks::Claim;
use crate::spanner::optimistic::ReadCheck;
use crate::spanner::tablet::context::TabletContext;
use crate::spanner::tablet::handle::Tablet;
use crate::waits::{Cause, Span};

/// Commits a transaction at or below `max_timestamp`, and returns when it is visible.
pub(crate) async fn commit(
    tablet: &Tablet,
    request: WriteRequest,
    max_timestamp: Timestamp,
    reads: ReadCheck,
) -> Result<Committed> {
    tablet.context.env.work(Work::Write(request.mutations.len() as u64)).await;
    check_entry_size(request.size())?;
    tablet.context.run_detached(lock_and_write(tablet.clone(), request, max_timestamp, reads)).await
}

/// Takes the locks for a later [`commit`] of these mutations.
pub(crate) async fn lock_writes(
    tablet: &Tablet,
    lock: TxnLock,
    mutations: &[Mutation],
) -> Result<(Grant, ())> {
    let (TxnLock { meta, held, wait, .. }, env) = (lock, &tablet.context.env);
    let ((leader, _admitted), began) = (tablet.admit(meta).await?, env.moment());
    let acquire =
        leader.acquire(meta, held, leader.write_claims(meta, mutations)?, wait_policy(wait));
    let epoch = leader.locks.with_timeout(wait, acquire).await?;
    Ok(((Timestamp::MIN, Some(epoch), env.moment().since(began)), ()))
}

async fn lock_and_write(
    tablet: Tablet,
    request: WriteRequest,
    max_timestamp: Timestamp,
    reads: ReadCheck,
) -> Result<Committed> {
    let env = &tablet.context.env;
    let arrived = env.moment();
    let Some(OnePhaseTxn { stamp: meta, held, protocol, wait }) = request.txn else {
        return Err(TxnError::Internal("a write request has no transaction".to_owned()));
    };
    let (leader, _admitted) = tablet.admit(meta).await?;
    tablet.meter().count(|| request.span());
    let keys = request.reads.keys.iter().map(|(key, _)| KeyRange::point(key.clone()));
    let shared =
        keys.chain(request.reads.ranges.iter().cloned()).map(|it| Claim::new(it, Mode::Shared));
    let (shared, admitted) = (shared.collect::<Vec<_>>(), env.moment());
    let acquire = async {
        let (mut held, policy) = (held, wait_policy(wait));
        if !shared.is_empty() {
            held = Some(leader.acquire(meta, held, shared, policy).await?);
        }
        leader
            .lock_for_commit((meta, held), (&request.schema, &request.mutations), &reads, policy)
            .await
    };
    let outcome = match leader.locks.with_timeout(wait, acquire).await {
        // The transaction keeps the locks that it was granted so far. The gateway will either
        // repeat the request or release them.
        Err(TxnError::Locked) => return Err(TxnError::Locked),
        Err(error) => Err(error),
        Ok(epoch) => {
            let (locks, replicate) = (env.moment().since(admitted), admitted.since(arrived));
            let phases = Phases { locks, replicate, ..Phases::default() };
            write(&leader, (meta.id, epoch, protocol), request, max_timestamp, phases).await
        }
    };
    leader.locks.release(meta.id);
    outcome
}

/// Commits a transaction that has all its locks.
async fn write(
    leader: &Leader,
    (txn, epoch, protocol): (TxnId, LockEpoch, CommitProtocol),
    request: WriteRequest,
    max_timestamp: Timestamp,
    mut phases: Phases,
) -> Result<Committed> {
    let TabletContext { env, clock, .. } = &*leader.context;
    let began = env.moment();
    // Protect the transaction's locks. Holding the latch blocks tablet splits, and `pin` keeps
    // older transactions from wounding this one.
    let _latch = leader.split_latch.share().await;
    if !leader.locks.pin(txn, epoch) {
        return Err(leader.locks.loss(txn));
    }
    let writes = Writes::of(&request.mutations, None, false);
    env.reach(failpoints::WRITES).await;

    // Choose the commit timestamp, by the "Start" rule of Spanner's section 4.1.2.
    let in_order = leader.term.log_order.lock().await;
    let now = clock.now();
    let lowest = leader.context.policies.of(protocol).now().max(request.after.next());
    let at = leader.timestamps.assign(lowest, txn, writes);
    let propose = async {
        if at > max_timestamp {
            return Err(TxnError::Conflict);
        }
        leader.term.reserve(at).await?;
        leader.propose(at, Command::Write { at, request }, None).await
    };
    let proposal = propose.await.inspect_err(|_| leader.timestamps.release(at))?;
    drop(in_order);

    phases.replicate += env.moment().since(began);
    let at = await_commit(leader, at, proposal, protocol, &mut phases).await?;
    let (epsilon, lock_wait) = (Some(now.epsilon()), phases.locks);
    Ok(Committed { epsilon, lock_wait, phases, ..Committed::untimed(at) })
}

/// Waits until the proposed entry is applied and the commit wait for its timestamp `at` is over,
/// and makes its writes visible. Returns the result of applying the entry.
pub(crate) async fn await_commit(
    leader: &Leader,
    at: Timestamp,
    proposal: Proposal,
    protocol: CommitProtocol,
    phases: &mut Phases,
) -> Outcome {
    let Leader { context, timestamps, .. } = leader;
    let began = context.env.moment();
    let outcome = leader.term.applied(proposal).await.inspect_err(|error| {
        // Only `NotLeader` proves that the entry will never be applied. After any other error,
        // reads at or above its timestamp must keep waiting.
        if matches!(error, TxnError::NotLeader { .. }) {
            timestamps.release(at);
        }
    })?;
    let applied = context.env.moment();
    phases.replicate += applied.since(began);
    context.env.reach(failpoints::WRITTEN).await;
    if mutants::is("visible-early") {
        timestamps.release(at);
    }
    let _span = Span::of(Cause::CommitWait);
    if outcome.is_ok() {
        context.commit_wait(at, protocol).await;
    }
    timestamps.release(at);
    // Ignore an error, because the outcome stands even if the term ends now. The next leader has
    // the entry, and also hides the write until `at` has passed.
    let _ = timestamps.await_visible(at).await;
    phases.wait = context.env.moment().since(applied);
    outcome
}
