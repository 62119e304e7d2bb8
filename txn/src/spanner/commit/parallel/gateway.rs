//! Parallel commit at the gateway.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::messages::{LoggedVote, VoteRequest, Voted, outcome};
use crate::api::{CommitMethod, Committed, LockMode, Phases, Result, TxnError};
use crate::failpoints;
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;
use crate::gateway::transaction::state::Wait;
use crate::spanner::catalog::commit::pin_catalog;
use crate::spanner::catalog::holder::Pin;
use crate::spanner::commit::two_phase::decide::abort_reason;
use crate::spanner::commit::two_phase::gateway::{expiry, recover_outcome, take_coordinator};
use crate::spanner::commit::two_phase::messages::{Anchor, Part, TxnStatus};
use crate::spanner::commit::two_phase::renewal;
use crate::spanner::commit::{one_entry, rpc};
use crate::spanner::requests::Request;
use crate::sync::lock;
use crate::tablets::map::SYSTEM_TABLET;
use crate::waits::{Cause, Span};

/// Whether a transaction asks for parallel commit, can use it, and would otherwise wait for two rounds of
/// replication.
pub(crate) fn is_eligible(txn: &Transaction, parts: &[Part]) -> bool {
    let is_linked = || {
        lock(&txn.node.spanner().recent_links)
            .record(written(parts).collect(), txn.node.env().moment())
    };
    txn.state().mechanisms.commit == CommitMethod::Parallel
        && !parts.iter().any(|it| it.large || it.alters || it.tablet == SYSTEM_TABLET)
        && written(parts).count() > 1
        && !(suits_one_entry(txn, parts) && is_linked())
}

fn written(parts: &[Part]) -> impl Iterator<Item = TabletId> {
    parts.iter().filter(|part| part.first_key().is_some()).map(|part| part.tablet)
}

/// Whether one-entry commit is as fast as parallel commit, once the tablets are linked.
fn suits_one_entry(txn: &Transaction, parts: &[Part]) -> bool {
    let leaders: BTreeSet<_> = written(parts).map(|it| txn.node.leader_hint(it)).collect();
    leaders.len() == 1 && one_entry::gateway::is_eligible(&txn.node, parts)
}

/// Commits at or below `max_timestamp`, and within the catalog lease if there is a `pin`.
pub(crate) async fn commit<'t>(
    txn: &'t Transaction,
    parts: Vec<Part>,
    max_timestamp: Timestamp,
    pin: Option<Pin<'t>>,
) -> Result<Committed> {
    let mut pins = Vec::from_iter(pin);
    let outcome = commit_pinned(txn, parts, max_timestamp, &mut pins).await;
    for pin in pins {
        pin.end(&outcome);
    }
    outcome
}

