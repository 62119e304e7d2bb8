//! Applies the log entries of parallel commit on every replica.
//!
//! Votes and refusals belong to a tablet's id, and not to keys. Requests name that id, a split leaves it
//! with the left half, and a tablet that is merged away never votes again.

use meridian_storage::StorageError;
use meridian_truetime::Timestamp;

use super::messages::LoggedVote;
use crate::api::{Result, TxnError, TxnId, decode};
use crate::spanner::command::Outcome;
use crate::spanner::commit::two_phase::log::{has_vote, prepare};
use crate::spanner::commit::two_phase::messages::{Decided, Prepared};
use crate::spanner::tablet::apply::Apply;
use crate::spanner::tablet::state::{outcome_record, refusal_record, refusal_records, vote_record};

/// Stores a vote with its writes, unless recovery has come first.
pub(crate) fn vote(
    apply: &mut Apply<'_>,
    prepared: &Prepared,
    vote: &LoggedVote,
) -> Result<Outcome, StorageError> {
    let (id, txn) = (apply.id, prepared.txn.id);
    for name in [refusal_record(id, txn), outcome_record(id, txn)] {
        if apply.view.record(&name)?.is_some() {
            return Ok(Err(TxnError::Conflict));
        }
    }
    Ok(prepare(apply, prepared)?.inspect(|_| apply.put(vote_record(id, txn), vote)))
}

/// Stores a refusal, or fails with [`TxnError::Locked`] if the transaction has voted.
pub(crate) fn bar_vote(
    apply: &mut Apply<'_>,
    txn: TxnId,
    expires: Timestamp,
    now: Timestamp,
) -> Result<Outcome, StorageError> {
    if has_vote(apply, txn)? {
        return Ok(Err(TxnError::Locked));
    }
    for record in apply.view.records(&refusal_records(apply.id))? {
        let (name, value) = record?;
        if decode::<Timestamp>(&value).is_ok_and(|it| it < now) {
            apply.batch.delete_record(name);
        }
    }
    apply.put(refusal_record(apply.id, txn), &expires);
    Ok(Ok(now))
}

/// Stores the first decision. One that comes after the coordinator has applied the outcome is ignored.
pub(crate) fn conclude(apply: &mut Apply<'_>, decided: &Decided) -> Result<(), StorageError> {
    let name = outcome_record(apply.id, decided.txn);
    if has_vote(apply, decided.txn)? && apply.view.record(&name)?.is_none() {
        apply.put(name, decided);
    }
    Ok(())
}
