//! Periodic maintenance: moves each sequencer's voters and leader to their intended nodes, compares
//! the digests of the replicas' execution results, truncates the input logs, and runs MVCC garbage
//! collection, whose threshold is the *horizon*.
//!
//! An *input* is a transaction or maintenance task in the global order. Each node stores one
//! *partition* of the data. A lagging node can skip inputs by restoring a *checkpoint*, a copy of
//! the data of another node in its partition.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use meridian_storage::{KeyRange, WriteBatch};
use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::mpsc::UnboundedReceiver;

use super::events::{EXECUTOR, Event};
use super::gateway::sequence;
use super::groups::group_id;
use super::input::Task;
use super::node::Calvin;
use super::progress::{DONE, Done, record};
use super::requests::Request;
use super::{closing, input_log, relocation};
use crate::api::Result;
use crate::gateway::garbage::{self, find_horizon, scan_slice};
use crate::gateway::rpc::{Effect, ask};
use crate::gateway::{Node, sizes, tablet_map, tick_after};
use crate::sync::lock;
use crate::tablets::map::DirectoryRow;

/// The interval of maintenance rounds.
const INTERVAL: Duration = Duration::from_secs(1);

/// Spawns Calvin's background tasks.
pub(crate) fn start(
    node: &Arc<Node>,
    epochs: UnboundedReceiver<(usize, Timestamp)>,
    retention: Duration,
) {
    let weak = Arc::downgrade(node);
    node.spawn_vital("the epoch announcer", closing::announce(Weak::clone(&weak), epochs));
    node.spawn_vital("the epoch relay", closing::relay(Weak::clone(&weak)));
    node.spawn_vital("the sequencer upkeep", run(Weak::clone(&weak), retention));
    node.env().compute(sizes::run(Weak::clone(&weak)));
    node.env().compute(node.watchdog().vital("garbage collection", collect(weak, retention)));
}

/// Runs maintenance rounds until the node stops.
async fn run(node: Weak<Node>, retention: Duration) {
    let mut reported = Timestamp::MIN;
    while let Some(node) = tick_after(INTERVAL, &node).await {
        let calvin = node.calvin();
        for sequencer in calvin.sequencers.iter().filter(|it| it.replica.leader_term().is_some()) {
            relocation::reconfigure(&node, sequencer).await;
        }
        let done = calvin.progress().done;
        if done.through > reported {
            // Make the progress durable before reporting it, because peers may delete the inputs
            // that this node reports as executed.
            let safe = store_progress(calvin).is_ok() && node.flush().await.is_ok();
            // An unresponsive peer must not delay the round.
            let all = node.env().timeout(INTERVAL, Box::pin(report_progress(&node, done)));
            if safe && all.await == Ok(true) {
                reported = done.through;
            }
        }
        compare_digests(calvin, &node);
        if let Err(error) = truncate_logs(calvin, &node, retention) {
            tracing::debug!(%error, "could not truncate the sequencer log");
        }
    }
}

/// Removes old versions periodically. The leader of the first sequencer also advances the horizon
/// for all nodes.
async fn collect(node: Weak<Node>, retention: Duration) {
    let interval = (retention / 4).clamp(garbage::INTERVAL.0, garbage::INTERVAL.1);
    let (mut silent, mut before) = (BTreeSet::new(), Done::default());
    // `collected` is a horizon at which this node has no obsolete versions. `due` is the
    // timestamp that the horizon should eventually reach: that of the last executed input. It is
    // `None` while the horizon need not rise.
    let (mut collected, mut due) = (Timestamp::MIN, None);
    while let Some(node) = tick_after(interval, &node).await {
        let calvin = node.calvin();
        let (done, horizon) = {
            let progress = calvin.progress();
            (progress.done, progress.metadata.horizon)
        };
        // After a tablet moves to another partition, that partition's nodes fetch its row versions
        // as they were at the move. Do not collect while this node may still keep such rows for
        // them (`has_past`).
        if horizon > collected && !calvin.history().has_past() {
            match remove_old_versions(&node, horizon).await {
                Ok(through) => collected = through,
                Err(error) => tracing::debug!(%error, "old versions were not collected"),
            }
        }
        if done != before {
            due = Some(done.through);
        }
        let Some(wanted) = due.filter(|_| calvin.leads_first_sequencer()) else { continue };
        let Some(horizon) = find_horizon(&node, retention, &mut silent).await else { continue };
        // A lagging partition will ask for this partition's validation results on old inputs.
        // Recomputing those needs the old versions, so hold the horizon back.
        let needed = lagging_partition(calvin).map(|through| through.minus(retention));
        let horizon = horizon.min(calvin.visible()).min(needed.unwrap_or(Timestamp::MAX));
        match sequence_horizon(&node, horizon).await {
            Ok(()) => {
                // Raising the horizon is itself an input and advances `done`. Update `before`, so
                // that the next iteration does not take it for a reason to raise the horizon again.
                before = calvin.progress().done;
                due = due.filter(|_| horizon < wanted);
            }
            Err(error) => {
                tracing::debug!(%error, "could not agree on a garbage collection threshold");
            }
        }
    }
}

