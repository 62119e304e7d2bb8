//! Staged writes in the replicated state ([`crate::spanner::commit::staging`]).

use meridian_storage::{DataSnapshot, KeyRange, StorageError, WriteBatch};
use meridian_truetime::Timestamp;

use super::change::{Change, validate, write};
use super::{TabletMachine, record};
use crate::api::{Mutation, ReadSet, TxnError, TxnId, decode};
use crate::spanner::command::Outcome;
use crate::spanner::commit::staging::Ahead;
use crate::spanner::tablet::state::{State, piece_record, prepared_record};

impl TabletMachine {
    /// Keeps a piece, if what is in it may be written; it may be there already.
    pub(super) fn keep(
        &self,
        state: &mut State,
        (txn, number): (TxnId, u64),
        (min, mutations): (Timestamp, &[Mutation]),
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<Outcome, StorageError> {
        let name = piece_record(self.id, txn, number);
        // Once it is prepared, only copies come.
        if view.record(&prepared_record(self.id, txn))?.is_some() || view.record(&name)?.is_some() {
            return Ok(Ok(min));
        }
        let change = Change { at: min, schema: &[], mutations };
        let outcome = validate(state, &change, &ReadSet::default(), view)?;
        if outcome.is_ok() {
            let kept = state.ahead.entry(txn).or_default();
            kept.pieces += 1;
            kept.end = kept.end.max(number + 1);
            batch.put_record(name, record(&mutations));
        }
        Ok(outcome)
    }

    /// Refuses a transaction some of whose pieces are missing, or aren't this tablet's any more.
    pub(super) fn check_ahead(state: &State, txn: TxnId, ahead: Option<&Ahead>) -> Outcome {
        match ahead {
            Some(ahead) if !state.descriptor.range.contains_range(&ahead.span) => {
                Err(state.moved())
            }
            Some(ahead) if !state.ahead.get(&txn).is_some_and(|kept| kept.is_all_of(ahead)) => {
                Err(TxnError::Conflict)
            }
            _ => Ok(state.last_write),
        }
    }

    /// Writes the next piece of a transaction that has committed; whether none is left.
    pub(super) fn write_piece(
        &self,
        state: &mut State,
        (txn, at): (TxnId, Timestamp),
        foreign: &[KeyRange],
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<bool, StorageError> {
        let Some(kept) = state.ahead.get_mut(&txn) else { return Ok(true) };
        let name = piece_record(self.id, txn, kept.written);
        kept.written += 1;
        let last = kept.written >= kept.end;
        if last {
            state.ahead.remove(&txn);
        }
        let piece = view.record(&name)?.expect("all pieces were there when it was prepared");
        let mutations: Vec<Mutation> = decode(&piece).expect("a replica understands its records");
        write(state, at, (Vec::new(), mutations), foreign, batch);
        batch.delete_record(name);
        Ok(last)
    }

    /// Throws away what a transaction has sent ahead.
    pub(super) fn discard(&self, state: &mut State, txn: TxnId, batch: &mut WriteBatch) {
        if let Some(kept) = state.ahead.remove(&txn) {
            for number in kept.written..kept.end {
                batch.delete_record(piece_record(self.id, txn, number));
            }
        }
    }
}
