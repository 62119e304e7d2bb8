//! The start of every commit, at the gateway: divides the writes among the tablets, ensures that
//! the transaction's reads under read leases and its catalog lookups stay valid, and chooses the
//! commit path.
//!
//! A *read lease* guarantees that a tablet of a global table is not written up to a timestamp, so
//! that it can be read without locks. The *catalog lease* guarantees the same for the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::try_join_all;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::rpc::release_locks;
use super::staged::gateway::TabletWrites;
use super::two_phase::messages::Part;
use super::{one_entry, one_phase, parallel, read_only, staged, two_phase};
use crate::api::{
    CatalogAccess, CommitKind, Committed, ConflictCause, Mode, OwnWrites, Result, TxnError,
};
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;
use crate::gateway::transaction::locking::ask_until_granted;
use crate::gateway::transaction::state::Wait;
use crate::spanner::catalog::commit::secure_catalog;
use crate::spanner::catalog::extension::commit_in_windows;
use crate::spanner::catalog::holder::Pin;
use crate::spanner::leased_reads;
use crate::spanner::optimistic::ReadCheck;
use crate::spanner::optimistic::gateway::{are_reads_current, divide_reads};
use crate::spanner::requests::Request;
use crate::tablets::map::SYSTEM_TABLET;
use crate::waits::{Cause, Span};

/// How long the gateway waits for the response to a cancellation.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);

/// Commits a transaction whose buffered writes have `size` bytes.
pub(crate) async fn commit(txn: &Transaction, writes: OwnWrites, size: usize) -> Result<Committed> {
    if size > txn.node.chunk_bytes || matches!(writes.spilled(), Ok(Some(_))) {
        // A large commit is expensive to repeat, so refresh the tablet map first. An outdated map
        // would make the commit fail.
        let _ = txn.node.refresh_directory().await;
    }
    let (mut participants, mut is_validated) = (BTreeSet::new(), false);
    let policies = &txn.node.spanner().timestamps;
    let attempt = async {
        let mut writes = staged::gateway::divide_and_stage(txn, writes).await?;
        if must_lock_first(txn, &writes) {
            Box::pin(lock_writes(txn, &writes)).await?;
        }
        let reads = divide_reads(txn).await?;
        is_validated = !reads.is_empty();
        for tablet in reads.keys() {
            writes.entry(*tablet).or_default();
        }
        if !writes.is_empty() || has_read(txn) {
            txn.commit_after(policies.of(txn.protocol).synchronize(&txn.node).await?);
        }
        let (max_timestamp, pin) = secure_leases(txn, &mut writes).await?;
        txn.state().report.participants = writes.len();
        participants.extend(writes.keys().copied());
        txn.node.usage.count_commit(writes.keys().copied().filter(|it| *it != SYSTEM_TABLET));
        run_path(txn, parts(txn, writes, reads), max_timestamp, pin).await
    };
    let outcome = attempt.await;
    match &outcome {
        // Participants release their locks when they learn the outcome. Release locks only in the
        // tablets that were asked for a lock but are not participants: such a tablet may have
        // granted the lock in a response that was lost.
        Ok(_) | Err(TxnError::Unknown { .. }) => {
            release_locks(txn, txn.held.requested().difference(&participants).copied());
        }
        Err(_) => release_locks(txn, txn.held.requested()),
    }
    match outcome {
        // A tablet was split or merged during the transaction. Report a conflict, so that the
        // client retries.
        Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => Err(TxnError::Conflict),
        // The client of an optimistic commit has waited for no lock, so it is told of a conflict.
        Err(error)
            if is_validated
                && matches!(ConflictCause::of(&error), Some(ConflictCause::Deadlock(_))) =>
        {
            Err(ConflictCause::WriteConflict.into_error())
        }
        Err(duplicate @ TxnError::DuplicateKey { .. })
            if is_validated && participants.len() > 1 =>
        {
            let is_real = Box::pin(are_reads_current(txn)).await;
            Err(if is_real { duplicate } else { ConflictCause::ReadValidation.into_error() })
        }
        Ok(mut committed) if changes_catalog(txn) => {
            let (began, _span) = (txn.node.env().moment(), Span::of(Cause::CommitWait));
            policies.await_catalog_change(committed.at).await;
            committed.phases.wait += txn.node.env().moment().since(began);
            Ok(committed)
        }
        outcome => outcome,
    }
}

