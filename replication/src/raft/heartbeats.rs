//! Coalesced heartbeats: the periodic tasks that drive failure detection, leases and elections.
//!
//! Once per interval, a node sends one *node heartbeat* to each peer that hosts a follower of a
//! local leader. The heartbeat carries the sender's liveness *epoch* (`raft::liveness`), and asks
//! for a *promise* to support the sender's leader leases for some time (`raft::lease`).
//!
//! A second task polls every replica for work that is due, such as an election. Unlike notifications,
//! polling cannot miss an event; an idle node only [polls less often](super::rest). The periodic
//! heartbeats never wait for the polling.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use meridian_storage::{LogStore, NodeId, TabletId};
use meridian_truetime::{Env, EnvironmentExt, Timestamp};
use meridian_truetime_macros::async_impl;
use serde::{Deserialize, Serialize};

use super::election::{ElectionQueue, campaign_until_led};
use super::instance::Follower;
use super::lease_record::LeaseRecord;
use super::liveness::{Epoch, Incarnation, Role};
use super::messages::respond;
use super::mutex::lock;
use super::node_leases::NodeLeases;
use super::replica::Replica;
use super::rest::Rest;
use super::spares::{Ranking, Spares};
use super::timing::Timing;
use crate::codec::{decode, encode};
use crate::net::{Incoming, Outgoing, Service, ServiceError, Transport};

/// The name of the service that receives node heartbeats.
pub(super) const SERVICE: &str = "liveness";

/// The open replicas of a node.
pub(super) type Replicas = Mutex<BTreeMap<TabletId, Replica>>;

/// Whether a replica has not been closed. Its group may have a newer one on this node.
pub(super) fn is_open(replicas: &Replicas, replica: &Replica) -> bool {
    lock(replicas).get(&replica.group()).is_some_and(|it| Arc::ptr_eq(&it.group, &replica.group))
}

/// Sends and receives a node's heartbeats. Its tasks end when it is dropped.
#[derive(Debug)]
pub(super) struct Heartbeats {
    env: Env,
    transport: Arc<dyn Transport>,
    timing: Timing,
    replicas: Arc<Replicas>,
    leases: Arc<NodeLeases>,
    ranking: Arc<Mutex<Ranking>>,
    /// The nodes that followed a local leader at the last poll.
    followers: Mutex<BTreeSet<NodeId>>,
    elections: Arc<ElectionQueue>,
}

/// Tells a peer that the sender is alive in `epoch`, and asks for a lease promise that ends at
/// `until`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Heartbeat {
    epoch: Epoch,
    until: Timestamp,
}

/// The response to a node heartbeat, with the responding node's own epoch and its incarnation (an
/// ID that changes at each restart).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Response {
    epoch: Epoch,
    incarnation: Incarnation,
    /// The end of the lease promise, or `None` if the responding node has withdrawn its support for
    /// the epoch in the heartbeat.
    promised: Option<Timestamp>,
}

impl Heartbeats {
    pub(super) fn new(
        transport: Arc<dyn Transport>,
        timing: Timing,
        replicas: Arc<Replicas>,
        leases: Arc<NodeLeases>,
        ranking: Arc<Mutex<Ranking>>,
    ) -> Self {
        let (env, (followers, elections)) = (Arc::clone(&leases.detector.env), Default::default());
        Self { env, transport, timing, replicas, leases, ranking, followers, elections }
    }

    /// Polls the replicas once per interval, and sends a first node heartbeat to each peer that has
    /// begun to follow a local leader. Notifying `heartbeat_due` starts a poll early. After such a
    /// poll, every peer that follows a local leader gets a node heartbeat.
    pub(super) async fn poll_loop(this: Weak<Self>, logs: LogStore) {
        let (mut is_requested, mut rest) = (false, Rest::default());
        while let Some(this) = this.upgrade() {
            let pause = this.env.tick(this.timing.heartbeat);
            if !rest.may_skip((this.leases.detector.summary(), logs.change_count())) || is_requested
            {
                let followers = this.poll_all().await;
                let known = std::mem::replace(&mut *lock(&this.followers), followers.clone());
                let urgent = followers.iter().filter(|peer| is_requested || !known.contains(peer));
                urgent.for_each(|peer| this.env.spawn(Arc::clone(&this).send(*peer)));
            }
            let request = std::pin::pin!(this.leases.detector.heartbeat_due.notified());
            is_requested = matches!(select(pause, request).await, Either::Right(_));
        }
    }

