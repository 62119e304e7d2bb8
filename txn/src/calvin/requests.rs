//! The requests between the nodes of a Calvin cluster.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Ask;
use crate::api::TxnId;
use crate::gateway::Node;
use crate::gateway::rpc::{Effect, Rpc, answer, ask};
use crate::tablets::map::SYSTEM_TABLET;

/// How long a broadcast waits for a node, beside the round trip.
pub(super) const BROADCAST: Duration = Duration::from_secs(1);
/// For how long broadcasts then do not wait for that node.
const AVOIDED: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// To a sequencer's leader.
    Sequencer { group: TabletId, ask: Ask },
    /// What has a sequencer closed behind that epoch?
    Epochs { place: usize, after: Timestamp, wanted: Timestamp },
    /// A node has executed all input up to there, durably, with that digest.
    Executed { from: NodeId, through: Timestamp, digest: u64 },
    /// Answer when everything up to this timestamp is executed.
    Reach(Timestamp),
    /// Delay the commits of other transactions that write to these ranges. No ranges end that.
    Reserve { txn: TxnId, ranges: Vec<KeyRange> },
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
                Self::Reach(at) => answer(async { node.calvin_or_else()?.reached(at).await }.await),
                Self::Reserve { txn, ranges } => answer(match node.calvin_or_else() {
                    Ok(calvin) => Ok(calvin.observe_reservation(txn, ranges).await),
                    Err(error) => Err(error),
                }),
                Self::Executed { from, through, digest } => {
                    answer(node.calvin_or_else().map(|calvin| calvin.hear(from, through, digest)))
                }
            }
        })
    }
}

impl Node {
    /// Sends a request to all other nodes. The answer is `None` for a node that is late, or was late
    /// last time.
    pub(super) async fn broadcast<T: DeserializeOwned + Send + 'static>(
        &self,
        request: Request,
    ) -> Vec<Option<T>> {
        let ask = async |peer: NodeId| {
            let (node, request) = (self.this().ok()?, request.clone());
            let is_silent = node.hints.is_avoided(peer, node.env().moment());
            let asked = async move {
                let asked = Box::pin(ask(&node, peer, SYSTEM_TABLET, request, Effect::Repeatable));
                let patience = BROADCAST + node.roster.distance(peer).unwrap_or_default();
                let answer = node.env().timeout(patience, asked).await;
                let avoided = if answer.is_ok() { Duration::ZERO } else { AVOIDED };
                node.hints.avoid(peer, node.env().moment().plus(avoided));
                answer.ok()?.ok()
            };
            if is_silent {
                self.env().spawn(async move { drop::<Option<T>>(asked.await) });
                return None;
            }
            asked.await
        };
        join_all(self.roster.peers().into_iter().map(ask)).await
    }
}