/// Whether a transaction has read under locks or leases. Catalog lookups count, because they are
/// validated at its timestamp too.
fn has_read(txn: &Transaction) -> bool {
    !txn.held.requested().is_empty()
        || txn.catalog_dependency().is_some()
        || !txn.state().leased.is_empty()
}

fn changes_catalog(txn: &Transaction) -> bool {
    txn.catalog_dependency().is_some_and(|it| it.1 != CatalogAccess::Read)
}

/// Whether a commit takes its write locks in a round of their own. A prepare request waits for them
/// until the commit expires, which suits neither a lock timeout nor an attempt that follows such a wait.
fn must_lock_first(txn: &Transaction, writes: &BTreeMap<TabletId, TabletWrites>) -> bool {
    let is_wanted = txn.has_lost_locks() || txn.state().wait != Wait::Forever;
    // A schema change takes its locks in an order of its own.
    is_wanted
        && !changes_catalog(txn)
        && (writes.len() > 1 || txn.held.granted().keys().any(|it| !writes.contains_key(it)))
}

async fn lock_writes(txn: &Transaction, writes: &BTreeMap<TabletId, TabletWrites>) -> Result<()> {
    let wait = txn.state().wait;
    let mut requests = Vec::new();
    for (&tablet, (mutations, _)) in writes.iter().filter(|(_, it)| !it.0.is_empty()) {
        requests.push(async move {
            let locking = txn.enlist(tablet, Mode::Exclusive, wait);
            let request = |lock| Request::LockWrites { tablet, lock, mutations: mutations.clone() };
            ask_until_granted::<(), _, _>(txn, &locking, request).await
        });
    }
    try_join_all(requests).await.map(drop)
}

/// Chooses the commit path. [`CommitKind::OneEntry`] only allows the participants to skip their
/// prepare entries. Each may still log one, as in ordinary two-phase commit.
pub(super) fn choose_path(txn: &Transaction, parts: &[Part]) -> CommitKind {
    match parts {
        _ if parts.iter().all(|part| part.first_key().is_none()) => CommitKind::ReadOnly,
        [part] if !part.large => CommitKind::OneTablet,
        _ if parallel::gateway::is_eligible(txn, parts) => CommitKind::Parallel,
        _ if one_entry::gateway::is_eligible(&txn.node, parts) => CommitKind::OneEntry,
        _ => CommitKind::TwoPhase,
    }
}

/// Commits at a timestamp at or below `max_timestamp`. `pin` is set if the commit relies on the
/// gateway's catalog lease, which must then also cover the commit timestamp.
async fn run_path<'t>(
    txn: &'t Transaction,
    mut parts: Vec<Part>,
    max_timestamp: Timestamp,
    pin: Option<Pin<'t>>,
) -> Result<Committed> {
    let path = choose_path(txn, &parts);
    // A one-entry commit can still fall back to two-phase commit. Record `TwoPhase` as the path
    // taken until the coordinator confirms that its own log entry was enough.
    txn.state().path = if path == CommitKind::OneEntry { CommitKind::TwoPhase } else { path };
    match path {
        CommitKind::ReadOnly => read_only::commit(txn, max_timestamp).await,
        CommitKind::OneTablet => {
            one_phase::gateway::commit(txn, parts.remove(0), max_timestamp, pin).await
        }
        CommitKind::Parallel => {
            Box::pin(parallel::gateway::commit(txn, parts, max_timestamp, pin)).await
        }
        _ => {
            let staged_in: Vec<_> =
                parts.iter().filter(|it| it.staged.is_some()).map(|it| it.tablet).collect();
            let commit =
                |window| two_phase::gateway::commit(txn, parts, path, max_timestamp, window);
            let committed = commit_in_windows(txn, pin, commit).await?;
            if !staged_in.is_empty() {
                staged::gateway::await_applied(txn, staged_in, committed.at).await;
            }
            Ok(committed)
        }
    }
}

