//! Periodic maintenance: keeps each sequencer where it should be, compares the digests of
//! replicas, truncates the input logs, and runs MVCC garbage collection.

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
use crate::api::TxnError;
use crate::gateway::garbage::{self, find_horizon, look_at};
use crate::gateway::rpc::{Effect, ask};
use crate::gateway::{Node, tablet_map, tick_after};
use crate::sync::lock;
use crate::tablets::map::DirectoryRow;

/// Between two looks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Begins what goes on for as long as a node lives that sequences its input.
pub(crate) fn start(
    node: &Arc<Node>,
    epochs: UnboundedReceiver<(usize, Timestamp)>,
    retention: Duration,
) {
    let weak = Arc::downgrade(node);
    node.spawn_vital("the epoch announcer", closing::spread(Weak::clone(&weak), epochs));
    node.spawn_vital("the epoch relay", closing::relay(Weak::clone(&weak)));
    node.spawn_vital("the sequencer upkeep", run(Weak::clone(&weak), retention));
    node.env().compute(node.watchdog().vital("garbage collection", collect(weak, retention)));
}

/// Sees to it for as long as the node lives.
async fn run(node: Weak<Node>, retention: Duration) {
    let mut told = Timestamp::MIN;
    while let Some(node) = tick_after(INTERVAL, &node).await {
        let calvin = node.calvin();
        for sequencer in calvin.sequencers.iter().filter(|it| it.replica.leader_term().is_some()) {
            relocation::reconfigure(&node, sequencer).await;
        }
        let done = calvin.progress().done;
        if done.through > told {
            // What is said to others must not be lost in a crash: they forget the input.
            let safe = store_progress(calvin).is_ok() && node.flush().await.is_ok();
            // Who doesn't answer holds up nobody.
            let all = node.env().timeout(INTERVAL, Box::pin(report_progress(&node, done)));
            if safe && all.await == Ok(true) {
                told = done.through;
            }
        }
        compare_digests(calvin, &node);
        if let Err(error) = truncate_logs(calvin, &node, retention) {
            tracing::debug!(%error, "could not truncate the sequencer log");
        }
    }
}

/// Removes old versions for as long as the node lives; while it leads the first sequencer, it says which are old.
async fn collect(node: Weak<Node>, retention: Duration) {
    let interval = (retention / 4).clamp(garbage::INTERVAL.0, garbage::INTERVAL.1);
    let (mut silent, mut before) = (BTreeSet::new(), Done::default());
    // Up to where old versions were removed, and up to where there may be some.
    let (mut collected, mut due) = (Timestamp::MIN, None);
    while let Some(node) = tick_after(interval, &node).await {
        let calvin = node.calvin();
        let (done, horizon) = {
            let progress = calvin.progress();
            (progress.done, progress.rules.horizon)
        };
        // A node that has yet to fetch moved rows needs their versions as they were at the move.
        if horizon > collected && !calvin.maps().has_past() {
            match remove_old_versions(&node, horizon).await {
                Ok(()) => collected = horizon,
                Err(error) => tracing::debug!(%error, "old versions were not collected"),
            }
        }
        if done != before {
            due = Some(done.through);
        }
        let Some(wanted) = due.filter(|_| calvin.is_first()) else { continue };
        let Some(horizon) = find_horizon(&node, retention, &mut silent).await else { continue };
        // A lagging partition will ask for votes, which are computed from the versions of its time.
        let needed = lagging_partition(calvin).map(|through| through.minus(retention));
        let horizon = horizon.min(calvin.visible()).min(needed.unwrap_or(Timestamp::MAX));
        match sequence_horizon(&node, horizon).await {
            Ok(()) => {
                // This was sequenced, too.
                before = calvin.progress().done;
                due = due.filter(|_| horizon < wanted);
            }
            Err(error) => {
                tracing::debug!(%error, "could not agree on a garbage collection threshold");
            }
        }
    }
}

/// Looks through everything here, a slice at a time. Nobody reads below the horizon any more.
async fn remove_old_versions(node: &Arc<Node>, horizon: Timestamp) -> Result<(), TxnError> {
    let mut next = Some(Vec::new());
    while let Some(start) = next.take() {
        let slice = look_at(node, &KeyRange::new(start.clone(), None), horizon)?;
        if slice.garbage > 0 {
            let mut batch = WriteBatch::new();
            batch.collect_garbage(KeyRange::new(start, slice.next.clone()), horizon);
            node.storage.data.commit(batch)?;
        }
        slice.rest(node).await;
        next = slice.next;
    }
    Ok(())
}

