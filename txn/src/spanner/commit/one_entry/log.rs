//! Applies the log entries of one-entry commit on every replica, and reads the records that those
//! entries leave in storage. A coordinator stores its participants' writes until the participants
//! have logged them. A participant stores a *link* to each coordinator that may hold such writes.

use meridian_storage::{DataSnapshot, StorageError, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::messages::{Carried, CommittedWrites};
use crate::api::{Mutation, Result, TxnId};
use crate::spanner::command::{Extras, Outcome};
use crate::spanner::commit::two_phase;
use crate::spanner::commit::two_phase::messages::Decided;
use crate::spanner::tablet::apply::{Apply, read_all};
use crate::spanner::tablet::state::{
    carried_record, carried_records, link_record, link_records, outcome_record, recall_record,
};

/// The writes of one committed transaction that its coordinator holds for other tablets.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Undelivered {
    pub(crate) txn: TxnId,
    pub(crate) at: Timestamp,
    pub(crate) carried: Vec<Carried>,
}

/// Applies what is piggybacked on an entry: the outcomes of earlier transactions, the deletion of
/// writes that participants have now logged, and changes to links.
pub(crate) fn apply_extras(apply: &mut Apply<'_>, extras: Extras) -> Result<(), StorageError> {
    let Extras { outcomes, delivered, unlink, link } = extras;
    for (txn, at) in outcomes.prepared {
        two_phase::log::resolve(apply, txn, Some(at))?;
    }
    for CommittedWrites { at, mut mutations } in outcomes.unlogged {
        // A coordinator may deliver the same writes twice. Writes at or below the garbage
        // collection horizon, or outside the tablet's range, are always such duplicates. Skip them,
        // because applying them again could bring back deleted rows.
        if at > apply.state.horizon && !apply.state.retired {
            mutations.retain(|mutation| apply.state.descriptor.range.contains(mutation.key()));
            apply.write(at, Vec::new(), mutations);
        }
    }
    for txn in delivered {
        apply.batch.delete_record(carried_record(apply.id, txn));
    }
    for coordinator in unlink {
        apply.batch.delete_record(link_record(apply.id, coordinator));
    }
    if let Some(coordinator) = link {
        apply.put(link_record(apply.id, coordinator), &coordinator);
    }
    Ok(())
}

/// Records the coordinator's decision. For a commit, also stores the participants' writes
/// (`carried`). The decision becomes an abort if a participant voted and then reported a new leader
/// (see `recall`), because the new leader lacks the transaction's locks.
pub(crate) fn decide(
    apply: &mut Apply<'_>,
    mut decided: Decided,
    schema: Vec<(u64, u64)>,
    mutations: Vec<Mutation>,
    carried: Vec<Carried>,
) -> Result<Outcome, StorageError> {
    let txn = decided.txn;
    for Carried { tablet, term, .. } in &carried {
        if Some(*term) < apply.get(&recall_record(apply.id, *tablet))? {
            decided.commit = None;
        }
    }
    let is_first = apply.view.record(&outcome_record(apply.id, txn))?.is_none();
    let outcome = two_phase::log::decide(apply, decided, schema, mutations, None)?;
    if is_first && let Ok(at) = outcome {
        apply.put(carried_record(apply.id, txn), &Undelivered { txn, at, carried });
    }
    Ok(outcome)
}

/// Records at a coordinator that `participant` has a new leader in the Raft term `term`. `decide`
/// then aborts transactions for which an earlier leader voted without logging its vote.
pub(crate) fn recall(
    apply: &mut Apply<'_>,
    participant: TabletId,
    term: u64,
) -> Result<(), StorageError> {
    let name = recall_record(apply.id, participant);
    let term = term.max(apply.get(&name)?.unwrap_or(0));
    apply.put(name, &term);
    Ok(())
}

/// Whether a coordinator holds writes for other tablets.
pub(crate) fn holds_writes(tablet: TabletId, view: &DataSnapshot) -> Result<bool, StorageError> {
    Ok(view.records(&carried_records(tablet))?.next().transpose()?.is_some())
}

pub(super) fn undelivered(tablet: TabletId, view: &DataSnapshot) -> Result<Vec<Undelivered>> {
    read_all(&carried_records(tablet), view)
}

/// The coordinators that may hold writes for a tablet.
pub(super) fn links(tablet: TabletId, view: &DataSnapshot) -> Result<Vec<TabletId>> {
    read_all(&link_records(tablet), view)
}

pub(super) fn is_linked(from: TabletId, to: TabletId, view: &DataSnapshot) -> Result<bool> {
    Ok(view.record(&link_record(from, to))?.is_some())
}
