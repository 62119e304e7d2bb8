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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meridian_storage::{NodeId, SimulatedDisk, Storage, StorageOptions, WriteBatch};
    use meridian_truetime::{CostModel, World};

    use super::*;
    use crate::api::CommitProtocol;
    use crate::spanner::commit::two_phase::log::decide;
    use crate::spanner::ownership::Ownership;
    use crate::spanner::tablet::apply::record;
    use crate::spanner::tablet::state::State;
    use crate::tablets::map::system_tablet;

    #[test]
    fn only_the_coordinators_vote_prevents_an_abort() {
        World::run_virtual(0, CostModel::default(), |world| async move {
            let disk = Arc::new(SimulatedDisk::new());
            let data = Storage::open(world.node(1), disk, StorageOptions::default())
                .expect("it opens")
                .data;
            let (state, ownership) =
                (&mut State::new(system_tablet(Vec::new())), &Ownership::default());
            let (id, txn) = (state.descriptor.id, TxnId { gateway: NodeId::new(1), number: 1 });
            let (protocol, expires) = (CommitProtocol::default(), Timestamp::MAX);
            let anchor = state.descriptor.range.start.clone();
            let abort =
                Decided { txn, anchor, commit: None, participants: Vec::new(), protocol, expires };
            for (participants, expected) in
                [(vec![id], TxnError::Locked), (Vec::new(), TxnError::Conflict)]
            {
                let vote = LoggedVote {
                    accepts: Timestamp::MIN..expires,
                    participants,
                    protocol,
                    expires,
                };
                let mut batch = WriteBatch::new();
                batch.put_record(vote_record(id, txn), record(&vote));
                data.commit(batch).expect("it is stored");
                let (view, batch) = (&data.snapshot().expect("a snapshot"), &mut WriteBatch::new());
                let apply = &mut Apply { id, ownership, state, view, batch };
                let outcome = decide(apply, abort.clone(), Vec::new(), Vec::new(), None);
                assert_eq!(outcome.expect("it is applied"), Err(expected));
            }
        });
    }
}
