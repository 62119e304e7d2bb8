//! The read set of a transaction that takes no locks.
//!
//! Such a transaction reads one snapshot and records the ranges that it has read. The engine validates
//! them at the commit, and may re-execute a transaction that consists of one procedure call.

use std::sync::Arc;

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Moment, Timestamp};

use super::Transaction;
use super::state::ReadRanges;
use crate::api::{CommitProtocol, Computed, TxnError};
use crate::gateway::Node;

impl Transaction {
    /// When it reads, where there are no locks.
    pub(crate) fn snapshot(&self) -> Option<Timestamp> {
        let visible = self.concurrency().snapshot()?;
        let mut state = self.state();
        let at = visible.max(state.after);
        Some(state.read.at.get_or_insert_with(|| self.node.readers().read_at(at)).at())
    }

    /// Reads at `at` from now on. The caller has found the `checked` ranges of the read set unchanged.
    /// Nothing happens if there are more by now, or if an open scan may add some from the old snapshot.
    pub(crate) fn advance_snapshot(&self, at: Timestamp, checked: usize) {
        let read = &mut self.state().read;
        let is_complete =
            Arc::strong_count(&read.ranges.0) == 1 && read.ranges.lock().len() == checked;
        if is_complete && read.at.as_ref().is_some_and(|old| old.at() < at) {
            read.at = Some(self.node.readers().read_at(at));
        }
    }

    /// It is about to read all of these ranges: where there are no locks, they must be the same when it commits.
    pub fn reads(&self, ranges: impl IntoIterator<Item = KeyRange>) {
        if let Some(read) = self.read_ranges() {
            read.add(ranges);
        }
    }

    /// Where to say what it has read, if there are no locks: for who doesn't know that before.
    #[must_use]
    pub fn read_ranges(&self) -> Option<ReadRanges> {
        self.concurrency().snapshot().map(|_| self.state().read.ranges.clone())
    }

    /// A tablet has answered what it was asked at that moment.
    pub(crate) fn answered(&self, tablet: TabletId, asked: Moment) {
        if self.concurrency().is_remote(tablet) {
            let now = self.node.env().moment();
            let (waited, until) = &mut self.state().read.remote;
            // Several may be asked at once.
            *waited += now.since(until.replace(now).map_or(asked, |until| until.max(asked)));
        }
    }

    /// Declares that the transaction consists of this procedure call only. A protocol that sequences
    /// transactions may then re-execute the call at its position in the sequence (`Procedures`).
    pub fn repeats(&self, call: Vec<u8>) {
        if self.concurrency().snapshot().is_some() {
            self.state().read.call = Some(call);
        }
    }

    /// What came of a read. If what was there when it began isn't kept any more, it ends as it would when it commits.
    #[must_use]
    pub fn read_error(&self, error: TxnError) -> TxnError {
        match error {
            TxnError::TooOld { .. } if !self.state().read.is_fixed => TxnError::Conflict,
            error => error,
        }
    }

    /// Takes the procedure's result if it was re-executed. This replaces the first run's result.
    #[must_use]
    pub fn answer(&self) -> Option<Vec<u8>> {
        self.state().read.answer.take()
    }

    /// What it would write, and under which versions of tables' schemas it was planned; it ends with that.
    #[must_use]
    pub fn computed(&self, answer: Vec<u8>) -> Computed {
        let state = self.state();
        let mutations = state.writes.changes().values().cloned().collect();
        let schema = state.schema.iter().map(|(table, version)| (*table, *version)).collect();
        Computed { mutations, schema, answer, remote: state.read.remote.0 }
    }

    /// Announces a long read of a range. An engine without locks then delays other writers of the
    /// range until the transaction ends, because they would otherwise abort it again and again.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if something that the transaction has read has changed already.
    pub async fn reserve(&self, range: &KeyRange) -> Result<(), TxnError> {
        self.concurrency().reserve(self, range).await
    }
}

/// See [`Node::begin_at`].
pub(crate) fn begin_at(node: &Arc<Node>, at: Timestamp) -> Result<Transaction, TxnError> {
    node.engine.commits.before_reexecution(node)?;
    let txn = node.begin(None, CommitProtocol::Calvin, Timestamp::MIN);
    {
        let read = &mut txn.state().read;
        (read.at, read.is_fixed) = (Some(node.readers().read_at(at)), true);
    }
    Ok(txn)
}
