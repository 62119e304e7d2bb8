//! Snapshot reads: waits until the inputs up to a timestamp are executed, and checks whether earlier
//! reads are still valid.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select, try_join_all};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use tokio::sync::oneshot;

use super::events::Event;
use super::input::Change;
use super::node::{Calvin, READ};
use super::reads::Read;
use super::requests::{Ask, Question, ask_sequencer};
use super::{closing, partitions, votes};
use crate::api::{LockEpoch, TabletRead, TxnError};
use crate::gateway::rpc::Effect;
use crate::gateway::{Node, routing};

/// A timestamp at which this node sees everything that was acknowledged before the call, anywhere.
pub(super) async fn present(node: &Node) -> Result<Timestamp, TxnError> {
    let calvin = node.calvin();
    let (places, began) = (0..calvin.sequencers.len(), node.env().moment());
    let last = places.map(|place| ask_sequencer(node, place, Ask::Last, Effect::Repeatable));
    let last: Vec<Timestamp> = try_join_all(last).await?;
    let last = last.into_iter().max().unwrap_or_default();
    // Whoever has no input in that epoch closes it without being asked.
    calvin.reached(last).await.inspect(|_| calvin.confirmations.record(began))
}

/// A view in which these ranges have everything up to a timestamp.
async fn view(
    node: &Node,
    at: Timestamp,
    ranges: &[&KeyRange],
    hold: Option<LockEpoch>,
) -> Result<TabletRead, TxnError> {
    let calvin = node.calvin();
    let snapshot = loop {
        if calvin.visible() >= at {
            break calvin.snapshot().await?;
        }
        let copies = *calvin.copies.borrow();
        let (reader, ready) = oneshot::channel();
        let ranges = ranges.iter().copied().cloned().collect();
        let _ = calvin.events.send(Event::Read(Read { at, ranges, reader }));
        match select(ready, Box::pin(closing::await_executed(node, at, READ))).await {
            Either::Left((Ok(()), _)) => {
                let snapshot = calvin.snapshot().await?;
                // Another node's copy may lack what was done here out of order.
                if *calvin.copies.borrow() == copies {
                    break snapshot;
                }
            }
            Either::Left((Err(_), executed)) => executed.await?,
            Either::Right((executed, _)) => executed?,
        }
    };
    let horizon = calvin.progress().rules.horizon;
    if at < horizon {
        return Err(TxnError::TooOld { tablet: TabletId::new(0), horizon });
    }
    Ok(TabletRead { at, hold, lock_wait: Duration::ZERO, snapshot })
}

/// A view of these ranges of a tablet, if this node has it.
pub(super) async fn read(
    node: &Node,
    tablet: TabletId,
    at: Timestamp,
    ranges: &[&KeyRange],
    hold: Option<LockEpoch>,
) -> Result<TabletRead, TxnError> {
    let calvin = node.calvin();
    loop {
        let maps = calvin.maps();
        let read = view(node, at, ranges, hold).await?;
        // Else what has come here since, or gone, may be missing in the view.
        if !Arc::ptr_eq(&maps, &calvin.maps()) {
            continue;
        }
        if maps.have(&calvin.partitions, ranges.iter().copied(), at) {
            return Ok(read);
        }
        let mut known = partitions::live(&read.snapshot, Timestamp::MAX)?;
        known.retain(|other| ranges.iter().any(|range| other.range.overlaps(range)));
        return Err(TxnError::Moved { tablet, known });
    }
}

/// The same at `at`, or later if that is below the horizon. A node that was away can get
/// another node's rows and horizon after the timestamp was chosen.
pub(super) async fn read_at_least(
    node: &Node,
    tablet: TabletId,
    mut at: Timestamp,
    range: &KeyRange,
) -> Result<TabletRead, TxnError> {
    loop {
        match read(node, tablet, at, &[range], None).await {
            Err(TxnError::TooOld { horizon, .. }) => at = horizon,
            read => return read,
        }
    }
}

/// Whether everything that was read at a timestamp is so still, and means the same.
pub(super) async fn is_unchanged(node: &Node, change: &Change) -> Result<bool, TxnError> {
    if change.reads.ranges.is_empty() && change.schema.is_empty() {
        return Ok(true);
    }
    let now = present(node).await?;
    for planned in &change.schema {
        node.calvin().check_schema(*planned, now)?;
    }
    is_unchanged_between(node, &change.reads.ranges, change.reads.at, now).await
}

/// Whether no row of these ranges was written after `since` and up to `now`.
pub(super) async fn is_unchanged_between(
    node: &Node,
    ranges: &[KeyRange],
    since: Timestamp,
    now: Timestamp,
) -> Result<bool, TxnError> {
    let calvin = node.calvin();
    if ranges.is_empty() {
        return Ok(true);
    }
    if calvin.partitions.is_whole() {
        return is_unchanged_locally(calvin, ranges, since, now).await;
    }
    let mut parts: BTreeMap<Vec<NodeId>, Vec<KeyRange>> = BTreeMap::new();
    let tablets = calvin.tablets();
    for (tablet, range) in ranges.iter().flat_map(|range| tablets.parts(range)) {
        parts.entry(calvin.partitions.holders(tablet)).or_default().push(range);
    }
    let asked = parts.into_iter().map(async |(holders, ranges)| {
        let asked = |peer| {
            let question = Question::Unchanged(ranges.clone(), since, now);
            async move { votes::ask_peer(calvin, peer, &question).await }
        };
        routing::at_copies(node, &holders, asked).await
    });
    let unchanged: Vec<bool> = try_join_all(asked).await?;
    Ok(unchanged.into_iter().all(|unchanged| unchanged))
}

/// Whether nothing in these ranges has changed behind `since`, up to `until`.
pub(super) async fn is_unchanged_locally(
    calvin: &Calvin,
    ranges: &[KeyRange],
    since: Timestamp,
    until: Timestamp,
) -> Result<bool, TxnError> {
    let maps = calvin.maps();
    let view = calvin.view(until).await?;
    // What was removed since may be gone without a trace.
    if since < calvin.progress().rules.horizon {
        return Ok(false);
    }
    // Rows may have come here, or gone, without a trace in the view.
    if !Arc::ptr_eq(&maps, &calvin.maps()) || !maps.have(&calvin.partitions, ranges, until) {
        return Ok(false);
    }
    for range in ranges {
        if view.changed_between(range, since, until.next())? {
            return Ok(false);
        }
    }
    Ok(true)
}
