//! Validates a transaction at its position in the order.
//!
//! All checks read just before the transaction's timestamp, because after a crash the data may
//! already contain the writes of later inputs.

use meridian_replication::TabletDescriptor;
use meridian_storage::{DataSnapshot, KeyReader, StorageError};
use meridian_truetime::{Timestamp, mutants};
use serde::{Deserialize, Serialize};

use super::input::Change;
use crate::api::{Mutation, Result, TxnError};
use crate::tablets::fences::Fences;

/// The replicated state, other than rows, that validation depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Metadata {
    /// For each table, the history of the minimum schema version that a transaction must use.
    pub(super) fences: Fences,
    /// The garbage collection threshold. Versions that a read below it needs may have been deleted.
    pub(super) horizon: Timestamp,
}

impl Metadata {
    /// When a tablet's table was dropped, if it was.
    pub(super) fn dropped(&self, tablet: &TabletDescriptor) -> Option<Timestamp> {
        self.fences.dropped(KeyReader::new(&tablet.range.start).table().ok()?)
    }

    /// Refuses a transaction that has an outdated schema version, or a snapshot below the horizon.
    pub(super) fn check(&self, change: &Change, at: Timestamp) -> Result<()> {
        for (table, version) in &change.schema {
            if *version < self.fences.as_of(*table, at.prev()) {
                return Err(TxnError::SchemaChanged { table: *table, at });
            }
        }
        if !change.reads.ranges.is_empty() && change.reads.at < self.horizon {
            return Err(TxnError::Conflict);
        }
        Ok(())
    }
}

/// Checks that a transaction's reads are unchanged and its inserted keys are new. The inner result
/// is the verdict, and the outer error a local I/O failure.
pub(super) fn validate(
    change: &Change,
    at: Timestamp,
    view: &DataSnapshot,
) -> Result<Result<()>, StorageError> {
    let before = |key: &[u8]| -> Result<_, StorageError> {
        Ok(view.get(key, at.prev())?.filter(|version| version.value.is_some()))
    };
    let reads = &change.reads;
    for (key, seen) in &reads.keys {
        if before(key)?.map(|version| version.ts) != *seen {
            return Ok(Err(TxnError::Conflict));
        }
    }
    for (range, columns) in change.read_ranges() {
        let misses = mutants::is("absences-not-validated")
            && view.scan(range, reads.at, meridian_storage::Direction::Forward)?.next().is_none();
        if !misses && columns.differ(view, range, reads.at, at.prev())? {
            return Ok(Err(TxnError::Conflict));
        }
    }
    for mutation in &change.mutations {
        if let Mutation::Insert { key, .. } = mutation
            && before(key)?.is_some()
        {
            return Ok(Err(TxnError::DuplicateKey { key: key.clone() }));
        }
    }
    Ok(Ok(()))
}
