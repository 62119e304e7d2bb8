//! The first phase of two-phase commit, at a participant's leader: takes the write locks, logs the
//! writes, and votes. A vote to commit is the interval of commit timestamps that the tablet
//! accepts.

use std::sync::Arc;

use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp, Work, mutants};

use super::messages::{Anchor, Ballot, Interval, Part, Prepare, Prepared};
use super::participant::{InDoubt, PrepareStatus};
use crate::api::{LockEpoch, Result, TxnId};
use crate::failpoints;
use crate::gateway::Node;
use crate::spanner::command::Command;
use crate::spanner::commit::one_entry::leader::{Durability, choose_durability};
use crate::spanner::commit::one_entry::messages::Carried;
use crate::spanner::commit::rpc;
use crate::spanner::leader::Leader;
use crate::spanner::leader::split_latch::SharedLatch;
use crate::spanner::requests::Request;
use crate::spanner::tablet::context::TabletContext;
use crate::spanner::tablet::handle::Tablet;
use crate::waits::Tracker;

/// Starts to prepare a transaction. The vote goes directly to the coordinator, not to the gateway.
pub(crate) async fn start(node: Arc<Node>, mut request: Prepare) -> Result<()> {
    let (coordinator, by, txn) = (request.coordinator, request.part.tablet, request.part.txn.id);
    let tablet = node.tablet(by)?;
    let (_, admitted) = tablet.admit(request.part.txn).await?;
    request.may_be_carried &=
        node.tablet(coordinator).is_ok_and(|it| it.replica().leader_term().is_some());
    node.env().clone().spawn(async move {
        let tracker = Tracker::new(node.env());
        node.env().work(Work::Write(request.part.mutations.len() as u64)).await;
        let ballot = tracker.track(prepare_once(&tablet, request)).await;
        drop(admitted);
        let Some(mut ballot) = ballot.unwrap_or_else(|error| Some((Err(error), None))) else {
            return;
        };
        if let Ok(vote) = &mut ballot.0 {
            vote.voter = Some((node.id(), tracker.served()));
        }
        // If the vote is lost, periodic recovery sends it again or the commit expires.
        let vote = Request::Vote { tablet: coordinator, txn, by, ballot };
        let _ = rpc::send(&node, coordinator, vote).await;
    });
    Ok(())
}

/// Whether a leader has voted on a transaction, or still can.
pub(crate) fn is_known(leader: &Leader, txn: TxnId) -> bool {
    leader.locks.knows(txn) || leader.participant().knows(txn)
}

/// Prepares a transaction and returns its vote. A duplicate request gets the same vote, with two
/// exceptions that return `None`: the first request is still in progress, so the vote is not
/// durable yet; or the vote is for a one-entry commit, whose writes are sent only once.
async fn prepare_once(tablet: &Tablet, request: Prepare) -> Result<Option<Ballot>> {
    let (leader, txn) = (tablet.leader().await?, request.part.txn.id);
    leader.context.env.reach(failpoints::PREPARE_REQUESTED).await;
    match leader.participant().begin_prepare(txn) {
        PrepareStatus::InProgress => return Ok(None),
        PrepareStatus::Voted(vote) => return Ok(Some((Ok(vote), None))),
        PrepareStatus::New => {}
    }
    let prepared = prepare(&leader, request).await;
    if prepared.is_err() {
        leader.context.env.note(failpoints::REFUSED);
        leader.mark_resolved(txn);
    }
    leader.participant().end_prepare(txn);
    prepared.map(|(vote, carried)| Some((Ok(vote), carried)))
}

