//! The replicated state machine of a tablet.
//!
//! # What is promised
//!
//! A command is applied whole or not at all, and the same way on every replica: what becomes of it
//! depends only on it and on what was applied before.
//!
//! Old versions are collected piece by piece, each by an entry of the log. From the first piece on,
//! reads below the horizon are refused in all of the tablet, and so are writes computed from ranges
//! that were read below it: what was deleted since then may have left no trace.

mod carried;
mod change;
mod shape;
mod staging;
mod transactions;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use meridian_replication::{Generation, Members, Position, StateMachine};
use meridian_storage::{DataSnapshot, KeyRange, NodeId, StorageError, TabletId, WriteBatch};
use meridian_truetime::Timestamp;
use tokio::sync::mpsc::UnboundedSender;

pub(crate) use self::carried::Undelivered;
use self::change::{Change, validate, write};
use self::shape::{can_absorb, change_plan, freeze, hand_down, split};
use super::state::{
    Event, State, bear, records, stage_record, stage_records, state_record, wanted,
};
use crate::api::{TxnError, TxnId, WriteRequest, decode, encode};
use crate::spanner::command::{Command, Outcome};
use crate::spanner::commit::participant::Outcomes;
use crate::spanner::ownership::Ownership;

/// A tablet's state machine on one node.
#[derive(Debug)]
pub(crate) struct TabletMachine {
    id: TabletId,
    ownership: Arc<Ownership>,
    events: UnboundedSender<Event>,
    state: Mutex<States>,
    /// The generation as of which a leader had asked for the replica when it was opened.
    pub(crate) wanted: Generation,
}

#[derive(Debug)]
struct States {
    /// As of the last committed batch; `None` for a replica that waits for an image.
    committed: Option<State>,
    /// As of the batch that is being committed.
    next: Option<State>,
    /// What is told when it is committed.
    events: Vec<Event>,
}

impl TabletMachine {
    /// The machine as the data file has it, blank if that knows nothing of it.
    pub(crate) fn open(
        id: TabletId,
        view: &DataSnapshot,
        ownership: Arc<Ownership>,
        events: UnboundedSender<Event>,
    ) -> Result<Self, TxnError> {
        let state: Option<State> = match view.record(&state_record(id))? {
            Some(bytes) => Some(decode(&bytes)?),
            None => None,
        };
        ownership.hold(id, state.as_ref().map(|state| &state.descriptor));
        let versions = States { committed: state.clone(), next: state, events: Vec::new() };
        Ok(Self { id, ownership, events, state: Mutex::new(versions), wanted: wanted(view, id)? })
    }

    /// The state as of the last applied command; `None` for a replica that waits for an image.
    pub(crate) fn state(&self) -> Option<State> {
        self.lock().committed.clone()
    }

    /// The timestamp of the last applied write.
    pub(crate) fn last_write(&self) -> Timestamp {
        self.lock().committed.as_ref().map_or(Timestamp::MIN, |state| state.last_write)
    }

    /// The tablet's generation, and the timestamp of the last applied write.
    pub(crate) fn progress(&self) -> Option<(Generation, Timestamp)> {
        let versions = self.lock();
        let state = versions.committed.as_ref()?;
        Some((state.descriptor.generation, state.last_write))
    }

    /// The transactions that have sent something ahead which is not written yet.
    pub(crate) fn ahead(&self) -> Vec<TxnId> {
        let versions = self.lock();
        let ahead = versions.committed.as_ref().map(|state| state.ahead.keys().copied());
        ahead.into_iter().flatten().collect()
    }

    /// How many pieces of a transaction are yet to be written.
    pub(crate) fn pieces_left(&self, txn: TxnId) -> u64 {
        let versions = self.lock();
        let kept = versions.committed.as_ref().and_then(|state| state.ahead.get(&txn));
        kept.map_or(0, |kept| kept.end - kept.written)
    }

    /// The tablet's generation, if it serves.
    pub(crate) fn serves(&self) -> Option<Generation> {
        let versions = self.lock();
        let state = versions.committed.as_ref()?;
        (!state.retired && state.frozen.is_none()).then_some(state.descriptor.generation)
    }

