//! Coalesced heartbeats, and the elections of a node's groups ([`liveness`](super::liveness) has
//! the rules).
//!
//! Once per interval a node sends one heartbeat to each node that follows any group led here. It
//! also polls every replica: whether it should campaign, and on a leader whether each follower is
//! up to date. A poll costs a few hundred nanoseconds per replica, and depends on no event that
//! could be missed. Heartbeats do not wait for polling, and elections start one at a time, so the
//! loss of a node that led a thousand groups does not silence the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::failpoints::Leader;
use meridian_truetime::{Env, EnvironmentExt, Timestamp, TrueTime, wait_until_after};
use meridian_truetime_macros::async_impl;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::vote::RaftLeaderId;
use rand::RngExt;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::host::{Replicas, lock};
use super::lease::{Help, Parting, Promised, Promises};
use super::lease_record::LeaseRecord;
use super::liveness::{Epoch, Life, Liveness, Standing};
use super::log_trimming;
use super::network::answer;
use super::pulse::{Pulse, Told, guard};
use super::replica::Replica;
use super::timing::{LEASE, Timing};
use super::types::RaftTypes;
use crate::codec::{decode, encode};
use crate::net::{Incoming, Outgoing, Service, ServiceError, Transport};
use crate::uncertainty::Uncertainty;

/// The name of the service that nodes hear each other by.
pub(crate) const SERVICE: &str = "liveness";

/// What comes of a vote that is about to be given.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parted {
    /// What the candidate has to know.
    pub(crate) parting: Parting,
    /// How often the replica has ceased to act by then.
    ceased: u64,
}

/// One node's heartbeats and elections.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    node: NodeId,
    env: Env,
    transport: Arc<dyn Transport>,
    timing: Timing,
    replicas: Arc<Replicas>,
    clock: Arc<dyn TrueTime>,
    uncertainty: Arc<Uncertainty>,
    life: Life,
    liveness: Mutex<Liveness>,
    leases: Mutex<Leases>,
    /// A heartbeat is due at once.
    due: Notify,
    /// The nodes that follow a group led here, as of the last look.
    followers: Mutex<BTreeSet<NodeId>>,
    /// Held by the replica that is campaigning.
    standing: tokio::sync::Mutex<()>,
}

/// Between two elections that a node's replicas ask for.
const PACE: Duration = Duration::from_millis(1);

#[derive(Debug)]
struct Leases {
    promises: Promises,
    promised: Promised,
    /// Of the other nodes, as they have said themselves.
    lives: BTreeMap<NodeId, Life>,
}

/// A node says that it lives, and asks for a promise.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Beat {
    epoch: Epoch,
    until: Timestamp,
}

/// So does the answer; the promise is `None` where that epoch is over.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Answer {
    epoch: Epoch,
    life: Life,
    promised: Option<Timestamp>,
}

impl Heartbeats {
    /// Nothing is sent before [`Heartbeats::run`] and [`Heartbeats::beats`] run.
    pub(crate) fn new(
        node: NodeId,
        env: Env,
        clock: Arc<dyn TrueTime>,
        transport: Arc<dyn Transport>,
        timing: Timing,
        replicas: Arc<Replicas>,
        record: &LeaseRecord,
    ) -> Self {
        let (shortest, longest) = (timing.election_min, timing.election_max);
        let liveness = Liveness::new(env.random(), shortest, longest, env.fork_rng());
        let uncertainty = Arc::new(Uncertainty::new(Arc::clone(&env), Arc::clone(&clock)));
        let promises = record.promises(clock.now(), timing.lease, &uncertainty);
        let life = liveness.epoch();
        let leases = Leases { promises, promised: Promised::new(life), lives: BTreeMap::new() };
        Self {
            node,
            env,
            transport,
            timing,
            replicas,
            clock,
            uncertainty,
            life,
            liveness: Mutex::new(liveness),
            leases: Mutex::new(leases),
            due: Notify::new(),
            followers: Mutex::default(),
            standing: tokio::sync::Mutex::default(),
        }
    }

