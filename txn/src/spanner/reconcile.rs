//! Brings this node's replicas into line with the tablet map.
//!
//! Creating or dropping a tablet first changes the map, and then opens or removes replicas. A
//! failure can prevent the second step. Each node therefore periodically opens the replicas that
//! the map assigns to it, and removes those that the map and the tablet's leader no longer list. A
//! node keeps its replica of a new tablet that the map does not list yet.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_storage::TabletId;
use meridian_truetime::EnvironmentExt;

use super::layout;
use super::replicas::is_stray;
use super::requests::Request;
use crate::api::{Result, TxnError};
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;

/// How long to wait for a leader's answer to whether it still needs a replica.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn follow_map(node: &Arc<Node>, listed: &BTreeSet<TabletId>) -> Result<()> {
    for tablet in node.open_tablets().values() {
        if is_stray(node, tablet) && !is_wanted(node, tablet.id()).await {
            node.spanner().replicas.remove_stray(node, tablet.id()).await?;
        }
    }
    for descriptor in node.tablet_map.all().iter() {
        let here = descriptor.replicas().any(|replica| replica == node.id());
        if here && !node.open_tablets().contains_key(&descriptor.id) {
            match node.spanner().replicas.open(node, descriptor).await {
                Ok(()) => {
                    tracing::info!(node = %node.id(), tablet = %descriptor.id, "opened a replica");
                }
                // A local replica that has not applied a split may still cover this tablet's keys.
                // The next periodic call of this function tries again.
                Err(error) => tracing::debug!(tablet = %descriptor.id, %error, "not opened yet"),
            }
        }
    }
    announce_unlisted(node, listed).await;
    Ok(())
}

/// Whether the tablet's leader may still need the local replica. The tablet map can lag, and the
/// leader may be about to add this node to the group.
async fn is_wanted(node: &Arc<Node>, tablet: TabletId) -> bool {
    if node.tablet_map.is_gone(tablet) {
        return false;
    }
    let wants =
        ask_leader(node, tablet, Request::Wants { tablet, on: node.id() }, Effect::Repeatable);
    let asked = node.env().timeout(TIMEOUT, Box::pin(wants)).await;
    !matches!(asked, Ok(Ok(false) | Err(TxnError::NoSuchTablet { .. })))
}

/// Asks the other voters to open the tablets that were split off here and are not in the tablet map
/// yet.
///
/// A new tablet enters the map only once it has a leader. A node that was rebuilt, or received the
/// parent tablet as a Raft snapshot, never applied the split, and so has no replica of the new
/// tablet. Without that replica there may be no majority to elect a leader.
async fn announce_unlisted(node: &Node, listed: &BTreeSet<TabletId>) {
    let unlisted: Vec<_> = node
        .open_tablets()
        .iter()
        .filter(|(id, _)| !listed.contains(id) && !node.tablet_map.is_gone(**id))
        .filter_map(|(_, tablet)| tablet.machine().state())
        .filter(|state| state.parent.is_some() && !state.retired)
        .map(|state| state.descriptor)
        .collect();
    let requests = unlisted.iter().flat_map(|descriptor| {
        let others = descriptor.voters.iter().filter(|voter| **voter != node.id());
        others.map(move |voter| layout::ask_to_open(node, *voter, descriptor))
    });
    // Ignore failures: this function runs periodically, and will send the requests again.
    join_all(requests.collect::<Vec<_>>()).await;
}