    /// Sends the node heartbeats once per interval.
    pub(super) async fn send_loop(this: Weak<Self>) {
        let mut last = None;
        while let Some(this) = this.upgrade() {
            let (now, interval) = (this.env.moment(), this.timing.heartbeat);
            let late = last.replace(now).map_or(Duration::ZERO, |last| now.since(last));
            if late > interval * 2 {
                let node = this.leases.detector.node;
                tracing::warn!(%node, ?late, "heartbeats are late: this machine is overloaded");
            }
            this.leases.renew_own_promise();
            let followers = lock(&this.followers).clone();
            followers.iter().for_each(|peer| this.env.spawn(Arc::clone(&this).send(*peer)));
            let pause = this.env.tick(interval);
            drop(this);
            pause.await;
        }
    }

    /// Keeps the on-disk upper bound on the length of this node's promises up to date, because the
    /// lease length changes with the clock uncertainty. Stops if a write fails.
    pub(super) async fn record_loop(this: Weak<Self>, mut record: LeaseRecord) {
        while let Some(this) = this.upgrade()
            && record.adapt(&this.leases).await.is_ok()
        {
            let pause = this.env.tick(this.timing.heartbeat);
            drop(this);
            pause.await;
        }
    }

    async fn send(self: Arc<Self>, peer: NodeId) {
        let leases = &self.leases;
        let until = leases.clock.now().earliest.plus(leases.length());
        let own_epoch = leases.detector.epoch();
        let Ok(request) = encode(&Heartbeat { epoch: own_epoch, until }) else { return };
        let response = self.transport.call(peer, SERVICE, request, self.timing.deadline()).await;
        let response = response.ok().and_then(|response| decode(&response).ok());
        let Some(Response { epoch, incarnation, promised }) = response else { return };
        // Record the peer's incarnation (an ID that changes at each restart) before marking the
        // peer reachable. Local leaders then contact the peer at once, and can count its
        // acknowledgements towards their leases only if they know its incarnation.
        leases.set_incarnation(peer, incarnation);
        leases.detector.on_response(peer, epoch);
        leases.on_reply(peer, own_epoch, incarnation, promised);
    }

    /// Polls every running replica, and returns the nodes that follow a local leader.
    async fn poll_all(&self) -> BTreeSet<NodeId> {
        let replicas: Vec<Replica> = lock(&self.replicas).values().cloned().collect();
        let mut peers = BTreeSet::new();
        self.leases.renew_own_promise();
        let (epoch, ranking) = (self.leases.detector.epoch(), lock(&self.ranking).update());
        for replica in replicas {
            match replica.instance.stop_reason() {
                None => peers
                    .extend(self.poll(&replica, epoch, &ranking).await.iter().map(|it| it.node)),
                // The replica was closed after the list was copied.
                Some(_) if !is_open(&self.replicas, &replica) => {}
                Some(_) if replica.group.has_failed.swap(true, Ordering::Relaxed) => {}
                Some(why) => {
                    let (node, group) = (replica.node(), replica.group());
                    tracing::error!(%node, %group, %why, "a replica has failed");
                    replica.retire(false);
                }
            }
        }
        peers
    }

    /// Starts the work that is due for a replica. Returns its followers, if it is the leader.
    async fn poll(&self, replica: &Replica, epoch: Epoch, ranking: &[NodeId]) -> Vec<Follower> {
        let Replica { group, instance, handover } = replica;
        replica.trim_log();
        let (role, followers) = instance.role();
        if group.liveness.needs_election(role) && !group.liveness.set_campaigning(true) {
            let queue = Arc::downgrade(&self.elections);
            self.env.spawn(campaign_until_led(queue, replica.clone(), role));
        }
        group.liveness.check_quorum(role, &followers, self.timing.election_max);
        if let Role::Leader { term } = role {
            group.lease.follow_epoch(term, epoch);
            let voters = followers.iter().filter(|it| it.is_voter).map(|it| it.node);
            lock(&group.spares).choose(voters, ranking);
            if let Some(to) = group.lease.transfer_target(term) {
                handover.transfer(to).await;
            } else if group.liveness.needs_heartbeat(&followers, term, replica.applied()) {
                self.leases.detector.note_change();
                instance.send_heartbeat().await;
            }
        } else {
            *lock(&group.spares) = Spares::default();
        }
        followers
    }
}

#[async_impl]
impl Service for Heartbeats {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let Heartbeat { epoch, until } = decode(&request).map_err(ServiceError::new)?;
        let NodeLeases { detector, clock, incarnation, .. } = &*self.leases;
        detector.on_heartbeat(from, epoch);
        let now = clock.now();
        let promised = self.leases.with_made(|made| made.promise(now, from, epoch, until));
        respond(&Response { epoch: detector.epoch(), incarnation: *incarnation, promised })
    }

    async fn stream(&self, _: NodeId, _: Incoming, _: Outgoing) -> Result<(), ServiceError> {
        Err(ServiceError::new("the heartbeat service accepts no streams"))
    }
}
