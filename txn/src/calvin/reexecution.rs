//! Deterministic re-execution: a procedure call whose reads have changed is run again at its
//! position in the order.
//!
//! A transaction was computed at its gateway, on a snapshot. Where something that it has read is another by the time that
//! its turn comes, all nodes would refuse it. If it was one CALL of a procedure, they compute its writes anew instead, each
//! for itself, as of just before its place. That is Calvin as its paper has it (Thomson et al., section 3.2; what it writes
//! must be known beforehand, so the first run is their reconnaissance, section 3.2.1); only that nobody does it in vain.
//!
//! # Why all come to the same
//!
//! Each read waits for what comes before and writes there ([`reads`](super::reads)), and nothing that comes later is seen.
//! Whatever else a procedure could
//! depend on is in the input, or the procedure is refused (`Procedures::run`). What it writes must lie under the locks that
//! the first run's writes have got it: what comes later may be executed already where those don't reach. Else it ends with
//! [`TxnError::Conflict`], everywhere alike, and its gateway begins anew.
//!
//! Where rows are partitioned, each node of a partition that takes part runs all of it, reads what others have from them, and
//! writes what lies in its own.

use std::collections::BTreeSet;

use meridian_storage::Direction;
use meridian_truetime::Timestamp;

use super::input::Change;
use super::node::Calvin;
use crate::api::{Computed, Mutation, TxnError};
use crate::tablets::map::{DirectoryRow, TabletMap, directory_range};

/// Brings a copy of the directory up to what is executed. Tablets are changed by inputs that run alone, so all nodes then
/// divide a procedure's scans alike, and meet the same rows before a limit ends one.
pub(super) fn refresh_tablet_map(calvin: &Calvin, directory: &TabletMap) -> Result<(), TxnError> {
    let mut progress = calvin.progress();
    if !progress.is_taught {
        let (view, mut rows) = (calvin.data.snapshot()?, Vec::new());
        for row in view.scan(&directory_range(), progress.done.through, Direction::Forward)? {
            rows.push(DirectoryRow::decode(&row?.value)?);
        }
        directory.learn(rows);
        progress.is_taught = true;
    }
    Ok(())
}

/// Runs a change's procedure anew at its place; what it comes to, or why it can't be.
pub(super) async fn compute(
    calvin: &Calvin,
    at: Timestamp,
    change: &Change,
    call: &[u8],
) -> Result<Result<Computed, TxnError>, TxnError> {
    let stops = |_| TxnError::Internal("the node is stopping".to_owned());
    let mut known = calvin.procedures.subscribe();
    let procedures = known.wait_for(Option::is_some).await.map_err(stops)?.clone();
    let Some(procedures) = procedures else { return Ok(Err(TxnError::Conflict)) };
    let Some(computed) = procedures.run(call, at.prev()).await? else {
        return Ok(Err(TxnError::Conflict));
    };
    let locked: BTreeSet<_> = change.mutations.iter().map(Mutation::key).collect();
    let planned = |own: &(u64, u64)| change.schema.contains(own);
    if !computed.mutations.iter().all(|mutation| locked.contains(mutation.key()))
        || !computed.schema.iter().all(planned)
    {
        return Ok(Err(TxnError::Conflict));
    }
    Ok(Ok(computed))
}
