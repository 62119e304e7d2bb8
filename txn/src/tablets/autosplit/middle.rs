//! Finds the key that divides a tablet's bytes in half.
//!
//! The key must be a boundary between *directories*. A directory is a row of a top-level (root)
//! table together with the rows that are interleaved in it.

use meridian_storage::{DataSnapshot, KeyRange, KeyReader, StorageError};

use meridian_replication::TabletDescriptor;

/// About this many candidate boundaries are kept, evenly spaced by size.
const PARTS: u64 = 1_000;

/// The prefix of `key` at which its directory begins: the root table's id and the root row's
/// primary key.
pub(crate) fn directory_of<'a>(key: &'a [u8], descriptor: &TabletDescriptor) -> Option<&'a [u8]> {
    let mut reader = KeyReader::new(key);
    reader.table().ok()?;
    for &(kind, order) in &descriptor.root_key {
        reader.value(kind, order).ok()?;
    }
    Some(reader.consumed())
}

/// Whether a tablet has rows of exactly one directory. It reads at most three keys.
pub(crate) fn is_one_directory(
    rows: &DataSnapshot,
    descriptor: &TabletDescriptor,
) -> Result<bool, StorageError> {
    let first = rows.first_key(&descriptor.range)?;
    let Some(directory) = first.as_ref().and_then(|key| directory_of(key, descriptor)) else {
        return Ok(false);
    };
    for rest in descriptor.range.without(&KeyRange::prefix(directory)) {
        if rows.first_key(&rest)?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Finds the directory boundary that halves a tablet's size, in one pass over its rows.
#[derive(Debug)]
pub(crate) struct Middle {
    spacing: u64,
    total: u64,
    /// The directory of the last row.
    directory: Vec<u8>,
    /// The candidate boundaries, each with the number of bytes before it.
    boundaries: Vec<(u64, Vec<u8>)>,
}

impl Middle {
    /// `about` is the tablet's estimated size in bytes.
    pub(crate) fn new(about: u64) -> Self {
        let (directory, boundaries) = (Vec::new(), Vec::new());
        Self { spacing: about / PARTS, total: 0, directory, boundaries }
    }

    /// Adds a row version. Versions must arrive in key order.
    pub(crate) fn add(&mut self, key: &[u8], bytes: u64, descriptor: &TabletDescriptor) {
        if self.directory.is_empty() || !key.starts_with(&self.directory) {
            let directory = directory_of(key, descriptor).unwrap_or_default();
            let last = self.boundaries.last().map_or(0, |(before, _)| *before);
            // The first directory is not a candidate, because a split before it would leave an
            // empty tablet.
            if self.total > 0 && !directory.is_empty() && self.total - last >= self.spacing {
                self.boundaries.push((self.total, directory.to_vec()));
            }
            self.directory = directory.to_vec();
        }
        self.total += bytes;
    }

    /// The number of bytes added so far.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// The candidate boundary nearest to half of the bytes. `None` if there is no candidate,
    /// because one directory holds all or nearly all of the bytes.
    pub(crate) fn key(self) -> Option<Vec<u8>> {
        let half = self.total / 2;
        let nearest = self.boundaries.into_iter().min_by_key(|(before, _)| before.abs_diff(half));
        nearest.map(|(_, key)| key)
    }
}

#[cfg(test)]
mod tests {
    use meridian_replication::{Generation, Placement};
    use meridian_storage::{KeyBuilder, KeyRange, KeyType, KeyValue, NodeId, Order, TabletId};

    use super::*;

    fn descriptor() -> TabletDescriptor {
        TabletDescriptor {
            id: TabletId::new(2),
            generation: Generation::FIRST,
            range: KeyRange::all(),
            sticky: false,
            root_key: vec![(KeyType::Int, Order::Asc), (KeyType::Text, Order::Desc)],
            voters: Vec::new(),
            read_only: Vec::new(),
            preferred_leader: NodeId::new(1),
            placement: Placement::default(),
        }
    }

    fn directory(number: i64) -> KeyBuilder {
        KeyBuilder::new()
            .table(100)
            .value(&KeyValue::Int(number), Order::Asc)
            .value(&KeyValue::Text("x".into()), Order::Desc)
    }

    /// The split key for directories of these sizes.
    fn middle(sizes: &[u64]) -> Option<Vec<u8>> {
        let mut middle = Middle::new(sizes.iter().sum());
        for (number, &size) in (0..).zip(sizes) {
            // Each directory has a root row and an interleaved row.
            for (table, bytes) in [(100, size / 2), (107, size - size / 2)] {
                middle.add(&directory(number).table(table).finish(), bytes, &descriptor());
            }
        }
        assert_eq!(middle.total(), sizes.iter().sum::<u64>());
        middle.key()
    }

    #[test]
    fn the_middle_is_a_directory_boundary() {
        assert_eq!(middle(&[10; 10]), Some(directory(5).finish()));
        assert_eq!(middle(&[100, 10, 10, 10]), Some(directory(1).finish()));
        assert_eq!(middle(&[10, 10, 10, 100]), Some(directory(3).finish()));
        assert_eq!(middle(&[10, 100, 30]), Some(directory(2).finish()), "110 and 30");
    }

    #[test]
    fn one_directory_has_no_middle() {
        assert_eq!(middle(&[1_000]), None);
        assert_eq!(middle(&[]), None);
    }

    #[test]
    fn millions_of_directories_are_not_all_remembered() {
        let mut middle = Middle::new(100_000);
        for number in 0..100_000 {
            middle.add(&directory(number).finish(), 1, &descriptor());
        }
        assert!(middle.boundaries.len() <= 1_000);
        assert_eq!(middle.key(), Some(directory(50_000).finish()));
    }
}
