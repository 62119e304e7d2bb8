//! Changes of the set of nodes: joining, decommissioning, replacing lost nodes, balancing, and
//! stopping without failing transactions.
//!
//! The [membership](crate::tablets::membership) says which nodes there are. The node that leads the
//! system tablet, or the first sequencer, runs the [`controller`]. That asks all nodes for the
//! groups they lead, [plans](crate::tablets::balance) moves, and has the engine carry them out. It keeps
//! no state of its own that matters, so any node can take over at any time.
//!
//! None of this sends a message in a cluster that has the default [`Policy`] and
//! whose nodes have never changed.

mod controller;
mod decommission;
mod handover;
pub(crate) mod join;
pub(crate) mod lost_quorum;
mod readiness;
mod service;

pub(crate) use service::SERVICE;

use std::sync::Arc;

use crate::gateway::Node;
use crate::gateway::membership::Policy;

/// Starts a node's service and tasks.
pub(crate) fn start(node: &Arc<Node>) {
    let service = Arc::new(service::MembershipService::new(node));
    node.registry().register(SERVICE, Arc::clone(&service) as Arc<_>);
    node.spawn_vital("the membership check", join::stay_listed(service));
    node.spawn_vital("the cluster controller", controller::run(Arc::downgrade(node)));
}

impl Node {
    /// Whether the cluster needs a replicated membership, as far as this node knows.
    fn is_managed(&self) -> bool {
        self.membership().version > 0
            || self.policy() != Policy::default()
            || !self.own_record().contact.address.is_empty()
    }
}
