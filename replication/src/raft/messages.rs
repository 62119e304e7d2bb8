//! The messages between replicas. The order of fields and variants is part of the wire format.
//!
//! An *epoch* here is a node's liveness epoch (`raft::liveness`). A *promise* supports the leader
//! leases of a node until a given time (`raft::lease`).

use bytes::Bytes;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Timestamp;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::lease::{PriorLeases, Promise};
use super::liveness::Epoch;
use super::types::{LogId, RaftTypes, SnapshotMeta, Vote};
use crate::codec::encode;
use crate::net::ServiceError;

/// The name of the service that carries Raft's messages.
pub(super) const SERVICE: &str = "raft";

/// A request of one replica to another of its group.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// A group heartbeat: an empty append with the epoch of the leader's node. The follower starts
    /// no election while that node stays alive in that epoch.
    Heartbeat {
        epoch: Epoch,
        append: AppendEntriesRequest<RaftTypes>,
    },
    Vote(Candidacy),
    PreVote(VoteRequest<RaftTypes>),
    Transfer(Transfer),
    EarlyVote(EarlyVote),
}

/// The response to an append or a group heartbeat. openraft's `AppendResult` has no encoding.
pub(super) type AppendResponse = StreamAppendResult<RaftTypes>;

/// A request for a vote.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Candidacy {
    pub(super) request: VoteRequest<RaftTypes>,
    /// The epoch of the candidate's node.
    pub(super) epoch: Epoch,
    /// The last notice that the candidate has received of a leader giving up its lease. In a
    /// leadership transfer, the voter may not have received that notice yet.
    pub(super) relinquished: Option<Relinquished>,
    /// The candidate's [`configuration`](crate::state_machine::StateMachine::configuration) number,
    /// which grows with every membership change.
    pub(super) configuration: u64,
}

/// The notice that a leader has given up its lease before it expired.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Relinquished {
    pub(super) leader: NodeId,
    pub(super) term: u64,
    /// The next leader must assign timestamps above this one.
    pub(super) highest_reserved: Timestamp,
}

/// The response to a [`Candidacy`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Ballot {
    pub(super) response: VoteResponse<RaftTypes>,
    pub(super) prior: PriorLeases,
    /// The voter's lease promise to the candidate's node. It is made only in a leadership transfer.
    pub(super) promise: Option<Promise>,
}

/// Tells a member that the leader has relinquished its lease and is transferring leadership.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Transfer {
    pub(super) request: TransferLeaderRequest<RaftTypes>,
    /// Whether the voters should send an [`EarlyVote`].
    pub(super) vote_early: bool,
    /// The new leader must assign timestamps above this one.
    pub(super) highest_reserved: Timestamp,
    /// The epoch of the new leader's node, if the old leader knows it.
    pub(super) epoch: Option<Epoch>,
}

/// A vote for the target of a leadership transfer. Unlike in standard Raft, the voter sends it
/// without being asked. `raft::handover` explains why that is safe.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct EarlyVote {
    /// The old leader and its term.
    pub(super) from: Vote,
    /// The voter's last durable entry when it voted.
    pub(super) last: LogId,
    pub(super) response: VoteResponse<RaftTypes>,
    pub(super) prior: PriorLeases,
    /// The epoch of the new leader's node, and the voter's lease promise for that epoch. `None` if
    /// the voter does not know the epoch, or has withdrawn its support for it.
    pub(super) promise: Option<(Epoch, Promise)>,
}

/// The first message of a stream, which states its purpose.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum StreamHeader {
    /// The appends of all groups ([`super::peer_stream`]).
    Appends,
    /// One group's appends that would exceed the shared `Appends` stream's limit on unacknowledged
    /// bytes.
    Append { group: TabletId },
    /// A snapshot, identified by `number`. The follower responds with how many chunks of this
    /// snapshot it has kept from an interrupted transfer.
    Snapshot { group: TabletId, vote: Vote, meta: SnapshotMeta, number: u64 },
}

/// Encodes the response to a call, or to one append of a stream.
pub(super) fn respond<T: Serialize>(value: &T) -> Result<Bytes, ServiceError> {
    encode(value).map_err(ServiceError::new)
}
