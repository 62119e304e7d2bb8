//! Schedules *inputs* (transactions and maintenance tasks) for execution. If this node lags too far
//! to execute them, it restores a *checkpoint*, a copy of another replica's data.
//!
//! One task merges the sequencers' logs into the global order, and requests each input's locks in
//! that order. An input that holds its locks runs in a task of its own, so inputs without conflicts
//! run concurrently and may finish out of order. Readers see everything up to the *visible
//! timestamp*, just before the first unfinished input ([`Calvin::visible`]).
//!
//! All inputs depend on the tablet boundaries, the schema versions and the garbage collection
//! horizon. An input that changes these runs *exclusively* ([`Task::is_exclusive`]): after all
//! earlier inputs have finished, and before any later one is scheduled.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp, mutants};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::{oneshot, watch};

use super::backlog::{self, EpochInput};
use super::calendar::Calendar;
use super::events::{EXECUTOR, Event};
use super::execute::{self, Job};
use super::input::{Change, Input, Task};
use super::merge::Merge;
use super::node::Calvin;
use super::progress::is_complete;
use super::reads::Reads;
use super::schedule::{Lock, Schedule};
use super::sequencer::LeaderMessage;
use super::{checkpoint, input_log};
use crate::api::{Result, TxnError};
use crate::sync::lock;

/// The locks that an input needs in this partition.
fn locks(job: &Job) -> Vec<Lock> {
    let (Task::Change(change) | Task::ChangeByColumn(change)) = &job.input.task else {
        return Vec::new();
    };
    let Change { reads, mutations, .. } = job.share.part.as_ref().unwrap_or(change);
    let read = reads.keys.iter().map(|(key, _)| (KeyRange::point(key.clone()), false));
    let read = read.chain(reads.ranges.iter().map(|range| (range.clone(), false)));
    let written = mutations.iter().map(|mutation| (KeyRange::point(mutation.key()), true));
    read.chain(written).collect()
}

/// The scheduler: tracks each input from the merged order until it is executed.
pub(super) struct Executor {
    calvin: Weak<Calvin>,
    sender: UnboundedSender<Event>,
    merge: Merge<EpochInput>,
    /// The last timestamp and the size in bytes of each unfinished batch taken from `merge`. A
    /// batch is one sequencer's inputs in one epoch. The sizes count towards a memory limit.
    window: VecDeque<(Timestamp, usize)>,
    window_bytes: usize,
    /// Inputs that have not requested locks yet, because an exclusive input comes first.
    queued: VecDeque<(Timestamp, Input, Moment)>,
    schedule: Schedule,
    /// Inputs that wait for locks.
    waiting: BTreeMap<Timestamp, Job>,
    /// The number of inputs that are executing.
    running: usize,
    /// Cancels the executing inputs before a checkpoint is restored.
    abandon: watch::Sender<()>,
    reads: Reads<oneshot::Sender<()>>,
    /// The exclusive input that is executing, if any.
    exclusive: Option<Timestamp>,
    /// The timestamp of the last input that was taken from `merge`.
    last: Timestamp,
    /// Reads and commits wait for execution to reach a timestamp. This is the highest one so far.
    wanted: Timestamp,
    /// If set, this node must restore a checkpoint that includes this timestamp.
    needed: Option<Timestamp>,
}

impl Executor {
    pub(super) fn new(calvin: &Arc<Calvin>, sender: UnboundedSender<Event>) -> Self {
        Self {
            sender,
            merge: Merge::new(calvin.calendar, calvin.sequencers.len()),
            window: VecDeque::new(),
            window_bytes: 0,
            queued: VecDeque::new(),
            schedule: Schedule::default(),
            waiting: BTreeMap::new(),
            running: 0,
            abandon: watch::Sender::new(()),
            reads: Reads::new(),
            exclusive: None,
            last: calvin.last(),
            wanted: Timestamp::MIN,
            needed: (!is_complete(*calvin.restores.borrow())).then(|| calvin.last()),
            calvin: Arc::downgrade(calvin),
        }
    }

