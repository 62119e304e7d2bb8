//! A region's sequencer: a Raft group whose log has the region's epochs, and what its leader does.
//!
//! Every node has a replica, so every node has the whole input. What was logged is kept beside the rows until all nodes have
//! executed it: those who lag behind Raft's log get it as the group's image.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use meridian_replication::{
    Members, Position, ProposeError, Replica, StateMachine, Submitted, TabletDescriptor,
    bootstrap_group,
};
use meridian_storage::{DataSnapshot, DataStore, KeyRange, TabletId, WriteBatch};
use meridian_truetime::{Env, EnvironmentExt, Moment, Timestamp, TrueTime};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;

use super::Input;
use super::backlog::{Backlog, EpochInput};
use super::calendar::Calendar;
use super::epochs::Epochs;
use super::executor::Event;
use crate::api::{TxnError, decode, encode};
use crate::failpoints;
use crate::sync::lock;

/// The groups' ids begin here, above those of all tablets.
const FIRST: u64 = 1 << 40;

/// A leader that can't be sure of it looks again after so long.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The group of a sequencer.
pub(super) fn group_id(sequencer: usize) -> TabletId {
    TabletId::new(FIRST + sequencer as u64)
}

/// An entry of its log: an epoch, and with it all before that are not in the log.
#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    epoch: Timestamp,
    inputs: Vec<Input>,
}

/// Of entries without input, one in so many is recorded: the log can be purged up to there.
const RECORDED: u64 = 256;

/// An answer has about so many bytes.
const ANSWER: usize = 4 << 20;

/// Epochs with what is in them.
pub(super) type Closed = Vec<(Timestamp, Vec<Input>)>;

/// What its log has come to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    /// The last epoch.
    pub(super) closed: Timestamp,
    /// The timestamp of the last input.
    pub(super) last: Timestamp,
}

impl Head {
    fn record(&self, sequencer: usize, batch: &mut WriteBatch) {
        let head = encode(self).expect("a record can be encoded");
        batch.put_record(head_record(sequencer), head);
    }
}

/// The prefix of a sequencer's records.
fn records(sequencer: usize) -> Vec<u8> {
    format!("calvin/sequencer/{sequencer:05}/").into_bytes()
}

fn head_record(sequencer: usize) -> Vec<u8> {
    [&records(sequencer)[..], b"head"].concat()
}

fn epoch_record(sequencer: usize, epoch: Timestamp) -> Vec<u8> {
    [&records(sequencer)[..], b"epoch/", &epoch.as_nanos().to_be_bytes()].concat()
}

fn floor_record(sequencer: usize) -> Vec<u8> {
    [&records(sequencer)[..], b"floor"].concat()
}

/// The records of the epochs with input that a node has kept of a sequencer, up to a timestamp.
fn kept(
    view: &DataSnapshot,
    sequencer: usize,
    through: Timestamp,
) -> Result<impl Iterator<Item = Result<(Timestamp, Vec<u8>), TxnError>>, TxnError> {
    let prefix = [&records(sequencer)[..], b"epoch/"].concat();
    let epochs = view.records(&prefix)?.map(move |record| {
        let (name, value) = record?;
        let epoch = name.get(prefix.len()..).and_then(|epoch| epoch.try_into().ok());
        Ok((Timestamp::from_nanos(epoch.map_or(0, u64::from_be_bytes)), value))
    });
    Ok(epochs.take_while(move |record| !matches!(record, Ok((epoch, _)) if *epoch > through)))
}

/// A sequencer's input in an epoch, if it is kept.
pub(super) fn inputs_of(
    view: &DataSnapshot,
    sequencer: usize,
    epoch: Timestamp,
) -> Result<Option<Vec<Input>>, TxnError> {
    view.record(&epoch_record(sequencer, epoch))?
        .map(|entry| Ok(decode::<Entry>(&entry)?.inputs))
        .transpose()
}

