//! Prepares a node to stop without failing transactions on other nodes.

use std::time::Duration;

use futures::future::join_all;
use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;

use super::service::Request;
use crate::gateway::Node;
use crate::gateway::departures::Departure;

/// How long the handover of all groups may take.
const PATIENCE: Duration = Duration::from_secs(6);

impl Node {
    /// Hands the leadership of this node's groups to other nodes, after the transactions that hold
    /// locks here have ended, and then tells the other nodes to send no more requests. Call it
    /// before [`Node::shutdown`]. It gives up after some seconds.
    pub async fn hand_over(&self) {
        self.set_departure(self.id(), Some(Departure::HandingOver));
        let successors = self.announce(Some(Departure::HandingOver)).await;
        if successors.is_empty() {
            return;
        }
        if self.env().timeout(PATIENCE, self.engine().hand_over(self, &successors)).await.is_err() {
            tracing::warn!("this node stops while it still leads some groups");
        }
        self.announce(Some(Departure::Closing)).await;
        // Requests that were already on their way are still answered.
        self.env().sleep(self.timing().heartbeat).await;
    }

    /// Tells the other nodes. Returns those that answer and are not stopping themselves.
    pub(super) async fn announce(&self, departure: Option<Departure>) -> Vec<NodeId> {
        let request = &Request::Announce(departure);
        let told = self.peers().into_iter().map(|peer| async move {
            (self.ask_member(peer, request).await == Ok(true)).then_some(peer)
        });
        join_all(told).await.into_iter().flatten().collect()
    }
}
