//! Validates the reads of an optimistic transaction at a tablet's leader.

use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp, Work, mutants};

use super::ReadCheck;
use crate::api::{ConflictCause, LockEpoch, LockMode, Mutation, Result, RowLock, TxnMeta};
use crate::failpoints;
use crate::spanner::leader::Leader;
use crate::spanner::leader::locks::write_locks;
use crate::spanner::locks::{Claim, WaitPolicy};

/// Takes the locks that the transaction's statements would have taken, and fails if a read is outdated.
/// The commit timestamp is not known yet, so the locks must stay until the outcome.
pub(crate) async fn lock_and_validate(
    leader: &Leader,
    (txn, held): (TxnMeta, Option<LockEpoch>),
    (schema, mutations): (&[(u64, u64)], &[Mutation]),
    reads: &ReadCheck,
    policy: WaitPolicy,
) -> Result<LockEpoch> {
    // Written rows come first, so that two writers of a row do not both get its read lock.
    let written = write_locks(mutations).into_iter().map(|it| Claim::new(it, RowLock::NoKeyUpdate));
    let read = reads.ranges.iter().map(|(range, mode)| {
        let mode = if mutants::is("unlock-after-validation") { LockMode::NONE } else { *mode };
        Claim::new(range.clone(), mode)
    });
    let epoch = leader.acquire(txn, held, written.chain(read).collect(), policy).await?;
    leader.context.env.work(Work::Read(reads.ranges.len() as u64)).await;
    for (table, version) in schema {
        leader.context.machine.check_schema(*table, *version, Timestamp::MAX)?;
    }
    validate(leader, reads, mutations)?;
    leader.context.env.reach(failpoints::VALIDATED).await;
    Ok(epoch)
}

fn validate(leader: &Leader, reads: &ReadCheck, mutations: &[Mutation]) -> Result<()> {
    let ranges: Vec<KeyRange> = reads.ranges.iter().map(|it| it.0.clone()).collect();
    let (machine, view) = (&leader.context.machine, leader.view(&ranges)?);
    // Below the horizon, a deletion may have lost its tombstone.
    machine
        .check_horizon(reads.snapshot)
        .map_err(|_| ConflictCause::ReadValidation.into_error())?;
    for (range, mode) in &reads.ranges {
        machine.check_present(range)?;
        let is_skipped = mutants::is("validate-keys-only") && !range.is_point();
        if is_skipped || !mode.reads.differ(&view, range, reads.snapshot, Timestamp::MAX)? {
            continue;
        }
        let mut is_written = false;
        for key in mutations.iter().map(Mutation::key).filter(|key| range.contains(key)) {
            is_written |=
                view.changed_between(&KeyRange::point(key), reads.snapshot, Timestamp::MAX)?;
        }
        match is_written {
            true if mutants::is("no-write-validation") => {}
            false if mutants::is("no-read-validation") => {}
            true => return Err(ConflictCause::WriteConflict.into_error()),
            false => return Err(ConflictCause::ReadValidation.into_error()),
        }
    }
    Ok(())
}
