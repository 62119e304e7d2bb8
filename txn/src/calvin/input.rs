//! Inputs: the transactions and maintenance tasks that sequencers log and nodes execute. Inputs are
//! stored on disk, so their encoding must not change.

use std::time::Duration;

use bytes::Bytes;
use meridian_replication::TabletDescriptor;
use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::{Columns, Mutation, ReadSet, TxnId};
use crate::tablets::map::directory_range;

/// A transaction's read set and writes, as its gateway computed them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    /// The reads that must be unchanged at the transaction's position in the order.
    pub(crate) reads: ReadSet,
    /// The tables that the transaction uses, each with the schema version it was planned under.
    pub(crate) schema: Vec<(u64, u64)>,
    /// The tables whose schemas the transaction changes, each with the new version. Later inputs
    /// that were planned under older versions are refused.
    pub(crate) fences: Vec<(u64, u64)>,
    /// The writes, at most one per key.
    pub(crate) mutations: Vec<Mutation>,
    /// If the transaction is a single stored procedure call: the encoded call. If `reads` have
    /// changed, nodes [re-execute](super::reexecution) the call instead of aborting it.
    pub(crate) call: Option<Vec<u8>>,
    /// The columns that were read in each of `reads.ranges`. Only [`Task::ChangeByColumn`] stores
    /// them. Without them, whole rows are validated.
    #[serde(skip)]
    pub(crate) columns: Vec<Columns>,
}

/// The encoding of a [`Change`] with its columns.
mod with_columns {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Change;

    pub(super) fn serialize<S: Serializer>(change: &Change, to: S) -> Result<S::Ok, S::Error> {
        (change, &change.columns).serialize(to)
    }

    pub(super) fn deserialize<'d, D: Deserializer<'d>>(from: D) -> Result<Change, D::Error> {
        <(Change, _)>::deserialize(from).map(|(change, columns)| Change { columns, ..change })
    }
}

impl Change {
    /// The ranges that were read, each with its columns.
    pub(super) fn read_ranges(&self) -> impl Iterator<Item = (&KeyRange, Columns)> {
        let columns = self.columns.iter().copied().chain(std::iter::repeat(Columns::ALL));
        self.reads.ranges.iter().zip(columns)
    }

    pub(crate) fn size(&self) -> usize {
        let ranges = self.reads.ranges.iter();
        let ranges = ranges.map(|r| r.start.len() + r.end.as_ref().map_or(0, Vec::len) + 8);
        let keys = self.reads.keys.iter().map(|(key, _)| key.len() + 16);
        let call = self.call.iter().map(Vec::len);
        ranges.chain(keys).chain(call).chain(self.mutations.iter().map(Mutation::size)).sum()
    }

    /// Whether the transaction writes to the tablet map.
    pub(super) fn changes_tablets(&self) -> bool {
        let rows = directory_range();
        self.mutations.iter().any(|mutation| rows.contains(mutation.key()))
    }
}

/// The work that an input asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Task {
    /// Validate a transaction's reads, and apply its writes.
    Change(Change),
    /// Raise the garbage collection horizon. Reads below it are refused from here on.
    Collect(Timestamp),
    /// Remove a tablet and its rows, if its table was dropped at or before the garbage collection
    /// horizon.
    Remove(TabletDescriptor),
    /// Store one chunk of a [large transaction](super::large).
    Chunk(Bytes),
    /// Execute the large transaction whose chunks were sequenced at these timestamps.
    Large(Vec<Timestamp>),
    /// As `Change`, but validate only the columns that were read. Since storage format 9.
    ChangeByColumn(#[serde(with = "with_columns")] Change),
}

impl Task {
    /// Whether the task writes to the tablet map.
    pub(super) fn changes_tablets(&self) -> bool {
        match self {
            Self::Change(change) | Self::ChangeByColumn(change) => change.changes_tablets(),
            Self::Remove(_) => true,
            Self::Collect(_) | Self::Chunk(_) | Self::Large(_) => false,
        }
    }

    /// Whether the task must run while no other input does. All inputs depend on the tablet map,
    /// the schemas and the garbage collection horizon, so changes to these run alone. So does a
    /// large transaction, whose keys are not known until its chunks are reassembled.
    pub(super) fn is_exclusive(&self) -> bool {
        match self {
            Self::Change(change) | Self::ChangeByColumn(change) => {
                !change.fences.is_empty() || self.changes_tablets()
            }
            Self::Collect(_) | Self::Remove(_) | Self::Large(_) => true,
            Self::Chunk(_) => false,
        }
    }
}

/// One element of the global order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Input {
    /// Identifies the input to the gateway that waits for its outcome.
    pub(crate) id: TxnId,
    /// The expiry epoch. If the input is sequenced in a later epoch, it has no effect.
    pub(crate) expires: Timestamp,
    /// How long the input waited at the sequencer for its epoch to end.
    pub(crate) waited: Duration,
    pub(crate) task: Task,
}

impl Input {
    /// The approximate encoded size in bytes.
    pub(super) fn size(&self) -> usize {
        match &self.task {
            Task::Change(change) | Task::ChangeByColumn(change) => change.size() + 64,
            Task::Chunk(chunk) => chunk.len() + 64,
            Task::Large(chunks) => chunks.len() * 9 + 64,
            Task::Collect(_) | Task::Remove(_) => 64,
        }
    }
}
