//! A sequencer's replicated state: the epochs that it has closed, with their inputs.
//!
//! Every node has a replica, and therefore all input. Epochs are stored as records beside the rows
//! until all nodes have executed them. A replica that lags behind the Raft log gets them as a snapshot.

use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use meridian_replication::{Members, Position, StateMachine, TabletDescriptor, bootstrap_group};
use meridian_storage::{DataSnapshot, DataStore, KeyRange, WriteBatch};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedSender;

use super::backlog::{Backlog, EpochInput};
use super::calendar::Calendar;
use super::events::Event;
use super::groups::group_id;
use super::input::Input;
use crate::api::{TxnError, decode, encode};
use crate::sync::lock;

/// An entry of its log: an epoch, and with it all before that are not in the log.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) epoch: Timestamp,
    pub(super) inputs: Vec<Input>,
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

#[derive(Debug)]
struct Heads {
    committed: Head,
    /// As of the batch that is being committed.
    next: Head,
    /// What is told when it is committed.
    event: Option<Event>,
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

fn text(error: impl std::fmt::Display) -> std::io::Error {
    std::io::Error::other(error.to_string())
}

/// A key that no table has: the group has no rows.
fn nothing() -> KeyRange {
    KeyRange::point([0xff; 12])
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use meridian_storage::{SimulatedDisk, Storage, StorageOptions};
    use meridian_truetime::{CostModel, Env, World};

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
