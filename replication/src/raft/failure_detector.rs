//! The node's failure detector: the [`Liveness`] state machine with a clock, shared by all groups.
//!
//! A node's *epoch* changes when the node restarts or gives up all its leader leases. A *group
//! heartbeat* is a leader's empty append that carries this epoch. See `raft::liveness`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{Env, EnvironmentExt};
use tokio::sync::Notify;

use super::liveness::{Contact, Epoch, GroupHeartbeat, Liveness, Role, Summary};
use super::mutex::lock;
use super::timing::Timing;

/// Tracks this node's epoch, and each peer's liveness and epoch.
#[derive(Debug)]
pub(super) struct FailureDetector {
    pub(super) node: NodeId,
    pub(super) env: Env,
    /// Wakes the heartbeat task before the end of its interval.
    pub(super) heartbeat_due: Notify,
    liveness: Mutex<Liveness>,
    changes: AtomicU64,
}

impl FailureDetector {
    pub(super) fn new(node: NodeId, env: &Env, timing: Timing) -> Self {
        let liveness =
            Liveness::new(env.random(), timing.election_min, timing.election_max, env.fork_rng());
        let (heartbeat_due, changes) = Default::default();
        Self { node, env: Arc::clone(env), heartbeat_due, liveness: liveness.into(), changes }
    }

    /// Records that some replica may have work, so that the next polls are not [skipped](super::rest).
    pub(super) fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::Relaxed);
    }

    /// The peers' liveness, and how many changes were noted.
    pub(super) fn summary(&self) -> (Summary, u64) {
        (lock(&self.liveness).summary(self.env.moment()), self.changes.load(Ordering::Relaxed))
    }

    pub(super) fn epoch(&self) -> Epoch {
        lock(&self.liveness).epoch()
    }

    /// The last known epoch of any node, including this one.
    pub(super) fn epoch_of(&self, node: NodeId) -> Option<Epoch> {
        if node == self.node { Some(self.epoch()) } else { lock(&self.liveness).epoch_of(node) }
    }

    /// Starts a new epoch, unless `epoch` has ended already. Calls `reset` with the new epoch
    /// before any other thread can see that epoch.
    pub(super) fn end_epoch(&self, epoch: Epoch, reset: impl FnOnce(Epoch)) {
        let mut liveness = lock(&self.liveness);
        if liveness.epoch() == epoch {
            liveness.next_epoch();
            reset(liveness.epoch());
            self.heartbeat_due.notify_one();
        }
    }

    pub(super) fn on_heartbeat(&self, from: NodeId, epoch: Epoch) {
        lock(&self.liveness).on_heartbeat(self.env.moment(), from, epoch);
    }

    pub(super) fn on_new_epoch(&self, from: NodeId) {
        lock(&self.liveness).on_new_epoch(self.env.moment(), from);
    }

    pub(super) fn on_response(&self, from: NodeId, epoch: Epoch) {
        if lock(&self.liveness).on_response(self.env.moment(), from, epoch) {
            // The peer has become reachable or changed its epoch. Wake the heartbeat task, so that
            // this node's leaders send the peer their group heartbeats now. A leader's lease needs
            // a majority of voters to have acknowledged such a heartbeat.
            self.heartbeat_due.notify_one();
        }
    }

    /// An ID that stays the same while the peer responds to heartbeats without a gap and in one
    /// epoch. `None` if the peer is unreachable.
    pub(super) fn contact(&self, peer: NodeId) -> Option<Contact> {
        lock(&self.liveness).contact(self.env.moment(), peer)
    }

    /// For how long a peer has been reachable without interruption.
    pub(super) fn stable_for(&self, peer: NodeId) -> Duration {
        lock(&self.liveness).stable_for(self.env.moment(), peer)
    }

    /// Whether a replica in `role` has no live leader. `last` is the last group heartbeat that the
    /// replica has received.
    pub(super) fn needs_election(&self, role: Role, last: Option<GroupHeartbeat>) -> bool {
        lock(&self.liveness).needs_election(self.env.moment(), role, last)
    }
}
