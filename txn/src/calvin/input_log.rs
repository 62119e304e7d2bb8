//! A sequencer's replicated state: the epochs that it has closed, with their *inputs* (transactions
//! and maintenance tasks). A *closed* epoch gets no more inputs from this sequencer.
//!
//! Every node has a replica of every sequencer, and therefore all input. Epochs are stored as
//! *records* (unversioned key-value pairs in the data file), normally until all nodes have executed
//! them (see `maintenance::truncate_logs`). A replica that needs truncated Raft entries gets these
//! records in a Raft snapshot.

use std::sync::Mutex;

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
use crate::api::{Result, TxnError, decode, encode};
use crate::sync::lock;

/// An entry of a sequencer's log. It closes `epoch` with these inputs. Any earlier epochs that were
/// still open are closed without input.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) epoch: Timestamp,
    pub(super) inputs: Vec<Input>,
}

/// The Raft log can be truncated only up to the stored applied position, but applying an empty
/// epoch normally stores nothing. Once per this many entries, the replica therefore stores its
/// applied position and last closed epoch even for an empty epoch.
const RECORD_INTERVAL: u64 = 256;

/// The approximate size limit of the epochs that `Log::closed_after` returns for one response.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Closed epochs, each with its inputs.
pub(super) type Closed = Vec<(Timestamp, Vec<Input>)>;

/// The end of a sequencer's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    /// The last closed epoch.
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

/// The key prefix of a sequencer's records.
fn records(sequencer: usize) -> Vec<u8> {
    format!("calvin/sequencer/{sequencer:05}/").into_bytes()
}

fn head_record(sequencer: usize) -> Vec<u8> {
    [&records(sequencer)[..], b"head"].concat()
}

fn epoch_record(sequencer: usize, epoch: Timestamp) -> Vec<u8> {
    [&records(sequencer)[..], b"epoch/", &epoch.as_nanos().to_be_bytes()].concat()
}

fn truncation_record(sequencer: usize) -> Vec<u8> {
    [&records(sequencer)[..], b"floor"].concat()
}

/// The stored non-empty epochs of a sequencer, up to the timestamp `through`.
fn stored_epochs(
    view: &DataSnapshot,
    sequencer: usize,
    through: Timestamp,
) -> Result<impl Iterator<Item = Result<(Timestamp, Vec<u8>)>>> {
    let prefix = [&records(sequencer)[..], b"epoch/"].concat();
    let epochs = view.records(&prefix)?.map(move |record| {
        let (name, value) = record?;
        let epoch = name.get(prefix.len()..).and_then(|epoch| epoch.try_into().ok());
        Ok((Timestamp::from_nanos(epoch.map_or(0, u64::from_be_bytes)), value))
    });
    Ok(epochs.take_while(move |record| !matches!(record, Ok((epoch, _)) if *epoch > through)))
}

/// A sequencer's inputs in an epoch. `None` if the epoch is empty or is not stored on this node.
pub(super) fn inputs_of(
    view: &DataSnapshot,
    sequencer: usize,
    epoch: Timestamp,
) -> Result<Option<Vec<Input>>> {
    view.record(&epoch_record(sequencer, epoch))?
        .map(|entry| Ok(decode::<Entry>(&entry)?.inputs))
        .transpose()
}

/// The timestamp up to which this node has deleted a sequencer's inputs.
pub(super) fn truncated(view: &DataSnapshot, sequencer: usize) -> Result<Timestamp> {
    let truncated = view.record(&truncation_record(sequencer))?;
    truncated.map_or(Ok(Timestamp::MIN), |truncated| decode(&truncated))
}

/// The input with this timestamp, if it is still stored.
pub(super) fn input_at(
    view: &DataSnapshot,
    calendar: Calendar,
    at: Timestamp,
) -> Result<Option<Input>> {
    let (epoch, sequencer, index) = calendar.decompose(at);
    Ok(inputs_of(view, sequencer, epoch)?.and_then(|inputs| inputs.into_iter().nth(index)))
}

/// Deletes a sequencer's epochs up to the timestamp `through` in `batch`, and records the timestamp
/// of the last deleted input.
pub(super) fn truncate(
    view: &DataSnapshot,
    calendar: Calendar,
    sequencer: usize,
    through: Timestamp,
    batch: &mut WriteBatch,
) -> Result<()> {
    let mut last = None;
    for record in stored_epochs(view, sequencer, through)? {
        batch.delete_record(epoch_record(sequencer, last.insert(record?).0));
    }
    let Some((epoch, last)) = &last else { return Ok(()) };
    let inputs = decode::<Entry>(last)?.inputs.len();
    let truncated = Calendar::at(calendar.first(*epoch, sequencer), inputs.saturating_sub(1));
    batch.put_record(truncation_record(sequencer), encode(&truncated)?);

    Ok(())
}

/// Adds the initial state of a sequencer's Raft group to a batch.
pub(super) fn create(
    sequencer: usize,
    descriptor: &TabletDescriptor,
    batch: &mut WriteBatch,
) -> Result<()> {
    Head::default().record(sequencer, batch);
    let (voters, learners) = (descriptor.voters.clone(), descriptor.read_only.clone());
    let members = Members { voters, learners, joint: false };
    let created = bootstrap_group(group_id(sequencer), &members, batch);
    created.map_err(|error| TxnError::Internal(error.to_string()))
}

