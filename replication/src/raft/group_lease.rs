//! One replica's part in the [lease](super::lease) of its group, as a voter and as the leader.
//!
//! A voter *supports* a leader once it has acknowledged that leader's group heartbeat. Separately,
//! the voter's node *promises* the leader's node that all such support will last until a given
//! time. A leader has its lease while it has both the support and the promise of a majority. Both
//! hold for only one liveness *epoch* of the leader's node (`raft::liveness`).
//!
//! A leader *reserves* a timestamp by checking that its lease covers the timestamp, and recording
//! that later leaders must stay above it. [`GroupLease::reserve`] checks whether the lease may
//! be used, and a [`SharedReservation`] does so for idle groups.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use meridian_storage::{NodeId, TabletId};
use meridian_truetime::failpoints::Leader;
use meridian_truetime::{Timestamp, wait_until_after};
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};

use super::instance::Instance;
use super::lease::{Binding, PriorLeases, Promise, Promises, Tenure};
use super::liveness::{Epoch, Incarnation};
use super::messages::Relinquished;
use super::mutex::lock;
use super::node_leases::NodeLeases;
use super::shared_reservation::{SharedReservation, Supporters};
use super::types::RaftTypes;

/// Owns the lease state of one replica.
#[derive(Debug)]
pub(super) struct GroupLease {
    group: TabletId,
    node: NodeId,
    leases: Arc<NodeLeases>,
    state: Mutex<State>,
    /// See [`Self::serialize_support`].
    support_order: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// As a voter: the leader that this replica supports.
    binding: Binding,
    /// As a voter: the last lease that a leader gave up before its expiry.
    relinquished: Option<Relinquished>,
    /// As a candidate: the election's term, and what the voters have reported about earlier
    /// leaders: until when they may serve, and the highest timestamp that they may have assigned.
    prior: (u64, PriorLeases),
    /// As the leader: whether it is serving, and its highest timestamp.
    tenure: Tenure,
    /// As the leader: the voters that have acknowledged it. Each entry holds the term, this node's
    /// epoch, and the voter's incarnation (an ID that changes at each restart) at the time of the
    /// acknowledgement. The voter counts towards the lease only while all three are unchanged.
    supporters: BTreeMap<NodeId, ((u64, Epoch), Incarnation)>,
    /// As the leader: the voters of a configuration that it is about to propose.
    next_voters: Vec<NodeId>,
    /// As the leader: its term, and the node to which it is transferring leadership.
    transfer: Option<(u64, NodeId)>,
    /// As the leader: the reservation that it has joined.
    shared: Option<Arc<SharedReservation>>,
}

impl GroupLease {
    /// Creates the lease state. If the group was split from `parent`, the new replica starts out
    /// supporting the parent's leader, and assigns only timestamps above the parent's.
    pub(super) fn new(group: TabletId, leases: Arc<NodeLeases>, parent: Option<&Self>) -> Self {
        let mut state = State::default();
        if let Some(parent) = parent.map(Self::state) {
            state.binding = parent.binding;
            state.tenure.inherit(&parent.tenure);
        }
        let node = leases.detector.node;
        Self { group, node, leases, state: state.into(), support_order: ().into() }
    }

