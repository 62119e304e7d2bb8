//! Moves replicas, as in chapter 4 of Ongaro's dissertation on Raft. A new replica is a learner until it
//! has nearly the whole log. The voters then change by joint consensus. The old replica's node finds
//! in the tablet map that it is no member, and removes the replica.

use std::sync::Arc;
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;

use crate::api::TxnError;
use crate::gateway::Node;
use crate::spanner::layout;
use crate::spanner::tablet::{State, Tablet};
use crate::tablets::placement::{Target, same_nodes};

/// A follower with so few entries left to receive has caught up.
const MAX_LAG: u64 = 100;

/// Between two looks at how far a new replica is.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long one round of seeing to a tablet waits for others: for a new
/// replica to catch up, or for participants to hear what was decided.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(1);

/// Takes the members one step towards the target.
pub(super) async fn move_replicas(
    node: &Arc<Node>,
    tablet: &Tablet,
    state: &State,
) -> Result<(), TxnError> {
    let descriptor = &state.descriptor;
    let target = state.target.clone().unwrap_or_else(|| Target::of(descriptor));
    let unavailable = |error: meridian_replication::ProposeError| TxnError::Unavailable {
        tablet: descriptor.id,
        reason: error.to_string(),
    };
    // A change that is half done comes first, because the target may have changed since it began.
    if let Some(voters) = tablet.replica().joint_target() {
        return tablet.replica().replace_voters(&voters).await.map_err(unavailable);
    }
    if state.joint {
        // The entry that completes it is about to be applied.
        return Ok(());
    }
    let is_member = |node: &NodeId| descriptor.replicas().any(|member| member == *node);
    let new = target.voters.iter().chain(&target.read_only).find(|node| !is_member(node));
    if let Some(&new) = new {
        layout::ask_to_open(node, new, descriptor).await?;
        tracing::info!(tablet = %descriptor.id, %new, "adds a replica");
        return tablet.replica().add_learner(new).await.map_err(unavailable);
    }
    let behind: Vec<NodeId> =
        target.voters.iter().copied().filter(|n| !descriptor.voters.contains(n)).collect();
    await_catch_up(node, tablet, &behind).await?;
    // Whoever leads stays a voter until another does.
    let mut voters = target.voters.clone();
    let leaves = !voters.contains(&node.id());
    if leaves {
        voters.push(node.id());
    }
    if !same_nodes(&descriptor.voters, &voters) {
        tracing::info!(tablet = %descriptor.id, ?voters, "replaces the voters");
        return tablet.replica().replace_voters(&voters).await.map_err(unavailable);
    }
    if leaves {
        // The next attempt finds a successor that is not ready yet.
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
        tracing::info!(tablet = %descriptor.id, ?left, "removes replicas");
        return tablet.replica().remove_learners(&left).await.map_err(unavailable);
    }
    Ok(())
}

/// Waits until these replicas have nearly all of the log.
async fn await_catch_up(node: &Node, tablet: &Tablet, replicas: &[NodeId]) -> Result<(), TxnError> {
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
    // Nobody holds the entry of the birth: whoever has matched nothing waits for an image.
    matched > 0 && status.last_index.saturating_sub(matched) <= MAX_LAG
}