/// Has everybody agree on a horizon, and on removing what was dropped before.
async fn sequence_horizon(node: &Arc<Node>, horizon: Timestamp) -> Result<(), TxnError> {
    if horizon > node.calvin().progress().rules.horizon {
        sequence(node, Task::Collect(horizon)).await?;
    }
    for (_, row) in tablet_map::read_rows(node).await? {
        let DirectoryRow::Live(descriptor) = row else { continue };
        let dropped = node.calvin().progress().rules.dropped(&descriptor);
        if dropped.is_some_and(|since| since <= horizon) {
            sequence(node, Task::Remove(descriptor)).await?;
        }
    }
    Ok(())
}

/// Tells all other nodes how far this one is. Whether all have heard it.
async fn report_progress(node: &Node, done: Done) -> bool {
    let told = node.roster.peers().into_iter().map(|peer| {
        let (from, through, digest) = (node.id(), done.through, done.digest);
        let request = Request::Executed { from, through, digest };
        ask::<()>(node, peer, group_id(0), request, Effect::Repeatable)
    });
    join_all(told).await.iter().all(Result::is_ok)
}

/// Records how far this node is: what was none of its own has left no trace.
fn store_progress(calvin: &Calvin) -> Result<(), TxnError> {
    let progress = calvin.progress();
    let mut batch = WriteBatch::new();
    batch.put_record(DONE, record(&progress.done));
    Ok(calvin.data.commit(batch)?)
}

/// Stops if half of all copies differ from this one, or more: then it can't be among a majority.
fn compare_digests(calvin: &Calvin, node: &Node) {
    let mut told = lock(&calvin.told).clone();
    told.retain(|other, _| calvin.partitions.equals().any(|equal| equal == *other));
    let differing = calvin.progress().differing(&told);
    let Some((other, through)) = differing.first().filter(|_| calvin.check().is_ok()) else {
        return;
    };
    let here = node.id();
    let why = format!("the replica on {here} has diverged from that on {other} as of {through}");
    if 2 * differing.len() > calvin.partitions.equals().count() {
        tracing::error!("{why}: it has stopped executing and serving");
        calvin.watchdog.task_failed(EXECUTOR, &why);
        let _ = calvin.diverged.set(why);
    } else {
        tracing::warn!("{why}");
    }
}

/// How far every other partition has executed on at least one of its nodes, if one lags. Such a
/// partition cannot take a copy from anywhere, so the input after that must be kept.
fn lagging_partition(calvin: &Calvin) -> Option<Timestamp> {
    let own = calvin.last();
    let told = lock(&calvin.told);
    let progress = |node| told.get(&node).map_or(Timestamp::MIN, |told| told.0);
    Some(calvin.partitions.slowest_other(progress)).filter(|slowest| *slowest < own)
}

/// Forgets the epochs that every node has executed, and those older than the retention, for
/// which a lagging node can take a copy from another of its partition.
fn truncate_logs(calvin: &Calvin, node: &Node, retention: Duration) -> Result<(), TxnError> {
    let told = lock(&calvin.told).clone();
    let progress = |peer| told.get(&peer).map_or(Timestamp::MIN, |told| told.0);
    let others = node.roster.peers().into_iter().map(progress);
    let own = calvin.progress().done.through;
    let through = others.min().unwrap_or(Timestamp::MAX).max(own.minus(retention)).min(own);
    let through = through.min(lagging_partition(calvin).unwrap_or(Timestamp::MAX));
    if calvin.maps().has_past() && calvin.maps().since() <= through {
        let _ = calvin.events.send(Event::Moved);
    }
    // The epoch that lies behind it may be done in part.
    let Some(through) = Some(calvin.calendar.over(through)).filter(|t| *t > Timestamp::MIN) else {
        return Ok(());
    };
    let (view, mut batch) = (calvin.data.snapshot()?, WriteBatch::new());
    for place in 0..calvin.sequencers.len() {
        input_log::forget(&view, calvin.calendar, place, through, &mut batch)?;
    }
    if batch.is_empty() {
        return Ok(());
    }
    // What is executed and what isn't kept any more go together, also after a crash.
    let progress = calvin.progress();
    batch.put_record(DONE, record(&progress.done));
    Ok(calvin.data.commit(batch)?)
}
