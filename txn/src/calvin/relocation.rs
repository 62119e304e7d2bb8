//! Changes the members of the sequencers' Raft groups.
//!
//! The cluster's membership lists the voters that each sequencer should have, and the sequencer's
//! leader changes its Raft configuration to match, one step at a time. It adds every node as a
//! learner, promotes learners by joint consensus when they have caught up, and drops removed nodes.
//! A new node gets its rows from a [checkpoint](super::checkpoint), or by executing the input from
//! the beginning.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_replication::{Generation, Placement, Replica, TabletDescriptor};
use meridian_storage::NodeId;
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_truetime_macros::async_impl;

use super::calendar::CalvinOptions;
use super::groups::{self, group_id};
use super::node::Calvin;
use super::progress::is_complete;
use super::sequencer::Sequencer;
use crate::api::{Member, Result, decode};
use crate::gateway::engine::Relocation;
use crate::gateway::{Node, membership};
use crate::sync::lock;
use crate::tablets::balance::{Freedom, Group, Move};
use crate::tablets::map::membership_key;
use crate::tablets::membership::{EngineSettings, Membership};
use crate::tablets::placement::{Target, same_nodes};

/// The timeout of one Raft configuration change. The next maintenance round retries a failed one.
const STEP: Duration = Duration::from_secs(1);

/// A follower has caught up if it lacks at most this many entries.
const MAX_LAG: u64 = 200;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct SequencerRelocation(pub(super) Arc<Calvin>);

#[async_impl]
impl Relocation for SequencerRelocation {
    fn membership_changed(&self, membership: &Membership, members: &[Member]) {
        self.0.partitions.set_members(membership, members);
        let sequencers = self.0.sequencers.iter().zip(&membership.sequencers);
        for (index, (sequencer, record)) in sequencers.enumerate() {
            *lock(&sequencer.wanted) = groups::group(index, &record.voters, members);
        }
    }

    fn settings(&self) -> EngineSettings {
        let (epoch, partitions) = (self.0.calendar.length(), self.0.partitions.count());
        CalvinOptions { epoch, partitions }.into()
    }

    fn led_groups(&self, node: &Node) -> Vec<Group> {
        let membership = node.membership();
        let sequencers = self.0.sequencers.iter().zip(&membership.sequencers);
        let groups = sequencers.filter_map(|(sequencer, record)| {
            let (term, wanted) = (sequencer.replica.leader_term()?, sequencer.wanted());
            let voters = sequencer.replica.status().voters;
            let target = Target { voters: wanted.voters.clone(), read_only: Vec::new() };
            let descriptor = TabletDescriptor {
                generation: Generation::from(term),
                placement: Placement {
                    leader_region: Some(record.region.clone()),
                    ..Placement::default()
                },
                voters,
                read_only: Vec::new(),
                ..wanted
            };
            let target = Some(target).filter(|target| !target.is_met_by(&descriptor));
            Some(Group { descriptor, target, freedom: Freedom::Corrected })
        });
        groups.collect()
    }

    async fn relocate(&self, node: &Node, group: &Group, next: Move) -> Result<()> {
        let (before, mut voters) = (group.wanted().voters, next.target.voters);
        voters.sort_by_key(|voter| *voter != next.preferred_leader);
        membership::change(node, |membership| {
            for (index, record) in membership.sequencers.iter_mut().enumerate() {
                if group_id(index) == next.group && same_nodes(&record.voters, &before) {
                    record.voters.clone_from(&voters);
                }
            }
            Ok(())
        })
        .await
    }

    async fn has_caught_up(&self, node: &Node) -> bool {
        // The membership is a row that transactions update. This returns the stored row's version,
        // provided that this node has executed everything up to the row's timestamp.
        let executed = || {
            let row =
                self.0.data.snapshot().ok()?.get(&membership_key(), Timestamp::MAX).ok()??;
            let version = decode::<Membership>(&row.value?).ok()?.version;
            (row.ts <= self.0.last()).then_some(version)
        };
        let has_rows = is_complete(*self.0.restores.borrow()) && self.0.check().is_ok();
        has_rows && executed() >= Some(node.membership().version)
    }

