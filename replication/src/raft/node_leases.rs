//! The promises that a node has made and received, on which the [leases](super::lease) of all its
//! groups rest.
//!
//! A *promise* supports the leaders on the receiving node until a given time. It holds for one
//! liveness *epoch* of that node (`raft::liveness`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{Timestamp, TrueTime};

use super::failure_detector::FailureDetector;
use super::lease::{Promise, Promises, ReceivedPromises};
use super::liveness::{Epoch, Incarnation};
use super::mutex::lock;
use crate::uncertainty::Uncertainty;

/// The node-wide part of leases. [`GroupLease`](super::group_lease::GroupLease) is the other part.
#[derive(Debug)]
pub(super) struct NodeLeases {
    pub(super) detector: Arc<FailureDetector>,
    pub(super) clock: Arc<dyn TrueTime>,
    pub(super) uncertainty: Arc<Uncertainty>,
    pub(super) incarnation: Incarnation,
    /// The length of a lease without the margin for clock uncertainty.
    base_length: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    made: Promises,
    received: ReceivedPromises,
    /// The incarnation that each peer has last reported. It changes when the peer restarts.
    incarnations: BTreeMap<NodeId, Incarnation>,
}

impl NodeLeases {
    pub(super) fn new(
        detector: Arc<FailureDetector>,
        clock: Arc<dyn TrueTime>,
        uncertainty: Arc<Uncertainty>,
        base_length: Duration,
        made: Promises,
    ) -> Self {
        // The first epoch after each start is random, so it can also serve as the incarnation: the
        // ID of this run of the node.
        let incarnation = detector.epoch();
        let received = ReceivedPromises::new(incarnation);
        let state = Mutex::new(State { made, received, incarnations: BTreeMap::new() });
        Self { detector, clock, uncertainty, incarnation, base_length, state }
    }

    /// How long a lease must be at the current clock uncertainty.
    pub(super) fn length(&self) -> Duration {
        self.base_length + self.uncertainty.margin()
    }

    /// Runs `change` with the promises that this node has made. No other promise is made meanwhile.
    pub(super) fn with_made<T>(&self, change: impl FnOnce(&mut Promises) -> T) -> T {
        change(&mut lock(&self.state).made)
    }

    /// Runs `read` with the promises that this node has received in its current epoch.
    pub(super) fn with_received<T>(&self, read: impl FnOnce(&ReceivedPromises) -> T) -> T {
        read(&lock(&self.state).received)
    }

    /// Records a promise that `promiser` has made for an epoch of this node.
    pub(super) fn receive(&self, promiser: NodeId, epoch: Epoch, promise: Promise) {
        lock(&self.state).received.record(promiser, epoch, promise);
    }

    /// Handles the reply of node `promiser` to this node's request for a promise. If `until` is `None`,
    /// `promiser` refuses all further promises for `epoch`, so this node starts a new epoch.
    pub(super) fn on_reply(
        &self,
        promiser: NodeId,
        epoch: Epoch,
        incarnation: Incarnation,
        until: Option<Timestamp>,
    ) {
        match until {
            Some(until) => self.receive(promiser, epoch, Promise { life: incarnation, until }),
            None => self.end_epoch(epoch),
        }
    }

    /// Renews the node's promise to itself. A leader counts towards the majority of its own lease.
    pub(super) fn renew_own_promise(&self) {
        let (now, node, epoch) = (self.clock.now(), self.detector.node, self.detector.epoch());
        let wanted = now.earliest.plus(self.length());
        let until = self.with_made(|made| made.promise(now, node, epoch, wanted));
        self.on_reply(node, epoch, self.incarnation, until);
    }

    /// Starts a new epoch, unless `epoch` has ended already. All local leaders lose their leases
    /// until their followers have acknowledged the new epoch.
    pub(super) fn end_epoch(&self, epoch: Epoch) {
        let reset = |next| lock(&self.state).received = ReceivedPromises::new(next);
        self.detector.end_epoch(epoch, reset);
    }

    pub(super) fn incarnation_of(&self, peer: NodeId) -> Option<Incarnation> {
        lock(&self.state).incarnations.get(&peer).copied()
    }

    pub(super) fn set_incarnation(&self, peer: NodeId, incarnation: Incarnation) {
        lock(&self.state).incarnations.insert(peer, incarnation);
    }
}