/// The last input that a node has forgotten of a sequencer, and all before it.
pub(super) fn floor(view: &DataSnapshot, sequencer: usize) -> Result<Timestamp, TxnError> {
    let floor = view.record(&floor_record(sequencer))?;
    floor.map_or(Ok(Timestamp::MIN), |floor| decode(&floor))
}

/// What a node has kept of the input at a place.
pub(super) fn input_at(
    view: &DataSnapshot,
    calendar: Calendar,
    at: Timestamp,
) -> Result<Option<Input>, TxnError> {
    let (epoch, sequencer, place) = calendar.place(at);
    Ok(inputs_of(view, sequencer, epoch)?.and_then(|inputs| inputs.into_iter().nth(place)))
}

/// Adds to a batch that a sequencer's epochs needn't be kept any more, up to a timestamp.
pub(super) fn forget(
    view: &DataSnapshot,
    calendar: Calendar,
    sequencer: usize,
    through: Timestamp,
    batch: &mut WriteBatch,
) -> Result<(), TxnError> {
    let mut last = None;
    for record in kept(view, sequencer, through)? {
        batch.delete_record(epoch_record(sequencer, last.insert(record?).0));
    }
    let Some((epoch, last)) = &last else { return Ok(()) };
    let inputs = decode::<Entry>(last)?.inputs.len();
    let floor = Calendar::at(calendar.first(*epoch, sequencer), inputs.saturating_sub(1));
    batch.put_record(floor_record(sequencer), encode(&floor)?);

    Ok(())
}

/// Adds to a batch what each first member begins with.
pub(super) fn create(
    sequencer: usize,
    descriptor: &TabletDescriptor,
    batch: &mut WriteBatch,
) -> Result<(), TxnError> {
    Head::default().record(sequencer, batch);
    let (voters, learners) = (descriptor.voters.clone(), descriptor.read_only.clone());
    let members = Members { voters, learners, joint: false };
    let born = bootstrap_group(group_id(sequencer), &members, batch);
    born.map_err(|error| TxnError::Internal(error.to_string()))
}

/// The state machine of a sequencer's group on one node: it passes on what was logged.
#[derive(Debug)]
pub(super) struct Log {
    sequencer: usize,
    calendar: Calendar,
    events: UnboundedSender<Event>,
    heads: Mutex<Heads>,
    backlog: Backlog,
}

#[derive(Debug)]
struct Heads {
    committed: Head,
    /// As of the batch that is being committed.
    next: Head,
    /// What is told when it is committed.
    event: Option<Event>,
}

impl Log {
    pub(super) fn open(
        sequencer: usize,
        calendar: Calendar,
        view: &DataSnapshot,
        events: UnboundedSender<Event>,
    ) -> Result<Self, TxnError> {
        let head: Option<Vec<u8>> = view.record(&head_record(sequencer))?;
        let head = head.map_or(Ok(Head::default()), |head| decode(&head))?;
        let heads = Mutex::new(Heads { committed: head, next: head, event: None });
        let log = Self { sequencer, calendar, events, heads, backlog: Backlog::new() };
        log.tell_all(view)?;
        Ok(log)
    }

    pub(super) fn head(&self) -> Head {
        self.lock().committed
    }

    /// What was closed behind an epoch, as far as one answer has room for it: the inputs of each epoch that has any, and the
    /// last epoch.
    pub(super) fn closed_after(
        &self,
        data: &DataStore,
        after: Timestamp,
    ) -> Result<Closed, TxnError> {
        // Before the view: that has all up to there.
        let last = self.head().closed;
        let view = data.snapshot()?;
        let (mut found, mut size) = (Vec::new(), 0);
        let (forgotten, ..) = self.calendar.place(floor(&view, self.sequencer)?);
        if forgotten > after {
            return Ok(found);
        }
        for record in kept(&view, self.sequencer, last)? {
            let (epoch, entry) = record?;
            if epoch > after {
                if size > ANSWER {
                    return Ok(found);
                }
                size += entry.len();
                found.push((epoch, decode::<Entry>(&entry)?.inputs));
            }
        }
        found.push((last, Vec::new()));
        Ok(found)
    }

