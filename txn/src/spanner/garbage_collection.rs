//! MVCC garbage collection: old versions are removed after the retention period (Corbett et al.,
//! *Spanner*, OSDI 2012, section 4.1.4).
//!
//! A tablet's leader periodically scans the tablet in *slices*, key ranges of limited size. For
//! each slice with obsolete versions it logs a [`Command::Collect`], which all replicas apply. The
//! entry names the *horizon*: at or below it, only the newest version of each key is kept. The
//! horizon is at most
//!
//! * `TT.now().earliest` minus the retention period,
//! * the timestamp of the oldest running read ([`crate::tablets::protected_timestamps`]), and
//! * the tablet's [closed timestamp](super::safe_time), so that no write lands below the horizon.
//!
//! The horizon is part of the tablet's replicated state. Every read checks it in the same storage
//! snapshot as the rows, so a read that is too old fails with [`TxnError::TooOld`] and never
//! returns partial data.
//!
//! A scan also finds when the next version becomes obsolete. The tablet is not scanned again until the
//! horizon reaches that time or a later write, except once by each new leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_replication::Generation;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::command::Command;
use super::tablet::{Tablet, commands, reads};
use crate::api::{Result, TxnError};
use crate::gateway::garbage::{INTERVAL, find_horizon, scan_slice};
use crate::gateway::{Node, tick_after};

/// The timeout for logging the collection of one slice.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A tablet's collection progress. It is reset when the leader or the descriptor changes.
#[derive(Clone, Copy, Debug)]
struct Progress {
    term: u64,
    generation: Generation,
    /// No version is obsolete at this horizon.
    through: Timestamp,
}

/// Periodically collects garbage in the tablets that this node leads, until the node stops.
pub(crate) async fn run(node: Weak<Node>, retention: Duration) {
    let interval = (retention / 4).clamp(INTERVAL.0, INTERVAL.1);
    let mut progress: BTreeMap<TabletId, Progress> = BTreeMap::new();
    let mut silent = BTreeSet::new();
    while let Some(node) = tick_after(interval, &node).await {
        let tablets = node.open_tablets();
        progress.retain(|id, _| tablets.contains_key(id));
        let due = tablets.values().filter_map(|it| Some((due(it, &progress)?, it.clone())));
        let due: Vec<(Progress, Tablet)> = due.collect();
        drop(tablets);
        if due.is_empty() {
            continue;
        }
        let Some(horizon) = find_horizon(&node, retention, &mut silent).await else { continue };
        for (before, tablet) in due {
            match collect(&node, &tablet, horizon, before).await {
                Ok(now) => drop(progress.insert(tablet.id(), now)),
                Err(error) => {
                    tracing::debug!(tablet = %tablet.id(), %error, "garbage collection failed");
                }
            }
        }
    }
}

/// Returns the tablet's progress if another pass is due: this node leads the tablet, and the tablet
/// has writes above [`Progress::through`]. During a load, a slice would have to pass all its hidden rows.
fn due(tablet: &Tablet, progress: &BTreeMap<TabletId, Progress>) -> Option<Progress> {
    let (term, (generation, last_write)) =
        tablet.replica().leader_term().zip(tablet.machine().progress())?;
    let before =
        progress.get(&tablet.id()).filter(|l| (l.term, l.generation) == (term, generation));
    let through = before.map_or(Timestamp::MIN, |progress| progress.through);
    (through < last_write && !tablet.is_loading()).then_some(Progress { term, generation, through })
}

/// Collects the garbage of one tablet, and returns the new progress.
async fn collect(
    node: &Arc<Node>,
    tablet: &Tablet,
    horizon: Timestamp,
    before: Progress,
) -> Result<Progress> {
    let id = tablet.id();
    let closed = reads::close_timestamp(tablet, node.clock().now().earliest.prev());
    // The scan sees every write up to the closed timestamp.
    let mut through = closed.map_or(Timestamp::MIN, |(_, closed)| closed.at);
    let horizon = horizon.min(through);
    if horizon <= before.through {
        return Ok(before);
    }
    let range = tablet.descriptor().range;
    let mut next = Some(range.start.clone());
    while let Some(start) = next.take() {
        let rest = KeyRange::new(start.clone(), range.end.clone());
        let slice = scan_slice(node, &rest, horizon)?;
        if slice.garbage > 0 {
            let range = KeyRange::new(start, slice.next.clone().or_else(|| range.end.clone()));
            let collect = Command::Collect { horizon, range };
            let done = node.env().timeout(TIMEOUT, commands::run(tablet, collect)).await;
            let late = |late: meridian_truetime::Elapsed| TxnError::Unavailable {
                tablet: id,
                reason: late.to_string(),
            };
            done.map_err(late)??;
        }
        through = through.min(slice.live_through);
        slice.pause(node).await;
        next = slice.next;
    }
    Ok(Progress { through, ..before })
}
