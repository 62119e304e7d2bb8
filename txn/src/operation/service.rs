//! Serves the [requests](Request) about the membership.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use meridian_replication::net::{Service, ServiceError};
use meridian_storage::NodeId;
use meridian_truetime_macros::async_impl;

use super::requests::{Report, Request};
use super::{join, lost_quorum, readiness};
use crate::api::{Result, decode};
use crate::gateway::departures::Departure;
use crate::gateway::rpc::answer;
use crate::gateway::{Node, membership};
use crate::tablets::membership::{Membership, NodeState};

#[derive(Debug)]
pub(super) struct MembershipService {
    pub(super) node: Weak<Node>,
    /// Set by each `Request::Probe`, and cleared by `join::stay_listed`, which asks the peers for
    /// the membership if no probe has arrived.
    pub(super) was_probed: Arc<AtomicBool>,
}

#[async_impl]
impl Service for MembershipService {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let node = self.node.upgrade().ok_or_else(|| ServiceError::new("the node has stopped"))?;
        Ok(match decode(&request).map_err(ServiceError::new)? {
            Request::Get => answer(Ok(&*node.membership())),
            Request::Admit(applicant) => answer(join::admit(&node, from, &applicant).await),
            Request::Probe(newer) => {
                self.was_probed.store(true, Ordering::Relaxed);
                answer(report(&node, newer).await)
            }
            Request::Applied => answer(Ok(readiness::applied_for(&node, from))),
            Request::Logs => answer(lost_quorum::surviving_logs(&node).await),
            Request::Exclude(lost) => {
                node.admission.exclude(&lost);
                answer(Ok(()))
            }
            Request::Force { group, term, learners } => {
                answer(lost_quorum::force(&node, group, term, &learners).await)
            }
            Request::Announce(departure) => {
                node.departures.set(from, departure);
                node.hints.forget_nodes(|it| it == from && departure == Some(Departure::Closing));
                answer(Ok(node.departures.get(node.id()).is_none()))
            }
        })
    }
}

async fn report(node: &Node, newer: Option<Membership>) -> Result<Report> {
    newer.map(|membership| membership::adopt(node, membership)).transpose()?;
    let membership = node.membership();
    let is_asked = membership.members().any(|it| it.state == NodeState::Decommissioning);
    let has_caught_up = is_asked && node.engine.relocation.has_caught_up(node).await;
    if is_asked {
        // This report says which membership version this node has and, under Calvin, whether it has
        // copied all rows of its partition. The controller may then remove the decommissioning
        // node, so both must be on disk first.
        node.flush().await?;
    }
    Ok(Report {
        version: membership.version,
        has_caught_up,
        groups: node.engine.relocation.led_groups(node),
        usage: node.usage.take(),
        is_stopping: node.departures.get(node.id()).is_some(),
    })
}