    /// Locks the state, and ends the shared reservation. Code that only reads other fields than `tenure`'s
    /// highest timestamp may lock the mutex directly.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        if let Some(shared) = state.shared.take() {
            state.tenure.raise(shared.end());
        }
        state
    }

    /// Makes this voter's support change in the order in which Raft handles heartbeats and vote
    /// requests. Hold the guard from before the call to Raft until the support is updated.
    /// Otherwise a heartbeat that Raft accepted just before a vote could restore the support for
    /// the old leader after that vote.
    pub(super) async fn serialize_support(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.support_order.lock().await
    }

    /// Changes this replica's lease state and the node's lease promises in one atomic step.
    fn update<T>(&self, change: impl FnOnce(&mut State, &mut Promises) -> T) -> T {
        self.leases.with_made(|promises| change(&mut self.state(), promises))
    }

    /// Makes this voter support the lease of `leader`, whose node is in `epoch`.
    pub(super) fn support(&self, leader: NodeId, epoch: Epoch, term: u64) {
        self.update(|state, promises| state.binding.bind(promises, leader, epoch, term));
    }

    /// Makes this voter support the target of a leadership transfer, and returns a lease promise
    /// for it. Returns `None` if this node has withdrawn its support for the target's node epoch.
    pub(super) fn support_successor(&self, to: NodeId, epoch: Epoch, term: u64) -> Option<Promise> {
        let now = self.leases.clock.now();
        let wanted = now.earliest.plus(self.leases.length());
        self.update(|state, promises| {
            let until = promises.promise(now, to, epoch, wanted)?;
            state.binding.bind(promises, to, epoch, term);
            Some(Promise { life: self.leases.incarnation, until })
        })
    }

    /// Passes another replica's vote request to Raft. Returns Raft's response, and bounds on the
    /// earlier leases that the candidate must wait out if it wins. The caller must hold
    /// [`Self::serialize_support`].
    ///
    /// `epoch` is the candidate's, as the request names it. This node may not have heard from the
    /// candidate's node, and would then withdraw the support that it gave with an early vote.
    pub(super) async fn vote(
        &self,
        instance: &Instance,
        (candidate, epoch): (NodeId, Option<Epoch>),
        request: VoteRequest<RaftTypes>,
    ) -> Result<(VoteResponse<RaftTypes>, PriorLeases), RaftError<RaftTypes>> {
        // `prior` tells the candidate when the old leader's lease ends. Withdraw support before
        // voting, so that this voter cannot help to extend that lease afterwards.
        let (prior, suspension) = self.withdraw_support(instance, candidate, epoch);
        let response = instance.vote_despite_lease(request).await?;
        if !response.vote_granted {
            self.resume(instance, suspension);
        }
        Ok((response, prior))
    }

    /// Stops supporting the lease of any leader other than `candidate`. If `candidate` is another
    /// node, this replica also stops serving as the leader. Returns upper bounds on earlier
    /// leaders' lease expiries and timestamps, and a token with which [`Self::resume`] lets this
    /// replica serve again.
    fn withdraw_support(
        &self,
        instance: &Instance,
        candidate: NodeId,
        epoch: Option<Epoch>,
    ) -> (PriorLeases, u64) {
        self.update(|State { binding, tenure, .. }, promises| {
            if candidate != self.node {
                let highest = tenure.relinquish(instance.leader_term());
                self.leases.detector.env.ceases(self.group.get(), self.node.get());
                if binding.leader().is_some_and(|(node, _)| node == self.node) {
                    // This replica held the lease and has just stopped serving, so the candidate
                    // need not wait for the lease to expire.
                    binding.release_own(highest);
                }
            }
            (binding.withdraw(promises, candidate, epoch), tenure.relinquish_count())
        })
    }

    /// Lets a leader serve again after it has stopped for a vote request that Raft then refused.
    /// `suspension` is the token from `withdraw_support`. Does nothing during a leadership
    /// transfer.
    fn resume(&self, instance: &Instance, suspension: u64) {
        let Some(term) = instance.leader_term() else { return };
        let epoch = self.leases.detector.epoch();
        self.update(|state, promises| {
            if state.transfer.is_none_or(|it| it.0 != term) && state.tenure.resume(term, suspension)
            {
                state.binding.bind(promises, self.node, epoch, term);
                state.supporters.insert(self.node, ((term, epoch), self.leases.incarnation));
            }
        });
    }

    /// Records that a leader has relinquished its lease, so its successor need not wait for the
    /// expiry.
    pub(super) fn on_relinquished(&self, notice: Relinquished) {
        let mut state = self.state();
        state.binding.release(notice.leader, notice.term, notice.highest_reserved);
        state.relinquished = Some(notice);
    }

    pub(super) fn last_relinquished(&self) -> Option<Relinquished> {
        lock(&self.state).relinquished
    }

    /// On a candidate, records the lease information in a Raft vote. `prior` holds upper bounds on
    /// earlier leaders' lease expiries and timestamps. `promise` supports this candidate's lease.
    pub(super) fn on_vote(
        &self,
        voter: NodeId,
        term: u64,
        prior: PriorLeases,
        promise: Option<(Epoch, Promise)>,
    ) {
        let mut state = self.state();
        match state.prior.0.cmp(&term) {
            Ordering::Less => state.prior = (term, prior),
            Ordering::Equal => state.prior.1 = state.prior.1.and(prior),
            Ordering::Greater => {}
        }
        drop(state);
        if let Some((epoch, promise)) = promise {
            self.leases.receive(voter, epoch, promise);
            self.add_supporter(voter, promise.life, term, epoch);
        }
    }

    /// Records that `voter` has acknowledged this leader, so that lease promises from the voter's
    /// node count for this group.
    pub(super) fn add_supporter(
        &self,
        voter: NodeId,
        incarnation: Incarnation,
        term: u64,
        epoch: Epoch,
    ) {
        self.state().supporters.insert(voter, ((term, epoch), incarnation));
    }

    /// Waits until all earlier leases have expired, and lets the newly elected leader serve. The
    /// leader must assign only timestamps above the returned one.
    pub(super) async fn acquire(&self, instance: &Instance, term: u64) -> Timestamp {
        let NodeLeases { detector, clock, .. } = &*self.leases;
        // Send the node's heartbeats now, because they request the lease promises. A node that has
        // led no group so far has not requested any.
        detector.heartbeat_due.notify_one();
        let (vote_term, reported) = self.state().prior;
        let in_order = self.serialize_support().await;
        let (own, _) = self.withdraw_support(instance, self.node, Some(detector.epoch()));
        drop(in_order);
        let prior = if vote_term == term { reported.and(own) } else { own };
        wait_until_after(&*detector.env, &**clock, prior.until).await;
        self.leases.renew_own_promise();
        self.support_self(term);
        self.report_use(term, Timestamp::MIN);
        self.state().tenure.begin(term, prior.taken)
    }

    fn support_self(&self, term: u64) {
        let epoch = self.leases.detector.epoch();
        self.support(self.node, epoch, term);
        self.add_supporter(self.node, self.leases.incarnation, term, epoch);
    }

    /// Renews the leader's support for its own lease if this node has entered a new `epoch`. Like
    /// any voter's support, the leader's own holds for only one epoch.
    pub(super) fn follow_epoch(&self, term: u64, epoch: Epoch) {
        let state = lock(&self.state);
        let is_outdated = state.supporters.get(&self.node).is_none_or(|it| it.0 != (term, epoch));
        if is_outdated && state.tenure.term() == term {
            drop(state);
            self.support_self(term);
        }
    }

    /// The end of the lease, or `None` if there is no lease. The leader needs the support of a
    /// majority in each current configuration, and in `next_voters` if that is set.
    fn expiry(&self, instance: &Instance, term: u64) -> Option<Timestamp> {
        let (epoch, configs) = (self.leases.detector.epoch(), instance.voters());
        self.leases.with_received(|received| {
            let State { supporters, next_voters, .. } = &*lock(&self.state);
            let incarnation_of = |voter| {
                let (supported, incarnation) = supporters.get(&voter)?;
                (*supported == (term, epoch)).then_some(*incarnation)
            };
            let configs = configs.iter().chain((!next_voters.is_empty()).then_some(next_voters));
            configs.map(|voters| received.lease(voters, incarnation_of)).min().flatten()
        })
    }

    /// Reserves the timestamps up to `at` for the leader of `term`, and returns the lease's expiry.
    /// Returns `None` unless that leader is serving, and both `at` and `TT.now().latest` precede
    /// the expiry.
    pub(super) fn reserve(
        &self,
        instance: &Instance,
        term: u64,
        at: Timestamp,
    ) -> Option<Timestamp> {
        let expiry = self.expiry(instance, term)?;
        let is_valid = self.state().tenure.reserve(self.leases.clock.now(), term, at, expiry);
        is_valid.then_some(expiry).inspect(|expiry| self.report_use(term, *expiry))
    }

    /// Makes the leader of `term` a member of `shared`, and returns the supporters on which its lease
    /// depends. Returns `None` if it is not serving, or if the voters are changing.
    pub(super) fn join(
        &self,
        instance: &Instance,
        term: u64,
        shared: &Arc<SharedReservation>,
    ) -> Option<Supporters> {
        let [voters] = <[_; 1]>::try_from(instance.voters()).ok()?;
        let mut state = self.state();
        if !state.tenure.serves(term) || !state.next_voters.is_empty() {
            return None;
        }
        state.shared = Some(Arc::clone(shared));
        let support_of = |voter| {
            let support = state.supporters.get(&voter).filter(|it| it.0 == (term, shared.epoch));
            (voter, support.map(|(_, incarnation)| *incarnation))
        };
        Some(voters.into_iter().map(support_of).collect())
    }

    /// Reports a use of the lease to the simulator, which checks that leases are disjoint.
    fn report_use(&self, term: u64, expiry: Timestamp) {
        let (group, node) = (self.group.get(), self.node.get());
        self.leases.detector.env.acts(Leader { group, term, node }, expiry);
    }

    pub(super) fn highest_reserved(&self) -> Timestamp {
        self.state().tenure.highest_reserved()
    }

    /// Stops the leader of `term` from serving, and returns its highest reserved timestamp.
    pub(super) fn relinquish(&self, term: u64) -> Timestamp {
        self.leases.detector.env.ceases(self.group.get(), self.node.get());
        self.state().tenure.relinquish(Some(term))
    }

    /// Sets the voters of a configuration that the leader is about to propose. The lease then needs
    /// a majority of them as well as of the current voters. An empty list removes that requirement.
    pub(super) fn set_next_voters(&self, voters: Vec<NodeId>) {
        self.state().next_voters = voters;
    }

    /// Records a leadership transfer, and returns whether it is the first of its term.
    pub(super) fn start_transfer(&self, term: u64, to: NodeId) -> bool {
        self.leases.detector.note_change();
        self.state().transfer.replace((term, to)).is_none_or(|it| it.0 != term)
    }

    pub(super) fn transfer_target(&self, term: u64) -> Option<NodeId> {
        lock(&self.state).transfer.filter(|it| it.0 == term).map(|(_, to)| to)
    }
}
