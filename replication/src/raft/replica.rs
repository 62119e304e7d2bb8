//! The public interface of a replica: proposals, leadership, leases and membership changes.
//!
//! To assign timestamps, a leader needs a *leader lease* (`raft::lease`) from a majority. A
//! voter *supports* the lease by *promising* to support no other leader for some time. The leader
//! *reserves* a timestamp by checking that the lease covers it and recording it as used.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use meridian_storage::{DataSnapshot, NodeId, TabletId};
use meridian_truetime::failpoints::Leader;
use meridian_truetime::{EnvironmentExt, Timestamp};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::{ClientWriteResponse, ClientWriteResult};
use openraft::type_config::alias::OneshotReceiverOf;
use openraft::vote::RaftLeaderId;
use openraft::{ChangeMembers, LinearizerOption, ReadPolicy};

use super::group::Group;
use super::handover::Handover;
use super::instance::Instance;
use super::log_trimming::CATCH_UP;
use super::mutex::lock;
use super::node_leases::NodeLeases;
use super::shared_reservation::{self, SharedReservation};
use super::spares::Spares;
use super::types::{Command, Member, NO_NODE, RaftTypes};
use crate::applier::Progress;
use crate::failpoints;

/// Why a proposal has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica doesn't lead; the proposal was not logged.
    #[error("this replica does not lead its group")]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// The proposal may be committed or not.
    #[error("the outcome of the proposal is unknown: {0}")]
    Unknown(String),
}

/// Why a replica could not confirm that it leads.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfirmError {
    /// Another replica leads, or none does.
    #[error("this replica does not lead its group")]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// No majority answered, or the replica has stopped.
    #[error("could not confirm leadership: {0}")]
    Unavailable(String),
}

/// A replica's view of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The group.
    pub group: TabletId,
    /// This replica's current Raft term.
    pub term: u64,
    /// The leader, if this replica knows it.
    pub leader: Option<NodeId>,
    /// The last entry in this replica's log.
    pub last_index: u64,
    /// The last entry that this replica has applied.
    pub applied_index: u64,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// On the leader: the last entry that each follower is known to hold.
    pub matched: BTreeMap<NodeId, u64>,
}

/// How often the leader checks, before it changes the voters, whether the new voters support its
/// leader lease.
const LEASE_POLL: Duration = Duration::from_millis(10);

/// A command that was submitted to Raft, and may not be committed yet.
pub struct Submitted(OneshotReceiverOf<RaftTypes, ClientWriteResult<RaftTypes>>);

impl Submitted {
    /// Waits until the command is committed and applied locally, and returns its result.
    ///
    /// # Errors
    /// [`ProposeError`] tells whether the command can still take effect.
    pub async fn outcome(self) -> Result<Bytes, ProposeError> {
        match self.0.await {
            Ok(Ok(written)) => Ok(written.data.0),
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                Err(ProposeError::NotLeader { leader: forward.leader_id.map(NodeId::new) })
            }
            Ok(Err(error)) => Err(ProposeError::Unknown(error.to_string())),
            Err(_) => Err(ProposeError::Unknown("the replica has stopped".into())),
        }
    }
}

impl fmt::Debug for Submitted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Submitted")
    }
}

/// A handle to one node's replica of one group.
#[derive(Clone)]
pub struct Replica {
    pub(super) group: Arc<Group>,
    pub(super) instance: Instance,
    pub(super) handover: Arc<Handover>,
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("group", &self.group.id).finish_non_exhaustive()
    }
}

fn changed(
    result: Result<
        ClientWriteResponse<RaftTypes>,
        RaftError<RaftTypes, ClientWriteError<RaftTypes>>,
    >,
) -> Result<(), ProposeError> {
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
            Err(ProposeError::NotLeader { leader: forward.leader_id.map(NodeId::new) })
        }
        Err(error) => Err(ProposeError::Unknown(error.to_string())),
    }
}

impl Replica {
    pub(super) fn new(group: Arc<Group>, instance: Instance) -> Self {
        let handover = Arc::new(Handover::new(Arc::clone(&group), instance.clone()));
        Self { group, instance, handover }
    }

    /// The group.
    #[must_use]
    pub fn group(&self) -> TabletId {
        self.group.id
    }

    /// The term in which this replica leads, if it believes that it does.
    #[must_use]
    pub fn leader_term(&self) -> Option<u64> {
        self.instance.leader_term()
    }

