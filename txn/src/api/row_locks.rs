//! Requests to lock the rows of a snapshot, and their results.
//!
//! A change of a row's key deletes it and inserts another. So that a waiting statement can follow the
//! row, the writer also leaves a *forwarding tombstone*: it deletes the key that consists of the old
//! key, a zero byte and the new key. No read sees a tombstone, and garbage collection removes it.

use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::data::Row;
use super::lock_mode::LockMode;

/// How to lock rows of one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RowLockRequest {
    /// The table's id, and the schema version that the statement was planned under.
    pub planned: (u64, u64),
    /// The statement's snapshot.
    pub snapshot: Timestamp,
    /// A row counts as changed if a column that this mode reads has changed.
    pub mode: LockMode,
    /// Whether [`LockedRow::Unchanged`] includes the row's value.
    pub returns_unchanged: bool,
    /// Whether an uncertain version of a row that the snapshot has is an error, instead of a change.
    pub(crate) is_repeatable: bool,
}

impl RowLockRequest {
    /// A request that returns all values.
    #[must_use]
    pub fn new(planned: (u64, u64), snapshot: Timestamp, mode: LockMode) -> Self {
        Self { planned, snapshot, mode, returns_unchanged: true, is_repeatable: false }
    }
}

/// What has become of a row since a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockedRow {
    /// The snapshot has no such row, so nothing was locked.
    Absent,
    /// The row as the snapshot has it.
    Unchanged(Row),
    /// The row's newest version, which may have another key.
    Changed(Row),
    /// The row no longer exists, and is not locked.
    Deleted,
}

/// A leader's result for one key, with the targets and timestamps of its forwarding tombstones.
pub(crate) type Found = (LockedRow, Vec<(Vec<u8>, Timestamp)>);

/// How the forwarding tombstones of a key begin. The key of an interleaved row continues with a table's
/// id instead, whose first byte is never zero.
pub(crate) fn forwarding_prefix(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
