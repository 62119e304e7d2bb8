//! The replica consistency check for a cluster without traffic: every tablet is where the tablet
//! map says, its replicas have the same rows, and no node holds anything else.
//!
//! It is for tests and tools that have all nodes of one cluster in one process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::EnvironmentExt;

use crate::api::{Result, TabletStatus, TxnError};
use crate::gateway::{Node, tablet_map};
use crate::tablets::map::{DirectoryRow, SYSTEM_TABLET};

/// The pause between two checks.
const INTERVAL: Duration = Duration::from_millis(500);

/// Waits until the cluster of these nodes has converged.
///
/// # Errors
/// Describes a remaining inconsistency, if the cluster has not converged within `timeout`.
pub async fn wait(nodes: &[Arc<Node>], timeout: Duration) -> Result<(), String> {
    wait_until(nodes, timeout, true).await
}

/// Waits until all replicas are on the nodes that the tablet map lists, and have applied their
/// logs. Unlike [`wait`], this function does not compare their rows.
///
/// # Errors
/// Describes a condition that is still unmet after `timeout`.
pub async fn wait_for_logs(nodes: &[Arc<Node>], timeout: Duration) -> Result<(), String> {
    wait_until(nodes, timeout, false).await
}

async fn wait_until(
    nodes: &[Arc<Node>],
    timeout: Duration,
    compares_rows: bool,
) -> Result<(), String> {
    let Some(first) = nodes.first() else { return Ok(()) };
    let give_up = first.env().moment().plus(timeout);
    loop {
        let why = match check(nodes, compares_rows).await {
            Ok(()) => return Ok(()),
            Err(why) => why,
        };
        if first.env().moment() > give_up {
            return Err(why);
        }
        first.env().sleep(INTERVAL).await;
    }
}

/// The status of all replicas on these nodes, by tablet.
///
/// # Errors
/// When data can't be read.
pub fn replicas(nodes: &[Arc<Node>]) -> Result<BTreeMap<TabletId, Vec<TabletStatus>>> {
    let mut found: BTreeMap<TabletId, Vec<TabletStatus>> = BTreeMap::new();
    for node in nodes {
        for status in node.replicas()? {
            found.entry(status.descriptor.id).or_default().push(status);
        }
    }
    Ok(found)
}

async fn check(nodes: &[Arc<Node>], compares_rows: bool) -> Result<(), String> {
    let text = |error: TxnError| error.to_string();
    let Some(first) = nodes.first() else { return Ok(()) };
    let mut known = Vec::new();
    for (_, row) in tablet_map::read_rows(first).await.map_err(text)? {
        match row {
            DirectoryRow::Live(mut descriptor) => {
                first.engine.layout.locate(&mut descriptor);
                known.push(descriptor);
            }
            DirectoryRow::Planned { descriptor, .. } => {
                return Err(format!("{} is planned", descriptor.id));
            }
            DirectoryRow::Gone { .. } => {}
        }
    }
    first.engine.maintenance.check_converged(nodes)?;
    let mut held = replicas(nodes).map_err(text)?;
    if let Some(system) = held.remove(&SYSTEM_TABLET) {
        compare(nodes, &system[0].descriptor, &system, compares_rows)?;
    }
    for descriptor in &known {
        compare(
            nodes,
            descriptor,
            &held.remove(&descriptor.id).unwrap_or_default(),
            compares_rows,
        )?;
    }
    match held.keys().next() {
        Some(stray) => Err(format!("{stray} is not in the tablet map")),
        None => Ok(()),
    }
}

fn compare(
    nodes: &[Arc<Node>],
    known: &TabletDescriptor,
    held: &[TabletStatus],
    compares_rows: bool,
) -> Result<(), String> {
    let id = known.id;
    let mut wanted: Vec<NodeId> = known.replicas().collect();
    let mut found: Vec<NodeId> = held.iter().map(|status| status.node).collect();
    wanted.sort_unstable();
    found.sort_unstable();
    if wanted != found {
        return Err(format!("{id} should be on {wanted:?}, is on {found:?}"));
    }
    let last = held.iter().map(|status| status.last_index).max().unwrap_or(0);
    let mut rows = None;
    for status in held {
        if status.descriptor != *known {
            return Err(format!("{id}: {:?}, not {known:?}", status.descriptor));
        }
        if status.applied_index < last {
            return Err(format!("{id} lags on {}", status.node));
        }
        if !compares_rows {
            continue;
        }
        let versions = versions(nodes, status.node, known)?;
        match &rows {
            None => rows = Some(versions),
            Some(rows) if *rows == versions => {}
            Some(rows) => {
                let other = rows.iter().find(|row| !versions.contains(row));
                let own = versions.iter().find(|row| !rows.contains(row));
                return Err(format!(
                    "{id}: the rows on {} differ: {own:?} is only there, {other:?} is not",
                    status.node
                ));
            }
        }
    }
    Ok(())
}

type Version = (Vec<u8>, meridian_truetime::Timestamp, Option<Vec<u8>>);

/// All versions of a tablet's rows on a node.
fn versions(
    nodes: &[Arc<Node>],
    node: NodeId,
    tablet: &TabletDescriptor,
) -> Result<Vec<Version>, String> {
    let text = |error: meridian_storage::StorageError| error.to_string();
    let node = nodes.iter().find(|other| other.id() == node).ok_or("a node is missing")?;
    let view = node.storage.data.snapshot().map_err(text)?;
    if !view.hidden_ranges(&tablet.range).is_empty() {
        return Err(format!("{} has the hidden rows of a load on {}", tablet.id, node.id()));
    }
    view.versions_with_hidden(&tablet.range).map_err(text)?.collect::<Result<_, _>>().map_err(text)
}
