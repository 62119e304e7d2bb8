//! The replicated state machine of a tablet.
//!
//! A command is applied atomically, and its result depends only on the command and on earlier entries.
//!
//! Garbage collection proceeds in key ranges, with one log entry per range. Once the first entry is
//! applied, the whole tablet refuses reads below the new *horizon*, the oldest readable timestamp.
//! The tablet also refuses a write whose read set has a range that was read below the horizon,
//! because the tombstone of a later deletion may have been collected.

mod shape;

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use meridian_replication::{Generation, Members, Position, StateMachine};
use meridian_storage::{DataSnapshot, KeyRange, StorageError, TabletId, WriteBatch};
use meridian_truetime::Timestamp;
use tokio::sync::mpsc::UnboundedSender;

use self::shape::{can_absorb, change_plan, freeze, move_decisions, split};
use super::apply::{Apply, Change, record, validate};
use super::state::{
    Event, State, bootstrap, records, stage_record, stage_records, state_record, wanted,
};
use crate::api::{Result, TxnError, TxnId, WriteRequest, decode, encode};
use crate::spanner::command::{Command, Outcome};
use crate::spanner::commit::staged::packed::Packed;
use crate::spanner::commit::two_phase::participant::Outcomes;
use crate::spanner::commit::{direct_load, one_entry, parallel, staged, two_phase};
use crate::spanner::ownership::Ownership;
use crate::sync::lock;

/// A tablet's state machine on one node.
#[derive(Debug)]
pub(crate) struct TabletMachine {
    id: TabletId,
    ownership: Arc<Ownership>,
    events: UnboundedSender<Event>,
    state: Mutex<States>,
    /// The generation of the descriptor in a leader's latest request to open this replica, as read
    /// from disk by `open`. It is the initial value of `Tablet::wanted`.
    pub(crate) wanted: Generation,
}

#[derive(Debug)]
struct States {
    /// The state as of the last write batch that was committed to storage, or `None` until the
    /// replica has its first Raft snapshot.
    committed: Option<State>,
    /// The state that includes the batch that is being committed.
    next: Option<State>,
    /// The events to report once that batch is committed.
    events: Vec<Event>,
}

impl TabletMachine {
    /// Loads the state from the data file. If none is stored, the replica waits for a snapshot.
    pub(crate) fn open(
        id: TabletId,
        view: &DataSnapshot,
        ownership: Arc<Ownership>,
        events: UnboundedSender<Event>,
    ) -> Result<Self> {
        let state: Option<State> = match view.record(&state_record(id))? {
            Some(bytes) => Some(decode(&bytes)?),
            None => None,
        };
        ownership.hold(id, state.as_ref().map(|state| &state.descriptor));
        let versions = States { committed: state.clone(), next: state, events: Vec::new() };
        Ok(Self { id, ownership, events, state: Mutex::new(versions), wanted: wanted(view, id)? })
    }

    /// The state as of the last applied command, or `None` until the replica has its first
    /// snapshot.
    pub(crate) fn state(&self) -> Option<State> {
        lock(&self.state).committed.clone()
    }

    /// The timestamp of the last applied write.
    pub(crate) fn last_write(&self) -> Timestamp {
        lock(&self.state).committed.as_ref().map_or(Timestamp::MIN, |state| state.last_write)
    }

    /// The tablet's generation, and the timestamp of the last applied write.
    pub(crate) fn progress(&self) -> Option<(Generation, Timestamp)> {
        let versions = lock(&self.state);
        let state = versions.committed.as_ref()?;
        Some((state.descriptor.generation, state.last_write))
    }

    /// The transactions that have *staged chunks* in this tablet: parts of a write set that is too
    /// large for one log entry, stored before the commit and invisible to reads.
    pub(crate) fn staged(&self) -> Vec<TxnId> {
        let versions = lock(&self.state);
        let staged = versions.committed.as_ref().map(|state| state.staged.keys().copied());
        staged.into_iter().flatten().collect()
    }

    /// The number of a transaction's staged chunks that are stored in this tablet, but not yet
    /// written as row versions.
    pub(crate) fn chunks_left(&self, txn: TxnId) -> u64 {
        let versions = lock(&self.state);
        let stored = versions.committed.as_ref().and_then(|state| state.staged.get(&txn));
        stored.map_or(0, |stored| stored.end - stored.written)
    }

