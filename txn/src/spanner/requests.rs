//! The Spanner engine's requests between nodes. Most go to a tablet's leader.

use meridian_replication::{Generation, Placement, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::catalog::HolderId;
use super::command::{Absorb, Content, Unchanged, Versions};
use super::commit::one_entry::messages::CommittedWrites;
use super::commit::two_phase::coordinator::Contention;
use super::commit::two_phase::messages::{Anchor, Ballot, Commit, Prepare};
use crate::api::{CommitProtocol, Leased, LockEpoch, Mutation, TxnId, TxnLock, WriteRequest};
use crate::tablets::placement::Target;

/// A request to the node that a tablet's replica is on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Commit in one tablet, at or below the timestamp.
    Write(WriteRequest, Timestamp),
    /// Grant no read leases for a while, and return when the last one ends.
    PauseReadLeases {
        tablet: TabletId,
    },
    /// Lock the ranges that were read under a read lease, and fail if they have changed.
    Relock {
        tablet: TabletId,
        lock: TxnLock,
        leased: Leased,
        schema: Vec<(u64, u64)>,
    },
    /// Open a replica. With `lead`, it also campaigns.
    Ensure {
        descriptor: TabletDescriptor,
        lead: bool,
    },
    /// Confirm leadership with a majority.
    Confirm {
        tablet: TabletId,
    },
    Split {
        tablet: TabletId,
        key: Vec<u8>,
        child: TabletId,
        sticky: bool,
    },
    Place {
        tablet: TabletId,
        placement: Placement,
        preferred_leader: NodeId,
        target: Target,
    },
    Move {
        tablet: TabletId,
        generation: Generation,
        preferred_leader: NodeId,
        target: Target,
    },
    /// A move that the placement controller (`operation::controller`) has planned. Unlike `Move`,
    /// it replaces a move in progress.
    Relocate {
        tablet: TabletId,
        generation: Generation,
        preferred_leader: NodeId,
        target: Target,
    },
    Prefer {
        tablet: TabletId,
        leader: NodeId,
    },
    /// Hand leadership to that node and wait until it leads.
    Transfer {
        tablet: TabletId,
        to: NodeId,
    },
    /// Freeze a tablet, to be merged into its left neighbour.
    Freeze {
        tablet: TabletId,
        into: TabletId,
        unchanged: Option<Unchanged>,
    },
    Stage {
        tablet: TabletId,
        content: Content,
        part: u64,
        versions: Versions,
    },
    /// Complete a merge with the right neighbour. `absorb.at` is the neighbour's highest read or
    /// write timestamp, and the leader assigns the merge a higher one.
    Absorb {
        tablet: TabletId,
        absorb: Absorb,
    },
    /// Return the tablet's current descriptor, and the tablets that were merged into it.
    Describe {
        tablet: TabletId,
    },
    /// Report whether that node's replica is a member of the Raft group, or is about to become one.
    Wants {
        tablet: TabletId,
        on: NodeId,
    },
    /// Report the tablet's descriptor, size and load.
    Measure {
        tablet: TabletId,
    },
    StageChunk(Chunk),
    Prepare(Prepare),
    Commit(Commit),
    /// A participant's vote, to the coordinator.
    Vote {
        tablet: TabletId,
        txn: TxnId,
        by: TabletId,
        ballot: Ballot,
    },
    /// [One-entry commit](super::commit::one_entry): a participant's new leader fetches the writes
    /// that the coordinator has logged for it, and fences off the votes of earlier leaders.
    Recall {
        tablet: TabletId,
        participant: TabletId,
        term: u64,
    },
    /// One-entry commit: a coordinator sends the committed writes that it still holds for a
    /// participant, which logs them.
    Deliver {
        tablet: TabletId,
        writes: Vec<CommittedWrites>,
    },
    /// To a coordinator: abort a transaction that blocks an older one, unless all votes are in.
    Wound {
        tablet: TabletId,
        txn: TxnId,
    },
    /// A report of lock contention, to a transaction's coordinator.
    Contended {
        tablet: TabletId,
        txn: TxnId,
        contention: Contention,
    },
    /// A transaction's outcome, to a participant.
    Resolve {
        tablet: TabletId,
        txn: TxnId,
        commit: Option<Timestamp>,
        protocol: CommitProtocol,
    },
    /// To a coordinator: report a transaction's outcome.
    CheckStatus {
        tablet: TabletId,
        txn: TxnId,
        anchor: Anchor,
    },
    /// Release a transaction's locks. With `held`, first check that they are intact, and keep later
    /// writes above `at`.
    Release {
        tablet: TabletId,
        txn: TxnId,
        held: Option<LockEpoch>,
        at: Timestamp,
    },
    /// Abort a commit in progress, if that is still possible.
    Cancel {
        tablet: TabletId,
        txn: TxnId,
    },
    /// Keep the locks of these transactions, whose gateway is alive.
    Heartbeat {
        tablet: TabletId,
        txns: Vec<TxnId>,
    },
    /// Lock ranges without reading them.
    Lock {
        tablet: TabletId,
        lock: TxnLock,
        ranges: Vec<KeyRange>,
    },
    Catalog(CatalogRequest),
}

/// A request about [catalog leases](super::catalog). The first three go to the system tablet's leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CatalogRequest {
    /// Return the catalog version, and grant a lease if possible.
    Renew { holder: HolderId, waits: bool },
    /// Wait until the catalog leases of unresponsive gateways have expired, and return the version.
    AwaitSilent { from: HolderId },
    /// Lock `writes` and the catalog's version row, and return the version.
    Lock { lock: TxnLock, writes: Vec<KeyRange>, wounds: bool },
    /// To a lease holder: respond, and with `revokes` give up the lease.
    Ping { holder: HolderId, revokes: bool },
    /// To a gateway: revalidate a transaction's catalog lookups, so that it can commit above a
    /// timestamp.
    Extend { txn: TxnId, above: Timestamp },
}

/// One chunk of a transaction's [staged writes](super::commit::staged).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub(crate) tablet: TabletId,
    pub(crate) txn: TxnId,
    /// The transaction's lock epoch in the tablet. The chunk is refused if that epoch has ended.
    pub(crate) held: LockEpoch,
    pub(crate) number: u64,
    pub(crate) mutations: Vec<Mutation>,
}