    /// Refuses what the tablet didn't cover when that view was opened. Who is frozen then has all that
    /// was closed. Returns the timestamp of the view's last write.
    pub(crate) fn check_view(
        &self,
        view: &DataSnapshot,
        range: &KeyRange,
        at: Timestamp,
    ) -> Result<Timestamp, TxnError> {
        let Some(bytes) = view.record(&state_record(self.id))? else {
            return Err(TxnError::NoSuchTablet { tablet: self.id });
        };
        let state: State = decode(&bytes)?;
        if state.retired {
            return Err(TxnError::NoSuchTablet { tablet: self.id });
        }
        if !state.descriptor.range.contains_range(range) {
            return Err(state.moved());
        }
        if self.ownership.foreign(&state.descriptor).iter().any(|part| part.overlaps(range)) {
            let reason = "this replica lags behind another one on its node".to_owned();
            return Err(TxnError::Unavailable { tablet: self.id, reason });
        }
        state.check_horizon(at)?;
        state.check_dropped(at).map(|()| state.last_write)
    }

    /// Whether the tablet belongs to a global table.
    pub(crate) fn is_global(&self) -> bool {
        self.lock().committed.as_ref().is_some_and(|state| state.descriptor.placement.is_global())
    }

    /// Reads the voters without copying the descriptor.
    pub(crate) fn with_voters<T>(&self, read: impl FnOnce(&[NodeId]) -> T) -> Option<T> {
        self.lock().committed.as_ref().map(|state| read(&state.descriptor.voters))
    }

    /// The oldest timestamp that can be read.
    pub(crate) fn horizon(&self) -> Timestamp {
        self.lock().next.as_ref().map_or(Timestamp::MIN, |state| state.horizon)
    }

    /// Refuses a read of versions that may be gone from any view that was opened before.
    pub(crate) fn check_horizon(&self, at: Timestamp) -> Result<(), TxnError> {
        // As of the batch that is being committed: the view may have it.
        self.lock().next.as_ref().map_or(Ok(()), |state| state.check_horizon(at))
    }

    /// Refuses to read as of `at` what was planned under an older version of a table's schema than there was
    /// then.
    pub(crate) fn check_schema(
        &self,
        table: u64,
        version: u64,
        at: Timestamp,
    ) -> Result<(), TxnError> {
        // As of the batch that is being committed: the view may have it.
        self.lock().next.as_ref().map_or(Ok(()), |state| state.check_schema(table, version, at))
    }

    /// Refuses to read as of `at` if the table was dropped by then.
    pub(crate) fn check_dropped(&self, at: Timestamp) -> Result<(), TxnError> {
        self.lock().next.as_ref().map_or(Ok(()), |state| state.check_dropped(at))
    }

    /// Tells the node that there may be something to see to.
    pub(crate) fn notify(&self) {
        self.report(Event::Changed(self.id));
    }

    /// Tells the node of an event, unless it has stopped.
    pub(crate) fn report(&self, event: Event) {
        let _ = self.events.send(event);
    }

    /// Refuses what the tablet doesn't serve.
    pub(crate) fn check(&self, range: &KeyRange) -> Result<(), TxnError> {
        match &self.lock().committed {
            Some(state) if state.retired => Err(TxnError::NoSuchTablet { tablet: self.id }),
            Some(state) if state.frozen.is_some() => state.check_frozen(),
            Some(state) if !state.descriptor.range.contains_range(range) => Err(state.moved()),
            Some(_) => Ok(()),
            None => Err(TxnError::NotLeader { tablet: self.id, leader: None }),
        }
    }

    /// The same for what is there now: of a table that is dropped, nothing.
    pub(crate) fn check_present(&self, range: &KeyRange) -> Result<(), TxnError> {
        self.check(range)?;
        self.check_dropped(Timestamp::MAX)
    }

