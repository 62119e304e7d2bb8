//! The requests between the nodes of a Calvin cluster. An *input* is a transaction or maintenance
//! task. A sequencer *closes* an epoch by logging it, and then adds no more inputs to that epoch.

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
use crate::api::{Age, Columns, Result, TxnId};
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::{Effect, ask};
use crate::tablets::map::SYSTEM_TABLET;

/// How long a broadcast waits for a node, in addition to the round trip.
pub(super) const BROADCAST_TIMEOUT: Duration = Duration::from_secs(1);
/// For this long after a node has timed out, broadcasts send to it without awaiting its response.
const AVOIDED: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// A request that only the leader of the sequencer `group` can serve.
    Sequencer { group: TabletId, ask: SequencerRequest },
    /// Return the epochs later than the timestamp `after` that sequencer `index` has closed, with
    /// their inputs. The sender's execution is blocked until it has the epochs up to `wanted`.
    Epochs { index: usize, after: Timestamp, wanted: Timestamp },
    /// Reports that a node has durably executed all inputs up to the timestamp `through`, with this
    /// digest of their results.
    Executed { from: NodeId, through: Timestamp, digest: u64 },
    /// Respond once the receiver has executed all inputs up to this timestamp.
    Reach(Timestamp),
    /// Reserve these ranges for `txn`: the receiving gateway delays other transactions' commits
    /// that write to them. An empty list ends the reservation.
    Reserve { txn: TxnId, ranges: Vec<KeyRange> },
    /// Delay the commits of younger transactions that write to these ranges, for at most this long.
    /// An empty list ends the [turn](super::turns). First execute all inputs up to `after`, so that
    /// the next transaction sees the writes of a turn that ends.
    Turn { of: (Age, TxnId), ranges: Vec<KeyRange>, lasts: Duration, after: Timestamp },
}

/// A request to a sequencer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SequencerRequest {
    /// Add an input to the next epoch, and respond when it is logged.
    Sequence(Box<Input>),
    /// Close all epochs up to this one.
    Close(Timestamp),
    /// Confirm leadership, and return the timestamp of the last committed input.
    Last,
}

/// A request to a node of another partition.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum PartitionRequest {
    /// Return the partition's vote (its validation result) on the input with this timestamp.
    Vote(Timestamp, Round),
    /// Return whether these columns of ranges have not changed in `(since, until]`.
    Unchanged { ranges: Vec<(KeyRange, Columns)>, since: Timestamp, until: Timestamp },
}

pub(crate) const SERVICE: ServiceName = "calvin";

/// Sends a request to a sequencer's leader. The future is boxed because request handlers call this
/// recursively.
pub(super) fn ask_sequencer(
    node: &Node,
    index: usize,
    ask: SequencerRequest,
    effect: Effect,
) -> BoxFuture<'_, Result<Timestamp>> {
    let group = group_id(index);
    ask_leader(node, group, Request::Sequencer { group, ask }, effect).boxed()
}

/// Sends a request to all peers. A peer's result is `None` if it fails, times out, or recently
/// timed out.
pub(super) async fn broadcast<T: DeserializeOwned + Send + 'static>(
    node: &Node,
    request: Request,
) -> Vec<Option<T>> {
    let ask = async |peer: NodeId| {
        let (sender, request) = (node.this().ok()?, request.clone());
        let is_silent = sender.hints.is_avoided(peer, sender.env().moment());
        let asked = async move {
            let asked = Box::pin(ask(&sender, peer, SYSTEM_TABLET, request, Effect::Repeatable));
            let timeout = BROADCAST_TIMEOUT + sender.roster.distance(peer).unwrap_or_default();
            let answer = sender.env().timeout(timeout, asked).await;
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
