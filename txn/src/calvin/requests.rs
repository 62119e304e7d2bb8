//! The requests between the nodes of a Calvin cluster.

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, join_all};
use meridian_replication::net::ServiceName;
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::groups::group_id;
use super::input::Input;
use super::vote_cache::Round;
use crate::api::{TxnError, TxnId};
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::{Effect, ask};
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

/// A request to a sequencer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// Take that into the next epoch; answered when it is in the log.
    Sequence(Box<Input>),
    /// Close all epochs up to this one.
    Close(Timestamp),
    /// The place of the last input that is certainly in the log.
    Last,
}

/// What nodes ask each other.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// How does your partition vote on what is at this place?
    Vote(Timestamp, Round),
    /// Has anything changed in these ranges behind the first timestamp, up to the second?
    Unchanged(Vec<KeyRange>, Timestamp, Timestamp),
}

pub(super) const SERVICE: ServiceName = "calvin";

/// Boxed, for a node may have to ask this to answer what it is asked.
pub(super) fn ask_sequencer(
    node: &Node,
    place: usize,
    ask: Ask,
    effect: Effect,
) -> BoxFuture<'_, Result<Timestamp, TxnError>> {
    let group = group_id(place);
    ask_leader(node, group, Request::Sequencer { group, ask }, effect).boxed()
}

/// Sends a request to all other nodes. The answer is `None` for a node that is late, or was late
/// last time.
pub(super) async fn broadcast<T: DeserializeOwned + Send + 'static>(
    node: &Node,
    request: Request,
) -> Vec<Option<T>> {
    let ask = async |peer: NodeId| {
        let (sender, request) = (node.this().ok()?, request.clone());
        let is_silent = sender.hints.is_avoided(peer, sender.env().moment());
        let asked = async move {
            let asked = Box::pin(ask(&sender, peer, SYSTEM_TABLET, request, Effect::Repeatable));
            let patience = BROADCAST + sender.roster.distance(peer).unwrap_or_default();
            let answer = sender.env().timeout(patience, asked).await;
            let avoided = if answer.is_ok() { Duration::ZERO } else { AVOIDED };
            sender.hints.avoid(peer, sender.env().moment().plus(avoided));
            answer.ok()?.ok()
        };
        if is_silent {
            node.env().spawn(async move { drop::<Option<T>>(asked.await) });
            return None;
        }
        asked.await
    };
    join_all(node.roster.peers().into_iter().map(ask)).await
}