    /// Handles events until the node stops.
    pub(super) async fn run(mut self, mut events: UnboundedReceiver<Event>) {
        while let Some(event) = events.recv().await {
            let calvin = self.calvin.upgrade().filter(|calvin| calvin.check().is_ok());
            let Some(calvin) = calvin else { return };
            let mut free = self.on_event(&calvin, event);
            if let Some(needed) = self.needed {
                // Cancel the executing inputs, because they may be waiting for an earlier input
                // that this node will never execute.
                self.abandon.send_replace(());
                if self.running == 0 {
                    drop(calvin);
                    let Some(through) = checkpoint::restore(&self.calvin, needed).await else {
                        return;
                    };
                    (self.last, self.needed, self.exclusive) = (through, None, None);
                    (self.schedule, self.waiting) = (Schedule::default(), BTreeMap::new());
                    (self.queued, self.reads) = (VecDeque::new(), Reads::new());
                    (self.window, self.window_bytes) = (VecDeque::new(), 0);
                    let _ = self.sender.send(Event::Wanted(Timestamp::MIN));
                }
                continue;
            }
            if let Err(error) = self.order(&calvin, &mut free) {
                return calvin.watchdog.task_failed(EXECUTOR, error);
            }
            if self.needed.is_some() {
                let _ = self.sender.send(Event::Wanted(Timestamp::MIN));
                continue;
            }
            // Publish the visible timestamp before starting the inputs. An input may run a stored
            // procedure again, and the procedure reads the tablet map at the visible timestamp.
            self.publish(&calvin);
            for (at, job) in free {
                self.begin(&calvin, at, job);
            }
        }
    }

    /// Publishes the visible timestamp, and wakes the reads that can proceed.
    fn publish(&mut self, calvin: &Calvin) {
        *lock(&calvin.missing) = self.merge.missing(self.wanted);
        let frontier = self.merge.frontier();
        let visible = {
            let mut progress = calvin.progress();
            progress.frontier = frontier;
            progress.visible(frontier)
        };
        calvin.visible.send_if_modified(|shown| {
            let advances = *shown < visible;
            *shown = visible.max(*shown);
            advances
        });
        let unscheduled = self.exclusive.or(self.queued.front().map(|(at, ..)| *at));
        for reader in self.reads.ready(unscheduled.unwrap_or(frontier), &self.schedule) {
            let _ = reader.send(());
        }
    }

    /// Spawns a task for an input that holds all its locks.
    fn begin(&mut self, calvin: &Arc<Calvin>, at: Timestamp, job: Job) {
        self.running += 1;
        let (executing, sender) = (Arc::clone(calvin), self.sender.clone());
        let mut abandoned = self.abandon.subscribe();
        let is_large = matches!(job.input.task, Task::Large(_));
        let task = async move {
            let event = tokio::select! {
                biased;
                _ = abandoned.changed() => Event::NeedsCheckpoint,
                executed = execute::execute(&executing, at, job) => match executed {
                    Ok(()) => Event::Done(at),
                    Err(TxnError::TooOld { .. }) => Event::NeedsCheckpoint,
                    Err(error) => return executing.watchdog.task_failed(EXECUTOR, error),
                },
            };
            let _ = sender.send(event);
        };
        let task = calvin.watchdog.vital(EXECUTOR, task);
        if is_large { calvin.env.compute(task) } else { calvin.env.spawn(task) }
    }

