//! Rows that are stored before their commit timestamp is known.
//!
//! A bulk load into an empty range stores each row once, under the placeholder [`PROVISIONAL`]. A small table
//! says what the placeholder means in that range: at first that the rows are hidden, and after the commit that
//! they have its timestamp. Reads translate it, so publishing a load changes no row.
//!
//! # Invariants
//!
//! - A provisional row is the oldest version of its key, so the placeholder sorts where the timestamp would.
//! - The listed ranges do not overlap. Outside them, the placeholder is an ordinary timestamp.
//! - A range stays listed until it is cleared or loaded again.
//! - A hidden range is marked as *unmixed* only while the file has no other version in it. Reads skip such a
//!   range instead of stepping over its rows.

use meridian_truetime::Timestamp;
use redb::{ReadTransaction, ReadableTable, TableDefinition, TableError, WriteTransaction};

use super::rowkey::compare_bytes;
use super::tables::Tables;
use crate::range::KeyRange;

/// The stored timestamp of provisional rows.
pub(super) const PROVISIONAL: Timestamp = Timestamp::from_nanos(2);

/// The end of a range, the commit timestamp of its rows, and whether it is unmixed.
type Fields = (Option<&'static [u8]>, Option<u64>, bool);

/// By the first keys of the ranges. A file lacks it until it is first changed.
const LOADS: TableDefinition<&[u8], Fields> = TableDefinition::new("loads");

/// A range with provisional rows.
#[derive(Clone, Debug)]
struct Load {
    range: KeyRange,
    /// `None` while the rows are hidden.
    commit: Option<Timestamp>,
    is_unmixed: bool,
}

impl Load {
    fn contains(&self, key: &[u8]) -> bool {
        compare_bytes(&self.range.start, key).is_le()
            && self.range.end.as_ref().is_none_or(|end| compare_bytes(key, end).is_lt())
    }
}

/// The contents of the table.
#[derive(Debug, Default)]
pub(super) struct Loads {
    /// In key order.
    all: Vec<Load>,
    unmixed: Vec<KeyRange>,
}

/// The place of the range that a reader has used last, which saves a scan the search for each row.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hint(usize);

impl Loads {
    pub(super) fn open(transaction: &ReadTransaction) -> Result<Self, redb::Error> {
        match transaction.open_table(LOADS) {
            Err(TableError::TableDoesNotExist(_)) => Ok(Self::default()),
            table => Self::read(&table?),
        }
    }

    fn read(table: &impl ReadableTable<&'static [u8], Fields>) -> Result<Self, redb::Error> {
        let loads = table.iter()?.map(|entry| {
            let (start, fields) = entry?;
            let (end, commit, is_unmixed) = fields.value();
            let range = KeyRange::new(start.value(), end.map(<[u8]>::to_vec));
            Ok(Load { range, commit: commit.map(Timestamp::from_nanos), is_unmixed })
        });
        let all: Vec<_> = loads.collect::<Result<_, redb::Error>>()?;
        let unmixed = all.iter().filter(|it| it.is_unmixed).map(|it| it.range.clone()).collect();
        Ok(Self { all, unmixed })
    }

    fn of(transaction: &WriteTransaction) -> Result<Self, redb::Error> {
        Self::read(&transaction.open_table(LOADS)?)
    }

    /// Whether the file has only hidden rows in a range.
    pub(super) fn hides_all_of(&self, range: &KeyRange) -> bool {
        self.unmixed.iter().any(|it| it.contains_range(range))
    }

    /// The timestamp of the version that is stored under `stored`, or `None` if it is hidden.
    #[inline]
    pub(super) fn timestamp(
        &self,
        (key, stored): (&[u8], Timestamp),
        hint: &mut Hint,
    ) -> Option<Timestamp> {
        if stored == PROVISIONAL { self.translate(key, hint) } else { Some(stored) }
    }

    fn translate(&self, key: &[u8], hint: &mut Hint) -> Option<Timestamp> {
        let containing = |place: usize| self.all.get(place).filter(|load| load.contains(key));
        let load = containing(hint.0).or_else(|| {
            hint.0 =
                self.all.partition_point(|it| it.range.start.as_slice() <= key).checked_sub(1)?;
            containing(hint.0)
        });
        load.map_or(Some(PROVISIONAL), |load| load.commit)
    }

    /// The parts of a range in which provisional rows are hidden.
    pub(super) fn hidden_in(&self, range: &KeyRange) -> Vec<KeyRange> {
        let hidden = self.all.iter().filter(|it| it.commit.is_none() && it.range.overlaps(range));
        hidden.map(|load| load.range.intersect(range)).collect()
    }
}

/// Lists a range whose provisional rows are hidden.
pub(super) fn hide(transaction: &WriteTransaction, range: &KeyRange) -> Result<(), redb::Error> {
    unlist(transaction, range)?;
    let is_unmixed = Tables::open(transaction)?.is_vacant(range)?;
    list(transaction, Load { range: range.clone(), commit: None, is_unmixed })
}

/// Marks the hidden ranges that have received other versions. Call it for all versions that the file gets.
pub(super) fn note_versions<'k>(
    transaction: &WriteTransaction,
    versions: impl Iterator<Item = (&'k [u8], Timestamp)>,
) -> Result<(), redb::Error> {
    let mut unmixed = Loads::of(transaction)?.unmixed;
    if unmixed.is_empty() {
        return Ok(());
    }
    for (key, _) in versions.filter(|(_, ts)| *ts != PROVISIONAL) {
        for range in unmixed.extract_if(.., |range| range.contains(key)) {
            list(transaction, Load { range, commit: None, is_unmixed: false })?;
        }
    }
    Ok(())
}

/// Gives the hidden rows of a range a timestamp.
pub(super) fn publish(
    transaction: &WriteTransaction,
    range: &KeyRange,
    at: Timestamp,
) -> Result<(), redb::Error> {
    let published = |range| Load { range, commit: Some(at), is_unmixed: false };
    unlist_hidden(transaction, range)?
        .into_iter()
        .try_for_each(|it| list(transaction, published(it)))
}

/// Removes the hidden parts of a range from the table, and returns them.
pub(super) fn unlist_hidden(
    transaction: &WriteTransaction,
    range: &KeyRange,
) -> Result<Vec<KeyRange>, redb::Error> {
    let hidden = Loads::of(transaction)?.hidden_in(range);
    hidden.iter().try_for_each(|part| unlist(transaction, part))?;
    Ok(hidden)
}

/// Removes a range from the table. Listed ranges keep their parts outside it.
pub(super) fn unlist(transaction: &WriteTransaction, range: &KeyRange) -> Result<(), redb::Error> {
    for load in Loads::of(transaction)?.all.iter().filter(|load| load.range.overlaps(range)) {
        transaction.open_table(LOADS)?.remove(load.range.start.as_slice())?;
        for range in load.range.without(range) {
            list(transaction, Load { range, ..*load })?;
        }
    }
    Ok(())
}

fn list(transaction: &WriteTransaction, load: Load) -> Result<(), redb::Error> {
    let Load { range, commit, is_unmixed } = load;
    if !range.is_empty() {
        let fields = (range.end.as_deref(), commit.map(Timestamp::as_nanos), is_unmixed);
        transaction.open_table(LOADS)?.insert(range.start.as_slice(), fields)?;
    }
    Ok(())
}
