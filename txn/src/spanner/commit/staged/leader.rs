//! Staged writes at a tablet's leader: logs the chunks in which a large transaction sends its
//! writes before it commits, and discards abandoned chunks.

use meridian_truetime::{EnvironmentExt, Work};

use crate::api::{Mutation, Result, TxnError, TxnId};
use crate::failpoints;
use crate::spanner::command::Command;
use crate::spanner::leader::term::check_entry_size;
use crate::spanner::requests::Chunk;
use crate::spanner::tablet::handle::Tablet;

/// Logs a chunk if its transaction still has its locks, and waits until the entry is applied.
pub(crate) async fn stage(tablet: &Tablet, chunk: Chunk) -> Result<()> {
    let Chunk { txn, held, number, mutations, .. } = chunk;
    tablet.context.env.work(Work::Write(mutations.len() as u64)).await;
    check_entry_size(mutations.iter().map(Mutation::size).sum())?;
    let leader = tablet.stable_leader().await?;
    tablet.context.env.reach(failpoints::STAGES_CHUNK).await;
    let in_order = leader.term.log_order.lock().await;
    if !leader.locks.holds(txn, held) {
        return Err(TxnError::Conflict);
    }
    let min = leader.timestamps.allocator().assign_prepare();
    leader.term.reserve(min).await?;
    let entry = Command::StageChunk { txn, number, min, mutations };
    let proposal = leader.propose(min, entry, None).await?;
    drop(in_order);
    leader.term.outcome(proposal).await.map(drop)
}

/// Discards the chunks of transactions that have lost their locks. After a failure, the next periodic
/// check tries again.
pub(crate) async fn discard(tablet: Tablet, txns: Vec<TxnId>) {
    if let Ok(leader) = tablet.leader().await {
        tablet.context.env.note(failpoints::DISCARDED);
        let _ = leader.term.replicate(&Command::Discard { txns }).await;
    }
}
