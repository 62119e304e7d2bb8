//! A node's copy of the [`Membership`], and changes of the replicated one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_replication::Placement;
use meridian_storage::{KeyRange, NodeId, WriteBatch};
use meridian_truetime::EnvironmentExt;
use tokio::sync::watch;

use super::routing::{PATIENCE, PAUSE};
use super::{Node, lock};
use crate::api::{Member, Mutation, ReadAt, ReadSet, TxnError, decode, encode};
use crate::tablets::map::{DirectoryRow, SYSTEM_TABLET, membership_key};
use crate::tablets::membership::{Membership, NodeRecord, NodeState};
use crate::tablets::placement::{Current, Target, allocate};

/// What a cluster does by itself about its nodes. The node that leads the system tablet or the first
/// sequencer applies its own policy, so all nodes should have the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// After how long without an answer a node's replicas are recreated on other nodes.
    pub replace_after: Option<Duration>,
    /// Whether replicas and leaders are spread evenly over the nodes.
    pub balance: bool,
}

/// The membership as this node knows it.
#[derive(Debug)]
pub(crate) struct Roster {
    /// This node as it was started. It counts as a member even while it is not listed.
    own: NodeRecord,
    /// The nodes that it was started with.
    configured: Vec<Member>,
    /// The round trips to regions.
    distances: BTreeMap<String, Duration>,
    membership: watch::Sender<Arc<Membership>>,
    /// Follows from `membership`, and is locked while that is replaced.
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

    /// Adds an engine's groups to version 0, before the node starts.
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
}

impl Node {
    /// The newest membership that this node has seen.
    #[must_use]
    pub fn membership(&self) -> Arc<Membership> {
        self.roster.membership()
    }

    /// Follows [`Node::membership`].
    #[must_use]
    pub fn watch_membership(&self) -> watch::Receiver<Arc<Membership>> {
        self.roster.membership.subscribe()
    }

    /// The nodes that belong to the cluster now, including this one.
    #[must_use]
    pub fn current_members(&self) -> Arc<[Member]> {
        self.roster.members()
    }

    /// The ids of the other members.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        let members = self.current_members();
        members.iter().map(|member| member.id).filter(|id| *id != self.id()).collect()
    }

    /// A member, if there is one with this id.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<Member> {
        self.current_members().iter().find(|member| member.id == id).cloned()
    }

    /// Whether a member is in another region than this node.
    pub(crate) fn is_remote(&self, id: NodeId) -> bool {
        self.current_members().iter().any(|it| it.id == id && it.region != self.own_record().region)
    }

    /// The round trip to a member.
    pub(crate) fn distance(&self, id: NodeId) -> Option<Duration> {
        self.current_members().iter().find(|member| member.id == id).map(|it| it.round_trip)
    }

    /// Places replicas on active nodes. Nodes that are away are used only if there is no other way.
    pub(crate) fn allocate(
        &self,
        placement: &Placement,
        current: Current<'_>,
    ) -> Result<(Target, NodeId), TxnError> {
        let (membership, members) = (self.membership(), self.current_members());
        let among = |with_away: bool| {
            let usable =
                |node: &NodeRecord| node.state == NodeState::Active && (with_away || !node.is_away);
            let members = members.iter().filter(|it| membership.node(it.id).is_none_or(usable));
            allocate(placement, &members.cloned().collect::<Vec<_>>(), current)
        };
        among(false).or_else(|_| among(true))
    }

    /// Makes a membership this node's copy, if it is newer.
    pub(crate) fn adopt(&self, membership: Membership) -> Result<(), TxnError> {
        let mut members = lock(&self.roster.members);
        if membership.version <= self.membership().version {
            return Ok(());
        }
        // Whatever the node writes because of it then reaches the disk later.
        let mut batch = WriteBatch::new();
        membership.store(&mut batch)?;
        self.storage().data.commit(batch)?;
        *members = self.roster.members_of(&membership);
        self.tablet_map().learn(membership.system.clone().map(DirectoryRow::Live));
        lock(&self.leader_hints).retain(|_, leader| !membership.is_removed(*leader));
        self.engine().membership_changed(&membership, &members);
        self.roster.membership.send_replace(Arc::new(membership));
        Ok(())
    }

    /// Changes the replicated membership. `change` may be called several times, and must have no
    /// effect on a membership that it was applied to. The first call writes version 1 in any case.
    pub(crate) async fn change_membership(
        &self,
        change: impl Fn(&mut Membership) -> Result<(), TxnError> + Send + Sync,
    ) -> Result<(), TxnError> {
        let (deadline, key) = (self.retry_deadline(PATIENCE), membership_key());
        let mut pause = PAUSE.0;
        loop {
            let now = ReadAt::strong(self.clock().now());
            let (at, rows) = self.get(SYSTEM_TABLET, vec![key.clone()], now).await?;
            let row = rows.into_iter().next().flatten();
            let before: Membership = match &row {
                Some(row) => decode(&row.value)?,
                None => Membership::clone(&self.membership()),
            };
            self.adopt(before.clone())?;
            let mut after = before.clone();
            change(&mut after)?;
            if after == before && row.is_some() {
                return Ok(());
            }
            after.version += 1;
            let keys = vec![(key.clone(), row.map(|row| row.ts))];
            let put = Mutation::Put { key: key.clone(), value: encode(&after)? };
            match self.write_system(ReadSet { at, keys, ranges: Vec::new() }, vec![put]).await {
                Ok(_) => return self.adopt(after),
                Err(error @ (TxnError::Conflict | TxnError::Unknown { .. })) => {
                    self.pause(pause, deadline, error).await?;
                    pause = (pause * 2).min(PAUSE.1);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until this node's copy satisfies a condition, for at most `patience`.
    pub(crate) async fn await_membership(
        &self,
        patience: Duration,
        condition: impl Fn(&Membership) -> bool + Send + Sync,
    ) -> bool {
        let mut copies = self.watch_membership();
        let met = async { copies.wait_for(|membership| condition(membership)).await.is_ok() };
        self.env().timeout(patience, Box::pin(met)).await == Ok(true)
    }

    /// Excludes keys from balancing, or includes them again.
    pub(crate) async fn set_pinned(&self, range: &KeyRange, pinned: bool) -> Result<(), TxnError> {
        if !self.policy().balance && self.membership().version == 0 {
            return Ok(());
        }
        self.change_membership(|membership| {
            if pinned {
                membership.pin(range);
            } else {
                membership.unpin(range);
            }
            Ok(())
        })
        .await
    }
}
