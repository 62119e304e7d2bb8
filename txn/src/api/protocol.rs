//! The protocols, and the three mechanisms of the Spanner engine that they combine.

use serde::{Deserialize, Serialize};

/// Where read and commit timestamps come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TimestampSource {
    /// The upper end of the clock's interval, with commit wait.
    #[default]
    TrueTime,
    /// The middle of the clock's interval.
    Local,
    /// A hybrid logical clock. A read restarts if it meets a version within its uncertainty.
    Hlc,
    /// The system tablet's leader.
    Oracle,
}

impl TimestampSource {
    /// All values.
    pub const ALL: &[Self] = &[Self::TrueTime, Self::Local, Self::Hlc, Self::Oracle];

    /// The value's name in flags, files and results.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::TrueTime => "truetime",
            Self::Local => "local",
            Self::Hlc => "hlc",
            Self::Oracle => "oracle",
        }
    }

    /// Whether every transaction must use this source, which is then fixed when a cluster is created.
    #[must_use]
    pub const fn is_cluster_wide(self) -> bool {
        matches!(self, Self::Hlc | Self::Oracle)
    }
}

/// How read-write transactions are isolated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ConcurrencyMethod {
    /// Reads take locks.
    #[default]
    Locking,
    /// Reads see one snapshot, which the commit validates.
    Optimistic,
}

impl ConcurrencyMethod {
    /// All values.
    pub const ALL: &[Self] = &[Self::Locking, Self::Optimistic];

    /// The value's name in flags, files and results.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Locking => "locking",
            Self::Optimistic => "optimistic",
        }
    }
}

/// How writes to several tablets commit atomically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CommitMethod {
    /// The transaction is committed once its coordinator has logged the decision.
    #[default]
    TwoPhase,
    /// The transaction is committed once all votes are logged.
    Parallel,
}

impl CommitMethod {
    /// All values.
    pub const ALL: &[Self] = &[Self::TwoPhase, Self::Parallel];

    /// The value's name in flags, files and results.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::TwoPhase => "2pc",
            Self::Parallel => "parallel",
        }
    }
}

/// The settings of the Spanner engine that make up a protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mechanisms {
    /// The setting `timestamps`.
    pub timestamps: TimestampSource,
    /// The setting `concurrency`.
    pub concurrency: ConcurrencyMethod,
    /// The setting `commit`.
    pub commit: CommitMethod,
}

/// A preset of [`Mechanisms`], or Calvin. The successor of [`CommitProtocol`](crate::CommitProtocol).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Protocol {
    /// Resembles Spanner.
    #[default]
    CommitWait,
    /// Plain two-phase commit with local clocks.
    TwoPhase,
    /// Orders transactions before it executes them.
    Calvin,
    /// Resembles Aurora DSQL.
    Optimistic,
    /// Commit wait with one round of replication.
    ParallelCommit,
    /// Resembles `CockroachDB`.
    Hlc,
    /// Resembles `TiDB`.
    Oracle,
}

impl Protocol {
    /// All values.
    pub const ALL: &[Self] = &[
        Self::CommitWait,
        Self::TwoPhase,
        Self::Calvin,
        Self::Optimistic,
        Self::ParallelCommit,
        Self::Hlc,
        Self::Oracle,
    ];

    /// The value's name in flags, files and results.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::CommitWait => "commit_wait",
            Self::TwoPhase => "two_phase",
            Self::Calvin => "calvin",
            Self::Optimistic => "optimistic",
            Self::ParallelCommit => "parallel_commit",
            Self::Hlc => "hlc",
            Self::Oracle => "oracle",
        }
    }

    /// The protocol of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.name() == name)
    }

    /// `None` for Calvin, which is another engine.
    #[must_use]
    pub const fn mechanisms(self) -> Option<Mechanisms> {
        use CommitMethod::{Parallel, TwoPhase};
        use ConcurrencyMethod::{Locking, Optimistic};
        use TimestampSource::{Hlc, Local, Oracle, TrueTime};
        let (timestamps, concurrency, commit) = match self {
            Self::CommitWait => (TrueTime, Locking, TwoPhase),
            Self::TwoPhase => (Local, Locking, TwoPhase),
            Self::Optimistic => (TrueTime, Optimistic, TwoPhase),
            Self::ParallelCommit => (TrueTime, Locking, Parallel),
            Self::Hlc => (Hlc, Locking, Parallel),
            Self::Oracle => (Oracle, Locking, Parallel),
            Self::Calvin => return None,
        };
        Some(Mechanisms { timestamps, concurrency, commit })
    }

    /// The protocol that differs from this one in the given settings.
    ///
    /// # Errors
    /// The reason why the combination is not supported.
    pub fn with(
        self,
        timestamps: Option<TimestampSource>,
        concurrency: Option<ConcurrencyMethod>,
        commit: Option<CommitMethod>,
    ) -> Result<Self, String> {
        let own = match (self.mechanisms(), timestamps, concurrency, commit) {
            (_, None, None, None) => return Ok(self),
            (Some(own), ..) => own,
            (None, ..) => return Err("calvin orders transactions itself, so it has no settings for timestamps, concurrency and commit".to_owned()),
        };
        let wanted = Mechanisms {
            timestamps: timestamps.unwrap_or(own.timestamps),
            concurrency: concurrency.unwrap_or(own.concurrency),
            commit: commit.unwrap_or(own.commit),
        };
        Self::ALL.iter().copied().find(|it| it.mechanisms() == Some(wanted)).ok_or_else(|| {
            let names = |it: Mechanisms| [it.timestamps.name(), it.concurrency.name(), it.commit.name()].join(" + ");
            let tested: Vec<_> = Self::ALL.iter().filter_map(|it| Some(format!("{} (protocol {})", names(it.mechanisms()?), it.name()))).collect();
            format!("{} is not supported, because no simulation covers it; the supported combinations are {}", names(wanted), tested.join(", "))
        })
    }

    /// The source of timestamps that all transactions of a cluster with this protocol must use.
    #[must_use]
    pub fn fixed_timestamps(self) -> Option<TimestampSource> {
        Some(self.mechanisms()?.timestamps).filter(|it| it.is_cluster_wide())
    }

    /// Whether sessions of one cluster can use both protocols.
    #[must_use]
    pub fn can_switch_to(self, other: Self) -> bool {
        let kind = |it: Self| (it.mechanisms().is_some(), it.fixed_timestamps());
        kind(self) == kind(other)
    }

    /// Whether transactions use [`ConcurrencyMethod::Optimistic`].
    #[must_use]
    pub fn is_optimistic(self) -> bool {
        self.mechanisms().is_some_and(|it| it.concurrency == ConcurrencyMethod::Optimistic)
    }
}
