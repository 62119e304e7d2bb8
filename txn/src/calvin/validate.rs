//! Whether an input may do what it wants to, at its place in the order.
//!
//! Everything is looked at as of just before that: what comes later may be there already, after a crash.

use meridian_replication::TabletDescriptor;
use meridian_storage::{DataSnapshot, KeyReader, StorageError};
use meridian_truetime::{Timestamp, mutants};
use serde::{Deserialize, Serialize};

use super::input::Change;
use crate::api::{Mutation, TxnError};
use crate::tablets::fences::Fences;

/// What all nodes agree on besides the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rules {
    /// Which plans will do, as of when.
    pub(super) fences: Fences,
    /// Below this, old versions may have been collected.
    pub(super) horizon: Timestamp,
}

impl Rules {
    /// Since when the table is dropped whose rows are in a tablet.
    pub(super) fn dropped(&self, tablet: &TabletDescriptor) -> Option<Timestamp> {
        self.fences.dropped(KeyReader::new(&tablet.range.start).table().ok()?)
    }

    /// Refuses what was planned under an older schema, and what was read too long ago.
    pub(super) fn check(&self, change: &Change, at: Timestamp) -> Result<(), TxnError> {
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

/// Whether all that a change was computed from is still so, and no row is there that it adds. An I/O error is neither.
pub(super) fn validate(
    change: &Change,
    at: Timestamp,
    view: &DataSnapshot,
) -> Result<Result<(), TxnError>, StorageError> {
    let before = |key: &[u8]| -> Result<_, StorageError> {
        Ok(view.get(key, at.prev())?.filter(|version| version.value.is_some()))
    };
    let reads = &change.reads;
    for (key, seen) in &reads.keys {
        if before(key)?.map(|version| version.ts) != *seen {
            return Ok(Err(TxnError::Conflict));
        }
    }
    for range in &reads.ranges {
        let misses = mutants::is("absences-not-validated")
            && view.scan(range, reads.at, meridian_storage::Direction::Forward)?.next().is_none();
        if !misses && view.changed_between(range, reads.at, at)? {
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
