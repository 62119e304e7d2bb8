//! Transactions that are too large for one log entry.
//!
//! The gateway cuts the transaction into chunks, and sequences each as an input of its own. Every
//! node stores them as rows outside any table, so they survive crashes and are part of checkpoints.
//! A final input lists the chunks, and the transaction is validated and applied at that input's
//! position.
//!
//! ```text
//!   … chunk │ a │ chunk │ b │ chunk │ c │ large: the three chunks │ d …
//! ```
//!
//! Chunks are deleted when the garbage collection horizon passes them, so a failed gateway needs no
//! cleanup. If a chunk is missing, all nodes refuse the transaction.
//!
//! The final input runs exclusively: later transactions and strong reads wait until it is written.

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use meridian_storage::{DataSnapshot, KeyRange};
use meridian_truetime::Timestamp;

use super::gateway::{Sequenced, sequence};
use super::groups::unavailable;
use super::input::{Change, Task};
use crate::api::{Result, TxnError, decode, encode};
use crate::gateway::Node;

/// The maximum number of chunks that are being sequenced at once for one transaction. A transaction
/// of at most `MAX_IN_FLIGHT * chunk_bytes` bytes is not cut into chunks.
const MAX_IN_FLIGHT: usize = 4;

/// The key under which the chunk that was sequenced at `at` is stored.
pub(super) fn key(at: Timestamp) -> Vec<u8> {
    [&[0xff; 10], &at.as_nanos().to_be_bytes()[..]].concat()
}

/// The keys of all chunks that were sequenced before `at`.
pub(super) fn before(at: Timestamp) -> KeyRange {
    KeyRange::new(key(Timestamp::MIN), Some(key(at)))
}

/// Reassembles a transaction from its chunks. Returns `None` if one was garbage collected.
pub(super) fn assemble(view: &DataSnapshot, chunks: &[Timestamp]) -> Result<Option<Change>> {
    let mut whole = Vec::new();
    for at in chunks {
        let chunk = view.get(&key(*at), *at)?.and_then(|version| version.value);
        let Some(chunk) = chunk else { return Ok(None) };
        whole.extend(chunk);
    }
    decode(&whole).map(Some)
}

/// Sequences a transaction, in chunks if it is large, and waits until it is executed.
pub(super) async fn sequence_change(node: &Node, change: &Change) -> Result<Sequenced> {
    if change.size() <= node.chunk_bytes * MAX_IN_FLIGHT {
        return sequence(node, Task::ChangeByColumn(change.clone())).await;
    }
    let whole = Bytes::from(encode(change)?);
    let chunks: Vec<Bytes> = whole.chunks(node.chunk_bytes).map(|it| whole.slice_ref(it)).collect();
    let sent = stream::iter(chunks).map(|chunk| sequence(node, Task::Chunk(chunk)));
    let places = sent.buffered(MAX_IN_FLIGHT).map_ok(|chunk| chunk.at).try_collect().await;
    drop(whole);
    match places {
        Ok(places) => sequence(node, Task::Large(places)).await,
        // A chunk's outcome is unknown, but the transaction cannot commit without its final input,
        // so report a definite failure.
        Err(TxnError::Unknown { reason }) => Err(unavailable(&reason)),
        Err(error) => Err(error),
    }
}