/// Waits until the written tablets have no read leases. Then ensures that the transaction's own
/// reads under read leases, and its catalog lookups, stay valid until the commit. This may take
/// locks, and each locked tablet is added to `writes` as a participant.
///
/// Returns the highest commit timestamp that the leased reads allow, and a `Pin` if the commit
/// relies on the catalog lease.
async fn secure_leases<'t>(
    txn: &'t Transaction,
    writes: &mut BTreeMap<TabletId, TabletWrites>,
) -> Result<(Timestamp, Option<Pin<'t>>)> {
    let alters = !txn.state().fences.is_empty();
    let is_written =
        |(inline, staged): &TabletWrites| alters || !inline.is_empty() || staged.is_some();
    let written = writes.iter().filter(|(_, it)| is_written(it)).map(|(tablet, _)| *tablet);
    leased_reads::await_expiry(txn, written.collect()).await?;
    let is_large = writes.values().any(|(_, staged)| staged.is_some());
    let max_timestamp = leased_reads::secure(txn, is_large || changes_catalog(txn)).await?;
    let pin = Box::pin(secure_catalog(txn, writes)).await?;
    for tablet in txn.held.granted().into_keys() {
        writes.entry(tablet).or_default();
    }
    Ok((max_timestamp, pin))
}

/// Builds each participant's `Part`: its writes, and the lock epoch and schema versions that it
/// must check. The lock epoch is a token that changes if the transaction loses its locks there.
fn parts(
    txn: &Transaction,
    writes: BTreeMap<TabletId, TabletWrites>,
    mut reads: BTreeMap<TabletId, ReadCheck>,
) -> Vec<Part> {
    let (epochs, state) = (txn.held.granted(), txn.state());
    let large = writes.values().any(|(_, staged)| staged.is_some());
    // A tablet keeps a fence for every table whose version it is sent, and stores them with each entry.
    // It therefore gets no version of a table that is known to lie in other tablets.
    let ranges: Vec<_> = state.schema.keys().map(|it| txn.node.tablet_map.range_of(*it)).collect();
    let part = |(tablet, (mutations, staged))| {
        let known = txn.node.tablet_map.get(tablet);
        let concerns = |range: &_| known.as_ref().is_none_or(|known| known.range.overlaps(range));
        let fences = state.fences.iter().filter(|(_, (_, range))| concerns(range));
        let fences: Vec<_> = fences.map(|(table, (version, _))| (*table, *version)).collect();
        let (alters, held) = (!fences.is_empty(), epochs.get(&tablet).copied());
        let planned = state.schema.iter().zip(&ranges).filter_map(|(planned, range)| {
            (tablet != SYSTEM_TABLET && range.as_ref().is_none_or(concerns)).then_some(planned)
        });
        let schema = planned.map(|(table, version)| (*table, *version)).chain(fences).collect();
        let reads = reads.remove(&tablet).unwrap_or_default();
        Part { tablet, txn: txn.meta, held, schema, mutations, staged, alters, large, reads }
    };
    writes.into_iter().map(part).collect()
}

/// Tries to abort a commit in progress, and returns true if the transaction is certain not to
/// commit.
pub(crate) async fn cancel(txn: &Transaction) -> bool {
    let anchor = txn.state().parallel_anchor.clone();
    if let Some(anchor) = anchor {
        let canceled = Box::pin(parallel::gateway::cancel(txn, &anchor));
        return txn.node.env().timeout(CANCEL_TIMEOUT, canceled).await.unwrap_or(false);
    }
    let asked = txn.state().commit_sent_to;
    if let Some(tablet) = asked {
        let request = Request::Cancel { tablet, txn: txn.id() };
        let response = Box::pin(ask_leader(&txn.node, tablet, request, Effect::Once));
        if !matches!(txn.node.env().timeout(CANCEL_TIMEOUT, response).await, Ok(Ok(true))) {
            return false;
        }
    }
    release_locks(txn, txn.held.requested());
    true
}