    /// The tablet's generation, unless the tablet has stopped serving or is frozen for a merge.
    pub(crate) fn serving_generation(&self) -> Option<Generation> {
        let versions = lock(&self.state);
        let state = versions.committed.as_ref()?;
        (!state.retired && state.frozen.is_none()).then_some(state.descriptor.generation)
    }

    /// Checks that `view` can serve a follower read of `range` at `at`, and returns the timestamp
    /// of the tablet's last write in `view`. A tablet that is frozen for a merge passes the check:
    /// follower reads are at or below its closed timestamp, and it has all writes up to there.
    pub(crate) fn check_view(
        &self,
        view: &DataSnapshot,
        range: &KeyRange,
        at: Timestamp,
    ) -> Result<Timestamp> {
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

    /// See [`State::has_schema`].
    pub(crate) fn has_schema(&self, schema: &[(u64, u64)], at: Timestamp) -> bool {
        lock(&self.state).committed.as_ref().is_some_and(|state| state.has_schema(schema, at))
    }

    /// Whether the tablet belongs to a global table.
    pub(crate) fn is_global(&self) -> bool {
        lock(&self.state)
            .committed
            .as_ref()
            .is_some_and(|state| state.descriptor.placement.is_global())
    }

    /// Reads [`Self::state`] without copying it.
    pub(crate) fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> Option<T> {
        lock(&self.state).committed.as_ref().map(read)
    }

    /// The oldest timestamp that can be read.
    pub(crate) fn horizon(&self) -> Timestamp {
        lock(&self.state).next.as_ref().map_or(Timestamp::MIN, |state| state.horizon)
    }

    /// Fails if garbage collection may have removed versions that a read at `at` needs. Call it
    /// after taking the storage snapshot.
    pub(crate) fn check_horizon(&self, at: Timestamp) -> Result<()> {
        // `committed` is updated only after a write batch reaches storage, so the caller's snapshot
        // may be ahead of it. Use `next`, which already includes that batch.
        lock(&self.state).next.as_ref().map_or(Ok(()), |state| state.check_horizon(at))
    }

    /// Fails if a read at `at` was planned for an older schema version than the table had then.
    pub(crate) fn check_schema(&self, table: u64, version: u64, at: Timestamp) -> Result<()> {
        // Use `next` for the same reason as in `check_horizon`.
        lock(&self.state)
            .next
            .as_ref()
            .map_or(Ok(()), |state| state.check_schema(table, version, at))
    }

    /// Refuses to read as of `at` if the table was dropped by then.
    pub(crate) fn check_dropped(&self, at: Timestamp) -> Result<()> {
        lock(&self.state).next.as_ref().map_or(Ok(()), |state| state.check_dropped(at))
    }

    /// Makes the node check whether the tablet needs reconfiguration.
    pub(crate) fn notify(&self) {
        self.report(Event::Changed(self.id));
    }

    /// Sends an event to the node. The event is dropped if the node has stopped.
    pub(crate) fn report(&self, event: Event) {
        let _ = self.events.send(event);
    }

    /// Checks that the tablet is serving and contains `range`.
    pub(crate) fn check(&self, range: &KeyRange) -> Result<()> {
        match &lock(&self.state).committed {
            Some(state) if state.retired => Err(TxnError::NoSuchTablet { tablet: self.id }),
            Some(state) if state.frozen.is_some() => state.check_frozen(),
            Some(state) if !state.descriptor.range.contains_range(range) => Err(state.moved()),
            Some(_) => Ok(()),
            None => Err(TxnError::NotLeader { tablet: self.id, leader: None }),
        }
    }

    /// [`Self::check`] for a read of the latest rows, which also fails if the table is dropped.
    pub(crate) fn check_present(&self, range: &KeyRange) -> Result<()> {
        self.check(range)?;
        self.check_dropped(Timestamp::MAX)
    }

    /// Applies a command. After an error the state in memory is undefined, and the store must stop.
    fn execute(
        &self,
        command: Command,
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<Outcome, StorageError> {
        let mut versions = lock(&self.state);
        let States { next, events, .. } = &mut *versions;
        let state = next.as_mut().expect("a replica is initialized before it applies entries");
        let (id, ownership) = (self.id, &*self.ownership);
        let finished;
        let (command, view) = match command {
            Command::Piggybacked { extras, then } => {
                let writes_rows = extras.outcomes != Outcomes::default();
                one_entry::log::apply_extras(
                    &mut Apply { id, ownership, state, view, batch },
                    extras,
                )?;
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
            Command::Split { key, child, sticky } => {
                let own = ownership.own(&state.descriptor);
                match split(state, &key, child, sticky) {
                    Ok(new) => {
                        if new.is_some() {
                            staged::in_place::split(&own, &key, view, batch);
                        }
                        record_split(self.id, new, (&key, child), view, batch, events)?;
                        Ok(state.last_write)
                    }
                    Err(refused) => Err(refused),
                }
            }
            Command::Place { .. }
            | Command::Move { .. }
            | Command::Prefer { .. }
            | Command::Relocate { .. } => change_plan(state, command, events),
            Command::Freeze { .. } if one_entry::log::holds_writes(id, view)? => {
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
                    shape::absorb(ownership, state, absorb, view, batch)?;
                    events.push(Event::Changed(self.id));
                }
                outcome
            }
            Command::Retire => {
                state.retired = true;
                Ok(state.last_write)
            }
            Command::Collect { horizon, range } => self.collect(state, horizon, &range, batch),
            command => apply_commit(&mut Apply { id, ownership, state, view, batch }, command)?,
        };
        batch.put_record(state_record(self.id), record(state));
        Ok(outcome)
    }

    /// Tells the node to stop its replicas of the tablets that were merged into this one.
    fn stop_absorbed(&self, absorbed: &BTreeSet<TabletId>) {
        let here: Vec<TabletId> =
            self.ownership.here(absorbed).into_iter().map(|(tablet, _)| tablet).collect();
        self.ownership.end(&here);
        for tablet in here {
            let _ = self.events.send(Event::Absorbed(tablet));
        }
    }

    /// The tablet's state among the records of a snapshot.
    fn state_in(&self, records: &[(Vec<u8>, Vec<u8>)]) -> io::Result<State> {
        let state = records.iter().find(|(name, _)| *name == state_record(self.id));
        let (_, state) = state.ok_or_else(|| io::Error::other("a snapshot has no tablet state"))?;
        decode(state).map_err(io::Error::other)
    }

    /// Garbage-collects the versions in `range` that no read at or above `horizon` needs.
    fn collect(
        &self,
        state: &mut State,
        horizon: Timestamp,
        range: &KeyRange,
        batch: &mut WriteBatch,
    ) -> Outcome {
        state.check_frozen()?;
        // No version lies above the last write, so a higher horizon would collect nothing more.
        let horizon = horizon.min(state.last_write);
        state.horizon = state.horizon.max(horizon);
        state.fences.forget(state.horizon);
        for own in self.ownership.own(&state.descriptor) {
            batch.collect_garbage(own.intersect(range), horizon);
        }
        Ok(state.last_write)
    }
}

/// Writes the initial records of the tablet `child` that a split has created. `new` is the child's
/// state, or `None` if `key` already was a tablet boundary and no tablet was created.
fn record_split(
    parent: TabletId,
    new: Option<State>,
    (key, child): (&[u8], TabletId),
    view: &DataSnapshot,
    batch: &mut WriteBatch,
    events: &mut Vec<Event>,
) -> Result<(), StorageError> {
    if let Some(new) = new {
        // A replica of the new tablet may exist already, from a snapshot with a later state. In
        // that case, leave its records unchanged.
        let is_here = view.record(&state_record(child))?.is_some();
        move_decisions(parent, (!is_here).then_some(child), key, view, batch)?;
        if !is_here {
            bootstrap(&new, batch).expect("a state can be encoded");
            events.push(Event::Split { parent, child: Box::new(new.descriptor) });
        }
    }
    events.push(Event::Changed(parent));
    Ok(())
}

/// Applies an entry of one of the commit paths.
fn apply_commit(apply: &mut Apply<'_>, command: Command) -> Result<Outcome, StorageError> {
    match command {
        Command::Write { at, request: WriteRequest { reads, schema, mutations, .. } } => {
            let change = Change { at, schema: &schema, mutations: &mutations };
            let outcome = validate(apply.state, &change, &reads, apply.view)?;
            return Ok(outcome.inspect(|_| apply.write(at, schema, mutations)));
        }
        Command::Prepare(prepared) => return two_phase::log::prepare(apply, &prepared),
        Command::Decide { decided, schema, mutations, prepared_part } => {
            return two_phase::log::decide(
                apply,
                decided,
                schema,
                mutations,
                prepared_part.as_ref(),
            );
        }
        Command::Resolve { txn, commit } => two_phase::log::resolve(apply, txn, commit)?,
        Command::Vote(prepared, vote) => return parallel::log::vote(apply, &prepared, &vote),
        Command::BarVote { txn, expires, now } => {
            return parallel::log::bar_vote(apply, txn, expires, now);
        }
        Command::Conclude(decided) => parallel::log::conclude(apply, &decided)?,
        Command::Forget { txns } => two_phase::log::forget(apply, txns),
        Command::DecideForAll { decided, schema, mutations, carried } => {
            return one_entry::log::decide(apply, decided, schema, mutations, carried);
        }
        Command::Recall { participant, term } => one_entry::log::recall(apply, participant, term)?,
        Command::StagePlainChunk { txn, number, min, mutations } => {
            let chunk = Packed::plain(&mutations).expect("a chunk can be encoded");
            return staged::log::stage(apply, txn, number, min, &chunk);
        }
        Command::StageChunk { txn, number, min, chunk } => {
            return staged::log::stage(apply, txn, number, min, &chunk);
        }
        Command::LoadChunk(chunk) => return direct_load::log::apply(apply, &chunk),
        Command::Discard { txns } => staged::log::discard_unprepared(apply, txns)?,
        other => return Ok(Err(TxnError::Internal(format!("unexpected entry: {other:?}")))),
    }
    Ok(Ok(apply.state.last_write))
}

impl StateMachine for TabletMachine {
    fn apply(
        &self,
        _position: Position,
        command: &[u8],
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Bytes {
        // A replica that skipped an entry would diverge, so it must stop instead.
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
        lock(&self.state)
            .committed
            .as_ref()
            .map_or(self.wanted, |it| it.descriptor.generation)
            .get()
    }

    fn members_changed(&self, members: &Members, batch: &mut WriteBatch) {
        let mut versions = lock(&self.state);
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
        let mut versions = lock(&self.state);
        let before = versions.committed.as_ref().map(|state| state.absorbed.len());
        let range = versions.committed.as_ref().map(|state| state.descriptor.range.clone());
        let States { committed, next, .. } = &mut *versions;
        committed.clone_from(next);
        if let Some(state) = &versions.committed
            && before != Some(state.absorbed.len())
        {
            self.stop_absorbed(&state.absorbed);
        }
        if let Some(state) = &versions.committed
            && range.as_ref() != Some(&state.descriptor.range)
        {
            self.ownership.hold(self.id, Some(&state.descriptor));
        }
        for event in std::mem::take(&mut versions.events) {
            if let Event::Split { child, .. } = &event {
                self.ownership.hold(child.id, Some(child));
            }
            // Sending fails only if the node is stopping.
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
        let state = self.state_in(offered)?;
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
        let state = self.state_in(offered)?;
        shape::end_absorbed(&self.ownership, &state.absorbed, view, batch).map_err(io::Error::other)
    }

    fn restored(&self, view: &DataSnapshot) -> io::Result<()> {
        let record = view.record(&state_record(self.id)).map_err(io::Error::other)?;
        let bytes = record.ok_or_else(|| io::Error::other("a snapshot has no tablet state"))?;
        let restored: State = decode(&bytes).map_err(io::Error::other)?;
        self.stop_absorbed(&restored.absorbed);
        self.ownership.hold(self.id, Some(&restored.descriptor));
        let mut versions = lock(&self.state);
        versions.committed = Some(restored.clone());
        versions.next = Some(restored);
        let _ = self.events.send(Event::Changed(self.id));
        Ok(())
    }
}
