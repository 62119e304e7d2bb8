//! The decision of two-phase commit, at the coordinator's leader: collects the votes, chooses the
//! commit timestamp, logs the decision and performs commit wait. Also answers queries for a
//! transaction's outcome.

use std::sync::Arc;

use futures::future::{Either, select};
use meridian_replication::Uncertainty;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, MAX_EPSILON, Timestamp, TtInterval, Work, mutants};
use tokio::sync::oneshot;

use super::coordinator::REQUEST_LIFETIME;
use super::messages::{Anchor, Commit, Decided, Interval, Part, Prepared, TxnStatus, Vote};
use super::participant::InDoubt;
use super::{log, renewal, resolve};
use crate::api::{Committed, ConflictCause, Phases, Result, TxnError, TxnId};
use crate::failpoints;
use crate::gateway::Node;
use crate::spanner::command::Command;
use crate::spanner::commit::one_entry::messages::Carried;
use crate::spanner::commit::parallel;
use crate::spanner::leader::Leader;
use crate::spanner::leader::split_latch::SharedLatch;
use crate::spanner::tablet::context::TabletContext;
use crate::spanner::tablet::handle::Tablet;
use crate::waits::{self, Cause, Served, Span};

/// How many commit timestamps a coordinator tries before it aborts. The votes and the gateway's
/// catalog lease hold only for ranges of timestamps. If the chosen timestamp is above one, the
/// coordinator asks for an extension and chooses again.
const MAX_ATTEMPTS: u32 = 5;

/// An outcome, for the task that notifies the participants.
#[derive(Debug, Default)]
struct Decision {
    /// The commit timestamp, or `None` for an abort.
    commit: Option<Timestamp>,
    /// The participants whose writes the coordinator has logged for them (one-entry commit).
    carried_for: Vec<TabletId>,
}

/// Coordinates a transaction, and returns when it is visible or aborted. One task decides and another
/// notifies the participants during commit wait. Both continue if the gateway fails.
pub(crate) async fn start(node: Arc<Node>, request: Commit) -> Result<Committed> {
    let tablet = node.tablet(request.part.tablet)?;
    let (_, admitted) = tablet.admit(request.part.txn).await?;
    let (txn, protocol, participants) =
        (request.part.txn.id, request.protocol, request.recipients());
    let ((announce, decision), (done, outcome)) = (oneshot::channel(), oneshot::channel());
    let (env, deciding) = (Arc::clone(node.env()), (Arc::clone(&node), tablet.clone()));
    env.spawn(waits::inherit(async move {
        let (node, tablet) = deciding;
        node.env().work(Work::Write(request.part.mutations.len() as u64)).await;
        let _ = done.send(coordinate(&node, &tablet, request, announce).await);
        drop(admitted);
    }));
    env.spawn(async move {
        // The channel closes without a value if `coordinate` has no new decision, for example
        // because the outcome is unknown. The participants then ask for the outcome later.
        let Ok(Decision { commit, carried_for }) = decision.await else { return };
        let logged = resolve::notify(&node, &tablet, txn, participants, commit, protocol).await;
        if !carried_for.is_empty() && carried_for.iter().all(|it| logged.contains(it)) {
            tablet.try_leader().inspect(|leader| leader.deliveries.mark_delivered(txn));
        }
    });
    outcome.await.map_err(|_| TxnError::Unknown { reason: "the coordinator has stopped".into() })?
}