    /// Looks at the replicas once per interval, for as long as the node runs.
    pub(crate) async fn run(heartbeats: Weak<Self>) {
        let mut due_at_once = false;
        loop {
            let Some(heartbeats) = heartbeats.upgrade() else { return };
            let pause = heartbeats.env.sleep(heartbeats.timing.heartbeat);
            let followers = heartbeats.look().await;
            let before = std::mem::replace(&mut *guard(&heartbeats.followers), followers.clone());
            let waiting = followers.iter().filter(|peer| due_at_once || !before.contains(peer));
            waiting.for_each(|peer| heartbeats.send_beat(*peer));
            let due = std::pin::pin!(heartbeats.due.notified());
            due_at_once = matches!(select(pause, due).await, Either::Right(_));
        }
    }

    /// Sends heartbeats for as long as the node runs.
    pub(crate) async fn beats(heartbeats: Weak<Self>) {
        let mut last = None;
        loop {
            let Some(heartbeats) = heartbeats.upgrade() else { return };
            let (now, interval) = (heartbeats.env.moment(), heartbeats.timing.heartbeat);
            let late = last.map_or(Duration::ZERO, |last| now.since(last));
            if late > interval * 2 {
                tracing::warn!(node = %heartbeats.node, ?late, "heartbeats are late: this machine is overloaded");
            }
            last = Some(now);
            heartbeats.promise_itself();
            let followers = guard(&heartbeats.followers).clone();
            followers.iter().for_each(|peer| heartbeats.send_beat(*peer));
            let pause = heartbeats.env.sleep(interval);
            drop(heartbeats);
            pause.await;
        }
    }

    pub(crate) fn uncertainty(&self) -> &Arc<Uncertainty> {
        &self.uncertainty
    }

    /// How long a lease must be at the present clock uncertainty.
    pub(crate) fn lease_length(&self) -> Duration {
        self.timing.lease + self.uncertainty.margin()
    }

    /// Limits the node's promises to `length`. Returns whether all longer ones have run out.
    pub(crate) fn limit_promises(&self, length: Duration) -> bool {
        let promises = &mut guard(&self.leases).promises;
        promises.set_length(length);
        promises.are_within_length(self.clock.now())
    }

    fn send_beat(self: &Arc<Self>, peer: NodeId) {
        let sending = Arc::clone(self);
        self.env.spawn(async move { sending.beat(peer).await });
    }

    async fn beat(&self, peer: NodeId) {
        let until = self.clock.now().earliest.plus(self.lease_length());
        let asked = self.epoch();
        let Ok(beat) = encode(&Beat { epoch: asked, until }) else { return };
        let answer = self.transport.call(peer, SERVICE, beat, self.timing.deadline()).await;
        let answer = answer.ok().and_then(|answer| decode(&answer).ok());
        let Some(Answer { epoch, life, promised }) = answer else { return };
        // Before the contact: with that, leaders vouch to it.
        guard(&self.leases).lives.insert(peer, life);
        if guard(&self.liveness).answered(self.env.moment(), peer, epoch) {
            // Leaders here have something to tell it, and may wait for its help.
            self.due.notify_one();
        }
        match promised {
            Some(until) => self.helped(peer, asked, Help { life, until }),
            None => self.renew(asked),
        }
    }

    /// Starts a new epoch, unless that one has ended already. Local leaders must then vouch again.
    fn renew(&self, epoch: Epoch) {
        let mut liveness = guard(&self.liveness);
        if liveness.epoch() == epoch {
            liveness.renew();
            guard(&self.leases).promised = Promised::new(liveness.epoch());
            self.due.notify_one();
        }
    }

    /// Promises itself what it asks of others.
    fn promise_itself(&self) {
        let (now, epoch) = (self.clock.now(), self.epoch());
        let mut leases = guard(&self.leases);
        let until = now.earliest.plus(self.lease_length());
        match leases.promises.promise(now, self.node, epoch, until) {
            Some(until) => {
                let help = Help { life: self.life, until };
                leases.promised.promised(self.node, epoch, help);
            }
            None => {
                drop(leases);
                self.renew(epoch);
            }
        }
    }

