//! Publishes closed timestamps: closes them for the tablets that this node leads, and sends them to
//! the followers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use meridian_replication::Generation;
use meridian_replication::net::{Service, ServiceError};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_truetime_macros::async_impl;

use super::idle::{self, Idle};
use super::{Closed, Closing, INTERVAL, Receiver, Sender};
use crate::api::{decode, encode};
use crate::failpoints;
use crate::gateway::Node;
use crate::spanner::tablet::{Tablet, reads};
use crate::sync::lock;
use crate::tablets::map::SYSTEM_TABLET;

/// The name of the service.
pub(crate) const SERVICE: &str = "safe time";

/// A message counts as lost if it is not acknowledged within this time.
const DEADLINE: Duration = Duration::from_secs(2);

/// The closed timestamps that this node has received and sent.
#[derive(Debug, Default)]
pub(crate) struct SafeTime {
    received: Mutex<Receiver>,
    senders: Mutex<BTreeMap<NodeId, Sender>>,
    idle: Mutex<Idle>,
}

/// The nodes with a replica of each tablet, cached by descriptor generation.
type Locations = BTreeMap<TabletId, (Generation, Vec<NodeId>)>;

/// The update for one peer. Most tablets are closed up to the same timestamp, and the first map has
/// only their log indexes. The second map has the tablets that are closed up to a different one.
type Update = (BTreeMap<TabletId, u64>, BTreeMap<TabletId, Closed>);

/// Publishes closed timestamps until the node stops.
pub(crate) async fn run(node: Weak<Node>) {
    let mut replicas = Locations::new();
    loop {
        let Some(node) = node.upgrade() else { return };
        let pause = node.env().tick(INTERVAL);
        for (peer, closing) in node.spanner().safe_time.close_all(&node, &mut replicas) {
            let sender = Arc::clone(&node);
            node.env().spawn(async move {
                sender.spanner().safe_time.send(&sender, peer, closing).await;
            });
        }
        drop(node);
        pause.await;
    }
}

/// Receives the closed timestamps of other nodes.
#[derive(Debug)]
pub(crate) struct ClosedService(pub(crate) Weak<Node>);

#[async_impl]
impl Service for ClosedService {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let Some(node) = self.0.upgrade() else {
            return Err(ServiceError::new("the node has stopped"));
        };
        let closing = decode(&request).map_err(ServiceError::new)?;
        let accepted = node.spanner().safe_time.receive(&node, from, closing);
        encode(&accepted).map(Bytes::from).map_err(ServiceError::new)
    }
}

impl SafeTime {
    /// Closes a timestamp for each tablet that this node leads, and returns the message for each
    /// peer.
    fn close_all(&self, node: &Node, replicas: &mut Locations) -> Vec<(NodeId, Closing)> {
        let at = node.clock().now().earliest.prev();
        if lock(&self.idle).extend(at) {
            let mut senders = lock(&self.senders);
            let messages =
                senders.iter_mut().filter_map(|(peer, it)| Some((*peer, it.extend(at)?)));
            return messages.inspect(|_| node.env().note(failpoints::CLOSED_TOGETHER)).collect();
        }
        let mut shared = lock(&self.idle).begin_full_round(|| node.host.shared_reservation());
        let tablets = node.open_tablets();
        lock(&self.received).retain(|id| tablets.contains_key(&id));
        replicas.retain(|id, _| tablets.contains_key(id));
        let mut updates: BTreeMap<NodeId, Update> = BTreeMap::new();
        let is_led = |tablet: &&Tablet| tablet.try_leader().is_some();
        for tablet in tablets.values().filter(is_led).filter(|it| it.id() != SYSTEM_TABLET) {
            let closed =
                reads::grant_read_lease(tablet).or_else(|| reads::close_timestamp(tablet, at));
            let joins = |shared: &_| {
                closed.is_some_and(|(_, it)| it.at == at && idle::join(tablet, it.index, shared))
            };
            if shared.take_if(|shared| !joins(&*shared)).is_some() {
                self.wake();
            }
            let Some((generation, closed)) = closed else { continue };
            let id = tablet.id();
            let (known, nodes) = replicas.entry(id).or_default();
            if *known != generation {
                (*known, *nodes) = (generation, tablet.descriptor().replicas().collect());
            }
            for peer in nodes {
                let (set, own) = updates.entry(*peer).or_default();
                if closed.at == at {
                    set.insert(id, closed.index);
                } else {
                    own.insert(id, closed);
                }
            }
        }
        let mut senders = lock(&self.senders);
        for peer in updates.keys() {
            senders.entry(*peer).or_insert_with(|| Sender::new(node.env().random()));
        }
        let mut messages = Vec::new();
        for (peer, sender) in senders.iter_mut() {
            let (set, own) = updates.remove(peer).unwrap_or_default();
            messages.extend(sender.next(at, set, own).map(|closing| (*peer, closing)));
        }
        messages
    }

    /// Makes the next round visit all tablets, for example because the node leads another one.
    pub(in crate::spanner) fn wake(&self) {
        lock(&self.idle).end();
    }

    /// Whether the tablets that this node leads were all idle at the last round.
    pub(in crate::spanner) fn is_idle(&self) -> bool {
        lock(&self.idle).is_idle()
    }

    async fn send(&self, node: &Node, peer: NodeId, closing: Closing) {
        let session = closing.session();
        let accepted = if peer == node.id() {
            self.receive(node, peer, closing)
        } else {
            let Ok(message) = encode(&closing) else { return };
            let answer = node.transport().call(peer, SERVICE, message.into(), DEADLINE).await;
            answer.is_ok_and(|answer| decode(&answer) == Ok(true))
        };
        if !accepted && let Some(sender) = lock(&self.senders).get_mut(&peer) {
            sender.failed(session);
            self.wake();
        }
    }

    fn receive(&self, node: &Node, from: NodeId, closing: Closing) -> bool {
        let applied = |tablet| node.tablet(tablet).map_or(0, |tablet| tablet.replica().applied());
        lock(&self.received).receive(from, closing, applied)
    }

    /// The safe time of a local replica, capped at the present. The cap is needed because the
    /// leader of a global table's tablet closes timestamps in the future (read leases).
    pub(in crate::spanner) fn in_the_past(&self, node: &Node, tablet: &Tablet) -> Timestamp {
        let (safe, now) = (self.of(tablet), node.clock().now());
        if tablet.machine().is_global() || safe > now.latest {
            safe.min(now.earliest.prev())
        } else {
            safe
        }
    }

    /// The safe time of a local replica.
    pub(in crate::spanner) fn of(&self, tablet: &Tablet) -> Timestamp {
        let applied = tablet.replica().applied();
        let safe = lock(&self.received).safe(tablet.id(), applied);
        safe.unwrap_or(Timestamp::MIN)
    }
}
