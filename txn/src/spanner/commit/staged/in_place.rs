//! Stores the chunks of a load into an empty tablet as hidden rows, so that its commit need not write them again.
//!
//! The first transaction that stages a chunk in an empty tablet becomes its *loader*. Its chunks become
//! provisional rows in storage, and their records stay empty. The commit gives all these rows its
//! timestamp at once, and an abort removes them.
//!
//! Each replica decides for itself. The log, the replicated state and what reads see are the same either way,
//! so a replica that stores a chunk as a record does not diverge. A Raft snapshot carries both forms.
//!
//! Removing the hidden rows is one storage batch, as for a dropped tablet. It delays the node's flushes.

use meridian_storage::{DataSnapshot, KeyRange, StorageError, TabletId, WriteBatch};
use meridian_truetime::Timestamp;

use crate::api::{MutationRef, TxnId};
use crate::spanner::tablet::apply::Apply;
use crate::spanner::tablet::state::loader_record;

/// Whether the tablet has hidden rows.
pub(crate) fn has_loader(view: &DataSnapshot, tablet: TabletId) -> Result<bool, StorageError> {
    Ok(view.record(&loader_record(tablet))?.is_some())
}

/// Stores a valid chunk as hidden rows. Returns false, and stores nothing, if it needs a record instead.
pub(super) fn try_store(
    apply: &mut Apply<'_>,
    txn: TxnId,
    chunk: &[MutationRef<'_>],
) -> Result<bool, StorageError> {
    let range = &apply.state.descriptor.range;
    let loader = apply.get::<TxnId>(&loader_record(apply.id))?;
    let is_free = match loader {
        None => apply.view.is_vacant(range)?,
        // Another transaction may have written beside the loader's keys, or a merge may have added some.
        Some(loader) if loader == txn => match KeyRange::around(chunk.iter().map(|it| it.key())) {
            Some(span) => {
                apply.view.hidden_ranges(&span) == [span.clone()] && apply.view.is_vacant(&span)?
            }
            None => false,
        },
        Some(_) => false,
    };
    if !is_free
        || chunk.iter().any(|it| it.value().is_none())
        || !apply.ownership.foreign(&apply.state.descriptor).is_empty()
    {
        return Ok(false);
    }
    if loader.is_none() {
        apply.batch.hide_provisional(range.clone());
        apply.put(loader_record(apply.id), &txn);
    }
    apply.batch.reserve(chunk.len(), chunk.iter().map(|it| it.bytes()).sum());
    for row in chunk {
        apply.batch.put_provisional(row.key(), row.value().unwrap_or_default());
    }
    Ok(true)
}

/// Publishes a transaction's hidden rows at its commit timestamp, or removes them if it has none.
pub(super) fn end(
    apply: &mut Apply<'_>,
    txn: TxnId,
    commit: Option<Timestamp>,
) -> Result<(), StorageError> {
    if apply.get::<TxnId>(&loader_record(apply.id))? != Some(txn) {
        return Ok(());
    }
    apply.batch.delete_record(loader_record(apply.id));
    for own in apply.ownership.own(&apply.state.descriptor) {
        match commit {
            Some(at) => apply.batch.publish_provisional(own, at),
            None => apply.batch.discard_provisional(own),
        }
    }
    Ok(())
}

/// Removes the hidden rows from `key` on when a tablet is split there. `own` are its ranges before the split.
/// A loader with rows in that part loses its locks, and so cannot commit.
pub(crate) fn split(own: &[KeyRange], key: &[u8], view: &DataSnapshot, batch: &mut WriteBatch) {
    let moved = own.iter().map(|own| own.intersect(&KeyRange::new(key, None)));
    moved.flat_map(|it| view.hidden_ranges(&it)).for_each(|it| batch.discard_provisional(it));
}
