//! The read set of a transaction that takes no locks.
//!
//! Such a transaction reads one snapshot and records the ranges that it has read. The commit checks
//! that those ranges have not changed. If they have, the transaction normally aborts. A transaction
//! that consists of one stored procedure call can be *re-executed* instead: Calvin runs the call
//! again at the transaction's position in the global order.

use std::sync::Arc;

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Moment, Timestamp};

use super::Transaction;
use super::state::ReadRanges;
use crate::api::{CommitProtocol, Computed, ConflictCause, LockMode, Result, TxnError};
use crate::gateway::Node;

impl Transaction {
    /// The transaction's snapshot timestamp, chosen at the first call. `None` if the transaction
    /// uses locks.
    pub(crate) fn snapshot(&self) -> Option<Timestamp> {
        let visible = self.concurrency().snapshot()?;
        let mut state = self.state();
        let at = visible.max(state.after);
        Some(state.read.at.get_or_insert_with(|| self.node.readers().read_at(at)).at())
    }

    /// Call this before each read. A Calvin node that has just started or joined may be far behind,
    /// so a transaction waits until the node has caught up before it takes its snapshot.
    ///
    /// # Errors
    /// When a sequencer is unavailable.
    pub async fn await_catch_up(&self) -> Result<()> {
        if self.concurrency().is_catching_up() && self.state().read.at.is_none() {
            self.node.engine.reads.snapshot(&self.node, self.protocol).await?;
        }
        Ok(())
    }

    /// Moves the snapshot forward to `at`. The caller must have validated the read set, and
    /// `checked` is the number of ranges that it validated. Does nothing if the read set has grown
    /// since, or if an open scan could still add ranges.
    pub(crate) fn advance_snapshot(&self, at: Timestamp, checked: usize) {
        let read = &mut self.state().read;
        let is_complete =
            Arc::strong_count(&read.ranges.all) == 1 && read.ranges.lock().len() == checked;
        if is_complete && read.at.as_ref().is_some_and(|old| old.at() < at) {
            read.at = Some(self.node.readers().read_at(at));
        }
    }

    /// Adds ranges to the read set that the commit validates. Does nothing if the transaction uses
    /// locks.
    pub fn reads(&self, ranges: impl IntoIterator<Item = KeyRange>) {
        if let Some(read) = self.read_ranges() {
            read.add(ranges);
        }
    }

    /// A handle to the read set, for a scan that learns its extent while it runs. `None` if the
    /// transaction uses locks.
    #[must_use]
    pub fn read_ranges(&self) -> Option<ReadRanges> {
        self.concurrency().snapshot().map(|_| self.state().read.ranges.clone())
    }

    /// As [`Self::read_ranges`], for a read in this mode. An optimistic commit takes its row lock.
    #[must_use]
    pub fn read_ranges_in(&self, mode: LockMode) -> Option<ReadRanges> {
        let mode = LockMode::new(mode.row.filter(|_| self.is_optimistic()), mode.reads);
        Some(ReadRanges { mode: Some(mode), ..self.read_ranges()? })
    }

    /// Records that a read of `tablet`, sent at `asked`, has been answered. Under Calvin, if this
    /// node does not store the tablet, the elapsed time is added to the transaction's total wait
    /// for remote rows.
    pub(crate) fn answered(&self, tablet: TabletId, asked: Moment) {
        if self.concurrency().is_remote(tablet) {
            let now = self.node.env().moment();
            let (waited, until) = &mut self.state().read.remote;
            // Count overlapping reads only once.
            *waited += now.since(until.replace(now).map_or(asked, |until| until.max(asked)));
        }
    }

    /// Declares that the transaction consists of this procedure call only. If its reads change
    /// before it commits, Calvin can then re-execute the call instead of aborting.
    pub fn repeats(&self, call: Vec<u8>) {
        if self.concurrency().snapshot().is_some() {
            self.state().read.call = Some(call);
        }
    }

    /// Turns a read's `TooOld` error (the snapshot was garbage collected) into `Conflict`, so that
    /// the client retries the transaction with a newer snapshot. A re-execution cannot change its
    /// snapshot, so it keeps `TooOld`. A leader's report of a conflict becomes `Conflict` too, and
    /// its cause goes to the transaction's session.
    #[must_use]
    pub fn read_error(&self, error: TxnError) -> TxnError {
        if let Some(cause) = ConflictCause::of(&error) {
            return self.conflict(cause);
        }
        match error {
            TxnError::TooOld { .. } if !self.state().read.is_reexecution => TxnError::Conflict,
            error => error,
        }
    }

    /// Takes the result of the procedure's re-execution, which replaces the first run's result.
    /// `None` if the procedure was not re-executed.
    #[must_use]
    pub fn answer(&self) -> Option<Vec<u8>> {
        self.state().read.answer.take()
    }

    /// Builds the outcome of a re-executed procedure from its encoded result, `answer`, and the
    /// transaction's buffered writes and schema versions.
    #[must_use]
    pub fn computed(&self, answer: Vec<u8>) -> Computed {
        let state = self.state();
        let mutations = state.writes.changes().values().cloned().collect();
        let schema = state.schema.iter().map(|(table, version)| (*table, *version)).collect();
        Computed { mutations, schema, answer, remote: state.read.remote.0 }
    }

    /// Under Calvin, lets a transaction whose earlier attempts have failed repeatedly wait until it
    /// has priority on their rows. Call this before the first read.
    pub async fn await_turn(&self) {
        self.concurrency().await_turn(self).await;
    }

    /// Announces a long read of a range. Calvin then delays other writers of the range until the
    /// transaction ends, because their writes would otherwise abort the transaction again and
    /// again.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if something that the transaction has read has changed already.
    pub async fn reserve(&self, range: &KeyRange) -> Result<()> {
        self.concurrency().reserve(self, range).await
    }
}

/// See [`Node::begin_at`].
pub(crate) fn begin_at(node: &Arc<Node>, at: Timestamp) -> Result<Transaction> {
    node.engine.commits.before_reexecution(node)?;
    let txn = node.begin(None, CommitProtocol::Calvin, Timestamp::MIN);
    {
        let read = &mut txn.state().read;
        (read.at, read.is_reexecution) = (Some(node.readers().read_at(at)), true);
    }
    Ok(txn)
}
