//! Changes the versions in the file, which are divided between the table of rows and the [`history`].

use std::ops::Bound;

use meridian_truetime::Timestamp;
use redb::{Key, ReadableTable, Table, TableDefinition, TableHandle, Value, WriteTransaction};

use super::ROWS;
use super::estimate::weight;
use super::history::{self, HISTORY, History, Pending, Replaced};
use super::insertion::insert_all;
use super::rowkey::{RowKey, encode, split};
use super::scan::bounds;
use super::stored_value::{EncodedValue, StoredValue};
use crate::range::KeyRange;

/// A larger row stays when it is replaced. It has a page of its own, so it does not spread the others.
const MAX_MOVED_ROW: usize = 4 << 10;
/// Replaced versions are written to the history when they take this much memory.
const MAX_PENDING: usize = 8 << 20;

/// A version's [position](super::rowkey), and its row unless it is a tombstone.
type NewVersion<'v> = (&'v [u8], Option<&'v [u8]>);

/// The tables of versions, open for writing.
pub(super) struct Tables<'t> {
    rows: Table<'t, RowKey, StoredValue<'static>>,
    history: History<'t>,
}

/// Whether the version with the row `old` moves to the history when `new` replaces it.
fn moves(old: Option<&[u8]>, new: Option<&[u8]>) -> bool {
    new.is_some() && old.is_some_and(|old| old.len() <= MAX_MOVED_ROW)
}

/// The timestamp of the last version of a key before `end` in the table of rows, if that is linked.
pub(super) fn link_before(
    rows: &impl ReadableTable<RowKey, StoredValue<'static>>,
    key: &[u8],
    end: Bound<&[u8]>,
) -> Result<Option<Timestamp>, redb::Error> {
    let first = encode(key, Timestamp::MAX);
    let last = rows.range((Bound::Included(&*first), end))?.next_back().transpose()?;
    Ok(last.filter(|(_, value)| value.value().is_linked).map(|(it, _)| split(it.value()).1))
}

/// The position of the newest version of the first key from `key` on.
fn first_from<V: Value + 'static>(
    rows: &Table<'_, RowKey, V>,
    key: &[u8],
) -> Result<Option<Vec<u8>>, redb::Error> {
    let first = encode(key, Timestamp::MAX);
    let found = rows.range(first.as_slice()..)?.next().transpose()?;
    Ok(found.map(|(position, _)| position.value().to_vec()))
}

/// Inserts encoded versions whose keys ascend from `first` to `last`, as in a bulk load. If a stored key lies
/// among them, they may replace versions: it then inserts nothing, and returns false. No [`Tables`] may be open.
pub(super) fn put_in_gap<'v>(
    transaction: &WriteTransaction,
    (first, last): (&[u8], &[u8]),
    versions: impl Iterator<Item = (&'v [u8], &'v [u8])>,
) -> Result<bool, redb::Error> {
    let mut rows = transaction.open_table(TableDefinition::<_, EncodedValue>::new(ROWS.name()))?;
    let is_gap = first_from(&rows, first)?.is_none_or(|stored| last < split(&stored).0);
    if is_gap {
        insert_all(&mut rows, versions)?;
    }
    Ok(is_gap)
}

impl<'t> Tables<'t> {
    pub(super) fn open(transaction: &'t WriteTransaction) -> Result<Self, redb::Error> {
        Ok(Self { rows: transaction.open_table(ROWS)?, history: transaction.open_table(HISTORY)? })
    }

