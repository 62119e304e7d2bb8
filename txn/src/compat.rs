//! Aliases for public items that have moved or were renamed, so that code written for earlier
//! releases still compiles, and conversions between released types and their successors.

use meridian_truetime::Timestamp;

use crate::api::{
    Columns, CommitKind, CommitPath, CommitProtocol, ConflictCause, LockMode, Mode, Protocol,
    RowLock, TimestampSource, TxnError,
};

#[doc(hidden)]
pub use crate::failpoints as points;

#[doc(hidden)]
pub mod locks {
    pub use crate::api::{Age, Lock, LockEpoch as Hold, Mode, TxnId, TxnMeta as Stamp};
    pub use crate::spanner::locks::{Effect, LockTable, RequestId, WaitPolicy as Patience};
}

#[doc(hidden)]
pub mod oracle {
    pub use crate::spanner::timestamps::TabletTimestamps as Oracle;
}

#[doc(hidden)]
pub mod rest {
    pub use crate::convergence::{replicas, wait as settle};
}

#[doc(hidden)]
pub use crate::{
    CHUNK_BYTES as PIECE, LockEpoch as Hold, OnePhaseTxn as WholeTxn, TxnMeta as Stamp,
};

#[doc(hidden)]
impl oracle::Oracle {
    #[must_use]
    pub fn floor(&self) -> Timestamp {
        self.high_water_mark()
    }

    pub fn promise(&mut self, at: Timestamp) {
        self.raise_high_water_mark(at);
    }

    pub fn vote(&mut self) -> Timestamp {
        self.assign_prepare()
    }

    pub fn learn(&mut self, at: Timestamp) {
        self.record_commit(at);
    }

    pub fn absorb(&mut self, at_least: Timestamp) -> Timestamp {
        self.assign_merge(at_least)
    }

    pub fn inherited(&mut self, last_applied: Timestamp) {
        self.release_inherited(last_applied);
    }
}

pub(crate) mod failpoint_names {
    pub use crate::failpoints::{
        BEFORE_SPLIT as ALONE, DUPLICATE_COMMIT as AGAIN, LOCKS_RESTORED as TAKEN_UP,
        NEW_LEADER as LEADS, OUTCOME_RECEIVED as TOLD, PREPARE_REQUESTED as ASKED,
        REEXECUTES as REPEATS, RESTORED as COPIED, STAGES_CHUNK as KEEPS,
        STATUS_REQUESTED as INQUIRED, WOUND_REQUESTED as PRESSED,
    };
}

impl From<CommitProtocol> for Protocol {
    fn from(protocol: CommitProtocol) -> Self {
        match protocol {
            CommitProtocol::CommitWait => Self::CommitWait,
            CommitProtocol::TwoPhase => Self::TwoPhase,
            CommitProtocol::Calvin => Self::Calvin,
        }
    }
}

/// Logs and messages record only whether a commit has commit wait. `TwoPhase` stands for the one other
/// source of timestamps that a cluster has.
impl From<Protocol> for CommitProtocol {
    fn from(protocol: Protocol) -> Self {
        match protocol.mechanisms().map(|it| it.timestamps) {
            Some(TimestampSource::TrueTime) => Self::CommitWait,
            Some(_) => Self::TwoPhase,
            None => Self::Calvin,
        }
    }
}

impl From<Mode> for LockMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Shared => Self::new(None, Columns::ALL),
            Mode::Update => RowLock::NoKeyUpdate.into(),
            Mode::Exclusive => Self::EXCLUSIVE,
        }
    }
}

/// The mode that protects at least the same data. Logs and `meridian.locks` have only these.
impl From<LockMode> for Mode {
    fn from(mode: LockMode) -> Self {
        match mode.row {
            _ if mode.writes != Columns::NONE || mode.changes_definition() => Self::Exclusive,
            Some(RowLock::NoKeyUpdate | RowLock::Update) => Self::Update,
            Some(RowLock::KeyShare | RowLock::Share) | None => Self::Shared,
        }
    }
}

/// `TxnError::Conflict` cannot gain a field, so a leader sends a cause as a refusal with this prefix.
/// The transaction's gateway records the cause, and returns `Conflict`.
const CONFLICT: &str = "conflict: ";

impl ConflictCause {
    pub(crate) fn into_error(self) -> TxnError {
        let message = format!("{CONFLICT}{}", self.name());
        let hint = if let Self::Deadlock(cycle) = self { Some(cycle) } else { None };
        TxnError::Refused { message, hint }
    }

    pub(crate) fn of(error: &TxnError) -> Option<Self> {
        let TxnError::Refused { message, hint } = error else { return None };
        let name = message.strip_prefix(CONFLICT)?;
        let deadlock = Self::Deadlock(hint.clone().unwrap_or_default());
        let all =
            [Self::Wound, deadlock, Self::WriteConflict, Self::ReadValidation, Self::LostLocks];
        all.into_iter().find(|cause| cause.name() == name)
    }
}

/// In the same way, a leader sends the timestamp at which an uncertain read must restart.
const UNCERTAIN: &str = "uncertain up to ";

impl TxnError {
    pub(crate) fn uncertain(at: Timestamp) -> Self {
        Self::Refused { message: format!("{UNCERTAIN}{}", at.as_nanos()), hint: None }
    }

    pub(crate) fn as_uncertain(&self) -> Option<Timestamp> {
        let Self::Refused { message, .. } = self else { return None };
        message.strip_prefix(UNCERTAIN)?.parse().ok().map(Timestamp::from_nanos)
    }
}

impl From<CommitKind> for CommitPath {
    fn from(kind: CommitKind) -> Self {
        match kind {
            CommitKind::ReadOnly => Self::ReadOnly,
            CommitKind::OneTablet => Self::OneTablet,
            CommitKind::OneEntry => Self::OneEntry,
            CommitKind::TwoPhase | CommitKind::Parallel => Self::TwoPhase,
            CommitKind::Sequenced => Self::Sequenced,
        }
    }
}

impl CommitKind {
    /// The name that SQL clients see in `meridian.last_commit`.
    #[must_use]
    pub fn name(self) -> &'static str {
        if self == Self::Parallel { "parallel_commit" } else { CommitPath::from(self).name() }
    }
}
