//! The read set of a transaction that takes no locks.
//!
//! Such a transaction reads one snapshot and records the ranges that it has read. The engine validates
//! them at the commit, and may re-execute a transaction that consists of one procedure call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Moment, Timestamp};
use tokio::sync::watch;

use crate::api::{CommitProtocol, Computed, Procedures, TxnError};
use crate::gateway::{Node, Transaction};
use crate::tablets::protected_timestamps::Reading;

/// The ranges that a transaction has read without locks, and may go on reading.
#[derive(Clone, Debug, Default)]
pub struct ReadRanges(Arc<Mutex<BTreeSet<KeyRange>>>);

impl ReadRanges {
    /// Something was read.
    pub fn add(&self, ranges: impl IntoIterator<Item = KeyRange>) {
        self.lock().extend(ranges);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeSet<KeyRange>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a transaction has read without locks.
#[derive(Debug, Default)]
pub(crate) struct Read {
    /// How long it has waited for other partitions, and until when.
    remote: (Duration, Option<Moment>),
    /// All of it as of then.
    at: Option<Reading>,
    /// The transaction cannot restart at a later timestamp ([`Node::begin_at`]).
    pub(crate) is_fixed: bool,
    pub(crate) ranges: ReadRanges,
    /// The schema versions that it makes the oldest that will do.
    pub(crate) raised: BTreeMap<u64, u64>,
    /// The encoded procedure call, if the transaction consists of that call only.
    pub(crate) call: Option<Vec<u8>>,
    /// The result of `call`, if the procedure was re-executed.
    pub(crate) answer: Option<Vec<u8>>,
    /// The ranges that it has reserved. Dropping this releases them.
    pub(crate) reserved: Option<watch::Sender<Vec<KeyRange>>>,
}

impl Transaction {
    /// When it reads, where there are no locks.
    pub(crate) fn snapshot(&self) -> Option<Timestamp> {
        let visible = self.node.engine().snapshot()?;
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
        self.node.engine().snapshot().map(|_| self.state().read.ranges.clone())
    }

    /// A tablet has answered what it was asked at that moment.
    pub(crate) fn answered(&self, tablet: TabletId, asked: Moment) {
        if self.node.engine().is_remote(tablet) {
            let now = self.node.env().moment();
            let (waited, until) = &mut self.state().read.remote;
            // Several may be asked at once.
            *waited += now.since(until.replace(now).map_or(asked, |until| until.max(asked)));
        }
    }

    /// Declares that the transaction consists of this procedure call only. A protocol that sequences
    /// transactions may then re-execute the call at its position in the sequence (`Procedures`).
    pub fn repeats(&self, call: Vec<u8>) {
        if self.node.engine().snapshot().is_some() {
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
}

impl Node {
    /// Begins a transaction that reads as of a timestamp, for [`Procedures::run`]. It can't commit.
    ///
    /// # Errors
    /// When the disk can't be read.
    pub fn begin_at(self: &Arc<Self>, at: Timestamp) -> Result<Transaction, TxnError> {
        self.engine().before_reexecution(self)?;
        let txn = self.begin(None, CommitProtocol::Calvin, Timestamp::MIN);
        {
            let read = &mut txn.state().read;
            (read.at, read.is_fixed) = (Some(self.readers().read_at(at)), true);
        }
        Ok(txn)
    }

    /// Has procedures run by this, where transactions are sequenced.
    pub fn set_procedures(&self, procedures: Arc<dyn Procedures>) {
        self.engine().set_procedures(procedures);
    }
}
