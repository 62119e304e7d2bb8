//! The table locks that one node knows of, as a pure state machine.

use std::collections::BTreeMap;

use meridian_truetime::{Moment, Timestamp};
use serde::{Deserialize, Serialize};

use crate::api::{Age, SessionId, TableMode};

/// Identifies a request, and gives it the same place in the queue of every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub(crate) requested: Timestamp,
    pub(crate) session: SessionId,
    pub(crate) number: u64,
}

/// A request for a table lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) ticket: Ticket,
    /// The relation's object id.
    pub(crate) relation: u32,
    pub(crate) mode: TableMode,
    /// The modes that the session already holds on the relation.
    pub(crate) held: Vec<TableMode>,
    pub(crate) process: i32,
    pub(crate) age: Age,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Queued,
    /// It waits only for holders, because waiting for its turn would deadlock.
    Overtaking,
    Granted,
    /// Kept until it expires, so that a delayed message cannot bring the lock back.
    Released,
}

#[derive(Debug)]
struct Entry {
    claim: Claim,
    stage: Stage,
    /// `None` for a session of this node.
    expires: Option<Moment>,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    by_relation: BTreeMap<u32, BTreeMap<Ticket, Entry>>,
}

impl Queue {
    /// Adds or renews a claim.
    fn enter(&mut self, claim: &Claim, expires: Option<Moment>) -> &mut Stage {
        let new = || Entry { claim: claim.clone(), stage: Stage::Queued, expires };
        let entries = self.by_relation.entry(claim.relation).or_default();
        let entry = entries.entry(claim.ticket).or_insert_with(new);
        entry.expires = expires;
        &mut entry.stage
    }

    /// Moves a claim to a stage, unless it was released. One that overtakes keeps doing so while it waits.
    pub(super) fn set(&mut self, claim: &Claim, stage: Stage, expires: Option<Moment>) {
        match (self.enter(claim, expires), stage) {
            (Stage::Released, _) | (Stage::Overtaking, Stage::Queued) => {}
            (own, _) => *own = stage,
        }
    }

    /// Grants a claim if nothing blocks it, and otherwise queues it.
    pub(super) fn try_grant(&mut self, claim: &Claim, expires: Option<Moment>) -> bool {
        self.enter(claim, expires);
        let is_free = self.blockers(claim).0.is_empty();
        self.set(claim, if is_free { Stage::Granted } else { Stage::Queued }, expires);
        is_free
    }

    pub(super) fn remove(&mut self, claim: &Claim) {
        let Some(entries) = self.by_relation.get_mut(&claim.relation) else { return };
        entries.remove(&claim.ticket);
        if entries.is_empty() {
            self.by_relation.remove(&claim.relation);
        }
    }

    /// Forgets the claims that their gateways have not renewed.
    pub(crate) fn expire(&mut self, now: Moment) {
        self.by_relation.retain(|_, entries| {
            entries.retain(|_, it| it.expires.is_none_or(|at| now < at));
            !entries.is_empty()
        });
    }

    /// The conflicting holders that a claim waits for. If there are none, the conflicting requests
    /// ahead of it, and `true`.
    pub(crate) fn blockers(&self, claim: &Claim) -> (Vec<&Claim>, bool) {
        let Some(entries) = self.by_relation.get(&claim.relation) else {
            return (Vec::new(), false);
        };
        let others = entries.values().filter(|it| it.claim.ticket.session != claim.ticket.session);
        let conflicts = |other: &&Claim| other.mode.conflicts(claim.mode);
        let holders = others.clone().filter(|it| it.stage == Stage::Granted).map(|it| &it.claim);
        let holders: Vec<_> = holders.filter(conflicts).collect();
        match entries.get(&claim.ticket).map(|it| it.stage) {
            Some(Stage::Queued) if holders.is_empty() => {}
            Some(Stage::Queued | Stage::Overtaking) => return (holders, false),
            _ => return (Vec::new(), false),
        }
        // As in PostgreSQL, a claim goes ahead of the first request that waits for its session.
        let waiting = others.filter(|it| matches!(it.stage, Stage::Queued | Stage::Overtaking));
        let ahead = waiting.map(|it| &it.claim).take_while(|other| {
            other.ticket < claim.ticket && !claim.held.iter().any(|it| it.conflicts(other.mode))
        });
        (ahead.filter(conflicts).collect(), true)
    }

    /// An earlier request of one of this node's sessions that waits for `claim`'s session, and holds
    /// a lock that `claim` would wait for. Claims of other nodes may be outdated, so they do not count.
    pub(super) fn opposing_upgrade(&self, claim: &Claim) -> Option<&Claim> {
        let blocks = |holder: &Claim, waiter: &Claim| {
            holder.held.iter().any(|held| held.conflicts(waiter.mode))
        };
        let earlier = self.by_relation.get(&claim.relation)?.range(..claim.ticket).map(|it| it.1);
        let waiting = earlier.filter(|it| {
            it.expires.is_none() && matches!(it.stage, Stage::Queued | Stage::Overtaking)
        });
        waiting.map(|it| &it.claim).find(|other| {
            other.ticket.session != claim.ticket.session
                && blocks(other, claim)
                && blocks(claim, other)
        })
    }

    /// All claims that are held or awaited.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&Claim, Stage)> {
        let all = self.by_relation.values().flat_map(BTreeMap::values);
        all.filter(|it| it.stage != Stage::Released).map(|it| (&it.claim, it.stage))
    }
}
