//! The table locks of a transaction. Only a cluster with PostgreSQL's isolation levels has them.

use std::sync::Arc;

use meridian_sql_catalog::relation_oid;
use meridian_sql_types::SqlError;
use meridian_truetime::Timestamp;
use meridian_txn::{TableLocks, TableMode, Wait};

use super::StatementContext;
use crate::error_mapping::txn_error;

impl StatementContext {
    /// `None` for the server's own statements, for which a session that holds locks may be waiting.
    pub(crate) fn table_locks(&self) -> Option<&Arc<TableLocks>> {
        self.table_locks.as_ref().filter(|_| self.host.is_some())
    }

    /// Locks a table, view or sequence until the transaction ends. If the holder that it has waited
    /// for has changed a definition, the statement is planned again.
    pub(crate) async fn lock_table(&self, id: u64, mode: TableMode) -> Result<(), SqlError> {
        self.lock_table_within(id, mode, self.lock_wait()).await
    }

    /// As [`Self::lock_table`], with another limit than `lock_timeout`.
    pub(crate) async fn lock_table_within(
        &self,
        id: u64,
        mode: TableMode,
        wait: Wait,
    ) -> Result<(), SqlError> {
        let Some(locks) = self.table_locks().filter(|_| !self.catalog_changes().has_created(id))
        else {
            return Ok(());
        };
        let has_waited = locks.lock(relation_oid(id), mode, wait, self.age()).await;
        if has_waited.map_err(|error| txn_error(&error))? {
            // The statement is confirmed at its end in any case, so it can go on during an outage.
            let cache = self.catalog_cache();
            if self.block_reads().is_none()
                && let Some(newer) =
                    Box::pin(cache.if_reachable(cache.refresh(Timestamp::MIN))).await
            {
                self.validate_under(&newer)?;
            }
        }
        Ok(())
    }

    pub(super) fn table_lock_count(&self) -> usize {
        self.table_locks().map_or(0, |locks| locks.count())
    }

    /// Releases all but the first `count` table locks.
    pub(crate) fn keep_table_locks(&self, count: usize) {
        if let Some(locks) = self.table_locks() {
            locks.truncate(count);
        }
    }
}
