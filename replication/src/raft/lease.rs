//! Leases in TrueTime: no two nodes may act as leaders of one group at one time, whatever Raft's
//! timers say.
//!
//! After Spanner (Corbett et al., OSDI 2012, section 4.1.1 and appendix A): who votes for a leader
//! promises to help no other for a while, and a leader acts only while a majority's promises hold.
//! Three things differ. A promise ends at a TrueTime timestamp that the leader names, instead of a
//! while after it was received: the leader acts while that is certainly not past. Nodes promise each
//! other, for all groups at once (as CockroachDB's stores do): a promise to a node binds in each
//! group whose leader there has vouched for itself under the same epoch (see `raft::liveness`). And a
//! voter isn't kept from voting by its promise: its vote says how long it holds, and the new leader
//! acts only after that, with timestamps above it. (`YugabyteDB`'s leases work so.) Elections,
//! then, are Raft's, and may end before the lease does.
//!
//! # What is promised
//!
//! * *Disjoint leases*: every timestamp that a leader takes within its lease lies below every one
//!   that a later leader takes, and a leader acts only when no earlier one does. For the voters that
//!   made the earlier leader's lease and those that elected the later one have one in common. When
//!   that voted it was bound to the earlier leader, or had been before, and it parted: it promises
//!   nothing more for that epoch, and its vote names the end of what it had promised.
//! * A leader that hands over ceases to act first and says up to where it has taken timestamps. Who
//!   hears that is released: its vote names that timestamp, and the new leader need not wait.
//! * A node that restarts has forgotten what it promised, and who had vouched. Nothing that it can have
//!   promised ends later than its recorded lease length (`raft::lease_record`) after it began again;
//!   so long it names that. What it promises from then on counts only in groups whose leader it has
//!   heard vouch in this *life*: it may have voted for another in the others, and doesn't know
//!   from whom it has parted by that.
//! * While voters are replaced, a lease is one of the old and of the new ones (`raft::replica`).
//!
//! # Caveats
//!
//! * All of it rests on the clocks' bounds. Outside them leases overlap.
//! * A voter that has once parted from a node's epoch promises it nothing more: the leader's groups
//!   may have gone on without it. The node begins another epoch, and vouches anew in all its groups,
//!   which have no lease for a round trip.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{Timestamp, TtInterval, mutants};
use serde::{Deserialize, Serialize};

use super::liveness::{Epoch, Life};

#[derive(Clone, Copy, Debug)]
struct Promise {
    until: Timestamp,
    /// A replica here has helped somebody else since.
    ended: bool,
}

/// What a node has promised to others, and to itself.
#[derive(Clone, Debug)]
pub struct Promises {
    /// No promise is longer.
    length: Duration,
    /// Whatever was promised before the node began ends here at the latest.
    before: Timestamp,
    to: BTreeMap<(NodeId, Epoch), Promise>,
}

impl Promises {
    /// Of a node that begins for the first time.
    #[must_use]
    pub fn new(length: Duration) -> Self {
        Self { length, before: Timestamp::MIN, to: BTreeMap::new() }
    }

    /// Of a node that restarts, and whose earlier promises were no longer than `length`.
    #[must_use]
    pub fn after_restart(now: TtInterval, length: Duration) -> Self {
        Self { before: now.latest.plus(length), ..Self::new(length) }
    }

    /// Changes the longest promise from now on. After a restart the node must assume at least this
    /// length, and the previous one until [`Promises::are_within_length`].
    pub fn set_length(&mut self, length: Duration) {
        self.length = length;
    }

    /// Whether every promise, even one made under a greater length, ends within the present one.
    #[must_use]
    pub fn are_within_length(&self, now: TtInterval) -> bool {
        let last = self.to.values().map(|promise| promise.until).fold(self.before, Ord::max);
        last <= now.earliest.plus(self.length)
    }

