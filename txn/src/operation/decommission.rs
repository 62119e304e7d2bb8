//! Decommissioning as a user asks for it. The [controller](super::controller) moves the replicas, and
//! removes the node when it has none left.

use std::collections::BTreeSet;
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
    /// [`TxnError::Refused`] if there is no such node, or the nodes that answer could not take its place;
    /// nothing is changed then. [`TxnError::Unavailable`] if the node is not removed after a minute;
    /// the cluster continues, and another call waits again.
    pub async fn decommission(&self, node: NodeId) -> Result<bool, TxnError> {
        self.refresh_directory().await?;
        if self.membership().is_removed(node) {
            return Ok(false);
        }
        let silent = &self.silent_peers().await;
        if self.membership().version == 0 {
            // A refusal should not be the reason for writing the membership.
            self.begin_decommission(&mut Membership::clone(&self.membership()), node, silent)?;
        }
        self.change_membership(|membership| self.begin_decommission(membership, node, silent))
            .await?;
        let deadline = self.retry_deadline(PATIENCE);
        while !self.await_membership(INTERVAL, |membership| membership.is_removed(node)).await {
            if self.membership().state_of(node) == Some(NodeState::Active) {
                let message = format!("the decommissioning of node {} was canceled", node.get());
                return Err(TxnError::Refused { message, hint: None });
            }
            if self.env().moment() > deadline {
                return Err(self.unfinished(node));
            }
        }
        Ok(true)
    }

    /// Cancels a decommissioning. Replicas that have moved stay where they are. Returns false if the node
    /// was not being decommissioned.
    ///
    /// # Errors
    /// [`TxnError::Refused`] if there is no such node, or it is already removed.
    pub async fn recommission(&self, node: NodeId) -> Result<bool, TxnError> {
        self.refresh_directory().await?;
        if self.membership().state_of(node).ok_or_else(|| unknown(node))? == NodeState::Active {
            return Ok(false);
        }
        self.change_membership(|membership| {
            let record = membership.node_mut(node).filter(|it| it.state != NodeState::Removed);
            let message = format!("node {} is already removed", node.get());
            record.ok_or(TxnError::refused(message, "Add a node with a new id."))?.state =
                NodeState::Active;
            Ok(())
        })
        .await?;
        Ok(true)
    }

    /// All Raft groups, as far as this node knows.
    pub(super) fn all_groups(&self) -> Vec<TabletDescriptor> {
        self.engine().groups().unwrap_or_else(|| self.tablet_map().all().to_vec())
    }

    fn begin_decommission(
        &self,
        membership: &mut Membership,
        id: NodeId,
        silent: &BTreeSet<NodeId>,
    ) -> Result<(), TxnError> {
        let record = membership.node_mut(id).ok_or_else(|| unknown(id))?;
        if record.state != NodeState::Active {
            return Ok(());
        }
        record.state = NodeState::Decommissioning;
        let partition = record.partition;
        self.check_remaining(membership, (id, partition), silent).map_err(|why| {
            let others = silent.iter().filter(|other| **other != id);
            let why = others
                .fold(why, |why, other| format!("{why}; node {} does not answer", other.get()));
            TxnError::refused(
                format!("node {} cannot be decommissioned: {why}", id.get()),
                "Add another node first, or change the placement with meridian.place.",
            )
        })
    }

    /// Checks that the active nodes that answer can hold everything that the leaving one does.
    fn check_remaining(
        &self,
        membership: &Membership,
        (leaving, partition): (NodeId, usize),
        silent: &BTreeSet<NodeId>,
    ) -> Result<(), String> {
        let active = membership
            .members()
            .filter(|node| node.state == NodeState::Active && !silent.contains(&node.id));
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
            } else if tablet.replicas().any(|node| node == leaving)
                && self.tablet_map().abandoned(&tablet.range).is_none()
            {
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

fn unknown(node: NodeId) -> TxnError {
    TxnError::refused(format!("there is no node {}", node.get()), "meridian.nodes shows the nodes.")
}
