//! Periodic maintenance: keeps each sequencer where it should be, compares the digests of
//! replicas, truncates the input logs, and runs MVCC garbage collection.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_storage::{KeyRange, NodeId, WriteBatch};
use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::mpsc::UnboundedReceiver;

use super::execute::record;
use super::executor::{EXECUTOR, Event};
use super::node::Calvin;
use super::progress::{DONE, Done};
use super::{Task, gateway, relocation, sequencer};
use crate::api::TxnError;
use crate::gateway::garbage::{self, find_horizon, look_at};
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
    node.spawn_vital("the epoch announcer", gateway::spread(Weak::clone(&weak), epochs));
    node.spawn_vital("the epoch relay", gateway::relay(Weak::clone(&weak)));
    node.spawn_vital("the sequencer upkeep", run(Weak::clone(&weak), retention));
    node.env().compute(node.watchdog().vital("garbage collection", collect(weak, retention)));
}

/// Sees to it for as long as the node lives.
async fn run(node: Weak<Node>, retention: Duration) {
    let mut told = Timestamp::MIN;
    while let Some(node) = tick_after(INTERVAL, &node).await {
        let Some(calvin) = node.calvin() else { return };
        for sequencer in calvin.sequencers.iter().filter(|it| it.replica.leader_term().is_some()) {
            relocation::reconfigure(&node, sequencer).await;
        }
        let done = calvin.progress().done;
        if done.through > told {
            // What is said to others must not be lost in a crash: they forget the input.
            let safe = calvin.note_done().is_ok() && node.flush().await.is_ok();
            // Who doesn't answer holds up nobody.
            let all = node.env().timeout(INTERVAL, Box::pin(node.tell_others(done)));
            if safe && all.await == Ok(true) {
                told = done.through;
            }
        }
        calvin.compare(&node);
        if let Err(error) = calvin.forget(&node, retention) {
            tracing::debug!(%error, "could not truncate the sequencer log");
        }
    }
}

impl Calvin {
    /// Another node has executed everything up to there.
    pub(crate) fn hear(&self, from: NodeId, through: Timestamp, digest: u64) {
        let mut told = lock(&self.told);
        told.insert(from, (through, digest));
    }

    /// Records how far this node is: what was none of its own has left no trace.
    fn note_done(&self) -> Result<(), TxnError> {
        let progress = self.progress();
        let mut batch = WriteBatch::new();
        batch.put_record(DONE, record(&progress.done));
        Ok(self.data.commit(batch)?)
    }

    /// Stops if half of all copies differ from this one, or more: then it can't be among a majority.
    fn compare(&self, node: &Node) {
        let mut told = lock(&self.told).clone();
        told.retain(|other, _| self.partitions.equals().any(|equal| equal == *other));
        let differing = self.progress().differing(&told);
        let Some((other, through)) = differing.first().filter(|_| self.check().is_ok()) else {
            return;
        };
        let here = node.id();
        let why =
            format!("the replica on {here} has diverged from that on {other} as of {through}");
        if 2 * differing.len() > self.partitions.equals().count() {
            tracing::error!("{why}: it has stopped executing and serving");
            self.watchdog.task_failed(EXECUTOR, &why);
            let _ = self.diverged.set(why);
        } else {
            tracing::warn!("{why}");
        }
    }

    /// How far every other partition has executed on at least one of its nodes, if one lags. Such a
    /// partition cannot take a copy from anywhere, so the input after that must be kept.
    fn lagging_partition(&self) -> Option<Timestamp> {
        let own = self.last();
        let told = lock(&self.told);
        let progress = |node| told.get(&node).map_or(Timestamp::MIN, |told| told.0);
        Some(self.partitions.slowest_other(progress)).filter(|slowest| *slowest < own)
    }

    /// Forgets the epochs that every node has executed, and those older than the retention, for
    /// which a lagging node can take a copy from another of its partition.
    fn forget(&self, node: &Node, retention: Duration) -> Result<(), TxnError> {
        let told = lock(&self.told).clone();
        let progress = |peer| told.get(&peer).map_or(Timestamp::MIN, |told| told.0);
        let others = node.roster.peers().into_iter().map(progress);
        let own = self.progress().done.through;
        let through = others.min().unwrap_or(Timestamp::MAX).max(own.minus(retention)).min(own);
        let through = through.min(self.lagging_partition().unwrap_or(Timestamp::MAX));
        if self.maps().has_past() && self.maps().since() <= through {
            let _ = self.events.send(Event::Moved);
        }
        // The epoch that lies behind it may be done in part.
        let Some(through) = Some(self.calendar.over(through)).filter(|t| *t > Timestamp::MIN)
        else {
            return Ok(());
        };
        let (view, mut batch) = (self.data.snapshot()?, WriteBatch::new());
        for place in 0..self.sequencers.len() {
            sequencer::forget(&view, self.calendar, place, through, &mut batch)?;
        }
        if batch.is_empty() {
            return Ok(());
        }
        // What is executed and what isn't kept any more go together, also after a crash.
        let progress = self.progress();
        batch.put_record(DONE, record(&progress.done));
        Ok(self.data.commit(batch)?)
    }
}

/// Removes old versions for as long as the node lives; while it leads the first sequencer, it says which are old.
async fn collect(node: Weak<Node>, retention: Duration) {
    let interval = (retention / 4).clamp(garbage::INTERVAL.0, garbage::INTERVAL.1);
    let (mut silent, mut before) = (BTreeSet::new(), Done::default());
    // Up to where old versions were removed, and up to where there may be some.
    let (mut collected, mut due) = (Timestamp::MIN, None);
    while let Some(node) = tick_after(interval, &node).await {
        let Some(calvin) = node.calvin() else { return };
        let (done, horizon) = {
            let progress = calvin.progress();
            (progress.done, progress.rules.horizon)
        };
        // A node that has yet to fetch moved rows needs their versions as they were at the move.
        if horizon > collected && !calvin.maps().has_past() {
            match look(&node, horizon).await {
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
        let needed = calvin.lagging_partition().map(|through| through.minus(retention));
        let horizon = horizon.min(calvin.visible()).min(needed.unwrap_or(Timestamp::MAX));
        match agree(&node, horizon).await {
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
async fn look(node: &Arc<Node>, horizon: Timestamp) -> Result<(), TxnError> {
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
async fn agree(node: &Arc<Node>, horizon: Timestamp) -> Result<(), TxnError> {
    if node.calvin().is_some_and(|calvin| horizon > calvin.progress().rules.horizon) {
        node.sequence(Task::Collect(horizon)).await?;
    }
    for (_, row) in tablet_map::read_rows(node).await? {
        let DirectoryRow::Live(descriptor) = row else { continue };
        let dropped = node.calvin().and_then(|calvin| calvin.progress().rules.dropped(&descriptor));
        if dropped.is_some_and(|since| since <= horizon) {
            node.sequence(Task::Remove(descriptor)).await?;
        }
    }
    Ok(())
}

impl Calvin {
    /// Whether this node leads the first sequencer: it does what one node has to do for all.
    pub(crate) fn is_first(&self) -> bool {
        self.sequencers.first().is_some_and(|first| first.replica.leader_term().is_some())
    }
}
