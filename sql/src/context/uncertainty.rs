//! Restarts a statement whose snapshot may lack an acknowledged write. Only hybrid clocks have such
//! snapshots; see [`UncertainReads`].

use std::sync::Arc;

use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::UncertainReads;

use super::StatementContext;
use super::calls::Checkpoint;
use super::isolation::Level;

/// Where a statement began, so that it can restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestartPoint {
    checkpoint: Checkpoint,
    /// How many reads of the transaction's snapshot have preceded it.
    earlier_reads: usize,
}

impl StatementContext {
    pub(crate) fn uncertain_reads(&self) -> Option<Arc<UncertainReads>> {
        self.client()?.uncertain_reads()
    }

    /// Sets the limit for a snapshot that begins now.
    pub(super) fn begin_uncertainty(&self) {
        if let Some((node, client)) = self.tablets().node().zip(self.client()) {
            UncertainReads::begin(node, client, self.isolation() == Level::RepeatableRead);
        }
    }

    /// Forgets what belongs to the previous statement.
    pub(super) fn forget_uncertainty(&self) {
        self.continue_after_uncertainty();
        if let Some(client) = self.client().filter(|_| self.fixed_snapshot().is_none()) {
            client.set_uncertain_reads(None);
        }
    }

    /// Makes the next snapshot include the uncertain version that a read has met, and returns whether there
    /// is one. That snapshot keeps the limit, so restarts come to an end.
    pub(super) fn continue_after_uncertainty(&self) -> bool {
        let Some(at) = self.client().and_then(|it| it.take_restart()) else { return false };
        self.high_water.raise(at);
        self.block_txn().inspect(|txn| txn.commit_after(at));
        true
    }

    pub(crate) fn restart_point(&self) -> RestartPoint {
        let reads = self.fixed_snapshot().and_then(|_| self.uncertain_reads());
        RestartPoint {
            checkpoint: self.checkpoint(),
            earlier_reads: reads.map_or(0, |it| it.position()),
        }
    }

    /// Prepares another attempt, if uncertainty has ended this one before it had an effect.
    pub(crate) async fn restart_if_uncertain(
        &mut self,
        error: &SqlError,
        point: RestartPoint,
    ) -> bool {
        let to = self.client().and_then(|it| it.restart_at());
        let (Some(to), Some(reads), Some(node)) =
            (to, self.uncertain_reads(), self.tablets().node().cloned())
        else {
            return false;
        };
        // A function cannot move a snapshot that it shares with its caller.
        let is_shared =
            self.frame.depth > 0 && self.fixed_snapshot().or(self.frame.snapshot).is_some();
        if error.sqlstate != SqlState::SERIALIZATION_FAILURE
            || is_shared
            || !self.restart(point.checkpoint)
        {
            return false;
        }
        if let Some(from) = self.fixed_snapshot() {
            let txn = self.block_txn().and_then(|txn| txn.in_cluster());
            if to <= from
                || reads.refresh(&node, txn, point.earlier_reads, (from, to)).await != Ok(true)
            {
                return false;
            }
            self.move_snapshot(to);
        }
        self.retried.count(self.cause_finder()(error).as_ref());
        true
    }
}
