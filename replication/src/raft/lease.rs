//! Leader leases in TrueTime, as pure state machines. No two replicas of a group serve as its
//! leader at the same time, whatever Raft's timers do.
//!
//! As in Spanner (Corbett et al., OSDI 2012, section 4.1.1 and appendix A), each voter *promises*
//! to support no other leader for some time, and a leader serves only while the promises of a
//! majority hold. There are three differences:
//!
//! * A promise ends at a TrueTime timestamp that the leader requests. In Spanner, it ends a fixed
//!   time after the voter grants it.
//! * Nodes make promises to each other for all their groups at once, as CockroachDB's stores do. A
//!   promise is for one *epoch* of the receiving node: a number that changes when that node
//!   restarts or gives up all its leases (`raft::liveness`). The promise counts in each group where
//!   the promising node's voter *supports* a leader on the receiving node. A voter starts to
//!   support a leader by acknowledging its *group heartbeat*, an empty append that names the
//!   epoch.
//! * A promise does not prevent a vote. As in `YugabyteDB`, the vote reports when the promise ends,
//!   and the new leader waits until then. An election can therefore finish before the old lease
//!   does.
//!
//! # Guarantees
//!
//! * *Leases are disjoint.* A leader serves only after all earlier leaders have stopped, and its
//!   timestamps are above theirs. The majority of the old lease and the majority of the election
//!   share a voter. Before that voter voted, it *withdrew* its support: it makes no more promises
//!   for the old leader's epoch, and its vote reports the end of its last promise.
//! * A leader that transfers leadership first *relinquishes* its lease, and announces its highest
//!   timestamp. Votes then report only that timestamp, so the new leader need not wait.
//! * A restarted node has forgotten its promises. Its votes therefore report the latest time at
//!   which one could end: the time of the restart plus the maximum promise length, which is kept on
//!   disk (`raft::lease_record`).
//! * A restarted node has also forgotten which leaders its voters supported, so it may vote for a
//!   new leader without withdrawing from the old one. Its new promises therefore count in a group
//!   only once its voter there has acknowledged a group heartbeat since the restart.
//! * While voters are replaced, a lease needs majorities of both the old and the new voters.
//!
//! # Caveats
//!
//! * If a clock exceeds its declared uncertainty, leases can overlap.
//! * When a voter withdraws in one group, its node refuses all further promises for the current
//!   epoch of the leader's node. The leader's node then starts a new epoch, and all groups that it
//!   leads are without a lease for one round trip.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{Timestamp, TtInterval, mutants};
use serde::{Deserialize, Serialize};

use super::liveness::{Epoch, Incarnation};
#[doc(hidden)]
pub use crate::compat::lease::*;

/// A lease promise, as the node that made it records it.
#[derive(Clone, Copy, Debug)]
struct Made {
    until: Timestamp,
    /// Whether a local replica has withdrawn its support, so that the promise cannot be extended.
    is_withdrawn: bool,
}

/// The promises that a node has made, to other nodes and to itself.
#[derive(Clone, Debug)]
pub struct Promises {
    /// The greatest length of a new promise.
    length: Duration,
    /// An upper bound on the end of all promises from before the node's last start.
    before_restart: Timestamp,
    to: BTreeMap<(NodeId, Epoch), Made>,
}

impl Promises {
    /// The state of a node that starts for the first time.
    #[must_use]
    pub fn new(length: Duration) -> Self {
        Self { length, before_restart: Timestamp::MIN, to: BTreeMap::new() }
    }

    /// The state of a restarted node whose earlier promises were no longer than `length`.
    #[must_use]
    pub fn after_restart(now: TtInterval, length: Duration) -> Self {
        Self { before_restart: now.latest.plus(length), ..Self::new(length) }
    }

    /// Sets the maximum length of new promises. Existing promises may be longer, so the caller must
    /// not lower the maximum on disk (`raft::lease_record`) until [`Promises::are_within_length`]
    /// holds. To raise the length, the caller must raise the maximum on disk first.
    pub fn set_length(&mut self, length: Duration) {
        self.length = length;
    }

    /// Whether all promises made so far end by `now.earliest + self.length`.
    #[must_use]
    pub fn are_within_length(&self, now: TtInterval) -> bool {
        let last =
            self.to.values().map(|promise| promise.until).fold(self.before_restart, Ord::max);
        last <= now.earliest.plus(self.length)
    }

    /// Promises to support the leaders on `node` in `epoch` up to `until`, capped at
    /// `now.earliest + self.length`. Never shortens an earlier promise. Returns the end of the
    /// promise, or `None` if the support for that epoch was withdrawn.
    pub fn promise(
        &mut self,
        now: TtInterval,
        node: NodeId,
        epoch: Epoch,
        until: Timestamp,
    ) -> Option<Timestamp> {
        // `earliest` is never after the true time, so the promise ends at most `length` from now.
        // `after_restart` relies on this to bound the promises that the node has forgotten.
        let until = until.min(now.earliest.plus(self.length));
        let promise = self.to.entry((node, epoch)).or_insert(Made { until, is_withdrawn: false });
        if promise.is_withdrawn {
            return None;
        }
        promise.until = promise.until.max(until);
        Some(promise.until)
    }