    async fn hand_over(&self, node: &Node, successors: &[NodeId]) {
        let handovers = self.0.sequencers.iter().map(|sequencer| async move {
            let replica = &sequencer.replica;

            while replica.leader_term().is_some()
                && node.departures.can_hand_over(&replica.status().voters, successors)
            {
                let mut voters = replica.status().voters;
                voters.retain(|to| successors.contains(to) && is_ready(node, replica, *to));
                if let Some(to) = voters.into_iter().min_by_key(|to| node.roster.distance(*to)) {
                    replica.transfer_leader(to).await;
                }
                node.env().sleep(POLL_INTERVAL).await;
            }
        });
        join_all(handovers).await;
    }
}

/// Whether a follower is reachable and has nearly the whole log, so that it could become a voter or
/// leader.
fn is_ready(node: &Node, replica: &Replica, follower: NodeId) -> bool {
    let status = replica.status();
    let matched = status.matched.get(&follower).copied().unwrap_or_default();
    let is_near = matched > 0 && status.last_index.saturating_sub(matched) <= MAX_LAG;
    is_near && replica.is_reachable(follower) && node.departures.get(follower).is_none()
}

/// Moves the Raft configuration of a sequencer that this node leads one step towards the voters
/// that the cluster's membership lists. Then transfers leadership if another node should lead.
pub(super) async fn reconfigure(node: &Node, sequencer: &Sequencer) {
    let (replica, wanted, here) = (&sequencer.replica, sequencer.wanted(), node.id());
    let (status, membership) = (replica.status(), node.membership());
    let step = async {
        if let Some(voters) = replica.joint_target() {
            return replica.replace_voters_without_lease(&voters).await;
        }
        let is_missing = |it: &NodeId| {
            *it != here && !membership.is_removed(*it) && !status.matched.contains_key(it)
        };
        if let Some(new) = wanted.replicas().find(is_missing) {
            return replica.add_learner(new).await;
        }
        // Keep this node as a voter while it leads, even if `wanted` no longer lists it.
        let mut voters = wanted.voters.clone();
        voters.retain(|voter| !membership.is_removed(*voter));
        voters.extend(Some(here).filter(|here| !wanted.voters.contains(here)));
        let is_fit = |it: &NodeId| status.voters.contains(it) || is_ready(node, replica, *it);
        // Change no voters at membership version 0, which comes only from this node's configuration
        // file and may be outdated.
        let is_due = membership.version > 0 && !same_nodes(&status.voters, &voters);
        if is_due && voters.iter().all(is_fit) {
            return replica.replace_voters_without_lease(&voters).await;
        }
        let is_gone = |it: &NodeId| membership.is_removed(*it) && !status.voters.contains(it);
        let gone: Vec<NodeId> = status.matched.keys().copied().filter(is_gone).collect();
        if gone.is_empty() { Ok(()) } else { replica.remove_learners(&gone).await }
    };
    if let Ok(Err(error)) = node.env().timeout(STEP, Box::pin(step)).await {
        tracing::debug!(group = %wanted.id, %error, "could not change the sequencer's members");
    }
    let voters = replica.status().voters;
    let may_lead = |to: &&NodeId| {
        voters.contains(to) && replica.is_stable(**to) && node.departures.get(**to).is_none()
    };
    // If this node is no longer meant to vote, any intended voter may become the leader. Otherwise
    // this node transfers leadership only to the preferred leader.
    let candidates = if wanted.voters.contains(&here) { 1 } else { wanted.voters.len() };
    let successor = wanted.voters.iter().take(candidates).filter(|to| **to != here).find(may_lead);
    if let Some(to) = successor {
        replica.transfer_leader(*to).await;
    }
}
