//! The membership: which nodes belong to the cluster, and which of them replicate the system tablet
//! or Calvin's sequencers.
//!
//! The membership is one row of the system tablet, and each change increments its version. Every
//! node needs the membership to find the system tablet, so the node's data file keeps the newest
//! version that the node has seen. Version 0 is not stored anywhere: it is the list of nodes that a
//! node was started with, and it applies until the row is first written.
//!
//! The row is stored, so its encoding must not change.

use meridian_replication::TabletDescriptor;
use meridian_storage::{DataSnapshot, KeyRange, NodeId, WriteBatch};
use serde::{Deserialize, Serialize};

use crate::api::{Member, Protocol, Result, TimestampSource, TxnError, decode, encode};

/// The key of the metadata record in which a node stores its copy of the membership.
const RECORD: &[u8] = b"membership";

/// Whether a node belongs to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// It can hold replicas.
    Active,
    /// Its replicas are being moved to other nodes.
    Decommissioning,
    /// It has left, and its id cannot be used again.
    Removed,
}

/// How to reach a node over the network. All fields are empty in a simulated cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// The host and port for other nodes.
    pub address: String,
    /// The host and port for clients.
    pub sql: Option<String>,
    /// The id of the node's data folder, or `None` until the node has reported the id.
    pub store: Option<String>,
}

/// One node in the [`Membership`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The node.
    pub id: NodeId,
    /// Its region.
    pub region: String,
    /// How to reach it.
    pub contact: Contact,
    /// Whether the node is active, being decommissioned, or removed.
    pub state: NodeState,
    /// Whether it has been unresponsive for so long that its replicas are recreated on other nodes.
    pub is_away: bool,
    /// Under Calvin, the rows are divided into partitions, and this is the index of the one that
    /// the node stores. Always 0 under the Spanner engine.
    pub(crate) partition: usize,
}

impl NodeRecord {
    /// An active node.
    pub(crate) fn new(id: NodeId, region: String, contact: Contact, partition: usize) -> Self {
        Self { id, region, contact, state: NodeState::Active, is_away: false, partition }
    }
}

/// The engine settings that all nodes must share. The default describes the Spanner engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineSettings {
    /// The settings as text. A node that tries to join with different settings is refused with an
    /// error that quotes this text.
    pub(crate) description: String,
    /// The number of partitions into which Calvin divides the rows. Each node stores one partition.
    pub(crate) partitions: usize,
}

impl EngineSettings {
    /// The settings of the Spanner engine under a protocol.
    #[must_use]
    pub fn of(protocol: Protocol) -> Self {
        let named = |it: TimestampSource| Self { description: it.name().to_owned(), partitions: 1 };
        protocol.fixed_timestamps().map_or_default(named)
    }
}

impl Default for EngineSettings {
    fn default() -> Self {
        Self { description: "commit_wait or two_phase".to_owned(), partitions: 1 }
    }
}

/// A Calvin sequencer: a Raft group whose log orders one region's transactions before they execute.
/// The Spanner engine has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SequencerRecord {
    /// The region whose transactions it orders.
    pub(crate) region: String,
    /// The Raft voters with which the group was created.
    pub(crate) first_voters: Vec<NodeId>,
    /// The voters that it should have, the preferred leader first.
    pub(crate) voters: Vec<NodeId>,
}

/// The nodes of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub(crate) version: u64,
    /// All nodes, in the order in which they joined.
    pub(crate) nodes: Vec<NodeRecord>,
    /// The system tablet's descriptor. `None` under Calvin, where tablets are not Raft groups.
    pub(crate) system: Option<TabletDescriptor>,
    pub(crate) sequencers: Vec<SequencerRecord>,
    /// The key ranges of manually placed tablets, which balancing leaves alone.
    pub(crate) pinned: Vec<KeyRange>,
}

impl Membership {
    /// The initial membership (version 0) from a list of members. Within each region, Calvin's
    /// partitions are assigned to the nodes round-robin.
    pub(crate) fn configured(
        members: &[Member],
        partitions: usize,
        contact: impl Fn(NodeId) -> Contact,
    ) -> Self {
        let record = |(place, member): (usize, &Member)| {
            let before = members[..place].iter().filter(|it| it.region == member.region).count();
            let partition = before % partitions.max(1);
            NodeRecord::new(member.id, member.region.clone(), contact(member.id), partition)
        };
        Self { nodes: members.iter().enumerate().map(record).collect(), ..Self::default() }
    }

    /// The copy of the membership in a node's data file, if it has one.
    ///
    /// # Errors
    /// When the data cannot be read.
    pub fn stored(view: &DataSnapshot) -> Result<Option<Self>> {
        view.record(RECORD)?.map(|record| decode(&record)).transpose()
    }

    pub(crate) fn store(&self, batch: &mut WriteBatch) -> Result<()> {
        batch.put_record(RECORD, encode(self)?);
        Ok(())
    }

    /// The membership with the highest version, or `None` if `all` is empty.
    pub fn newest(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().max_by_key(|membership| membership.version)
    }

    /// The number of changes. 0 means that this is only the configured list of nodes.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// All nodes, including removed ones.
    #[must_use]
    pub fn nodes(&self) -> &[NodeRecord] {
        &self.nodes
    }

