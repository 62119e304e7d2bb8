//! Leadership transfer, within one round trip where possible.
//!
//! In Raft (Ongaro, *Consensus: Bridging Theory and Practice*, section 3.10) the old leader stops
//! accepting commands, brings the target up to date, and tells it to campaign. The group is then
//! unavailable for up to three round trips: for the last entries, for the votes, and for the new
//! leader's first entry, which commits the earlier ones. If the target already has the whole log,
//! *early votes* reduce that to one:
//!
//! 1. The old leader stops appending and relinquishes its lease. Call its last entry `L`. It
//!    announces to *all* members which node is the target, the highest timestamp that it may have
//!    assigned, and whether the target is known to have `L`.
//! 2. Each voter that has `L` durably, as a follower of the old leader, votes for the target in the
//!    next term without being asked. The old leader does so too, once it has applied `L` and has
//!    thereby answered its clients. Each vote carries the voter's promise to support the new
//!    [lease](super::lease).
//! 3. The target waits until it has `L` durably and, counting itself, a majority of votes. It then
//!    knows that `L` is committed. It campaigns, wins with the early votes in its
//!    [cache](super::vote_cache), and serves as soon as it has applied `L`.
//!
//! # Why this is safe
//!
//! Early votes are ordinary Raft votes: each is durable before it is sent, and a voter casts one
//! per term. A vote is cast for a log that ends with `L`, and counted only by a candidate whose log
//! also ends with `L`. `L` belongs to the old leader's term, and a majority had it in that term,
//! before any of them saw a later one. That is Raft's condition for an entry to be committed
//! (section 3.6.2).
//!
//! # Caveats
//!
//! * The leader waits up to a heartbeat interval for a moment at which the target has acknowledged the
//!   whole log. Under heavier load there is none, and so there are no early votes.
//! * A target that does not get a majority of early votes in time asks for votes as in Raft. That
//!   is always the case during joint consensus.
//! * If the target fails, the other voters start an ordinary election after their timeout.

use std::sync::{Arc, Mutex};

use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::{RaftMetrics, WaitError};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use tokio::sync::watch;

use super::group::Group;
use super::instance::Instance;
use super::liveness::Epoch;
use super::messages::{Call, EarlyVote, Relinquished, SERVICE, Transfer};
use super::mutex::lock;
use super::types::{LogId, Membership, RaftTypes, Vote, node_of};
use crate::codec::encode;
use crate::failpoints;

/// Leadership is not transferred to a follower that lags by more entries than this.
const MAX_LAG: u64 = 1_000;

/// One replica's part in leadership transfers: as the old leader, as a voter, or as the target.
pub(super) struct Handover {
    group: Arc<Group>,
    instance: Instance,
    /// Whether this replica is the target of a transfer in progress.
    is_taking_over: watch::Sender<bool>,
    /// The last term that this replica won through early votes, and the old leader's last log
    /// index, which is known to be committed.
    inherited: Mutex<Option<(u64, u64)>>,
}

/// On the leader, the last entry that a follower is known to have.
fn matched(metrics: &RaftMetrics<RaftTypes>, follower: NodeId) -> Option<LogId> {
    *metrics.replication.as_ref()?.get(&follower.get())?
}

impl Handover {
    pub(super) fn new(group: Arc<Group>, instance: Instance) -> Self {
        Self { group, instance, is_taking_over: watch::Sender::new(false), inherited: None.into() }
    }

    /// Waits briefly for a moment at which a follower has the whole log, which permits early votes.
    pub(super) async fn await_catch_up(&self, to: NodeId) {
        let is_done = |metrics: &RaftMetrics<RaftTypes>| {
            metrics.state != ServerState::Leader
                || matched(metrics, to).map(|at| at.index) >= metrics.last_log_index
        };
        let wait = self.instance.raft.wait(None);
        let caught_up = wait.metrics(is_done, "the new leader has the log");
        let _ = self.group.env.timeout(self.group.timing.heartbeat, caught_up).await;
    }

    /// Step 1: starts a transfer, or repeats the announcement of one. The leader relinquishes its
    /// lease later, when `Connection::transfer_leader` sends the announcement.
    pub(super) async fn transfer(self: &Arc<Self>, to: NodeId) {
        let Self { group, instance, .. } = &**self;
        let Some(term) = instance.leader_term() else { return };

        // The target must be a voter. openraft would start a transfer to a non-voter, and then
        // refuse writes for the rest of the term. If the target stopped being a voter after the
        // transfer began, openraft is already refusing writes, so step down to end the term.
        if !instance.voters().last().is_some_and(|voters| voters.contains(&to)) {
            if group.lease.transfer_target(term) == Some(to) {
                instance.step_down(term).await;
            }
            return;
        }
        let metrics = instance.raft.metrics().borrow_watched().clone();
        let target_index = matched(&metrics, to).map_or(0, |at| at.index);
        if target_index + MAX_LAG < metrics.last_log_index.unwrap_or(0) {
            return;
        }
        group.votes.set_target_index(target_index);
        let is_first = group.lease.start_transfer(term, to);
        let _ = instance.raft.trigger().transfer_leader(to.get()).await;
        if is_first {
            group.env.spawn(Arc::clone(self).vote_as_old_leader(term, to));
        }
    }

