//! The commit protocols by name, and the report of where a commit spent its time.

use std::time::Duration;

use meridian_truetime::{Timestamp, TtInterval};
use serde::{Deserialize, Serialize};

/// How a commit timestamp is chosen and released.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitProtocol {
    /// Above `TT.now().latest`, released when it has certainly passed: external consistency.
    #[default]
    CommitWait,
    /// From the middle of the coordinator's clock, released without commit wait: serializable.
    TwoPhase,
    /// From the transaction's place in an order that is agreed on before it is executed: external consistency, whatever
    /// clocks say. Only for clusters that are created with it, and then the only one.
    Calvin,
}

impl CommitProtocol {
    /// What was acknowledged before now lies below this; under [`Self::TwoPhase`], where clocks agree.
    #[must_use]
    pub fn present(self, now: TtInterval) -> Timestamp {
        match self {
            Self::CommitWait | Self::Calvin => now.latest,
            Self::TwoPhase => now.middle(),
        }
    }

    /// Whether tablets have leaders, each of which can choose a timestamp for what it alone is asked.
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

/// The way that a commit took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitPath {
    /// Nothing was written.
    ReadOnly,
    /// One entry in the log of its only tablet.
    OneTablet,
    /// One entry for several tablets with the same leader.
    OneEntry,
    /// Two-phase commit.
    TwoPhase,
    /// Through a sequencer.
    #[default]
    Sequenced,
}

impl CommitPath {
    /// The name in `meridian.last_commit`.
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
    /// Waiting for locks there.
    pub locks: Duration,
    /// Waiting for the votes of the others, who may be waiting for locks. If nothing was written, nobody
    /// coordinates: then the gateway waits until all have said that its locks were there.
    pub prepare: Duration,
    /// Until the entry that commits it was applied, and whatever else the leader does for it.
    pub replicate: Duration,
    /// What was left of the commit wait then, and of the wait for earlier commits to be visible.
    pub wait: Duration,
    /// Where input is sequenced: until the epoch was over that it was collected in.
    pub epoch: Duration,
    /// Waiting for those before it in the order: for their locks, and until they are done, too.
    pub schedule: Duration,
    /// Under its locks, waiting for other partitions: for their votes on what it has read, and for their rows.
    pub remote: Duration,
    /// The rest of the time under its locks.
    pub execute: Duration,
}

impl Phases {
    /// All of it.
    #[must_use]
    pub fn total(&self) -> Duration {
        let Self { locks, prepare, replicate, wait, epoch, schedule, remote, execute } = *self;
        locks + prepare + replicate + wait + epoch + schedule + remote + execute
    }
}

/// What became of a transaction that was committed.
///
/// The gateway measures the whole, and the coordinating leader its own part; what is left of the last
/// request's time is that of the ways there and back. Which of these took how much the two clocks tell, and
/// are off by as much as they differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitReport {
    /// The commit timestamp; [`Timestamp::MIN`] if it wrote nothing.
    pub at: Timestamp,
    /// ε at the leader that chose the timestamp, when it did; `None` if there is none, or the leader is
    /// gone.
    pub epsilon: Option<Duration>,
    /// The tablets concerned; where input is sequenced, the partitions.
    pub participants: usize,
    /// Where input is sequenced: from when it began until its commit was asked for, in which its gateway has found out
    /// what it reads and writes. No part of [`CommitReport::took`].
    pub reconnaissance: Duration,
    /// Waiting for locks since the transaction began, [`Phases::locks`] and those of the other participants
    /// included. Of all tablets together, also where they were asked at the same time.
    pub lock_wait: Duration,
    /// At the gateway, and on the way to the leader.
    pub gateway: Duration,
    /// At the leader.
    pub phases: Phases,
    /// On the way back.
    pub notify: Duration,
}

impl CommitReport {
    /// How long the commit took.
    #[must_use]
    pub fn took(&self) -> Duration {
        self.gateway + self.phases.total() + self.notify
    }
}

/// The answer of a leader that has committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Committed {
    pub(crate) at: Timestamp,
    /// Of the clock that this was taken from.
    pub(crate) epsilon: Option<Duration>,
    /// How long all participants together have waited for locks.
    pub(crate) lock_wait: Duration,
    pub(crate) phases: Phases,
    /// For how many other tablets the coordinator's entry carried the writes.
    pub(crate) carried: usize,
    /// When this was sent, by the leader's clock.
    pub(crate) answered: Timestamp,
}

impl Committed {
    /// Nobody knows any more what it took.
    pub(crate) fn before(at: Timestamp) -> Self {
        let (epsilon, lock_wait, phases, carried) = Default::default();
        Self { at, epsilon, lock_wait, phases, carried, answered: Timestamp::MIN }
    }
}
