//! Transaction heartbeats and periodic recovery, which end the transactions that a failure has left behind.
//!
//! | left behind | what the tablet's leader does |
//! |---|---|
//! | locks of a gateway that sends no heartbeats | releases them, unless the transaction is committing |
//! | a transaction that stays in doubt | asks its coordinator for the outcome |
//! | an undecided commit that has expired, has lost its gateway, or blocks an older transaction under wound-wait | aborts it, or asks its coordinator to |
//! | a commit that not all participants have acknowledged | notifies them again |
//! | staged writes without locks; decisions past their retention | deletes them |

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_truetime::EnvironmentExt;

use super::command::Command;
use super::commit::two_phase::coordinator::Effect;
use super::commit::two_phase::messages::{Anchor, Decided, TxnStatus};
use super::commit::two_phase::participant::Query;
use super::commit::two_phase::resolve;
use super::commit::{one_entry, parallel, rpc, staged};
use super::leader::Leader;
use super::requests::Request;
use super::tablet::handle::Tablet;
use crate::api::{CommitProtocol, TxnError, TxnId};
use crate::failpoints;
use crate::gateway::routing::ask_leader_periodically;
use crate::gateway::{Node, tablet_map, tick_after};

/// How often a gateway sends heartbeats for its transactions.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// A transaction loses its locks after this time without a heartbeat.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval of periodic recovery while any tablet that this node leads has transactions.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
/// The interval of periodic recovery while all tablets that this node leads are idle.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Sends heartbeats for this gateway's transactions to the tablets in which they have locks.
pub(crate) async fn send_heartbeats(node: Weak<Node>) {
    while let Some(node) = tick_after(HEARTBEAT_INTERVAL, &node).await {
        for (tablet, txns) in node.transactions.by_tablet(node.env().moment(), HEARTBEAT_INTERVAL) {
            let (sender, request) = (Arc::clone(&node), Request::Heartbeat { tablet, txns });
            node.env().spawn(async move {
                _ = ask_leader_periodically::<()>(&sender, tablet, request, HEARTBEAT_INTERVAL)
                    .await;
            });
        }
    }
}

/// Runs periodic recovery for the tablets that this node leads.
pub(crate) async fn resolve_transactions(node: Weak<Node>) {
    let mut interval = IDLE_INTERVAL;
    while let Some(node) = tick_after(interval, &node).await {
        interval = IDLE_INTERVAL;
        for tablet in node.open_tablets().values() {
            if let Some(leader) = tablet.try_leader().filter(|leader| !is_idle(leader)) {
                interval = BUSY_INTERVAL;
                tick(&node, tablet, &leader);
            }
        }
    }
}

fn is_idle(leader: &Leader) -> bool {
    leader.context.machine.staged().is_empty()
        && leader.locks.is_empty()
        && leader.participant().is_idle()
        && leader.coordinator.with(|it| it.is_idle())
        && !leader.deliveries.is_pending()
}

/// Advances the timers of one leader's components, and starts a task for each action that is due.
fn tick(node: &Arc<Node>, tablet: &Tablet, leader: &Arc<Leader>) {
    let (env, now) = (node.env(), node.env().moment());
    let mut abandoned = tablet.machine().staged();
    one_entry::recovery::tick(leader, now);
    leader.locks.release_silent(now, HEARTBEAT_TIMEOUT);
    // A gateway may have failed before it asked all participants.
    for txn in leader.coordinator.with(|it| it.overdue(now, HEARTBEAT_TIMEOUT)) {
        if !leader.locks.is_alive(txn, now, HEARTBEAT_TIMEOUT) {
            let refusal = (Err(TxnError::Conflict), None);
            leader.coordinator.step(|it| it.on_vote(txn, tablet.id(), refusal, now));
        }
    }
    let wounded = BTreeSet::from_iter(leader.locks.take_wound_requests());
    for txn in &wounded {
        leader.coordinator.step(|it| it.wound(*txn));
    }
    let queries = leader.participant().tick(now, &wounded);
    let (mut unacknowledged, mut expired) = (Vec::new(), Vec::new());
    for effect in leader.coordinator.with(|it| it.tick(now, node.clock().now().earliest)) {
        match effect {
            Effect::Notify(decided) => unacknowledged.push(decided),
            Effect::Forget(txn) => expired.push(txn),
            Effect::Commit(..) | Effect::Abort(..) => _ = leader.coordinator.step(|_| Some(effect)),
        }
    }
    for query in queries {
        match query {
            Query::Wound(txn, tablet) => {
                rpc::send_detached(node, tablet, Request::Wound { tablet, txn });
            }
            // Recovery would abort a parallel commit that only waits for a lock elsewhere. A delay at the
            // failpoint stands for late heartbeats.
            Query::Status(txn, _)
                if leader.locks.is_alive(txn, now, 2 * HEARTBEAT_INTERVAL)
                    && parallel::recovery::is_collecting(leader, txn)
                    && env.pass(failpoints::AWAITS_GATEWAY).is_none() => {}
            Query::Status(txn, anchor) => {
                env.spawn(resolve_in_doubt(Arc::clone(node), tablet.clone(), txn, anchor));
            }
        }
    }
    for Decided { txn, commit, participants, protocol, .. } in unacknowledged {
        let (node, tablet) = (Arc::clone(node), tablet.clone());
        env.spawn(async move {
            resolve::notify(&node, &tablet, txn, participants, commit, protocol).await;
        });
    }
    abandoned.retain(|txn| !leader.locks.knows(*txn));
    if !abandoned.is_empty() {
        env.spawn(staged::leader::discard(tablet.clone(), abandoned));
    }
    if !expired.is_empty() {
        env.spawn(forget_decisions(tablet.clone(), expired));
    }
}

/// Asks the coordinator about a transaction that is in doubt in `participant`, and applies the answer.
async fn resolve_in_doubt(node: Arc<Node>, participant: Tablet, txn: TxnId, anchor: Anchor) {
    let commit = match rpc::poll_status(&node, txn, &anchor, BUSY_INTERVAL).await {
        Ok(TxnStatus::Committed(at)) => Some(at),
        Ok(TxnStatus::Aborted) => None,
        Ok(TxnStatus::Pending) => {
            // Send this participant's two-phase commit vote again. The coordinator collects votes
            // only in its leader's memory, and loses them if its leader changes.
            let vote = participant.try_leader().and_then(|it| it.participant().vote_of(txn));
            if let (Some(vote), Ok(tablet)) =
                (vote, tablet_map::coordinator_of(&node, &anchor).await)
            {
                let (by, ballot) = (participant.id(), (vote, None));
                let _ = rpc::send(&node, tablet, Request::Vote { tablet, txn, by, ballot }).await;
            }
            return;
        }
        // The coordinator's tablet was removed because its table was dropped. A tablet is removed
        // only after all participants have acknowledged its commits. This participant is still in
        // doubt, so the transaction did not commit: abort it.
        Err(TxnError::NoSuchTablet { .. }) if tablet_map::is_dropped(&node, &anchor).await => None,
        Err(_) => return,
    };
    // The transaction's protocol is not known here, so use commit wait, which is safe for all
    // protocols.
    let _ = resolve::resolve(&participant, txn, commit, CommitProtocol::CommitWait).await;
}

async fn forget_decisions(tablet: Tablet, txns: Vec<TxnId>) {
    if let Ok(leader) = tablet.leader().await
        && leader.term.replicate(&Command::Forget { txns: txns.clone() }).await.is_ok()
    {
        leader.coordinator.with(|it| it.on_forgotten(&txns));
    }
}
