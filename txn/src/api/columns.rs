//! Sets of columns, by which the reads and writes of one row conflict.
//!
//! A reader names the columns that it uses. The columns of a write are found by comparing the two
//! stored versions, so they include generated columns and the effects of referential actions.

use meridian_storage::row_value::{Reader, ValueError};
use meridian_storage::{DataSnapshot, Direction, KeyRange, StorageError};
use meridian_truetime::{Timestamp, mutants};
use serde::{Deserialize, Serialize};

/// A set of a row's columns. Ids that differ by a multiple of 62 count as the same column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Columns(u64);

impl Columns {
    pub(crate) const NONE: Self = Self(0);
    /// The row's existence and its key, which only an insert or a deletion changes.
    pub const KEY: Self = Self(1);
    /// The row's timestamp, which every write changes. Only a reader of [`Self::ALL`] depends on it.
    const VERSION: Self = Self(2);
    /// The whole row.
    pub const ALL: Self = Self(u64::MAX);

    /// The key, and the columns with these ids.
    pub fn of(ids: impl IntoIterator<Item = u32>) -> Self {
        ids.into_iter().fold(Self::KEY, Self::with)
    }

    fn with(self, id: u32) -> Self {
        Self(self.0 | 4 << (id % 62))
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The columns that change when a row's value is replaced. A value without columns changes as a
    /// whole.
    pub(crate) fn changed(old: &[u8], new: &[u8]) -> Self {
        Self::compare(old, new).unwrap_or(Self::ALL)
    }

    fn compare(old: &[u8], new: &[u8]) -> Result<Self, ValueError> {
        let mut readers = [Reader::new(old)?, Reader::new(new)?];
        let mut heads = [readers[0].column()?, readers[1].column()?];
        let mut changed = Self::VERSION;
        while let Some(id) = heads.iter().flatten().map(|(id, _)| *id).min() {
            // A generated column follows the columns that it is computed from.
            let is_missed = mutants::is("generated-column-not-written") && changed != Self::VERSION;
            if heads[0] != heads[1] && !is_missed {
                changed = changed.with(id);
            }
            for (head, reader) in heads.iter_mut().zip(&mut readers) {
                if head.is_some_and(|(own, _)| own == id) {
                    *head = reader.column()?;
                }
            }
        }
        Ok(changed)
    }

    /// Whether a read of these columns of `range` at `since` is outdated at `until`.
    pub(crate) fn differ(
        self,
        view: &DataSnapshot,
        range: &KeyRange,
        since: Timestamp,
        until: Timestamp,
    ) -> Result<bool, StorageError> {
        let is_written = view.changed_between(range, since, until.next())?;
        if !is_written || self == Self::ALL {
            return Ok(is_written);
        }
        let mut new_rows = view.scan(range, until, Direction::Forward)?;
        for old in view.scan(range, since, Direction::Forward)? {
            let (old, Some(new)) = (old?, new_rows.next().transpose()?) else { return Ok(true) };
            if old.key != new.key
                || old.ts != new.ts && self.overlaps(Self::changed(&old.value, &new.value))
            {
                return Ok(true);
            }
        }
        Ok(new_rows.next().transpose()?.is_some())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use meridian_storage::row_value::{Stored, Writer};
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    fn value(row: &BTreeMap<u32, i64>) -> Vec<u8> {
        let mut writer = Writer::with_capacity(0);
        row.iter().for_each(|(id, value)| writer.put(*id, Stored::Int(*value)));
        writer.finish()
    }

    proptest! {
        #[test]
        fn a_write_conflicts_with_the_readers_of_changed_columns(
            old in btree_map(1..8_u32, 0..2_i64, 0..7),
            new in btree_map(1..8_u32, 0..2_i64, 0..7),
        ) {
            let changed = Columns::changed(&value(&old), &value(&new));
            prop_assert!(changed.overlaps(Columns::ALL));
            for id in 1..8 {
                prop_assert_eq!(changed.overlaps(Columns::of([id])), old.get(&id) != new.get(&id));
            }
        }
    }

    #[test]
    fn an_opaque_value_changes_as_a_whole() {
        assert_eq!(Columns::changed(b"a", b"a"), Columns::ALL);
    }
}
