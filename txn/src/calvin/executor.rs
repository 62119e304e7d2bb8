//! Puts the merged input into execution.
//!
//! One task puts what the sequencers have logged into its order and has locks granted in that order; whatever has its locks
//! is executed in a task of its own. So what doesn't conflict goes on side by side, and may be done out of order; readers see
//! all up to the first that isn't done ([`Calvin::visible`]).
//!
//! Who takes part in what depends on where tablets are, and what is valid on schemas and the horizon. What changes these is
//! executed alone ([`Task::is_alone`]): after all before it, and nothing behind it is looked at before it is done.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp, mutants};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::{oneshot, watch};

use super::backlog::{self, EpochInput};
use super::calendar::Calendar;
use super::events::{EXECUTOR, Event};
use super::execute::{self, Turn};
use super::input::{Change, Input, Task};
use super::merge::Merge;
use super::node::Calvin;
use super::progress::is_complete;
use super::reads::Reads;
use super::schedule::{Lock, Schedule};
use super::sequencer::Wish;
use super::{checkpoint, input_log};
use crate::api::TxnError;

/// What nobody else may change, or see, while an input is executed here.
fn locks(turn: &Turn) -> Vec<Lock> {
    let Task::Change(change) = &turn.input.task else { return Vec::new() };
    let Change { reads, mutations, .. } = turn.share.part.as_ref().unwrap_or(change);
    let read = reads.keys.iter().map(|(key, _)| (KeyRange::point(key.clone()), false));
    let read = read.chain(reads.ranges.iter().map(|range| (range.clone(), false)));
    let written = mutations.iter().map(|mutation| (KeyRange::point(mutation.key()), true));
    read.chain(written).collect()
}

/// What a node executes, and what it is about to.
pub(super) struct Executor {
    calvin: Weak<Calvin>,
    tell: UnboundedSender<Event>,
    merge: Merge<EpochInput>,
    /// For each epoch that was taken from the merge and is not done: its last place, and its bytes.
    window: VecDeque<(Timestamp, usize)>,
    window_bytes: usize,
    /// In order, behind something that is executed alone.
    coming: VecDeque<(Timestamp, Input, Moment)>,
    schedule: Schedule,
    /// Those that wait for locks.
    waiting: BTreeMap<Timestamp, Turn>,
    /// How many have theirs.
    running: usize,
    /// Ends those where they stand, as a crash would.
    abandon: watch::Sender<()>,
    reads: Reads<oneshot::Sender<()>>,
    /// What is executed alone.
    alone: Option<Timestamp>,
    /// The last that is in order.
    last: Timestamp,
    /// Up to where somebody wants to be sure that nothing comes.
    wanted: Timestamp,
    /// A copy of another node's has to have executed everything up to there, for this one can't.
    lacking: Option<Timestamp>,
}

impl Executor {
    pub(super) fn new(calvin: &Arc<Calvin>, tell: UnboundedSender<Event>) -> Self {
        Self {
            tell,
            merge: Merge::new(calvin.calendar, calvin.sequencers.len()),
            window: VecDeque::new(),
            window_bytes: 0,
            coming: VecDeque::new(),
            schedule: Schedule::default(),
            waiting: BTreeMap::new(),
            running: 0,
            abandon: watch::Sender::new(()),
            reads: Reads::new(),
            alone: None,
            last: calvin.last(),
            wanted: Timestamp::MIN,
            lacking: (!is_complete(*calvin.copies.borrow())).then(|| calvin.last()),
            calvin: Arc::downgrade(calvin),
        }
    }

    /// Executes for as long as the node lives.
    pub(super) async fn run(mut self, mut events: UnboundedReceiver<Event>) {
        while let Some(event) = events.recv().await {
            let calvin = self.calvin.upgrade().filter(|calvin| calvin.check().is_ok());
            let Some(calvin) = calvin else { return };
            let mut free = self.hear(&calvin, event);
            if let Some(lacking) = self.lacking {
                // What is under way may be waiting for what will never be done here.
                self.abandon.send_replace(());
                if self.running == 0 {
                    drop(calvin);
                    let Some(through) = checkpoint::take(&self.calvin, lacking).await else {
                        return;
                    };
                    (self.last, self.lacking, self.alone) = (through, None, None);
                    (self.schedule, self.waiting) = (Schedule::default(), BTreeMap::new());
                    (self.coming, self.reads) = (VecDeque::new(), Reads::new());
                    (self.window, self.window_bytes) = (VecDeque::new(), 0);
                    let _ = self.tell.send(Event::Wanted(Timestamp::MIN));
                }
                continue;
            }
            if let Err(error) = self.order(&calvin, &mut free) {
                return calvin.watchdog.task_failed(EXECUTOR, error);
            }
            if self.lacking.is_some() {
                let _ = self.tell.send(Event::Wanted(Timestamp::MIN));
                continue;
            }
            // Before anything begins: a procedure looks for tablets in what is visible.
            self.show(&calvin);
            for (at, turn) in free {
                self.begin(&calvin, at, turn);
            }
        }
    }

    /// Lets readers know how far it has come.
    fn show(&mut self, calvin: &Calvin) {
        calvin.set_missing(self.merge.missing(self.wanted));
        let frontier = self.merge.frontier();
        let visible = {
            let mut progress = calvin.progress();
            progress.frontier = frontier;
            progress.visible(frontier)
        };
        calvin.visible.send_if_modified(|shown| {
            let goes_on = *shown < visible;
            *shown = visible.max(*shown);
            goes_on
        });
        let unscheduled = self.alone.or(self.coming.front().map(|(at, ..)| *at));
        for reader in self.reads.ready(unscheduled.unwrap_or(frontier), &self.schedule) {
            let _ = reader.send(());
        }
    }

