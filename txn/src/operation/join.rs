//! Joining a cluster: a new node asks a member to add it to the *membership*, the replicated list
//! of the cluster's nodes.
//!
//! Afterwards the node keeps two things current: its local copy of the membership, and its own
//! *record*, the entry in the membership that has its addresses. New versions of the membership
//! normally arrive from the *controller*, the task on one node that periodically probes all members
//! (`super::controller`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use meridian_replication::net::Transport;
use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;

use super::handover;
use super::requests::{Applicant, Request, call, response_timeout};
use crate::api::{Result, TxnError};
use crate::gateway::membership::{self, is_managed};
use crate::gateway::{Node, requests};
use crate::tablets::membership::{Contact, EngineSettings, Membership, NodeRecord};

/// The timeout for reading a peer's copy of the membership.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a request to be added to the membership.
const ADMISSION: Duration = Duration::from_secs(20);

/// How often a node checks its own membership record. This must exceed the interval between the
/// controller's probes, because a node that was not probed between two checks asks all its peers
/// for the membership.
const INTERVAL: Duration = Duration::from_secs(4);

/// Asks the member `seed` to add the node that owns `transport` to the cluster. Returns the
/// membership with which to start the new node. The call is idempotent.
///
/// # Errors
/// [`TxnError::Refused`] if the node's id was removed or belongs to another node, or if the
/// cluster has another engine. After any other error, try again.
pub async fn join(
    transport: &dyn Transport,
    seed: NodeId,
    region: &str,
    contact: Contact,
    engine: EngineSettings,
) -> Result<Membership> {
    let applicant = Applicant { region: region.to_owned(), contact, partition: None, engine };
    call(transport, seed, &Request::Admit(applicant), ADMISSION).await
}

/// Asks `peers` for their copies of the membership. Returns the newest copy and the peer that sent
/// it, or `None` if no peer answers.
pub async fn discover(transport: &dyn Transport, peers: &[NodeId]) -> Option<(NodeId, Membership)> {
    let asked = peers.iter().map(|peer| async move {
        Some((
            *peer,
            call::<Membership>(transport, *peer, &Request::Get, RESPONSE_TIMEOUT).await.ok()?,
        ))
    });
    join_all(asked).await.into_iter().flatten().max_by_key(|(_, membership)| membership.version)
}

/// Keeps this node's copy of the membership and its own record current. If no probe has arrived
/// from the controller since the last check, the node asks its peers for their membership: the node
/// may have been removed, or the system tablet may have moved.
pub(super) async fn stay_listed(node: Weak<Node>, was_probed: Arc<AtomicBool>) {
    let mut has_announced = false;
    loop {
        let Some(node) = node.upgrade() else { return };
        let pause = node.env().tick(INTERVAL);
        if is_managed(&node) {
            if !std::mem::replace(&mut has_announced, true) {
                handover::announce(&node, None).await;
            }
            let newest = match was_probed.swap(false, Ordering::Relaxed) {
                true => None,
                false => discover(&**node.transport(), &node.roster.peers()).await,
            };
            let adopted =
                newest.map_or(Ok(()), |(_, membership)| membership::adopt(&node, membership));
            if let Err(error) = adopted.and(enroll(&node).await) {
                tracing::debug!(%error, "could not update this node's membership");
            }
        }
        drop(node);
        pause.await;
    }
}

/// Adds a node to the membership, or updates its addresses.
pub(super) async fn admit(node: &Node, id: NodeId, applicant: &Applicant) -> Result<Membership> {
    let Applicant { region, contact, partition, engine } = applicant;
    let own = node.engine.relocation.settings();
    if *engine != own {
        let hint = "Give the new node the protocol, epoch and partitions of the other nodes.";
        return Err(TxnError::refused(format!("the cluster runs {}", own.description), hint));
    }
    let partitions = own.partitions;
    let silent = match partition {
        None if partitions > 1 => silent_peers(node).await,
        _ => BTreeSet::new(),
    };
    membership::change(node, |membership| {
        membership.check_identity(id, region, contact)?;
        if let Some(known) = membership.node_mut(id) {
            known.contact = contact.clone();
            return Ok(());
        }
        let emptiest =
            || membership.emptiest_partition(partitions, region, |it| !silent.contains(&it));
        let partition = partition.unwrap_or_else(emptiest);
        membership.nodes.push(NodeRecord::new(id, region.clone(), contact.clone(), partition));
        Ok(())
    })
    .await?;
    Ok(Membership::clone(&node.membership()))
}

pub(super) async fn silent_peers(node: &Node) -> BTreeSet<NodeId> {
    let asked = node.roster.peers().into_iter().map(|peer| async move {
        // A peer that has failed the safety checks between nodes (`Admission`) is unusable, but
        // still answers membership requests. Send an ordinary request instead, so that such a peer
        // counts as silent.
        let asked =
            node.env().timeout(response_timeout(node), Box::pin(requests::oldest_read(node, peer)));
        (!matches!(asked.await, Ok(Ok(_)))).then_some(peer)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Ensures that the membership lists this node with its current addresses. The node asks a member
/// to write the change, because it may not be a member yet, and under Calvin only members can
/// commit.
async fn enroll(node: &Node) -> Result<()> {
    let (membership, own) = (node.membership(), node.roster.own());
    let is_current = membership.node(own.id).is_some_and(|it| it.contact == own.contact);
    if membership.version == 0 || membership.is_removed(own.id) || is_current {
        return Ok(());
    }
    let NodeRecord { region, contact, partition, .. } = own.clone();
    let (partition, engine) = (Some(partition), node.engine.relocation.settings());
    let request = Request::Admit(Applicant { region, contact, partition, engine });
    let mut outcome = Ok(());
    for member in membership.members() {
        match call(&**node.transport(), member.id, &request, ADMISSION).await {
            Ok(membership) => return membership::adopt(node, membership),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}
