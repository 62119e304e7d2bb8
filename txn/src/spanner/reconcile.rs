//! Brings this node's replicas into line with the tablet map.
//!
//! Creating and dropping a tablet changes a row of the map; opening and removing its replicas follows.
//! The node that made the change may fail in between, and another may miss both steps. So each node
//! periodically opens the replicas that the map assigns to it, and removes those of tablets that are
//! gone or have moved, if their leaders agree. It keeps a replica that the map does not list yet, and
//! asks the other members to open theirs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_storage::TabletId;
use meridian_truetime::EnvironmentExt;

use super::layout;
use super::replicas::is_stray;
use super::requests::Request;
use crate::api::TxnError;
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;

/// How long a leader may take to say whether it wants a replica.
const PATIENCE: Duration = Duration::from_secs(2);

pub(super) async fn follow_map(
    node: &Arc<Node>,
    listed: &BTreeSet<TabletId>,
) -> Result<(), TxnError> {
    for tablet in node.open_tablets() {
        if is_stray(node, &tablet) && !is_wanted(node, tablet.id()).await {
            node.spanner().replicas.remove_stray(node, tablet.id()).await?;
        }
    }
    for descriptor in node.tablet_map.all().iter() {
        let here = descriptor.replicas().any(|replica| replica == node.id());
        if here && node.tablet(descriptor.id).is_err() {
            match node.spanner().replicas.open(node, descriptor, false).await {
                Ok(()) => {
                    tracing::info!(node = %node.id(), tablet = %descriptor.id, "opens a replica");
                }
                // Another replica here has to catch up first.
                Err(error) => tracing::debug!(tablet = %descriptor.id, %error, "not opened yet"),
            }
        }
    }
    announce_unlisted(node, listed).await;
    Ok(())
}

/// Whether the tablet's leader counts on the replica here, for all that is known. The directory may
/// lag: a leader that has asked for the replica may have changed the tablet since, and be about to
/// make this node a member.
async fn is_wanted(node: &Arc<Node>, tablet: TabletId) -> bool {
    if node.tablet_map.is_gone(tablet) {
        return false;
    }
    let wants =
        ask_leader(node, tablet, Request::Wants { tablet, on: node.id() }, Effect::Repeatable);
    let asked = node.env().timeout(PATIENCE, Box::pin(wants)).await;
    !matches!(asked, Ok(Ok(false) | Err(TxnError::NoSuchTablet { .. })))
}

/// Asks the other voters to open the tablets that were split off here and are not in the directory.
///
/// Only its leader enters a tablet into the directory. A node that was rebuilt, or got the parent by
/// a snapshot, has not seen the split, and without that node there may be no majority to elect one.
async fn announce_unlisted(node: &Node, listed: &BTreeSet<TabletId>) {
    let states = node.open_tablets().into_iter().filter_map(|tablet| tablet.machine().state());
    let unlisted: Vec<_> = states
        .filter(|state| state.parent.is_some() && !state.retired)
        .map(|state| state.descriptor)
        .filter(|descriptor| !listed.contains(&descriptor.id))
        .collect();
    let requests = unlisted.iter().flat_map(|descriptor| {
        let others = descriptor.voters.iter().filter(|voter| **voter != node.id());
        others.map(move |voter| layout::ask_to_open(node, *voter, descriptor))
    });
    // What fails is asked again in the next round.
    join_all(requests.collect::<Vec<_>>()).await;
}