/// Registers the commit request, runs the commit, and releases the locks in this tablet. Sends a
/// new decision on `announce`, to the task that notifies the participants.
async fn coordinate(
    node: &Node,
    tablet: &Tablet,
    request: Commit,
    announce: oneshot::Sender<Decision>,
) -> Result<Committed> {
    let (env, txn) = (node.env(), request.part.txn.id);
    let (arrival, began) = (node.clock().now(), env.moment());
    let present = tablet.context.policies.of(request.protocol).now();
    let leader = &tablet.leader().await?;
    // An earlier leader may have decided the same request. If so, return its decision.
    if let Some(decided) = logged_decision(leader, txn).await? {
        env.note(failpoints::DUPLICATE_COMMIT);
        return decided.commit.map(Committed::untimed).ok_or(TxnError::Conflict);
    }
    let phases = Phases { replicate: env.moment().since(began), ..Phases::default() };
    let votes = leader.coordinator.begin(&request, env.moment())?;
    let mut attempt = Attempt { node, leader, arrival, present, phases, announce: Some(announce) };
    let outcome = attempt.run(request, votes).await;
    if !leader.participant().is_in_doubt(txn) {
        leader.locks.release(txn);
    }
    leader.coordinator.end(txn);
    if !matches!(outcome, Ok(_) | Err(TxnError::Unknown { .. })) {
        attempt.announce(Decision::default());
    }
    outcome
}

/// One leader's attempt to commit a transaction.
struct Attempt<'a> {
    node: &'a Node,
    leader: &'a Leader,
    /// `TT.now()` when the request arrived.
    arrival: TtInterval,
    /// The timestamp policy's time at that moment.
    present: Timestamp,
    phases: Phases,
    announce: Option<oneshot::Sender<Decision>>,
}

impl<'a> Attempt<'a> {
    async fn run(&mut self, request: Commit, votes: oneshot::Receiver<Vote>) -> Result<Committed> {
        let (leader, env) = (self.leader, self.node.env());
        let (txn, protocol) = (request.part.txn.id, request.protocol);

        // 1. Take the coordinator's own locks, and wait for all votes. The coordinator logs no vote
        // of its own.
        let (latch, agreed) = self.collect_votes(&request.part, votes).await?;
        let (mut latch, voted) = (Some(latch), env.moment());
        let carried = leader.coordinator.with(|it| it.take_carried(txn));
        let carried_for: Vec<TabletId> = carried.iter().map(|it| it.tablet).collect();

        // 2. Choose the commit timestamp, and log the decision with the coordinator's own writes.
        let (at, in_order) = self.choose_timestamp(&request, agreed).await?;
        let (decided, entry) = decision_entry(request, at, carried);
        if let Command::Decide { prepared_part: Some(staged), .. } = &entry
            && let Some(latch) = latch.take()
        {
            leader.mark_in_doubt(txn, InDoubt::logged(staged, env.moment()), latch);
        }
        let proposal = leader.propose(at, entry, None).await;
        drop(in_order);
        let commit = match async { leader.term.outcome(proposal?).await }.await {
            Ok(commit) => commit,
            // The entry may still be applied, so reads at or above its timestamp must keep waiting.
            Err(error @ TxnError::Unknown { .. }) => return Err(error),
            Err(error) => {
                leader.timestamps.release(at);
                leader.mark_resolved(txn);
                // The participants are about to be told of the abort, so the gateway must not
                // resend the request, as it would after `NotLeader`. `abort_reason` turns such
                // errors into `Conflict`.
                return Err(abort_reason(error));
            }
        };

        // 3. The transaction is committed. Notify the participants.
        let logged_at = env.moment();
        let carried = carried_for.len();
        if carried > 0 {
            leader.deliveries.mark_pending();
        }
        env.reach(failpoints::DECIDED).await;
        self.announce(Decision { commit: Some(commit), carried_for });
        leader.coordinator.with(|it| it.remember(decided, true));

        // 4. Commit wait: no client sees the commit until its timestamp has passed.
        let _span = Span::of(Cause::CommitWait);
        leader.context.commit_wait(at.max(commit), protocol).await;
        leader.timestamps.release(at);
        let _ = leader.timestamps.await_visible(at).await;

        self.phases.replicate += logged_at.since(voted);
        let phases = Phases { wait: env.moment().since(logged_at), ..self.phases };
        let (epsilon, lock_wait) = (Some(self.arrival.epsilon()), phases.locks + agreed.lock_wait);
        Ok(Committed { epsilon, lock_wait, phases, carried, ..Committed::untimed(commit) })
    }

    fn announce(&mut self, decision: Decision) {
        if let Some(announce) = self.announce.take() {
            let _ = announce.send(decision);
        }
    }

