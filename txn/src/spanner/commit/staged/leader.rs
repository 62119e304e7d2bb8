//! Staged writes at a tablet's leader: logs the chunks in which a large transaction sends its
//! writes before it commits, and discards abandoned chunks.

use meridian_truetime::{EnvironmentExt, Work};

use crate::api::{Result, TxnError, TxnId};
use crate::failpoints;
use crate::spanner::command::Command;
use crate::spanner::requests::Chunk;
use crate::spanner::tablet::handle::Tablet;
use crate::sync::lock;

/// Logs a chunk if its transaction still has its locks, and waits until the entry is applied.
pub(crate) async fn stage(tablet: &Tablet, chunk: Chunk) -> Result<()> {
    let Chunk { txn, held, number, is_early, writes, .. } = chunk;
    let count = writes.unpack()?.mutations()?.len();
    tablet.context.env.work(Work::Write(count as u64)).await;
    let leader = tablet.stable_leader().await?;
    tablet.context.env.reach(failpoints::STAGES_CHUNK).await;
    let in_order = leader.term.log_order.lock().await;
    if !leader.locks.holds(txn, held) || is_early && lock(&leader.retracted).contains(&txn) {
        return Err(TxnError::Conflict);
    }
    let min = leader.timestamps.allocator().assign_prepare();
    leader.term.reserve(min).await?;
    let entry = Command::StageChunk { txn, number, min, chunk: writes };
    let proposal = leader.propose(min, entry, None).await?;
    drop(in_order);
    leader.term.outcome(proposal).await.map(drop)
}

/// Discards a transaction's early chunks, so that it can use their numbers again.
pub(crate) async fn retract(tablet: &Tablet, txn: TxnId) -> Result<()> {
    let leader = tablet.leader().await?;
    let in_order = leader.term.log_order.lock().await;
    // A duplicate of this request must not discard the chunks that have followed it.
    if lock(&leader.retracted).contains(&txn) {
        return Ok(());
    }
    tablet.context.env.note(failpoints::DISCARDED);
    let proposal = leader.term.propose(&Command::Discard { txns: vec![txn] }).await?;
    if proposal.is_ok() {
        let mut retracted = lock(&leader.retracted);
        retracted.retain(|other| leader.locks.knows(*other));
        retracted.insert(txn);
    }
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
