//! Collects a statement's changes: rows, their index entries, and the foreign key checks that they
//! require.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, BooleanArray};
use datafusion::arrow::compute::{concat, filter};
use meridian_sql_catalog::index_entries::{Entries, Pair, duplicate_entry};
use meridian_sql_catalog::{CatalogSnapshot, TableInfo, codec};
use meridian_sql_types::SqlError;
use meridian_sql_types::row::RowCodec;
use meridian_txn::Mutation;

use super::foreign_keys::{Target, select};
use super::violations::{check_nulls, duplicate_key, too_large};
use crate::error_mapping::sql_error;
use crate::plan::Scope;
use crate::plan::compiled::stored;

/// The mutations of a statement, at most one per key.
pub(super) struct Changes {
    /// By their tables.
    rows: BTreeMap<u64, BTreeMap<Vec<u8>, Change>>,
    entries: BTreeMap<Vec<u8>, Change>,
    bytes: usize,
    /// They take no more bytes than that.
    limit: usize,
    /// Where something has to be when all is done, because rows refer to it: by the place, the table that
    /// refers to it, and which of its foreign keys does.
    needs: BTreeMap<(Vec<u8>, u64, usize), Need>,
    lost: Vec<Lost>,
    /// The new entries in the indexes of deferrable UNIQUE constraints.
    pub(super) unchecked: Vec<(Arc<TableInfo>, Vec<u8>)>,
    /// Whether the rows behind `needs` and `lost` were handed to the transaction already.
    pub(super) follows_writes: bool,
}

/// The table and constraint that require a referenced key.
pub(super) struct Need {
    pub(super) child: Arc<TableInfo>,
    pub(super) target: Arc<Target>,
}

/// Rows that are no more, or no more the same, in a table that others refer to.
pub(super) struct Lost {
    pub(super) table: Arc<TableInfo>,
    pub(super) old: Vec<ArrayRef>,
    pub(super) new: Option<Vec<ArrayRef>>,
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
    pub(super) fn new(limit: usize) -> Self {
        let (rows, entries, bytes, needs, lost, unchecked) = Default::default();
        Self { rows, entries, bytes, limit, needs, lost, unchecked, follows_writes: false }
    }

    /// Takes over what other changes require of foreign keys and deferrable constraints.
    pub(super) fn take_unchecked(&mut self, other: &mut Self) {
        self.needs.extend(std::mem::take(&mut other.needs));
        self.lost.append(&mut other.lost);
        self.unchecked.append(&mut other.unchecked);
        self.follows_writes = true;
    }