    /// Takes the transaction's locks in the coordinator's tablet, protects them from wounds and
    /// splits, and waits for all votes. Returns the guard that blocks splits, and the interval of
    /// commit timestamps that all votes accept.
    async fn collect_votes(
        &mut self,
        part: &Part,
        mut votes: oneshot::Receiver<Vote>,
    ) -> Result<(SharedLatch, Interval)> {
        let (node, leader, env) = (self.node, self.leader, self.node.env());
        // The channel closes when the leader's term ends.
        let result =
            |votes: Result<Vote, _>| votes.or(Err(TxnError::Conflict))?.map_err(abort_reason);
        let (began, span) = (env.moment(), Span::begin());
        let locks = leader.lock_writes(part, part.tablet);
        let epoch = match select(std::pin::pin!(locks), &mut votes).await {
            Either::Left((epoch, _)) => epoch?,
            // Only an abort can be decided before the coordinator has its locks.
            Either::Right((abort, _)) => return result(abort).and(Err(TxnError::Conflict)),
        };
        let latch = leader.split_latch.share().await;
        if !leader.locks.pin(part.txn.id, epoch) {
            return Err(leader.locks.loss(part.txn.id));
        }
        leader.coordinator.step(|it| it.on_locked(part.txn.id));
        let (locked, lacks_votes) = (env.moment(), votes.is_empty());
        let agreed = result(votes.await)?;
        // For statistics: if the coordinator had to wait for votes, attribute that time to whatever
        // delayed the last vote.
        match agreed.voter.filter(|_| lacks_votes) {
            Some((voter, served)) if voter == node.id() => span.end_with(served.waits),
            Some((voter, Served { took, waits })) => {
                span.answered(Served {
                    took,
                    waits: waits.with_round_trip(node.roster.is_remote(voter)),
                });
            }
            None => {}
        }
        env.reach(failpoints::AGREED).await;
        (self.phases.locks, self.phases.prepare) =
            (locked.since(began), env.moment().since(locked));
        Ok((latch, agreed))
    }

    /// Chooses the commit timestamp (Spanner, section 4.2.1). Also returns the `log_order` guard.
    /// The caller holds it until the entry is proposed, so that the timestamps that this leader
    /// assigns reach the log in order.
    ///
    /// The timestamp is at least every prepare timestamp and, under commit wait, at least
    /// `TT.now().latest` at the request's arrival. It is above every commit that the transaction
    /// has seen, and every timestamp that this leader has assigned. It must also lie within every
    /// vote's interval, the leader lease, and any read or catalog lease that the transaction uses.
    async fn choose_timestamp(
        &self,
        request: &Commit,
        mut agreed: Interval,
    ) -> Result<(Timestamp, tokio::sync::MutexGuard<'a, ()>)> {
        let Leader { context, term, timestamps, .. } = self.leader;
        let (txn, mut window) = (request.part.txn.id, request.window);
        let mut lowest = self.present.max(request.after.next()).max(agreed.min);
        for _ in 0..MAX_ATTEMPTS {
            let in_order = term.log_order.lock().await;
            let at = timestamps.assign(lowest, txn, request.part.writes());
            if let Some(missed) = window.filter(|it| at > it.until) {
                // The schema that the transaction used is known to be valid only within `window`.
                // Ask the gateway to confirm it for a later range, and choose again.
                timestamps.release(at);
                drop(in_order);
                let later =
                    Box::pin(missed.extend(self.node, txn, at)).await.map_err(abort_reason)?;
                (lowest, window) = (lowest.max(later.after.next()), Some(later));
                continue;
            }
            if at >= agreed.until {
                timestamps.release(at);
                drop(in_order);
                agreed.until =
                    Box::pin(renewal::request(self.node, txn, &request.participants, at)).await?;
                continue;
            }
            if at <= request.max_timestamp
                && context.clock.now().latest <= request.expires
                && term.reserve(at).await.is_ok()
            {
                return Ok((at, in_order));
            }
            context.env.note(failpoints::LATE);
            timestamps.release(at);
            break;
        }
        Err(TxnError::Conflict)
    }
}

