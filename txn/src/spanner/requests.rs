//! The Spanner engine's requests between nodes. Most go to a tablet's leader.

use std::ops::Range;

use meridian_replication::{Generation, Placement, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::catalog::HolderId;
use super::command::{Absorb, Content, Unchanged, Versions};
use super::commit::one_entry::messages::CommittedWrites;
use super::commit::parallel::messages::VoteRequest;
use super::commit::staged::packed::Packed;
use super::commit::two_phase::coordinator::Contention;
use super::commit::two_phase::messages::{Anchor, Ballot, Commit, Prepare};
use super::optimistic::ReadCheck;
use crate::api::{
    CommitProtocol, Leased, LockEpoch, LockSavepoint, Mutation, TxnId, TxnLock, WriteRequest,
};
use crate::gateway::engine::LoadTarget;
use crate::tablets::placement::Target;

/// A request to the node that a tablet's replica is on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Commit a single-tablet transaction. The second field is the highest commit timestamp that
    /// the leader may assign.
    Write(WriteRequest, Timestamp, ReadCheck),
    /// Stop granting read leases for a while. The leader responds at once, with the timestamp at
    /// which the last read lease ends.
    PauseReadLeases {
        tablet: TabletId,
    },
    /// Lock ranges that were read earlier, and fail if they have changed.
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
    /// Move the tablet's replicas to the nodes in `target`, as planned by the placement controller
    /// (`operation::controller`). Unlike `Move`, it replaces a move in progress.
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
    /// Stop serving, so that the tablet can be merged into its left neighbour, `into`.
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
    /// To a coordinator: the two-phase commit vote of the participant `by`.
    Vote {
        tablet: TabletId,
        txn: TxnId,
        by: TabletId,
        ballot: Ballot,
    },
    /// To a coordinator, from a participant's new leader. In a
    /// [one-entry commit](super::commit::one_entry), the participant votes without logging
    /// anything, and the coordinator logs the participant's writes. Return those writes, and from
    /// now on refuse such votes from the participant's Raft terms before `term`.
    Recall {
        tablet: TabletId,
        participant: TabletId,
        term: u64,
    },
    /// To a participant: log these committed writes, which the coordinator has logged on the
    /// participant's behalf (see `Recall`).
    Deliver {
        tablet: TabletId,
        writes: Vec<CommittedWrites>,
    },
    /// To a coordinator: abort a transaction that blocks an older one, unless all votes are in.
    Wound {
        tablet: TabletId,
        txn: TxnId,
    },
    /// To a coordinator, under wound-wait: `txn` waits for a lock, or blocks an older
    /// transaction.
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
    /// Release a transaction's locks, unless it is in doubt. `held` is the fencing token that came
    /// with the locks. If it is set, first check that the locks were not lost, and make later
    /// writes commit above `at`.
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
    /// Take the locks that a commit of these mutations needs.
    LockWrites {
        tablet: TabletId,
        lock: TxnLock,
        mutations: Vec<Mutation>,
    },
    /// Release the locks of these savepoints, or reduce them to read locks.
    Unlock {
        tablet: TabletId,
        txn: TxnId,
        savepoints: Range<LockSavepoint>,
        keeps_reads: bool,
    },
    Catalog(CatalogRequest),
    /// To the oracle: issue a timestamp.
    Timestamp,
    /// To each participant of a parallel commit: log a vote, and return it.
    LogVote(VoteRequest),
    /// To its coordinator: log the outcome that the votes imply, and notify the participants.
    Conclude {
        tablet: TabletId,
        txn: TxnId,
        commit: Option<Timestamp>,
    },
    /// To a participant, in recovery: return the logged vote, or log that there will be none.
    QueryVote {
        tablet: TabletId,
        txn: TxnId,
        expires: Timestamp,
    },
    /// To a participant of two-phase commit: report whether it still knows of the transaction.
    CheckPrepare {
        tablet: TabletId,
        txn: TxnId,
    },
    /// To a participant: extend its vote beyond `at`.
    RenewVote {
        tablet: TabletId,
        txn: TxnId,
        at: Timestamp,
    },
    /// Delete the chunks that a transaction has sent before its commit, and refuse any that arrive late.
    RetractChunks {
        tablet: TabletId,
        txn: TxnId,
    },
    /// Write the rows of a [direct load](super::commit::direct_load).
    LoadChunk(LoadTarget, Packed),
}

/// A request about [catalog leases](super::catalog). The first three go to the system tablet's leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CatalogRequest {
    /// Return the catalog version, and grant `holder` a catalog lease if possible. If `waits` is
    /// set, first wait briefly for a catalog change in progress to finish.
    Renew { holder: HolderId, waits: bool },
    /// Wait until each unresponsive gateway answers or its catalog lease expires. Return the
    /// catalog version. `from` is the requesting gateway, which is not waited for.
    AwaitSilent { from: HolderId },
    /// Lock `writes` and the catalog's version row, and return the version. Only with `may_queue`
    /// does the request join the version row's queue, where it may wound.
    Lock { lock: TxnLock, writes: Vec<KeyRange>, may_queue: bool },
    /// To a gateway with a catalog lease: respond, to show that the gateway is reachable. If
    /// `revokes` is set, also give up the lease. The response is the highest timestamp at which the
    /// lease was used, or `None` if the gateway has not given it up.
    Ping { holder: HolderId, revokes: bool },
    /// From a coordinator to a gateway: `txn` must commit at a timestamp greater than `lower_bound`.
    /// Check that the catalog entries that it used are still valid, and return a new range of
    /// allowed commit timestamps.
    Extend { txn: TxnId, lower_bound: Timestamp },
}

/// One chunk of [staged writes](super::commit::staged): writes that are too large for one log
/// entry, and are sent in chunks before the transaction prepares.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub(crate) tablet: TabletId,
    pub(crate) txn: TxnId,
    /// The fencing token of the transaction's locks in the tablet. The chunk is refused if those
    /// locks were lost.
    pub(crate) held: LockEpoch,
    pub(crate) number: u64,
    /// Whether it is sent [before the commit](super::commit::staged::early).
    pub(crate) is_early: bool,
    pub(crate) writes: Packed,
}
