//! The requests between the nodes of a Calvin cluster.

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::Ask;
use crate::gateway::Node;
use crate::gateway::rpc::{Rpc, answer};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// To a sequencer's leader.
    Sequencer { group: TabletId, ask: Ask },
    /// What has a sequencer closed behind that epoch?
    Epochs { place: usize, after: Timestamp, wanted: Timestamp },
    /// A node has executed all input up to there, durably, with that digest.
    Executed { from: NodeId, through: Timestamp, digest: u64 },
}

impl Rpc for Request {
    const SERVICE: &'static str = "sequencer";

    fn serve(self, node: &Node) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            match self {
                Self::Sequencer { group, ask } => answer(node.serve_sequencer(group, ask).await),
                Self::Epochs { place, after, wanted } => {
                    answer(node.closed_after(place, after, wanted))
                }
                Self::Executed { from, through, digest } => {
                    answer(node.calvin_or_else().map(|calvin| calvin.hear(from, through, digest)))
                }
            }
        })
    }
}