    /// Executes what has all its locks, in a task of its own.
    fn begin(&mut self, calvin: &Arc<Calvin>, at: Timestamp, turn: Turn) {
        self.running += 1;
        let (executing, tell) = (Arc::clone(calvin), self.tell.clone());
        let mut abandoned = self.abandon.subscribe();
        let is_large = matches!(turn.input.task, Task::Large(_));
        let task = async move {
            let event = tokio::select! {
                biased;
                _ = abandoned.changed() => Event::Lost,
                executed = execute::execute(&executing, at, turn) => match executed {
                    Ok(()) => Event::Done(at),
                    Err(TxnError::TooOld { .. }) => Event::Lost,
                    Err(error) => return executing.watchdog.task_failed(EXECUTOR, error),
                },
            };
            let _ = tell.send(event);
        };
        let task = calvin.watchdog.vital(EXECUTOR, task);
        if is_large { calvin.env.compute(task) } else { calvin.env.spawn(task) }
    }

    /// Takes note of something; who has got all locks by that.
    fn hear(&mut self, calvin: &Calvin, event: Event) -> Vec<(Timestamp, Turn)> {
        match event {
            Event::Closed { sequencer, epoch, inputs } => {
                if inputs.is_some() {
                    for sequencer in &calvin.sequencers {
                        let _ = sequencer.wishes.send(Wish::Saw(epoch));
                    }
                }
                self.merge.close(sequencer, epoch, inputs);
                if mutants::is("epoch-closed-by-time") {
                    let silent = epoch.minus(calvin.calendar.length() * 10);
                    let sequencers = 0..calvin.sequencers.len();
                    sequencers.for_each(|other| self.merge.close(other, silent, None));
                }
            }
            Event::Forgotten(through) if through > self.last => {
                self.lacking = self.lacking.max(Some(through));
            }
            Event::Wanted(at) => self.wanted = self.wanted.max(at),
            Event::Read(read) => self.reads.add(read),
            Event::Done(at) => {
                self.running -= 1;
                self.reads.done(at);
                self.alone = self.alone.filter(|alone| *alone != at);
                let next = self.schedule.done(at).into_iter();
                return next.filter_map(|next| self.waiting.remove_entry(&next)).collect();
            }
            Event::Lost => {
                self.running -= 1;
                self.lacking = self.lacking.max(Some(self.last));
            }
            Event::Moved if self.alone.is_none() && self.lacking.is_none() => {
                if let Err(error) = checkpoint::clear_moved(calvin) {
                    tracing::warn!(%error, "rows of other partitions are still here");
                }
            }
            Event::Forgotten(_) | Event::Moved => {}
        }
        Vec::new()
    }

    /// Puts what is known into order, and has it ask for locks; adds those who have got theirs.
    fn order(
        &mut self,
        calvin: &Arc<Calvin>,
        free: &mut Vec<(Timestamp, Turn)>,
    ) -> Result<(), TxnError> {
        loop {
            self.schedule_coming(calvin, free)?;
            if !self.take_epoch(calvin)? {
                return Ok(());
            }
        }
    }

    /// Takes the next input from the merge, if there is room for it. Returns whether it did.
    fn take_epoch(&mut self, calvin: &Calvin) -> Result<bool, TxnError> {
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
                let (view, (epoch, place, _)) =
                    (calvin.data.snapshot()?, calvin.calendar.place(first));
                let Some(inputs) = input_log::inputs_of(&view, place, epoch)? else {
                    // Either it was executed, or a snapshot has replaced the records.
                    self.lacking =
                        Some(input_log::floor(&view, place)?).filter(|floor| *floor > self.last);
                    return Ok(self.lacking.is_none());
                };
                inputs
            }
        };
        let bytes = inputs.iter().map(Input::size).sum();

        for (place, input) in inputs.into_iter().enumerate() {
            let at = Calendar::at(first, place);
            // Else it was done before the node was started.
            if at > self.last {
                self.last = at;
                calvin.progress().begin(at);
                self.coming.push_back((at, input, now));
            }
        }
        self.window.push_back((self.last, bytes));
        self.window_bytes += bytes;
        Ok(true)
    }

    fn schedule_coming(
        &mut self,
        calvin: &Arc<Calvin>,
        free: &mut Vec<(Timestamp, Turn)>,
    ) -> Result<(), TxnError> {
        while self.alone.is_none()
            && let Some((at, input, _)) = self.coming.front()
        {
            let is_alone = input.task.is_alone();
            if is_alone && !calvin.progress().is_next(*at) {
                break;
            }
            let Some((at, input, ordered)) = self.coming.pop_front() else { break };
            let turn = execute::prepare(calvin, input, ordered)?;
            if !turn.share.here && !calvin.outcomes.is_awaited(turn.input.id) {
                calvin.progress().finish(at, None);
                continue;
            }
            self.alone = is_alone.then_some(at);
            if self.schedule.add(at, locks(&turn)) || mutants::is("locks-out-of-order") {
                free.push((at, turn));
            } else {
                self.waiting.insert(at, turn);
            }
        }
        Ok(())
    }
}
