//! Changes that are committed but not yet in the data file.
//!
//! The maps are persistent: a snapshot is a cheap clone, and a later write copies only its path.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use meridian_truetime::Timestamp;
use redb::{Key, WriteTransaction};

use super::RECORDS;
use super::provisional::{PROVISIONAL, note_versions};
use super::rowkey::{RowKey, encode, split};
use super::small_key::SmallKey;
use super::tables::Tables;
use crate::compaction::count_removed;
use crate::range::KeyRange;

/// About how much memory an entry takes beside its key and value.
pub(super) const ENTRY_OVERHEAD: usize = 96;

/// `None` is a tombstone, or a record that was deleted.
pub(super) type Value = Option<Arc<[u8]>>;

/// A version's key, in the order of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position(pub(super) SmallKey);

impl Position {
    pub(super) fn of(key: &[u8], ts: Timestamp) -> Self {
        Self(encode(key, ts).as_slice().into())
    }
}

impl Ord for Position {
    fn cmp(&self, other: &Self) -> Ordering {
        RowKey::compare(&self.0, &other.0)
    }
}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Memtable {
    pub(super) rows: OrdMap<Position, Value>,
    records: OrdMap<SmallKey, Value>,
    bytes: usize,
}

impl Memtable {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.records.is_empty()
    }

    /// About how much memory it takes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn put_row(&mut self, position: &[u8], value: Option<&[u8]>) {
        let old = self.rows.insert(Position(position.into()), value.map(Arc::from));
        self.count(position, value, old);
    }

    pub(super) fn put_record(&mut self, name: &[u8], value: Option<&[u8]>) {
        let old = self.records.insert(name.into(), value.map(Arc::from));
        self.count(name, value, old);
    }

    /// Removes the deletion of a record that no older layer holds.
    pub(super) fn drop_deletion(&mut self, name: &[u8]) {
        if self.record(name) == Some(&None) {
            self.records.remove(name);
            self.bytes -= name.len() + ENTRY_OVERHEAD;
        }
    }

    fn count(&mut self, key: &[u8], new: Option<&[u8]>, old: Option<Value>) {
        let size = |value: Option<&[u8]>| key.len() + value.map_or(0, <[u8]>::len) + ENTRY_OVERHEAD;
        self.bytes = self.bytes + size(new) - old.map_or(0, |old| size(old.as_deref()));
    }

    /// The last change of a record, if there is one.
    pub(super) fn record(&self, name: &[u8]) -> Option<&Value> {
        self.records.get(name)
    }

    /// The changes of the records whose names begin with `prefix`.
    pub(super) fn records<'m>(
        &'m self,
        prefix: &'m [u8],
    ) -> impl Iterator<Item = (SmallKey, Value)> + 'm {
        let from = self.records.range::<_, [u8]>((Bound::Included(prefix), Bound::Unbounded));
        let within = from.take_while(move |(name, _)| name.starts_with(prefix));
        within.map(|(name, value)| (name.clone(), value.clone()))
    }

    /// Whether all its versions in a range are provisional rows.
    pub(super) fn is_provisional(&self, range: &KeyRange) -> bool {
        let from = self.rows.range(Position::of(&range.start, Timestamp::MAX)..);
        let versions = from.map(|(position, _)| split(&position.0));
        versions.take_while(|(key, _)| range.contains(key)).all(|(_, ts)| ts == PROVISIONAL)
    }

    pub(super) fn write_to(&self, transaction: &WriteTransaction) -> Result<(), redb::Error> {
        let versions = self.rows.iter().map(|(position, value)| (&*position.0, value.as_deref()));
        Tables::open(transaction)?.put_sorted(&versions.collect::<Vec<_>>())?;
        note_versions(transaction, self.rows.keys().map(|position| split(&position.0)))?;
        let mut records = transaction.open_table(RECORDS)?;
        let mut removed = 0;
        for (name, value) in &self.records {
            match value {
                Some(value) => drop(records.insert(&**name, &**value)?),
                None => {
                    removed += records.remove(&**name)?.map_or(0, |old| old.value().len() as u64);
                }
            }
        }
        if removed > 0 {
            count_removed(transaction, removed)?;
        }
        Ok(())
    }
}
