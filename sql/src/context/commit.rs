//! The commit of a block, or of a statement's own transaction.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{CommitKind, TxnError};

use super::transaction::{Block, Work};
use super::{LastCommit, StatementContext};
use crate::error_mapping::{schema_changed, txn_error};
use crate::tablets::Transaction;

/// How often a step of the commit is planned again under a newer catalog.
const REPLANS: u32 = 8;

impl StatementContext {
    /// Commits a transaction that belongs to no block. The outer error is from before the commit.
    pub(crate) async fn commit_txn(
        &mut self,
        txn: &Arc<dyn Transaction>,
    ) -> Result<Result<(), TxnError>, SqlError> {
        self.prove_at_commit(txn, None).await?;
        Ok(self.send_commit(txn).await.map(drop))
    }

    /// Commits a transaction; what it has seen, the session has seen.
    async fn send_commit(&mut self, txn: &Arc<dyn Transaction>) -> Result<Timestamp, TxnError> {
        self.committing = Some(Arc::clone(txn));
        self.monitor.send_commit();
        let committed = txn.commit().await;
        self.committing = None;
        self.high_water.raise(txn.seen());
        let at = committed.inspect_err(|error| self.monitor.note_error(&txn_error(error)))?;
        let used = txn.in_cluster().and_then(meridian_txn::Transaction::preset);
        let (protocol, report) = (used.unwrap_or_else(|| self.settings.preset()), txn.report());
        let path =
            txn.in_cluster().map_or(CommitKind::OneTablet, meridian_txn::Transaction::commit_kind);
        self.record_commit(at, LastCommit { protocol, path, report, ..LastCommit::default() });
        Ok(at)
    }

    async fn prepare_commit(&mut self) -> Result<(), SqlError> {
        let steps = self.deferred().map_or_default(|mut own| std::mem::take(&mut own.steps));
        self.cursors.hold().await?;
        for step in steps.into_values() {
            for replans in 0.. {
                let attempt = self.begin_attempt();
                let Err(error) = step(self).await else { break };
                let error = Box::pin(self.confirm_error(error)).await;
                if replans == REPLANS || !self.replan(attempt) {
                    return Err(self.redact(error));
                }
            }
        }
        if self.view.state().is_doomed {
            return Err(schema_changed());
        }
        let Some(txn) = self.block_txn() else { return Ok(()) };
        self.prove_at_commit(txn, self.catalog_change()).await
    }

    pub(super) async fn commit(&mut self) -> Result<(), SqlError> {
        if self.block.is_some()
            && let Err(error) = self.prepare_commit().await
        {
            if error.sqlstate == SqlState::SERIALIZATION_FAILURE {
                self.retries = self.block_txn().map(|txn| txn.age());
            }
            self.monitor.fail(&error);
            self.roll_back();
            return Err(error);
        }
        let committed = self.commit_block().await;
        self.keep_table_locks(0);
        self.advisory_holds.keep(0);
        match committed {
            Ok(()) => self.cursors.outlive(),
            Err(_) => self.cursors.go_back_to(0),
        }
        committed
    }

    async fn commit_block(&mut self) -> Result<(), SqlError> {
        let Some(Block { work, settings, catalog, .. }) = self.block.take() else { return Ok(()) };
        let Work::Writes(txn) = work else {
            self.reset_catalog();
            self.monitor.roll_back();
            self.end_settings(Ok(()));
            return Ok(());
        };
        txn.set_wait(self.lock_wait());
        for (table, version, fenced) in catalog.new_versions() {
            match fenced {
                Some(range) => txn.fences(table, version, range.clone()),
                None => txn.alters(table, version),
            }
        }
        self.view.lacks_own_change.fetch_or(!catalog.is_empty(), Ordering::Relaxed);
        self.before = Some(settings.clone());
        let committed = self.send_commit(&txn).await;
        self.before = None;
        self.end_settings(committed.as_ref().map(drop).map_err(|_| settings));
        // If a reload fails, a later statement repeats it.
        match committed {
            Ok(at) if !catalog.is_empty() => {
                // An interruption must not report that the transaction was canceled.
                self.committing = Some(txn);
                let _ = Box::pin(self.load_own_change(Some(at))).await;
                self.committing = None;
            }
            Err(TxnError::Conflict) => self.retries = Some(txn.age()),
            Err(TxnError::SchemaChanged { at, .. }) => {
                let cache = self.catalog_cache();
                Box::pin(cache.if_reachable(cache.including(at))).await;
            }
            _ => {}
        }
        committed.map(drop).map_err(|error| txn_error(&error))
    }
}
