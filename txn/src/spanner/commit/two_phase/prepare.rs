//! The first phase of two-phase commit, at a participant's leader: takes the write locks, logs the
//! writes, and votes. A vote to commit is the interval of commit timestamps that the tablet
//! accepts.

use std::sync::Arc;

use meridian_truetime::{EnvironmentExt, Timestamp, Work, mutants};

use super::messages::{Ballot, Interval, Part, Prepare, Prepared};
use super::participant::{InDoubt, PrepareStatus};
use crate::api::Result;
use crate::failpoints;
use crate::gateway::Node;
use crate::spanner::command::Command;
use crate::spanner::commit::one_entry::leader::{Durability, choose_durability};
use crate::spanner::commit::one_entry::messages::Carried;
use crate::spanner::commit::rpc;
use crate::spanner::leader::Leader;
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
    let TabletContext { id, env, clock, .. } = &*leader.context;
    let Prepare { part, coordinator, anchor, may_be_carried } = request;

    // 1. Take the write locks, and protect all locks from splits and from older transactions.
    let began = env.moment();
    let epoch = leader.lock_writes(&part, coordinator).await?;
    let lock_wait = env.moment().since(began);
    let latch = leader.split_latch.share().await;
    env.reach(failpoints::VOTES).await;
    let writes = part.writes();
    let Part { txn, held, schema, mutations, staged, alters, large, .. } = part;
    let has_writes = !writes.is_empty();
    if !leader.locks.pin(txn.id, epoch) && (has_writes || !mutants::is("read-locks-unconfirmed")) {
        return Err(leader.locks.loss(txn.id));
    }

    // 2. Decide what to log. For a large transaction, log all locks if they fit. A new leader can
    // then restore them, so the vote need not expire with the leader lease.
    let locks = if large { leader.locks.held_by(txn.id) } else { None };
    let needs_entry = has_writes || locks.is_some();
    let durability = match may_be_carried && has_writes {
        true => choose_durability(leader, coordinator, &schema, &mutations)?,
        false => Durability::Logged { link: None },
    };

    // 3. Choose the prepare timestamp. The transaction becomes in doubt under the allocator's mutex, so
    // every read either lies below that timestamp or waits for the outcome.
    let in_order = leader.term.log_order.lock().await;
    let leased = has_writes.then(|| leader.timestamps.read_leases.pause(clock.now().latest));
    let min = {
        let mut allocator = leader.timestamps.allocator();
        allocator.raise_high_water_mark(leased.unwrap_or(Timestamp::MIN));
        let (vote, anchor, since) =
            (Interval::empty(allocator.assign_prepare()), anchor.clone(), env.moment());
        let in_doubt = InDoubt { vote, writes, needs_entry, coordinator, anchor, since };
        leader.mark_in_doubt(txn.id, in_doubt, latch);
        vote.min
    };

    // 4. Find the end of the vote's interval: the leader lease's end, unless all locks are logged.
    let mut until = leader.term.reserve(min).await?;
    if locks.is_some() {
        until = Timestamp::MAX;
    } else if held.is_some() {
        // The transaction may hold read locks, which a later leader would not know because they are
        // not logged. `reserve` makes later leaders write only above the given timestamp, so pass
        // the last one that the vote accepts.
        leader.term.reserve(until.prev()).await?;
    }
    let vote = Interval { min, until, lock_wait, voter: None };
    leader.participant().set_vote(txn.id, vote);
    if !needs_entry {
        return Ok((vote, None));
    }

    // 5. Log the writes. In a one-entry commit, return them instead, for the coordinator to log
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