    /// The leader of that term, on that node, has vouched for itself under that epoch.
    pub(crate) fn bind(&self, replica: &Replica, leader: NodeId, epoch: Epoch, term: u64) {
        let mut leases = guard(&self.leases);
        guard(&replica.pulse.bond).bind(&mut leases.promises, leader, epoch, term);
    }

    /// A replica here is about to vote for a candidate; what that has to know of earlier leaders. Of
    /// no use for this replica's own leadership from here on: see [`Heartbeats::stay`].
    pub(crate) fn part(&self, replica: &Replica, candidate: NodeId) -> Parted {
        let epoch = self.epoch_of(candidate);
        let mut leases = guard(&self.leases);
        let mut bond = guard(&replica.pulse.bond);
        let mut tenure = guard(&replica.pulse.tenure);
        if candidate != self.node {
            let taken = tenure.cease(replica.leads());
            self.env.ceases(replica.group.get(), self.node.get());
            if bond.to().is_some_and(|(node, _)| node == self.node) {
                // It knows what it has done.
                bond.release_own(taken);
            }
        }
        let parting = bond.part(&mut leases.promises, candidate, epoch);
        Parted { parting, ceased: tenure.ceased() }
    }

    /// The replica did not vote for it. If it leads and is not handing over, it continues.
    pub(crate) fn stay(&self, replica: &Replica, parted: Parted) {
        let Some(term) = replica.leads() else { return };
        let epoch = self.epoch();
        let mut leases = guard(&self.leases);
        let mut bond = guard(&replica.pulse.bond);
        if replica.pulse.hands_over(term).is_none()
            && guard(&replica.pulse.tenure).resume(term, parted.ceased)
        {
            bond.bind(&mut leases.promises, self.node, epoch, term);
            replica.pulse.bound(self.node, self.life, term, epoch);
        }
    }

    /// Votes for a new leader that is known to be in that epoch, and helps it from here on: what is
    /// promised to it.
    pub(crate) fn help(
        &self,
        replica: &Replica,
        leader: NodeId,
        epoch: Epoch,
        term: u64,
    ) -> Option<Help> {
        let now = self.clock.now();
        let mut leases = guard(&self.leases);
        let until = now.earliest.plus(self.lease_length());
        let until = leases.promises.promise(now, leader, epoch, until)?;
        guard(&replica.pulse.bond).bind(&mut leases.promises, leader, epoch, term);
        Some(Help { life: self.life, until })
    }

    /// A voter helps a leader here.
    pub(crate) fn helped(&self, by: NodeId, epoch: Epoch, help: Help) {
        guard(&self.leases).promised.promised(by, epoch, help);
    }

    /// Whether a node answers this one's heartbeats.
    pub(crate) fn hears(&self, node: NodeId) -> bool {
        guard(&self.liveness).contact(self.env.moment(), node).is_some()
    }

    /// The life that a node was last known to be in.
    pub(crate) fn life_of(&self, node: NodeId) -> Option<Life> {
        guard(&self.leases).lives.get(&node).copied()
    }

    /// The epoch of a node, as far as it is known.
    pub(crate) fn epoch_of(&self, node: NodeId) -> Option<Epoch> {
        let liveness = guard(&self.liveness);
        if node == self.node { Some(liveness.epoch()) } else { liveness.epoch_of(node) }
    }

    /// Lets the local leader of that term act once no other leader does. Returns the timestamp
    /// above which it may.
    pub(crate) async fn begin(&self, replica: &Replica, term: u64) -> Timestamp {
        // It may not have requested any promises yet.
        self.due.notify_one();
        let parting = replica.pulse.parting(term).and(self.part(replica, self.node).parting);
        wait_until_after(&*self.env, &*self.clock, parting.until).await;
        self.promise_itself();
        self.bind_itself(replica, term);
        self.acts(replica, term, Timestamp::MIN);
        guard(&replica.pulse.tenure).begin(term, parting.taken)
    }

