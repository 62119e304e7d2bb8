//! Decommissioning as a user asks for it. The [controller](super::controller) moves the replicas, and
//! removes the node when it has none left.

use std::time::Duration;

use meridian_replication::{Placement, TabletDescriptor};
use meridian_storage::NodeId;

use crate::api::{Member, TxnError};
use crate::gateway::Node;
use crate::tablets::map::SYSTEM_TABLET;
use crate::tablets::membership::{Membership, NodeRecord, NodeState};
use crate::tablets::placement::{Current, allocate};

/// How long a caller waits before it is told that the node is not removed yet.
const PATIENCE: Duration = Duration::from_mins(1);

/// Between two reads of the membership.
const INTERVAL: Duration = Duration::from_millis(500);

impl Node {
    /// Moves all replicas off a node, whether it runs or not, and then removes it from the cluster.
    /// Returns false if it was removed before.
    ///
    /// # Errors
    /// [`TxnError::Refused`] if there is no such node, or the other nodes could not take its place;
    /// nothing is changed then. [`TxnError::Unavailable`] if the node is not removed after a minute;
    /// the cluster continues, and another call waits again.
    pub async fn decommission(&self, node: NodeId) -> Result<bool, TxnError> {
        self.refresh_directory().await?;
        if self.membership().is_removed(node) {
            return Ok(false);
        }
        if self.membership().version == 0 {
            // A refusal should not be the reason for writing the membership.
            self.begin_decommission(&mut Membership::clone(&self.membership()), node)?;
        }
        self.change_membership(|membership| self.begin_decommission(membership, node)).await?;
        let deadline = self.retry_deadline(PATIENCE);
        while !self.await_membership(INTERVAL, |membership| membership.is_removed(node)).await {
            if self.env().moment() > deadline {
                return Err(self.unfinished(node));
            }
        }
        Ok(true)
    }

    /// All Raft groups, as far as this node knows.
    pub(super) fn all_groups(&self) -> Vec<TabletDescriptor> {
        self.engine().groups().unwrap_or_else(|| self.tablet_map().all().to_vec())
    }

    fn begin_decommission(&self, membership: &mut Membership, id: NodeId) -> Result<(), TxnError> {
        let Some(record) = membership.node_mut(id) else {
            let message = format!("there is no node {}", id.get());
            return Err(TxnError::refused(message, "meridian.nodes shows the nodes."));
        };
        if record.state != NodeState::Active {
            return Ok(());
        }
        record.state = NodeState::Decommissioning;
        let partition = record.partition;
        self.check_remaining(membership, id, partition).map_err(|why| {
            TxnError::refused(
                format!("node {} cannot be decommissioned: {why}", id.get()),
                "Add another node first, or change the placement with meridian.place.",
            )
        })
    }

    /// Checks that the active nodes can hold everything that the leaving one does.
    fn check_remaining(
        &self,
        membership: &Membership,
        leaving: NodeId,
        partition: usize,
    ) -> Result<(), String> {
        let active = membership.members().filter(|node| node.state == NodeState::Active);
        let member = |node: &NodeRecord| Member {
            id: node.id,
            region: node.region.clone(),
            round_trip: Duration::ZERO,
        };
        let remaining: Vec<Member> = active.clone().map(member).collect();
        let check = |placement: &Placement, what: &str| {
            let (wanted, left) = (placement.voters, remaining.len());
            if left < usize::from(wanted) {
                return Err(format!(
                    "{what} needs {wanted} voters, and only {left} nodes would be left"
                ));
            }
            let current = Current { voters: &[], read_only: &[], preferred_leader: leaving };
            let allocated = allocate(placement, &remaining, current);
            allocated.map(drop).map_err(|error| format!("{what} could not be placed: {error}"))
        };
        for sequencer in &membership.sequencers {
            let voters = u8::try_from(sequencer.voters.len()).unwrap_or(u8::MAX);
            check(&Placement { voters, ..Placement::default() }, "a sequencer")?;
        }
        let tablets = self.tablet_map().all();
        for tablet in tablets.iter().filter(|_| membership.sequencers.is_empty()) {
            if tablet.id == SYSTEM_TABLET {
                check(&tablet.placement, "the system tablet")?;
            } else if tablet.replicas().any(|node| node == leaving) {
                check(&tablet.placement, &format!("tablet {}", tablet.id.get()))?;
            }
        }
        check(&self.default_placement(), "a new table")?;
        match active.clone().any(|node| node.partition == partition) {
            true => Ok(()),
            false => Err(format!("it is the last node of partition {partition}")),
        }
    }

    /// Says what a decommissioning waits for.
    fn unfinished(&self, node: NodeId) -> TxnError {
        let mut groups = self.all_groups();
        groups.retain(|group| group.replicas().any(|replica| replica == node));
        let reason = format!("node {} is still in {} Raft groups", node.get(), groups.len());
        TxnError::Unavailable { tablet: groups.first().map_or(SYSTEM_TABLET, |it| it.id), reason }
    }
}