/// Removes the local versions that are obsolete at the horizon, in short scans with pauses between
/// them. Returns the highest horizon at which nothing more can be obsolete.
async fn remove_old_versions(node: &Arc<Node>, horizon: Timestamp) -> Result<Timestamp> {
    let mut through = node.calvin().visible().max(horizon);
    let mut next = Some(Vec::new());
    while let Some(start) = next.take() {
        let slice = scan_slice(node, &KeyRange::new(start.clone(), None), horizon)?;
        if slice.garbage > 0 {
            let mut batch = WriteBatch::new();
            batch.collect_garbage(KeyRange::new(start, slice.next.clone()), horizon);
            node.storage.data.commit(batch)?;
        }
        through = through.min(slice.live_through);
        slice.pause(node).await;
        next = slice.next;
    }
    Ok(through)
}

/// Submits an input that raises the horizon on all nodes. Then submits the removal of each tablet
/// whose table was dropped at or before the horizon.
async fn sequence_horizon(node: &Arc<Node>, horizon: Timestamp) -> Result<()> {
    if horizon > node.calvin().progress().metadata.horizon {
        sequence(node, Task::Collect(horizon)).await?;
    }
    for (_, row) in tablet_map::read_rows(node).await? {
        let DirectoryRow::Live(descriptor) = row else { continue };
        let dropped = node.calvin().progress().metadata.dropped(&descriptor);
        if dropped.is_some_and(|since| since <= horizon) {
            sequence(node, Task::Remove(descriptor)).await?;
        }
    }
    Ok(())
}

/// Sends this node's progress to all peers. Returns whether all acknowledged it.
async fn report_progress(node: &Node, done: Done) -> bool {
    let reported = node.roster.peers().into_iter().map(|peer| {
        let (from, through, digest) = (node.id(), done.through, done.digest);
        let request = Request::Executed { from, through, digest };
        ask::<()>(node, peer, group_id(0), request, Effect::Repeatable)
    });
    join_all(reported).await.iter().all(Result::is_ok)
}

/// Stores this node's execution progress. The stored value can lag, because inputs that concern
/// only other partitions advance the progress only in memory.
fn store_progress(calvin: &Calvin) -> Result<()> {
    let progress = calvin.progress();
    let mut batch = WriteBatch::new();
    batch.put_record(DONE, record(&progress.done));
    Ok(calvin.data.commit(batch)?)
}

/// Stops this node if at least half of its partition's replicas report a digest that differs from
/// its own. This node then cannot be in the majority.
fn compare_digests(calvin: &Calvin, node: &Node) {
    let mut reported = lock(&calvin.reported).clone();
    reported.retain(|other, _| calvin.partitions.other_replicas().any(|same| same == *other));
    let differing = calvin.progress().differing(&reported);
    let Some((other, through)) = differing.first().filter(|_| calvin.check().is_ok()) else {
        return;
    };
    let here = node.id();
    let why = format!("the replica on {here} has diverged from that on {other} as of {through}");
    if 2 * differing.len() > calvin.partitions.other_replicas().count() {
        tracing::error!("{why}: it has stopped executing and serving");
        calvin.watchdog.task_failed(EXECUTOR, &why);
        let _ = calvin.diverged.set(why);
    } else {
        tracing::warn!("{why}");
    }
}

/// How far the slowest other partition has executed, or `None` if no partition is behind this node.
/// A partition's progress is that of its most advanced node.
///
/// The inputs after the returned timestamp must be kept. That partition cannot skip them, because
/// it can get checkpoints only from its own nodes.
fn lagging_partition(calvin: &Calvin) -> Option<Timestamp> {
    let own = calvin.last();
    let reported = lock(&calvin.reported);
    let progress = |node| reported.get(&node).map_or(Timestamp::MIN, |reported| reported.0);
    Some(calvin.partitions.slowest_other(progress)).filter(|slowest| *slowest < own)
}

/// Deletes the epochs that all nodes have executed. Epochs older than the retention period are
/// deleted too, if the lagging nodes can restore a checkpoint from their partition instead.
fn truncate_logs(calvin: &Calvin, node: &Node, retention: Duration) -> Result<()> {
    let reported = lock(&calvin.reported).clone();
    let progress = |peer| reported.get(&peer).map_or(Timestamp::MIN, |reported| reported.0);
    let others = node.roster.peers().into_iter().map(progress);
    let own = calvin.progress().done.through;
    let through = others.min().unwrap_or(Timestamp::MAX).max(own.minus(retention)).min(own);
    let through = through.min(lagging_partition(calvin).unwrap_or(Timestamp::MAX));
    if calvin.history().has_past() && calvin.history().since() <= through {
        let _ = calvin.events.send(Event::Moved);
    }
    // The epoch that contains `through` may be only partly executed, so it is kept.
    let Some(through) = Some(calvin.calendar.last_ended(through)).filter(|t| *t > Timestamp::MIN)
    else {
        return Ok(());
    };
    let (view, mut batch) = (calvin.data.snapshot()?, WriteBatch::new());
    for index in 0..calvin.sequencers.len() {
        input_log::truncate(&view, calvin.calendar, index, through, &mut batch)?;
    }
    if batch.is_empty() {
        return Ok(());
    }
    // Store the progress in the same batch, so that a restart never needs a deleted epoch.
    let progress = calvin.progress();
    batch.put_record(DONE, record(&progress.done));
    Ok(calvin.data.commit(batch)?)
}