/// The decision to commit at `at`, and the log entry that records it.
fn decision_entry(request: Commit, at: Timestamp, carried: Vec<Carried>) -> (Decided, Command) {
    let participants = request.recipients();
    let Commit { part, anchor, protocol, expires, .. } = request;
    let Part { tablet: coordinator, txn, schema, mutations, staged, alters, .. } = part;
    // Staged writes were sent earlier in chunks, and are applied by entries that follow the
    // decision. Until then the coordinator keeps a prepare record for them, as a participant would.
    let prepared_part = staged.is_some().then(|| {
        let (anchor, (schema, mutations, locks)) = (anchor.clone(), Default::default());
        Prepared { txn, min: at, coordinator, anchor, schema, mutations, staged, alters, locks }
    });
    let record = Decided { txn: txn.id, anchor, commit: Some(at), participants, protocol, expires };
    let decided = record.clone();
    match carried.is_empty() {
        true => (record, Command::Decide { decided, schema, mutations, prepared_part }),
        false => (record, Command::DecideForAll { decided, schema, mutations, carried }),
    }
}

/// The error that the gateway gets for an abort. Transient causes become a conflict, so the client retries.
pub(crate) fn abort_reason(error: TxnError) -> TxnError {
    match error {
        TxnError::DuplicateKey { .. }
        | TxnError::SchemaChanged { .. }
        | TxnError::TooLarge { .. }
        | TxnError::Internal(_) => error,
        _ if ConflictCause::of(&error).is_some() => error,
        _ => TxnError::Conflict,
    }
}

/// A transaction's logged decision. A commit is returned only after its commit wait, because the caller
/// may acknowledge it to a client.
async fn logged_decision(leader: &Leader, txn: TxnId) -> Result<Option<Decided>> {
    let decided = log::decision(leader.context.id, txn, &leader.context.data.snapshot()?)?;
    if let Some(Decided { commit: Some(at), protocol, .. }) = decided {
        leader.context.commit_wait(at, protocol).await;
        leader.timestamps.wait_until(|allocator| !allocator.must_wait(at)).await?;
    }
    Ok(decided)
}

/// Reports a transaction's outcome to a participant or a gateway. If the coordinator does not know
/// the transaction, it first logs an abort, so that a delayed commit request cannot succeed later.
pub(crate) async fn status(leader: &Leader, txn: TxnId, anchor: Anchor) -> Result<TxnStatus> {
    let TabletContext { env, clock, .. } = &*leader.context;
    if leader.coordinator.with(|it| it.is_pending(txn)) {
        return Ok(TxnStatus::Pending);
    }
    env.reach(failpoints::STATUS_REQUESTED).await;
    if mutants::is("outcome-forgotten") {
        return Ok(TxnStatus::Aborted);
    }
    Box::pin(parallel::recovery::recover(leader, txn)).await?;
    if let Some(decided) = logged_decision(leader, txn).await? {
        return Ok(decided.commit.map_or(TxnStatus::Aborted, TxnStatus::Committed));
    }
    // Keep the abort record until any delayed commit request has expired. The gateway sets the
    // expiry by its own clock, and adds an allowance for slow requests. Its clock error and that
    // allowance are unknown here, so assume the maximum of each.
    let longest = REQUEST_LIFETIME + 2 * MAX_EPSILON + Uncertainty::MAX_ALLOWANCE;
    let expires = clock.now().latest.plus(longest);
    let (participants, protocol, schema, mutations) = Default::default();
    let abort = Decided { txn, anchor, commit: None, participants, protocol, expires };
    let entry = Command::Decide { decided: abort.clone(), schema, mutations, prepared_part: None };
    match leader.term.replicate(&entry).await {
        // A concurrent decision or vote has reached the log first, so the caller must ask again.
        Ok(_) | Err(TxnError::Locked) => Ok(TxnStatus::Pending),
        // The abort is logged: applying an abort record returns `Conflict`.
        Err(TxnError::Conflict) => {
            env.note(failpoints::ABORTED);
            leader.coordinator.with(|it| it.remember(abort, false));
            Ok(TxnStatus::Aborted)
        }
        Err(error) => Err(error),
    }
}
