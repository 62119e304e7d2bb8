//! Each node's own comparison of the directory with what it holds.
//!
//! Creating and dropping a tablet is a row in the directory; opening and removing its replicas
//! follows. Whoever did the first may die before the second, and a node may sleep through both, so
//! every node looks now and then: it opens replicas that the directory gives it and removes those
//! of tablets that are gone or have moved away, if their leaders agree. What the directory doesn't
//! know (yet) it does not remove, and asks the other members to open.
//!
//! The node that leads the system tablet gives up tablets that were planned for tables of which nothing
//! came: their rows are locked by no transaction any more.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp};

use crate::command::ReadSet;
use crate::directory::{DirectoryRow, SYSTEM_TABLET, directory_delete, directory_key};
use crate::error::TxnError;
use crate::node::Node;
use crate::tend::{is_stray, see_to};

/// Between two comparisons.
const INTERVAL: Duration = Duration::from_secs(3);

/// How long a leader may take to say whether it wants a replica.
const PATIENCE: Duration = Duration::from_secs(2);

/// Compares for as long as the node lives.
pub(crate) async fn run(node: Weak<Node>) {
    loop {
        let Some(node) = node.upgrade() else { return };
        let pause = node.env().sleep(INTERVAL);
        if let Err(error) = reconcile(&node).await {
            tracing::debug!(node = %node.id(), %error, "the directory could not be compared");
        }
        for tablet in node.open_tablets() {
            see_to(&node, tablet);
        }
        drop(node);
        pause.await;
    }
}

/// Whether the tablet's leader counts on the replica here, for all that is known. The directory may
/// lag: a leader that has asked for the replica may have changed the tablet since, and be about to
/// make this node a member.
async fn is_wanted(node: &Arc<Node>, tablet: TabletId) -> bool {
    if node.directory().is_gone(tablet) {
        return false;
    }
    let asked = node.env().timeout(PATIENCE, Box::pin(node.is_wanted(tablet, node.id()))).await;
    !matches!(asked, Ok(Ok(false) | Err(TxnError::NoSuchTablet { .. })))
}

/// Whoever plans a tablet has locked its row after so long.
const PLANNED: Duration = Duration::from_secs(15);

/// Gives up what was planned for tables that nobody creates any more.
async fn give_up_plans(
    node: &Arc<Node>,
    rows: &[(Timestamp, DirectoryRow)],
) -> Result<(), TxnError> {
    let leads = match node.calvin() {
        Some(calvin) => calvin.is_first(),
        None => node.tablet(SYSTEM_TABLET).is_ok_and(|system| system.replica().leads().is_some()),
    };
    if !leads {
        return Ok(());
    }
    let now = node.clock().now().earliest;
    for (version, row) in rows {
        let DirectoryRow::Planned { descriptor, since } = row else { continue };
        if now < since.plus(PLANNED + node.uncertainty().allowance() * 2) {
            continue;
        }
        let keys = vec![(directory_key(descriptor.id), Some(*version))];
        let reads = ReadSet { keys, ..ReadSet::default() };
        match node.write_if_free(reads, vec![directory_delete(descriptor.id)?]).await {
            Ok(_) => tracing::info!(tablet = %descriptor.id, "was planned for nothing"),
            Err(TxnError::Locked | TxnError::Conflict) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn reconcile(node: &Arc<Node>) -> Result<(), TxnError> {
    let rows = node.directory_rows().await?;
    give_up_plans(node, &rows).await?;
    let listed = rows.iter().map(|(_, row)| row.tablet()).collect();
    node.directory().learn(rows.into_iter().map(|(_, row)| row));
    if node.calvin().is_some() {
        return Ok(());
    }
    for tablet in node.open_tablets() {
        if is_stray(node, &tablet) && !is_wanted(node, tablet.id()).await {
            node.remove_stray(tablet.id()).await?;
        }
    }
    for descriptor in node.directory().all().iter() {
        let here = descriptor.replicas().any(|replica| replica == node.id());
        if here && node.tablet(descriptor.id).is_err() {
            match node.open_tablet(descriptor, false).await {
                Ok(()) => {
                    tracing::info!(node = %node.id(), tablet = %descriptor.id, "opens a replica");
                }
                // Another replica here has to catch up first.
                Err(error) => tracing::debug!(tablet = %descriptor.id, %error, "not opened yet"),
            }
        }
    }
    announce_unlisted(node, &listed).await;
    Ok(())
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
        others.map(move |voter| node.ask_to_open(*voter, descriptor))
    });
    // What fails is asked again in the next round.
    join_all(requests.collect::<Vec<_>>()).await;
}
