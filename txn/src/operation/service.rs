//! The requests about the membership. A node can send them before it has started.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use meridian_replication::net::{Service, ServiceError, ServiceName, Transport};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime_macros::async_impl;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::join::Applicant;
use crate::api::{TxnError, decode, encode, not_executed};
use crate::gateway::Node;
use crate::gateway::departures::Departure;
use crate::gateway::rpc::answer;
use crate::tablets::balance::Group;
use crate::tablets::map::SYSTEM_TABLET;
use crate::tablets::membership::{Membership, NodeState};

pub(crate) const SERVICE: ServiceName = "membership";

/// All of them can be repeated safely.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Returns the receiver's [`Membership`].
    Get,
    /// Lists the sender, or updates its record. Returns the [`Membership`].
    Admit(Applicant),
    /// From the controller, with its membership unless the receiver has that. Returns a [`Report`].
    Probe(Option<Membership>),
    /// The sender is stopping, or has started. Returns whether the receiver can take leaderships.
    Announce(Option<Departure>),
    /// Returns the applied index of each group that the receiver leads and the sender votes in.
    Applied,
    /// Returns the receiver's replicas, for [`lost_quorum`](super::lost_quorum).
    Logs,
    /// These nodes are lost.
    Exclude(Vec<NodeId>),
    /// The receiver becomes the only voter of a group.
    Force { group: TabletId, term: u64, learners: Vec<NodeId> },
}

/// What a node tells the controller.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    /// The version of its membership.
    pub(super) version: u64,
    /// The groups that it leads.
    pub(super) groups: Vec<Group>,
    pub(super) is_stopping: bool,
    /// Whether its copy of the rows is complete. Checked only while a node is being decommissioned.
    pub(super) has_caught_up: bool,
}

pub(super) async fn call<T: DeserializeOwned>(
    transport: &dyn Transport,
    to: NodeId,
    request: &Request,
    patience: Duration,
) -> Result<T, TxnError> {
    let reply = transport.call(to, SERVICE, encode(request)?.into(), patience).await;
    decode::<Result<T, TxnError>>(&reply.map_err(|error| not_executed(SYSTEM_TABLET, &error))?)?
}

impl Node {
    /// Sends a request that is answered at once.
    pub(super) async fn ask_member<T: DeserializeOwned>(
        &self,
        to: NodeId,
        request: &Request,
    ) -> Result<T, TxnError> {
        call(&**self.transport(), to, request, self.member_patience()).await
    }

    /// How long such an answer may take.
    pub(super) fn member_patience(&self) -> Duration {
        Duration::from_secs(1) + self.timing().deadline()
    }

    async fn report(&self, newer: Option<Membership>) -> Result<Report, TxnError> {
        newer.map(|membership| self.adopt(membership)).transpose()?;
        let membership = self.membership();
        let is_asked = membership.members().any(|it| it.state == NodeState::Decommissioning);
        let has_caught_up = is_asked && self.engine().has_caught_up(self).await;
        if is_asked {
            // The rows and the membership must survive a power loss once the other node is gone.
            self.flush().await?;
        }
        Ok(Report {
            version: membership.version,
            has_caught_up,
            groups: self.engine().led_groups(self),
            is_stopping: self.departure(self.id()).is_some(),
        })
    }
}

#[derive(Debug)]
pub(super) struct MembershipService {
    pub(super) node: Weak<Node>,
    was_probed: AtomicBool,
}

impl MembershipService {
    pub(super) fn new(node: &Arc<Node>) -> Self {
        Self { node: Arc::downgrade(node), was_probed: AtomicBool::new(false) }
    }

    /// Whether a controller has sent a request since the last call.
    pub(super) fn take_probed(&self) -> bool {
        self.was_probed.swap(false, Ordering::Relaxed)
    }
}

#[async_impl]
impl Service for MembershipService {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let node = self.node.upgrade().ok_or_else(|| ServiceError::new("the node has stopped"))?;
        Ok(match decode(&request).map_err(ServiceError::new)? {
            Request::Get => answer(Ok(&*node.membership())),
            Request::Admit(applicant) => answer(node.admit(from, &applicant).await),
            Request::Probe(newer) => {
                self.was_probed.store(true, Ordering::Relaxed);
                answer(node.report(newer).await)
            }
            Request::Applied => answer(Ok(node.applied_for(from))),
            Request::Logs => answer(node.surviving_logs().await),
            Request::Exclude(lost) => {
                node.admission().exclude(&lost);
                answer(Ok(()))
            }
            Request::Force { group, term, learners } => {
                answer(node.force(group, term, &learners).await)
            }
            Request::Announce(departure) => {
                node.set_departure(from, departure);
                answer(Ok(node.departure(node.id()).is_none()))
            }
        })
    }
}
