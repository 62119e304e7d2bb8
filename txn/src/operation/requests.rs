//! The requests between nodes for joining, stopping and recovering from a lost quorum, and the
//! probes of the *controller*, the task on one node that monitors all members and moves replicas.
//! Sending needs only a `Transport`, so a new node can ask to join before its `Node` exists.

use std::time::Duration;

use meridian_replication::net::{ServiceName, Transport};
use meridian_storage::{NodeId, TabletId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::api::{Result, decode, encode, not_executed};
use crate::gateway::Node;
use crate::gateway::departures::Departure;
use crate::tablets::balance::Group;
use crate::tablets::balance::demand::Usage;
use crate::tablets::map::SYSTEM_TABLET;
use crate::tablets::membership::{Contact, EngineSettings, Membership};

pub(crate) const SERVICE: ServiceName = "membership";

/// A membership request. All are idempotent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Returns the receiver's [`Membership`].
    Get,
    /// Adds the sender to the membership, or updates its addresses there. Returns the
    /// [`Membership`].
    Admit(Applicant),
    /// The controller's probe, with the current membership if the receiver may lack it. Returns a
    /// [`Report`].
    Probe(Option<Membership>),
    /// The sender is stopping (`Some`), or has started (`None`). Returns true if the receiver is
    /// not stopping itself, and can therefore take over as a Raft leader.
    Announce(Option<Departure>),
    /// Returns the applied index of each group that the receiver leads and the sender votes in.
    Applied,
    /// Returns a summary of each Raft log on the receiver, to plan the recovery in
    /// [`lost_quorum`](super::lost_quorum).
    Logs,
    /// The receiver refuses all further messages from these lost nodes.
    Exclude(Vec<NodeId>),
    /// The receiver makes itself the only voter of `group`, which has lost its majority. This
    /// bypasses Raft's membership change protocol; see `lost_quorum`.
    Force { group: TabletId, term: u64, learners: Vec<NodeId> },
}

/// What a node tells the controller.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    /// The version of the node's copy of the membership.
    pub(super) version: u64,
    /// The Raft groups that the node leads.
    pub(super) groups: Vec<Group>,
    /// What the node has done since the last probe.
    pub(super) usage: Usage,
    pub(super) is_stopping: bool,
    /// Whether the node has all rows of its Calvin partition, so that another node of that
    /// partition can be removed. The node checks this only during a decommissioning, and otherwise
    /// reports false.
    pub(super) has_caught_up: bool,
}

pub(super) async fn call<T: DeserializeOwned>(
    transport: &dyn Transport,
    to: NodeId,
    request: &Request,
    timeout: Duration,
) -> Result<T> {
    let reply = transport.call(to, SERVICE, encode(request)?.into(), timeout).await;
    decode::<Result<T>>(&reply.map_err(|error| not_executed(SYSTEM_TABLET, &error))?)?
}

/// A node that asks to join.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Applicant {
    pub(super) region: String,
    pub(super) contact: Contact,
    /// The Calvin partition whose rows the applicant stores, if the applicant is already running.
    /// With `None`, the receiver chooses a partition.
    pub(super) partition: Option<usize>,
    pub(super) engine: EngineSettings,
}

/// Sends a membership request with a short timeout.
pub(super) async fn ask_member<T: DeserializeOwned>(
    node: &Node,
    to: NodeId,
    request: &Request,
) -> Result<T> {
    call(&**node.transport(), to, request, response_timeout(node)).await
}

/// The timeout for a request that the receiver can serve without waiting.
pub(super) fn response_timeout(node: &Node) -> Duration {
    Duration::from_secs(1) + node.timing().deadline()
}
