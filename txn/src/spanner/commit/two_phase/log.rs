//! Applies the log entries of two-phase commit on every replica, and reads the records that they leave.
//! A duplicate entry never changes a transaction's outcome.

use meridian_storage::{DataSnapshot, StorageError, TabletId};
use meridian_truetime::Timestamp;

use super::messages::{Decided, Prepared};
use crate::api::{Mutation, Result, TxnError, TxnId, decode};
use crate::spanner::command::Outcome;
use crate::spanner::commit::parallel::messages::LoggedVote;
use crate::spanner::commit::staged;
use crate::spanner::tablet::apply::{Apply, read_all};
use crate::spanner::tablet::state::{
    outcome_record, outcome_records, prepared_record, prepared_records, vote_record,
};

/// Validates and stores a participant's writes, and returns their prepare timestamp.
pub(crate) fn prepare(apply: &mut Apply<'_>, prepared: &Prepared) -> Result<Outcome, StorageError> {
    let Prepared { txn, min, schema, mutations, staged, .. } = prepared;
    let name = prepared_record(apply.id, txn.id);
    if let Some(first) = apply.get::<Prepared>(&name)? {
        return Ok(Ok(first.min));
    }
    let complete = staged::log::check_complete(apply.state, txn.id, staged.as_ref());
    let outcome = apply.validate(*min, schema, mutations)?.and(complete).map(|()| *min);
    if outcome.is_ok() {
        apply.put(name, prepared);
        apply.state.prepared += 1;
    }
    Ok(outcome)
}

/// Commits or aborts a prepared transaction. If its writes were staged in chunks, each call commits
/// one chunk.
pub(crate) fn resolve(
    apply: &mut Apply<'_>,
    txn: TxnId,
    commit: Option<Timestamp>,
) -> Result<(), StorageError> {
    let name = prepared_record(apply.id, txn);
    let Some(Prepared { min, schema, mutations, .. }) = apply.get(&name)? else { return Ok(()) };
    // A commit timestamp below the prepare timestamp means that a late duplicate request prepared
    // the transaction again after it had committed. Discard the writes: applying them a second time
    // could bring back a row that has since been deleted and garbage collected.
    match commit.filter(|at| *at >= min) {
        Some(at) if staged::log::apply_next_chunk(apply, txn, at)? => {
            apply.write(at, schema, mutations);
        }
        Some(_) => return Ok(()),
        None => staged::log::discard(apply, txn)?,
    }
    apply.batch.delete_record(name);
    apply.state.prepared -= 1;
    forget_vote(apply, txn)
}

/// Records a coordinator's decision, and applies the writes to the coordinator's tablet. Records an
/// abort instead if they fail validation. An earlier decision for the transaction takes precedence.
/// The outcome is the commit timestamp, or an error for an abort.
///
/// `prepared_part` is set if this tablet's writes were staged, that is, sent earlier in chunks. It is stored
/// as a prepare record until later entries have applied the chunks.
pub(crate) fn decide(
    apply: &mut Apply<'_>,
    mut decided: Decided,
    schema: Vec<(u64, u64)>,
    mutations: Vec<Mutation>,
    prepared_part: Option<&Prepared>,
) -> Result<Outcome, StorageError> {
    let (txn, name) = (decided.txn, outcome_record(apply.id, decided.txn));
    if let Some(first) = apply.get::<Decided>(&name)? {
        return Ok(first.commit.ok_or(TxnError::Conflict));
    }
    if decided.commit.is_none() && may_be_committed(apply, txn)? {
        return Ok(Err(TxnError::Locked));
    }
    // Status queries look for the decision in the tablet that currently serves the key
    // `decided.anchor`. No other tablet may therefore record it.
    if !apply.state.descriptor.range.contains(&decided.anchor) || apply.state.retired {
        return Ok(Err(apply.state.moved()));
    }
    if let Err(frozen) = apply.state.check_frozen() {
        return Ok(Err(frozen));
    }
    let complete = staged::log::check_complete(
        apply.state,
        txn,
        prepared_part.and_then(|it| it.staged.as_ref()),
    );
    let outcome = match decided.commit {
        Some(at) => apply.validate(at, &schema, &mutations)?.and(complete).map(|()| at),
        None => Err(TxnError::Conflict),
    };
    if let Ok(at) = outcome {
        apply.write(at, schema, mutations);
        if let Some(prepared_part) = prepared_part {
            apply.put(prepared_record(apply.id, txn), prepared_part);
            apply.state.prepared += 1;
        }
    } else {
        decided.commit = None;
        staged::log::discard(apply, txn)?;
    }
    apply.put(name, &decided);
    Ok(outcome)
}

