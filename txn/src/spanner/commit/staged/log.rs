//! Applies the log entries of staged writes on every replica. A large transaction's writes arrive
//! in chunks, which are hidden from readers until its commit turns them into rows.

use meridian_storage::StorageError;
use meridian_truetime::Timestamp;

use super::chunks::Staged;
use super::in_place;
use super::packed::{DECODED, Packed};
use crate::api::{Result, TxnError, TxnId};
use crate::spanner::command::Outcome;
use crate::spanner::tablet::apply::Apply;
use crate::spanner::tablet::state::{State, chunk_record, prepared_record};

/// The record of a chunk that is stored [in place](in_place).
const IN_PLACE: &[u8] = &[];

/// Validates a chunk as if it were written at the timestamp `min`, and stores it unless it is a
/// duplicate.
pub(crate) fn stage(
    apply: &mut Apply<'_>,
    txn: TxnId,
    number: u64,
    min: Timestamp,
    chunk: &Packed,
) -> Result<Outcome, StorageError> {
    let name = chunk_record(apply.id, txn, number);
    // Ignore a late duplicate for a prepared transaction. The original chunk may already be applied
    // and deleted.
    if is_prepared(apply, txn)? || apply.view.record(&name)?.is_some() {
        return Ok(Ok(min));
    }
    let unpacked = chunk.unpack().expect(DECODED);
    let mutations = unpacked.mutations().expect(DECODED);
    let outcome = apply.validate(min, &[], &mutations)?;
    if outcome.is_ok() {
        let stored = apply.state.staged.entry(txn).or_default();
        stored.chunks += 1;
        stored.end = stored.end.max(number + 1);
        let is_in_place = in_place::try_store(apply, txn, &mutations)?;
        apply.batch.put_record(name, if is_in_place { IN_PLACE } else { chunk.record() });
    }
    Ok(outcome)
}

/// Checks that the tablet stores exactly the staged chunks of a transaction, and still contains their keys.
pub(crate) fn check_complete(state: &State, txn: TxnId, staged: Option<&Staged>) -> Result<()> {
    let Some(staged) = staged else {
        // A change of leaders can lose the entry that retracts early chunks. The commit would apply them.
        return if state.staged.contains_key(&txn) { Err(TxnError::Conflict) } else { Ok(()) };
    };
    if !state.descriptor.range.contains_range(&staged.span) {
        return Err(state.moved());
    }
    state.staged.get(&txn).filter(|it| it.is_all_of(staged)).map(drop).ok_or(TxnError::Conflict)
}

/// Turns the next chunk of a committed transaction into rows. Returns true if no chunk remains.
pub(crate) fn apply_next_chunk(
    apply: &mut Apply<'_>,
    txn: TxnId,
    at: Timestamp,
) -> Result<bool, StorageError> {
    let Some(stored) = apply.state.staged.get_mut(&txn) else { return Ok(true) };
    let name = chunk_record(apply.id, txn, stored.written);
    stored.written += 1;
    let (is_first, is_last) = (stored.written == 1, stored.written >= stored.end);
    if is_last {
        apply.state.staged.remove(&txn);
        apply.batch.end_load();
    }
    if is_first {
        in_place::end(apply, txn, Some(at))?;
    }
    let chunk = apply.view.record(&name)?.expect("a prepared transaction has all its chunks");
    if chunk == IN_PLACE {
        apply.state.last_write = at.max(apply.state.last_write);
    } else {
        let chunk = Packed::from_record(chunk);
        apply.write(at, Vec::new(), chunk.unpack().expect(DECODED).mutations().expect(DECODED));
    }
    apply.batch.delete_record(name);
    Ok(is_last)
}

/// Deletes the chunks of those transactions that are not prepared.
pub(crate) fn discard_unprepared(
    apply: &mut Apply<'_>,
    txns: Vec<TxnId>,
) -> Result<(), StorageError> {
    for txn in txns {
        if !is_prepared(apply, txn)? {
            discard(apply, txn)?;
        }
    }
    Ok(())
}

/// Deletes a transaction's remaining chunks.
pub(crate) fn discard(apply: &mut Apply<'_>, txn: TxnId) -> Result<(), StorageError> {
    if let Some(stored) = apply.state.staged.remove(&txn) {
        in_place::end(apply, txn, None)?;
        for number in stored.written..stored.end {
            apply.batch.delete_record(chunk_record(apply.id, txn, number));
        }
    }
    Ok(())
}

fn is_prepared(apply: &Apply<'_>, txn: TxnId) -> Result<bool, StorageError> {
    Ok(apply.view.record(&prepared_record(apply.id, txn))?.is_some())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meridian_storage::{KeyRange, NodeId, SimulatedDisk, Storage, StorageOptions, WriteBatch};
    use meridian_truetime::{CostModel, World};

    use super::*;
    use crate::api::{Mutation, decode, encode};
    use crate::spanner::command::Command;
    use crate::spanner::commit::staged::chunks::StoredChunks;
    use crate::tablets::map::system_tablet;

    #[test]
    fn a_chunk_in_a_released_log_becomes_rows() {
        let (txn, at) = (TxnId { gateway: NodeId::new(1), number: 1 }, Timestamp::from_nanos(5));
        let rows = vec![Mutation::Insert { key: b"k".to_vec(), value: b"v".to_vec() }];
        // Storage formats 7 and 8 have the entry as the eleventh kind.
        let entry = encode(&(10_u32, txn, 0_u64, at, rows)).expect("encoded");
        let Ok(Command::StagePlainChunk { txn, number, min, mutations }) = decode(&entry) else {
            panic!("the entry is not a chunk");
        };
        World::run_virtual(1, CostModel::default(), |world| async move {
            let disk = Arc::new(SimulatedDisk::new());
            let storage = Storage::open(world.node(1), disk, StorageOptions::default());
            let data = storage.expect("it opens").data;
            let mut state = State::new(system_tablet(vec![NodeId::new(1)]));
            state.descriptor.range = KeyRange::all();
            let (id, ownership) =
                (state.descriptor.id, &crate::spanner::ownership::Ownership::default());
            for is_committed in [false, true] {
                let (view, mut batch) = (&data.snapshot().expect("readable"), WriteBatch::new());
                let apply =
                    &mut Apply { id, ownership, state: &mut state, view, batch: &mut batch };
                if is_committed {
                    assert!(apply_next_chunk(apply, txn, at).expect("readable"));
                } else {
                    let chunk = Packed::plain(&mutations).expect("encoded");
                    assert!(stage(apply, txn, number, min, &chunk).expect("readable").is_ok());
                }
                data.commit(batch).expect("committed");
                let row = data.snapshot().expect("readable").get(b"k", at).expect("readable");
                assert_eq!(row.and_then(|it| it.value), is_committed.then(|| b"v".to_vec()));
            }
        });
    }

    #[test]
    fn a_transaction_with_chunks_that_it_does_not_name_is_refused() {
        let txn = |number| TxnId { gateway: NodeId::new(1), number };
        let mut state = State::new(system_tablet(vec![NodeId::new(1)]));
        state.staged.insert(txn(1), StoredChunks { chunks: 1, end: 1, written: 0 });
        assert_eq!(
            [1, 2].map(|it| check_complete(&state, txn(it), None)),
            [Err(TxnError::Conflict), Ok(())]
        );
    }
}
