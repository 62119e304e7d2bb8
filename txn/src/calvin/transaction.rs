//! The commit of a transaction: its read set and its writes become one input of the sequencer.

use meridian_truetime::Timestamp;

use super::gateway::Sequenced;
use super::input::Change;
use super::large::sequence_change;
use super::{catalog, snapshots};
use crate::api::{
    CATALOG_VERSION, CatalogAccess, Changes, Committed, Phases, ReadSet, Result, TxnError,
};
use crate::gateway::transaction::Transaction;
use crate::tablets::map::SYSTEM_TABLET;

/// The transaction's reads and schema versions so far, as a `Change` without writes.
pub(super) fn read_set(txn: &Transaction) -> Change {
    let at = txn.snapshot().unwrap_or_default();
    let state = txn.state();
    let (ranges, columns) =
        state.read.ranges.lock().iter().map(|(range, mode)| (range.clone(), mode.reads)).unzip();
    let planned = state.schema.iter().filter(|(it, _)| !state.read.raised.contains_key(it));
    Change {
        reads: ReadSet { at, keys: Vec::new(), ranges },
        columns,
        schema: planned.map(|(table, version)| (*table, *version)).collect(),
        ..Change::default()
    }
}

/// Fails if any acknowledged commit has changed what the transaction has read.
pub(super) async fn check_snapshot(txn: &Transaction) -> Result<()> {
    // In a re-execution, the executor runs a stored procedure call again at its position in the
    // global order. Reads at that position cannot be stale, so they need no check.
    if txn.state().read.is_reexecution {
        return Ok(());
    }
    // `read_set` chooses the snapshot of a transaction that has not read yet.
    txn.await_catch_up().await?;
    let is_unchanged = snapshots::is_unchanged(&txn.node, &read_set(txn)).await?;
    is_unchanged.then_some(()).ok_or(TxnError::Conflict)
}

/// Submits the transaction to the sequencer. If it is refused because its catalog version is
/// outdated, revalidates its catalog lookups and submits the transaction again.
pub(super) async fn commit(txn: &Transaction, writes: Changes) -> Result<Committed> {
    let began = txn.node.env().moment();
    let reserved = txn.state().read.reserved.take();
    let turn = txn.state().read.turn.take();
    let admitted = txn.node.calvin().reservations.admit(txn, &writes).await?;
    let mut change = Change { mutations: writes.into_values().collect(), ..read_set(txn) };
    {
        let mut state = txn.state();
        state.report.participants = 1;
        state.report.reconnaissance = began.since(txn.begun);
        state.read.ranges.lock().clear();
        change.fences = std::mem::take(&mut state.read.raised).into_iter().collect();
        change.call = state.read.call.take();
    }
    let Some((_, access)) = txn.catalog_dependency() else {
        return submit(txn, &change).await;
    };
    let calvin = txn.node.calvin();
    let (schema, fences) = (change.schema.len(), change.fences.len());
    let committed = loop {
        let version = txn.accept_catalog(calvin.catalog_version()).await?;
        let number = version.since().as_nanos();
        change.schema.splice(schema.., [(CATALOG_VERSION, number)]);
        if access != CatalogAccess::Read {
            change.fences.splice(fences.., [(CATALOG_VERSION, number + 1)]);
        }
        match submit(txn, &change).await {
            // The catalog has changed, and this node already has the new version: try again.
            Err(TxnError::SchemaChanged { table: CATALOG_VERSION, .. })
                if calvin.catalog_version() > version => {}
            outcome => break outcome?,
        }
    };
    drop((admitted, reserved, turn));
    if access != CatalogAccess::Read {
        catalog::announce_change(&txn.node, committed.at, access).await;
    }
    Ok(committed)
}

async fn submit(txn: &Transaction, change: &Change) -> Result<Committed> {
    let outcome = validate_or_sequence(txn, change).await;
    if matches!(outcome, Err(TxnError::Conflict)) {
        txn.node.calvin().failures.record(txn, change);
    }
    outcome
}

async fn validate_or_sequence(txn: &Transaction, change: &Change) -> Result<Committed> {
    let (env, began) = (txn.node.env(), txn.node.env().moment());
    if change.mutations.is_empty() && change.fences.is_empty() {
        // A transaction without writes need not go through a sequencer. If its reads are still
        // current, the moment of this check is its position in the serial order.
        if !snapshots::is_unchanged(&txn.node, change).await? {
            return Err(TxnError::Conflict);
        }
        let phases = Phases { prepare: env.moment().since(began), ..Phases::default() };
        return Ok(Committed { phases, ..Committed::untimed(Timestamp::MIN) });
    }
    txn.state().commit_sent_to = Some(SYSTEM_TABLET);
    let Sequenced { at, phases, partitions, answer } = sequence_change(&txn.node, change).await?;
    let mut state = txn.state();
    (state.read.answer, state.report.participants) = (answer, partitions);
    Ok(Committed { phases, ..Committed::untimed(at) })
}
