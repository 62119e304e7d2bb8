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
    /// Commit a single-tablet transaction. The second field is the highest commit timestamp that
    /// the leader may assign.
    Write(WriteRequest, Timestamp),
    /// Stop granting read leases for a while. The leader responds at once, with the timestamp at
    /// which the last read lease ends.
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
    /// Open a replica on the receiving node. If `lead` is set, the replica also starts an election.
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
    /// Transfer leadership to the node `to`, and wait until that node is the leader.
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
    /// Report whether the replica on the node `on` is a member of the Raft group, or is about to
    /// become one.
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
    /// that the coordinator has logged for the participant. From then on, the coordinator refuses
    /// the participant's unlogged votes from terms before `term`.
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
    /// Release a transaction's locks, unless it is in doubt. If `held` is set, first check that the
    /// transaction still has the locks of that lock epoch, and make later writes commit above `at`.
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
    /// Return the catalog version, and grant `holder` a catalog lease if possible. If `waits` is
    /// set, first wait briefly for a catalog change in progress to finish.
    Renew { holder: HolderId, waits: bool },
    /// Wait until each unresponsive gateway answers or its catalog lease expires. Return the
    /// catalog version.
    AwaitSilent { from: HolderId },
    /// Lock `writes` and the catalog's version row, and return the version.
    Lock { lock: TxnLock, writes: Vec<KeyRange>, wounds: bool },
    /// To a gateway with a catalog lease: respond, to show that the gateway is reachable. If
    /// `revokes` is set, also give up the lease. The response is the highest timestamp at which the
    /// lease was used, or `None` if the gateway has not given it up.
    Ping { holder: HolderId, revokes: bool },
    /// From a coordinator to a gateway: revalidate the catalog lookups of `txn`, so that the
    /// transaction can commit at a timestamp greater than `above`.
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
