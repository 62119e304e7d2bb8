//! Changes of the set of nodes: joining, decommissioning, replacing lost nodes, balancing, and
//! stopping without failing transactions.
//!
//! The [membership](crate::tablets::membership) lists the nodes. The leader of the system tablet
//! runs the [`controller`]; under Calvin, the leader of the first sequencer does. The controller
//! asks all nodes for the Raft groups they lead, [plans](crate::tablets::balance) moves, and has
//! the engine carry them out. The controller can rebuild its state by probing the nodes, so any
//! node can take over at any time.
//!
//! A node's background tasks send messages only if there is something to manage (`is_managed`): its
//! [`crate::Policy`] enables automatic repair or balancing, it has a network address to publish, or
//! a membership is stored in the system tablet.

mod controller;
mod decommission;
mod handover;
pub(crate) mod join;
pub(crate) mod lost_quorum;
mod readiness;
mod requests;
mod service;

pub(crate) use self::requests::SERVICE;

use std::sync::Arc;

use meridian_storage::NodeId;

use self::lost_quorum::LostGroup;
use crate::api::Result;
use crate::gateway::Node;

/// Starts serving membership requests, and spawns the membership check and the controller.
pub(crate) fn start(node: &Arc<Node>) {
    let (weak, probed) = (|| Arc::downgrade(node), Arc::default());
    let service = service::MembershipService { node: weak(), was_probed: Arc::clone(&probed) };
    node.registry().register(SERVICE, Arc::new(service));
    node.spawn_vital("the membership check", join::stay_listed(weak(), probed));
    node.spawn_vital("the cluster controller", controller::run(weak()));
}

impl Node {
    /// Moves all replicas off `node`, which need not be running, and then removes that node from
    /// the cluster. Returns false if the node had already been removed.
    ///
    /// # Errors
    /// [`crate::TxnError::Refused`] if there is no such node, or the nodes that answer could not
    /// take its place; nothing is changed then. [`crate::TxnError::Unavailable`] if the node is not
    /// removed after a minute; the decommissioning continues, and another call waits again.
    pub async fn decommission(&self, node: NodeId) -> Result<bool> {
        decommission::decommission(self, node).await
    }

    /// Cancels a decommissioning. Replicas that have moved stay where they are. Returns false if
    /// the node was not being decommissioned.
    ///
    /// # Errors
    /// [`crate::TxnError::Refused`] if there is no such node, or it is already removed.
    pub async fn recommission(&self, node: NodeId) -> Result<bool> {
        decommission::recommission(self, node).await
    }

    /// Hands the leadership of this node's groups to other nodes, after the transactions that hold
    /// locks here have ended, and then tells the other nodes to send no more requests. Call it
    /// before [`Node::shutdown`]. It gives up after some seconds.
    pub async fn hand_over(&self) {
        handover::hand_over(self).await;
    }

    /// A dry run of [`Node::recover_quorum`]. Returns the Raft groups that the recovery would
    /// reduce to one voter, and those that have no replica left.
    ///
    /// # Errors
    /// [`crate::TxnError::Refused`] if a node in `lost` responds, if a node outside `lost` does
    /// not, or if no copy of the system tablet or of a Calvin partition is left.
    pub async fn plan_recovery(&self, lost: &[NodeId]) -> Result<Vec<LostGroup>> {
        lost_quorum::plan_recovery(self, lost).await
    }

    /// Removes nodes that will never return. Returns the Raft groups that had no majority without
    /// those nodes. Such groups may lose committed writes.
    ///
    /// # Errors
    /// As for [`Node::plan_recovery`]. After any other error, call it again.
    pub async fn recover_quorum(&self, lost: &[NodeId]) -> Result<Vec<LostGroup>> {
        lost_quorum::recover_quorum(self, lost).await
    }

    /// Waits until the node serves requests, and each of its voting replicas has reached the index
    /// that the group's leader had applied at the start of the call. The caller must set a timeout.
    ///
    /// # Errors
    /// When the system tablet, a sequencer or a leader is unavailable.
    pub async fn caught_up(&self) -> Result<()> {
        readiness::caught_up(self).await
    }
}
