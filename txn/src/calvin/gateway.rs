//! Sends input to a sequencer, waits for its execution, and serves reads.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, Either, FutureExt, join_all, select, try_join_all};
use meridian_replication::ConfirmError;
use meridian_storage::{DataSnapshot, KeyRange, NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Moment, Timestamp};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;

use super::backlog::EpochInput;
use super::checkpoint::is_complete;
use super::execute::Executed;
use super::executor::Event;
use super::node::{Calvin, Outcome};
use super::progress::Done;
use super::reads::Read;
use super::requests::Request;
use super::sequencer::{Closed, Wish, group_id};
use super::votes::Question;
use super::{Ask, Change, Input, Task, partitions};
use crate::api::{LockEpoch, Phases, TabletRead, TxnError, TxnId};
use crate::gateway::retry::{RETRY_TIMEOUT, Retry};
use crate::gateway::routing::{self, ask_leader};
use crate::gateway::rpc::{self, Effect, ask};
use crate::gateway::{Node, tick_after};
use crate::waits::{self, Cause, Span, WaitTimes};

/// An input that isn't in an epoch by then has no effect.
const EXPIRES: Duration = Duration::from_secs(2);

/// Whoever waits for epochs to be closed asks again after so long.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// How long another node may take to pass on what a sequencer has closed.
const RELAYED: Duration = Duration::from_secs(1);

/// For how long a read waits for what it wants to see.
const READ: Duration = Duration::from_secs(5);

/// Tells the other sequencers of epochs with input in one.
pub(crate) async fn spread(node: Weak<Node>, mut waiting: UnboundedReceiver<(usize, Timestamp)>) {
    while let Some((place, epoch)) = waiting.recv().await {
        let Some(node) = node.upgrade() else { return };
        node.ask_to_close(epoch, Some(place));
    }
}

/// Gets from other nodes what this one can't hear of from a sequencer's leader, and has epochs closed for them: two nodes
/// that can't hear each other may both be heard by a third.
pub(crate) async fn relay(node: Weak<Node>) {
    let (mut before, mut turn) = (None, 0);
    while let Some(node) = tick_after(ASK_AGAIN, &node).await {
        let Some(calvin) = node.calvin() else { return };
        let missing = calvin.missing();
        // It may be on its way.
        let Some((place, after, wanted)) = missing.filter(|_| missing == before) else {
            before = missing;
            continue;
        };
        node.ask_to_close_one(place, wanted);
        let others = node.roster.peers();
        let Some(other) = others.get(turn % others.len().max(1)) else { continue };
        turn += 1;
        let request = Request::Epochs { place, after, wanted };
        let asked = ask::<Closed>(&node, *other, group_id(place), request, Effect::Repeatable);
        // Who can't be heard is not waited for.
        let Ok(Ok(closed)) = node.env().timeout(RELAYED, Box::pin(asked)).await else { continue };
        for (epoch, inputs) in closed.into_iter().filter(|(epoch, _)| *epoch > after) {
            let inputs = EpochInput::relayed(inputs);
            let _ = calvin.events.send(Event::Closed { sequencer: place, epoch, inputs });
        }
    }
}

/// What was sequenced and executed.
pub(crate) struct Sequenced {
    /// Its place.
    pub(crate) at: Timestamp,
    /// What took how long.
    pub(crate) phases: Phases,
    /// How many partitions took part.
    pub(crate) partitions: usize,
    /// What a procedure says that was run anew.
    pub(crate) answer: Option<Vec<u8>>,
}

/// An input whose outcome is waited for, until this is dropped.
struct Expected {
    calvin: Arc<Calvin>,
    id: TxnId,
}

impl Drop for Expected {
    fn drop(&mut self) {
        self.calvin.give_up(self.id);
    }
}

pub(super) fn unavailable(reason: &str) -> TxnError {
    TxnError::Unavailable { tablet: group_id(0), reason: reason.to_owned() }
}

impl Calvin {
    /// The latest epoch that any sequencer has closed, as far as this node knows.
    fn newest_epoch(&self) -> Timestamp {
        self.sequencers.iter().map(|it| it.log.head().closed).fold(self.visible(), Ord::max)
    }

    /// Waits until everything up to a timestamp is executed; how far that is by then.
    pub(super) async fn reached(&self, at: Timestamp) -> Result<Timestamp, TxnError> {
        let mut visible = self.visible.subscribe();
        loop {
            self.check()?;
            if *visible.borrow() >= at {
                return Ok(self.visible());
            }
            let _span = Span::of(Cause::Replication);
            let strides = self.progress().strides;
            let shown = Box::pin(visible.wait_for(|visible| *visible >= at));
            let is_late = self.uncertainty.timeout(READ, shown).await.is_err();
            if is_late && self.progress().strides == strides {
                return Err(unavailable("sequenced transactions are not being executed"));
            }
        }
    }