/// Whether the transaction is prepared as a parallel commit.
pub(crate) fn has_vote(apply: &Apply<'_>, txn: TxnId) -> Result<bool, StorageError> {
    Ok(apply.view.record(&vote_record(apply.id, txn))?.is_some())
}

/// Whether an undecided transaction whose anchor is in this tablet may be implicitly committed.
///
/// That needs the coordinator's vote. Another participant has the anchor only if it has absorbed a
/// coordinator that had not voted.
fn may_be_committed(apply: &Apply<'_>, txn: TxnId) -> Result<bool, StorageError> {
    let vote = apply.get::<LoggedVote>(&vote_record(apply.id, txn))?;
    Ok(vote.is_some_and(|it| !it.participants.is_empty()))
}

/// Deletes a transaction's vote, if it has one, together with its prepare record.
fn forget_vote(apply: &mut Apply<'_>, txn: TxnId) -> Result<(), StorageError> {
    if has_vote(apply, txn)? {
        apply.batch.delete_record(vote_record(apply.id, txn));
    }
    Ok(())
}

/// Deletes decisions whose retention has ended.
pub(crate) fn forget(apply: &mut Apply<'_>, txns: Vec<TxnId>) {
    for txn in txns {
        apply.batch.delete_record(outcome_record(apply.id, txn));
    }
}

pub(crate) fn all_prepared(tablet: TabletId, view: &DataSnapshot) -> Result<Vec<Prepared>> {
    read_all(&prepared_records(tablet), view)
}

/// A transaction's prepare record, which exists until its outcome is applied.
pub(crate) fn prepared(
    tablet: TabletId,
    txn: TxnId,
    view: &DataSnapshot,
) -> Result<Option<Prepared>> {
    view.record(&prepared_record(tablet, txn))?.map(|bytes| decode(&bytes)).transpose()
}

pub(crate) fn all_decisions(tablet: TabletId, view: &DataSnapshot) -> Result<Vec<Decided>> {
    read_all(&outcome_records(tablet), view)
}

pub(crate) fn decision(
    tablet: TabletId,
    txn: TxnId,
    view: &DataSnapshot,
) -> Result<Option<Decided>> {
    view.record(&outcome_record(tablet, txn))?.map(|bytes| decode(&bytes)).transpose()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meridian_storage::{KeyRange, NodeId, SimulatedDisk, Storage, StorageOptions, WriteBatch};
    use meridian_truetime::{CostModel, Env, World};

    use super::*;
    use crate::api::{Age, TxnMeta};
    use crate::spanner::tablet::State;
    use crate::tablets::map::SYSTEM_TABLET;
    use crate::tablets::map::system_tablet;

    #[test]
    fn a_late_duplicate_of_a_prepare_does_not_revive_a_collected_row() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let (env, disk): (Env, _) = (world.node(1), Arc::new(SimulatedDisk::new()));
            let data = Storage::open(env, disk, StorageOptions::default()).expect("it opens").data;
            let view = || data.snapshot().expect("readable");
            let ownership = crate::spanner::ownership::Ownership::default();
            let mut state = State::new(system_tablet(vec![NodeId::new(1)]));
            state.descriptor.range = KeyRange::all();
            let (ts, txn) = (Timestamp::from_nanos, TxnId { gateway: NodeId::new(1), number: 1 });
            // Prepares at `min`, commits at 10, and returns whether the row exists.
            let mut commit = |min| {
                let prepared = Prepared {
                    txn: TxnMeta { id: txn, age: Age { began: ts(1), first: txn } },
                    min,
                    coordinator: SYSTEM_TABLET,
                    anchor: Vec::new(),
                    schema: Vec::new(),
                    mutations: vec![Mutation::Insert { key: b"k".to_vec(), value: Vec::new() }],
                    staged: None,
                    alters: false,
                    locks: Vec::new(),
                };
                for is_prepared in [false, true] {
                    let mut batch = WriteBatch::new();
                    let apply = &mut Apply {
                        id: SYSTEM_TABLET,
                        ownership: &ownership,
                        state: &mut state,
                        view: &view(),
                        batch: &mut batch,
                    };
                    if is_prepared {
                        resolve(apply, txn, Some(ts(10))).expect("readable");
                    } else {
                        assert_eq!(prepare(apply, &prepared).expect("readable"), Ok(min));
                    }
                    data.commit(batch).expect("committed");
                }
                assert_eq!(state.prepared, 0);
                view().get(b"k", Timestamp::MAX).expect("readable").is_some()
            };
            assert!(commit(ts(10)));
            let mut batch = WriteBatch::new();
            batch.put(b"k".to_vec(), ts(20), None);
            batch.collect_garbage(KeyRange::all(), ts(30));
            data.commit(batch).expect("committed");
            assert!(!commit(ts(40)));
        });
    }
}
