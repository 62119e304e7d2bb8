//! Sends a transaction's chunks to a tablet's leader.

use futures::stream::{self, StreamExt, TryStreamExt};
use meridian_storage::TabletId;
use tokio::sync::Semaphore;

use super::chunks::cut;
use super::packed::Packed;
use crate::api::{LockEpoch, Mutation, Result, TxnError, TxnId};
use crate::spanner::requests::{Chunk, Request};

/// The most chunks in flight to one tablet.
pub(super) const MAX_IN_FLIGHT: usize = 4;

/// The most bytes of one transaction in flight to all tablets, unless a single chunk is larger.
/// More would only queue in the network and miss their deadlines.
const WINDOW: u32 = 4 << 20;

/// The longest key that a transaction can write. A prepare entry must fit into one message, and may
/// contain the same key three times in addition to the transaction's locks.
const MAX_KEY_BYTES: usize = 12 << 20;

pub(crate) fn check_key(mutation: &Mutation) -> Result<()> {
    match mutation.key().len() {
        ..=MAX_KEY_BYTES => Ok(()),
        size => Err(TxnError::TooLarge { size, limit: MAX_KEY_BYTES }),
    }
}

/// What the chunks of one transaction to all its tablets have in common.
pub(super) struct Sender {
    txn: TxnId,
    chunk_bytes: usize,
    is_early: bool,
    window: Semaphore,
}

impl Sender {
    pub(super) fn new(txn: TxnId, chunk_bytes: usize, is_early: bool) -> Self {
        Self { txn, chunk_bytes, is_early, window: Semaphore::new(WINDOW as usize) }
    }

    /// Sends writes as the chunks from `first` on, each through `ask`. Returns the next chunk's number.
    pub(super) async fn send<F: Future<Output = Result<()>>>(
        &self,
        (tablet, held): (TabletId, LockEpoch),
        first: u64,
        changes: impl Iterator<Item = Result<Mutation>> + Send,
        ask: impl Fn(Request) -> F,
    ) -> Result<u64> {
        let (txn, is_early, ask) = (self.txn, self.is_early, &ask);
        let chunks = stream::iter((first..).zip(cut(changes, self.chunk_bytes)));
        let sends = chunks.map(|(number, mutations)| async move {
            let mutations = mutations?;
            mutations.iter().try_for_each(check_key)?;
            let size: usize = mutations.iter().map(Mutation::size).sum();
            let writes = Packed::new(&mutations)?;
            drop(mutations);
            let _room =
                self.window.acquire_many(u32::try_from(size).unwrap_or(WINDOW).min(WINDOW)).await;
            ask(Request::StageChunk(Chunk { tablet, txn, held, number, is_early, writes })).await
        });
        sends
            .buffer_unordered(MAX_IN_FLIGHT)
            .try_fold(first, |next, ()| async move { Ok(next + 1) })
            .await
    }
}