    /// Inserts or replaces versions, in any order. Of those with one position, the last counts.
    pub(super) fn put<'v>(
        &mut self,
        versions: impl Iterator<Item = NewVersion<'v>>,
    ) -> Result<(), redb::Error> {
        let mut versions: Vec<_> = versions.collect();
        // The sort is stable, and `dedup_by` keeps the first.
        versions.reverse();
        versions.sort_by(|a, b| RowKey::compare(a.0, b.0));
        versions.dedup_by(|a, b| a.0 == b.0);
        self.put_sorted(&versions)
    }

    /// Inserts or replaces versions whose positions ascend.
    pub(super) fn put_sorted(&mut self, versions: &[NewVersion<'_>]) -> Result<(), redb::Error> {
        let (mut inserted, mut pending) = (Vec::new(), Pending::default());
        let Some((first, _)) = versions.first() else { return Ok(()) };
        // New keys that lie in one gap of the table share a seek.
        let mut next_stored = first_from(&self.rows, split(first).0)?;
        for of_key in versions.chunk_by(|a, b| split(a.0).0 == split(b.0).0) {
            let (oldest, oldest_row) = of_key[of_key.len() - 1];
            let (key, oldest_ts) = split(oldest);
            if next_stored.as_ref().is_some_and(|it| split(it).0 < key) {
                next_stored = first_from(&self.rows, key)?;
            }
            let newest = next_stored.as_deref().filter(|it| split(it).0 == key);
            if newest.is_some_and(|it| split(it).1 >= oldest_ts) {
                for &(position, row) in of_key {
                    self.restore_chain_around(position)?;
                    inserted.push((position, StoredValue { row, is_linked: false }));
                }
                continue;
            }
            let replaced =
                newest.map(|it| self.take_replaced(it, oldest_row)).transpose()?.flatten();
            let has_replaced = replaced.is_some();
            if let Some(version) = replaced {
                pending.push(key, oldest_ts, version);
            }
            // The timestamp of the previous iteration's version, if that is linked.
            let mut link = None;
            for (index, &(position, row)) in of_key.iter().enumerate() {
                let is_linked = of_key.get(index + 1).map_or(has_replaced, |it| moves(it.1, row));
                let (ts, value) = (split(position).1, StoredValue { row, is_linked });
                match link.zip(row) {
                    Some((link, row)) => {
                        pending.push(key, link, Replaced { ts, is_linked, row: row.into() });
                    }
                    // Its page has just been written, and has room.
                    None if has_replaced => drop(self.rows.insert(position, value)?),
                    None => inserted.push((position, value)),
                }
                link = is_linked.then_some(ts);
            }
            if pending.bytes() >= MAX_PENDING {
                std::mem::take(&mut pending).write_to(&mut self.history)?;
            }
        }
        insert_all(&mut self.rows, inserted.into_iter())?;
        pending.write_to(&mut self.history)
    }

    /// Removes a version from the table of rows, if it [`moves`] when `new` replaces it.
    fn take_replaced(
        &mut self,
        position: &[u8],
        new: Option<&[u8]>,
    ) -> Result<Option<Replaced<'static>>, redb::Error> {
        if new.is_none() || !self.rows.get(position)?.is_some_and(|it| moves(it.value().row, new)) {
            return Ok(None);
        }
        Ok(self.rows.remove(position)?.and_then(|old| {
            let StoredValue { row, is_linked } = old.value();
            Some(Replaced { ts: split(position).1, is_linked, row: row?.to_vec().into() })
        }))
    }

    /// If a new version may belong within a chain, moves that chain back to the table of rows. Commits
    /// arrive in order, but the batches of a replica's snapshot bring a key's newest versions first.
    fn restore_chain_around(&mut self, position: &[u8]) -> Result<(), redb::Error> {
        let (key, _) = split(position);
        let Some(ts) = link_before(&self.rows, key, Bound::Included(position))? else {
            return Ok(());
        };
        let row = self.rows.get(encode(key, ts).as_slice())?;
        let row = row.and_then(|it| it.value().row.map(<[u8]>::to_vec));
        let mut next = row.map(|row| Replaced { ts, is_linked: true, row: row.into() });
        while let Some(Replaced { ts, is_linked, row }) = next.take() {
            let value = StoredValue { row: Some(&row), is_linked: false };
            self.rows.insert(encode(key, ts).as_slice(), value)?;
            if is_linked {
                next = history::take_previous(&mut self.history, key, ts)?;
            }
        }
        Ok(())
    }

    pub(super) fn is_vacant(&self, range: &KeyRange) -> Result<bool, redb::Error> {
        Ok(first_from(&self.rows, &range.start)?.is_none_or(|it| !range.contains(split(&it).0)))
    }

    /// Removes all versions of a range, and returns their size.
    pub(super) fn clear(&mut self, range: &KeyRange) -> Result<u64, redb::Error> {
        self.retain(range, (Timestamp::MAX, None), |_, _, _| Ok(false))
    }

    /// Removes the versions of a range at `ts`, which must be the oldest of their keys. Returns their size.
    pub(super) fn remove_at(
        &mut self,
        range: &KeyRange,
        ts: Timestamp,
    ) -> Result<u64, redb::Error> {
        self.retain(range, (Timestamp::MAX, Some(ts)), |_, position, _| Ok(split(position).1 != ts))
    }

    /// See [`WriteBatch::collect_garbage`](super::WriteBatch::collect_garbage). Returns the size of
    /// what was removed.
    pub(super) fn collect_garbage(
        &mut self,
        range: &KeyRange,
        horizon: Timestamp,
    ) -> Result<u64, redb::Error> {
        // The key whose newest version at or below the horizon has passed by: the rest is garbage.
        let mut settled: Option<Vec<u8>> = None;
        // The position of the last version above the horizon, if that is linked.
        let mut linked = Vec::new();
        self.retain(range, (horizon, None), move |history, position, value| {
            let (key, ts) = split(position);
            if ts > horizon {
                linked.clear();
                linked.extend_from_slice(if value.is_linked { position } else { &[] });
                return Ok(true);
            }
            if settled.as_deref() == Some(key) {
                return Ok(false);
            }
            key.clone_into(settled.get_or_insert_default());
            let (linked_key, link) = split(&linked);
            let is_replaced = !linked.is_empty()
                && linked_key == key
                && history::find(history, key, link, horizon)?.is_some();
            Ok(value.row.is_some() && !is_replaced)
        })
    }

    /// Removes from a range the versions in the table of rows that `keep` refuses, and those in the
    /// history that [`history::remove`] selects. Returns their size.
    fn retain(
        &mut self,
        range: &KeyRange,
        (through, only): (Timestamp, Option<Timestamp>),
        mut keep: impl FnMut(&History<'_>, &[u8], StoredValue<'_>) -> Result<bool, redb::Error>,
    ) -> Result<u64, redb::Error> {
        let (mut removed, mut has_links, mut failure) = (0, false, None);
        let (start, end) = bounds(range);
        let positions = (start.as_ref().map(Vec::as_slice), end.as_ref().map(Vec::as_slice));
        self.rows.retain_in(positions, |position, value| {
            let is_kept = keep(&self.history, position, value).unwrap_or_else(|error| {
                failure.get_or_insert(error);
                true
            });
            has_links |= value.is_linked;
            removed += if is_kept { 0 } else { weight(split(position).0, value.row) };
            is_kept
        })?;
        failure.map_or(Ok(()), Err)?;
        if has_links {
            removed += history::remove(&mut self.history, range, through, only)?;
        }
        Ok(removed)
    }
}