    /// Tells judges of it.
    fn acts(&self, replica: &Replica, term: u64, until: Timestamp) {
        let (group, node) = (replica.group.get(), self.node.get());
        self.env.acts(Leader { group, term, node }, until);
    }

    /// The leader of that term of a group, here, ceases to act; up to where it has taken timestamps.
    pub(crate) fn cease(&self, group: TabletId, pulse: &Pulse, term: u64) -> Timestamp {
        self.env.ceases(group.get(), self.node.get());
        guard(&pulse.tenure).cease(Some(term))
    }

    fn bind_itself(&self, replica: &Replica, term: u64) {
        let epoch = self.epoch();
        self.bind(replica, self.node, epoch, term);
        replica.pulse.bound(self.node, self.life, term, epoch);
    }

    /// The end of the lease of a leader here.
    pub(crate) fn lease(&self, replica: &Replica, term: u64) -> Option<Timestamp> {
        let epoch = self.epoch();
        let configs = replica.voters();
        let next = guard(&replica.pulse.next_voters).clone();
        let (leases, bound) = (guard(&self.leases), guard(&replica.pulse.bound));
        let helps = |voter| {
            let (vouched, life) = bound.get(&voter)?;
            (*vouched == (term, epoch)).then_some(*life)
        };
        let configs = configs.iter().chain((!next.is_empty()).then_some(&next));
        let ends = configs.map(|voters| leases.promised.lease(voters, helps));
        ends.min().flatten()
    }

    /// Takes a timestamp for the leader of that term, here: within its lease, whose end is returned.
    pub(crate) fn take(&self, replica: &Replica, term: u64, at: Timestamp) -> Option<Timestamp> {
        let end = self.lease(replica, term)?;
        let taken = guard(&replica.pulse.tenure).take(self.clock.now(), term, at, end);
        taken.then(|| {
            self.acts(replica, term, end);
            end
        })
    }

    /// Looks at every replica. The nodes to send heartbeats to.
    async fn look(self: &Arc<Self>) -> BTreeSet<NodeId> {
        let replicas: Vec<Replica> = lock(&self.replicas).values().cloned().collect();
        let mut peers = BTreeSet::new();
        self.promise_itself();
        let epoch = self.epoch();
        for replica in replicas {
            let pulse = &replica.pulse;
            if pulse.failed.load(Ordering::Relaxed) {
                continue;
            }
            match replica.ending() {
                None => {}
                // It was closed since this look began.
                Some(Fatal::Stopped) => continue,
                Some(why) => {
                    pulse.failed.store(true, Ordering::Relaxed);
                    let (node, group) = (self.node, replica.group);
                    tracing::error!(%node, %group, %why, "a replica has failed");
                    self.ended(&replica, false);
                    continue;
                }
            }
            log_trimming::trim(&self.env, &replica);
            let now = self.env.moment();
            let (standing, followers) = self.standing(&replica);
            if self.is_restless(&replica, standing) && !pulse.restless.swap(true, Ordering::Relaxed)
            {
                let heartbeats = Arc::downgrade(self);
                self.env.spawn(Self::stand(heartbeats, replica.clone(), standing));
            }
            let Standing::Leads { term } = standing else {
                *guard(&pulse.leads) = None;
                pulse.isolated.store(false, Ordering::Relaxed);
                continue;
            };
            let since = {
                let mut leads = guard(&pulse.leads);
                leads.filter(|(of, _)| *of == term).unwrap_or_else(|| *leads.insert((term, now))).1
            };
            // A leader that was just elected has reached a majority.
            let elected = now.since(since) <= self.timing.election_max;
            pulse.isolated.store(!elected && !self.reaches(&followers), Ordering::Relaxed);
            let bound = guard(&pulse.bound).get(&self.node).map(|(vouched, _)| *vouched);
            if bound != Some((term, epoch)) && guard(&pulse.tenure).term() == term {
                // There is another epoch.
                self.bind_itself(&replica, term);
            }
            if let Some(to) = pulse.hands_over(term) {
                replica.hand_over(to).await;
            } else if pulse.confirming.load(Ordering::Relaxed) > 0
                || followers.iter().any(|follower| self.is_to_hear(pulse, follower.node, term))
            {
                replica.announce().await;
            }
            peers.extend(followers.iter().map(|follower| follower.node));
        }
        peers
    }

