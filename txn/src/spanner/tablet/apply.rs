//! Validates and applies writes, on every replica.
//!
//! The result depends only on the entry and on earlier entries. A write is refused if
//!
//! * the tablet has stopped serving (it is retired, or frozen for a merge), or no longer contains
//!   the write's keys;
//! * the write was planned for a schema version below the table's [fence](crate::tablets::fences),
//!   the oldest version that the tablet still accepts;
//! * its timestamp is not above the last write's, which happens to a deposed leader;
//! * a key that it inserts exists; or
//! * its read set has changed. This backward validation (Kung and Robinson, 1981) is used for rows of
//!   the system tablet. Transactions have locks instead.
//!
//! Validation reads rows as of just before the write's timestamp. All replicas on a node share one
//! key space, so a lagging replica may find later versions that another tablet's replica wrote.
//! Applying a write raises the tables' fences to the write's schema versions.
//!
//! # Caveats
//!
//! * Validating a range costs as much as reading it, on every replica.
//! * If a replica lags behind another on its node by more than the retention period, the versions that
//!   it needs may have been garbage-collected.

use meridian_storage::{DataSnapshot, KeyRange, StorageError, TabletId, WriteBatch};
use meridian_truetime::Timestamp;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::state::State;
use crate::api::{AsMutation, MutationRef, ReadSet, Result, TxnError, decode, encode};
use crate::spanner::command::Outcome;
use crate::spanner::ownership::Ownership;

/// For a write with more than `FEW` mutations, validation first tries `are_all_new`. That single
/// range lookup can replace one duplicate-key lookup per insert.
const FEW: usize = 32;

/// A transaction's writes in one tablet, with their timestamp and schema versions.
pub(crate) struct Change<'c, M> {
    pub(crate) at: Timestamp,
    pub(crate) schema: &'c [(u64, u64)],
    pub(crate) mutations: &'c [M],
}

/// Checks a change that was computed from `reads`. The inner error is a refusal, the outer an I/O
/// error.
pub(crate) fn validate(
    state: &State,
    change: &Change<'_, impl AsMutation>,
    reads: &ReadSet,
    view: &DataSnapshot,
) -> Result<Outcome, StorageError> {
    let range = &state.descriptor.range;
    let Change { at, schema, mutations } = *change;
    if state.retired {
        return Ok(Err(TxnError::NoSuchTablet { tablet: state.descriptor.id }));
    }
    let written = mutations.iter().map(|it| it.as_mutation().key());
    // Many writes, as those of a bulk load, are checked together by their range.
    let span = (mutations.len() > FEW).then(|| KeyRange::around(written.clone())).flatten();
    let covers_writes = match &span {
        Some(span) => range.contains_range(span),
        None => written.into_iter().all(|key| range.contains(key)),
    };
    let covered = covers_writes
        && reads.keys.iter().all(|(key, _)| range.contains(key))
        && reads.ranges.iter().all(|read| range.contains_range(read));
    if !covered {
        return Ok(Err(state.moved()));
    }
    if let Err(frozen) = state.check_frozen() {
        return Ok(Err(frozen));
    }
    if let Err(dropped) = state.check_dropped(Timestamp::MAX) {
        return Ok(Err(dropped));
    }
    for (table, version) in schema {
        if let Err(changed) = state.check_schema(*table, *version, Timestamp::MAX) {
            return Ok(Err(changed));
        }
    }
    if at <= state.last_write {
        return Ok(Err(TxnError::Conflict));
    }
    if !reads.ranges.is_empty() && reads.at < state.horizon {
        return Ok(Err(TxnError::Conflict));
    }
    let before = |key: &[u8]| -> Result<_, StorageError> {
        Ok(view.get(key, at.prev())?.filter(|version| version.value.is_some()))
    };
    for (key, seen) in &reads.keys {
        if before(key)?.map(|version| version.ts) != *seen {
            return Ok(Err(TxnError::Conflict));
        }
    }
    for range in &reads.ranges {
        if view.changed_between(range, reads.at, at)? {
            return Ok(Err(TxnError::Conflict));
        }
    }
    // If no key in their range has a version, no insert is a duplicate.
    if let Some(span) = &span
        && view.is_vacant(span)?
    {
        return Ok(Ok(at));
    }
    for mutation in mutations {
        if let MutationRef::Insert { key, .. } = mutation.as_mutation()
            && before(key)?.is_some()
        {
            return Ok(Err(TxnError::DuplicateKey { key: key.to_vec() }));
        }
    }
    Ok(Ok(at))
}