    /// Handles the old leader's announcement of a transfer, to this replica or to another.
    pub(super) async fn on_transfer(self: &Arc<Self>, transfer: Transfer) {
        let Transfer { request, vote_early, highest_reserved, epoch } = transfer;
        let (leader, term) = (node_of(request.from_leader()), request.from_leader().leader_id.term);
        self.group.liveness.forget_leader(term);
        self.group.lease.on_relinquished(Relinquished { leader, term, highest_reserved });
        let this = Arc::clone(self);
        if *request.to_node_id() == self.instance.node.get() {
            // The old leader repeats its announcement, but only one task takes over.
            if !self.is_taking_over.send_replace(true) {
                self.group.env.spawn(async move {
                    this.take_over(request, vote_early).await;
                    this.is_taking_over.send_replace(false);
                });
            }
            return;
        }
        // Tell openraft of the transfer. Otherwise it would refuse to vote while it considers the
        // old leader alive.
        let _ = self.instance.raft.handle_transfer_leader(request.clone()).await;
        if vote_early {
            self.group.env.spawn(async move { this.vote_as_follower(&request, epoch).await });
        }
    }

    /// Step 2 on a follower: votes early once the old leader's last entry is durable.
    async fn vote_as_follower(
        &self,
        request: &TransferLeaderRequest<RaftTypes>,
        epoch: Option<Epoch>,
    ) {
        let (from, to) = (*request.from_leader(), NodeId::new(*request.to_node_id()));
        let Some(last) = request.last_log_id().copied() else { return };
        if self.await_durable(from, last).await && self.may_vote_early(to).await {
            self.send_early_vote(from, to, epoch, last).await;
        }
    }

    /// Step 2 on the old leader: votes early once its last entry is applied.
    async fn vote_as_old_leader(self: Arc<Self>, term: u64, to: NodeId) {
        let Self { group, instance: Instance { raft, .. }, .. } = &*self;
        // The log cannot grow any more, because the transfer has started.
        let state = raft.with_raft_state(|it| (*it.vote_ref(), it.log_ids.last().copied()));
        let Ok((from, Some(last))) = state.await else { return };
        let is_leader = from.leader_id.term == term && from.committed;
        if !is_leader || !group.votes.allows_early_votes(last) || !self.may_vote_early(to).await {
            return;
        }
        let mut progress = raft.watch_apply_progress();
        let applied = progress.wait_until(|at| *at >= Some(last));
        if let Ok(Ok(_)) = group.env.timeout(group.timing.heartbeat, applied).await {
            self.send_early_vote(from, to, group.node_leases.detector.epoch_of(to), last).await;
        }
    }

    /// Votes for the target in the next term, and sends it the vote.
    async fn send_early_vote(&self, from: Vote, to: NodeId, epoch: Option<Epoch>, last: LogId) {
        let Self { group, instance, .. } = self;
        let term = from.leader_id.term + 1;
        let vote = Vote::new(term, to.get());
        let request = VoteRequest::new(vote, Some(last));
        let in_order = group.lease.serialize_support().await;
        let Ok((response, prior)) = group.lease.vote(instance, (to, epoch), request).await else {
            return;
        };
        if !response.vote_granted || response.last_log_id != Some(last) {
            return;
        }
        let promise = epoch.and_then(|it| Some((it, group.lease.support_successor(to, it, term)?)));
        drop(in_order);
        let call = Call::EarlyVote(EarlyVote { from, last, response, prior, promise });
        let Ok(message) = encode(&(group.id, call)) else { return };
        // If the message is lost, the target asks for the vote.
        let _ = group.transport.call(to, SERVICE, message, group.timing.deadline()).await;
    }

    pub(super) fn on_early_vote(&self, voter: NodeId, vote: EarlyVote) {
        let term = vote.response.vote.leader_id.term;
        self.group.lease.on_vote(voter, term, vote.prior, vote.promise);
        self.group.votes.add_early(voter, vote);
    }

