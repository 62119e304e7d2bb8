//! Routing hints: the last known leader of each tablet, and the nodes that were slow to respond.
//! A wrong hint only costs time.

use std::collections::BTreeMap;
use std::sync::Mutex;

use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Moment;

use crate::sync::lock;

#[derive(Debug, Default)]
pub(crate) struct RoutingHints {
    leaders: Mutex<BTreeMap<TabletId, NodeId>>,
    avoided_until: Mutex<BTreeMap<NodeId, Moment>>,
}

impl RoutingHints {
    pub(super) fn leader(&self, tablet: TabletId) -> Option<NodeId> {
        lock(&self.leaders).get(&tablet).copied()
    }

    pub(crate) fn set_leader(&self, tablet: TabletId, leader: NodeId) {
        lock(&self.leaders).insert(tablet, leader);
    }

    pub(super) fn forget_leader(&self, tablet: TabletId) {
        lock(&self.leaders).remove(&tablet);
    }

    /// Removes the leader hints that point to nodes that are stopping or were removed.
    pub(crate) fn forget_nodes(&self, is_gone: impl Fn(NodeId) -> bool) {
        lock(&self.leaders).retain(|_, leader| !is_gone(*leader));
    }

    /// Makes requests prefer other nodes for a while.
    pub(crate) fn avoid(&self, node: NodeId, until: Moment) {
        lock(&self.avoided_until).insert(node, until);
    }

    pub(crate) fn is_avoided(&self, node: NodeId, now: Moment) -> bool {
        lock(&self.avoided_until).get(&node).is_some_and(|until| *until > now)
    }
}