    /// The nodes that were not removed.
    pub fn members(&self) -> impl Iterator<Item = &NodeRecord> + Clone {
        self.nodes.iter().filter(|node| node.state != NodeState::Removed)
    }

    /// A node's record.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub(crate) fn node_mut(&mut self, id: NodeId) -> Option<&mut NodeRecord> {
        self.nodes.iter_mut().find(|node| node.id == id)
    }

    /// A node's state, if it is listed.
    #[must_use]
    pub fn state_of(&self, id: NodeId) -> Option<NodeState> {
        self.node(id).map(|node| node.state)
    }

    /// Whether a node was removed.
    #[must_use]
    pub fn is_removed(&self, id: NodeId) -> bool {
        self.state_of(id) == Some(NodeState::Removed)
    }

    pub(crate) fn is_pinned(&self, range: &KeyRange) -> bool {
        self.pinned.iter().any(|pinned| pinned.overlaps(range))
    }

    pub(crate) fn unpin(&mut self, range: &KeyRange) {
        self.pinned = self.pinned.iter().flat_map(|pinned| pinned.without(range)).collect();
    }

    pub(crate) fn pin(&mut self, range: &KeyRange) {
        if !self.pinned.iter().any(|pinned| pinned.contains_range(range)) {
            self.unpin(range);
            self.pinned.push(range.clone());
        }
    }

    /// Checks a process that claims to be the node `id`. Fails if that node was removed, or is
    /// listed with another data folder or region.
    pub(crate) fn check_identity(&self, id: NodeId, region: &str, contact: &Contact) -> Result<()> {
        let Some(known) = self.node(id) else { return Ok(()) };
        let (number, stores) = (id.get(), known.contact.store.as_ref().zip(contact.store.as_ref()));
        let problem = if known.state == NodeState::Removed {
            format!("node {number} was removed from the cluster")
        } else if stores.is_some_and(|(known, own)| known != own) {
            format!("node {number} belongs to the cluster with another data folder")
        } else if known.region != region {
            format!("node {number} belongs to the cluster in region {}, not {region}", known.region)
        } else {
            return Ok(());
        };
        Err(TxnError::refused(problem, "Join with a new id and an empty data folder."))
    }

    /// Chooses which of Calvin's partitions a new node stores: the partition with the fewest
    /// working nodes in `region`. Ties go to the partition with the fewest in the whole cluster. A
    /// node is working if it is active and `answers` returns true for it.
    pub(crate) fn emptiest_partition(
        &self,
        partitions: usize,
        region: &str,
        answers: impl Fn(NodeId) -> bool,
    ) -> usize {
        let works = |node: &&NodeRecord| node.state == NodeState::Active && answers(node.id);
        let fill = |partition: &usize| {
            let nodes = self.nodes.iter().filter(works).filter(|it| it.partition == *partition);
            (nodes.clone().filter(|node| node.region == region).count(), nodes.count())
        };
        (0..partitions).min_by_key(fill).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn membership(regions: &[&str], partitions: usize) -> Membership {
        let member = |(id, region): (u64, &&str)| Member {
            id: NodeId::new(id),
            region: (*region).to_owned(),
            round_trip: Duration::ZERO,
        };
        let members: Vec<Member> = (1..).zip(regions).map(member).collect();
        Membership::configured(&members, partitions, |_| Contact::default())
    }

    #[test]
    fn a_new_node_takes_the_partition_of_one_that_does_not_answer() {
        let membership = membership(&["a", "b", "a", "b"], 2);
        let without = |dead, region| {
            membership.emptiest_partition(2, region, |node| node != NodeId::new(dead))
        };
        assert_eq!([without(1, "a"), without(3, "a"), without(4, "b")], [0, 1, 1]);
        assert_eq!(without(4, "c"), 1, "a new region helps the smallest partition");
    }

    #[test]
    fn an_id_belongs_to_one_folder_in_one_region_until_it_is_removed() {
        let (mut membership, id) = (membership(&["a"], 1), NodeId::new(1));
        let folder = |name: &str| Contact { store: Some(name.to_owned()), ..Contact::default() };
        membership.nodes[0].contact = folder("x");
        assert!(membership.check_identity(id, "a", &folder("x")).is_ok());
        assert!(membership.check_identity(NodeId::new(2), "b", &folder("y")).is_ok());
        assert!(membership.check_identity(id, "a", &folder("y")).is_err());
        assert!(membership.check_identity(id, "b", &folder("x")).is_err());
        membership.nodes[0].state = NodeState::Removed;
        assert!(membership.check_identity(id, "a", &folder("x")).is_err());
    }

    #[test]
    fn pins_follow_keys() {
        let range = |start: u8, end: u8| KeyRange::new([start], Some(vec![end]));
        let mut membership = Membership::default();
        membership.pin(&range(2, 8));
        membership.pin(&range(3, 4));
        assert_eq!(membership.pinned.len(), 1);
        membership.unpin(&range(4, 6));
        let pinned = [(0, 2), (2, 4), (4, 6), (6, 9)].map(|(a, b)| range(a, b));
        assert_eq!(pinned.map(|range| membership.is_pinned(&range)), [false, true, false, true]);
    }
}
