//! The settings of concurrency control, and the reasons for which it aborts a transaction.

use serde::{Deserialize, Serialize};

use super::protocol::Protocol;

/// The settings of concurrency control. All nodes should have the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConcurrencyOptions {
    /// What SQL's isolation levels mean.
    pub isolation: Isolation,
    /// What a transaction does about a lock that another one holds.
    pub lock_policy: LockPolicy,
    /// If set, it takes the place of the [`CommitProtocol`](crate::CommitProtocol) in other options,
    /// which must be its conversion.
    pub protocol: Option<Protocol>,
}

/// What SQL's isolation levels mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Isolation {
    /// Every level is serializable. An older transaction takes the locks of an idle younger one.
    #[default]
    Serializable,
    /// The levels are PostgreSQL's, and the default is READ COMMITTED.
    Postgres,
}

impl Isolation {
    /// All values.
    pub const ALL: &[Self] = &[Self::Serializable, Self::Postgres];

    /// The value's name in flags, files and results.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Serializable => "serializable",
            Self::Postgres => "postgres",
        }
    }
}

/// What a transaction does about a lock that another one holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LockPolicy {
    /// It waits. The deadlock detector aborts the youngest transaction of a cycle.
    #[default]
    Wait,
    /// It aborts a younger holder, and waits for an older one, as in Spanner.
    WoundWait,
}

impl LockPolicy {
    /// All values.
    pub const ALL: &[Self] = &[Self::Wait, Self::WoundWait];

    /// The value's name in flags, files and results.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::WoundWait => "wound_wait",
        }
    }
}

/// Why a transaction has failed with [`Conflict`](super::TxnError::Conflict).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConflictCause {
    /// An older transaction took its locks.
    Wound,
    /// It was the youngest in a cycle of waits, which the text describes.
    Deadlock(String),
    /// A row that it locked had changed since its snapshot.
    WriteConflict,
    /// A row that it had read without a lock has changed.
    ReadValidation,
    /// Its locks or votes were lost in a split, a change of leaders or a timeout.
    LostLocks,
    /// A snapshot lacks a write that may have been acknowledged before, and could not be moved.
    Uncertainty,
}

impl ConflictCause {
    /// The cause's name in errors and results.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Wound => "wound",
            Self::Deadlock(_) => "deadlock",
            Self::WriteConflict => "write_conflict",
            Self::ReadValidation => "read_validation",
            Self::LostLocks => "lost_locks",
            Self::Uncertainty => "uncertainty",
        }
    }
}
