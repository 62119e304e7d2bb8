//! The input and the output of a plan: nodes, Raft groups and moves.

use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use serde::{Deserialize, Serialize};

use crate::tablets::placement::Target;

/// What a node can be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Availability {
    /// The node is being decommissioned, or was removed.
    Leaving,
    /// The node has not responded for a long time.
    Away,
    /// The node does not respond, but is not yet `Away`. It keeps its replicas, but gets no more.
    Silent,
    /// The node can take replicas.
    Up,
}

/// A node's region and availability.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    pub(crate) region: String,
    pub(crate) availability: Availability,
}

/// The kinds of move that may apply to a group. Repairs are always allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Freedom {
    /// Only repairs, because the group was placed manually or is being loaded.
    Pinned,
    /// Repairs and corrections. This applies to the system tablet and Calvin's sequencers, whose
    /// replicas do not count towards a node's load.
    Corrected,
    /// Repairs, corrections and balancing.
    Balanced,
}

/// A Raft group as its leader reports it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) descriptor: TabletDescriptor,
    /// The replica set that the group is moving to, if any.
    pub(crate) target: Option<Target>,
    pub(crate) freedom: Freedom,
}

impl Group {
    /// The group's replica set after its current move, or the present set if it is not moving.
    pub(crate) fn wanted(&self) -> Target {
        self.target.clone().unwrap_or_else(|| Target::of(&self.descriptor))
    }

    pub(super) fn leader(&self) -> NodeId {
        self.descriptor.preferred_leader
    }

    /// Whether a node has a replica, or is about to get one.
    pub(crate) fn involves(&self, node: NodeId) -> bool {
        self.descriptor.replicas().any(|it| it == node) || self.wanted().has(node)
    }
}

/// A new replica set and preferred leader for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) group: TabletId,
    pub(crate) preferred_leader: NodeId,
    pub(crate) target: Target,
}

impl Move {
    pub(super) fn staying(group: &Group) -> Self {
        let TabletDescriptor { id, preferred_leader, .. } = group.descriptor;
        Self { group: id, preferred_leader, target: group.wanted() }
    }
}
