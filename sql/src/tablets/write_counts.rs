//! Counts the rows that a gateway's statements write, to tell when statistics are stale.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::arrow::datatypes::DataType;
use meridian_sql_catalog::{CatalogSnapshot, ColumnInfo, TableInfo};

/// Statistics are stale after this many written rows, plus one in [`FRACTION`] of the table's.
const THRESHOLD: u64 = 1_000;
const FRACTION: u64 = 5;

/// A table that the catalog lacks is forgotten after this many checks. It was dropped, or its
/// transaction is still running.
const CHECKS: u32 = 60;

/// The columns whose distinct values ANALYZE counts, by their ids: those of the table's key and indexes.
pub(crate) fn counted_columns<'c>(
    catalog: &'c CatalogSnapshot,
    table: &'c TableInfo,
) -> BTreeMap<u32, &'c ColumnInfo> {
    let indexes = catalog.indexes_of(table.id).flat_map(|index| index.key_columns());
    table
        .key_columns()
        .chain(indexes)
        .filter(|column| table.columns.iter().any(|own| own.id == column.id))
        .filter(|column| !column.is_hidden() && !column.pg_type.arrow_type().is_floating())
        .filter(|column| !matches!(column.pg_type.arrow_type(), DataType::Null))
        .map(|column| (column.id, column))
        .collect()
}

/// The rows that were written to a table.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Writes {
    /// Those that were inserted, updated or deleted.
    pub(crate) rows: u64,
    /// The updates among them that changed no [counted column](counted_columns).
    pub(crate) neutral: u64,
}

impl Writes {
    /// Whether the table is to be analyzed. Neutral updates cannot change statistics, so they count
    /// only while some are missing.
    fn outdate(self, catalog: &CatalogSnapshot, table: &TableInfo) -> bool {
        let known = catalog.counted().get(&table.id);
        let is_complete = known.is_some_and(|known| {
            counted_columns(catalog, table).keys().all(|id| known.distinct.contains_key(id))
        });
        let rows = if is_complete { self.rows - self.neutral } else { self.rows };
        rows >= THRESHOLD + known.map_or(0, |known| known.rows) / FRACTION
    }
}

/// The writes since each table was last analyzed, by its id. Rollbacks count too.
#[derive(Debug, Default)]
pub(crate) struct WriteCounts(Mutex<BTreeMap<u64, Count>>);

#[derive(Debug, Default)]
struct Count {
    writes: Writes,
    /// How many checks have not found the table.
    misses: u32,
}

impl WriteCounts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Count>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, table: u64, more: Writes) {
        let mut counts = self.lock();
        let writes = &mut counts.entry(table).or_default().writes;
        writes.rows += more.rows;
        writes.neutral += more.neutral;
    }

    /// Resets a table's count, and returns it.
    pub(crate) fn take(&self, table: u64) -> Writes {
        self.lock().remove(&table).unwrap_or_default().writes
    }

    /// The tables whose statistics are stale.
    pub(crate) fn stale(&self, catalogs: &[Arc<CatalogSnapshot>]) -> Vec<u64> {
        let mut stale = Vec::new();
        self.lock().retain(|id, count| {
            match catalogs.iter().find_map(|own| Some((own, own.table_by_id(*id)?))) {
                Some((catalog, table)) if count.writes.outdate(catalog, table) => stale.push(*id),
                Some(_) => {}
                None => count.misses += 1,
            }
            count.misses < CHECKS
        });
        stale
    }
}