async fn commit_pinned<'t>(
    txn: &'t Transaction,
    mut parts: Vec<Part>,
    max_timestamp: Timestamp,
    pins: &mut Vec<Pin<'t>>,
) -> Result<Committed> {
    let until = pins.iter().map(Pin::until).fold(max_timestamp, Timestamp::min);
    let (node, env, protocol) = (&txn.node, txn.node.env(), txn.protocol);
    env.reach(failpoints::COMMITS).await;
    let all: Vec<_> = parts.iter().map(|part| part.tablet).collect();
    let links = suits_one_entry(txn, &parts);
    let Some((first, anchor)) = take_coordinator(node, &mut parts) else {
        return Err(TxnError::Internal("a parallel commit has no writes".to_owned()));
    };
    let (coordinator, expires, policy) =
        (first.tablet, expiry(node), node.spanner().timestamps.of(protocol));
    let (lowest, epsilon, began) =
        (policy.now().max(txn.seen().next()), node.clock().now().epsilon(), env.moment());
    txn.state().parallel_anchor = Some(anchor.clone());
    let requests = [first].into_iter().chain(parts).map(|part| {
        let participants = if part.tablet == coordinator { all.clone() } else { Vec::new() };
        let proposal = LoggedVote { accepts: lowest..until, participants, protocol, expires };
        request_vote(
            txn,
            VoteRequest { part, coordinator, anchor: anchor.clone(), proposal, links },
        )
    });
    let needed = all.len() - usize::from(mutants::is("answer-before-last-vote"));
    let (votes, lock_waits): (Vec<Range<Timestamp>>, Vec<Duration>) =
        match requests.collect::<FuturesUnordered<_>>().take(needed).try_collect().await {
            Ok(votes) => votes,
            Err(unknown @ TxnError::Unknown { .. }) => {
                return recover_outcome(txn, &anchor, expires).await?.ok_or(unknown);
            }
            Err(refusal) => return Err(abort(txn, &all, abort_reason(refusal))),
        };
    let conclude = |at| Request::Conclude { tablet: coordinator, txn: txn.id(), commit: Some(at) };
    let at = if let Some(at) = outcome(votes.iter().cloned()) {
        // The transaction is implicitly committed.
        let (sender, decision) = (node.clone(), conclude(at));
        env.spawn(async move {
            sender.env().reach(failpoints::VOTES_LOGGED).await;
            // If this fails, the participants start recovery.
            let _ = rpc::send(&sender, coordinator, decision).await;
        });
        at
    } else {
        // Recovery would abort, so only the first decision in the coordinator's log counts.
        txn.commit_after(votes.iter().map(|it| it.start).fold(lowest, Timestamp::max));
        let at = Box::pin(renew(txn, &all, max_timestamp, pins))
            .await
            .map_err(|error| abort(txn, &all, abort_reason(error)))?;
        let _ = rpc::send(node, coordinator, conclude(at)).await;
        let unknown = || TxnError::Unknown { reason: "the coordinator does not answer".to_owned() };
        recover_outcome(txn, &anchor, expires).await?.ok_or_else(unknown)?.at
    };
    let (voted, _span) = (env.moment(), Span::of(Cause::CommitWait));
    policy.wait(at).await;
    txn.waited(lock_waits.into_iter().sum());
    let phases = Phases {
        prepare: voted.since(began),
        wait: env.moment().since(voted),
        ..Phases::default()
    };
    Ok(Committed { epsilon: Some(epsilon), phases, ..Committed::untimed(at) })
}

/// Extends the catalog lease and the votes to a timestamp above all that the transaction has seen.
async fn renew<'t>(
    txn: &'t Transaction,
    participants: &[TabletId],
    max_timestamp: Timestamp,
    pins: &mut Vec<Pin<'t>>,
) -> Result<Timestamp> {
    if !pins.is_empty() {
        pins.push(pin_catalog(txn).await?.ok_or(TxnError::Conflict)?);
    }
    let at = txn.seen().next();
    if at > max_timestamp {
        return Err(TxnError::Conflict);
    }
    renewal::request(&txn.node, txn.id(), participants, at).await.map(|_| at)
}

/// Repeats a request while the participant waits for locks. After any error but an unknown outcome, the
/// participant never votes.
async fn request_vote(txn: &Transaction, request: VoteRequest) -> Result<Voted> {
    let (tablet, expires) = (request.part.tablet, request.proposal.expires);
    let _in_flight = txn.enlist(tablet, LockMode::EXCLUSIVE, Wait::Forever);
    loop {
        match txn.ask(tablet, Request::LogVote(request.clone()), Effect::Once).await {
            Err(TxnError::Locked) if txn.node.clock().before(expires) => {}
            answer => return answer.map(|(voted, _)| voted),
        }
    }
}

/// Starts recovery, which bars the missing votes, and returns whether the transaction is aborted.
pub(crate) async fn cancel(txn: &Transaction, anchor: &Anchor) -> bool {
    loop {
        match rpc::check_status(&txn.node, txn.id(), anchor).await {
            Ok(TxnStatus::Pending) => {}
            Ok(TxnStatus::Aborted) => break,
            Ok(TxnStatus::Committed(_)) | Err(_) => return false,
        }
    }
    abort(txn, &Vec::from_iter(txn.held.requested()), TxnError::Conflict);
    true
}

/// Tells the participants of an abort that recovery would find too.
fn abort(txn: &Transaction, participants: &[TabletId], reason: TxnError) -> TxnError {
    for &tablet in participants {
        let request =
            Request::Resolve { tablet, txn: txn.id(), commit: None, protocol: txn.protocol };
        rpc::send_detached(&txn.node, tablet, request);
    }
    reason
}