    /// Handles an event, and returns the inputs that now hold all their locks.
    fn on_event(&mut self, calvin: &Calvin, event: Event) -> Vec<(Timestamp, Job)> {
        match event {
            Event::Closed { sequencer, epoch, inputs } => {
                if inputs.is_some() {
                    for sequencer in &calvin.sequencers {
                        let _ = sequencer.inbox.send(LeaderMessage::InputLogged(epoch));
                    }
                }
                self.merge.close(sequencer, epoch, inputs);
                if mutants::is("epoch-closed-by-time") {
                    let silent = epoch.minus(calvin.calendar.length() * 10);
                    let sequencers = 0..calvin.sequencers.len();
                    sequencers.for_each(|other| self.merge.close(other, silent, None));
                }
            }
            Event::Truncated(through) if through > self.last => {
                self.needed = self.needed.max(Some(through));
            }
            Event::Wanted(at) => self.wanted = self.wanted.max(at),
            Event::Read(read) => self.reads.add(read),
            Event::Done(at) => {
                self.running -= 1;
                self.reads.done(at);
                self.exclusive = self.exclusive.filter(|exclusive| *exclusive != at);
                let next = self.schedule.done(at).into_iter();
                return next.filter_map(|next| self.waiting.remove_entry(&next)).collect();
            }
            Event::NeedsCheckpoint => {
                self.running -= 1;
                self.needed = self.needed.max(Some(self.last));
            }
            Event::Moved if self.exclusive.is_none() && self.needed.is_none() => {
                if let Err(error) = checkpoint::clear_moved(calvin) {
                    tracing::warn!(%error, "could not delete moved rows");
                }
            }
            Event::Truncated(_) | Event::Moved => {}
        }
        Vec::new()
    }

    /// Takes inputs from the merged order and requests their locks. If an input gets all its locks
    /// at once, it is appended to `free`, for the caller to start.
    fn order(&mut self, calvin: &Arc<Calvin>, free: &mut Vec<(Timestamp, Job)>) -> Result<()> {
        loop {
            self.schedule_queued(calvin, free)?;
            if !self.take_epoch(calvin)? {
                return Ok(());
            }
        }
    }

    /// Queues the next batch (one sequencer's inputs in one epoch) of the merged order. Returns
    /// false if the caller must stop: no batch is ready, the memory limit is reached, or this node
    /// needs a checkpoint.
    fn take_epoch(&mut self, calvin: &Calvin) -> Result<bool> {
        let (now, done) = (calvin.env.moment(), calvin.last());
        while let Some((_, bytes)) = self.window.pop_front_if(|(last, _)| *last <= done) {
            self.window_bytes -= bytes;
        }
        let has_room = self.window_bytes < backlog::MAX_BYTES;
        let Some((first, input)) = has_room.then(|| self.merge.next()).flatten() else {
            return Ok(false);
        };
        let inputs = match input {
            EpochInput::InMemory { inputs, .. } => inputs,
            EpochInput::Stored => {
                let (view, (epoch, index, _)) =
                    (calvin.data.snapshot()?, calvin.calendar.decompose(first));
                let Some(inputs) = input_log::inputs_of(&view, index, epoch)? else {
                    // Log truncation has deleted this batch. If it deleted any input that the
                    // executor has not taken yet, this node needs a checkpoint.
                    self.needed = Some(input_log::truncated(&view, index)?)
                        .filter(|truncated| *truncated > self.last);
                    return Ok(self.needed.is_none());
                };
                inputs
            }
        };
        let bytes = inputs.iter().map(Input::size).sum();

        for (index, input) in inputs.into_iter().enumerate() {
            let at = Calendar::at(first, index);
            // Skip inputs that were executed before a restart, or that a restored checkpoint
            // covers.
            if at > self.last {
                self.last = at;
                calvin.progress().begin(at);
                self.queued.push_back((at, input, now));
            }
        }
        self.window.push_back((self.last, bytes));
        self.window_bytes += bytes;
        Ok(true)
    }

    fn schedule_queued(
        &mut self,
        calvin: &Arc<Calvin>,
        free: &mut Vec<(Timestamp, Job)>,
    ) -> Result<()> {
        while self.exclusive.is_none()
            && let Some((at, input, _)) = self.queued.front()
        {
            let is_exclusive = input.task.is_exclusive();
            if is_exclusive && !calvin.progress().is_next(*at) {
                break;
            }
            let Some((at, input, ordered)) = self.queued.pop_front() else { break };
            let job = execute::prepare(calvin, input, ordered)?;
            if !job.share.here && !calvin.outcomes.is_awaited(job.input.id) {
                calvin.progress().finish(at, None);
                continue;
            }
            self.exclusive = is_exclusive.then_some(at);
            if self.schedule.add(at, locks(&job)) || mutants::is("locks-out-of-order") {
                free.push((at, job));
            } else {
                self.waiting.insert(at, job);
            }
        }
        Ok(())
    }
}
