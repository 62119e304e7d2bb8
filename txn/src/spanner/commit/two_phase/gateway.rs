//! Two-phase commit at the gateway. The coordinator decides the outcome. It aborts an undecided commit
//! whose gateway has fallen silent.

use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, join_all, select};
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::coordinator::RETENTION;
use super::messages::{Anchor, Commit, Part, Prepare, TxnStatus};
use crate::api::{CommitKind, Committed, LockMode, Result, TxnError};
use crate::failpoints;
use crate::gateway::Node;
use crate::gateway::retry::MAX_BACKOFF;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;
use crate::gateway::transaction::state::Wait;
use crate::spanner::catalog::Window;
use crate::spanner::commit::rpc;
use crate::spanner::requests::Request;
use crate::tablets::map::SYSTEM_TABLET;

/// How long after the gateway sends a commit request the coordinator may still decide to commit.
const EXPIRY: Duration = Duration::from_secs(10);

/// How often the gateway checks the participants of a commit that has not been answered.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The deadline of a commit that begins now.
pub(crate) fn expiry(node: &Node) -> Timestamp {
    node.clock().now().latest.plus(EXPIRY + node.uncertainty().allowance())
}

/// Sends the prepare requests and the commit request at once, and waits for the coordinator's response.
pub(crate) async fn commit(
    txn: &Transaction,
    mut parts: Vec<Part>,
    path: CommitKind,
    max_timestamp: Timestamp,
    window: Option<Window>,
) -> Result<Committed> {
    let node = &txn.node;
    node.env().reach(failpoints::COMMITS).await;
    let expires = expiry(node);
    let in_flight = |part: &Part| txn.lock_request(part.tablet, LockMode::EXCLUSIVE, Wait::Forever);
    let _in_flight: Vec<_> = parts.iter().map(in_flight).collect();
    let Some((part, anchor)) = take_coordinator(node, &mut parts) else {
        return Err(TxnError::Internal("a two-phase commit has no writes".to_owned()));
    };
    let (coordinator, may_be_carried) = (part.tablet, path == CommitKind::OneEntry);
    let participants = parts.iter().map(|part| part.tablet).collect();
    let other_writers = parts.iter().filter_map(Part::first_key).count();
    let prepares = parts.into_iter().map(|part| {
        request_vote(txn, Prepare { part, coordinator, anchor: anchor.clone(), may_be_carried })
    });
    let commit = Commit {
        part,
        anchor: anchor.clone(),
        participants,
        protocol: txn.protocol,
        after: txn.seen(),
        max_timestamp,
        window,
        expires,
    };
    txn.state().commit_sent_to = Some(coordinator);
    let commit = rpc::request_commit(txn, coordinator, Request::Commit(commit));
    let (prepares, commit) = (pin!(join_all(prepares)), pin!(commit));
    // If one participant refuses, the coordinator responds without waiting for the others.
    let outcome = match select(commit, prepares).await {
        Either::Left((outcome, _)) => outcome,
        Either::Right((_, commit)) => commit.await,
    };
    if other_writers > 0 && outcome.as_ref().is_ok_and(|it| it.carried == other_writers) {
        txn.state().path = CommitKind::OneEntry;
    }
    match outcome {
        Err(unknown @ TxnError::Unknown { .. }) => {
            recover_outcome(txn, &anchor, expires).await?.ok_or(unknown)
        }
        outcome => outcome,
    }
}

/// Chooses the coordinator, and takes its share of the transaction out of `parts`. The coordinator
/// is the nearest written tablet, because the response comes from there. Also returns the
/// [`Anchor`] key by which the coordinator is found later.
pub(crate) fn take_coordinator(node: &Node, parts: &mut Vec<Part>) -> Option<(Part, Anchor)> {
    let distance = |tablet| {
        let preferred = || node.tablet_map.get(tablet).map(|known| known.preferred_leader);
        match node.leader_hint(tablet).or_else(preferred) {
            // The system tablet must coordinate if it is written. As a participant in doubt it
            // could block reads of the tablet map, which are needed to find the coordinator.
            // Distance zero ensures that it is chosen: ties go to the lowest id, which it has.
            _ if tablet == SYSTEM_TABLET => Duration::ZERO,
            Some(leader) if leader == node.id() => Duration::ZERO,
            leader => leader.and_then(|it| node.roster.distance(it)).unwrap_or(Duration::MAX),
        }
    };
    let written = parts.iter().enumerate().filter(|(_, part)| part.first_key().is_some());
    let (position, part) = written.min_by_key(|(_, part)| (distance(part.tablet), part.tablet))?;
    let anchor = Anchor::from(part.first_key()?);
    Some((parts.remove(position), anchor))
}

/// Asks a participant to prepare. If the request fails or is lost with the participant's leader, the
/// gateway votes to abort on its behalf, so that the coordinator need not wait for the expiry. That has no
/// effect if the participant's own vote has arrived.
async fn request_vote(txn: &Transaction, prepare: Prepare) {
    let (node, by, tablet) = (&txn.node, prepare.part.tablet, prepare.coordinator);
    let mut may_vote =
        txn.ask::<()>(by, Request::Prepare(prepare), Effect::Repeatable).await.is_ok();
    while may_vote {
        node.env().sleep(CHECK_INTERVAL + node.uncertainty().allowance()).await;
        let check = Request::CheckPrepare { tablet: by, txn: txn.id() };
        may_vote = Box::pin(ask_leader(node, by, check, Effect::Repeatable)).await == Ok(true);
    }
    let ballot = (Err(TxnError::Conflict), None);
    let _ = rpc::send(node, tablet, Request::Vote { tablet, txn: txn.id(), by, ballot }).await;
}

/// Polls the coordinator after its response was lost. Returns `None` if the outcome stays unknown.
pub(crate) async fn recover_outcome(
    txn: &Transaction,
    anchor: &Anchor,
    expires: Timestamp,
) -> Result<Option<Committed>> {
    let node = &txn.node;
    let is_retained =
        || mutants::is("forgotten-is-aborted") || node.clock().before(expires.plus(RETENTION));
    while node.clock().now().latest < expires.plus(RETENTION / 2) {
        match rpc::check_status(node, txn.id(), anchor).await {
            Ok(TxnStatus::Committed(at)) => return Ok(Some(Committed::untimed(at))),
            Ok(TxnStatus::Aborted) if is_retained() => return Err(TxnError::Conflict),
            // The retention period may be over. A coordinator that has deleted the record of a
            // commit also answers `Aborted`, so the outcome stays unknown.
            Ok(TxnStatus::Aborted) => break,
            Ok(TxnStatus::Pending) | Err(_) => node.env().sleep(MAX_BACKOFF).await,
        }
    }
    Ok(None)
}
