//! Collects a statement's changes: rows, their index entries, and the foreign key checks that they
//! require.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use meridian_sql_catalog::index_entries::{Entries, Pair, duplicate_entry};
use meridian_sql_catalog::{CatalogSnapshot, TableInfo, codec};
use meridian_sql_types::SqlError;
use meridian_txn::Mutation;

use super::key_map::KeyMap;
use super::violations::{duplicate_key, too_large};
use crate::bind::{BoundTable, Reference, RowEntries};
use crate::error_mapping::QueryError;
use crate::exec::rows::{RowSet, rows_of};
use crate::expr::Row;

/// The mutations of a statement, at most one per key.
pub(super) struct Changes {
    snapshot: Arc<CatalogSnapshot>,
    /// By the ids of their tables.
    rows: BTreeMap<u64, KeyMap<Change>>,
    entries: BTreeMap<Vec<u8>, Change>,
    bytes: usize,
    /// They take no more bytes than that.
    limit: usize,
    /// The keys that new rows refer to, each with the id of their table and the number of its foreign key.
    needs: BTreeMap<(Vec<u8>, u64, usize), Need>,
    /// By table, and by whether the rows were updated. Referential actions must see all rows of a group
    /// at once: a row that has followed one key could otherwise also follow the next.
    lost: BTreeMap<(u64, bool), Lost>,
    /// The new entries in the indexes of deferrable UNIQUE constraints.
    pub(super) unchecked: Vec<(Arc<TableInfo>, Vec<u8>)>,
    /// Whether the rows behind `needs` and `lost` were handed to the transaction already.
    pub(super) follows_writes: bool,
    /// The old and new keys of the rows whose primary keys change.
    pub(super) moved: Vec<[Vec<u8>; 2]>,
    /// The keys of removed entries of unique indexes, and of the updated rows that had them.
    pub(super) freed: Vec<Vec<u8>>,
}

/// A foreign key, and its values in a new row.
pub(super) type Need = (Arc<Reference>, Row);

/// Deleted rows, or rows with changed values, of a table that foreign keys refer to.
pub(super) struct Lost {
    pub(super) table: Arc<BoundTable>,
    pub(super) is_update: bool,
    /// The old and new values of the [referenced columns](BoundTable::referenced). A deleted row has no new ones.
    pub(super) rows: Vec<[Row; 2]>,
}

/// What becomes of a key.
#[derive(Default)]
struct Change {
    /// The statement read it and takes it away.
    removed: bool,
    /// The statement puts this there.
    new: Option<Vec<u8>>,
    /// Whether the write may replace a row that was not read.
    replaces: bool,
    /// While a unique index is made, another row may have the entry: only these go.
    own: Vec<Vec<u8>>,
}

impl Changes {
    /// None yet, and no more than so many bytes.
    pub(super) fn new(snapshot: &Arc<CatalogSnapshot>, limit: usize) -> Self {
        let (rows, entries, bytes, needs, lost, unchecked) = Default::default();
        Self {
            snapshot: Arc::clone(snapshot),
            rows,
            entries,
            bytes,
            limit,
            needs,
            lost,
            unchecked,
            follows_writes: false,
            moved: Vec::new(),
            freed: Vec::new(),
        }
    }

    /// Takes over what other changes require of foreign keys and deferrable constraints.
    pub(super) fn take_unchecked(&mut self, other: &mut Self) {
        self.needs.extend(std::mem::take(&mut other.needs));
        while let Some(lost) = other.next_lost() {
            self.lost_of(&lost.table, lost.is_update).extend(lost.rows);
        }
        self.unchecked.append(&mut other.unchecked);
        self.follows_writes = true;
    }

