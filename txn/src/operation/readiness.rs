//! Waits until a node's voting replicas have caught up with their leaders, so that the next node
//! may be stopped in a rolling restart.

use std::time::Duration;

use futures::future::join_all;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::EnvironmentExt;

use super::requests::{Request, call};
use crate::api::{CommitProtocol, Result};
use crate::gateway::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// See [`Node::caught_up`].
pub(super) async fn caught_up(node: &Node) -> Result<()> {
    let ask = |peer| {
        call::<Vec<(TabletId, u64)>>(
            &**node.transport(),
            peer,
            &Request::Applied,
            node.timing().deadline(),
        )
    };
    let peers = node.roster.peers();
    let (ready, present, answers) = futures::join!(
        node.ready(),
        node.present(CommitProtocol::default()),
        join_all(peers.iter().copied().map(ask))
    );
    ready.and(present)?;
    let mut applied = Vec::new();
    for (peer, answer) in peers.into_iter().zip(answers) {
        // Ignore an unreachable peer, unless it is the leader of one of this node's groups.
        if answer.is_ok() || node.host.replicas().iter().any(|it| it.live_leader() == Some(peer)) {
            applied.extend(answer?);
        }
    }
    for (group, index) in applied {
        while node.host.replica(group).is_none_or(|own| own.applied() < index) {
            node.env().sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// The applied index of each group that this node leads and in which `voter` votes.
pub(super) fn applied_for(node: &Node, voter: NodeId) -> Vec<(TabletId, u64)> {
    let groups = node.raft_groups().into_iter();
    let led = groups.filter(|it| it.leader == Some(node.id()) && it.voters.contains(&voter));
    led.map(|it| (it.group, it.applied_index)).collect()
}