    /// The keys of the changed rows.
    pub(super) fn row_keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.rows.values().flat_map(BTreeMap::keys)
    }

    /// How much there is to write.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes away a row that was read.
    pub(super) fn remove(&mut self, table: u64, key: Vec<u8>) -> Result<(), SqlError> {
        self.grow(key.len())?;
        self.rows.entry(table).or_default().entry(key).or_default().removed = true;
        Ok(())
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
        let rows = self.rows.get(&table).into_iter().flatten();
        rows.filter(|(_, change)| change.removed && change.new.is_none()).map(|(key, _)| key)
    }

    /// The keys where a table had no row.
    pub(super) fn added(&self, table: u64) -> impl Iterator<Item = &Vec<u8>> {
        let rows = self.rows.get(&table).into_iter().flatten();
        rows.filter(|(_, change)| change.is_addition()).map(|(key, _)| key)
    }

    /// The keys, of rows and of entries, where there must be nothing yet; but for tables whose rows have new
    /// numbers for keys.
    pub(super) fn must_be_free(
        &self,
        is_numbered: impl Fn(u64) -> bool,
    ) -> impl Iterator<Item = &Vec<u8>> {
        let rows = self.rows.iter().filter(move |(table, _)| !is_numbered(**table));
        let all = rows.flat_map(|(_, rows)| rows).chain(&self.entries);
        all.filter(|(_, change)| change.is_addition()).map(|(key, _)| key)
    }

    /// Whether there is something at a key when all is done, if the statement says.
    pub(super) fn holds(&self, relation: &TableInfo, key: &[u8]) -> Option<bool> {
        let changes = match relation.index {
            Some(_) => &self.entries,
            None => self.rows.get(&relation.id)?,
        };
        changes.get(key).map(|change| change.new.is_some())
    }

    /// Of rows that were read, those that the statement hasn't changed.
    pub(super) fn untouched(
        &self,
        stored: &Stored,
        columns: &[ArrayRef],
    ) -> Result<Option<Vec<ArrayRef>>, SqlError> {
        let keys = stored.keys(columns)?;
        let untouched = keys.iter().map(|key| Some(self.holds(&stored.table, key).is_none()));
        part_if_any(columns, &untouched.collect())
    }

    /// The rows that the statement has written to a table so far.
    pub(super) fn written(&self, stored: &Stored) -> Result<Vec<ArrayRef>, SqlError> {
        let all: Vec<usize> = (0..stored.table.columns.len()).collect();
        let mut rows = stored.codec.decoder(&all, 0);
        for (key, change) in self.rows.get(&stored.table.id).into_iter().flatten() {
            if let Some(row) = &change.new {
                rows.push(key, row)?;
            }
        }
        Ok(rows.finish()?.columns().to_vec())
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
        self.lost.pop()
    }

    /// The keys that must exist, with the constraints that require them. A write that the statement
    /// has undone may have added one.
    pub(super) fn needs(&self) -> impl Iterator<Item = (&Vec<u8>, &Need)> {
        self.needs.iter().map(|((place, ..), need)| (place, need))
    }

    /// How many batches of removed rows are still unchecked.
    pub(super) fn losses(&self) -> usize {
        self.lost.len()
    }

    /// Merges the updates and the deletions of each table since then, so that referential actions see
    /// them all at once. One after the other, a row that followed the first could also follow the next.
    pub(super) fn lose_at_once(&mut self, since: usize) -> Result<(), SqlError> {
        let mut groups: BTreeMap<_, Vec<Lost>> = BTreeMap::new();
        for lost in self.lost.split_off(since) {
            groups.entry((lost.table.id, lost.new.is_some())).or_default().push(lost);
        }
        for ((_, is_update), group) in groups {
            let joined = |all: Vec<&Vec<ArrayRef>>| -> Result<Vec<ArrayRef>, SqlError> {
                let column = |at: usize| {
                    let parts: Vec<&dyn Array> = all.iter().map(|part| part[at].as_ref()).collect();
                    concat(&parts).map_err(|error| sql_error(&error.into()))
                };
                (0..group[0].old.len()).map(column).collect()
            };
            let old = joined(group.iter().map(|lost| &lost.old).collect())?;
            let new =
                is_update.then(|| joined(group.iter().filter_map(|it| it.new.as_ref()).collect()));
            self.lost.push(Lost { table: Arc::clone(&group[0].table), old, new: new.transpose()? });
        }
        Ok(())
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
        self.rows.into_values().flatten().chain(self.entries).filter_map(mutation)
    }
}

impl Change {
    fn is_addition(&self) -> bool {
        !self.removed && !self.replaces && self.new.is_some()
    }
}

/// A table and its indexes, for rows that come and go.
pub(super) struct Stored {
    snapshot: Arc<CatalogSnapshot>,
    table: Arc<TableInfo>,
    pub(super) codec: RowCodec,
    indexes: Vec<Entries>,
    /// What its rows refer to.
    targets: Vec<Arc<Target>>,
    /// Whether others refer to its rows.
    is_referenced: bool,
}