    fn lock(&self) -> MutexGuard<'_, Heads> {
        lock(&self.heads)
    }

    /// Passes on everything that is kept.
    fn tell_all(&self, view: &DataSnapshot) -> Result<(), TxnError> {
        let sequencer = self.sequencer;
        let _ = self.events.send(Event::Forgotten(floor(view, sequencer)?));
        for record in kept(view, sequencer, Timestamp::MAX)? {
            let (epoch, inputs) = (record?.0, Some(EpochInput::Stored));
            let _ = self.events.send(Event::Closed { sequencer, epoch, inputs });
        }
        let (epoch, inputs) = (self.head().closed, None);
        let _ = self.events.send(Event::Closed { sequencer, epoch, inputs });
        Ok(())
    }
}

fn text(error: impl std::fmt::Display) -> std::io::Error {
    std::io::Error::other(error.to_string())
}

/// A key that no table has: the group has no rows.
fn nothing() -> KeyRange {
    KeyRange::point([0xff; 12])
}

impl StateMachine for Log {
    /// Whether the epoch counts: one that isn't later than the last has no effect.
    fn apply(
        &self,
        position: Position,
        command: &[u8],
        _: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Bytes {
        let Entry { epoch, inputs } = decode(command).expect("a replica understands its log");
        let mut heads = self.lock();
        let counts = epoch > heads.next.closed;
        if counts {
            heads.next.closed = epoch;
            if let Some(last) = inputs.len().checked_sub(1) {
                let first = self.calendar.first(epoch, self.sequencer);
                heads.next.last = Calendar::at(first, last);
                batch.put_record(epoch_record(self.sequencer, epoch), command.to_vec());
            }
            let inputs = self.backlog.admit(inputs, command.len());
            heads.event = Some(Event::Closed { sequencer: self.sequencer, epoch, inputs });
        }
        // Epochs without input come again after a crash. Wherever a position is recorded, the head is of the same: else an
        // epoch could count here that doesn't elsewhere.
        if !batch.is_empty() || position.index.is_multiple_of(RECORDED) {
            heads.next.record(self.sequencer, batch);
        }
        encode(&counts).expect("an answer can be encoded").into()
    }

    fn concerns_others(&self, _: &[u8]) -> bool {
        false
    }

    fn is_over(&self) -> bool {
        false
    }

    fn members_changed(&self, _: &Members, batch: &mut WriteBatch) {
        self.lock().next.record(self.sequencer, batch);
    }

    fn committed(&self) {
        let mut heads = self.lock();
        heads.committed = heads.next;
        if let Some(event) = heads.event.take() {
            // Nobody listens on a node that stops.
            let _ = self.events.send(event);
        }
    }

    fn range(&self, view: &DataSnapshot) -> std::io::Result<Option<KeyRange>> {
        let head = view.record(&head_record(self.sequencer)).map_err(text)?;
        Ok(head.map(|_| nothing()))
    }

    fn records(&self) -> Vec<u8> {
        records(self.sequencer)
    }

    fn offered(&self, _: &[(Vec<u8>, Vec<u8>)]) -> std::io::Result<KeyRange> {
        Ok(nothing())
    }

    fn take_over(
        &self,
        _: &[(Vec<u8>, Vec<u8>)],
        _: &DataSnapshot,
        _: &mut WriteBatch,
    ) -> std::io::Result<()> {
        Ok(())
    }

    fn restored(&self, view: &DataSnapshot) -> std::io::Result<()> {
        let head = view.record(&head_record(self.sequencer)).map_err(text)?;
        let head = head.ok_or_else(|| text("an image without a head"))?;
        let head: Head = decode(&head).map_err(text)?;
        {
            let mut heads = self.lock();
            (heads.committed, heads.next) = (head, head);
        }
        self.tell_all(view).map_err(text)
    }
}

/// What a sequencer is told.
#[derive(Debug)]
pub(super) enum Wish {
    /// Take an input in, and say when it is logged.
    Add(Box<Input>, oneshot::Sender<Result<(), TxnError>>),
    /// Close all epochs up to this one: others wait for it.
    Close(Timestamp),
    /// There is input in that epoch, somewhere.
    Saw(Timestamp),
}

/// A sequencer as one node has it.
#[derive(Debug)]
pub(super) struct Sequencer {
    /// Its group as the membership wants it. The Raft configuration follows.
    pub(super) wanted: Mutex<TabletDescriptor>,
    pub(super) replica: Replica,
    pub(super) log: Arc<Log>,
    pub(super) wishes: UnboundedSender<Wish>,
}

impl Sequencer {
    pub(super) fn wanted(&self) -> TabletDescriptor {
        lock(&self.wanted).clone()
    }
}

/// What a sequencer's leader works with.
pub(super) struct Driver {
    pub(super) place: usize,
    pub(super) env: Env,
    pub(super) clock: Arc<dyn TrueTime>,
    pub(super) calendar: Calendar,
    pub(super) sequencer: Arc<Sequencer>,
    /// Tells the other sequencers of an epoch with input.
    pub(super) others: UnboundedSender<(usize, Timestamp)>,
}

/// An input, since when it waits, and who wants to know when it is logged.
type Collected = (Input, Moment, oneshot::Sender<Result<(), TxnError>>);

impl Driver {
    fn not_leader(&self) -> TxnError {
        let replica = &self.sequencer.replica;
        TxnError::NotLeader { tablet: replica.group(), leader: replica.probable_leader() }
    }

