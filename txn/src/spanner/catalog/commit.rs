//! Ensures that a transaction's catalog lookups are valid at its commit timestamp, with the
//! gateway's [catalog lease](super) or with a lock on the catalog's *version row*, which every
//! catalog change writes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use meridian_storage::TabletId;
use meridian_truetime::Timestamp;

use super::LEASE_LENGTH;
use super::holder::Pin;
use crate::api::{CatalogAccess, CatalogVersion, LockPolicy, Mode, ReadAt, Result};
use crate::gateway::transaction::Transaction;
use crate::gateway::transaction::locking::ask_locked;
use crate::spanner::commit::staged::gateway::TabletWrites;
use crate::spanner::leader::locks::write_locks;
use crate::spanner::requests::{CatalogRequest, Request};
use crate::tablets::map::SYSTEM_TABLET;

/// A commit relies on the catalog lease only if the lease has this much time left.
const MARGIN: Duration = Duration::from_secs(1);

/// How many times a commit tries to get a catalog lease before it locks the version row instead.
const ATTEMPTS: u32 = 3;

/// Ensures that the transaction's catalog lookups will be valid at its commit timestamp, with the
/// catalog lease or with a lock on the version row. Returns a `Pin` if the commit relies on the
/// lease. The `Pin` keeps the gateway from returning the lease during the commit.
pub(crate) async fn secure_catalog<'t>(
    txn: &'t Transaction,
    parts: &BTreeMap<TabletId, TabletWrites>,
) -> Result<Option<Pin<'t>>> {
    let Some((_, access)) = txn.catalog_dependency() else { return Ok(None) };
    if access != CatalogAccess::Read {
        return lock_catalog(txn, parts, Mode::Exclusive).await.map(|()| None);
    }
    // Writes are *staged* (sent ahead in chunks) if they are too large for one log entry. Such a
    // commit may outlast any catalog lease, so it always locks the version row.
    if parts.values().all(|(_, staged)| staged.is_none()) {
        if parts.values().all(|(mutations, _)| mutations.is_empty()) {
            return check_read_only(txn).await.map(|()| None);
        }
        if let Some(pin) = pin_catalog(txn).await? {
            return Ok(Some(pin));
        }
    }
    lock_catalog(txn, parts, Mode::Shared).await.map(|()| None)
}

/// Validates the catalog lookups of a transaction without writes, at the timestamp at which it is
/// serialized.
async fn check_read_only(txn: &Transaction) -> Result<()> {
    let at = txn.seen().max(txn.began);
    let version = match txn.node.catalog_version_at(at) {
        Some(version) => version,
        None => {
            let (keys, at) = (vec![CatalogVersion::key()], ReadAt::Exact(at));
            let (_, rows) = txn.node.get(SYSTEM_TABLET, keys, at).await?;
            CatalogVersion::of(rows.iter().flatten().next())
        }
    };
    txn.accept_catalog(version).await.map(drop)
}

/// Registers a commit under the catalog lease. Returns `None` if the gateway cannot get a lease
/// that lasts long enough.
pub(crate) async fn pin_catalog(txn: &Transaction) -> Result<Option<Pin<'_>>> {
    let (node, holder) = (&txn.node, &txn.node.spanner().catalog);
    let needed = || -> Timestamp { node.clock().now().latest.max(txn.seen()).plus(MARGIN) };
    for _ in 0..ATTEMPTS {
        let version = match holder.held(needed()) {
            Some(version) => version,
            None => holder.renew(node, true).await?,
        };
        if let Some(pin) = holder.pin(txn.accept_catalog(version).await?, needed()) {
            return Ok(Some(pin));
        }
    }
    Ok(None)
}

/// Locks all keys that the transaction writes, and then the version row.
async fn lock_catalog(
    txn: &Transaction,
    parts: &BTreeMap<TabletId, TabletWrites>,
    mode: Mode,
) -> Result<()> {
    let (wait, key) = (txn.state().wait, CatalogVersion::key());
    let mut writes: BTreeMap<_, _> = parts
        .iter()
        .filter(|(_, (mutations, _))| !mutations.is_empty())
        .map(|(tablet, (mutations, _))| (*tablet, write_locks(mutations)))
        .collect();
    let mut own = writes.remove(&SYSTEM_TABLET).unwrap_or_default();
    own.retain(|range| !range.is_point() || range.start != key);
    let others = writes.into_iter().map(|(tablet, ranges)| async move {
        let request = |lock| Request::Lock { tablet, lock, ranges: ranges.clone() };
        ask_locked::<(), _, _>(txn, &txn.enlist(tablet, Mode::Exclusive, wait), request).await
    });
    try_join_all(others).await?;

    let locking = txn.enlist(SYSTEM_TABLET, mode, wait);
    let request = |lock| {
        // The version row is normally locked last, so waiting for its lock cannot deadlock. But a
        // transaction can lock the row early, when its many key locks are escalated to one range
        // lock. Under wound-wait, therefore, join its queue only after a long wait.
        let may_queue = txn.node.concurrency().lock_policy == LockPolicy::Wait
            || locking.waited() > 2 * LEASE_LENGTH;
        Request::Catalog(CatalogRequest::Lock { lock, writes: own.clone(), may_queue })
    };
    let version = ask_locked(txn, &locking, request).await?;

    // Revalidate the catalog lookups. `accept_catalog` returns the version that it checked, which
    // can be ignored: it is newer than `version` only if the lock on the version row was lost, and
    // the commit then fails anyway.
    txn.accept_catalog(version).await.map(drop)
}