    /// Refuses all further promises to `node` in `epoch`. Returns the end of the last promise made.
    fn end(&mut self, node: NodeId, epoch: Epoch) -> Timestamp {
        // The refusal is recorded even if there is no promise yet, because a request may be in
        // flight.
        let none = Made { until: Timestamp::MIN, is_withdrawn: true };
        let promise = self.to.entry((node, epoch)).or_insert(none);
        promise.is_withdrawn = true;
        promise.until
    }
}

/// Upper bounds on the leases of earlier leaders, which a voter reports to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PriorLeases {
    /// An earlier leader may serve until this time has certainly passed.
    pub until: Timestamp,
    /// Earlier leaders may have assigned timestamps up to this one.
    pub taken: Timestamp,
}

impl Default for PriorLeases {
    fn default() -> Self {
        Self::NONE
    }
}

impl PriorLeases {
    /// No earlier lease.
    pub const NONE: Self = Self { until: Timestamp::MIN, taken: Timestamp::MIN };

    /// The bounds for a lease that was not relinquished, and so may have been used up to its end.
    fn promised(until: Timestamp) -> Self {
        Self { until, taken: until }
    }

    /// Combines two reports by taking the maximum of each bound.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self { until: self.until.max(other.until), taken: self.taken.max(other.taken) }
    }
}

/// The leader that a voter supports in one group, and the leases that it has supported before.
#[derive(Clone, Copy, Debug)]
pub struct Binding {
    to: Option<(NodeId, Epoch)>,
    /// The term of the supported leader.
    term: u64,
    prior: PriorLeases,
}

impl Default for Binding {
    fn default() -> Self {
        Self { to: None, term: 0, prior: PriorLeases::NONE }
    }
}

impl Binding {
    /// The supported leader's node, and that node's epoch in the leader's last group heartbeat.
    #[must_use]
    pub fn leader(&self) -> Option<(NodeId, Epoch)> {
        self.to
    }

    /// Supports the leader of `term` on `node`, and withdraws the support for any other node or
    /// epoch.
    pub fn bind(&mut self, promises: &mut Promises, node: NodeId, epoch: Epoch, term: u64) {
        if self.to != Some((node, epoch)) {
            self.end(promises);
            self.to = Some((node, epoch));
        }
        self.term = term;
    }

    /// Withdraws the voter's support for the old leader before a vote, and returns the leases that
    /// the candidate must wait out. If the candidate is that same leader in the same node `epoch`,
    /// the support stays, because the candidate knows its own earlier timestamps.
    pub fn withdraw(
        &mut self,
        promises: &mut Promises,
        candidate: NodeId,
        epoch: Option<Epoch>,
    ) -> PriorLeases {
        let itself = epoch.map(|epoch| (candidate, epoch));
        if self.to.is_some() && self.to != itself {
            self.end(promises);
        }
        if mutants::is("lease-ignored") {
            return PriorLeases::NONE;
        }
        self.prior.and(PriorLeases::promised(promises.before_restart))
    }

    /// Handles the notice that the leader of `term` on `node` has relinquished its lease after
    /// assigning timestamps up to `highest`. If this voter supports that leader, the support ends.
    /// The promises to `node` stay in force for other groups.
    pub fn release(&mut self, node: NodeId, term: u64, highest: Timestamp) {
        if self.term == term && self.to.is_some_and(|(to, _)| to == node) {
            self.release_own(highest);
        }
    }

    /// Like [`Binding::release`], but without checking the node and term. For use when this replica
    /// is itself the supported leader.
    pub fn release_own(&mut self, highest: Timestamp) {
        self.to = None;
        self.prior = self.prior.and(PriorLeases { until: Timestamp::MIN, taken: highest });
    }

    fn end(&mut self, promises: &mut Promises) {
        if let Some((node, epoch)) = self.to.take() {
            self.prior = self.prior.and(PriorLeases::promised(promises.end(node, epoch)));
        }
    }
}

/// The promises that a node has received in one epoch, from other nodes and from itself.
#[derive(Clone, Debug)]
pub struct ReceivedPromises {
    epoch: Epoch,
    by: BTreeMap<NodeId, Promise>,
}

/// A promise as it is sent to its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The incarnation of the promising node, which changes at each of its starts.
    pub life: Incarnation,
    /// The end of the promise.
    pub until: Timestamp,
}

impl ReceivedPromises {
    /// The state at the start of an epoch.
    #[must_use]
    pub fn new(epoch: Epoch) -> Self {
        Self { epoch, by: BTreeMap::new() }
    }