    /// Closes epochs whenever this node leads, for as long as it lives.
    pub(super) async fn run(self, mut wishes: UnboundedReceiver<Wish>) {
        let replica = &self.sequencer.replica;
        // What was wanted of a leader that is gone, its successor has to do.
        let mut wanted = Timestamp::MIN;
        loop {
            if let Some(term) = replica.leader_term() {
                match replica.confirm().await {
                    Ok(confirmed) if confirmed == term => {
                        self.env.reach(failpoints::SEQUENCES).await;
                        let mut epochs =
                            Epochs::new(self.calendar, self.sequencer.log.head().closed);
                        epochs.saw_input(wanted);
                        if self.lead(term, &mut epochs, &mut wishes, &mut wanted).await.is_none() {
                            return;
                        }
                        for (.., tell) in epochs.rest() {
                            let _ = tell.send(Err(self.not_leader()));
                        }
                        if replica.leader_term() == Some(term) {
                            // It takes nothing while it reaches no majority.
                            self.env.sleep(LOOK_AGAIN).await;
                        }
                    }
                    _ => self.env.sleep(LOOK_AGAIN).await,
                }
                continue;
            }
            tokio::select! {
                biased;
                changed = replica.leadership_changed(None) => {
                    if changed.is_none() {
                        return;
                    }
                }
                wish = wishes.recv() => match wish {
                    None => return,
                    Some(Wish::Add(_, tell)) => drop(tell.send(Err(self.not_leader()))),
                    Some(Wish::Close(epoch) | Wish::Saw(epoch)) => wanted = wanted.max(epoch),
                },
            }
        }
    }

