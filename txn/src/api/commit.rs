//! The commit protocols by name, and the report of where a commit spent its time.

use std::time::Duration;

use meridian_truetime::{Timestamp, TtInterval};
use serde::{Deserialize, Serialize};

/// How a commit timestamp is chosen, and when the commit becomes visible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitProtocol {
    /// The timestamp is at least `TT.now().latest`, and the commit waits until that has certainly
    /// passed. This gives external consistency.
    #[default]
    CommitWait,
    /// Plain 2PC: the timestamp comes from the middle of the coordinator's clock interval, and
    /// there is no commit wait. This gives serializability.
    TwoPhase,
    /// The timestamp is the transaction's position in an order that is agreed before execution.
    /// This gives external consistency without relying on clocks. A cluster that is created with
    /// this protocol supports no other.
    Calvin,
}

impl CommitProtocol {
    /// A timestamp above all commits that were acknowledged before `now`.
    ///
    /// Under [`Self::TwoPhase`], that holds only if the nodes' clocks agree. Under Calvin, commit
    /// timestamps come from the sequencers' epochs, so it holds only if the epochs have not run
    /// ahead of the clock.
    #[must_use]
    pub fn present(self, now: TtInterval) -> Timestamp {
        match self {
            Self::CommitWait | Self::Calvin => now.latest,
            Self::TwoPhase => now.middle(),
        }
    }

    /// Whether tablets have leaders, which can choose the timestamp of a single-tablet operation.
    #[must_use]
    pub fn has_leaders(self) -> bool {
        self != Self::Calvin
    }

    /// `commit_wait`, `two_phase` or `calvin`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::CommitWait => "commit_wait",
            Self::TwoPhase => "two_phase",
            Self::Calvin => "calvin",
        }
    }

    /// The protocol of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::CommitWait, Self::TwoPhase, Self::Calvin]
            .into_iter()
            .find(|protocol| protocol.name() == name)
    }
}

/// The commit path that a transaction took. The successor of [`CommitPath`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(missing_docs, reason = "`CommitPath` describes the variants that it has too")]
pub enum CommitKind {
    ReadOnly,
    OneTablet,
    OneEntry,
    TwoPhase,
    #[default]
    Sequenced,
    /// The logged votes of all participants committed the transaction.
    Parallel,
}

/// The commit path that a transaction took. A parallel commit counts as a two-phase commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitPath {
    /// Nothing was written.
    ReadOnly,
    /// One log entry committed the writes to the transaction's only tablet.
    OneTablet,
    /// One log entry committed the writes to several tablets that have the same leader.
    OneEntry,
    /// Two-phase commit.
    TwoPhase,
    /// Calvin: a sequencer gave the transaction a position in the global order, and the replicas
    /// executed it in that order.
    #[default]
    Sequenced,
}

impl CommitPath {
    /// The path's name, as SQL clients see it in `meridian.last_commit`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadOnly => "read_only",
            Self::OneTablet => "one_tablet",
            Self::OneEntry => "one_entry",
            Self::TwoPhase => "two_phase_commit",
            Self::Sequenced => "sequenced",
        }
    }
}

/// Where a commit spends its time at the leader that coordinates it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phases {
    /// Waiting for locks in the coordinator's tablet.
    pub locks: Duration,
    /// Waiting for the participants' 2PC votes, including their lock waits. For a transaction
    /// without writes: the time that the gateway takes to check that the reads are still valid.
    pub prepare: Duration,
    /// Replicating and applying the commit's log entry, plus the leader's other work.
    pub replicate: Duration,
    /// The rest of the commit wait after replication, and the wait for earlier commits to become
    /// visible.
    pub wait: Duration,
    /// Calvin only: waiting for the end of the transaction's epoch.
    pub epoch: Duration,
    /// Calvin only: waiting for earlier transactions to release their locks and finish.
    pub schedule: Duration,
    /// Calvin only: waiting, with the locks held, for other partitions to validate their share of
    /// the transaction or to send rows.
    pub remote: Duration,
    /// Calvin only: the time with the locks held, excluding `remote`.
    pub execute: Duration,
}

impl Phases {
    /// The sum of all phases.
    #[must_use]
    pub fn total(&self) -> Duration {
        let Self { locks, prepare, replicate, wait, epoch, schedule, remote, execute } = *self;
        locks + prepare + replicate + wait + epoch + schedule + remote + execute
    }
}

/// The timestamp of a commit, and where its time went.
///
/// The gateway measures the total, and the coordinator its own phases. The difference is network
/// time. It is divided between request and response by comparing the two nodes' clocks, so any
/// offset between the clocks distorts the two shares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitReport {
    /// The commit timestamp; [`Timestamp::MIN`] if the transaction wrote nothing.
    pub at: Timestamp,
    /// The uncertainty (ε) of the leader's clock when the leader chose the commit timestamp. `None`
    /// if no leader chose a timestamp, or if the leader's response was lost.
    pub epsilon: Option<Duration>,
    /// The number of tablets that took part, or under Calvin the number of partitions.
    pub participants: usize,
    /// Calvin only: the time from the transaction's start to its commit request, in which the
    /// gateway determined its read and write sets. [`CommitReport::took`] does not include it.
    pub reconnaissance: Duration,
    /// The total lock wait since the transaction began, including that of the commit. Concurrent
    /// waits in different tablets are added up.
    pub lock_wait: Duration,
    /// The time at the gateway, plus the request's trip to the leader.
    pub gateway: Duration,
    /// The time at the leader.
    pub phases: Phases,
    /// The response's trip back to the gateway.
    pub notify: Duration,
}

impl CommitReport {
    /// How long the commit took.
    #[must_use]
    pub fn took(&self) -> Duration {
        self.gateway + self.phases.total() + self.notify
    }
}

/// A leader's response to a successful commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Committed {
    pub(crate) at: Timestamp,
    /// The uncertainty of the clock from which the timestamp was taken.
    pub(crate) epsilon: Option<Duration>,
    /// How long all participants together have waited for locks.
    pub(crate) lock_wait: Duration,
    pub(crate) phases: Phases,
    /// The number of participant tablets whose writes the coordinator included in its own log
    /// entry. That is possible when the same node leads them and the coordinator's tablet.
    pub(crate) carried: usize,
    /// When the leader sent this response, by the leader's clock.
    pub(crate) answered: Timestamp,
}

impl Committed {
    /// A commit without timing information.
    pub(crate) fn untimed(at: Timestamp) -> Self {
        let (epsilon, lock_wait, phases, carried) = Default::default();
        Self { at, epsilon, lock_wait, phases, carried, answered: Timestamp::MIN }
    }
}
