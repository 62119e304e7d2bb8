//! A node's part in granting table locks.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use meridian_truetime::{EnvironmentExt, Moment};
use serde::{Deserialize, Serialize};

use super::queue::{Claim, Stage};
use crate::gateway::Node;
use crate::gateway::deadlock::registry::Blockers;
use crate::gateway::deadlock::search::{Party, Resource, Verdict, describe_cycle};

/// How often a gateway renews a claim, and so the longest wait of one request.
pub(super) const RENEWAL: Duration = Duration::from_secs(1);
/// How long a claim of another node lasts without a renewal.
const LEASE: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Grant the claim, or else queue it.
    Try,
    /// Queue the claim, and answer when it could be granted.
    Wait,
    /// The claim was granted. A node that has missed that learns it now.
    Renew,
    Release,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    Free,
    Blocked,
    /// The text describes the cycle.
    Deadlock(String),
}

pub(crate) async fn serve(node: &Node, claim: &Claim, step: Step) -> Answer {
    let (shared, now) = (&node.table_queue, node.env().moment());
    let expires = (claim.ticket.session.gateway != node.id()).then(|| now.plus(LEASE));
    shared.lock().expire(now);
    let stage = match step {
        Step::Try if shared.lock().try_grant(claim, expires) => return Answer::Free,
        // As in PostgreSQL, the later of two upgrades that wait for each other fails without a search.
        Step::Try => {
            let cycle = shared.lock().opposing_upgrade(claim).map(|other| describe([claim, other]));
            return cycle.map_or(Answer::Blocked, Answer::Deadlock);
        }
        Step::Wait => Stage::Queued,
        Step::Renew => Stage::Granted,
        Step::Release => Stage::Released,
    };
    shared.lock().set(claim, stage, expires);
    shared.changed.notify_waiters();
    if step != Step::Wait {
        return Answer::Free;
    }
    node.env().timeout(RENEWAL, wait(node, claim, expires)).await.unwrap_or(Answer::Blocked)
}

fn describe(cycle: [&Claim; 2]) -> String {
    let wait = |it: &Claim| {
        (format!("process {}", it.process), Resource::Table(it.relation, it.mode, it.ticket))
    };
    describe_cycle(&cycle.map(wait))
}

async fn wait(node: &Node, claim: &Claim, expires: Option<Moment>) -> Answer {
    let (shared, own) = (Arc::clone(&node.table_queue), claim.clone());
    let blockers = move || {
        let queue = shared.lock();
        let (claims, is_queued) = queue.blockers(&own);
        let parties = claims.iter().map(|it| Party::Session(it.ticket.session)).collect();
        Blockers { parties, is_queued }
    };
    let waiter = (Party::Session(claim.ticket.session), claim.age);
    let resource = Resource::Table(claim.relation, claim.mode, claim.ticket);
    let mut waiting = node.waits.register(waiter, resource, node.env().moment(), blockers.clone());
    loop {
        let changed = pin!(node.table_queue.changed.notified());
        if blockers().parties.is_empty() {
            return Answer::Free;
        }
        match select(changed, pin!(waiting.verdict())).await {
            Either::Right((Verdict::Abort(cycle), _)) => return Answer::Deadlock(cycle),
            Either::Right((Verdict::Overtake, _)) => {
                node.table_queue.lock().set(claim, Stage::Overtaking, expires);
            }
            _ => {}
        }
    }
}
