//! What a lock protects, and which locks conflict.

use serde::{Deserialize, Serialize};

use super::columns::Columns;

/// PostgreSQL's row-level lock modes, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RowLock {
    /// Keeps others from deleting the row or changing its key.
    KeyShare,
    /// Keeps others from changing the row.
    Share,
    /// Announces a change that keeps the key.
    NoKeyUpdate,
    /// Announces any change.
    Update,
}

impl RowLock {
    fn conflicts(self, other: Self) -> bool {
        let (weaker, stronger) = (self.min(other), self.max(other));
        stronger == Self::Update || stronger == Self::NoKeyUpdate && weaker >= Self::Share
    }
}

/// The mode of a lock. Two modes conflict if their row locks do, or if one writes a column that the
/// other reads. A transaction locks columns for writing only during its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LockMode {
    pub(crate) row: Option<RowLock>,
    pub(crate) reads: Columns,
    pub(crate) writes: Columns,
}

impl LockMode {
    /// Conflicts with nothing.
    pub const NONE: Self = Self::new(None, Columns::NONE);
    pub(crate) const EXCLUSIVE: Self =
        Self { row: Some(RowLock::Update), reads: Columns::ALL, writes: Columns::ALL };

    /// A lock for reading columns. A row lock of at least [`RowLock::Share`] covers all columns.
    #[must_use]
    pub const fn new(row: Option<RowLock>, reads: Columns) -> Self {
        let reads =
            if matches!(row, None | Some(RowLock::KeyShare)) { reads } else { Columns::ALL };
        Self { row, reads, writes: Columns::NONE }
    }

    /// The lock for committing a change of these columns.
    pub(crate) fn writing(writes: Columns) -> Self {
        let row =
            if writes.overlaps(Columns::KEY) { RowLock::Update } else { RowLock::NoKeyUpdate };
        Self { writes, ..row.into() }
    }

    /// The columns that cannot change while the lock is held.
    #[must_use]
    pub fn reads(self) -> Columns {
        self.reads
    }

    pub(crate) fn conflicts(self, other: Self) -> bool {
        self.row.zip(other.row).is_some_and(|(own, other)| own.conflicts(other))
            || self.reads.overlaps(other.writes)
            || self.writes.overlaps(other.reads)
    }

    pub(crate) fn union(self, other: Self) -> Self {
        let (reads, writes) = (self.reads.union(other.reads), self.writes.union(other.writes));
        Self { row: self.row.max(other.row), reads, writes }
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        self.union(other) == self
    }
}

impl From<RowLock> for LockMode {
    fn from(row: RowLock) -> Self {
        Self::new(Some(row), Columns::KEY)
    }
}

/// Counts a transaction's savepoints, and so tells which locks a rollback to one releases. The locks
/// from before the first savepoint, and those of the commit, have the default value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LockSavepoint(pub(crate) u64);

impl LockSavepoint {
    /// A transaction's first savepoint.
    pub const FIRST: Self = Self(1);
}
