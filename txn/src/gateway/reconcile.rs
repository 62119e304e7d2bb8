//! The periodic refresh of this node's tablet map, after which the engine opens and removes
//! replicas to match it.
//!
//! CREATE TABLE lists its tablet in the map as *planned*, and locks that row until its transaction
//! ends. If a row is still planned after a grace period and is not locked, the table was never
//! committed. The system tablet's leader then removes the tablet.

use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_truetime::Timestamp;

use super::system_writes::try_write_system;
use super::{Node, tablet_map};
use crate::api::{ReadSet, Result, TxnError};
use crate::tablets::map::{DirectoryRow, directory_delete, directory_key};

/// The interval between refreshes.
const INTERVAL: Duration = Duration::from_secs(3);

/// Runs until the node stops.
pub(crate) async fn run(node: Weak<Node>) {
    loop {
        let Some(node) = node.upgrade() else { return };
        let pause = node.env().tick(INTERVAL);
        if let Err(error) = reconcile(&node).await {
            tracing::debug!(node = %node.id(), %error, "could not compare replicas with the tablet map");
        }
        node.engine.maintenance.resume_changes(&node);
        drop(node);
        pause.await;
    }
}

/// How long CREATE TABLE has between adding a planned tablet's row to the map and locking that row.
/// After this time, an unlocked planned row may be removed.
const PLANNED: Duration = Duration::from_secs(15);

/// Removes planned tablets whose transactions ended without committing their tables.
async fn remove_unused_plans(node: &Arc<Node>, rows: &[(Timestamp, DirectoryRow)]) -> Result<()> {
    if !node.engine.maintenance.leads_map(node) {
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
        match try_write_system(node, reads, vec![directory_delete(descriptor.id)?]).await {
            Ok(_) => {
                tracing::info!(tablet = %descriptor.id, "removing a tablet whose table was never committed");
            }
            Err(TxnError::Locked | TxnError::Conflict) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn reconcile(node: &Arc<Node>) -> Result<()> {
    let rows = tablet_map::read_rows(node).await?;
    remove_unused_plans(node, &rows).await?;
    let listed = rows.iter().map(|(_, row)| row.tablet()).collect();
    node.tablet_map.learn_scanned(rows);
    node.engine.maintenance.follow_map(node, &listed).await
}
