//! Reserves timestamps for all idle groups of a node at once.
//!
//! A leader *reserves* a timestamp by checking that its lease covers it (`raft::group_lease`). While a
//! group is idle, that check depends only on the promises that the node has received. Idle groups therefore
//! *join* a [`SharedReservation`], which checks once for each distinct set of supporters.
//!
//! A member ends the reservation, for all members, before it uses or changes its lease state. It then takes
//! over the highest timestamp, so that it reports that to its successor like one that it reserved itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use meridian_storage::NodeId;
use meridian_truetime::Timestamp;
use meridian_truetime::failpoints::Leader;

use super::liveness::{Epoch, Incarnation};
use super::machine::ApplyState;
use super::mutex::lock;
use super::node_leases::NodeLeases;

/// A group's voters, each with the incarnation in which it supports the leader, if it does.
pub(super) type Supporters = BTreeMap<NodeId, Option<Incarnation>>;

/// A reservation of timestamps that holds for all groups that have [joined](super::Replica::join) it.
#[derive(Debug)]
pub struct SharedReservation {
    leases: Arc<NodeLeases>,
    /// The node's epoch at the start. The members' supporters count only in that one.
    pub(super) epoch: Epoch,
    /// Locked before the mutexes of the other components in `raft`.
    members: Mutex<Members>,
    /// Locked after all other mutexes.
    reserved: Mutex<Reserved>,
}

#[derive(Debug, Default)]
struct Members {
    supporters: BTreeSet<Supporters>,
    groups: Vec<Member>,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) leader: Leader,
    pub(super) progress: Arc<ApplyState>,
    /// The index that `progress` must still have.
    pub(super) applied: u64,
}

#[derive(Debug)]
struct Reserved {
    highest: Timestamp,
    has_ended: bool,
}

impl SharedReservation {
    pub(super) fn new(leases: Arc<NodeLeases>) -> Self {
        let reserved = Reserved { highest: Timestamp::MIN, has_ended: false }.into();
        Self { epoch: leases.detector.epoch(), leases, members: Mutex::default(), reserved }
    }

    pub(super) fn add(&self, supporters: Supporters, member: Member) {
        let mut members = lock(&self.members);
        members.supporters.insert(supporters);
        members.groups.push(member);
    }

    /// Reserves the timestamps up to `at` for all members. Returns false if the reservation has ended, if a
    /// member's lease does not cover both `at` and the present, or if a member has applied another entry.
    pub fn extend(&self, at: Timestamp) -> bool {
        let members = lock(&self.members);
        let expiry = |supporters: &Supporters| {
            let voters: Vec<NodeId> = supporters.keys().copied().collect();
            self.leases.with_received(|received| received.lease(&voters, |it| supporters[&it]))
        };
        let expiry = members.supporters.iter().map(expiry).min().unwrap_or(Some(Timestamp::MAX));
        let needed = at.max(self.leases.clock.now().latest);
        let Some(expiry) = expiry.filter(|end| *end > needed) else { return false };
        // The epoch is read after the promises, which therefore belong to it.
        if self.leases.detector.epoch() != self.epoch {
            return false;
        }
        let mut reserved = lock(&self.reserved);
        if reserved.has_ended {
            return false;
        }
        reserved.highest = reserved.highest.max(at);
        drop(reserved);
        for member in &members.groups {
            // The simulator checks that leases are disjoint.
            self.leases.detector.env.acts(member.leader, expiry);
        }
        members.groups.iter().all(|it| it.progress.index() == it.applied)
    }

    /// Refuses all further extensions, and returns the highest timestamp that was reserved.
    pub fn end(&self) -> Timestamp {
        let mut reserved = lock(&self.reserved);
        reserved.has_ended = true;
        reserved.highest
    }
}