    /// What is here once everything up to a timestamp is executed.
    pub(super) async fn view(&self, at: Timestamp) -> Result<DataSnapshot, TxnError> {
        self.reached(at).await?;
        self.snapshot().await
    }

    /// What is here, and not while that is being replaced by a copy.
    pub(super) async fn snapshot(&self) -> Result<DataSnapshot, TxnError> {
        loop {
            self.check()?;
            let before = *self.copies.borrow();
            let snapshot = self.data.snapshot()?;
            // Else something may be missing in it.
            if is_complete(before) && *self.copies.borrow() == before {
                return Ok(snapshot);
            }
            let mut copies = self.copies.subscribe();
            let copied = Box::pin(copies.wait_for(|copies| is_complete(*copies)));
            if !matches!(self.env.timeout(READ, copied).await, Ok(Ok(_))) {
                return Err(unavailable("the node is catching up from a checkpoint"));
            }
        }
    }
}

impl Node {
    pub(super) fn calvin_or_else(&self) -> Result<&Arc<Calvin>, TxnError> {
        let none = || TxnError::Internal("this node runs no sequencer".to_owned());
        self.calvin().ok_or_else(none)
    }

    /// Has all sequencers but one close their epochs up to this one, without waiting for that.
    fn ask_to_close(&self, epoch: Timestamp, but: Option<usize>) {
        let sequencers = self.calvin().map_or(0, |calvin| calvin.sequencers.len());
        for place in (0..sequencers).filter(|place| Some(*place) != but) {
            self.ask_to_close_one(place, epoch);
        }
    }

    fn ask_to_close_one(&self, place: usize, epoch: Timestamp) {
        let Ok(node) = self.this() else { return };
        self.env().spawn(async move {
            // If it isn't heard, who needs it will ask again.
            let _ = node.ask_sequencer(place, Ask::Close(epoch), Effect::Repeatable).await;
        });
    }

    /// What a sequencer has closed behind an epoch, as far as this node knows. If that isn't as much as is wanted, it asks in
    /// the other's place.
    pub(super) fn closed_after(
        &self,
        place: usize,
        after: Timestamp,
        wanted: Timestamp,
    ) -> Result<Closed, TxnError> {
        let calvin = self.calvin_or_else()?;
        let Some(sequencer) = calvin.sequencers.get(place) else { return Ok(Vec::new()) };
        let closed = sequencer.log.closed_after(&calvin.data, after)?;
        if closed.last().is_none_or(|(epoch, _)| *epoch < wanted) {
            self.ask_to_close_one(place, wanted);
        }
        Ok(closed)
    }