    fn lock(&self) -> MutexGuard<'_, States> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies a command. After an error the state in memory is undefined, and the store must stop.
    fn execute(
        &self,
        command: Command,
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<Outcome, StorageError> {
        let mut versions = self.lock();
        let States { next, events, .. } = &mut *versions;
        let state = next.as_mut().expect("a log begins behind its group's birth");
        let finished;
        let (command, view) = match command {
            Command::Piggybacked { extras, then } => {
                let writes_rows = extras.outcomes != Outcomes::default();
                self.apply_extras(state, extras, view, batch)?;
                let Some(then) = then else {
                    batch.put_record(state_record(self.id), record(state));
                    return Ok(Ok(state.last_write));
                };
                finished = writes_rows.then(|| view.with(batch));
                (*then, finished.as_ref().unwrap_or(view))
            }
            command => (command, view),
        };
        let outcome = match command {
            Command::Write { at, request } => {
                let WriteRequest { reads, schema, mutations, .. } = request;
                let change = Change { at, schema: &schema, mutations: &mutations };
                let outcome = validate(state, &change, &reads, view)?;
                if outcome.is_ok() {
                    let foreign = self.ownership.foreign(&state.descriptor);
                    write(state, at, (schema, mutations), &foreign, batch);
                }
                outcome
            }
            Command::Split { key, child, sticky } => match split(state, &key, child, sticky) {
                Ok(new) => {
                    record_split(self.id, new, (&key, child), view, batch, events)?;
                    Ok(state.last_write)
                }
                Err(refused) => Err(refused),
            },
            Command::Place { .. }
            | Command::Move { .. }
            | Command::Prefer { .. }
            | Command::Relocate { .. } => change_plan(state, command, events),
            Command::Freeze { .. } if self.carries(view)? => {
                let reason = "it holds writes for other tablets".to_owned();
                Err(TxnError::Unavailable { tablet: self.id, reason })
            }
            Command::Freeze { into, unchanged } => freeze(state, into, unchanged, events),
            Command::Thaw => {
                state.frozen = None;
                Ok(state.last_write)
            }
            Command::Stage { content, part, versions } => {
                if part == 0 {
                    let old = view.records(&stage_records(self.id));
                    for record in old? {
                        batch.delete_record(record?.0);
                    }
                }
                let part = stage_record(self.id, content, part);
                batch.put_record(part, encode(&versions).expect("versions can be encoded"));
                Ok(state.last_write)
            }
            Command::Absorb(absorb) => {
                let outcome = can_absorb(state, &absorb, view)?;
                if outcome.is_ok() {
                    self.absorb(state, absorb, view, batch)?;
                    events.push(Event::Changed(self.id));
                }
                outcome
            }
            Command::Retire => {
                state.retired = true;
                Ok(state.last_write)
            }
            Command::Collect { horizon, range } => self.collect(state, horizon, &range, batch),
            command => self.apply_to_transactions(state, command, view, batch)?,
        };
        batch.put_record(state_record(self.id), record(state));
        Ok(outcome)
    }

    /// Collects old versions.
    fn collect(
        &self,
        state: &mut State,
        horizon: Timestamp,
        range: &KeyRange,
        batch: &mut WriteBatch,
    ) -> Outcome {
        state.check_frozen()?;
        // No version lies above the last write: what is collected below either is the same.
        let horizon = horizon.min(state.last_write);
        state.horizon = state.horizon.max(horizon);
        state.fences.forget(state.horizon);
        for own in self.ownership.own(&state.descriptor) {
            batch.collect_garbage(own.intersect(range), horizon);
        }
        Ok(state.last_write)
    }
}

/// Writes the first records of a tablet that was just split off, if there is one.
fn record_split(
    parent: TabletId,
    new: Option<State>,
    (key, child): (&[u8], TabletId),
    view: &DataSnapshot,
    batch: &mut WriteBatch,
    events: &mut Vec<Event>,
) -> Result<(), StorageError> {
    if let Some(new) = new {
        // If it came here by an image before, it is ahead of its birth.
        let is_here = view.record(&state_record(child))?.is_some();
        hand_down(parent, (!is_here).then_some(child), key, view, batch)?;
        if !is_here {
            bear(&new, batch).expect("a state can be encoded");
            events.push(Event::Born { parent, child: Box::new(new.descriptor) });
        }
    }
    events.push(Event::Changed(parent));
    Ok(())
}

fn record<T: serde::Serialize>(value: &T) -> Vec<u8> {
    encode(value).expect("a record can be encoded")
}

impl StateMachine for TabletMachine {
    fn apply(
        &self,
        _position: Position,
        command: &[u8],
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Bytes {
        // A replica that skipped what another applied would diverge: better that it stops.
        let command: Command = decode(command).expect("a replica understands its log");
        let outcome = self.execute(command, view, batch).unwrap_or_else(|error| {
            batch.fail(error.clone());
            Err(error.into())
        });
        encode(&outcome).expect("an outcome can be encoded").into()
    }

    fn concerns_others(&self, command: &[u8]) -> bool {
        Command::is_absorb(command)
    }

    fn is_over(&self) -> bool {
        self.ownership.is_over(self.id)
    }

    fn followers_may_lag(&self) -> bool {
        true
    }

    fn configuration(&self) -> u64 {
        self.lock().committed.as_ref().map_or(self.wanted, |it| it.descriptor.generation).get()
    }

    fn members_changed(&self, members: &Members, batch: &mut WriteBatch) {
        let mut versions = self.lock();
        let States { next, events, .. } = &mut *versions;
        let Some(state) = next.as_mut() else { return };
        state.joint = members.joint;
        if !members.joint {
            let descriptor = &mut state.descriptor;
            descriptor.voters.clone_from(&members.voters);
            descriptor.read_only.clone_from(&members.learners);
            descriptor.generation = descriptor.generation.next();
            let target = state.target.take();
            state.target =
                target.filter(|target| state.joint || !target.is_met_by(&state.descriptor));
            events.push(Event::Changed(self.id));
        }
        batch.put_record(state_record(self.id), encode(state).expect("a state can be encoded"));
    }

    fn committed(&self) {
        let mut versions = self.lock();
        let before = versions.committed.as_ref().map(|state| state.absorbed.len());
        let range = versions.committed.as_ref().map(|state| state.descriptor.range.clone());
        let States { committed, next, .. } = &mut *versions;
        committed.clone_from(next);
        if let Some(state) = &versions.committed
            && before != Some(state.absorbed.len())
        {
            self.over(&state.absorbed);
        }
        if let Some(state) = &versions.committed
            && range.as_ref() != Some(&state.descriptor.range)
        {
            self.ownership.hold(self.id, Some(&state.descriptor));
        }
        for event in std::mem::take(&mut versions.events) {
            if let Event::Born { child, .. } = &event {
                self.ownership.hold(child.id, Some(child));
            }
            // Nobody listens on a node that stops.
            let _ = self.events.send(event);
        }
    }

    fn range(&self, view: &DataSnapshot) -> io::Result<Option<KeyRange>> {
        let record = view.record(&state_record(self.id)).map_err(io::Error::other)?;
        let Some(bytes) = record else { return Ok(None) };
        let state: State = decode(&bytes).map_err(io::Error::other)?;
        Ok(Some(state.descriptor.range))
    }

    fn own(&self, view: &DataSnapshot) -> io::Result<Vec<KeyRange>> {
        let record = view.record(&state_record(self.id)).map_err(io::Error::other)?;
        let Some(bytes) = record else { return Ok(Vec::new()) };
        let state: State = decode(&bytes).map_err(io::Error::other)?;
        Ok(self.ownership.own(&state.descriptor))
    }

    fn records(&self) -> Vec<u8> {
        records(self.id)
    }

    fn offered(&self, offered: &[(Vec<u8>, Vec<u8>)]) -> io::Result<KeyRange> {
        let name = state_record(self.id);
        let state = offered.iter().find(|(found, _)| *found == name);
        let (_, state) = state.ok_or_else(|| io::Error::other("an image without a state"))?;
        let state: State = decode(state).map_err(io::Error::other)?;
        let range = state.descriptor.range;
        let offer = self.ownership.offer(self.id, range.clone(), &state.absorbed);
        offer.map_err(io::Error::other)?;
        Ok(range)
    }

    fn take_over(
        &self,
        offered: &[(Vec<u8>, Vec<u8>)],
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> io::Result<()> {
        let name = state_record(self.id);
        let state = offered.iter().find(|(found, _)| *found == name);
        let (_, state) = state.ok_or_else(|| io::Error::other("an image without a state"))?;
        let state: State = decode(state).map_err(io::Error::other)?;
        self.end_absorbed(&state.absorbed, view, batch).map_err(io::Error::other)
    }

    fn restored(&self, view: &DataSnapshot) -> io::Result<()> {
        let record = view.record(&state_record(self.id)).map_err(io::Error::other)?;
        let bytes = record.ok_or_else(|| io::Error::other("an image without a state"))?;
        let restored: State = decode(&bytes).map_err(io::Error::other)?;
        self.over(&restored.absorbed);
        self.ownership.hold(self.id, Some(&restored.descriptor));
        let mut versions = self.lock();
        versions.committed = Some(restored.clone());
        versions.next = Some(restored);
        let _ = self.events.send(Event::Changed(self.id));
        Ok(())
    }
}
