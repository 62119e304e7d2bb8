//! What transactions over several tablets leave in this one: what is prepared, and outcomes
//! (`crate::spanner::commit` has the rules).

use meridian_storage::{DataSnapshot, StorageError, WriteBatch};
use meridian_truetime::Timestamp;

use super::change::{Change, validate, write};
use super::{TabletMachine, record};
use crate::api::{Mutation, ReadSet, TxnError, TxnId, decode};
use crate::spanner::command::{Command, Outcome};
use crate::spanner::commit::{Decided, Prepared};
use crate::spanner::tablet::state::{
    State, outcome_record, outcome_records, prepared_record, prepared_records,
};

/// The records of a tablet whose names begin with `prefix`.
pub(super) fn decoded<T: serde::de::DeserializeOwned>(
    prefix: &[u8],
    view: &DataSnapshot,
) -> Result<Vec<T>, TxnError> {
    view.records(prefix)?.map(|record| decode(&record?.1)).collect()
}

impl TabletMachine {
    /// Applies what concerns transactions that take more than one entry.
    pub(super) fn apply_to_transactions(
        &self,
        state: &mut State,
        command: Command,
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<Outcome, StorageError> {
        match command {
            Command::Keep { txn, number, min, mutations } => {
                return self.keep(state, (txn, number), (min, &mutations), view, batch);
            }
            Command::Discard { txns } => {
                for txn in txns {
                    if view.record(&prepared_record(self.id, txn))?.is_none() {
                        self.discard(state, txn, batch);
                    }
                }
            }
            Command::Prepare(prepared) => return self.prepare(state, prepared, view, batch),
            Command::Finish { txn, commit } => self.finish(state, txn, commit, view, batch)?,
            Command::Decide { decided, schema, mutations, rest } => {
                return self.decide(state, decided, (schema, mutations, rest), view, batch);
            }
            Command::DecideForAll { decided, schema, mutations, carried } => {
                let (decision, writes) = ((decided, carried), (schema, mutations));
                return self.decide_for_all(state, decision, writes, view, batch);
            }
            Command::Recall { participant, term } => {
                self.recall((participant, term), view, batch)?;
            }
            Command::Forget { txns } => {
                for txn in txns {
                    batch.delete_record(outcome_record(self.id, txn));
                }
            }
            other => {
                return Ok(Err(TxnError::Internal(format!("not of a transaction: {other:?}"))));
            }
        }
        Ok(Ok(state.last_write))
    }

    /// Remembers what a transaction is to write, if it may; the timestamp that it votes with.
    fn prepare(
        &self,
        state: &mut State,
        prepared: Prepared,
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<Outcome, StorageError> {
        let name = prepared_record(self.id, prepared.txn.id);
        if let Some(bytes) = view.record(&name)? {
            let already: Prepared = decode(&bytes).expect("a replica understands its records");
            return Ok(Ok(already.min));
        }
        let Prepared { txn, min, schema, mutations, ahead, .. } = &prepared;
        let change = Change { at: *min, schema, mutations };
        let outcome = validate(state, &change, &ReadSet::default(), view)?;
        let outcome =
            outcome.and_then(|min| Self::check_ahead(state, txn.id, ahead.as_ref()).map(|_| min));
        if outcome.is_ok() {
            batch.put_record(name, record(&prepared));
            state.prepared += 1;
        }
        Ok(outcome)
    }

    /// The outcome of a transaction that was prepared here; it may be known already. One of the pieces that
    /// were sent ahead becomes rows with it.
    pub(super) fn finish(
        &self,
        state: &mut State,
        txn: TxnId,
        commit: Option<Timestamp>,
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<(), StorageError> {
        let name = prepared_record(self.id, txn);
        let Some(bytes) = view.record(&name)? else { return Ok(()) };
        let Prepared { min, schema, mutations, .. } =
            decode(&bytes).expect("a replica understands its records");
        // A commit is never below a vote that it counted. This one then belongs to a late duplicate
        // of the request to prepare, and writing again could revive a row that was collected.
        if let Some(at) = commit.filter(|at| *at >= min) {
            let foreign = self.ownership.foreign(&state.descriptor);
            if !self.write_piece(state, (txn, at), &foreign, view, batch)? {
                return Ok(());
            }
            write(state, at, (schema, mutations), &foreign, batch);
        } else {
            self.discard(state, txn, batch);
        }
        batch.delete_record(name);
        state.prepared -= 1;
        Ok(())
    }

    /// The outcome of a transaction: the first one that was decided.
    pub(super) fn decide(
        &self,
        state: &mut State,
        mut decided: Decided,
        (schema, mutations, rest): (Vec<(u64, u64)>, Vec<Mutation>, Option<Prepared>),
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<Outcome, StorageError> {
        let name = outcome_record(self.id, decided.txn);
        if let Some(bytes) = view.record(&name)? {
            let first: Decided = decode(&bytes).expect("a replica understands its records");
            return Ok(first.commit.ok_or(TxnError::Conflict));
        }
        let covered = state.descriptor.range.contains(&decided.anchor);
        let outcome = match decided.commit {
            _ if !covered || state.retired => return Ok(Err(state.moved())),
            _ if state.frozen.is_some() => {
                return Ok(state.check_frozen().map(|()| state.last_write));
            }
            None => Err(TxnError::Conflict),
            Some(at) => {
                let change = Change { at, schema: &schema, mutations: &mutations };
                let ahead = rest.as_ref().and_then(|rest| rest.ahead.as_ref());
                validate(state, &change, &ReadSet::default(), view)?
                    .and_then(|at| Self::check_ahead(state, decided.txn, ahead).map(|_| at))
            }
        };
        match &outcome {
            Ok(at) => {
                let foreign = self.ownership.foreign(&state.descriptor);
                write(state, *at, (schema, mutations), &foreign, batch);
                if let Some(rest) = rest {
                    batch.put_record(prepared_record(self.id, decided.txn), record(&rest));
                    state.prepared += 1;
                }
            }
            Err(_) => {
                decided.commit = None;
                self.discard(state, decided.txn, batch);
            }
        }
        batch.put_record(name, record(&decided));
        Ok(outcome)
    }

    /// What is prepared here, as of the last applied command.
    pub(crate) fn prepared(&self, view: &DataSnapshot) -> Result<Vec<Prepared>, TxnError> {
        decoded(&prepared_records(self.id), view)
    }

    /// What one transaction has prepared here, unless its outcome was applied.
    pub(crate) fn prepared_one(
        &self,
        txn: TxnId,
        view: &DataSnapshot,
    ) -> Result<Option<Prepared>, TxnError> {
        view.record(&prepared_record(self.id, txn))?.map(|bytes| decode(&bytes)).transpose()
    }

    /// Whether the commit of a prepared transaction at `at` only adds the versions that its record
    /// holds: it has no staged writes, and raises no schema fence.
    pub(crate) fn writes_only_rows(&self, txn: TxnId, at: Timestamp, view: &DataSnapshot) -> bool {
        let Ok(Some(prepared)) = self.prepared_one(txn, view) else { return false };
        let states = self.lock();
        let is_fenced = |(table, version): &(u64, u64)| {
            states.committed.as_ref().is_some_and(|it| it.fences.as_of(*table, at) >= *version)
        };
        prepared.min <= at
            && prepared.ahead.is_none()
            && !prepared.alters
            && prepared.schema.iter().all(is_fenced)
    }

    /// The outcomes that are remembered here.
    pub(crate) fn outcomes(&self, view: &DataSnapshot) -> Result<Vec<Decided>, TxnError> {
        decoded(&outcome_records(self.id), view)
    }

    /// The outcome of a transaction, if it is remembered here.
    pub(crate) fn outcome(
        &self,
        txn: TxnId,
        view: &DataSnapshot,
    ) -> Result<Option<Decided>, TxnError> {
        let record = view.record(&outcome_record(self.id, txn))?;
        record.map(|bytes| decode(&bytes)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meridian_storage::{KeyRange, NodeId, SimulatedDisk, Storage, StorageOptions};
    use meridian_truetime::{CostModel, Env, World};

    use super::*;
    use crate::api::Age;
    use crate::api::Stamp;
    use crate::tablets::map::SYSTEM_TABLET;
    use crate::tablets::map::system_tablet;

    #[test]
    fn a_late_duplicate_of_a_prepare_does_not_revive_a_collected_row() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let (env, disk): (Env, _) = (world.node(1), Arc::new(SimulatedDisk::new()));
            let data = Storage::open(env, disk, StorageOptions::default()).expect("it opens").data;
            let view = || data.snapshot().expect("readable");
            let (events, _) = tokio::sync::mpsc::unbounded_channel();
            let machine = TabletMachine::open(SYSTEM_TABLET, &view(), Arc::default(), events);
            let machine = machine.expect("it opens");
            let mut state = State::born(system_tablet(vec![NodeId::new(1)]));
            state.descriptor.range = KeyRange::all();
            let (ts, txn) = (Timestamp::from_nanos, TxnId { gateway: NodeId::new(1), number: 1 });
            // Prepares at `min` and commits at 10; whether the row exists afterwards.
            let mut commit = |min| {
                let prepared = Prepared {
                    txn: Stamp { id: txn, age: Age { began: ts(1), first: txn } },
                    min,
                    coordinator: SYSTEM_TABLET,
                    anchor: Vec::new(),
                    schema: Vec::new(),
                    mutations: vec![Mutation::Insert { key: b"k".to_vec(), value: Vec::new() }],
                    ahead: None,
                    alters: false,
                    locks: Vec::new(),
                };
                let finish = Command::Finish { txn, commit: Some(ts(10)) };
                for command in [Command::Prepare(prepared), finish] {
                    let mut batch = WriteBatch::new();
                    let done =
                        machine.apply_to_transactions(&mut state, command, &view(), &mut batch);
                    done.expect("readable").expect("accepted");
                    data.commit(batch).expect("committed");
                }
                assert_eq!(state.prepared, 0);
                view().get(b"k", Timestamp::MAX).expect("readable").is_some()
            };
            assert!(commit(ts(10)));
            let mut batch = WriteBatch::new();
            batch.put(b"k".to_vec(), ts(20), None);
            batch.collect_garbage(KeyRange::all(), ts(30));
            data.commit(batch).expect("committed");
            assert!(!commit(ts(40)));
        });
    }
}
