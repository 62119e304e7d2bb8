//! Deterministic re-execution: a procedure call whose reads have changed runs again at its position
//! in the order, instead of aborting.
//!
//! This is the execution model of the Calvin paper (section 3.2), with the gateway's first run as
//! the reconnaissance that finds the write set (section 3.2.1). Unlike in the paper, the second run
//! is skipped if the first is still valid.
//!
//! # Why all nodes get the same result
//!
//! Each read waits for the earlier writers of its keys ([`reads`](super::reads)), and sees no later
//! input. Anything else that the procedure depends on must be in the input, or `Procedures::run`
//! refuses the call. The procedure may write only the keys that its first run wrote, because only
//! those are locked, and later inputs may already have used other keys. If it writes any other key,
//! all nodes abort the call with [`TxnError::Conflict`], and the gateway retries.
//!
//! With several partitions, each participating node runs the whole procedure, fetches remote rows
//! from their partitions, and applies its own share of the writes.

use std::collections::BTreeSet;

use meridian_truetime::Timestamp;

use super::input::Change;
use super::node::Calvin;
use crate::api::{Computed, Mutation, Result, TxnError};
use crate::tablets::map::TabletMap;

/// Updates the cached tablet map with the tablet changes that this node has executed. All nodes
/// then split a procedure's scans at the same boundaries, so a scan with a limit reads the same
/// rows everywhere.
pub(super) fn refresh_tablet_map(calvin: &Calvin, directory: &TabletMap) -> Result<()> {
    let mut progress = calvin.progress();
    if !progress.is_map_current {
        directory.learn(directory.scan_local(&calvin.data.snapshot()?, progress.done.through)?);
        progress.is_map_current = true;
    }
    Ok(())
}

/// Re-executes a procedure call on the snapshot just before `at`. The inner result is a conflict if
/// the call is not deterministic, writes a key that its first run did not write, or uses a schema
/// version that its first run did not use. The outer error is a failure of this node.
pub(super) async fn compute(
    calvin: &Calvin,
    at: Timestamp,
    change: &Change,
    call: &[u8],
) -> Result<Result<Computed>> {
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