    /// Stands for election until the replica is content.
    async fn stand(heartbeats: Weak<Self>, replica: Replica, seen: Standing) {
        let (shortest, longest, env, mut rng) = {
            let Some(heartbeats) = heartbeats.upgrade() else { return };
            let Timing { election_min, election_max, .. } = heartbeats.timing;
            (election_min, election_max, Arc::clone(&heartbeats.env), heartbeats.env.fork_rng())
        };
        let mut pause = match seen {
            _ if replica.votes_alone() => Duration::ZERO,
            // A new replica has not missed a leader yet, and one may announce itself.
            Standing::Unled => rng.random_range(shortest..longest),
            // The others have lost their leader just now, too.
            _ => rng.random_range(Duration::ZERO..shortest / 2),
        };
        loop {
            env.sleep(pause).await;
            pause = rng.random_range(shortest..longest);
            let Some(heartbeats) = heartbeats.upgrade() else { return };
            let (standing, _) = heartbeats.standing(&replica);
            if !heartbeats.is_restless(&replica, standing) || replica.ending().is_some() {
                replica.pulse.restless.store(false, Ordering::Relaxed);
                return;
            }
            if standing != Standing::Unled {
                replica.give_up_lease().await;
            }
            let _one_after_the_other = heartbeats.standing.lock().await;
            replica.stand().await;
            env.sleep(PACE).await;
        }
    }

    fn is_restless(&self, replica: &Replica, standing: Standing) -> bool {
        let vouched = *guard(&replica.pulse.vouched);
        guard(&self.liveness).is_restless(self.env.moment(), standing, vouched)
    }

    /// How a replica stands; for a leader, with the other members.
    fn standing(&self, replica: &Replica) -> (Standing, Vec<Follower>) {
        let metrics = replica.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let vote = &metrics.vote;
        let (leader, term) = (NodeId::new(*vote.leader_id.node_id()), vote.leader_id.term);
        let here = leader == self.node;
        if !vote.committed || (here && metrics.state != ServerState::Leader) {
            (Standing::Unled, Vec::new())
        } else if here {
            let membership = metrics.membership_config.membership();
            let followers = membership.nodes().filter(|(id, _)| **id != self.node.get());
            let followers = followers.map(|(id, _)| Follower {
                node: NodeId::new(*id),
                votes: membership.voter_ids().any(|voter| voter == *id),
            });
            (Standing::Leads { term }, followers.collect())
        } else {
            (Standing::Follows { leader, term }, Vec::new())
        }
    }

    /// Whether a leader reaches a majority of its voters, itself one of them.
    fn reaches(&self, followers: &[Follower]) -> bool {
        let (now, liveness) = (self.env.moment(), guard(&self.liveness));
        let voters = followers.iter().filter(|follower| follower.votes);
        let reached = voters.clone().filter(|f| liveness.contact(now, f.node).is_some()).count();
        (reached + 1) * 2 > voters.count() + 1
    }

    /// Whether a follower that can be reached has something to hear from its leader.
    fn is_to_hear(&self, pulse: &Pulse, follower: NodeId, term: u64) -> bool {
        let now = self.env.moment();
        let (epoch, contact) = {
            let liveness = guard(&self.liveness);
            (liveness.epoch(), liveness.contact(now, follower))
        };
        let Some(contact) = contact else { return false };
        let Some(told) = guard(&pulse.told).get(&follower).copied() else { return true };
        (told.term, told.epoch, told.contact) != (term, epoch, contact)
            || told.index < pulse.applied.load(Ordering::Relaxed)
            || now.since(told.at) > LEASE / 3
    }