    /// The leader that this replica knows of.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.instance
            .raft
            .server_metrics()
            .borrow_watched()
            .current_leader
            .filter(|it| *it != NO_NODE)
            .map(NodeId::new)
    }

    /// The leader, unless this replica has stopped hearing from it.
    #[must_use]
    pub fn live_leader(&self) -> Option<NodeId> {
        self.leader().filter(|_| !self.group.liveness.is_campaigning())
    }

    /// The best guess at the leader: the known one, or else the candidate that this replica has
    /// voted for, unless it voted for itself.
    #[must_use]
    pub fn probable_leader(&self) -> Option<NodeId> {
        let metrics = self.instance.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let candidate = (!metrics.vote.committed).then_some(*metrics.vote.leader_id.node_id());
        let other = candidate.filter(|candidate| *candidate != self.instance.node.get());
        metrics.current_leader.or(other).filter(|it| *it != NO_NODE).map(NodeId::new)
    }

    /// Proposes a command, provided that this replica is still the leader of `term`. Commands are
    /// logged in the order in which these calls return.
    ///
    /// # Errors
    /// `NotLeader` if this replica does not lead in `term`, or has lost contact with a majority.
    /// `Unknown` if the replica has stopped; the command may then have been logged.
    pub async fn submit(&self, term: u64, command: Bytes) -> Result<Submitted, ProposeError> {
        let here = self.instance.leader_id().filter(|_| !self.is_isolated());
        let Some(leader) = here.filter(|leader| leader.term == term) else {
            return Err(ProposeError::NotLeader { leader: self.probable_leader() });
        };
        let leader = leader.to_committed();
        self.group.node_leases.uncertainty.expect_transfer(command.len());
        let (responder, outcome) = ProgressResponder::<RaftTypes, _>::complete_only();
        let sent = self
            .instance
            .raft
            .write(Command(command))
            .with_leader(leader)
            .responder(responder)
            .await;
        sent.map_err(|error| ProposeError::Unknown(error.to_string()))?;
        Ok(Submitted(outcome))
    }

    /// Confirms with a majority that this replica is the leader, and waits until it has applied
    /// everything that was committed before the call. Returns its term.
    ///
    /// # Errors
    /// [`ConfirmError`] when it doesn't lead or can't be sure.
    pub async fn confirm(&self) -> Result<u64, ConfirmError> {
        let Some(term) = self.leader_term() else {
            return Err(ConfirmError::NotLeader { leader: self.probable_leader() });
        };
        // To save round trips, a new leader treats the votes that elected it as responses to its
        // first heartbeats (see `vote_cache`). Stop that before confirming leadership, because the
        // voters may follow another leader by now.
        if !self.group.votes.is_closed(term) {
            let finished = self.handover.finish_election(term).await;
            finished.map_err(|error| ConfirmError::Unavailable(error.to_string()))?;
        }
        let _repeated = self.group.liveness.confirming();
        let read_index = LinearizerOption::from(ReadPolicy::ReadIndex);
        let read_index = read_index.with_wait_timeout(self.instance.quorum_timeout);
        let ready = match self.instance.raft.get_read_linearizer(read_index).await {
            Ok(linearizer) => linearizer.await_ready(&self.instance.raft).await,
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                return Err(ConfirmError::NotLeader { leader: forward.leader_id.map(NodeId::new) });
            }
            Err(error) => return Err(ConfirmError::Unavailable(error.to_string())),
        };
        ready.map_err(|error| ConfirmError::Unavailable(error.to_string()))?;
        // The confirmation is void if the term has ended during the wait.
        match self.leader_term() {
            Some(now) if now == term => Ok(term),
            _ => Err(ConfirmError::NotLeader { leader: self.probable_leader() }),
        }
    }

    /// Prepares a newly elected leader to serve: waits until all entries of earlier terms are
    /// applied and all earlier leader leases have expired. The leader may assign only timestamps
    /// above the returned one.
    ///
    /// # Errors
    /// [`ConfirmError`] when it doesn't lead any more, or can't be sure.
    pub async fn start_term(&self, term: u64) -> Result<Timestamp, ConfirmError> {
        let is_confirmed = self.handover.finish_election(term).await;
        let is_confirmed =
            is_confirmed.map_err(|error| ConfirmError::Unavailable(error.to_string()))?;
        let confirmed = if is_confirmed { self.leader_term() } else { Some(self.confirm().await?) };
        if confirmed == Some(term) {
            let prior_max = self.group.lease.acquire(&self.instance, term).await;
            if self.leader_term() == Some(term) {
                return Ok(prior_max);
            }
        }
        Err(ConfirmError::NotLeader { leader: self.probable_leader() })
    }

    /// Checks the lease of a leader that has [started its term](Replica::start_term), and reserves
    /// the timestamps up to `at`. On success no later leader is serving yet, and every later
    /// leader's timestamps will be above `at`. Returns the lease's expiry, or `None` if the lease
    /// does not cover both the present and `at`.
    #[must_use]
    pub fn reserve(&self, term: u64, at: Timestamp) -> Option<Timestamp> {
        self.group.lease.reserve(&self.instance, term, at)
    }

    /// Lets `shared` [reserve](Replica::reserve) timestamps for the leader of `term`, for as long as
    /// `applied` is its last applied entry and it does not use its lease itself. Returns false if the
    /// replica is not serving `term`, or if the group's voters are changing.
    #[must_use]
    pub fn join(&self, term: u64, applied: u64, shared: &Arc<SharedReservation>) -> bool {
        let supporters = self.group.lease.join(&self.instance, term, shared);
        let leader = Leader { group: self.group().get(), term, node: self.node().get() };
        let progress = Arc::clone(&self.group.applied);
        let member = shared_reservation::Member { leader, progress, applied };
        supporters.map(|supporters| shared.add(supporters, member)).is_some()
    }

    /// The highest timestamp that was [reserved](Replica::reserve). The next leader starts above
    /// it.
    #[must_use]
    pub fn highest_reserved(&self) -> Timestamp {
        self.group.lease.highest_reserved()
    }

    /// The index of the last applied entry. Any storage snapshot that is taken after this call
    /// includes that entry.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.group.applied.index()
    }

    /// The index of the last entry that a storage snapshot includes. It can be slightly ahead of
    /// [`Replica::applied`].
    ///
    /// # Errors
    /// When the view can't be read.
    pub fn applied_in(&self, view: &DataSnapshot) -> io::Result<u64> {
        Ok(Progress::read(self.group.id, view)?.at.map_or(0, |at| at.index))
    }

    /// Whether the replica is a leader that has lost contact with a majority, and so refuses
    /// commands.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        self.group.liveness.is_isolated()
    }

    /// The node to which this replica, as the leader of `term`, is transferring leadership, if any.
    /// The transfer ends this replica's leader lease.
    #[must_use]
    pub fn transfer_target(&self, term: u64) -> Option<NodeId> {
        self.group.lease.transfer_target(term)
    }

    /// Waits for the end of a leadership transfer to this replica. Returns false if none was in
    /// progress.
    pub async fn await_takeover(&self) -> bool {
        self.handover.await_takeover().await
    }

    /// Waits until [`Replica::leader_term`] differs from `seen`, and returns the new value. The
    /// outer `Option` is `None` if the replica stops.
    pub async fn leadership_changed(&self, seen: Option<u64>) -> Option<Option<u64>> {
        self.instance.leadership_changed(seen).await
    }

    /// Adds a non-voting member. An existing member is left as it is.
    ///
    /// # Errors
    /// [`ProposeError`], also when another change of members is under way.
    pub async fn add_learner(&self, node: NodeId) -> Result<(), ProposeError> {
        changed(self.instance.raft.add_learner(node.get(), Member, false).await)?;
        self.group.env.reach(failpoints::ADDED).await;
        Ok(())
    }

    /// Replaces the voters by joint consensus, or finishes a replacement that an earlier leader has
    /// begun. The new voters must be members. Outgoing voters become learners.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn replace_voters(&self, voters: &[NodeId]) -> Result<(), ProposeError> {
        // The new voters must first promise to support the current leader lease. They then report
        // the lease to any leader that they elect, so that leader waits for it to expire.
        self.group.lease.set_next_voters(voters.to_vec());
        let changed = match self.await_joint_lease().await {
            Ok(()) => self.replace_voters_without_lease(voters).await,
            Err(error) => Err(error),
        };
        self.group.lease.set_next_voters(Vec::new());
        changed?;
        self.group.env.reach(failpoints::REPLACED).await;
        Ok(())
    }

    /// [`Replica::replace_voters`] for a group whose leaders assign no timestamps, and so need no
    /// lease.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn replace_voters_without_lease(
        &self,
        voters: &[NodeId],
    ) -> Result<(), ProposeError> {
        let voters = ChangeMembers::ReplaceAllVoters(voters.iter().map(|it| it.get()).collect());
        changed(self.instance.raft.change_membership(voters, true).await)
    }

    /// Waits until both the old and the new voters support a leader lease that covers the present
    /// and all reserved timestamps.
    async fn await_joint_lease(&self) -> Result<(), ProposeError> {
        let Group { env, timing, .. } = &*self.group;
        let deadline = env.moment().plus(timing.deadline());
        loop {
            let Some(term) = self.leader_term() else {
                return Err(ProposeError::NotLeader { leader: self.probable_leader() });
            };
            if self.reserve(term, self.group.lease.highest_reserved()).is_some() {
                return Ok(());
            }
            if env.moment() > deadline {
                return Err(ProposeError::Unknown(
                    "the new voters have not granted a lease".into(),
                ));
            }
            env.sleep(LEASE_POLL).await;
        }
    }

    /// Removes members that don't vote.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn remove_learners(&self, nodes: &[NodeId]) -> Result<(), ProposeError> {
        let nodes = ChangeMembers::RemoveNodes(nodes.iter().map(|n| n.get()).collect());
        changed(self.instance.raft.change_membership(nodes, false).await)?;
        self.group.env.reach(failpoints::REMOVED).await;
        Ok(())
    }

    /// Sends the followers an empty append at once, which tells them the commit index.
    pub async fn send_heartbeat(&self) {
        self.instance.send_heartbeat().await;
    }

    /// Starts an election. Its pre-vote fails if the other voters still have a live leader.
    pub async fn campaign(&self) {
        if self.instance.may_lead().await {
            let _ = self.instance.raft.trigger().elect(true).await;
        }
    }

    /// During joint consensus, returns the voters to pass to `replace_voters` to finish the change:
    /// the new voters plus this node. Otherwise returns `None`.
    #[must_use]
    pub fn joint_target(&self) -> Option<Vec<NodeId>> {
        let [_, mut voters] = <[_; 2]>::try_from(self.instance.voters()).ok()?;
        // This node is the leader. Even if the change was meant to remove it, it stays a voter
        // until another replica leads.
        if !voters.contains(&self.instance.node) {
            voters.push(self.instance.node);
        }
        Some(voters)
    }

    /// Whether this replica leads and `member` is a good target for a leadership transfer. `member`
    /// must follow this leader, and be able to serve without first waiting for lease promises that
    /// it made earlier to expire. Its node must also have been reachable for several election
    /// timeouts, because a node that has just recovered may be overloaded.
    #[must_use]
    pub fn is_stable(&self, member: NodeId) -> bool {
        let NodeLeases { detector, uncertainty, .. } = &*self.group.node_leases;
        self.leader_term().is_some_and(|term| self.group.liveness.is_following(member, term))
            && detector.stable_for(member) >= self.group.timing.election_max * 4
            && !uncertainty.is_bound_by_old_promises(member)
    }

    /// Whether `member` has recently responded to this node's heartbeats.
    #[must_use]
    pub fn is_reachable(&self, member: NodeId) -> bool {
        self.group.node_leases.detector.contact(member).is_some()
    }

    /// Transfers leadership to the node `to`, after a short wait for it to catch up. Nothing
    /// happens if it lags far behind or is not a voter.
    pub async fn transfer_leader(&self, to: NodeId) {
        // The target must get the last entries at once.
        *lock(&self.group.spares) = Spares::default();
        self.handover.await_catch_up(to).await;
        self.handover.transfer(to).await;
    }

    /// The replica's current view of its group.
    #[must_use]
    pub fn status(&self) -> ReplicaStatus {
        let metrics = self.instance.raft.metrics().borrow_watched().clone();
        let matched = metrics.replication.unwrap_or_default();
        ReplicaStatus {
            group: self.group.id,
            term: metrics.current_term,
            leader: metrics.current_leader.filter(|it| *it != NO_NODE).map(NodeId::new),
            last_index: metrics.last_log_index.unwrap_or(0),
            applied_index: metrics.last_applied.map_or(0, |id| id.index),
            voters: metrics.membership_config.membership().voter_ids().map(NodeId::new).collect(),
            matched: matched
                .into_iter()
                .map(|(node, at)| (NodeId::new(node), at.map_or(0, |id| id.index)))
                .collect(),
        }
    }

    /// Starts purging the applied entries if the log has become too large.
    pub(super) fn trim_log(&self) {
        if !self.group.applied.take_purge(self.group.env.moment()) {
            return;
        }
        let Self { group, instance, .. } = self.clone();
        self.group.env.spawn(async move {
            let through = group.applied.index();
            // Both requests fail only if the replica has stopped.
            let _ = instance.raft.trigger().snapshot().await;
            group.env.sleep(CATCH_UP).await;
            // openraft purges no further than the snapshot, which is durable.
            let _ = instance.raft.trigger().purge_log(through).await;
        });
    }

    /// Gives up the leader lease of a replica that stops while its node keeps running.
    ///
    /// Followers consider a leader alive while its node's heartbeats carry the same number, the
    /// liveness epoch (see `raft::liveness`). To make them campaign, this method changes the epoch.
    /// A new epoch briefly interrupts the leases of all leaders on this node, so the epoch is left
    /// alone if the whole group is being removed (`group_is_over`).
    pub(super) fn retire(&self, group_is_over: bool) {
        let Some(term) = self.leader_term() else { return };
        self.group.lease.relinquish(term);
        if !group_is_over {
            self.group.node_leases.end_epoch(self.group.node_leases.detector.epoch());
        }
    }

    /// The node that holds this replica.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.instance.node
    }
}
