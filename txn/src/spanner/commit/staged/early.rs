//! Stages the spilled writes of a bulk load before the commit, while the transaction produces more.
//!
//! A tablet qualifies once the transaction has locked all of it exclusively, which keeps the validation of
//! its chunks true. A background task sends the spilled writes from the tablet's first key up to some key,
//! and the next task or the commit continues from there.
//!
//! The write buffer remains the only source of the transaction's writes. If a key in the sent range changes
//! afterwards, or the task fails, the commit *retracts* the tablet's chunks and sends everything again. No task
//! starts for a load whose keys do not ascend.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use meridian_storage::{Direction, KeyRange, TabletId};

use super::sender::Sender;
use crate::api::Result;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;
use crate::gateway::transaction::early_chunks::{EarlyChunks, Sent};
use crate::gateway::transaction::state::State;
use crate::spanner::requests::Request;

/// A task starts when this many chunks have been spilled since the last one did.
const CHUNKS_PER_TASK: usize = 8;

/// The chunks that a commit can continue.
pub(super) struct Prefix {
    pub(super) range: KeyRange,
    pub(super) chunks: u64,
}

/// Starts a task that sends the writes that were spilled since the last one, if they are enough.
pub(crate) fn send(txn: &Transaction) {
    let (node, id, mut state) = (Arc::clone(&txn.node), txn.id(), txn.state());
    let State { early, writes, .. } = &mut *state;
    let threshold =
        early.spilled_bytes.saturating_add(node.chunk_bytes.saturating_mul(CHUNKS_PER_TASK));
    if !early.is_loading() || writes.spilled_bytes() < threshold {
        return;
    }
    let Ok(mut counts) = Arc::clone(early.counts.get_or_insert_default()).try_lock_owned() else {
        return;
    };
    early.spilled_bytes = writes.spilled_bytes();
    let (writes, mut parts) = (writes.own_writes(), Vec::new());
    let Ok(Some(spilled)) = writes.spilled().map(Option::<&_>::cloned) else { return };
    for (tablet, held) in txn.held.granted() {
        if let Some(first) = counts.get(&tablet).copied().unwrap_or(Some(0))
            && let Some(known) = node.tablet_map.get(tablet)
            && early.is_locked(&known.range)
            && let Some(range) = early.extend((tablet, held), &known.range, &writes)
        {
            counts.insert(tablet, None);
            parts.push((tablet, held, first, range));
        }
    }
    drop(state);
    txn.node.env().spawn_session(Box::pin(async move {
        let (sender, node, spilled) = (&Sender::new(id, node.chunk_bytes, true), &*node, &spilled);
        let sends = parts.into_iter().map(|(tablet, held, first, range)| async move {
            let Ok(changes) = spilled.scan(&range, Direction::Forward) else {
                return (tablet, None);
            };
            let ask = |request| ask_leader(node, tablet, request, Effect::Repeatable);
            (tablet, sender.send((tablet, held), first, changes, ask).await.ok())
        });
        let sent = join_all(sends).await;
        counts.extend(sent);
    }));
}

/// Waits for the running task, and returns the chunks that are still valid and that `can_continue` accepts.
/// Retracts all others.
pub(super) async fn finish(
    txn: &Transaction,
    can_continue: impl Fn(TabletId, &KeyRange) -> bool,
) -> Result<BTreeMap<TabletId, Prefix>> {
    let EarlyChunks { sent, counts, .. } = std::mem::take(&mut txn.state().early);
    let mut prefixes = BTreeMap::new();
    let Some(counts) = counts else { return Ok(prefixes) };
    let counts = counts.lock().await;
    for Sent { tablet, held, range, is_outdated } in sent.into_values() {
        let is_valid =
            !is_outdated && txn.held.get(tablet) == Some(held) && can_continue(tablet, &range);
        match counts.get(&tablet).copied().flatten().filter(|_| is_valid) {
            Some(chunks) => drop(prefixes.insert(tablet, Prefix { range, chunks })),
            None => {
                let request = Request::RetractChunks { tablet, txn: txn.id() };
                txn.ask::<()>(tablet, request, Effect::Repeatable).await?;
            }
        }
    }
    Ok(prefixes)
}
