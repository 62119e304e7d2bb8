//! The requests to a tablet's leader: commits, and changes of the tablet.

use meridian_replication::{Generation, Placement, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::catalog::HolderId;
use super::command::{Absorb, Content, Versions};
use super::commit::carried::CommittedWrites;
use super::commit::coordinator::Contention;
use super::commit::{Anchor, Ballot, Commit, Prepare};
use super::tablet::Unchanged;
use crate::api::{CommitProtocol, Hold, Leased, Mutation, TxnId, TxnLock, WriteRequest};
use crate::tablets::placement::Target;

/// A request to the node that a tablet's replica is on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Commit in one tablet, at or below the timestamp.
    Write(WriteRequest, Timestamp),
    /// Grant no read leases for a while, and say when the last one ends.
    PauseReadLeases {
        tablet: TabletId,
    },
    /// Lock what was read under a lease, unless it has changed.
    Relock {
        tablet: TabletId,
        lock: TxnLock,
        leased: Leased,
        schema: Vec<(u64, u64)>,
    },
    /// Open a replica; with `lead`, stand for election.
    Ensure {
        descriptor: TabletDescriptor,
        lead: bool,
    },
    /// Does the tablet have a leader that serves? Asked of the leader.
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
    /// A move that the controller has planned.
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
    /// Absorb the right neighbour. The timestamp is the highest that was assigned or promised there;
    /// the leader assigns one above it.
    Absorb {
        tablet: TabletId,
        absorb: Absorb,
    },
    /// A tablet's present descriptor and what it has absorbed, from its leader.
    Describe {
        tablet: TabletId,
    },
    /// Does the leader count on that node's replica?
    Wants {
        tablet: TabletId,
        on: NodeId,
    },
    /// A tablet's present descriptor and how large and how hot it is, from its leader.
    Measure {
        tablet: TabletId,
    },
    /// Keep a part of what a transaction may write.
    Keep(Piece),
    Prepare(Prepare),
    Commit(Commit),
    /// A participant's vote, to the coordinator.
    Vote {
        tablet: TabletId,
        txn: TxnId,
        by: TabletId,
        ballot: Ballot,
    },
    /// A participant's new leader asks a coordinator for the writes that it holds.
    Recall {
        tablet: TabletId,
        participant: TabletId,
        term: u64,
    },
    /// A coordinator sends a participant the writes that it still holds.
    Deliver {
        tablet: TabletId,
        writes: Vec<CommittedWrites>,
    },
    /// An older transaction waits for one that has prepared: to its coordinator.
    Press {
        tablet: TabletId,
        txn: TxnId,
    },
    /// A report of lock contention, to a transaction's coordinator.
    Contended {
        tablet: TabletId,
        txn: TxnId,
        contention: Contention,
    },
    /// The outcome, to a participant.
    Finish {
        tablet: TabletId,
        txn: TxnId,
        commit: Option<Timestamp>,
        protocol: CommitProtocol,
    },
    /// What became of a transaction? To its coordinator.
    Inquire {
        tablet: TabletId,
        txn: TxnId,
        anchor: Anchor,
    },
    /// A transaction that writes nothing ends: the locks go. With `held`, they must be there still,
    /// and nothing is written below `floor` after.
    End {
        tablet: TabletId,
        txn: TxnId,
        held: Option<Hold>,
        floor: Timestamp,
    },
    /// Keep a commit that was asked for from taking effect, if that is still possible.
    Cancel {
        tablet: TabletId,
        txn: TxnId,
    },
    /// The gateways of these transactions live.
    Alive {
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
    /// Return the version, and grant a lease if possible.
    Renew { holder: HolderId, waits: bool },
    /// Return the version when no silent gateway holds a lease.
    AwaitSilent { from: HolderId },
    /// Lock `writes` and the version row, and return the version.
    Lock { lock: TxnLock, writes: Vec<KeyRange>, wounds: bool },
    /// To a holder: answer, and with `revokes` give the lease up.
    Ping { holder: HolderId, revokes: bool },
    /// To a holder: let a transaction commit above a timestamp, if its lookups still hold.
    Extend { txn: TxnId, above: Timestamp },
}

/// A part of what a transaction may write in a tablet, sent ahead (`crate::spanner::commit::staging`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) tablet: TabletId,
    pub(crate) txn: TxnId,
    /// The locks that it has in the tablet; without them it is over.
    pub(crate) held: Hold,
    pub(crate) number: u64,
    pub(crate) mutations: Vec<Mutation>,
}
