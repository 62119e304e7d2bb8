//! Keeps the addresses of the other nodes in step with the cluster's membership.
//!
//! The configuration file has the last word on the nodes that it lists. The addresses of all others
//! come from the membership, and are remembered in the identity file for the next start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_replication::net::grpc::{Latency, NodeIdentity};
use meridian_replication::net::{GrpcTransport, Topology};
use meridian_storage::{NodeId, StorageError};
use meridian_truetime::{Env, EnvironmentExt};
use meridian_txn::{Contact, Membership, MembershipOptions, NodeState, Safeguards};
use tokio::sync::watch;

use super::config::StartConfig;

/// How long a removed node is still served, so that it can learn of its removal and stop in order.
const FAREWELL: Duration = Duration::from_secs(2);

/// A node's view of the others.
#[derive(Clone)]
pub(super) struct Peers {
    pub config: Arc<StartConfig>,
    pub passport: Arc<NodeIdentity>,
    pub transport: GrpcTransport,
}

/// The addresses that a node starts with.
pub(super) fn addresses(config: &StartConfig, passport: &NodeIdentity) -> BTreeMap<NodeId, String> {
    let mut addresses = passport.identity().peers();
    addresses.extend(config.peers());
    addresses.retain(|node, _| !passport.identity().is_removed(*node));
    addresses
}

/// The latencies that a topology adds between this node and the others of its file.
pub(super) fn latencies(config: &StartConfig) -> BTreeMap<NodeId, Latency> {
    let others = config.nodes.iter().filter(|entry| entry.id != config.id);
    others.filter_map(|entry| Some((entry.id, latency(config, &entry.region)?))).collect()
}

fn latency(config: &StartConfig, region: &str) -> Option<Latency> {
    let (topology, here, there) = config.route_to(region)?;
    Some(Latency { there: topology.one_way(here, there), back: topology.one_way(there, here) })
}

impl Peers {
    /// How other nodes and clients reach this node.
    pub fn own_contact(&self) -> Contact {
        let own = self.config.own();
        Contact {
            address: own.map_or_default(|own| own.address.clone()),
            sql: own.and_then(|own| own.sql.clone()).or_else(|| Some(self.config.sql.clone())),
            store: Some(self.passport.identity().store().to_string()),
        }
    }

    /// What the node is told about the cluster when it starts.
    pub fn options(&self, known: Option<Membership>) -> MembershipOptions {
        let mut options = MembershipOptions::default();
        for entry in &self.config.nodes {
            let (address, sql) = (entry.address.clone(), entry.sql.clone());
            options.contacts.insert(entry.id, Contact { address, sql, store: None });
        }
        options.contacts.insert(self.config.id, self.own_contact());
        for region in self.config.topology.iter().flat_map(Topology::regions) {
            let distance = latency(&self.config, region).map(|it| it.there + it.back);
            options.distances.extend(distance.map(|distance| (region.clone(), distance)));
        }
        options.safeguards = if self.config.checks_clock {
            Safeguards::FoldersAndClocks
        } else {
            Safeguards::Folders
        };
        (options.known, options.policy) = (known, self.config.policy);
        options
    }

    /// Takes in the stores and addresses of a membership's nodes.
    pub fn learn(&self, membership: &Membership) -> Result<(), StorageError> {
        if membership.version() == 0 {
            return Ok(());
        }
        for node in membership.members() {
            if let Some(Ok(store)) = node.contact.store.as_deref().map(str::parse) {
                self.passport.identity().confirm(node.id, store)?;
            }
        }
        for node in membership.members().filter(|node| node.id != self.config.id) {
            if self.passport.identity().is_removed(node.id) {
                continue;
            }
            if self.config.entry(node.id).is_none() {
                self.transport.set_address(node.id, node.contact.address.clone());
                let added = latency(&self.config, &node.region).unwrap_or_default();
                self.transport.set_latency(node.id, added);
            }
            self.passport.identity().set_peer(node.id, &node.contact.address)?;
        }
        Ok(())
    }

    /// Stops talking to the nodes that a membership has removed.
    pub fn refuse_removed(&self, membership: &Membership) -> Result<(), StorageError> {
        for node in membership.nodes().iter().filter(|node| node.state == NodeState::Removed) {
            self.transport.forget(node.id);
            self.passport.identity().remove_peer(node.id)?;
        }
        Ok(())
    }

    /// Follows the membership of a running node. What cannot be stored is stored with the next change
    /// or at the next start.
    pub async fn follow(self, env: Env, mut memberships: watch::Receiver<Arc<Membership>>) {
        let report = |stored: Result<(), StorageError>| {
            if let Err(error) = stored {
                tracing::warn!(%error, "could not store the addresses of the other nodes");
            }
        };
        loop {
            let membership = Arc::clone(&memberships.borrow_and_update());
            report(self.learn(&membership));
            let (peers, farewell) = (self.clone(), env.sleep(FAREWELL));
            env.spawn(async move {
                farewell.await;
                report(peers.refuse_removed(&membership));
            });
            if memberships.changed().await.is_err() {
                return;
            }
        }
    }
}
