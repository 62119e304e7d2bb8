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

/// What the holder of a lock needs of the table's definition until it commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Definition {
    Unused,
    Used,
    Changed,
}

/// The mode of a lock. Two modes conflict if their row locks do, if one writes a column that the
/// other reads, or if one changes a definition that the other uses. A transaction locks columns for
/// writing only during its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LockMode {
    pub(crate) row: Option<RowLock>,
    pub(crate) reads: Columns,
    pub(crate) writes: Columns,
    definition: Definition,
}

impl LockMode {
    /// Conflicts with nothing.
    pub const NONE: Self = Self::new(None, Columns::NONE);
    /// For a schema change. It conflicts with all locks except those that hold
    /// [under any definition](Self::under_any_definition).
    pub(crate) const ALTER: Self =
        Self { definition: Definition::Changed, ..Self::new(None, Columns::ALL) };
    pub(crate) const EXCLUSIVE: Self =
        Self { row: Some(RowLock::Update), writes: Columns::ALL, ..Self::ALTER };

    /// A lock for reading columns. A row lock of at least [`RowLock::Share`] covers all columns.
    #[must_use]
    pub const fn new(row: Option<RowLock>, reads: Columns) -> Self {
        let reads =
            if matches!(row, None | Some(RowLock::KeyShare)) { reads } else { Columns::ALL };
        let definition =
            if matches!(reads, Columns::NONE) { Definition::Unused } else { Definition::Used };
        Self { row, reads, writes: Columns::NONE, definition }
    }

    /// The same lock on rows, which lets the table's definition change. The holder must not rely on
    /// that definition after its statement.
    #[must_use]
    pub fn under_any_definition(self) -> Self {
        Self { definition: Definition::Unused, ..self }
    }

    pub(crate) fn changes_definition(self) -> bool {
        self.definition == Definition::Changed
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
            || self.changes_definition() && other.definition != Definition::Unused
            || other.changes_definition() && self.definition != Definition::Unused
    }

    pub(crate) fn union(self, other: Self) -> Self {
        let (reads, writes) = (self.reads.union(other.reads), self.writes.union(other.writes));
        let definition = self.definition.max(other.definition);
        Self { row: self.row.max(other.row), reads, writes, definition }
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
