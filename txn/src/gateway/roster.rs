//! A node's copy of the cluster's [`Membership`], with the distances to the other members.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_replication::Placement;
use meridian_storage::NodeId;
use tokio::sync::watch;

use crate::api::{Member, Result};
use crate::sync::lock;
use crate::tablets::membership::{Membership, NodeRecord, NodeState};
use crate::tablets::placement::{Current, Target, allocate};

/// The settings for automatic repair and balancing. They take effect only on the node that leads
/// the system tablet (under Calvin, the first sequencer). That leader can change, so all nodes
/// should be configured alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// How long a node may be unresponsive before its replicas are recreated on other nodes. `None`
    /// disables this repair.
    pub replace_after: Option<Duration>,
    /// Whether replicas are spread evenly over the nodes, and leaders are placed by their load.
    pub balance: bool,
}

/// The membership as this node knows it.
#[derive(Debug)]
pub(crate) struct Roster {
    /// This node's membership entry, built from its configuration. The node is treated as a member
    /// even before the membership lists it.
    own: NodeRecord,
    /// The members from this node's configuration.
    configured: Vec<Member>,
    /// The round-trip time from this node to each region.
    distances: BTreeMap<String, Duration>,
    membership: watch::Sender<Arc<Membership>>,
    /// The members that `membership` lists, always including this node. This mutex also serializes
    /// changes of `membership`.
    members: Mutex<Arc<[Member]>>,
}

impl Roster {
    pub(crate) fn new(
        own: NodeRecord,
        configured: Vec<Member>,
        distances: BTreeMap<String, Duration>,
        membership: Membership,
    ) -> Self {
        let membership = watch::Sender::new(Arc::new(membership));
        let roster = Self { own, configured, distances, membership, members: Mutex::default() };
        *lock(&roster.members) = roster.members_of(&roster.membership());
        roster
    }

    pub(crate) fn own(&self) -> &NodeRecord {
        &self.own
    }

    pub(crate) fn configured(&self) -> &[Member] {
        &self.configured
    }

    pub(crate) fn membership(&self) -> Arc<Membership> {
        Arc::clone(&self.membership.borrow())
    }

    pub(crate) fn members(&self) -> Arc<[Member]> {
        Arc::clone(&lock(&self.members))
    }

    /// Edits the initial membership before the node starts. The engine uses this to record the
    /// replicas of the system tablet or, under Calvin, of the sequencers.
    pub(crate) fn complete(&self, add: impl FnOnce(&mut Membership)) {
        self.membership.send_modify(|membership| add(Arc::make_mut(membership)));
    }

    fn members_of(&self, membership: &Membership) -> Arc<[Member]> {
        let own = membership.members().all(|node| node.id != self.own.id).then_some(&self.own);
        let member = |node: &NodeRecord| Member {
            id: node.id,
            region: node.region.clone(),
            round_trip: self.round_trip(node),
        };
        membership.members().chain(own).map(member).collect()
    }

    fn round_trip(&self, node: &NodeRecord) -> Duration {
        let same = self.configured.iter().find(|member| member.id == node.id);
        let beside = || self.configured.iter().find(|member| member.region == node.region);
        let known = same.map(|member| member.round_trip);
        let known = known.or_else(|| self.distances.get(&node.region).copied());
        known.or_else(|| Some(beside()?.round_trip)).unwrap_or_default()
    }

    /// The ids of the other members.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        let members = self.members();
        members.iter().map(|member| member.id).filter(|id| *id != self.own.id).collect()
    }

    /// Whether a member is in another region than this node.
    pub(crate) fn is_remote(&self, id: NodeId) -> bool {
        self.members().iter().any(|it| it.id == id && it.region != self.own.region)
    }

    /// The round-trip time from this node to a member.
    pub(crate) fn distance(&self, id: NodeId) -> Option<Duration> {
        self.members().iter().find(|member| member.id == id).map(|it| it.round_trip)
    }

    /// Chooses active nodes for a tablet's replicas and its preferred leader. Nodes that have long
    /// been unresponsive (`is_away`) are used only if the placement cannot be met without them.
    pub(crate) fn allocate(
        &self,
        placement: &Placement,
        current: Current<'_>,
    ) -> Result<(Target, NodeId)> {
        let (membership, members) = (self.membership(), self.members());
        let among = |with_away: bool| {
            let usable =
                |node: &NodeRecord| node.state == NodeState::Active && (with_away || !node.is_away);
            let members = members.iter().filter(|it| membership.node(it.id).is_none_or(usable));
            allocate(placement, &members.cloned().collect::<Vec<_>>(), current)
        };
        among(false).or_else(|_| among(true))
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Membership>> {
        self.membership.subscribe()
    }

    /// Replaces the membership if the given version is newer. `prepare` runs before the
    /// replacement. If `prepare` fails, the old membership stays.
    pub(super) fn replace(
        &self,
        membership: Membership,
        prepare: impl FnOnce(&Membership, &[Member]) -> Result<()>,
    ) -> Result<()> {
        let mut members = lock(&self.members);
        if membership.version > self.membership().version {
            let new_members = self.members_of(&membership);
            prepare(&membership, &new_members)?;
            *members = new_members;
            self.membership.send_replace(Arc::new(membership));
        }
        Ok(())
    }
}
