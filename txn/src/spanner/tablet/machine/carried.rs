//! The records of one-entry commit ([`crate::spanner::commit::carried`] has the rules).

use meridian_storage::{DataSnapshot, StorageError, TabletId, WriteBatch};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::change::{Change, validate, write};
use super::transactions::decoded;
use super::{TabletMachine, record};
use crate::api::{Mutation, ReadSet, TxnError, TxnId, decode};
use crate::spanner::command::{Extras, Outcome};
use crate::spanner::commit::Decided;
use crate::spanner::commit::carried::{Carried, CommittedWrites};
use crate::spanner::tablet::state::{
    State, carried_record, carried_records, link_record, link_records, outcome_record,
    recall_record,
};

/// The writes that a coordinator holds of one committed transaction.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Undelivered {
    pub(crate) txn: TxnId,
    pub(crate) at: Timestamp,
    pub(crate) carried: Vec<Carried>,
}

impl TabletMachine {
    pub(super) fn apply_extras(
        &self,
        state: &mut State,
        extras: Extras,
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<(), StorageError> {
        let Extras { outcomes, delivered, unlink, link } = extras;
        for (txn, at) in outcomes.prepared {
            self.finish(state, txn, Some(at), view, batch)?;
        }
        for CommittedWrites { at, mut mutations } in outcomes.unlogged {
            // Both were applied before, and may have been collected or split off since.
            if at > state.horizon && !state.retired {
                mutations.retain(|mutation| state.descriptor.range.contains(mutation.key()));
                let foreign = self.ownership.foreign(&state.descriptor);
                write(state, at, (Vec::new(), mutations), &foreign, batch);
            }
        }
        for txn in delivered {
            batch.delete_record(carried_record(self.id, txn));
        }
        for coordinator in unlink {
            batch.delete_record(link_record(self.id, coordinator));
        }
        if let Some(coordinator) = link {
            batch.put_record(link_record(self.id, coordinator), record(&coordinator));
        }
        Ok(())
    }

    /// Decides a transaction, and keeps the writes of its other tablets if it commits.
    pub(super) fn decide_for_all(
        &self,
        state: &mut State,
        (mut decided, carried): (Decided, Vec<Carried>),
        (schema, mutations): (Vec<(u64, u64)>, Vec<Mutation>),
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<Outcome, StorageError> {
        let txn = decided.txn;
        for Carried { tablet, term, .. } in &carried {
            if *term < self.recalled(*tablet, view)? {
                decided.commit = None;
            }
        }
        let is_first = view.record(&outcome_record(self.id, txn))?.is_none();
        let outcome = self.decide(state, decided, (schema, mutations, None), view, batch)?;
        if let (Ok(at), true) = (&outcome, is_first) {
            let undelivered = Undelivered { txn, at: *at, carried };
            batch.put_record(carried_record(self.id, txn), record(&undelivered));
        }
        Ok(outcome)
    }

    pub(super) fn recall(
        &self,
        (participant, term): (TabletId, u64),
        view: &DataSnapshot,
        batch: &mut WriteBatch,
    ) -> Result<(), StorageError> {
        let term = term.max(self.recalled(participant, view)?);
        batch.put_record(recall_record(self.id, participant), record(&term));
        Ok(())
    }

    /// The term of a participant's last recall.
    fn recalled(&self, participant: TabletId, view: &DataSnapshot) -> Result<u64, StorageError> {
        let record = view.record(&recall_record(self.id, participant))?;
        Ok(record.map_or(0, |bytes| decode(&bytes).expect("a replica understands its records")))
    }

    /// Whether this tablet holds writes for others.
    pub(crate) fn carries(&self, view: &DataSnapshot) -> Result<bool, StorageError> {
        Ok(view.records(&carried_records(self.id))?.next().transpose()?.is_some())
    }

    /// The writes that this tablet holds for others.
    pub(crate) fn undelivered(&self, view: &DataSnapshot) -> Result<Vec<Undelivered>, TxnError> {
        decoded(&carried_records(self.id), view)
    }

    /// The coordinators that may hold writes for this tablet.
    pub(crate) fn links(&self, view: &DataSnapshot) -> Result<Vec<TabletId>, TxnError> {
        decoded(&link_records(self.id), view)
    }

    pub(crate) fn is_linked(&self, to: TabletId, view: &DataSnapshot) -> Result<bool, TxnError> {
        Ok(view.record(&link_record(self.id, to))?.is_some())
    }

    /// Whether applying a vote for these writes would accept it and raise no schema fence. The caller
    /// holds their locks, and `view` has every commit that wrote them.
    pub(crate) fn accepts_unlogged(
        &self,
        (schema, mutations): (&[(u64, u64)], &[Mutation]),
        view: &DataSnapshot,
    ) -> Result<bool, TxnError> {
        let Some(state) = self.state() else { return Ok(false) };
        let change = Change { at: Timestamp::MAX, schema, mutations };
        let is_fenced =
            |(table, version): &(u64, u64)| state.fences.as_of(*table, change.at) >= *version;
        Ok(schema.iter().all(is_fenced)
            && validate(&state, &change, &ReadSet::default(), view)?.is_ok())
    }
}
