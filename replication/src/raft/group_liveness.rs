//! Applies the rules of [`liveness`](super::liveness) to one group. A follower learns whether its
//! leader is alive; a leader learns whether it has a quorum, and when to send a *group heartbeat*:
//! an empty append after which the follower trusts the leader for as long as the leader's node
//! stays alive in the same liveness epoch.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::Moment;

use super::failure_detector::FailureDetector;
use super::instance::Follower;
use super::liveness::{Contact, Epoch, GroupHeartbeat, Role};
use super::mutex::lock;
use super::timing::OPENRAFT_LEASE;

/// One replica's view of the liveness of its group.
#[derive(Debug)]
pub(super) struct GroupLiveness {
    detector: Arc<FailureDetector>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// On a follower: the last group heartbeat of its leader.
    last_heartbeat: Option<GroupHeartbeat>,
    /// Whether the replica has lost its leader, and a task is trying to get this replica elected.
    is_campaigning: bool,
    /// On the leader: the last group heartbeat that each follower has acknowledged.
    acknowledged: BTreeMap<NodeId, SentHeartbeat>,
    /// On the leader: its term, and when `check_quorum` first saw it leading in that term.
    elected: Option<(u64, Moment)>,
    /// On the leader: whether it has lost contact with a majority.
    is_isolated: bool,
    /// On the leader: the number of callers that wait for a majority to confirm its leadership.
    confirmations: usize,
}

/// The leader's record of a group heartbeat, used to decide whether the follower needs another.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentHeartbeat {
    term: u64,
    epoch: Epoch,
    contact: Contact,
    /// The last entry that the follower both has and knows to be committed.
    index: u64,
    at: Moment,
}

/// Held by a caller that waits for a majority to confirm this replica's leadership. While the guard
/// exists, the leader sends a group heartbeat in every heartbeat interval.
pub(super) struct Confirming<'g>(&'g GroupLiveness);

impl Drop for Confirming<'_> {
    fn drop(&mut self) {
        lock(&self.0.state).confirmations -= 1;
    }
}

impl GroupLiveness {
    pub(super) fn new(detector: Arc<FailureDetector>) -> Self {
        Self { detector, state: Mutex::default() }
    }

    /// Records a group heartbeat of the leader.
    pub(super) fn on_heartbeat(&self, heartbeat: GroupHeartbeat) {
        self.detector.note_change();
        let last = lock(&self.state).last_heartbeat.replace(heartbeat);
        if last.is_some_and(|it| it.term == heartbeat.term && it.epoch != heartbeat.epoch) {
            self.detector.on_new_epoch(heartbeat.leader);
        }
    }

    /// Whether the leader of `term` has sent a group heartbeat, and has not begun a transfer since.
    pub(super) fn has_heartbeat(&self, term: u64) -> bool {
        lock(&self.state).last_heartbeat.is_some_and(|it| it.term == term)
    }

    /// Stops treating the leader of `term` as alive, because that leader is transferring
    /// leadership. If the transfer fails, this replica therefore starts an election.
    pub(super) fn forget_leader(&self, term: u64) {
        self.detector.note_change();
        lock(&self.state).last_heartbeat.take_if(|it| it.term == term);
    }

    /// Whether the replica has no live leader.
    pub(super) fn needs_election(&self, role: Role) -> bool {
        let last = lock(&self.state).last_heartbeat;
        self.detector.needs_election(role, last)
    }

    pub(super) fn is_campaigning(&self) -> bool {
        lock(&self.state).is_campaigning
    }

    /// Records whether a campaign task is running, and returns the previous value.
    pub(super) fn set_campaigning(&self, is_campaigning: bool) -> bool {
        self.detector.note_change();
        std::mem::replace(&mut lock(&self.state).is_campaigning, is_campaigning)
    }

    /// Whether the leader and its reachable voters are a majority.
    pub(super) fn has_quorum(&self, followers: &[Follower]) -> bool {
        let voters = followers.iter().filter(|follower| follower.is_voter);
        let reachable = voters.clone().filter_map(|it| self.detector.contact(it.node)).count();
        (reachable + 1) * 2 > voters.count() + 1
    }

    /// Updates [`Self::is_isolated`]. A leader does not count as isolated until `grace` after its
    /// election: a majority has just voted for it, but may not have answered a node heartbeat yet.
    pub(super) fn check_quorum(&self, role: Role, followers: &[Follower], grace: Duration) {
        let (now, has_quorum) = (self.detector.env.moment(), self.has_quorum(followers));
        if !has_quorum {
            self.detector.note_change();
        }
        let mut state = lock(&self.state);
        state.elected = match role {
            Role::Leader { term } => state.elected.filter(|it| it.0 == term).or(Some((term, now))),
            _ => None,
        };
        state.is_isolated = !has_quorum && state.elected.is_some_and(|it| now.since(it.1) > grace);
    }

    pub(super) fn is_isolated(&self) -> bool {
        lock(&self.state).is_isolated
    }

    pub(super) fn confirming(&self) -> Confirming<'_> {
        self.detector.note_change();
        lock(&self.state).confirmations += 1;
        Confirming(self)
    }

    /// Builds the record of a group heartbeat that is about to be sent, for `on_acknowledged`.
    /// Returns `None` if the follower is unreachable.
    pub(super) fn heartbeat(&self, to: NodeId, term: u64, index: u64) -> Option<SentHeartbeat> {
        let (at, contact) = (self.detector.env.moment(), self.detector.contact(to)?);
        Some(SentHeartbeat { term, epoch: self.detector.epoch(), contact, index, at })
    }

    pub(super) fn on_acknowledged(&self, follower: NodeId, heartbeat: SentHeartbeat) {
        lock(&self.state).acknowledged.insert(follower, heartbeat);
    }

    /// Makes the leader send another group heartbeat to a follower.
    pub(super) fn forget_acknowledged(&self, follower: NodeId) {
        self.detector.note_change();
        lock(&self.state).acknowledged.remove(&follower);
    }

    fn acknowledged(&self, follower: NodeId) -> Option<SentHeartbeat> {
        lock(&self.state).acknowledged.get(&follower).copied()
    }

    /// Whether the leader should send a group heartbeat. It should in any of these cases:
    ///
    /// * A caller is waiting for a majority to confirm the leadership.
    /// * A reachable follower has not acknowledged the current term, epoch and `applied` index
    ///   since it last became reachable.
    /// * openraft's internal lease (`OPENRAFT_LEASE`) is due for renewal. Without that lease,
    ///   openraft refuses proposals.
    pub(super) fn needs_heartbeat(&self, followers: &[Follower], term: u64, applied: u64) -> bool {
        let is_outdated = |follower: &Follower| {
            let Some(next) = self.heartbeat(follower.node, term, applied) else { return false };
            self.acknowledged(follower.node).is_none_or(|last| {
                (last.term, last.epoch, last.contact) != (next.term, next.epoch, next.contact)
                    || last.index < next.index
                    || next.at.since(last.at) > OPENRAFT_LEASE / 3
            })
        };
        let is_confirming = lock(&self.state).confirmations > 0;
        is_confirming || followers.iter().any(is_outdated)
    }

    /// Whether a follower has acknowledged the leader of `term` since the follower's node last
    /// became reachable.
    pub(super) fn is_following(&self, follower: NodeId, term: u64) -> bool {
        self.acknowledged(follower).is_some_and(|last| {
            last.term == term && Some(last.contact) == self.detector.contact(follower)
        })
    }
}
