//! MVCC garbage collection: old versions are removed after the retention period (Corbett et al.,
//! *Spanner*, OSDI 2012, section 4.1.4).
//!
//! # What is promised
//!
//! A read at a timestamp within the *retention period* finds what was there, and so does one that has begun
//! within it (`crate::tablets::protected_timestamps`). One at an older timestamp finds the same or is refused
//! ([`TxnError::TooOld`]); it is never answered from a part of it.
//!
//! The leader of a tablet looks through it now and then, a slice at a time, and where there is
//! something to collect, logs an entry for that slice ([`Command::Collect`]), which every replica
//! applies alike. The entry names the *horizon*, up to which nothing but the newest version of each
//! key is kept. It lies below `TT.now().earliest` by the retention period, not above what anybody reads,
//! and where a timestamp is closed (`crate::spanner::safe_time`): no write lands below it later. The tablet's state
//! keeps the highest horizon, and every read at a timestamp that a client names, at the leader or not, is
//! held against the one in the view that it reads.
//!
//! A tablet that nobody has written to since its leader last looked costs a look at two counters, and
//! where nothing is to be collected, nothing is logged.
//!
//! # Caveats
//!
//! * A new leader looks through its tablet once, written to or not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_replication::Generation;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::command::Command;
use super::tablet::{Tablet, commands, reads};
use crate::api::TxnError;
use crate::gateway::garbage::{INTERVAL, find_horizon, look_at};
use crate::gateway::{Node, tick_after};

/// How long a tablet's log may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// How far a tablet was looked through while this node leads it and its range stays the same.
#[derive(Clone, Copy, Debug)]
struct Looked {
    term: u64,
    generation: Generation,
    /// Nothing is to be collected below.
    through: Timestamp,
}

/// Collects for as long as the node lives.
pub(crate) async fn run(node: Weak<Node>, retention: Duration) {
    let interval = (retention / 4).clamp(INTERVAL.0, INTERVAL.1);
    let mut looked: BTreeMap<TabletId, Looked> = BTreeMap::new();
    let mut silent = BTreeSet::new();
    while let Some(node) = tick_after(interval, &node).await {
        let tablets = node.open_tablets();
        looked.retain(|id, _| tablets.binary_search_by_key(id, Tablet::id).is_ok());
        let due = tablets.into_iter().filter_map(|tablet| Some((due(&tablet, &looked)?, tablet)));
        let due: Vec<(Looked, Tablet)> = due.collect();
        if due.is_empty() {
            continue;
        }
        let Some(horizon) = find_horizon(&node, retention, &mut silent).await else { continue };
        for (before, tablet) in due {
            match look(&node, &tablet, horizon, before).await {
                Ok(now) => drop(looked.insert(tablet.id(), now)),
                Err(error) => tracing::debug!(tablet = %tablet.id(), %error, "was not collected"),
            }
        }
    }
}

/// How far a tablet was looked through, if this node leads it and it was written to since.
fn due(tablet: &Tablet, looked: &BTreeMap<TabletId, Looked>) -> Option<Looked> {
    let (term, (generation, last_write)) =
        tablet.replica().leader_term().zip(tablet.machine().progress())?;
    let before = looked.get(&tablet.id()).filter(|l| (l.term, l.generation) == (term, generation));
    let through = before.map_or(Timestamp::MIN, |looked| looked.through);
    (through < last_write).then_some(Looked { term, generation, through })
}

/// Looks through one tablet; how far it has come.
async fn look(
    node: &Arc<Node>,
    tablet: &Tablet,
    horizon: Timestamp,
    before: Looked,
) -> Result<Looked, TxnError> {
    let id = tablet.id();
    let closed = reads::close_timestamp(tablet, node.clock().now().earliest.prev());
    let horizon = closed.map_or(Timestamp::MIN, |(_, closed)| horizon.min(closed.at));
    if horizon <= before.through {
        return Ok(before);
    }
    let range = tablet.descriptor().range;
    let mut next = Some(range.start.clone());
    while let Some(start) = next.take() {
        let rest = KeyRange::new(start.clone(), range.end.clone());
        let slice = look_at(node, &rest, horizon)?;
        if slice.garbage > 0 {
            let range = KeyRange::new(start, slice.next.clone().or_else(|| range.end.clone()));
            let collect = Command::Collect { horizon, range };
            let done = node.env().timeout(PATIENCE, commands::run(tablet, collect)).await;
            let late = |late: meridian_truetime::Elapsed| TxnError::Unavailable {
                tablet: id,
                reason: late.to_string(),
            };
            done.map_err(late)??;
        }
        slice.rest(node).await;
        next = slice.next;
    }
    Ok(Looked { through: horizon, ..before })
}
