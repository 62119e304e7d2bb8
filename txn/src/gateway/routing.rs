//! Request routing: finding the leader of a tablet, or a node with a copy of it, with retries.

use std::future::Future;
use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use serde::de::DeserializeOwned;

use super::Node;
use super::departures::Departure;
use super::engine::Route;
use super::retry::{MIN_BACKOFF, RETRY_TIMEOUT, Retry};
use super::rpc::{Effect, Rpc, ask};
use super::search::Search;
use crate::api::{Result, TxnError};
use crate::tablets::map::{DirectoryRow, SYSTEM_TABLET};

/// Sends a request to a tablet's leader. Unlike [`Node::at_leader`], this does not count as a client's
/// use of the tablet.
pub(crate) async fn ask_leader<T: DeserializeOwned + Send>(
    node: &Node,
    tablet: TabletId,
    request: impl Rpc,
    effect: Effect,
) -> Result<T> {
    at_leader(node, tablet, |peer| ask(node, peer, tablet, request.clone(), effect)).await
}

/// As [`ask_leader`], for an idempotent request that the caller sends again every `period` without
/// waiting for the result. Leaves further retries to that next request, so that searches do not
/// accumulate while the tablet has no leader.
pub(crate) async fn ask_leader_periodically<T: DeserializeOwned + Send>(
    node: &Node,
    tablet: TabletId,
    request: impl Rpc,
    period: Duration,
) -> Result<T> {
    let attempt = |peer| ask(node, peer, tablet, request.clone(), Effect::Repeatable);
    search_leader(node, tablet, period, attempt).await
}

/// See [`Node::at_leader`].
pub(super) fn at_leader<T, F, A>(
    node: &Node,
    tablet: TabletId,
    attempt: A,
) -> impl Future<Output = Result<T>>
where
    F: Future<Output = Result<T>> + Send,
    A: FnMut(NodeId) -> F + Send,
{
    search_leader(node, tablet, Duration::MAX, attempt)
}

/// Calls `attempt` for one replica after another until the leader answers. Gives up after
/// [`RETRY_TIMEOUT`], or before its pauses add up to more than `backoff_budget`. The time of the
/// attempts is not charged to that budget, so a search over slow links gets as many rounds.
async fn search_leader<T, F, A>(
    node: &Node,
    tablet: TabletId,
    mut backoff_budget: Duration,
    mut attempt: A,
) -> Result<T>
where
    F: Future<Output = Result<T>> + Send,
    A: FnMut(NodeId) -> F + Send,
{
    if let Route::Copies(holders) = node.engine.reads.route(tablet) {
        return at_copies(node, &holders, attempt).await;
    }
    let retry = Retry::new(node, RETRY_TIMEOUT);
    let mut search = Search::new(replicas_of(node, tablet).await?, node.leader_hint(tablet));
    loop {
        let peer = search.node();
        let outcome = match node.departures.get(peer) {
            Some(Departure::Closing) => {
                Err(TxnError::Unavailable { tablet, reason: format!("{peer} is stopping") })
            }
            _ => attempt(peer).await,
        };
        let error = match outcome {
            Ok(done) => {
                node.hints.set_leader(tablet, peer);
                return Ok(done);
            }
            Err(TxnError::Unknown { reason }) => {
                // The node did not respond, so the next request should start with another replica.
                search.next();
                node.hints.set_leader(tablet, search.node());
                return Err(TxnError::Unknown { reason });
            }
            Err(TxnError::Moved { tablet, known }) => {
                node.tablet_map.learn(known.iter().cloned().map(DirectoryRow::Live));
                return Err(TxnError::Moved { tablet, known });
            }
            Err(error) => error,
        };
        let pause = match &error {
            TxnError::NotLeader { leader, .. } | TxnError::TooFresh { leader, .. } => {
                search.redirected(*leader)
            }
            TxnError::Unavailable { .. } | TxnError::Storage(_) => search.next(),
            TxnError::NoSuchTablet { .. } => {
                // The replica may not be opened yet, or the tablet may be gone. Refresh the list of
                // replicas, which fails in the second case, and try the next replica after a pause.
                search.replicas = replicas_of_refreshed(node, tablet).await?.voters;
                search.next();
                Some(search.next_round())
            }
            _ => return Err(error),
        };
        if let Some(pause) = pause {
            let Some(rest) = backoff_budget.checked_sub(pause) else { return Err(error) };
            backoff_budget = rest;
            retry.pause(pause, error).await?;
            // The replicas may have moved off nodes that no longer answer, so continue with the
            // latest known list.
            if let Some(descriptor) = known_replicas(node, tablet) {
                search.replicas = descriptor.voters;
            }
        }
    }
}

/// Tries nodes that have the same rows, in order, until one succeeds.
pub(crate) async fn at_copies<T, F, A>(node: &Node, nodes: &[NodeId], mut attempt: A) -> Result<T>
where
    F: Future<Output = Result<T>> + Send,
    A: FnMut(NodeId) -> F + Send,
{
    let retry = Retry::new(node, RETRY_TIMEOUT);
    loop {
        let mut failed = TxnError::Internal("no node has the tablet".to_owned());
        for peer in nodes {
            match attempt(*peer).await {
                Err(
                    error @ (TxnError::Unavailable { .. }
                    | TxnError::Unknown { .. }
                    | TxnError::Storage(_)
                    | TxnError::Damaged(_)),
                ) => failed = error,
                Err(TxnError::Moved { tablet, known }) => {
                    // `peer` no longer has the keys in this tablet. Return `Moved` only if this
                    // node's tablet map shows the move, because the caller will use the map to
                    // route the request again. The map shows the move if the refresh below changes
                    // the tablet's entry. It may also show it from an earlier refresh: then the
                    // entry is gone, or the map lists the tablet that took over the keys.
                    let map = &node.tablet_map;
                    let before = map.get(tablet);
                    Box::pin(node.refresh_directory()).await?;
                    let has_taken_over = |other: &TabletDescriptor| {
                        other.id != tablet
                            && map.get(other.id).is_some_and(|it| it.range == other.range)
                    };
                    if before.is_none()
                        || map.get(tablet) != before
                        || known.iter().any(has_taken_over)
                    {
                        return Err(TxnError::Moved { tablet, known });
                    }
                    // This node's map does not show the move yet, but `peer` has already deleted
                    // the moved rows. Try the next node, which may still have them.
                    failed = TxnError::Moved { tablet, known };
                }
                outcome => return outcome,
            }
        }
        retry.pause(MIN_BACKOFF, failed).await?;
    }
}

/// The locally known descriptor of a tablet, or of a Raft group that is not a tablet, such as a
/// Calvin sequencer.
fn known_replicas(node: &Node, tablet: TabletId) -> Option<TabletDescriptor> {
    match node.engine.reads.route(tablet) {
        Route::Group(group) => Some(*group),
        Route::Leader | Route::Copies(_) => node.tablet_map.get(tablet),
    }
}

pub(super) async fn replicas_of(node: &Node, tablet: TabletId) -> Result<TabletDescriptor> {
    match node.tablet_map.get(tablet) {
        Some(descriptor) => Ok(descriptor),
        None => replicas_of_refreshed(node, tablet).await,
    }
}

async fn replicas_of_refreshed(node: &Node, tablet: TabletId) -> Result<TabletDescriptor> {
    if let Route::Group(group) = node.engine.reads.route(tablet) {
        return Ok(*group);
    }
    if tablet != SYSTEM_TABLET {
        Box::pin(node.refresh_directory()).await?;
    }
    node.tablet_map.get(tablet).ok_or(TxnError::NoSuchTablet { tablet })
}
