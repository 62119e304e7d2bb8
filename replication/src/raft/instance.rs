//! One replica's openraft instance, and the queries on its state that the layers above need.
//!
//! All questions about leadership are answered from openraft's *server* metrics. Its other views
//! (`metrics`, `as_leader`) change a moment later, so a task that waited for a change in one view
//! and then read another could miss the change.
//!
//! Requests to openraft fail only if the instance has stopped. The methods here that return no
//! result ignore that failure.

use std::io;
use std::sync::Weak;
use std::time::Duration;

use meridian_storage::NodeId;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};

use super::liveness::Role;
use super::machine::Machine;
use super::types::{LeaderId, LogId, NO_NODE, RaftTypes, Vote, node_of};
use crate::applier::Applier;

/// A handle to a running openraft instance.
#[derive(Clone)]
pub(super) struct Instance {
    pub(super) raft: openraft::Raft<RaftTypes, Machine>,
    pub(super) applier: Weak<Applier>,
    pub(super) node: NodeId,
    /// How long a leader waits for a majority to confirm that it is still the leader. The duration
    /// is in Tokio's time, which openraft's timers use. In a simulation, that differs from the
    /// node's time (`Environment::tokio_millis`).
    pub(super) quorum_timeout: Duration,
    /// If a removal or a [rebuild](super::rebuild) once erased the replica's log: the last entry
    /// that the replica may have acknowledged before then. The replica votes for no candidate whose
    /// log ends before that entry.
    pub(super) floor: Option<LogId>,
    /// Whether the replica may have been removed by an older version of Meridian, which did not
    /// record `floor`.
    pub(super) may_lack_floor: bool,
}

/// Another member of a group that this node leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Follower {
    pub(super) node: NodeId,
    pub(super) is_voter: bool,
}

impl Instance {
    /// The replica's current term, and the node that it has voted for or follows.
    pub(super) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// The replica's term and id, if it believes that it is the leader.
    pub(super) fn leader_id(&self) -> Option<LeaderId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let vote = metrics.vote;
        // `vote.committed` means that the node named in the vote won its election. The flag
        // survives a restart but leadership does not, so check the server state too.
        let is_leader = vote.committed && metrics.state == ServerState::Leader;
        (is_leader && node_of(&vote) == self.node).then_some(vote.leader_id)
    }

    pub(super) fn leader_term(&self) -> Option<u64> {
        Some(self.leader_id()?.term)
    }

    /// Waits until [`Self::leader_term`] differs from `seen`, and returns the new value. The outer
    /// `None` means that the instance has stopped.
    pub(super) async fn leadership_changed(&self, seen: Option<u64>) -> Option<Option<u64>> {
        let mut metrics = self.raft.server_metrics();
        loop {
            let term = self.leader_term();
            if term != seen {
                return Some(term);
            }
            metrics.changed().await.ok()?;
        }
    }

    /// The replica's role, and its followers if it is the leader.
    pub(super) fn role(&self) -> (Role, Vec<Follower>) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let vote = &metrics.vote;
        let (leader, term) = (node_of(vote), vote.leader_id.term);
        let is_local = leader == self.node;
        if !vote.committed || (is_local && metrics.state != ServerState::Leader) {
            (Role::Leaderless, Vec::new())
        } else if is_local {
            let membership = metrics.membership_config.membership();
            let followers = membership.nodes().filter(|(id, _)| **id != self.node.get());
            let followers = followers.map(|(id, _)| Follower {
                node: NodeId::new(*id),
                is_voter: membership.voter_ids().any(|voter| voter == *id),
            });
            (Role::Leader { term }, followers.collect())
        } else {
            (Role::Follower { leader, term }, Vec::new())
        }
    }

    /// The voters of each configuration in force. There are two during joint consensus.
    pub(super) fn voters(&self) -> Vec<Vec<NodeId>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let configs = metrics.membership_config.membership().get_joint_config();
        configs.iter().map(|config| config.iter().copied().map(NodeId::new).collect()).collect()
    }

    pub(super) fn is_sole_voter(&self) -> bool {
        let voters = self.voters().concat();
        !voters.is_empty() && voters.iter().all(|voter| *voter == self.node)
    }

    pub(super) async fn last_log_id(&self) -> io::Result<Option<LogId>> {
        let last = self.raft.with_raft_state(|state| state.log_ids.last().copied());
        last.await.map_err(io::Error::other)
    }

    /// Whether the replica may campaign. If a removal or a rebuild erased its log, it must first
    /// catch up to `floor`, the last entry that it may have acknowledged before the loss.
    pub(super) async fn may_lead(&self) -> bool {
        self.floor.is_none() || self.last_log_id().await.is_ok_and(|last| last >= self.floor)
    }

    /// Why the instance has stopped, if it has: it was shut down, or its storage has failed.
    pub(super) fn stop_reason(&self) -> Option<Fatal<RaftTypes>> {
        self.raft.metrics().borrow_watched().running_state.clone().err()
    }

    /// Sends this group's heartbeat, an empty append, to all followers.
    pub(super) async fn send_heartbeat(&self) {
        let _ = self.raft.trigger().heartbeat().await;
    }

    /// Ends a term in which this replica is the leader, so that an election follows.
    pub(super) async fn step_down(&self, term: u64) {
        let Ok(last_log_id) = self.last_log_id().await else { return };
        let vote = Vote::new(term + 1, NO_NODE);
        let _ = self.vote_despite_lease(VoteRequest::new(vote, last_log_id)).await;
    }

    /// Passes a vote request to openraft, without openraft's check for a live leader, which
    /// `raft::election` replaces. openraft skips that check in a transfer from the leader that this
    /// replica follows, so the request is marked as one.
    pub(super) async fn vote_despite_lease(
        &self,
        request: VoteRequest<RaftTypes>,
    ) -> Result<VoteResponse<RaftTypes>, RaftError<RaftTypes>> {
        self.raft.vote(VoteRequest { leadership_transfer_from: Some(self.vote()), ..request }).await
    }

    /// Lets this follower campaign and vote. openraft forbids both for a
    /// [fixed period](super::timing::OPENRAFT_LEASE) after each append, which it calls a lease.
    /// Only a leadership transfer ends that period early, so this method fakes a transfer to a
    /// nonexistent node.
    pub(super) async fn end_openraft_lease(&self) {
        let request = TransferLeaderRequest::new(self.vote(), NO_NODE, None);
        let _ = self.raft.handle_transfer_leader(request).await;
    }

    /// Stops Raft. Unless the applier is closed, openraft's state machine task may still apply the entries
    /// that it has been given.
    pub(super) async fn shutdown(&self) {
        let _ = self.raft.shutdown().await;
    }

    /// See [`Applier::close`].
    pub(super) fn close_applier(&self) {
        if let Some(applier) = self.applier.upgrade() {
            applier.close();
        }
    }

    /// See [`Applier::offer`].
    pub(super) fn offer(&self, records: &[(Vec<u8>, Vec<u8>)]) -> io::Result<()> {
        let applier = self.applier.upgrade();
        applier.ok_or_else(|| io::Error::other("the replica has stopped"))?.offer(records)
    }
}