    /// Leads until the term is over; nothing if the node is.
    async fn lead(
        &self,
        term: u64,
        epochs: &mut Epochs<Collected>,
        wishes: &mut UnboundedReceiver<Wish>,
        wanted: &mut Timestamp,
    ) -> Option<()> {
        let replica = &self.sequencer.replica;
        loop {
            let now = self.clock.now().middle();
            let due = epochs.due(now);
            if due.is_some_and(|due| due <= now) {
                if !self.close(term, epochs, now).await {
                    return Some(());
                }
                continue;
            }
            let timer = async {
                match due {
                    Some(due) => self.env.sleep(due.since(now)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                changed = replica.leadership_changed(Some(term)) => {
                    return changed.map(drop);
                }
                wish = wishes.recv() => match wish? {
                    Wish::Add(input, tell) => {
                        let size = input.size();
                        let now = self.clock.now().middle();
                        if epochs.add((*input, self.env.moment(), tell), size, now) {
                            let _ = self.others.send((self.place, self.calendar.epoch_of(now)));
                        }
                    }
                    Wish::Close(epoch) => {
                        *wanted = epoch.max(*wanted);
                        epochs.close_through(epoch);
                    }
                    Wish::Saw(epoch) => {
                        *wanted = epoch.max(*wanted);
                        epochs.saw_input(epoch);
                    }
                },
                () = timer => {
                    // The clock may say that it is not over yet; then the next one is closed early.
                    let now = self.clock.now().middle().max(due.unwrap_or_default());
                    if !self.close(term, epochs, now).await {
                        return Some(());
                    }
                }
            }
        }
    }

    /// Logs an epoch. False if this node doesn't lead any more.
    async fn close(&self, term: u64, epochs: &mut Epochs<Collected>, now: Timestamp) -> bool {
        let Some((epoch, collected)) = epochs.close(now) else { return true };
        let over = self.env.moment();
        let waited =
            |(input, since, tell): Collected| (Input { waited: over.since(since), ..input }, tell);
        let (inputs, tells): (Vec<_>, Vec<_>) = collected.into_iter().map(waited).unzip();
        let submitted = match encode(&Entry { epoch, inputs }) {
            Ok(entry) => self.sequencer.replica.submit(term, entry.into()).await,
            Err(error) => Err(ProposeError::Unknown(error.to_string())),
        };
        let leads = !matches!(submitted, Err(ProposeError::NotLeader { .. }));
        let id = self.sequencer.replica.group();
        self.env.spawn(async move {
            let logged = logged(id, submitted).await;
            for tell in tells {
                let _ = tell.send(logged.clone());
            }
        });
        leads
    }
}

/// Whether an entry is in the log, and counts.
async fn logged(
    group: TabletId,
    submitted: Result<Submitted, ProposeError>,
) -> Result<(), TxnError> {
    let answer = match submitted {
        Ok(submitted) => submitted.outcome().await,
        Err(error) => Err(error),
    };
    match answer {
        Ok(counts) if decode::<bool>(&counts)? => Ok(()),
        Ok(_) => {
            let reason = "its epoch was closed by another leader".to_owned();
            Err(TxnError::Unavailable { tablet: group, reason })
        }
        Err(ProposeError::NotLeader { leader }) => {
            Err(TxnError::NotLeader { tablet: group, leader })
        }
        Err(ProposeError::Unknown(reason)) => Err(TxnError::Unknown { reason }),
    }
}

#[cfg(test)]
mod tests {
    use meridian_storage::{SimulatedDisk, Storage, StorageOptions};
    use meridian_truetime::{CostModel, World};

    use super::*;

    #[test]
    fn whoever_remembers_a_position_remembers_the_epoch_that_was_closed_there() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let (env, disk): (Env, _) = (world.node(1), Arc::new(SimulatedDisk::new()));
            let data = Storage::open(env, disk, StorageOptions::default()).expect("it opens").data;
            let calendar = Calendar::new(Duration::from_millis(10), 1);
            let open = || {
                let (events, _) = tokio::sync::mpsc::unbounded_channel();
                Log::open(0, calendar, &data.snapshot().expect("readable"), events).expect("opens")
            };
            let log = open();
            let mut recorded = Vec::new();
            for index in 1..=2 * RECORDED {
                let epoch = Timestamp::from_micros(index * 10_000);
                let entry = encode(&Entry { epoch, inputs: Vec::new() }).expect("encoded");
                let (view, mut batch) = (data.snapshot().expect("readable"), WriteBatch::new());
                log.apply(Position { term: 1, index }, &entry, &view, &mut batch);
                if !batch.is_empty() {
                    data.commit(batch).expect("committed");
                    assert_eq!(open().head().closed, epoch, "as of entry {index}");
                    recorded.push(index);
                }
            }
            assert_eq!(recorded, [RECORDED, 2 * RECORDED]);
            let mut batch = WriteBatch::new();
            log.members_changed(&Members::default(), &mut batch);
            assert!(!batch.is_empty(), "a position is recorded with new members, too");
        });
    }
}
