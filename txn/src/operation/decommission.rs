//! Starts, awaits and cancels the decommissioning of a node, which is recorded as the node's state
//! in the membership. The [controller](super::controller) moves the replicas, and removes the node
//! when it has none left.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_replication::{Placement, TabletDescriptor};
use meridian_storage::NodeId;

use super::join;
use crate::api::{Member, Result, TxnError};
use crate::gateway::retry::Retry;
use crate::gateway::{Node, membership};
use crate::tablets::map::SYSTEM_TABLET;
use crate::tablets::membership::{Membership, NodeRecord, NodeState};
use crate::tablets::placement::{Current, allocate};

/// How long `decommission` waits for the node's removal before it returns an error. The
/// decommissioning continues after that error.
const TIMEOUT: Duration = Duration::from_mins(1);

/// How often `decommission` rereads the membership while it waits for the node's removal.
const INTERVAL: Duration = Duration::from_millis(500);

fn unknown(node: NodeId) -> TxnError {
    TxnError::refused(format!("there is no node {}", node.get()), "meridian.nodes shows the nodes.")
}

/// See [`Node::decommission`].
pub(super) async fn decommission(node: &Node, target: NodeId) -> Result<bool> {
    node.refresh_directory().await?;
    if node.membership().is_removed(target) {
        return Ok(false);
    }
    let silent = &join::silent_peers(node).await;
    if node.membership().version == 0 {
        // The membership is not stored in the system tablet yet. Try the change on a local copy
        // first, so that a refused request does not store the membership as a side effect.
        begin(node, &mut Membership::clone(&node.membership()), target, silent)?;
    }
    membership::change(node, |membership| begin(node, membership, target, silent)).await?;
    let deadline = Retry::new(node, TIMEOUT).deadline();
    while !membership::wait_for(node, INTERVAL, |membership| membership.is_removed(target)).await {
        if node.membership().state_of(target) == Some(NodeState::Active) {
            let message = format!("the decommissioning of node {} was canceled", target.get());
            return Err(TxnError::Refused { message, hint: None });
        }
        if node.env().moment() > deadline {
            return Err(unfinished(node, target));
        }
    }
    Ok(true)
}

/// See [`Node::recommission`].
pub(super) async fn recommission(node: &Node, target: NodeId) -> Result<bool> {
    node.refresh_directory().await?;
    if node.membership().state_of(target).ok_or_else(|| unknown(target))? == NodeState::Active {
        return Ok(false);
    }
    membership::change(node, |membership| {
        let record = membership.node_mut(target).filter(|it| it.state != NodeState::Removed);
        let message = format!("node {} is already removed", target.get());
        record.ok_or(TxnError::refused(message, "Add a node with a new id."))?.state =
            NodeState::Active;
        Ok(())
    })
    .await?;
    Ok(true)
}

/// All Raft groups, as far as this node knows.
pub(super) fn all_groups(node: &Node) -> Vec<TabletDescriptor> {
    node.engine.maintenance.groups().unwrap_or_else(|| node.tablet_map.all().to_vec())
}

fn begin(
    node: &Node,
    membership: &mut Membership,
    id: NodeId,
    silent: &BTreeSet<NodeId>,
) -> Result<()> {
    let record = membership.node_mut(id).ok_or_else(|| unknown(id))?;
    if record.state != NodeState::Active {
        return Ok(());
    }
    record.state = NodeState::Decommissioning;
    let partition = record.partition;
    check_remaining(node, membership, (id, partition), silent).map_err(|why| {
        let others = silent.iter().filter(|other| **other != id);
        let why =
            others.fold(why, |why, other| format!("{why}; node {} does not answer", other.get()));
        TxnError::refused(
            format!("node {} cannot be decommissioned: {why}", id.get()),
            "Add another node first, or change the placement with meridian.place.",
        )
    })
}

/// Checks that the remaining active nodes, excluding the unresponsive (`silent`) ones, can take
/// over all replicas and rows of the `leaving` node.
fn check_remaining(
    node: &Node,
    membership: &Membership,
    (leaving, partition): (NodeId, usize),
    silent: &BTreeSet<NodeId>,
) -> Result<(), String> {
    let active = membership
        .members()
        .filter(|target| target.state == NodeState::Active && !silent.contains(&target.id));
    let member = |target: &NodeRecord| Member {
        id: target.id,
        region: target.region.clone(),
        round_trip: Duration::ZERO,
    };
    let remaining: Vec<Member> = active.clone().map(member).collect();
    let check = |placement: &Placement, what: &str| {
        let (wanted, left) = (placement.voters, remaining.len());
        if left < usize::from(wanted) {
            return Err(format!(
                "{what} needs {wanted} voters, and only {left} nodes would be left"
            ));
        }
        let current = Current { voters: &[], read_only: &[], preferred_leader: leaving };
        let allocated = allocate(placement, &remaining, current);
        allocated.map(drop).map_err(|error| format!("{what} could not be placed: {error}"))
    };
    for sequencer in &membership.sequencers {
        let voters = u8::try_from(sequencer.voters.len()).unwrap_or(u8::MAX);
        check(&Placement { voters, ..Placement::default() }, "a sequencer")?;
    }
    let tablets = node.tablet_map.all();
    for tablet in tablets.iter().filter(|_| membership.sequencers.is_empty()) {
        if tablet.id == SYSTEM_TABLET {
            check(&tablet.placement, "the system tablet")?;
        } else if tablet.replicas().any(|target| target == leaving)
            && node.tablet_map.abandoned(&tablet.range).is_none()
        {
            check(&tablet.placement, &format!("tablet {}", tablet.id.get()))?;
        }
    }
    check(&node.default_placement(), "a new table")?;
    match active.clone().any(|target| target.partition == partition) {
        true => Ok(()),
        false => Err(format!("it is the last node of partition {partition}")),
    }
}

/// The error for a decommissioning that has timed out, with the number of Raft groups that still
/// include the node.
fn unfinished(node: &Node, target: NodeId) -> TxnError {
    let mut groups = all_groups(node);
    groups.retain(|group| group.replicas().any(|replica| replica == target));
    let reason = format!("node {} is still in {} Raft groups", target.get(), groups.len());
    TxnError::Unavailable { tablet: groups.first().map_or(SYSTEM_TABLET, |it| it.id), reason }
}