impl Stored {
    pub(super) fn new(scope: &Scope, table: &Arc<TableInfo>) -> Result<Self, SqlError> {
        let snapshot = &scope.snapshot;
        let indexes =
            snapshot.indexes_of(table.id).map(|index| stored::entries(scope, table, index));
        let indexes = indexes.collect::<Result<_, _>>()?;
        let targets = table.foreign_keys.iter().map(|key| Target::new(snapshot, key).map(Arc::new));
        let targets = targets.collect::<Result<_, _>>()?;
        let is_referenced = snapshot.keys_to(table.id).next().is_some();
        let (codec, table) = (codec::row_codec(table)?, Arc::clone(table));
        Ok(Self { snapshot: Arc::clone(snapshot), table, codec, indexes, targets, is_referenced })
    }

    /// The tables and indexes besides the table that a change of its rows has to do with.
    pub(super) fn concerned(&self) -> impl Iterator<Item = &Arc<TableInfo>> {
        let targets = self.targets.iter().flat_map(|target| [&target.parent, &target.relation]);
        self.indexes.iter().map(|entries| &entries.index).chain(targets)
    }

    pub(super) fn table(&self) -> &Arc<TableInfo> {
        &self.table
    }

    pub(super) fn indexes(&self) -> &[Entries] {
        &self.indexes
    }

    pub(super) fn keys(&self, columns: &[ArrayRef]) -> Result<Vec<Vec<u8>>, SqlError> {
        let encoder = self.codec.encoder(columns)?;
        Ok((0..columns.first().map_or(0, Array::len)).map(|row| encoder.key(row)).collect())
    }

    /// Requires the keys that these rows refer to. What they referred to before is checked already.
    fn refer(
        &self,
        old: Option<&[ArrayRef]>,
        new: &[ArrayRef],
        changes: &mut Changes,
    ) -> Result<(), SqlError> {
        for (which, target) in self.targets.iter().enumerate() {
            let places =
                |columns| target.places(&select(&self.table, columns, &target.key.columns));
            let old = old.map(places).transpose()?;
            for (row, place) in places(new)?.into_iter().enumerate() {
                let same = old.as_ref().is_some_and(|old| old[row] == place);
                if let Some(place) = place.filter(|_| !same) {
                    let need =
                        || Need { child: Arc::clone(&self.table), target: Arc::clone(target) };
                    changes.needs.entry((place, self.table.id, which)).or_insert_with(need);
                }
            }
        }
        Ok(())
    }

    fn lose(&self, old: &[ArrayRef], new: Option<&[ArrayRef]>, changes: &mut Changes) {
        if self.is_referenced {
            let (table, old) = (Arc::clone(&self.table), old.to_vec());
            changes.lost.push(Lost { table, old, new: new.map(<[_]>::to_vec) });
        }
    }

    /// Checks complete rows, all columns in the table's order, and adds them.
    pub(super) fn add(&self, columns: &[ArrayRef], changes: &mut Changes) -> Result<(), SqlError> {
        self.refer(None, columns, changes)?;
        self.write(columns, changes)
    }

    fn write(&self, columns: &[ArrayRef], changes: &mut Changes) -> Result<(), SqlError> {
        let keys = self.add_rows(columns, changes)?;
        for entries in &self.indexes {
            for entry in entries.of(columns, &keys)?.into_iter().flatten() {
                self.add_entry(entries, entry, changes)?;
            }
        }
        Ok(())
    }

    /// Takes rows away that were read, given as a whole.
    pub(super) fn remove(
        &self,
        columns: &[ArrayRef],
        changes: &mut Changes,
    ) -> Result<(), SqlError> {
        self.lose(columns, None, changes);
        let keys = self.keys(columns)?;
        for entries in &self.indexes {
            for entry in entries.of(columns, &keys)?.into_iter().flatten() {
                changes.remove_entry(entries, entry)?;
            }
        }
        keys.into_iter().try_for_each(|key| changes.remove(self.table.id, key))
    }

    /// Takes rows away that the statement itself has written.
    pub(super) fn take_back(
        &self,
        columns: &[ArrayRef],
        changes: &mut Changes,
    ) -> Result<(), SqlError> {
        self.lose(columns, None, changes);
        self.unwrite(columns, changes)
    }