/// Prepares a transaction. Returns the commit timestamps that this tablet accepts, and the
/// transaction's writes if the coordinator must log them (one-entry commit).
async fn prepare(leader: &Leader, request: Prepare) -> Result<(Interval, Option<Carried>)> {
    let TabletContext { id, env, .. } = &*leader.context;
    let Prepare { part, coordinator, anchor, may_be_carried } = request;

    // 1. Take the write locks, and protect all locks from splits and from older transactions.
    let began = env.moment();
    let epoch = leader.lock_writes(&part, coordinator).await?;
    let lock_wait = env.moment().since(began);
    let latch = pin_locks(leader, &part, epoch).await?;
    let (txn, has_writes) = (part.txn, part.alters || part.first_key().is_some());

    // 2. Decide what to log. For a large transaction, log all locks if they fit. A new leader can
    // then restore them, so the vote need not expire with the leader lease.
    let locks = if part.large { leader.locks.held_by(txn.id) } else { None };
    let needs_entry = has_writes || locks.is_some();
    let durability = match may_be_carried && has_writes {
        true => choose_durability(leader, coordinator, &part.schema, &part.mutations)?,
        false => Durability::Logged { link: None },
    };

    // 3. Choose the interval of commit timestamps.
    let in_order = leader.term.log_order.lock().await;
    let min = enter_doubt(leader, &part, (coordinator, anchor.clone()), needs_entry, latch);
    let until = vote_expiry(leader, &part, min, locks.is_some()).await?;
    let Part { schema, mutations, staged, alters, .. } = part;
    let vote = Interval { min, until, lock_wait, voter: None };
    leader.participant().set_vote(txn.id, vote);
    if !needs_entry {
        return Ok((vote, None));
    }

    // 4. Log the writes. In a one-entry commit, return them instead, for the coordinator to log
    // with its decision.
    let Durability::Logged { link } = durability else {
        env.note(failpoints::CARRIED);
        leader.participant().keep_unlogged(txn.id, mutations.clone());
        return Ok((vote, Some(Carried { tablet: *id, term: leader.term.number, mutations })));
    };
    let locks = locks.unwrap_or_default();
    let record =
        Prepared { txn, min, coordinator, anchor, schema, mutations, staged, alters, locks };
    let proposal = leader.propose(min, Command::Prepare(record), link).await?;
    drop(in_order);
    if !mutants::is("vote-before-log") {
        leader.term.outcome(proposal).await?;
        env.reach(failpoints::PREPARED).await;
    }
    Ok((vote, None))
}

/// Protects a participant's locks from older transactions. The result protects them from splits.
pub(crate) async fn pin_locks(
    leader: &Leader,
    part: &Part,
    epoch: LockEpoch,
) -> Result<SharedLatch> {
    let latch = leader.split_latch.share().await;
    leader.context.env.reach(failpoints::VOTES).await;
    let is_unchecked = mutants::is("read-locks-unconfirmed") && part.writes().is_empty();
    if leader.locks.pin(part.txn.id, epoch) || is_unchecked {
        Ok(latch)
    } else {
        Err(leader.locks.loss(part.txn.id))
    }
}

/// Chooses the prepare timestamp; the caller holds `log_order`. The transaction becomes in doubt under the
/// allocator's mutex, so every read either lies below that timestamp or waits for the outcome.
pub(crate) fn enter_doubt(
    leader: &Leader,
    part: &Part,
    (coordinator, anchor): (TabletId, Anchor),
    needs_entry: bool,
    latch: SharedLatch,
) -> Timestamp {
    let (TabletContext { env, clock, .. }, writes) = (&*leader.context, part.writes());
    let leased =
        (!writes.is_empty()).then(|| leader.timestamps.read_leases.pause(clock.now().latest));
    let mut allocator = leader.timestamps.allocator();
    allocator.raise_high_water_mark(leased.unwrap_or(Timestamp::MIN));
    let (vote, since) = (Interval::empty(allocator.assign_prepare()), env.moment());
    leader.mark_in_doubt(
        part.txn.id,
        InDoubt { vote, writes, needs_entry, coordinator, anchor, since },
        latch,
    );
    vote.min
}

/// The end of a vote's interval: that of the leader lease, unless all locks are logged.
pub(crate) async fn vote_expiry(
    leader: &Leader,
    part: &Part,
    min: Timestamp,
    logs_locks: bool,
) -> Result<Timestamp> {
    let until = leader.term.reserve(min).await?;
    if logs_locks {
        return Ok(Timestamp::MAX);
    }
    if part.held.is_some() || !part.reads.is_empty() {
        // A later leader would not know the read locks, so it must write only above the timestamps that
        // the vote accepts.
        leader.term.reserve(until.prev()).await?;
    }
    Ok(until)
}
