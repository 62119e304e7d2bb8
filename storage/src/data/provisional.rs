//! Rows that are stored before their commit timestamp is known.
//!
//! A bulk load into an empty range stores each row once, under the placeholder [`PROVISIONAL`]. A small table
//! says what the placeholder means in that range: at first that the rows are hidden, and after the commit that
//! they have its timestamp. Reads translate it, so publishing a load changes no row. Pebble gives an ingested
//! file its sequence number in the same way.
//!
//! # Invariants
//!
//! - A provisional row is the oldest version of its key, so the placeholder sorts where the timestamp would.
//! - The listed ranges do not overlap. Outside them, the placeholder is an ordinary timestamp.
//! - A range stays listed until it is cleared or loaded again.

use meridian_truetime::Timestamp;
use redb::{ReadTransaction, ReadableTable, TableDefinition, TableError, WriteTransaction};

use super::rowkey::compare_bytes;
use crate::range::KeyRange;

/// The stored timestamp of provisional rows.
pub(super) const PROVISIONAL: Timestamp = Timestamp::from_nanos(2);

/// The end of a range, and the commit timestamp of its rows.
type Fields = (Option<&'static [u8]>, Option<u64>);

/// By the first keys of the ranges. A file lacks it until it is first changed.
const LOADS: TableDefinition<&[u8], Fields> = TableDefinition::new("loads");

/// A range with provisional rows.
#[derive(Clone, Debug)]
struct Load {
    range: KeyRange,
    /// `None` while the rows are hidden.
    commit: Option<Timestamp>,
}

impl Load {
    fn contains(&self, key: &[u8]) -> bool {
        compare_bytes(&self.range.start, key).is_le()
            && self.range.end.as_ref().is_none_or(|end| compare_bytes(key, end).is_lt())
    }
}

/// The contents of the table, in key order.
#[derive(Debug, Default)]
pub(super) struct Loads(Vec<Load>);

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
            let (end, commit) = fields.value();
            let range = KeyRange::new(start.value(), end.map(<[u8]>::to_vec));
            Ok(Load { range, commit: commit.map(Timestamp::from_nanos) })
        });
        loads.collect::<Result<_, redb::Error>>().map(Self)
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
        let containing = |place: usize| self.0.get(place).filter(|load| load.contains(key));
        let load = containing(hint.0).or_else(|| {
            hint.0 =
                self.0.partition_point(|it| it.range.start.as_slice() <= key).checked_sub(1)?;
            containing(hint.0)
        });
        load.map_or(Some(PROVISIONAL), |load| load.commit)
    }

    /// The parts of a range in which provisional rows are hidden.
    pub(super) fn hidden_in(&self, range: &KeyRange) -> Vec<KeyRange> {
        let hidden = self.0.iter().filter(|it| it.commit.is_none() && it.range.overlaps(range));
        hidden.map(|load| load.range.intersect(range)).collect()
    }
}

/// Lists a range whose provisional rows are hidden.
pub(super) fn hide(transaction: &WriteTransaction, range: &KeyRange) -> Result<(), redb::Error> {
    unlist(transaction, range)?;
    list(transaction, range, None)
}

/// Gives the hidden rows of a range a timestamp.
pub(super) fn publish(
    transaction: &WriteTransaction,
    range: &KeyRange,
    at: Timestamp,
) -> Result<(), redb::Error> {
    unlist_hidden(transaction, range)?.iter().try_for_each(|it| list(transaction, it, Some(at)))
}

/// Removes the hidden parts of a range from the table, and returns them.
pub(super) fn unlist_hidden(
    transaction: &WriteTransaction,
    range: &KeyRange,
) -> Result<Vec<KeyRange>, redb::Error> {
    let hidden = Loads::read(&transaction.open_table(LOADS)?)?.hidden_in(range);
    hidden.iter().try_for_each(|part| unlist(transaction, part))?;
    Ok(hidden)
}

/// Removes a range from the table. Listed ranges keep their parts outside it.
pub(super) fn unlist(transaction: &WriteTransaction, range: &KeyRange) -> Result<(), redb::Error> {
    let Loads(loads) = Loads::read(&transaction.open_table(LOADS)?)?;
    for load in loads.iter().filter(|load| load.range.overlaps(range)) {
        transaction.open_table(LOADS)?.remove(load.range.start.as_slice())?;
        load.range.without(range).iter().try_for_each(|it| list(transaction, it, load.commit))?;
    }
    Ok(())
}

fn list(
    transaction: &WriteTransaction,
    range: &KeyRange,
    commit: Option<Timestamp>,
) -> Result<(), redb::Error> {
    if !range.is_empty() {
        let fields = (range.end.as_deref(), commit.map(Timestamp::as_nanos));
        transaction.open_table(LOADS)?.insert(range.start.as_slice(), fields)?;
    }
    Ok(())
}
