//! Whether a node has caught up, so that another may be stopped.

use std::time::Duration;

use futures::future::join_all;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::EnvironmentExt;

use super::service::{Request, call};
use crate::api::{CommitProtocol, TxnError};
use crate::gateway::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Node {
    /// Waits until the node serves, and each of its voting replicas has applied what its leader had
    /// applied when this was called. The caller must limit the wait.
    ///
    /// # Errors
    /// When the system tablet, a sequencer or a leader is unavailable.
    pub async fn caught_up(&self) -> Result<(), TxnError> {
        let ask = |peer| {
            call::<Vec<(TabletId, u64)>>(
                &**self.transport(),
                peer,
                &Request::Applied,
                self.timing().deadline(),
            )
        };
        let peers = self.peers();
        let (ready, present, answers) = futures::join!(
            self.ready(),
            self.present(CommitProtocol::default()),
            join_all(peers.iter().copied().map(ask))
        );
        ready.and(present)?;
        let mut applied = Vec::new();
        for (peer, answer) in peers.into_iter().zip(answers) {
            // A group without a leader has nothing to catch up with.
            if answer.is_ok()
                || self.host().replicas().iter().any(|it| it.live_leader() == Some(peer))
            {
                applied.extend(answer?);
            }
        }
        for (group, index) in applied {
            while self.host().replica(group).is_none_or(|own| own.applied() < index) {
                self.env().sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// How far the groups are applied that this node leads and another votes in.
    pub(super) fn applied_for(&self, voter: NodeId) -> Vec<(TabletId, u64)> {
        let groups = self.raft_groups().into_iter();
        let led = groups.filter(|it| it.leader == Some(self.id()) && it.voters.contains(&voter));
        led.map(|it| (it.group, it.applied_index)).collect()
    }
}