    /// Records a promise, unless it is for another epoch.
    pub fn record(&mut self, by: NodeId, epoch: Epoch, promise: Promise) {
        if epoch == self.epoch {
            let known = self.by.entry(by).or_insert(promise);
            let earlier = if known.life == promise.life { known.until } else { Timestamp::MIN };
            *known = Promise { until: promise.until.max(earlier), ..promise };
        }
    }

    /// The end of a lease: the time until which a majority of `voters` has promised support. `None`
    /// without a majority.
    ///
    /// `acknowledged_in(voter)` returns the incarnation (the run between two restarts) in which the
    /// voter's node acknowledged this leader. Only a promise from that incarnation counts, because
    /// a restarted voter has forgotten the leader.
    pub fn lease(
        &self,
        voters: &[NodeId],
        acknowledged_in: impl Fn(NodeId) -> Option<Incarnation>,
    ) -> Option<Timestamp> {
        let support_of = |voter: &NodeId| {
            let promise = self.by.get(voter)?;
            (acknowledged_in(*voter) == Some(promise.life)).then_some(promise.until)
        };
        let mut ends: Vec<Timestamp> = voters.iter().filter_map(support_of).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(voters.len() / 2).copied()
    }
}

/// A replica's use of its leases: whether it is serving as the leader, and its highest timestamp.
#[derive(Clone, Copy, Debug)]
pub struct Tenure {
    term: u64,
    is_serving: bool,
    highest_reserved: Timestamp,
    /// The number of calls of [`Tenure::relinquish`].
    relinquish_count: u64,
    /// The last term whose lease was given up. The replica does not serve in it, unless
    /// [`Tenure::resume`] is called.
    relinquished_term: u64,
}

impl Default for Tenure {
    fn default() -> Self {
        Self {
            term: 0,
            is_serving: false,
            highest_reserved: Timestamp::MIN,
            relinquish_count: 0,
            relinquished_term: 0,
        }
    }
}

impl Tenure {
    /// Starts serving as the leader of `term`, unless that term's lease was already relinquished.
    /// `prior_max` is the highest timestamp that earlier leaders may have assigned. Raises
    /// `highest_reserved` to at least `prior_max`, and returns the result. The leader must assign only
    /// greater timestamps.
    ///
    /// Changes nothing if `term` or a later term has already begun.
    pub fn begin(&mut self, term: u64, prior_max: Timestamp) -> Timestamp {
        if term > self.term {
            (self.term, self.is_serving) = (term, term > self.relinquished_term);
            self.highest_reserved = self.highest_reserved.max(prior_max);
        }
        self.highest_reserved
    }

    /// Records that the leader may assign timestamps up to `at`, under a lease that lasts until
    /// `end`. Records nothing and returns false if the replica is not serving `term`, if the lease
    /// may have expired, or if `at >= end`.
    pub fn reserve(&mut self, now: TtInterval, term: u64, at: Timestamp, end: Timestamp) -> bool {
        let is_valid = self.serves(term) && now.latest < end && at < end;
        if is_valid {
            self.raise(at);
        }
        is_valid
    }

    pub(super) fn serves(&self, term: u64) -> bool {
        self.is_serving && self.term == term
    }

    /// Records a timestamp that the lease was found to cover.
    pub(super) fn raise(&mut self, at: Timestamp) {
        self.highest_reserved = self.highest_reserved.max(at);
    }

    /// Takes over the highest timestamp of the tablet from which this one was split.
    pub fn inherit(&mut self, parent: &Self) {
        self.highest_reserved = self.highest_reserved.max(parent.highest_reserved);
    }

    /// The last term for which [`Tenure::begin`] was called.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term
    }

    /// The highest timestamp that this replica or an earlier leader may have assigned.
    #[must_use]
    pub fn highest_reserved(&self) -> Timestamp {
        self.highest_reserved
    }

    /// Stops serving, and returns the highest reserved timestamp. `term` is the term in which the
    /// replica is Raft's leader, if any.
    pub fn relinquish(&mut self, term: Option<u64>) -> Timestamp {
        self.is_serving = false;
        self.relinquish_count += 1;
        self.relinquished_term = self.relinquished_term.max(term.unwrap_or_default());
        self.highest_reserved
    }

    /// The number of calls of [`Tenure::relinquish`], which is the token for [`Tenure::resume`].
    #[must_use]
    pub fn relinquish_count(&self) -> u64 {
        self.relinquish_count
    }

    /// Undoes [`Tenure::relinquish`]. A leader gives up its lease before Raft handles a vote
    /// request, and calls this method if Raft refuses the vote. Does nothing if the lease was
    /// relinquished again since `relinquish_count` was read. Returns whether the leader is serving
    /// again.
    pub fn resume(&mut self, term: u64, relinquish_count: u64) -> bool {
        if self.relinquish_count != relinquish_count {
            return false;
        }
        self.relinquished_term = self.relinquished_term.min(term.saturating_sub(1));
        let begun = self.term == term;
        self.is_serving |= begun;
        begun
    }
}

#[cfg(test)]
mod tests;