    /// Step 3: the target waits for early votes if `vote_early` is set, and then campaigns.
    async fn take_over(&self, request: TransferLeaderRequest<RaftTypes>, vote_early: bool) {
        let Self { group, instance, .. } = self;
        let from = *request.from_leader();
        if !instance.may_lead().await {
            return;
        }
        // Use the early votes to commit the last entry only if it belongs to the old leader's term.
        // An entry of an earlier term is not committed merely because a majority has it.
        if let Some(last) = request.last_log_id().copied().filter(|_| vote_early)
            && last.leader_id.term == from.leader_id.term
            && self.await_durable(from, last).await
        {
            self.commit_by_early_votes(from, last).await;
        }
        let _ = instance.raft.handle_transfer_leader(request).await;
        let elected = instance.leadership_changed(None);
        if let Ok(Some(_)) = group.env.timeout(group.timing.deadline(), elected).await {
            group.env.note(failpoints::HANDED_OVER);
        }
    }

    /// Waits for a majority of early votes, and then marks the old leader's last entry as
    /// committed.
    async fn commit_by_early_votes(&self, from: Vote, last: LogId) {
        let Self { group, instance, .. } = self;
        let Some(members) = self.membership_unless_joint().await else { return };
        let majority = group.votes.majority(instance.node, from, last, &members);
        if group.env.timeout(group.timing.heartbeat, majority).await.is_err() {
            return;
        }
        let commit = AppendEntriesRequest {
            vote: from,
            prev_log_id: Some(last),
            entries: Vec::new(),
            leader_commit: Some(last),
        };
        if instance.raft.append_entries(commit).await.is_ok_and(|it| it.is_ok()) {
            *lock(&self.inherited) = Some((from.leader_id.term + 1, last.index));
        }
    }

    /// Waits for the end of a transfer to this replica. Returns false if none was in progress.
    pub(super) async fn await_takeover(&self) -> bool {
        let mut is_taking_over = self.is_taking_over.subscribe();
        let was_in_progress = *is_taking_over.borrow();
        // The wait cannot fail, because `self` holds the sender.
        let _ = is_taking_over.wait_for(|it| !it).await;
        was_in_progress
    }

    /// Completes an election that this replica has won. To save round trips, a new leader's first
    /// requests to its voters are answered locally, from their cached votes (`raft::vote_cache`).
    /// Waits until openraft has processed those answers, and then closes the cache.
    ///
    /// Returns true if the replica won through early votes and has applied all entries of earlier
    /// terms. On false, a majority must still confirm the leadership before the replica serves.
    pub(super) async fn finish_election(&self, term: u64) -> Result<bool, WaitError> {
        let Self { group, instance, .. } = self;
        let voters = group.votes.voters(term);
        let are_used = |metrics: &RaftMetrics<RaftTypes>| {
            let is_leader = metrics.state == ServerState::Leader && metrics.current_term == term;
            let all_match = voters.iter().all(|(it, last)| matched(metrics, *it) >= Some(*last));
            !is_leader || (metrics.last_quorum_acked.is_some() && all_match)
        };
        let waited = if voters.is_empty() {
            Ok(())
        } else {
            // openraft accepts no proposals until a majority has acknowledged a heartbeat.
            instance.send_heartbeat().await;
            let wait = instance.raft.wait(Some(instance.quorum_timeout));
            wait.metrics(are_used, "the votes are heard").await.map(drop)
        };
        group.votes.close(term);
        waited?;
        let Some((_, last)) = lock(&self.inherited).filter(|it| it.0 == term) else {
            return Ok(false);
        };
        let mut applied = instance.raft.watch_apply_progress();
        Ok(applied.wait_until(|at| at.is_some_and(|at| at.index >= last)).await.is_ok())
    }

    /// Waits until this replica's durable log ends with `last` while the replica still follows the
    /// leader `from`. Returns false after a heartbeat interval, or if the replica has seen a later
    /// term or entry.
    async fn await_durable(&self, from: Vote, last: LogId) -> bool {
        let mut progress = self.instance.raft.watch_log_progress();
        let durable = progress.wait_until(|at| {
            at.as_ref().is_some_and(|at| at.vote >= from && at.last_log_id >= Some(last))
        });
        match self.group.env.timeout(self.group.timing.heartbeat, durable).await {
            Ok(Ok(Some(at))) => at.vote == from && at.last_log_id == Some(last),
            _ => false,
        }
    }

    /// The latest membership in the log, or `None` during joint consensus.
    async fn membership_unless_joint(&self) -> Option<Membership> {
        let raft = &self.instance.raft;
        let latest =
            raft.with_raft_state(|it| it.membership_state.effective().membership().clone());
        latest.await.ok().filter(|members| members.get_joint_config().len() <= 1)
    }

    /// Whether this replica and the target are both voters, outside of joint consensus.
    async fn may_vote_early(&self, to: NodeId) -> bool {
        let Some(members) = self.membership_unless_joint().await else { return false };
        [self.instance.node, to].iter().all(|node| members.voter_ids().any(|it| it == node.get()))
    }
}
