//! Moves replicas, as in chapter 4 of Ongaro's dissertation on Raft. A new replica is a learner
//! until it has nearly the whole log. The voters then change by joint consensus. The old replica's
//! node finds in the tablet map that it is no longer a member, and removes the replica.

use std::sync::Arc;
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;

use crate::api::{Result, TxnError};
use crate::gateway::Node;
use crate::spanner::layout;
use crate::spanner::tablet::{State, Tablet};
use crate::tablets::placement::{Target, same_nodes};

/// A follower has caught up if it lacks at most this many entries.
const MAX_LAG: u64 = 100;

/// How often a waiting reconfiguration checks its condition.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a leader waits for a new replica to catch up. It also limits how long the tablet of a
/// dropped table waits for participants to acknowledge the commits that it coordinated.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(1);

/// Makes one change to the Raft group's members, towards the desired replica set (`state.target`).
pub(super) async fn move_replicas(node: &Arc<Node>, tablet: &Tablet, state: &State) -> Result<()> {
    let descriptor = &state.descriptor;
    let target = state.target.clone().unwrap_or_else(|| Target::of(descriptor));
    let unavailable = |error: meridian_replication::ProposeError| TxnError::Unavailable {
        tablet: descriptor.id,
        reason: error.to_string(),
    };
    // If a joint consensus change is in progress, finish it with the voters that it began with.
    // `target` may name different voters by now.
    if let Some(voters) = tablet.replica().joint_target() {
        return tablet.replica().replace_voters(&voters).await.map_err(unavailable);
    }
    if state.joint {
        // The entry that ends the joint configuration is logged, but not applied yet. The move
        // continues once it is applied.
        return Ok(());
    }
    let is_member = |node: &NodeId| descriptor.replicas().any(|member| member == *node);
    let new = target.voters.iter().chain(&target.read_only).find(|node| !is_member(node));
    if let Some(&new) = new {
        layout::ask_to_open(node, new, descriptor).await?;
        tracing::info!(tablet = %descriptor.id, %new, "adding a replica");
        return tablet.replica().add_learner(new).await.map_err(unavailable);
    }
    let behind: Vec<NodeId> =
        target.voters.iter().copied().filter(|n| !descriptor.voters.contains(n)).collect();
    await_catch_up(node, tablet, &behind).await?;
    // The leader stays a voter until it has transferred its leadership.
    let mut voters = target.voters.clone();
    let leaves = !voters.contains(&node.id());
    if leaves {
        voters.push(node.id());
    }
    if !same_nodes(&descriptor.voters, &voters) {
        tracing::info!(tablet = %descriptor.id, ?voters, "replacing the voters");
        return tablet.replica().replace_voters(&voters).await.map_err(unavailable);
    }
    if leaves {
        // Transfer leadership to one of the target's voters. If none is ready, return: this
        // function is called periodically until the move is complete.
        let is_ready = |to: &NodeId| {
            target.voters.contains(to)
                && node.departures.get(*to).is_none()
                && is_caught_up(tablet, *to)
                && tablet.replica().is_reachable(*to)
        };
        let mut successors = [&descriptor.preferred_leader].into_iter().chain(&target.voters);
        let Some(to) = successors.find(|to| is_ready(to)) else { return Ok(()) };
        let _drained = tablet.drain().await;
        return tablet.transfer(*to).await;
    }
    let left: Vec<NodeId> = descriptor
        .read_only
        .iter()
        .copied()
        .filter(|n| !target.read_only.contains(n) && !target.voters.contains(n))
        .collect();
    if !left.is_empty() {
        tracing::info!(tablet = %descriptor.id, ?left, "removing replicas");
        return tablet.replica().remove_learners(&left).await.map_err(unavailable);
    }
    Ok(())
}

/// Waits until these replicas have nearly all of the log.
async fn await_catch_up(node: &Node, tablet: &Tablet, replicas: &[NodeId]) -> Result<()> {
    let give_up = node.env().moment().plus(CATCH_UP_TIMEOUT);
    let target = || tablet.machine().state().and_then(|state| state.target);
    let first_target = target();
    while !replicas.iter().all(|replica| is_caught_up(tablet, *replica)) {
        let unavailable = |reason: &str| {
            let reason = reason.to_owned();
            Err(TxnError::Unavailable { tablet: tablet.id(), reason })
        };
        if tablet.replica().leader_term().is_none() {
            return unavailable("it is led elsewhere now");
        }
        if target() != first_target {
            return unavailable("its replicas are to move elsewhere now");
        }
        if node.env().moment() > give_up {
            return unavailable("a new replica does not catch up");
        }
        node.env().sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(crate) fn is_caught_up(tablet: &Tablet, replica: NodeId) -> bool {
    let status = tablet.replica().status();
    let matched = status.matched.get(&replica).copied().unwrap_or(0);
    // Require `matched > 0` even if the log is shorter than `MAX_LAG`. A tablet's initial state is
    // not in its log, so a replica without any entry still needs a Raft snapshot.
    matched > 0 && status.last_index.saturating_sub(matched) <= MAX_LAG
}