    /// Promises to help nobody but the leaders of `node` until then, where they have vouched under
    /// that epoch: no longer than a lease's length. The end of the promise; `None` if the epoch is
    /// over here.
    pub fn promise(
        &mut self,
        now: TtInterval,
        node: NodeId,
        epoch: Epoch,
        until: Timestamp,
    ) -> Option<Timestamp> {
        // What is promised ends within the length from the present moment, however this clock is
        // off: after a restart that is all that is known.
        let until = until.min(now.earliest.plus(self.length));
        let promise = self.to.entry((node, epoch)).or_insert(Promise { until, ended: false });
        if promise.ended {
            return None;
        }
        promise.until = promise.until.max(until);
        Some(promise.until)
    }

    /// Promises nothing more for that epoch of a node; the end of what was promised.
    fn end(&mut self, node: NodeId, epoch: Epoch) -> Timestamp {
        // One that comes later must not count for what is decided now.
        let none = Promise { until: Timestamp::MIN, ended: true };
        let promise = self.to.entry((node, epoch)).or_insert(none);
        promise.ended = true;
        promise.until
    }
}

/// What a later leader must know of the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parting {
    /// One of them may act until this is certainly past.
    pub until: Timestamp,
    /// They may have taken timestamps up to here.
    pub taken: Timestamp,
}

impl Default for Parting {
    fn default() -> Self {
        Self::NONE
    }
}

impl Parting {
    /// There was none.
    pub const NONE: Self = Self { until: Timestamp::MIN, taken: Timestamp::MIN };

    /// One that had a lease up to there.
    fn promised(until: Timestamp) -> Self {
        Self { until, taken: until }
    }

    /// What both say.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self { until: self.until.max(other.until), taken: self.taken.max(other.taken) }
    }
}

/// Whom a voter's replica of a group helps, and what is left of those that it has helped before.
#[derive(Clone, Copy, Debug)]
pub struct Bond {
    to: Option<(NodeId, Epoch)>,
    /// The term that it leads in the group.
    term: u64,
    parting: Parting,
}

impl Default for Bond {
    fn default() -> Self {
        Self { to: None, term: 0, parting: Parting::NONE }
    }
}

impl Bond {
    /// Whom the replica helps.
    #[must_use]
    pub fn to(&self) -> Option<(NodeId, Epoch)> {
        self.to
    }

    /// The leader of that term, on that node, has vouched under that epoch.
    pub fn bind(&mut self, promises: &mut Promises, node: NodeId, epoch: Epoch, term: u64) {
        if self.to != Some((node, epoch)) {
            self.end(promises);
            self.to = Some((node, epoch));
        }
        self.term = term;
    }

    /// The replica votes for a candidate that is in that epoch, if it is known in which; what the
    /// candidate has to know. What it has done itself, it knows.
    pub fn part(
        &mut self,
        promises: &mut Promises,
        candidate: NodeId,
        epoch: Option<Epoch>,
    ) -> Parting {
        let itself = epoch.map(|epoch| (candidate, epoch));
        if self.to.is_some() && self.to != itself {
            self.end(promises);
        }
        if mutants::is("lease-ignored") {
            return Parting::NONE;
        }
        self.parting.and(Parting::promised(promises.before))
    }

    /// The leader of that term, on that node, has ceased to act, and has taken timestamps up to there.
    pub fn release(&mut self, node: NodeId, term: u64, taken: Timestamp) {
        if self.term == term && self.to.is_some_and(|(to, _)| to == node) {
            self.release_own(taken);
        }
    }

    /// It was this node's own leader, which has ceased.
    pub fn release_own(&mut self, taken: Timestamp) {
        self.to = None;
        self.parting = self.parting.and(Parting { until: Timestamp::MIN, taken });
    }

    fn end(&mut self, promises: &mut Promises) {
        if let Some((node, epoch)) = self.to.take() {
            self.parting = self.parting.and(Parting::promised(promises.end(node, epoch)));
        }
    }
}

/// What others, and the node itself, have promised to a node.
#[derive(Clone, Debug)]
pub struct Promised {
    epoch: Epoch,
    by: BTreeMap<NodeId, Help>,
}

