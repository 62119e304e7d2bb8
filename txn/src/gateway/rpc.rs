//! Sends and serves requests between nodes.
//!
//! The gateway and each engine define their requests as an enum that implements [`Rpc`]. A node
//! serves its own requests directly, without encoding them.

use std::fmt::Debug;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_replication::Uncertainty;
use meridian_replication::net::{NetError, Service, ServiceError};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{Elapsed, Work};
use meridian_truetime_macros::async_impl;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Node;
use super::deduplication::{Lookup, RequestId};
use crate::api::{ClockStamp, Result, TxnError, decode, encode, not_executed};
use crate::waits::Span;

/// The timeout of one request. An allowance for clock uncertainty is added to it.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A handler is cancelled after this time, for example if its Raft group has lost its majority. The
/// sender has timed out by then.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(15);

/// The requests of one service.
pub(crate) trait Rpc:
    Clone + Debug + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// The name of the service.
    const SERVICE: &'static str;

    /// Carries out the request, and encodes the result with [`answer`].
    fn serve(self, node: &Node) -> BoxFuture<'_, Bytes>;
}

/// Whether a request may be sent again after its response was lost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The request is idempotent.
    Repeatable,
    /// The request must not run twice, so a lost response means an unknown outcome.
    Once,
}

/// A request as it crosses the network.
#[derive(Debug, Serialize, Deserialize)]
struct Message<R> {
    /// Identifies a request that must not take effect twice.
    id: Option<RequestId>,
    stamp: ClockStamp,
    request: R,
}

/// Lets other nodes send requests of this type to a node.
pub(crate) fn register<R: Rpc>(node: &Arc<Node>) {
    node.registry()
        .register(R::SERVICE, Arc::new(RpcService::<R>(Arc::downgrade(node), PhantomData)));
}

/// Holds the node weakly, because the registry outlives a node that has stopped.
#[derive(Debug)]
struct RpcService<R>(Weak<Node>, PhantomData<R>);

#[async_impl]
impl<R: Rpc> Service for RpcService<R> {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let Some(node) = self.0.upgrade() else {
            return Err(ServiceError::new("the node has stopped"));
        };
        let Message::<R> { id, stamp, request } = decode(&request).map_err(ServiceError::new)?;
        node.observe(stamp);
        let tracker = node.track_request(from);
        node.env().work(Work::Request).await;
        let late = || ServiceError::new("not served in time");
        let turn = id.map(|id| node.deduplicator.begin(id, node.env().moment()));
        let respond = match turn {
            None => None,
            Some(Lookup::First(respond)) => Some(respond),
            Some(Lookup::Forgotten) => return Err(late()),
            Some(Lookup::Duplicate(mut answer)) => {
                let answer = answer.wait_for(Option::is_some).await.map_err(|_| late())?;
                return answer.clone().ok_or_else(late);
            }
        };
        let answer =
            node.uncertainty().timeout(HANDLER_TIMEOUT, tracker.track(request.serve(&node))).await;
        let answer = postcard::serialize_with_flavor(
            &(tracker.served(), node.stamp()),
            Vec::from(answer.map_err(|_| late())?),
        );
        let answer = Bytes::from(answer.map_err(ServiceError::new)?);
        node.uncertainty().expect_transfer(answer.len());
        if let Some(respond) = respond {
            respond.send_replace(Some(answer.clone()));
        }
        Ok(answer)
    }
}

/// Encodes an answer; every answer is a `Result<T>`.
pub(crate) fn answer<T: Serialize>(result: Result<T>) -> Bytes {
    let encoded = encode(&result).or_else(|error| encode(&Err::<T, _>(error)));
    encoded.unwrap_or_default().into()
}

/// Decodes a response. A remote node appends how long it waited while serving the request. Those
/// times are recorded in `span`, for latency reports.
fn read_answer<T: DeserializeOwned>(node: &Node, answer: &[u8], span: Option<Span>) -> Result<T> {
    let (result, rest) =
        postcard::take_from_bytes(answer).map_err(|error| TxnError::Internal(error.to_string()))?;
    if let Some(span) = span {
        let (served, stamp) = decode(rest)?;
        span.answered(served);
        node.observe(stamp);
    }
    result
}

fn unknown(error: &NetError) -> TxnError {
    TxnError::Unknown { reason: error.to_string() }
}

/// Starts timing a wait for a majority of `voters`. The wait counts as cross-region unless a
/// majority of the voters is in this node's region.
pub(crate) fn majority_span(node: &Node, voters: &[NodeId]) -> Span {
    Span::replication(
        voters.iter().filter(|it| !node.roster.is_remote(**it)).count() <= voters.len() / 2,
    )
}

/// Sends one request to one node. For an idempotent request, a lost response is reported as
/// [`TxnError::Unavailable`].
pub(crate) async fn ask<T: DeserializeOwned>(
    node: &Node,
    peer: NodeId,
    tablet: TabletId,
    request: impl Rpc,
    effect: Effect,
) -> Result<T> {
    let span = (peer != node.id()).then(Span::begin);
    let answer = send(node, peer, tablet, request, effect).await;
    match answer.and_then(|answer| read_answer(node, &answer, span)) {
        Err(TxnError::Unknown { reason }) if effect == Effect::Repeatable => {
            Err(TxnError::Unavailable { tablet, reason })
        }
        answer => answer,
    }
}

async fn send<R: Rpc>(
    node: &Node,
    peer: NodeId,
    tablet: TabletId,
    request: R,
    effect: Effect,
) -> Result<Bytes> {
    let asked = node.env().moment();
    let late = |Elapsed| {
        let waited = node.env().moment().since(asked).as_secs();
        TxnError::Unknown { reason: format!("{peer} did not answer within {waited} s") }
    };
    if peer == node.id() {
        // A local request needs the timeout too, because an isolated leader waits indefinitely for
        // a majority.
        let answer = node.uncertainty().timeout(RESPONSE_TIMEOUT, request.serve(node)).await;
        return answer.map_err(late);
    }
    let id = (effect == Effect::Once).then(|| node.deduplicator.next_id());
    let message = encode(&Message { id, stamp: node.stamp(), request })?;
    node.uncertainty().expect_transfer(message.len());
    // The timeout below is extended if the clock uncertainty grows during the call. The transport's
    // deadline cannot be extended, so set it to the longest possible timeout.
    let latest = RESPONSE_TIMEOUT + Uncertainty::MAX_ALLOWANCE;
    let call = node.transport().call(peer, R::SERVICE, message.into(), latest);
    let answer = node.uncertainty().timeout(RESPONSE_TIMEOUT, call).await.map_err(late)?;
    answer.map_err(|error| {
        if error.certainly_not_executed() { not_executed(tablet, &error) } else { unknown(&error) }
    })
}
