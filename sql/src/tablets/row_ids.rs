//! Generates the hidden keys of tables without a primary key.
//!
//! A row id is the insertion time in microseconds, or the previous id plus one, followed by a few
//! random bits that identify the engine. Rows are thus stored in about insertion order, without
//! coordination.
//!
//! # Caveats
//!
//! Two engines may have the same bits (one pair in 8,192). If they also insert in the same
//! microsecond, one gets a duplicate key error.

use std::sync::atomic::{AtomicU64, Ordering};

/// How many bits tell engines from each other.
const ENGINE_BITS: u32 = 13;
/// 2026-01-01, in microseconds.
const EPOCH: u64 = 1_767_225_600_000_000;

/// Gives out numbers, each once.
#[derive(Debug)]
pub(crate) struct RowIds {
    resources: u64,
    last: AtomicU64,
}

impl RowIds {
    /// For an engine, with a random number.
    pub(crate) fn new(random: u64) -> Self {
        Self { resources: random % (1 << ENGINE_BITS), last: AtomicU64::new(0) }
    }

    /// So many numbers at that time, in microseconds since 1970.
    pub(crate) fn take(&self, now: u64, count: u64) -> impl Iterator<Item = i64> + use<> {
        let (mut first, resources) = (0, self.resources);
        let _ = self.last.try_update(Ordering::Relaxed, Ordering::Relaxed, |last| {
            first = now.saturating_sub(EPOCH).max(last + 1);
            Some(first + count)
        });
        (first..first + count).map(move |number| (number << ENGINE_BITS | resources).cast_signed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_grow_and_none_comes_twice() {
        let (one, other) = (RowIds::new(7), RowIds::new(8));
        let mut all: Vec<i64> = one.take(EPOCH + 5, 3).collect();
        all.extend(one.take(EPOCH, 2));
        all.extend(one.take(EPOCH + 100, 1));
        assert!(all.is_sorted() && all[0] > 0, "{all:?}");
        assert_eq!(all[5] >> ENGINE_BITS, 100);
        all.extend(other.take(EPOCH + 5, 3));
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 9);
    }
}