    /// The keys of the changed rows.
    pub(super) fn row_keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.rows.values().flat_map(KeyMap::iter).map(|(key, _)| key)
    }

    fn rows_of(&self, table: u64) -> impl Iterator<Item = (&Vec<u8>, &Change)> {
        self.rows.get(&table).into_iter().flat_map(KeyMap::iter)
    }

    /// How much there is to write.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn grow(&mut self, by: usize) -> Result<(), SqlError> {
        self.bytes += by;
        if self.bytes <= self.limit { Ok(()) } else { Err(too_large(self.limit)) }
    }

    /// Whether there is a change of a table's rows.
    pub(super) fn has(&self, table: u64) -> bool {
        self.rows.contains_key(&table)
    }

    /// The keys where a table has no row any more.
    pub(super) fn gone(&self, table: u64) -> impl Iterator<Item = &Vec<u8>> {
        let rows = self.rows_of(table);
        rows.filter(|(_, change)| change.removed && change.new.is_none()).map(|(key, _)| key)
    }

    /// The keys where a table had no row.
    pub(super) fn added(&self, table: u64) -> impl Iterator<Item = &Vec<u8>> {
        let rows = self.rows_of(table);
        rows.filter(|(_, change)| change.is_addition()).map(|(key, _)| key)
    }

    /// The keys, of rows and of entries, where there must be nothing yet; but for tables whose rows have new
    /// numbers for keys.
    pub(super) fn must_be_free(
        &self,
        is_numbered: impl Fn(u64) -> bool,
    ) -> impl Iterator<Item = &Vec<u8>> {
        let rows = self.rows.iter().filter(move |(table, _)| !is_numbered(**table));
        let all = rows.flat_map(|(_, rows)| rows.iter()).chain(&self.entries);
        all.filter(|(_, change)| change.is_addition()).map(|(key, _)| key)
    }

    /// Whether it adds an entry to a unique index.
    pub(super) fn adds_unique_entry(&self) -> bool {
        self.entries.values().any(Change::is_addition)
    }

    /// Whether there is something at a key when all is done, if the statement says.
    pub(super) fn holds(&self, relation: &TableInfo, key: &[u8]) -> Option<bool> {
        let change = match relation.index {
            Some(_) => self.entries.get(key),
            None => self.rows.get(&relation.id)?.get(key),
        };
        change.map(|change| change.new.is_some())
    }

    /// Those of a table's stored rows that the statement has not changed.
    pub(super) fn untouched(
        &self,
        table: &BoundTable,
        stored: Vec<RecordBatch>,
    ) -> Result<RowSet, QueryError> {
        let mut rows = RowSet::new(&codec::schema(&table.info));
        for row in stored.into_iter().flat_map(rows_of) {
            let row = row?;
            if self.holds(&table.info, &table.codec.key_of_row(&row)?).is_none() {
                rows.push(row)?;
            }
        }
        Ok(rows)
    }

    /// The rows that the statement has written to a table, selected by their keys and values.
    pub(super) fn written(
        &self,
        table: &BoundTable,
        is_wanted: impl Fn(&[u8], &Row) -> Result<bool, SqlError>,
    ) -> Result<RowSet, QueryError> {
        let mut rows = RowSet::new(&codec::schema(&table.info));
        for (key, change) in self.rows_of(table.info.id) {
            let Some(value) = &change.new else { continue };
            let row = table.codec.decode_scalars(key, value)?;
            if is_wanted(key, &row)? {
                rows.push(row)?;
            }
        }
        Ok(rows)
    }

    /// Inserts, replaces or deletes a row. `old` is a stored row with its key; its values are needed only
    /// if the table has indexes or is referenced, or if there is a new row.
    pub(super) fn write(
        &mut self,
        table: &Arc<BoundTable>,
        old: Option<(Vec<u8>, &[ScalarValue])>,
        new: Option<&[ScalarValue]>,
    ) -> Result<(), SqlError> {
        self.relate(table, old.as_ref().map(|(_, row)| *row), new)?;
        self.store(table, old, new)
    }

    /// Inserts a row whose index entries are known.
    pub(super) fn insert(
        &mut self,
        table: &Arc<BoundTable>,
        row: &[ScalarValue],
        entries: RowEntries,
    ) -> Result<(), SqlError> {
        self.relate(table, None, Some(row))?;
        self.add_row(table, row, None)?;
        for (index, entry) in table.indexes.iter().zip(entries) {
            entry.map_or(Ok(()), |entry| self.add_entry(&table.info, index, entry))?;
        }
        Ok(())
    }

    /// Inserts rows without searching for each key. Does nothing and returns false unless their keys ascend
    /// from the last changed one, they fit, and they need neither index entries nor foreign key checks.
    pub(super) fn append(&mut self, table: &BoundTable, rows: &[Row]) -> Result<bool, SqlError> {
        if rows.is_empty() || !table.indexes.is_empty() || !table.references.is_empty() {
            return Ok(false);
        }
        let last = self.rows.get(&table.info.id).and_then(KeyMap::last_key);
        let (mut added, mut bytes) = (Vec::<(Vec<u8>, Change)>::with_capacity(rows.len()), 0);
        for row in rows {
            let (key, value) = table.codec.encode_scalars(row)?;
            bytes += key.len() + value.len();
            let previous = added.last().map(|it| &it.0).or(last);
            if previous >= Some(&key) || self.bytes + bytes > self.limit {
                return Ok(false);
            }
            added.push((key, Change { new: Some(value), ..Change::default() }));
        }
        self.bytes += bytes;
        self.rows.entry(table.info.id).or_default().append(added);
        Ok(true)
    }

    /// Undoes the write of a row by this statement. [`Self::rewrite`] must follow.
    pub(super) fn withdraw(
        &mut self,
        table: &BoundTable,
        row: &[ScalarValue],
    ) -> Result<(), SqlError> {
        let key = table.codec.key_of_row(row)?;
        for index in &table.indexes {
            if let Some(((entry, _), _)) = index.of_row(row, &key)? {
                // An entry that the statement has not written was there before.
                self.entries
                    .entry(entry)
                    .or_insert_with(|| Change { removed: true, ..Change::default() })
                    .new = None;
            }
        }
        self.row(table, key).new = None;
        Ok(())
    }

    /// Replaces or deletes a withdrawn row.
    pub(super) fn rewrite(
        &mut self,
        table: &Arc<BoundTable>,
        old: &[ScalarValue],
        new: Option<&[ScalarValue]>,
    ) -> Result<(), SqlError> {
        self.relate(table, Some(old), new)?;
        self.store(table, None, new)
    }

    fn row(&mut self, table: &BoundTable, key: Vec<u8>) -> &mut Change {
        self.rows.entry(table.info.id).or_default().entry(key)
    }

    fn lost_of(&mut self, table: &Arc<BoundTable>, is_update: bool) -> &mut Vec<[Row; 2]> {
        let none = || Lost { table: Arc::clone(table), is_update, rows: Vec::new() };
        &mut self.lost.entry((table.info.id, is_update)).or_insert_with(none).rows
    }

    /// Records what a change requires of foreign keys. An unchanged reference was checked before.
    fn relate(
        &mut self,
        table: &Arc<BoundTable>,
        old: Option<&[ScalarValue]>,
        new: Option<&[ScalarValue]>,
    ) -> Result<(), SqlError> {
        for (number, reference) in table.references.iter().enumerate().filter(|_| new.is_some()) {
            let [old, new] = [old, new].map(|row| row.map(|row| reference.values_of(row)));
            if old != new
                && let Some(values) = new
                && let Some(key) = reference.key_for(&values)?
            {
                self.needs.insert((key, table.info.id, number), (Arc::clone(reference), values));
            }
        }
        if table.referenced.is_empty() {
            return Ok(());
        }
        let referenced = |row: &[ScalarValue]| -> Row {
            table.info.positions_of(&table.referenced).map(|at| row[at].clone()).collect()
        };
        let both = old.map(|old| [referenced(old), new.map_or_default(referenced)]);
        if let Some(both) = both.filter(|[old, new]| old != new) {
            self.lost_of(table, new.is_some()).push(both);
        }
        Ok(())
    }

    /// Records the mutations of a row and its index entries. Entries that stay the same are not written.
    fn store(
        &mut self,
        table: &BoundTable,
        old: Option<(Vec<u8>, &[ScalarValue])>,
        new: Option<&[ScalarValue]>,
    ) -> Result<(), SqlError> {
        let old_key = old.as_ref().map(|(key, _)| key);
        let added = new.map(|row| self.add_row(table, row, old_key)).transpose()?.zip(new);
        let keeps_key = added.as_ref().map(|(key, _)| key) == old_key;
        for index in &table.indexes {
            let [old, new] = [&old, &added]
                .map(|it| it.as_ref().map_or(Ok(None), |(key, row)| index.of_row(row, key)));
            let (old, new) = (old?, new?);
            if let Some(((entry, _), _)) = old.as_ref().filter(|_| index.are_unique())
                && new.as_ref().is_none_or(|((own, _), _)| own != entry)
            {
                self.freed
                    .extend([entry].into_iter().chain(old_key.filter(|_| keeps_key)).cloned());
            }
            if old != new {
                old.map_or(Ok(()), |(entry, _)| self.remove_entry(index, entry))?;
                new.map_or(Ok(()), |(entry, _)| self.add_entry(&table.info, index, entry))?;
            }
        }
        if let Some((key, _)) = old.filter(|_| !keeps_key) {
            self.moved.extend(added.map(|(new, _)| [key.clone(), new]));
            self.grow(key.len())?;
            self.row(table, key).removed = true;
        }
        Ok(())
    }

    /// Records a new version of a row, and returns its key. It replaces the old one if that has the same key.
    fn add_row(
        &mut self,
        table: &BoundTable,
        row: &[ScalarValue],
        old_key: Option<&Vec<u8>>,
    ) -> Result<Vec<u8>, SqlError> {
        let (key, value) = table.codec.encode_scalars(row)?;
        self.grow(key.len() + value.len())?;
        let change = self.row(table, key.clone());
        change.removed |= old_key == Some(&key);
        match change.new.replace(value) {
            Some(_) => Err(duplicate_key(&self.snapshot, &table.info, &key)),
            None => Ok(key),
        }
    }

    fn add_entry(
        &mut self,
        table: &TableInfo,
        entries: &Entries,
        (key, value): Pair,
    ) -> Result<(), SqlError> {
        self.grow(key.len() + value.len())?;
        let change = self.entries.entry(key.clone()).or_default();
        if change.new.replace(value).is_some() {
            return Err(duplicate_entry(table, &entries.index, &key));
        }
        // The entry of an index that is not unique includes the row's key, so it is never another row's.
        change.replaces = !entries.are_unique();
        if entries.index.index.is_some_and(|index| index.constraint && !index.unique) {
            self.unchecked.push((Arc::clone(&entries.index), key));
        }
        Ok(())
    }

    fn remove_entry(&mut self, entries: &Entries, (key, value): Pair) -> Result<(), SqlError> {
        self.grow(key.len())?;
        let change = self.entries.entry(key).or_default();
        change.removed = true;
        if entries.index.index.is_some_and(|info| info.unique && !info.ready) {
            change.own.push(value);
        }
        Ok(())
    }

    /// The entries that may be another row's.
    pub(super) fn doubtful(&self) -> Vec<Vec<u8>> {
        let doubtful = self.entries.iter().filter(|(_, change)| !change.own.is_empty());
        doubtful.map(|(key, _)| key.clone()).collect()
    }

    /// What is there under the key of a doubtful entry.
    pub(super) fn settle(&mut self, key: &[u8], there: &[u8]) {
        if let Some(change) = self.entries.get_mut(key)
            && !change.own.iter().any(|own| own == there)
        {
            change.removed = false;
        }
    }

    /// The next removed rows whose referencing rows have not been checked.
    pub(super) fn next_lost(&mut self) -> Option<Lost> {
        self.lost.pop_last().map(|(_, lost)| lost)
    }

    pub(super) fn has_lost_keys(&self) -> bool {
        !self.lost.is_empty()
    }

    /// The keys that must exist, with the constraints that require them. A write that the statement
    /// has undone may have added one.
    pub(super) fn needs(&self) -> impl Iterator<Item = (&Vec<u8>, &Need)> {
        self.needs.iter().map(|((place, ..), need)| (place, need))
    }

    /// In the order of the keys, the rows first.
    pub(super) fn finish(self) -> impl Iterator<Item = Mutation> {
        let mutation = |(key, change): (Vec<u8>, Change)| {
            let addition = change.is_addition();
            match (change.removed, change.new) {
                (_, Some(value)) if addition => Some(Mutation::Insert { key, value }),
                (_, Some(value)) => Some(Mutation::Put { key, value }),
                (true, None) => Some(Mutation::Delete { key }),
                (false, None) => None,
            }
        };
        let rows = self.rows.into_values().flat_map(KeyMap::into_entries);
        rows.chain(self.entries).filter_map(mutation)
    }
}

impl Change {
    fn is_addition(&self) -> bool {
        !self.removed && !self.replaces && self.new.is_some()
    }
}
