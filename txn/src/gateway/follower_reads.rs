//! Follower reads: a read at a past timestamp goes to the nearest replica whose safe time has
//! reached that timestamp.

use std::cmp::Reverse;
use std::future::Future;
use std::time::Duration;

use futures::future::try_join_all;
use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Timestamp;

use super::engine::Route;
use super::requests::{Request, Stale};
use super::rpc::{Effect, ask};
use super::{Node, routing};
use crate::api::{Result, TxnError};
use crate::tablets::map::DirectoryRow;

/// If a read from another node takes longer than this and then fails, the gateway *avoids* that
/// node: it tries the other replicas first.
const SLOW_FAILURE: Duration = Duration::from_secs(1);
/// How long the gateway avoids a node after such a slow failure.
const AVOIDED: Duration = Duration::from_secs(10);

/// See [`Node::at_nearest`].
pub(super) async fn at_nearest<T, F, A>(node: &Node, tablet: TabletId, mut attempt: A) -> Result<T>
where
    F: Future<Output = Result<T>> + Send,
    A: FnMut(NodeId) -> F + Send,
{
    if !matches!(node.engine.reads.route(tablet), Route::Leader) {
        return node.at_leader(tablet, attempt).await;
    }
    for peer in nearest(node, &routing::replicas_of(node, tablet).await?) {
        let began = node.env().moment();
        match attempt(peer).await {
            Ok(done) => return Ok(done),
            // The replica has not applied a merge yet, so routing the read again would only repeat this.
            Err(TxnError::Moved { known, .. }) if is_outdated(node, tablet, &known) => {}
            Err(TxnError::Moved { tablet, known }) => {
                node.tablet_map.learn(known.iter().cloned().map(DirectoryRow::Live));
                return Err(TxnError::Moved { tablet, known });
            }
            Err(
                TxnError::TooFresh { .. }
                | TxnError::NotLeader { .. }
                | TxnError::Unavailable { .. }
                | TxnError::Storage(_)
                | TxnError::Damaged(_)
                | TxnError::NoSuchTablet { .. },
            ) => {}
            Err(error) => return Err(error),
        }
        let now = node.env().moment();
        if peer != node.id() && now.since(began) > SLOW_FAILURE {
            node.hints.avoid(peer, now.plus(AVOIDED));
        }
    }
    node.at_leader(tablet, attempt).await
}

/// Whether the tablet map has a later descriptor of `tablet` than the one among those that a replica has sent.
fn is_outdated(node: &Node, tablet: TabletId, known: &[TabletDescriptor]) -> bool {
    let mapped = node.tablet_map.with_descriptor(tablet, |it| it.generation);
    known.iter().any(|it| it.id == tablet && Some(it.generation) < mapped)
}

/// See [`Node::at_lease_holder`].
pub(super) async fn at_lease_holder<T>(
    node: &Node,
    holder: NodeId,
    attempt: impl Future<Output = Result<T>>,
) -> Option<T> {
    let began = node.env().moment();
    let answer = attempt.await.ok();
    let now = node.env().moment();
    if answer.is_none() && holder != node.id() && now.since(began) > SLOW_FAILURE {
        node.hints.avoid(holder, now.plus(AVOIDED));
    }
    answer
}

/// See [`Node::lease_holder`].
pub(super) fn lease_holder(node: &Node, tablet: TabletId) -> Option<NodeId> {
    let descriptor = node.tablet_map.is_global(tablet).then(|| node.tablet_map.get(tablet))??;
    nearest(node, &descriptor).first().copied()
}

/// See [`Node::safe_time_near`].
pub(super) async fn safe_time_near(node: &Node, tablets: &[TabletId]) -> Result<Timestamp> {
    let safe = tablets.iter().map(|tablet| {
        let request = Request::Stale(Stale::SafeTime { tablet: *tablet });
        let ask = move |peer| ask(node, peer, *tablet, request.clone(), Effect::Repeatable);
        node.at_nearest(*tablet, ask)
    });
    let safe: Vec<Timestamp> = try_join_all(safe).await?;
    Ok(safe.into_iter().min().unwrap_or_else(|| node.clock().now().earliest.prev()))
}

/// A tablet's replicas, nearest first, except that currently avoided nodes come last.
fn nearest(node: &Node, descriptor: &TabletDescriptor) -> Vec<NodeId> {
    let now = node.env().moment();
    let mut replicas: Vec<NodeId> = descriptor.replicas().collect();
    replicas.sort_by_key(|peer| {
        let distance = node.roster.distance(*peer).unwrap_or(Duration::MAX);
        (node.hints.is_avoided(*peer, now), Reverse(*peer == node.id()), distance, *peer)
    });
    replicas
}
