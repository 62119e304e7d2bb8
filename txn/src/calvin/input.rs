//! The input that sequencers log and every node executes. It is stored, so its encoding must not change.

use std::time::Duration;

use bytes::Bytes;
use meridian_replication::TabletDescriptor;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::{Mutation, ReadSet, TxnId};
use crate::tablets::map::directory_range;

/// What a transaction comes to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    /// What it was computed from.
    pub(crate) reads: ReadSet,
    /// The tables concerned, each with the schema version that it was planned under.
    pub(crate) schema: Vec<(u64, u64)>,
    /// From here on nobody may plan for these tables under older versions.
    pub(crate) fences: Vec<(u64, u64)>,
    /// At most one per key.
    pub(crate) mutations: Vec<Mutation>,
    /// The call to re-execute if its reads have changed ([`reexecution`]).
    pub(crate) call: Option<Vec<u8>>,
}

impl Change {
    pub(crate) fn size(&self) -> usize {
        let ranges = self.reads.ranges.iter();
        let ranges = ranges.map(|r| r.start.len() + r.end.as_ref().map_or(0, Vec::len) + 8);
        let keys = self.reads.keys.iter().map(|(key, _)| key.len() + 16);
        let call = self.call.iter().map(Vec::len);
        ranges.chain(keys).chain(call).chain(self.mutations.iter().map(Mutation::size)).sum()
    }

    /// Whether a change makes, splits, merges or removes any.
    pub(super) fn changes_tablets(&self) -> bool {
        let rows = directory_range();
        self.mutations.iter().any(|mutation| rows.contains(mutation.key()))
    }
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Task {
    /// A transaction, validated and written.
    Change(Change),
    /// From here on nobody reads below this horizon: each node may remove versions that only such reads see.
    Collect(Timestamp),
    /// Remove the rows of a tablet whose table was dropped before the horizon.
    Remove(TabletDescriptor),
    /// Keep a part of a transaction that is too large for one entry ([`large`]).
    Piece(Bytes),
    /// The transaction whose pieces are at these places.
    Large(Vec<Timestamp>),
}

impl Task {
    /// Whether it changes where tablets are.
    pub(super) fn changes_tablets(&self) -> bool {
        match self {
            Self::Change(change) => change.changes_tablets(),
            Self::Remove(_) => true,
            Self::Collect(_) | Self::Piece(_) | Self::Large(_) => false,
        }
    }

    /// Whether nothing else may be under way on a node while it is: it changes what everybody goes by (tablets, schemas, the
    /// horizon), or nobody knows yet what it does.
    pub(super) fn is_alone(&self) -> bool {
        match self {
            Self::Change(change) => !change.fences.is_empty() || self.changes_tablets(),
            Self::Collect(_) | Self::Remove(_) | Self::Large(_) => true,
            Self::Piece(_) => false,
        }
    }
}

/// What is sequenced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Input {
    /// Whose it is.
    pub(crate) id: TxnId,
    /// In a later epoch it has no effect.
    pub(crate) expires: Timestamp,
    /// How long its sequencer has kept it until the epoch was over.
    pub(crate) waited: Duration,
    pub(crate) task: Task,
}

impl Input {
    /// The bytes that it adds to an entry, about.
    pub(super) fn size(&self) -> usize {
        match &self.task {
            Task::Change(change) => change.size() + 64,
            Task::Piece(piece) => piece.len() + 64,
            Task::Large(pieces) => pieces.len() * 9 + 64,
            Task::Collect(_) | Task::Remove(_) => 64,
        }
    }
}