    /// Changes rows that the statement itself has written.
    pub(super) fn amend(
        &self,
        old: &[ArrayRef],
        new: &[ArrayRef],
        changes: &mut Changes,
    ) -> Result<(), SqlError> {
        self.refer(Some(old), new, changes)?;
        self.lose(old, Some(new), changes);
        self.unwrite(old, changes)?;
        self.write(new, changes)
    }

    fn unwrite(&self, columns: &[ArrayRef], changes: &mut Changes) -> Result<(), SqlError> {
        let keys = self.keys(columns)?;
        for entries in &self.indexes {
            for (key, _) in entries.of(columns, &keys)?.into_iter().flatten() {
                // One that the statement hasn't touched was there before, and stayed the same.
                let there = || Change { removed: true, ..Change::default() };
                changes.entries.entry(key).or_insert_with(there).new = None;
            }
        }
        let rows = changes.rows.entry(self.table.id).or_default();
        keys.into_iter().for_each(|key| rows.entry(key).or_default().new = None);
        Ok(())
    }

    /// Puts new rows in the place of old ones, one by one. Entries that stay the same aren't written.
    pub(super) fn replace(
        &self,
        old: &[ArrayRef],
        new: &[ArrayRef],
        changes: &mut Changes,
    ) -> Result<(), SqlError> {
        self.refer(Some(old), new, changes)?;
        self.lose(old, Some(new), changes);
        let old_keys = self.keys(old)?;
        old_keys.iter().cloned().try_for_each(|key| changes.remove(self.table.id, key))?;
        let new_keys = self.add_rows(new, changes)?;
        for entries in &self.indexes {
            let old = entries.of(old, &old_keys)?;
            for (old, new) in old.into_iter().zip(entries.of(new, &new_keys)?) {
                if old != new {
                    old.map(|old| changes.remove_entry(entries, old)).transpose()?;
                    new.map(|new| self.add_entry(entries, new, changes)).transpose()?;
                }
            }
        }
        Ok(())
    }

    fn add_rows(
        &self,
        columns: &[ArrayRef],
        changes: &mut Changes,
    ) -> Result<Vec<Vec<u8>>, SqlError> {
        check_nulls(&self.table, columns)?;
        let keys = self.keys(columns)?;
        let encoder = self.codec.encoder(columns)?;
        for (row, key) in keys.iter().enumerate() {
            let value = encoder.value(row);
            changes.grow(key.len() + value.len())?;
            let rows = changes.rows.entry(self.table.id).or_default();
            let change = rows.entry(key.clone()).or_default();
            if change.new.is_some() {
                return Err(duplicate_key(&self.snapshot, &self.table, key));
            }
            change.new = Some(value);
        }
        Ok(keys)
    }

    fn add_entry(
        &self,
        entries: &Entries,
        (key, value): Pair,
        changes: &mut Changes,
    ) -> Result<(), SqlError> {
        changes.grow(key.len() + value.len())?;
        let change = changes.entries.entry(key.clone()).or_default();
        if change.new.is_some() {
            return Err(duplicate_entry(&self.table, &entries.index, &key));
        }
        // An entry of its own for each row can't meet another's.
        change.replaces = !entries.are_unique();
        change.new = Some(value);
        if entries.index.index.is_some_and(|index| index.constraint && !index.unique) {
            changes.unchecked.push((Arc::clone(&entries.index), key));
        }
        Ok(())
    }
}

/// The rows of which that is true.
pub(super) fn part(columns: &[ArrayRef], wanted: &BooleanArray) -> Result<Vec<ArrayRef>, SqlError> {
    let part = |column: &ArrayRef| filter(column, wanted).map_err(|e| sql_error(&e.into()));
    columns.iter().map(part).collect()
}

/// The same, unless there are none.
pub(super) fn part_if_any(
    columns: &[ArrayRef],
    wanted: &BooleanArray,
) -> Result<Option<Vec<ArrayRef>>, SqlError> {
    (wanted.true_count() > 0).then(|| part(columns, wanted)).transpose()
}
