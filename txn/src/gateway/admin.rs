//! The tablet changes that users request: split, merge, place and move.
//!
//! These functions look up the tablets and check the request. The engine then makes the change.

use std::time::Duration;

use meridian_replication::{Placement, PlacementChange, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId};

use super::retry::Retry;
use super::tablet_map::tablet_of;
use super::{Node, membership};
use crate::api::{Result, TxnError};
use crate::tablets::map::{SYSTEM_TABLET, table_of};
use crate::tablets::membership::NodeState;
use crate::tablets::placement::{Current, Target};
use crate::tablets::split::directory_begins;

/// How long a caller waits for a move or merge. The change continues after this timeout.
pub(crate) const MOVE_TIMEOUT: Duration = Duration::from_mins(2);

pub(super) async fn split(node: &Node, key: Vec<u8>, sticky: bool) -> Result<TabletId> {
    let descriptor = tablet_of(node, &key).await?;
    if descriptor.id == SYSTEM_TABLET {
        return Err(TxnError::refused(
            "the system tablet cannot be split",
            "Split at a key of a table of your own.",
        ));
    }
    node.engine.layout.split(node, &descriptor, &key, sticky).await
}

/// See [`Node::merge`].
pub(super) async fn merge(node: &Node, tablet: TabletId) -> Result<TabletId> {
    let retry = Retry::new(node, MOVE_TIMEOUT);
    // Determine the neighbour once, so that a retry cannot merge a second tablet.
    let (end, right) = loop {
        let left = look_up(node, tablet).await?;
        let end = left.range.end.clone().filter(|end| table_of(&left.range).contains(end));
        let Some(end) = end else {
            return Err(TxnError::refused(
                format!("{tablet} is the last of its table"),
                "A tablet is merged with its right neighbour: name the one on the left.",
            ));
        };
        let right = tablet_of(node, &end).await?.id;
        if right != tablet {
            break (end, right);
        }
        // The key just past the end of `left` now belongs to `tablet` itself. A concurrent merge
        // has extended the tablet, so `left` is outdated. Refresh the map and try again.
        node.refresh_directory().await?;
    };
    node.engine.layout.merge(node, (tablet, right), end, retry).await
}

/// See [`Node::place`].
pub(super) async fn place(
    node: &Node,
    range: &KeyRange,
    change: PlacementChange,
) -> Result<Vec<TabletId>> {
    node.refresh_directory().await?;
    let touched = node.tablets(range).await?;
    for descriptor in &touched {
        plan_placement(node, descriptor, &change)?;
        for end in [Some(&range.start), range.end.as_ref()].into_iter().flatten() {
            let inside = descriptor.range.contains(end) && descriptor.range.start != *end;
            if inside && !directory_begins(end, descriptor) {
                return Err(TxnError::refused(
                    "a range cannot begin or end inside a directory",
                    "Its ends are keys of the root table.",
                ));
            }
        }
    }
    for end in [Some(&range.start), range.end.as_ref()].into_iter().flatten() {
        let covered = node.tablet_map.touches(&KeyRange::point(end.clone()));
        if covered && tablet_of(node, end).await?.range.start != *end {
            split(node, end.clone(), false).await?;
        }
    }
    membership::set_pinned(node, range, false).await?;
    node.engine.layout.place(node, range, change).await
}

pub(crate) fn plan_placement(
    node: &Node,
    descriptor: &TabletDescriptor,
    change: &PlacementChange,
) -> Result<(Placement, NodeId, Target)> {
    let placement = descriptor.placement.clone().with(change.clone());
    let current = Current {
        voters: &descriptor.voters,
        read_only: &descriptor.read_only,
        preferred_leader: descriptor.preferred_leader,
    };
    let (target, preferred_leader) = node.roster.allocate(&placement, current)?;
    Ok((placement, preferred_leader, target))
}

/// A user tablet's descriptor from a fresh read of the tablet map.
pub(crate) async fn look_up(node: &Node, tablet: TabletId) -> Result<TabletDescriptor> {
    node.refresh_directory().await?;
    match node.tablet_map.get(tablet) {
        Some(_) if tablet == SYSTEM_TABLET => Err(TxnError::refused(
            "the system tablet cannot be moved",
            "Its replicas move when their nodes are decommissioned.",
        )),
        Some(descriptor) => Ok(descriptor),
        None => Err(TxnError::refused(
            format!("there is no {tablet}"),
            "meridian.tablets shows the tablets.",
        )),
    }
}

/// Checks that a replica may move between two nodes, and returns the resulting replica set.
pub(crate) fn plan_move(
    node: &Node,
    descriptor: &TabletDescriptor,
    from: NodeId,
    to: NodeId,
) -> Result<Target> {
    let tablet = descriptor.id;
    let hint = "meridian.tablets shows where its replicas are.";
    let Some(member) = node.member(to) else {
        return Err(TxnError::refused(
            format!("there is no {to}"),
            "meridian.nodes shows the nodes.",
        ));
    };
    if node.membership().state_of(to) == Some(NodeState::Decommissioning) {
        let message = format!("{to} is being decommissioned");
        return Err(TxnError::refused(message, "meridian.nodes shows the nodes."));
    }
    if !descriptor.replicas().any(|peer| peer == from) {
        return Err(TxnError::refused(format!("{tablet} has no replica on {from}"), hint));
    }
    if descriptor.replicas().any(|peer| peer == to) {
        return Err(TxnError::refused(format!("{tablet} has a replica on {to}"), hint));
    }
    let votes = descriptor.voters.contains(&from);
    let regions = &descriptor.placement.regions;
    if votes && !regions.is_empty() && !regions.contains(&member.region) {
        return Err(TxnError::refused(
            format!("the placement of {tablet} keeps its voters in {}", regions.join(", ")),
            "Change its placement with meridian.place.",
        ));
    }
    let replaced = |nodes: &[NodeId]| -> Vec<NodeId> {
        nodes.iter().map(|peer| if *peer == from { to } else { *peer }).collect()
    };
    Ok(Target { voters: replaced(&descriptor.voters), read_only: replaced(&descriptor.read_only) })
}
