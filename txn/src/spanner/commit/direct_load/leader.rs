//! Logs the chunks of a direct load at its tablet's leader.

use meridian_truetime::{EnvironmentExt, Work};

use crate::api::{Result, TxnError};
use crate::failpoints;
use crate::gateway::engine::LoadTarget;
use crate::spanner::command::Command;
use crate::spanner::commit::staged::packed::Packed;
use crate::spanner::tablet::handle::Tablet;
use crate::spanner::tablet::state::LOADED_AT;

/// Logs a chunk if its transaction still has its lock. A later duplicate could restore rows
/// whose deletions were garbage-collected.
pub(crate) async fn replicate(tablet: &Tablet, target: LoadTarget, chunk: Packed) -> Result<()> {
    let count = chunk.unpack()?.mutations()?.len();
    tablet.context.env.work(Work::Write(count as u64)).await;
    let leader = tablet.stable_leader().await?;
    tablet.context.env.reach(failpoints::LOADS_CHUNK).await;
    let in_order = leader.term.log_order.lock().await;
    if !leader.locks.holds(target.txn, target.held) {
        return Err(TxnError::Conflict);
    }
    // Locked reads use this mark, and that of a new tablet may be zero.
    leader.timestamps.allocator().raise_high_water_mark(LOADED_AT);
    let proposal = leader.term.propose(&Command::LoadChunk(chunk)).await?;
    drop(in_order);
    leader.term.outcome(proposal).await.map(drop)
}
