//! Fills a tablet that only its transaction can read, without buffering or staging the rows.
//!
//! Chunks of ascending rows become stored rows at once. Nothing undoes them: the commit publishes the
//! tablet, and otherwise the whole tablet is removed. From the first key that does not ascend, the rows go
//! to the write buffer, which sorts them.
//!
//! The last rows always go to the buffer. The tablet therefore takes part in the commit as a writer, which
//! orders its later reads after that commit.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::try_join_all;
use meridian_storage::KeyRange;
use tokio::sync::oneshot;

use super::Transaction;
use super::state::Wait;
use crate::api::{Mode, Result, TxnError};
use crate::gateway::engine::LoadTarget;

/// The most bytes in flight, in chunks of the usual size. A single larger chunk is sent alone.
const WINDOW_CHUNKS: usize = 8;

/// The most keys in one request that looks for duplicates.
const LOOKUPS: usize = 1_000;

/// Keys with their values.
type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// See [`Transaction::begin_load`]. If a call fails or is canceled, rows may be missing, and the load has failed.
#[derive(Debug)]
#[non_exhaustive]
pub struct DirectLoad<'t> {
    txn: &'t Transaction,
    /// `None` if further rows go to the write buffer.
    target: Option<LoadTarget>,
    unsent: Rows,
    unsent_bytes: usize,
    last_sent: Option<Vec<u8>>,
    /// The size and the result of each unacknowledged chunk.
    in_flight: VecDeque<(usize, oneshot::Receiver<Result<()>>)>,
}

impl Transaction {
    /// Starts to fill a new, empty tablet whose `range` the transaction has [locked](Self::lock), and not
    /// written to.
    ///
    /// No rollback removes the rows, and reads at any timestamp may see them. The caller must therefore
    /// ensure that others use the tablet only at or after this transaction's commit, and that nobody uses it
    /// if the load fails or is rolled back. The transaction itself may use it after [`DirectLoad::finish`].
    ///
    /// # Errors
    /// When the tablet map cannot be read.
    pub async fn begin_load(&self, range: &KeyRange) -> Result<DirectLoad<'_>> {
        let target = match &self.node.tablets(range).await?[..] {
            // A replica with a read lease could serve this transaction before it has applied the chunks.
            [tablet] if !self.node.tablet_map.is_global(tablet.id) => self
                .held
                .get(tablet.id)
                .filter(|_| self.node.engine.commits.streams_writes())
                .map(|held| LoadTarget { tablet: tablet.id, txn: self.id(), held }),
            _ => None,
        };
        let (unsent, unsent_bytes, last_sent, in_flight) = Default::default();
        Ok(DirectLoad { txn: self, target, unsent, unsent_bytes, last_sent, in_flight })
    }
}

impl DirectLoad<'_> {
    /// Adds rows in any order.
    ///
    /// # Errors
    /// [`TxnError::DuplicateKey`] if a key was added before, and [`TxnError::Conflict`] if the
    /// transaction has lost its lock.
    pub async fn add(&mut self, rows: Rows) -> Result<()> {
        let Some(target) = self.target else { return self.buffer(rows).await };
        let mut rows = rows.into_iter();
        while let Some(row) = rows.next() {
            if self.unsent.last().is_some_and(|last| last.0 >= row.0) {
                self.finish().await?;
                return self.buffer(std::iter::once(row).chain(rows).collect()).await;
            }
            if self.unsent_bytes >= self.txn.node.chunk_bytes {
                self.send(target).await?;
            }
            self.unsent_bytes += row.0.len() + row.1.len();
            self.unsent.push(row);
        }
        Ok(())
    }

    /// Waits until the transaction can read all rows that were added.
    ///
    /// # Errors
    /// As for [`Self::add`].
    pub async fn finish(&mut self) -> Result<()> {
        self.target = None;
        self.drain_to(0).await?;
        self.txn.insert_all(std::mem::take(&mut self.unsent))
    }

    /// Sends the unsent rows from a separate task, so that another thread can compress them.
    async fn send(&mut self, target: LoadTarget) -> Result<()> {
        let (node, bytes) = (Arc::clone(&self.txn.node), std::mem::take(&mut self.unsent_bytes));
        self.drain_to(node.chunk_bytes.saturating_mul(WINDOW_CHUNKS).saturating_sub(bytes)).await?;
        let next = Vec::with_capacity(self.unsent.len());
        let (rows, (sender, result)) =
            (std::mem::replace(&mut self.unsent, next), oneshot::channel());
        self.last_sent = rows.last().map(|row| row.0.clone());
        self.in_flight.push_back((bytes, result));
        self.txn.node.env().spawn_session(Box::pin(async move {
            let _ = sender.send(node.engine.commits.load(&node, target, rows).await);
        }));
        Ok(())
    }

    /// Waits until at most `bytes` are in flight.
    async fn drain_to(&mut self, bytes: usize) -> Result<()> {
        while self.in_flight.iter().map(|chunk| chunk.0).sum::<usize>() > bytes
            && let Some((_, result)) = self.in_flight.pop_front()
        {
            result.await.unwrap_or(Err(TxnError::Conflict))?;
        }
        Ok(())
    }

    /// Adds rows to the write buffer, which does not know the keys that were sent.
    async fn buffer(&self, rows: Rows) -> Result<()> {
        let last_sent = self.last_sent.as_ref();
        let keys: Vec<_> =
            rows.iter().filter(|row| Some(&row.0) <= last_sent).map(|row| row.0.clone()).collect();
        let lookups: Vec<_> = keys
            .chunks(LOOKUPS)
            .map(|keys| self.txn.get(keys.to_vec(), Mode::Update, Wait::Forever))
            .collect();
        if let Some(row) = try_join_all(lookups).await?.into_iter().flatten().flatten().next() {
            return Err(TxnError::DuplicateKey { key: row.key });
        }
        self.txn.insert_all(rows)
    }
}
