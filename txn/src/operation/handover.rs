//! Prepares a node to stop without failing transactions on other nodes: it notifies its peers, and
//! transfers the leadership of its Raft groups to them.

use std::time::Duration;

use futures::future::join_all;
use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;

use super::requests::{Request, ask_member};
use crate::gateway::Node;
use crate::gateway::departures::Departure;

/// How long the handover of all groups may take.
const TIMEOUT: Duration = Duration::from_secs(6);

/// See [`Node::hand_over`].
pub(super) async fn hand_over(node: &Node) {
    node.departures.set(node.id(), Some(Departure::HandingOver));
    let successors = announce(node, Some(Departure::HandingOver)).await;
    if successors.is_empty() {
        return;
    }
    if node
        .env()
        .timeout(TIMEOUT, node.engine.relocation.hand_over(node, &successors))
        .await
        .is_err()
    {
        tracing::warn!("this node stops while it still leads some groups");
    }
    announce(node, Some(Departure::Closing)).await;
    // Wait briefly, so that requests that were already on their way are still answered.
    node.env().sleep(node.timing().heartbeat).await;
}

/// Notifies the peers that this node is stopping (`Some`) or has started (`None`). Returns the
/// peers that can take over as Raft leaders: those that answered and are not stopping themselves.
pub(super) async fn announce(node: &Node, departure: Option<Departure>) -> Vec<NodeId> {
    let request = &Request::Announce(departure);
    let notified = node.roster.peers().into_iter().map(|peer| async move {
        (ask_member(node, peer, request).await == Ok(true)).then_some(peer)
    });
    join_all(notified).await.into_iter().flatten().collect()
}