/// A promise as it is told: by whom, in which of its lives, and until when.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Help {
    /// Of the node that promises.
    pub life: Life,
    /// The end of the promise.
    pub until: Timestamp,
}

impl Promised {
    /// Nothing yet, in this epoch.
    #[must_use]
    pub fn new(epoch: Epoch) -> Self {
        Self { epoch, by: BTreeMap::new() }
    }

    /// A node has promised, in that epoch.
    pub fn promised(&mut self, by: NodeId, epoch: Epoch, help: Help) {
        if epoch == self.epoch {
            let known = self.by.entry(by).or_insert(help);
            let before = if known.life == help.life { known.until } else { Timestamp::MIN };
            *known = Help { until: help.until.max(before), ..help };
        }
    }

    /// The end of the lease of a group with these voters, as far as `bound` says of each in which of
    /// its lives it has heard its leader vouch in this epoch: a majority has promised until there.
    /// `None`: there is no lease.
    pub fn lease(
        &self,
        voters: &[NodeId],
        bound: impl Fn(NodeId) -> Option<Life>,
    ) -> Option<Timestamp> {
        let helps = |voter: &NodeId| {
            let help = self.by.get(voter)?;
            (bound(*voter) == Some(help.life)).then_some(help.until)
        };
        let mut ends: Vec<Timestamp> = voters.iter().filter_map(helps).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(voters.len() / 2).copied()
    }
}

/// What a leader has done with its leases.
#[derive(Clone, Copy, Debug)]
pub struct Tenure {
    term: u64,
    open: bool,
    taken: Timestamp,
    /// How often it has ceased.
    ceased: u64,
    /// In which term last. A leader that ceases before it has begun doesn't begin in that term.
    over: u64,
}

impl Default for Tenure {
    fn default() -> Self {
        Self { term: 0, open: false, taken: Timestamp::MIN, ceased: 0, over: 0 }
    }
}

impl Tenure {
    /// The leader of a term begins to act, with timestamps above `above`; above what.
    pub fn begin(&mut self, term: u64, above: Timestamp) -> Timestamp {
        if term > self.term {
            (self.term, self.open) = (term, term > self.over);
            self.taken = self.taken.max(above);
        }
        self.taken
    }

    /// Takes a timestamp, or promises that there will be none up to it, while the lease of that term
    /// lasts until `end`. False if it doesn't certainly last, or not until there.
    pub fn take(&mut self, now: TtInterval, term: u64, at: Timestamp, end: Timestamp) -> bool {
        let may = self.open && self.term == term && now.latest < end && at < end;
        if may {
            self.taken = self.taken.max(at);
        }
        may
    }

    /// Has taken what another has: the one of the tablet that this one's was split from.
    pub fn inherit(&mut self, parent: &Self) {
        self.taken = self.taken.max(parent.taken);
    }

    /// The term of the last leader here that has begun.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Up to where timestamps were taken.
    #[must_use]
    pub fn taken(&self) -> Timestamp {
        self.taken
    }

    /// Whoever leads in that term, if somebody does, acts no more; up to where timestamps were taken.
    pub fn cease(&mut self, term: Option<u64>) -> Timestamp {
        self.open = false;
        self.ceased += 1;
        self.over = self.over.max(term.unwrap_or_default());
        self.taken
    }

    /// How often it has ceased to act.
    #[must_use]
    pub fn ceased(&self) -> u64 {
        self.ceased
    }

    /// The leader of that term had ceased for a candidate that it then didn't vote for: it acts again,
    /// unless it has ceased once more since, or begins yet. Whether it does.
    pub fn resume(&mut self, term: u64, ceased: u64) -> bool {
        if self.ceased != ceased {
            return false;
        }
        self.over = self.over.min(term.saturating_sub(1));
        let begun = self.term == term;
        self.open |= begun;
        begun
    }
}

#[cfg(test)]
mod tests;