    /// Whether a member's node has answered for so long without a gap, and its replica knows of this leader.
    pub(crate) fn is_steady(&self, replica: &Replica, member: NodeId, long: Duration) -> bool {
        let told = guard(&replica.pulse.told).get(&member).copied();
        let (now, liveness) = (self.env.moment(), guard(&self.liveness));
        let knows = told.is_some_and(|told| {
            Some(told.term) == replica.leads()
                && Some(told.contact) == liveness.contact(now, member)
        });
        knows && liveness.steady(now, member) >= long
    }

    pub(crate) fn epoch(&self) -> Epoch {
        guard(&self.liveness).epoch()
    }

    /// What a follower will have heard when it answers the heartbeat that is sent now: it holds
    /// the entries up to `matched` and learns that those up to `committed` are committed.
    pub(crate) fn telling(
        &self,
        follower: NodeId,
        term: u64,
        matched: u64,
        committed: u64,
    ) -> Option<Told> {
        let (at, liveness) = (self.env.moment(), guard(&self.liveness));
        let contact = liveness.contact(at, follower)?;
        let index = matched.min(committed);
        Some(Told { term, epoch: liveness.epoch(), contact, index, at })
    }

    /// A replica ends while the node continues. If another node may have to lead the group, local
    /// leaders must vouch again. That disturbs all groups of the node, so it is skipped if the
    /// whole group ends.
    pub(crate) fn ended(&self, replica: &Replica, group_is_over: bool) {
        if let Some(term) = replica.leads() {
            self.cease(replica.group, &replica.pulse, term);
            if !group_is_over {
                self.renew(self.epoch());
            }
        }
    }

    /// What a candidate is answered at once: no, if the group has a leader that is content, here or
    /// elsewhere; and by a leader that isn't, that it may well stand. `None` leaves it to openraft,
    /// whose lease is given up.
    pub(crate) async fn verdict(
        &self,
        replica: &Replica,
        candidate: NodeId,
        request: &VoteRequest<RaftTypes>,
    ) -> Option<VoteResponse<RaftTypes>> {
        let (standing, followers) = self.standing(replica);
        let vote = replica.raft.server_metrics().borrow_watched().vote;
        let content = match standing {
            Standing::Unled => return None,
            Standing::Follows { leader, .. } => {
                leader != candidate && !self.is_restless(replica, standing)
            }
            Standing::Leads { term } => {
                replica.pulse.hands_over(term).is_none() && self.reaches(&followers)
            }
        };
        // A replica that knows a later term campaigns for a still later one.
        let knows_later = request.vote.leader_id.term > vote.leader_id.term + 1;
        if content && !knows_later {
            // It shall hear of its leader at once.
            guard(&replica.pulse.told).remove(&candidate);
            return Some(VoteResponse::new(vote, None, false));
        }
        if let Standing::Leads { .. } = standing {
            return Some(VoteResponse::new(vote, None, true));
        }
        replica.give_up_lease().await;
        None
    }
}

/// A member of a group that is led here.
#[derive(Clone, Copy, Debug)]
struct Follower {
    node: NodeId,
    votes: bool,
}

/// Hears the heartbeats of other nodes.
#[derive(Debug)]
pub(crate) struct HeartbeatService(pub(crate) Arc<Heartbeats>);

#[async_impl]
impl Service for HeartbeatService {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let Beat { epoch, until } = decode(&request).map_err(ServiceError::new)?;
        let heartbeats = &self.0;
        guard(&heartbeats.liveness).heard(heartbeats.env.moment(), from, epoch);
        let now = heartbeats.clock.now();
        let promised = guard(&heartbeats.leases).promises.promise(now, from, epoch, until);
        answer(&Answer { epoch: heartbeats.epoch(), life: heartbeats.life, promised })
    }

    async fn stream(&self, _: NodeId, _: Incoming, _: Outgoing) -> Result<(), ServiceError> {
        Err(ServiceError::new("heartbeats are calls"))
    }
}
