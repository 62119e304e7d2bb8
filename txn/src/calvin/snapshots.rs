//! Snapshot reads: waits until the *inputs* (transactions and maintenance tasks) up to a timestamp
//! are executed, and checks whether a transaction's earlier reads are still valid.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select, try_join_all};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use tokio::sync::oneshot;

use super::events::Event;
use super::input::Change;
use super::node::{Calvin, READ_TIMEOUT};
use super::reads::Read;
use super::requests::{PartitionRequest, SequencerRequest, ask_sequencer};
use super::{closing, partitions, votes};
use crate::api::{Columns, LockEpoch, Result, TabletRead, TxnError};
use crate::gateway::rpc::Effect;
use crate::gateway::{Node, routing};

/// A timestamp at which this node sees every commit that any node acknowledged before the call.
pub(super) async fn present(node: &Node) -> Result<Timestamp> {
    let calvin = node.calvin();
    let (sequencers, began) = (0..calvin.sequencers.len(), node.env().moment());
    let last = sequencers
        .map(|index| ask_sequencer(node, index, SequencerRequest::Last, Effect::Repeatable));
    let last: Vec<Timestamp> = try_join_all(last).await?;
    let last = last.into_iter().max().unwrap_or_default();
    // Executing the input at `last` may require the other sequencers to close (log) its epoch. They
    // need no request to do so: every node replicates every sequencer's log, and a sequencer's
    // leader closes an epoch when it sees input for that epoch in any log.
    calvin.reached(last).await.inspect(|_| calvin.confirmations.record(began))
}

/// A snapshot in which these ranges have all writes up to `at`.
async fn view(
    node: &Node,
    at: Timestamp,
    ranges: &[&KeyRange],
    hold: Option<LockEpoch>,
) -> Result<TabletRead> {
    let calvin = node.calvin();
    let snapshot = loop {
        if calvin.visible() >= at {
            break calvin.snapshot().await?;
        }
        let restores = *calvin.restores.borrow();
        let (reader, ready) = oneshot::channel();
        let ranges = ranges.iter().copied().cloned().collect();
        let _ = calvin.events.send(Event::Read(Read { at, ranges, reader }));
        match select(ready, Box::pin(closing::await_executed(node, at, READ_TIMEOUT))).await {
            Either::Left((Ok(()), _)) => {
                let snapshot = calvin.snapshot().await?;
                // Try again if this node has meanwhile replaced its data with a checkpoint from
                // another replica. The checkpoint may lack writes that this read waited for, if
                // this node had executed them ahead of earlier inputs.
                if *calvin.restores.borrow() == restores {
                    break snapshot;
                }
            }
            Either::Left((Err(_), executed)) => executed.await?,
            Either::Right((executed, _)) => executed?,
        }
    };
    let horizon = calvin.progress().metadata.horizon;
    if at < horizon {
        return Err(TxnError::TooOld { tablet: TabletId::new(0), horizon });
    }
    Ok(TabletRead { at, hold, lock_wait: Duration::ZERO, snapshot })
}

/// Reads ranges at a timestamp. Fails with [`TxnError::Moved`] if they are in another partition.
pub(super) async fn read(
    node: &Node,
    tablet: TabletId,
    at: Timestamp,
    ranges: &[&KeyRange],
    hold: Option<LockEpoch>,
) -> Result<TabletRead> {
    let calvin = node.calvin();
    loop {
        let history = calvin.history();
        let read = view(node, at, ranges, hold).await?;
        // If the tablets changed meanwhile, the snapshot may lack rows that have moved, so read
        // again.
        if !Arc::ptr_eq(&history, &calvin.history()) {
            continue;
        }
        if history.have(&calvin.partitions, ranges.iter().copied(), at) {
            return Ok(read);
        }
        let mut known = partitions::live(&read.snapshot, Timestamp::MAX)?;
        known.retain(|other| ranges.iter().any(|range| other.range.overlaps(range)));
        return Err(TxnError::Moved { tablet, known });
    }
}

/// Reads at `at`, or at the garbage collection horizon if that is later. The horizon can pass `at`
/// after the caller has chosen it, if this node restores a checkpoint from another replica.
pub(super) async fn read_at_least(
    node: &Node,
    tablet: TabletId,
    mut at: Timestamp,
    range: &KeyRange,
) -> Result<TabletRead> {
    loop {
        match read(node, tablet, at, &[range], None).await {
            Err(TxnError::TooOld { horizon, .. }) => at = horizon,
            read => return read,
        }
    }
}

/// Whether a transaction's reads and schema versions are still current.
pub(super) async fn is_unchanged(node: &Node, change: &Change) -> Result<bool> {
    if change.reads.ranges.is_empty() && change.schema.is_empty() {
        return Ok(true);
    }
    let now = present(node).await?;
    for planned in &change.schema {
        node.calvin().check_schema(*planned, now)?;
    }
    is_unchanged_at(node, change, now).await
}

/// Whether a transaction's reads would have the same results at `now`.
pub(super) async fn is_unchanged_at(node: &Node, change: &Change, now: Timestamp) -> Result<bool> {
    let ranges: Vec<_> =
        change.read_ranges().map(|(range, columns)| (range.clone(), columns)).collect();
    is_unchanged_between(node, &ranges, change.reads.at, now).await
}

/// Whether these columns of ranges have not changed in `(since, now]`. Also returns false if
/// garbage collection or a tablet move has left a partition unable to tell.
pub(super) async fn is_unchanged_between(
    node: &Node,
    ranges: &[(KeyRange, Columns)],
    since: Timestamp,
    now: Timestamp,
) -> Result<bool> {
    let calvin = node.calvin();
    if ranges.is_empty() {
        return Ok(true);
    }
    if calvin.partitions.is_unpartitioned() {
        return is_unchanged_locally(calvin, ranges, since, now).await;
    }
    let mut parts: BTreeMap<Vec<NodeId>, Vec<_>> = BTreeMap::new();
    let tablets = calvin.tablets();
    for (range, columns) in ranges {
        for (tablet, part) in tablets.parts(range) {
            parts.entry(calvin.partitions.holders(tablet)).or_default().push((part, *columns));
        }
    }
    let asked = parts.into_iter().map(async |(holders, ranges)| {
        let asked = |peer| {
            let question =
                PartitionRequest::Unchanged { ranges: ranges.clone(), since, until: now };
            async move { votes::ask_peer(calvin, peer, &question).await }
        };
        routing::at_copies(node, &holders, asked).await
    });
    let unchanged: Vec<bool> = try_join_all(asked).await?;
    Ok(unchanged.into_iter().all(|unchanged| unchanged))
}

/// Whether these columns of ranges in this node's partition have not changed in `(since, until]`.
/// Also returns false if this node cannot tell.
pub(super) async fn is_unchanged_locally(
    calvin: &Calvin,
    ranges: &[(KeyRange, Columns)],
    since: Timestamp,
    until: Timestamp,
) -> Result<bool> {
    let history = calvin.history();
    let view = calvin.view(until).await?;
    // Garbage collection may have removed the tombstones that would show a deletion, so report the
    // ranges as changed.
    if since < calvin.progress().metadata.horizon {
        return Ok(false);
    }
    // Also assume a change if the snapshot may lack rows that have moved into or out of this
    // partition.
    if !Arc::ptr_eq(&history, &calvin.history())
        || !history.have(&calvin.partitions, ranges.iter().map(|it| &it.0), until)
    {
        return Ok(false);
    }
    for (range, columns) in ranges {
        if columns.differ(&view, range, since, until)? {
            return Ok(false);
        }
    }
    Ok(true)
}
