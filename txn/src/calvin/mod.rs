//! Calvin: agree on the input first, then execute it in one order everywhere (Thomson et al., *Calvin: Fast
//! Distributed Transactions for Partitioned Database Systems*, SIGMOD 2012; Ren, Thomson and Abadi, VLDB Journal
//! 2015).
//!
//! A cluster that is created with `calvin` has no tablets with leaders, no two-phase commit and no commit wait. Each
//! region has a *sequencer*, a Raft group across regions ([`sequencer`]). It collects what the region's gateways want to
//! do in *epochs*, and logs each of them as one entry ([`epochs`]). Every node has all logs, merges them into one order
//! ([`merge`]), and executes what concerns its partition ([`executor`]), with locks that are taken in the same order
//! ([`schedule`]).
//!
//! ```text
//!   gateways   ──▶ sequencer of region 1   │ epoch 7: a, b │ epoch 8: c │ ...
//!   gateways   ──▶ sequencer of region 2   │ epoch 7:      │ epoch 8: d │ ...
//!                                            merged: a, b, c, d  on every node
//! ```
//!
//! # What is promised
//!
//! * *One order*: by epoch, by sequencer, by place in the entry ([`calendar`]). Nothing but an entry in a sequencer's log
//!   closes its epochs; clocks only propose their names. So clocks that are wrong delay transactions, or date them wrongly,
//!   but never put them out of order.
//! * *Determinism*: what becomes of an input depends on it and on what comes before it, and on nothing else. Whatever is
//!   drawn (`now()`, `random()`, sequences' numbers) was drawn by the gateway and is in the input. Nodes compare a running
//!   digest of what they have decided and written; one that differs from most others stops.
//! * *Strict serializability*: a transaction is executed once at its gateway, on a snapshot. What it has read (ranges, with
//!   all that is missing there) and what it writes are sequenced. At its place in the order, what it has read must be as it
//!   was, or it ends with [`TxnError::Conflict`](crate::TxnError::Conflict), everywhere alike. (`FaunaDB` does the same.)
//!   A single CALL of a procedure is re-executed instead ([`reexecution`]).
//!   A strong read asks each sequencer for the last input that is certainly in its log, and reads once that is executed.
//! * *Durability*: an answer is given when the input is in a log and the gateway's node knows its outcome. An input that comes
//!   in a later epoch than the one that it names has no effect; so a gateway that doesn't know whether its input was logged
//!   waits until that epoch is over, and then may try again without doing anything twice.
//!
//! # Recovery
//!
//! A version's timestamp is its input's place in the order. Executing something reads as of just before its timestamp and
//! writes at it, so that doing it again, after a crash, changes nothing, even where later inputs have been executed by
//! then. What comes after the last input up to which all was durably executed is executed again.
//!
//! Each node keeps the epochs that some other hasn't executed yet; but none that lie back further than old versions of rows
//! are kept. A node that was away for longer takes a copy of another's rows ([`checkpoint`]). While *all* nodes of a partition are
//! away, there is no such copy, so input and old versions are kept without limit.
//!
//! # Caveats
//!
//! * Every node gets the whole input, however little of it concerns its partition ([`partitions`]).
//! * A tablet that is split, merged or moved may come to lie in another partition. All transactions wait while its rows are moved:
//!   split tables before they are large.
//! * Nobody waits for a lock that another session holds: FOR UPDATE is a read that is validated, and NOWAIT and SKIP LOCKED
//!   find nothing locked. Only a schema change that scans a table delays its writers ([`reservations`]).
//! * All transactions wait while a very large one is written ([`large`]).
//! * The number of sequencers is fixed when the cluster is created. A region that is added later uses the nearest one.
//! * A node keeps its partition. When a node is lost, no other takes over its partition until one is added.

mod backlog;
mod calendar;
mod catalog;
mod checkpoint;
mod engine;
mod epochs;
mod execute;
mod executor;
mod gateway;
mod groups;
mod large;
mod layout;
mod maintenance;
mod merge;
mod node;
mod partitions;
mod progress;
mod reads;
mod reexecution;
mod relocation;
mod requests;
mod reservations;
mod schedule;
mod sequencer;
mod transaction;
mod validate;
mod votes;

pub(crate) use engine::start;
pub use groups::Sequencers;
pub(crate) use node::has_data;

use std::time::Duration;

use bytes::Bytes;
use meridian_replication::TabletDescriptor;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use self::partitions::Tablets;
use crate::api::{Mutation, ReadSet, TxnId};
use crate::tablets::membership::EngineSettings;

/// How long epochs last where nothing else is asked for (Thomson et al., section 3.1).
pub const EPOCH: Duration = Duration::from_millis(10);

/// How transactions are sequenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CalvinOptions {
    /// How long epochs are.
    pub epoch: Duration,
    /// Into how many partitions rows are divided among the nodes of a region; with one, each node has everything.
    pub partitions: usize,
}

impl From<CalvinOptions> for EngineSettings {
    fn from(CalvinOptions { epoch, partitions }: CalvinOptions) -> Self {
        let description = format!("calvin with epochs of {epoch:?} and {partitions} partitions");
        Self { description, partitions }
    }
}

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
    fn changes_tablets(&self) -> bool {
        match self {
            Self::Change(change) => Tablets::change_with(change),
            Self::Remove(_) => true,
            Self::Collect(_) | Self::Piece(_) | Self::Large(_) => false,
        }
    }

    /// Whether nothing else may be under way on a node while it is: it changes what everybody goes by (tablets, schemas, the
    /// horizon), or nobody knows yet what it does.
    fn is_alone(&self) -> bool {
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
    fn size(&self) -> usize {
        match &self.task {
            Task::Change(change) => change.size() + 64,
            Task::Piece(piece) => piece.len() + 64,
            Task::Large(pieces) => pieces.len() * 9 + 64,
            Task::Collect(_) | Task::Remove(_) => 64,
        }
    }
}

impl Change {
    pub(crate) fn size(&self) -> usize {
        let ranges = self.reads.ranges.iter();
        let ranges = ranges.map(|r| r.start.len() + r.end.as_ref().map_or(0, Vec::len) + 8);
        let keys = self.reads.keys.iter().map(|(key, _)| key.len() + 16);
        let call = self.call.iter().map(Vec::len);
        ranges.chain(keys).chain(call).chain(self.mutations.iter().map(Mutation::size)).sum()
    }
}

/// A request to a sequencer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// Take that into the next epoch; answered when it is in the log.
    Sequence(Box<Input>),
    /// Close all epochs up to this one.
    Close(Timestamp),
    /// The place of the last input that is certainly in the log.
    Last,
}
