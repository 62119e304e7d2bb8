//! The changes of tablets that users ask for: split, merge, place and move.
//!
//! These methods look the tablets up in the tablet map, and leave the change to the engine.

use std::time::Duration;

use meridian_replication::{Placement, PlacementChange, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId};

use super::Node;
use crate::api::TxnError;
use crate::tablets::map::{SYSTEM_TABLET, table_of};
use crate::tablets::membership::NodeState;
use crate::tablets::placement::{Current, Target};
use crate::tablets::split::directory_begins;

/// How long a replica may take to move, before whoever waits for it is told that it goes on.
pub(crate) const MOVE: Duration = Duration::from_mins(2);

impl Node {
    /// Opens the replicas of a new tablet that the directory has, and waits until it serves.
    ///
    /// # Errors
    /// When no majority of its replicas could be opened in time. The nodes find the tablet in the
    /// directory and open it later by themselves.
    pub async fn ensure_tablet(&self, descriptor: &TabletDescriptor) -> Result<(), TxnError> {
        self.engine().ensure_tablet(self, descriptor).await
    }

    /// Splits the tablet that holds `key` in front of it, where a directory must begin; the new
    /// tablet that begins there, which serves when this returns. What is split here stays so until
    /// [`Node::merge`]; that goes for a tablet that begins there already, too.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when no directory can begin there.
    pub async fn split(&self, key: Vec<u8>) -> Result<TabletId, TxnError> {
        self.split_at(key, true).await
    }

    async fn split_at(&self, key: Vec<u8>, sticky: bool) -> Result<TabletId, TxnError> {
        let descriptor = self.tablet_of(&key).await?;
        if descriptor.id == SYSTEM_TABLET {
            return Err(TxnError::refused(
                "the system tablet cannot be split",
                "Split at a key of a table of your own.",
            ));
        }
        self.engine().split(self, &descriptor, &key, sticky).await
    }

    /// Merges a tablet with its right neighbour of the same root table; the tablet that is left.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when it has no such neighbour.
    pub async fn merge(&self, tablet: TabletId) -> Result<TabletId, TxnError> {
        let deadline = self.retry_deadline(MOVE);
        // This one and no other, whatever the left tablet's neighbour is by then.
        let (end, right) = loop {
            let left = self.known(tablet).await?;
            let end = left.range.end.clone().filter(|end| table_of(&left.range).contains(end));
            let Some(end) = end else {
                return Err(TxnError::refused(
                    format!("{tablet} is the last of its table"),
                    "A tablet is merged with its right neighbour: name the one on the left.",
                ));
            };
            let right = self.tablet_of(&end).await?.id;
            if right != tablet {
                break (end, right);
            }
            // What was known of it was older than its last merge.
            self.refresh_directory().await?;
        };
        self.engine().merge(self, (tablet, right), end, deadline).await
    }

    /// Changes where the replicas of a range's tablets should be, after splitting at the range's
    /// ends. Returns when every tablet knows; the replicas move then.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when the nodes can't satisfy it; nothing is changed then.
    pub async fn place(
        &self,
        range: &KeyRange,
        change: PlacementChange,
    ) -> Result<Vec<TabletId>, TxnError> {
        self.refresh_directory().await?;
        let touched = self.tablets(range).await?;
        for descriptor in &touched {
            self.placed(descriptor, &change)?;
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
            let covered = self.tablet_map().touches(&KeyRange::point(end.clone()));
            if covered && self.tablet_of(end).await?.range.start != *end {
                self.split_at(end.clone(), false).await?;
            }
        }
        self.set_pinned(range, false).await?;
        self.engine().place(self, range, change).await
    }

    pub(crate) fn placed(
        &self,
        descriptor: &TabletDescriptor,
        change: &PlacementChange,
    ) -> Result<(Placement, NodeId, Target), TxnError> {
        let placement = descriptor.placement.clone().with(change.clone());
        let current = Current {
            voters: &descriptor.voters,
            read_only: &descriptor.read_only,
            preferred_leader: descriptor.preferred_leader,
        };
        let (target, preferred_leader) = self.allocate(&placement, current)?;
        Ok((placement, preferred_leader, target))
    }

    /// A tablet as the directory has it now.
    pub(crate) async fn known(&self, tablet: TabletId) -> Result<TabletDescriptor, TxnError> {
        self.refresh_directory().await?;
        match self.tablet_map().get(tablet) {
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

    /// Hands a tablet's leadership to the replica on `node`, and returns when that leads. It keeps
    /// it from then on, as far as it can.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when no voter is there, or the placement wants another region to lead;
    /// [`TxnError::Unavailable`] when it doesn't take over in time.
    pub async fn transfer_leader(&self, tablet: TabletId, node: NodeId) -> Result<(), TxnError> {
        let descriptor = self.known(tablet).await?;
        self.engine().transfer_leader(self, descriptor, node).await
    }

    /// Moves a tablet's replica from one node to another, and returns when it is there. Where input is
    /// sequenced, it moves into that node's partition in all regions, and gets a new id.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when there is none to be moved, or one is there already, or the
    /// placement forbids the new place.
    pub async fn move_replica(
        &self,
        tablet: TabletId,
        from: NodeId,
        to: NodeId,
    ) -> Result<(), TxnError> {
        self.engine().move_replica(self, tablet, from, to).await
    }

    /// The replicas after one has moved.
    pub(crate) fn moved(
        &self,
        descriptor: &TabletDescriptor,
        from: NodeId,
        to: NodeId,
    ) -> Result<Target, TxnError> {
        let tablet = descriptor.id;
        let hint = "meridian.tablets shows where its replicas are.";
        let Some(member) = self.member(to) else {
            return Err(TxnError::refused(
                format!("there is no {to}"),
                "meridian.nodes shows the nodes.",
            ));
        };
        if self.membership().state_of(to) == Some(NodeState::Decommissioning) {
            let message = format!("{to} is being decommissioned");
            return Err(TxnError::refused(message, "meridian.nodes shows the nodes."));
        }
        if !descriptor.replicas().any(|node| node == from) {
            return Err(TxnError::refused(format!("{tablet} has no replica on {from}"), hint));
        }
        if descriptor.replicas().any(|node| node == to) {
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
            nodes.iter().map(|node| if *node == from { to } else { *node }).collect()
        };
        Ok(Target {
            voters: replaced(&descriptor.voters),
            read_only: replaced(&descriptor.read_only),
        })
    }
}
