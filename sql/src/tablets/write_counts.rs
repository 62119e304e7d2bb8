//! Counts the rows that a gateway's statements write, to tell when statistics are stale.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_sql_catalog::CatalogSnapshot;

/// Statistics are stale after this many written rows, plus one in [`FRACTION`] of the table's.
const THRESHOLD: u64 = 1_000;
const FRACTION: u64 = 5;

/// A table that the catalog lacks is forgotten after this many checks. It was dropped, or its
/// transaction is still running.
const CHECKS: u32 = 60;

/// Rows that were inserted, updated or deleted, by the ids of their tables. Rollbacks count too.
#[derive(Debug, Default)]
pub(crate) struct WriteCounts(Mutex<BTreeMap<u64, Count>>);

#[derive(Debug, Default)]
struct Count {
    rows: u64,
    /// How many checks have not found the table.
    misses: u32,
}

impl WriteCounts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Count>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, table: u64, rows: u64) {
        self.lock().entry(table).or_default().rows += rows;
    }

    /// Resets a table's count, and returns it.
    pub(crate) fn take(&self, table: u64) -> u64 {
        self.lock().remove(&table).map_or(0, |count| count.rows)
    }

    /// The tables whose statistics are stale.
    pub(crate) fn stale(&self, catalogs: &[Arc<CatalogSnapshot>]) -> Vec<u64> {
        let mut stale = Vec::new();
        self.lock().retain(|table, count| {
            let known = catalogs
                .iter()
                .find_map(|own| own.counted().get(table))
                .map_or(0, |counted| counted.rows);
            if catalogs.iter().all(|own| own.table_by_id(*table).is_none()) {
                count.misses += 1;
            } else if count.rows >= THRESHOLD + known / FRACTION {
                stale.push(*table);
            }
            count.misses < CHECKS
        });
        stale
    }
}