    /// Boxed, for a node may have to ask this to answer what it is asked.
    fn ask_sequencer(
        &self,
        place: usize,
        ask: Ask,
        effect: Effect,
    ) -> BoxFuture<'_, Result<Timestamp, TxnError>> {
        let group = group_id(place);
        ask_leader(self, group, Request::Sequencer { group, ask }, effect).boxed()
    }

    /// Waits until everything up to a timestamp is executed here, and nothing more can come; has epochs closed for that.
    pub(super) async fn executed(&self, at: Timestamp, patience: Duration) -> Result<(), TxnError> {
        let calvin = self.calvin_or_else()?;
        let (mut since, mut strides) = (self.env().moment(), calvin.progress().strides);
        // If the epochs are ahead of the clock, they tell when the time has come.
        let due = since.plus(at.since(calvin.newest_epoch()));
        while calvin.visible() < at {
            calvin.check()?;
            let is_ordered = {
                let progress = calvin.progress();
                if progress.strides != strides {
                    (since, strides) = (self.env().moment(), progress.strides);
                }
                at < progress.frontier
            };
            if self.env().moment().since(since) > patience + self.uncertainty().allowance() {
                return Err(unavailable("a sequencer is not closing epochs"));
            }
            // An epoch that isn't over yet is closed by itself, if anything is in it.
            let ahead = at.since(self.clock().now().middle()).min(due.since(self.env().moment()));
            if ahead.is_zero() && !is_ordered {
                self.ask_to_close(at, None);
                let _ = calvin.events.send(Event::Wanted(at));
            }
            let _span = Span::of(Cause::Replication);
            let pause = if ahead.is_zero() { ASK_AGAIN } else { ahead.min(ASK_AGAIN) };
            let mut visible = calvin.visible.subscribe();
            let shown = Box::pin(visible.wait_for(|visible| *visible >= at));
            let _ = self.env().timeout(pause, shown).await;
        }
        Ok(())
    }

    /// A timestamp at which this node sees everything that was acknowledged before the call, anywhere.
    pub(super) async fn sequenced_present(&self) -> Result<Timestamp, TxnError> {
        let calvin = self.calvin_or_else()?;
        let (places, began) = (0..calvin.sequencers.len(), self.env().moment());
        let last = places.map(|place| self.ask_sequencer(place, Ask::Last, Effect::Repeatable));
        let last: Vec<Timestamp> = try_join_all(last).await?;
        let last = last.into_iter().max().unwrap_or_default();
        // Whoever has no input in that epoch closes it without being asked.
        calvin.reached(last).await.inspect(|_| calvin.confirmations.record(began))
    }

    /// Has something sequenced, and executed.
    pub(super) async fn sequence(&self, task: Task) -> Result<Sequenced, TxnError> {
        // Every region has a sequencer that must close the epoch. A refused input has no phases.
        let region = &self.roster.own().region;
        let span = Span::replication(self.current_members().iter().any(|it| it.region != *region));
        let sequenced = waits::ignore(self.send_to_sequencer(task)).await?;
        let Phases { epoch, replicate, schedule, remote, .. } = sequenced.phases;
        span.end_with(
            WaitTimes::default()
                .with(Cause::Epoch, epoch)
                .with(Cause::Replication, replicate)
                .with(Cause::Lock, schedule)
                .with(Cause::Network, remote),
        );
        Ok(sequenced)
    }

    async fn send_to_sequencer(&self, task: Task) -> Result<Sequenced, TxnError> {
        let calvin = self.calvin_or_else()?;
        let began = self.env().moment();
        let give_up = Retry::new(self, RETRY_TIMEOUT).deadline;
        loop {
            calvin.check()?;
            let id = self.transactions.next_id();
            let _forgotten = Expected { calvin: Arc::clone(calvin), id };
            // The fastest clock names the epochs, and a wrong one may have left them far ahead.
            let lifetime = EXPIRES + self.uncertainty().excess();
            let expires = calvin
                .calendar
                .epoch_of(self.clock().now().latest.max(calvin.newest_epoch()).plus(lifetime));
            let mut outcome = calvin.expect(id);
            let ask = Ask::Sequence(Box::new(Input {
                id,
                expires,
                waited: Duration::ZERO,
                task: task.clone(),
            }));
            let asked = Box::pin(self.ask_sequencer(calvin.home, ask, Effect::Once));
            match select(&mut outcome, asked).await {
                Either::Left((outcome, _)) => return self.shown(outcome, began).await,
                Either::Right((Ok(_) | Err(TxnError::Unknown { .. }), _)) => {}
                Either::Right((Err(error), _)) => return Err(error),
            }
            // Behind the epoch in which it expires, everybody knows what became of it.
            let over = calvin.calendar.next(expires);
            let expired = Box::pin(self.executed(over, EXPIRES + RETRY_TIMEOUT));
            match select(&mut outcome, expired).await {
                Either::Left((outcome, _)) => return self.shown(outcome, began).await,
                Either::Right((passed, _)) => {
                    if !calvin.give_up(id) {
                        return self.shown(outcome.await, began).await;
                    }
                    passed.map_err(|error| TxnError::Unknown { reason: error.to_string() })?;
                }
            }
            if self.env().moment() > give_up {
                return Err(unavailable("the region's sequencer accepts no transactions"));
            }
        }
    }

    /// What became of an input that was sent at that moment, once everybody here sees it.
    async fn shown(
        &self,
        outcome: Result<Outcome, oneshot::error::RecvError>,
        began: Moment,
    ) -> Result<Sequenced, TxnError> {
        let stopped = || TxnError::Unknown { reason: "the node has stopped".to_owned() };
        let Executed { at, epoch, ordered, held, remote, partitions, answer } =
            outcome.map_err(|_| stopped())??;
        let mut visible = self.calvin_or_else()?.visible.subscribe();
        visible.wait_for(|visible| *visible >= at).await.map_err(|_| stopped())?;
        let phases = Phases {
            epoch,
            replicate: ordered.since(began).saturating_sub(epoch),
            schedule: self.env().moment().since(ordered).saturating_sub(held),
            remote,
            execute: held.saturating_sub(remote),
            ..Phases::default()
        };
        Ok(Sequenced { at, phases, partitions, answer })
    }

    /// A view in which these ranges have everything up to a timestamp.
    async fn sequenced_view(
        &self,
        at: Timestamp,
        ranges: &[&KeyRange],
        hold: Option<LockEpoch>,
    ) -> Result<TabletRead, TxnError> {
        let calvin = self.calvin_or_else()?;
        let snapshot = loop {
            if calvin.visible() >= at {
                break calvin.snapshot().await?;
            }
            let copies = *calvin.copies.borrow();
            let (reader, ready) = oneshot::channel();
            let ranges = ranges.iter().copied().cloned().collect();
            let _ = calvin.events.send(Event::Read(Read { at, ranges, reader }));
            match select(ready, Box::pin(self.executed(at, READ))).await {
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
    pub(super) async fn sequenced_read(
        &self,
        tablet: TabletId,
        at: Timestamp,
        ranges: &[&KeyRange],
        hold: Option<LockEpoch>,
    ) -> Result<TabletRead, TxnError> {
        let calvin = self.calvin_or_else()?;
        loop {
            let maps = calvin.maps();
            let read = self.sequenced_view(at, ranges, hold).await?;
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
    pub(super) async fn sequenced_read_from(
        &self,
        tablet: TabletId,
        mut at: Timestamp,
        range: &KeyRange,
    ) -> Result<TabletRead, TxnError> {
        loop {
            match self.sequenced_read(tablet, at, &[range], None).await {
                Err(TxnError::TooOld { horizon, .. }) => at = horizon,
                read => return read,
            }
        }
    }

    /// Whether everything that was read at a timestamp is so still, and means the same.
    pub(super) async fn is_unchanged(&self, change: &Change) -> Result<bool, TxnError> {
        if change.reads.ranges.is_empty() && change.schema.is_empty() {
            return Ok(true);
        }
        let now = self.sequenced_present().await?;
        for planned in &change.schema {
            self.calvin_or_else()?.check_schema(*planned, now)?;
        }
        self.is_unchanged_between(&change.reads.ranges, change.reads.at, now).await
    }

    /// Whether no row of these ranges was written after `since` and up to `now`.
    pub(super) async fn is_unchanged_between(
        &self,
        ranges: &[KeyRange],
        since: Timestamp,
        now: Timestamp,
    ) -> Result<bool, TxnError> {
        let calvin = self.calvin_or_else()?;
        if ranges.is_empty() {
            return Ok(true);
        }
        if calvin.partitions.is_whole() {
            return calvin.is_unchanged(ranges, since, now).await;
        }
        let mut parts: BTreeMap<Vec<NodeId>, Vec<KeyRange>> = BTreeMap::new();
        let tablets = calvin.tablets();
        for (tablet, range) in ranges.iter().flat_map(|range| tablets.parts(range)) {
            parts.entry(calvin.partitions.holders(tablet)).or_default().push(range);
        }
        let asked = parts.into_iter().map(async |(holders, ranges)| {
            let asked = |node| {
                let question = Question::Unchanged(ranges.clone(), since, now);
                async move { calvin.ask(node, &question).await }
            };
            routing::at_copies(self, &holders, asked).await
        });
        let unchanged: Vec<bool> = try_join_all(asked).await?;
        Ok(unchanged.into_iter().all(|unchanged| unchanged))
    }

    /// Answers what a sequencer is asked, if this node leads it.
    pub(super) async fn serve_sequencer(
        &self,
        group: TabletId,
        ask: Ask,
    ) -> Result<Timestamp, TxnError> {
        let calvin = self.calvin_or_else()?;
        let known = calvin.sequencer(group).ok_or(TxnError::NoSuchTablet { tablet: group })?;
        let not_leader = |leader| TxnError::NotLeader { tablet: group, leader };
        if known.replica.leader_term().is_none() {
            return Err(not_leader(known.replica.probable_leader()));
        }
        let stops =
            || TxnError::Unknown { reason: "the sequencer's leader is stopping".to_owned() };
        match ask {
            Ask::Sequence(input) => {
                let (tell, logged) = oneshot::channel();
                known.wishes.send(Wish::Add(input, tell)).map_err(|_| stops())?;
                logged.await.map_err(|_| stops())??;
            }
            Ask::Close(epoch) => drop(known.wishes.send(Wish::Close(epoch))),
            Ask::Last => {
                let _span = rpc::majority_span(self, &known.wanted().voters);
                known.replica.confirm().await.map_err(|error| match error {
                    ConfirmError::NotLeader { leader } => not_leader(leader),
                    ConfirmError::Unavailable(reason) => {
                        TxnError::Unavailable { tablet: group, reason }
                    }
                })?;
                return Ok(known.log.head().last);
            }
        }
        Ok(Timestamp::MIN)
    }

    /// Tells all other nodes how far this one is. Whether all have heard it.
    pub(super) async fn tell_others(&self, done: Done) -> bool {
        let told = self.roster.peers().into_iter().map(|peer| {
            let (from, through, digest) = (self.id(), done.through, done.digest);
            let request = Request::Executed { from, through, digest };
            ask::<()>(self, peer, group_id(0), request, Effect::Repeatable)
        });
        join_all(told).await.iter().all(Result::is_ok)
    }
}