/// The context in which a replica applies one log entry.
pub(crate) struct Apply<'a> {
    pub(crate) id: TabletId,
    pub(crate) ownership: &'a Ownership,
    pub(crate) state: &'a mut State,
    /// The data just before the command. The same log entry may first resolve earlier transactions,
    /// and this view includes their writes.
    pub(crate) view: &'a DataSnapshot,
    /// The entry's changes, which are committed atomically.
    pub(crate) batch: &'a mut WriteBatch,
}

impl Apply<'_> {
    /// Validates the writes of a transaction whose reads are protected by locks.
    pub(crate) fn validate(
        &self,
        at: Timestamp,
        schema: &[(u64, u64)],
        mutations: &[impl AsMutation],
    ) -> Result<Outcome, StorageError> {
        validate(self.state, &Change { at, schema, mutations }, &ReadSet::default(), self.view)
    }

    /// Writes row versions and raises the schema fences. If this replica lags, some of its keys may
    /// already belong to another tablet's replica on this node. Writes to those keys are skipped.
    pub(crate) fn write(
        &mut self,
        at: Timestamp,
        schema: Vec<(u64, u64)>,
        mutations: Vec<impl AsMutation>,
    ) {
        let foreign = self.ownership.foreign(&self.state.descriptor);
        let mutations = mutations.iter().map(AsMutation::as_mutation);
        self.batch.reserve(mutations.len(), mutations.clone().map(MutationRef::bytes).sum());
        for mutation in mutations.filter(|it| !foreign.iter().any(|part| part.contains(it.key()))) {
            mutation.write(at, self.batch);
        }
        for (table, version) in schema {
            self.state.fences.raise(table, version, at);
        }
        self.state.last_write = at.max(self.state.last_write);
    }

    /// Reads a metadata record. Panics if it cannot be decoded, because continuing without it would
    /// make this replica diverge from the others.
    pub(crate) fn get<T: DeserializeOwned>(&self, name: &[u8]) -> Result<Option<T>, StorageError> {
        Ok(self.view.record(name)?.map(|it| decode(&it).expect("a replica can decode its records")))
    }

    pub(crate) fn put<T: Serialize>(&mut self, name: Vec<u8>, value: &T) {
        self.batch.put_record(name, record(value));
    }
}

pub(crate) fn record<T: Serialize>(value: &T) -> Vec<u8> {
    encode(value).expect("a record can be encoded")
}

/// Reads all records whose names start with `prefix`.
pub(crate) fn read_all<T: DeserializeOwned>(prefix: &[u8], view: &DataSnapshot) -> Result<Vec<T>> {
    view.records(prefix)?.map(|record| decode(&record?.1)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meridian_storage::{NodeId, SimulatedDisk, Storage, StorageOptions};
    use meridian_truetime::{CostModel, Env, World};

    use super::*;
    use crate::api::Mutation;
    use crate::tablets::map::system_tablet;

    const KEY: &[u8] = b"k";

    fn ts(nanos: u64) -> Timestamp {
        Timestamp::from_nanos(nanos)
    }

    /// A lagging replica may find versions above the timestamp of the write that it validates. They
    /// come from another replica on the same node, whose tablet was split from this one.
    #[test]
    fn validation_ignores_later_versions() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let (env, disk): (Env, _) = (world.node(1), Arc::new(SimulatedDisk::new()));
            let data = Storage::open(env, disk, StorageOptions::default()).expect("it opens").data;
            let mut batch = WriteBatch::default();
            batch.put(KEY.to_vec(), ts(100), Some(b"row".to_vec()));
            data.commit(batch).expect("committed");
            let view = data.snapshot().expect("readable");
            let mut state = State::new(system_tablet(vec![NodeId::new(1)]));
            state.descriptor.range = KeyRange { start: Vec::new(), end: None };
            let insert = [Mutation::Insert { key: KEY.to_vec(), value: Vec::new() }];
            let outcome = |at, seen| {
                let keys = vec![(b"k".to_vec(), seen)];
                let reads = ReadSet { keys, ..ReadSet::default() };
                let change = Change { at, schema: &[], mutations: &insert };
                validate(&state, &change, &reads, &view).expect("readable")
            };
            assert_eq!(outcome(ts(50), None), Ok(ts(50)));
            assert_eq!(outcome(ts(100), None), Ok(ts(100)), "applied again");
            assert_eq!(outcome(ts(50), Some(ts(100))), Err(TxnError::Conflict));
            let exists = TxnError::DuplicateKey { key: KEY.to_vec() };
            assert_eq!(outcome(ts(101), Some(ts(100))), Err(exists));
            assert_eq!(outcome(ts(101), None), Err(TxnError::Conflict));
        });
    }
}
