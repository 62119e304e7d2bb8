//! What a query or a write does between binding and reading: it takes its table locks, and obtains the time
//! of its snapshot.

use std::collections::BTreeMap;

use meridian_sql_types::SqlError;
use meridian_truetime::Timestamp;
use meridian_txn::{ReadAt, TableMode, TxnError};

use super::StatementContext;
use super::isolation::Level;
use crate::error_mapping::txn_error;
use crate::exec::scan::Reads;

/// What a statement does with tables.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableUse {
    /// It scans a table, or calls a function that might.
    pub(crate) reads: bool,
    /// It may write or lock rows, and so has a transaction even outside a block.
    pub(crate) locks: bool,
}

impl StatementContext {
    /// Precedes [`Self::execution`]. As in PostgreSQL, REPEATABLE READ takes its snapshot before it waits for
    /// table locks, and READ COMMITTED afterwards.
    pub(crate) async fn begin_reads(
        &self,
        locks: &BTreeMap<u64, TableMode>,
        uses: TableUse,
    ) -> Result<(), SqlError> {
        let is_repeatable = self.isolation() == Level::RepeatableRead && !self.reads_under_locks;
        let in_transaction = uses.locks || self.block_txn().is_some();
        let mut kept = None;
        if is_repeatable {
            self.renew_snapshot(in_transaction).await?;
            kept = Some(self.new_snapshot());
        }
        for (id, mode) in locks {
            self.lock_table(*id, *mode).await?;
        }
        if !is_repeatable && (uses.reads || uses.locks) {
            self.renew_snapshot(
                in_transaction && uses.reads && self.isolation() < Level::Serializable,
            )
            .await?;
            kept = self.optimistic_snapshot();
        }
        if let Some(at) = kept {
            self.keep_snapshot(at);
        }
        Ok(())
    }

    /// Prepares for a new snapshot, unless the statement uses an earlier one. `needs_time` says that it will
    /// come from [`Self::new_snapshot`], which sends no message.
    async fn renew_snapshot(&self, needs_time: bool) -> Result<(), SqlError> {
        let is_restart = self.continue_after_uncertainty();
        if is_restart || self.fixed_snapshot().or(self.frame.snapshot).is_some() {
            return Ok(());
        }
        self.begin_uncertainty();
        if needs_time {
            self.snapshot_time().await.map_err(|error| txn_error(&error))?;
        }
        Ok(())
    }

    /// The timestamp of a strong snapshot whose [uncertainty](super::uncertainty) is checked.
    pub(super) async fn snapshot_time(&self) -> Result<Timestamp, TxnError> {
        match self.tablets().node() {
            Some(node) => node.snapshot(self.settings.protocol()).await,
            None => self.strong().await,
        }
    }

    /// The snapshot for a statement below SERIALIZABLE.
    pub(super) fn new_snapshot(&self) -> Timestamp {
        self.frame.snapshot.or_else(|| self.optimistic_snapshot()).unwrap_or_else(|| {
            let seen = self.block_txn().map_or_else(|| self.high_water.get(), |txn| txn.seen());
            let present = self.tablets().node().map(|node| node.now(self.settings.protocol()));
            present.unwrap_or_default().max(seen).max(self.base_catalog().committed())
        })
    }

    fn optimistic_snapshot(&self) -> Option<Timestamp> {
        self.block_txn()?.in_cluster()?.optimistic_snapshot()
    }

    /// The strong snapshot that all statements of the transaction read.
    pub(super) fn fixed_snapshot(&self) -> Option<Timestamp> {
        match self.block_reads() {
            Some(Reads::At(ReadAt::Exact(at))) => Some(at),
            _ => self.transaction_snapshot(),
        }
    }
}