#[derive(Debug)]
struct Heads {
    committed: Head,
    /// The end of the log, including the write batch that is being applied.
    next: Head,
    /// The event to send to the executor when the write batch being applied is committed.
    event: Option<Event>,
}

/// The Raft state machine of a sequencer. It stores closed epochs, and passes them to the executor.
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
    ) -> Result<Self> {
        let head: Option<Vec<u8>> = view.record(&head_record(sequencer))?;
        let head = head.map_or(Ok(Head::default()), |head| decode(&head))?;
        let heads = Mutex::new(Heads { committed: head, next: head, event: None });
        let log = Self { sequencer, calendar, events, heads, backlog: Backlog::new() };
        log.replay(view)?;
        Ok(log)
    }

    pub(super) fn head(&self) -> Head {
        lock(&self.heads).committed
    }

    /// The non-empty epochs later than the timestamp `after`, followed by a marker without inputs
    /// for the last closed epoch. The list ends early if it exceeds `MAX_RESPONSE_BYTES`. It is
    /// empty if this node has already deleted an epoch later than the timestamp `after`.
    pub(super) fn closed_after(&self, data: &DataStore, after: Timestamp) -> Result<Closed> {
        // Read the last closed epoch first, so that the snapshot has every epoch up to that one.
        let last = self.head().closed;
        let view = data.snapshot()?;
        let (mut found, mut size) = (Vec::new(), 0);
        let (forgotten, ..) = self.calendar.decompose(truncated(&view, self.sequencer)?);
        if forgotten > after {
            return Ok(found);
        }
        for record in stored_epochs(&view, self.sequencer, last)? {
            let (epoch, entry) = record?;
            if epoch > after {
                if size > MAX_RESPONSE_BYTES {
                    return Ok(found);
                }
                size += entry.len();
                found.push((epoch, decode::<Entry>(&entry)?.inputs));
            }
        }
        found.push((last, Vec::new()));
        Ok(found)
    }

    /// Sends all stored epochs to the executor.
    fn replay(&self, view: &DataSnapshot) -> Result<()> {
        let sequencer = self.sequencer;
        let _ = self.events.send(Event::Truncated(truncated(view, sequencer)?));
        for record in stored_epochs(view, sequencer, Timestamp::MAX)? {
            let (epoch, inputs) = (record?.0, Some(EpochInput::Stored));
            let _ = self.events.send(Event::Closed { sequencer, epoch, inputs });
        }
        let (epoch, inputs) = (self.head().closed, None);
        let _ = self.events.send(Event::Closed { sequencer, epoch, inputs });
        Ok(())
    }
}

impl StateMachine for Log {
    /// Returns whether the entry took effect. An entry is ignored unless its epoch is later than
    /// the last closed epoch.
    fn apply(
        &self,
        position: Position,
        command: &[u8],
        _: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Bytes {
        let Entry { epoch, inputs } = decode(command).expect("a replica understands its log");
        let mut heads = lock(&self.heads);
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
        // The Raft layer adds the applied log position to every non-empty batch, and resumes there
        // after a restart. Store the matching `Head` too. Otherwise this replica could restart with
        // an outdated last closed epoch, and accept an entry that the other replicas ignore.
        if !batch.is_empty() || position.index.is_multiple_of(RECORD_INTERVAL) {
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
        lock(&self.heads).next.record(self.sequencer, batch);
    }

    fn committed(&self) {
        let mut heads = lock(&self.heads);
        heads.committed = heads.next;
        if let Some(event) = heads.event.take() {
            // The executor may be gone if the node is stopping.
            let _ = self.events.send(event);
        }
    }

    fn range(&self, view: &DataSnapshot) -> std::io::Result<Option<KeyRange>> {
        let head = view.record(&head_record(self.sequencer)).map_err(text)?;
        Ok(head.map(|_| no_rows()))
    }

    fn records(&self) -> Vec<u8> {
        records(self.sequencer)
    }

    fn offered(&self, _: &[(Vec<u8>, Vec<u8>)]) -> std::io::Result<KeyRange> {
        Ok(no_rows())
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
        let head = head.ok_or_else(|| text("the snapshot has no head record"))?;
        let head: Head = decode(&head).map_err(text)?;
        {
            let mut heads = lock(&self.heads);
            (heads.committed, heads.next) = (head, head);
        }
        self.replay(view).map_err(text)
    }
}

fn text(error: impl std::fmt::Display) -> std::io::Error {
    std::io::Error::other(error.to_string())
}

/// A range that contains no row, because a sequencer's group owns none.
fn no_rows() -> KeyRange {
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
    fn the_head_is_stored_with_every_applied_position() {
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
            for index in 1..=2 * RECORD_INTERVAL {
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
            assert_eq!(recorded, [RECORD_INTERVAL, 2 * RECORD_INTERVAL]);
            let mut batch = WriteBatch::new();
            log.members_changed(&Members::default(), &mut batch);
            assert!(!batch.is_empty(), "a position is recorded with new members, too");
        });
    }
}
