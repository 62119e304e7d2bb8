//! A transaction's reads of keys and ranges, which include its own writes.

use std::collections::BTreeMap;

use futures::future::join_all;
use meridian_replication::TabletDescriptor;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;

use super::Transaction;
use super::locking::ask_locked;
use super::state::Wait;
use crate::api::{
    LockMode, Mode, ReadAt, Result, Row, RowLock, ScanRequest, ScanResult, TxnError,
    changes_within, row_of,
};
use crate::gateway::requests::{Request, Stale};
use crate::gateway::rpc::{Effect, ask};
use crate::gateway::tablet_map::tablet_of;

/// How many times a read may be routed again after tablets were split or merged.
pub(super) const MAX_REROUTES: u32 = 20;

impl Transaction {
    /// Locks keys until the transaction ends, and reads their rows, including the transaction's own
    /// writes. Use [`Mode::Update`] for rows that will be written.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if the transaction has lost its locks, and must be retried.
    pub async fn get(
        &self,
        keys: Vec<Vec<u8>>,
        mode: Mode,
        wait: Wait,
    ) -> Result<Vec<Option<Row>>> {
        self.get_locked(keys, mode.into(), wait).await
    }

    /// As [`Self::get`], in any mode. The caller may use only the columns that the mode reads.
    ///
    /// # Errors
    /// As for [`Self::get`].
    pub async fn get_locked(
        &self,
        keys: Vec<Vec<u8>>,
        mode: LockMode,
        wait: Wait,
    ) -> Result<Vec<Option<Row>>> {
        self.await_catch_up().await?;
        self.limit_read_set().await?;
        let mut found: BTreeMap<Vec<u8>, Option<Row>> = BTreeMap::new();
        let (own, read_set) = (self.own_writes(), self.read_ranges_in(mode));
        // A written row is locked already, but not necessarily against foreign key checks.
        let upgrades = mode == RowLock::Update.into();
        for key in keys.iter().filter(|_| !upgrades) {
            if let Some(mutation) = own.get(key)? {
                found.insert(key.clone(), row_of(&mutation));
            }
        }
        for _ in 0..MAX_REROUTES {
            let mut by_tablet: BTreeMap<TabletId, Vec<Vec<u8>>> = BTreeMap::new();
            let mut previous: Option<TabletDescriptor> = None;
            for key in keys.iter().filter(|key| !found.contains_key(*key)) {
                let tablet = match &previous {
                    Some(tablet) if tablet.range.contains(key) => tablet,
                    _ => previous.insert(tablet_of(&self.node, key).await?),
                };
                by_tablet.entry(tablet.id).or_default().push(key.clone());
            }
            if by_tablet.is_empty() {
                self.check_leased_reads().await?;
                // A read that fails is not recorded: its table may be gone, and the commit would fail on it.
                if let Some(read_set) = read_set {
                    read_set.add(keys.iter().map(|key| KeyRange::point(key.clone())));
                }
                for key in keys.iter().filter(|_| upgrades) {
                    found.extend(own.get(key)?.map(|mutation| (key.clone(), row_of(&mutation))));
                }
                return Ok(keys.iter().map(|key| found.get(key).cloned().flatten()).collect());
            }
            let reads = by_tablet.into_iter().map(|(tablet, keys)| async move {
                if mode.row <= Some(RowLock::KeyShare)
                    && let Some(rows) = get_leased(self, tablet, &keys).await
                {
                    return Ok((keys, rows));
                }
                let request = |lock| Request::LockedGet { tablet, lock, keys: keys.clone() };
                let mut locking = self.request_locks(tablet, mode, wait)?;
                locking.cover(keys.iter().map(|key| KeyRange::point(key.clone())));
                let rows: Vec<Option<Row>> = ask_locked(self, &locking, request).await?;
                if mode == RowLock::KeyShare.into() && locking.takes_locks() {
                    self.state().locked_keys.add(&rows);
                }
                Ok((keys, rows))
            });
            for read in join_all(reads).await {
                match read {
                    Ok((keys, rows)) => found.extend(keys.into_iter().zip(rows)),
                    Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => {
                        self.node.refresh_directory().await?;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if self.state().read.is_reexecution {
            // Calvin is re-executing a stored procedure, which must have the same outcome on all
            // nodes. `Conflict` would count as that outcome, but this routing failure is local to
            // one node. Report `Unavailable` instead.
            let reason = "its tablets keep changing".to_owned();
            return Err(TxnError::Unavailable { tablet: TabletId::new(0), reason });
        }
        Err(TxnError::Conflict)
    }

    /// Locks a range until the transaction ends, and reads its rows in key order, including the
    /// transaction's own writes.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if the transaction has lost its locks, and must be retried.
    pub async fn scan(&self, range: KeyRange, mode: Mode, wait: Wait) -> Result<Vec<Row>> {
        let own = self.own_writes().within(std::slice::from_ref(&range))?;
        let mut rows = read_range(self, &range, mode, wait, u64::MAX).await?;
        for (key, mutation) in changes_within(&own, &range) {
            match row_of(mutation) {
                Some(row) => drop(rows.insert(key.clone(), row)),
                None => drop(rows.remove(key)),
            }
        }
        Ok(rows.into_values().collect())
    }

    /// Locks a range exclusively until the transaction ends. Under Calvin, no lock is taken.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if the transaction has lost its locks, and must be retried.
    pub async fn lock(&self, range: &KeyRange, wait: Wait) -> Result<()> {
        read_range(self, range, Mode::Exclusive, wait, 0).await?;
        self.state().early.on_lock(range);
        Ok(())
    }

    /// As [`Self::lock`], for a change of the table's definition. Other transactions can still lock
    /// rows [under any definition](LockMode::under_any_definition).
    ///
    /// # Errors
    /// As for [`Self::lock`].
    pub async fn lock_to_alter(&self, range: &KeyRange, wait: Wait) -> Result<()> {
        read_range(self, range, LockMode::ALTER, wait, 0).await.map(drop)
    }

    /// As [`Self::lock`], but other transactions can still read and lock the rows.
    ///
    /// # Errors
    /// As for [`Self::lock`].
    pub async fn lock_shared(&self, range: &KeyRange, wait: Wait) -> Result<()> {
        read_range(self, range, Mode::Shared, wait, 0).await.map(drop)
    }
}

/// Locks a range and reads its committed rows, in pages of `limit` rows. With a limit of 0, it only
/// locks.
async fn read_range(
    txn: &Transaction,
    range: &KeyRange,
    mode: impl Into<LockMode>,
    wait: Wait,
    limit: u64,
) -> Result<BTreeMap<Vec<u8>, Row>> {
    let mode = mode.into();
    if limit > 0 {
        txn.reads([range.clone()]);
    } else {
        txn.use_locks().await?;
    }
    txn.await_catch_up().await?;
    let mut rows: BTreeMap<Vec<u8>, Row> = BTreeMap::new();
    let mut rest = range.clone();
    let mut attempts = 0;
    while !rest.is_empty() {
        let tablets = txn.node.tablets(&rest).await?;
        let Some(first) = tablets.first() else { break };
        let (tablet, part) = (first.id, rest.intersect(&first.range));
        let request = |lock| {
            let read = ReadAt::Exact(Timestamp::MAX);
            let scan = ScanRequest { range: part.clone(), at: read, limit, reverse: false };
            Request::LockedScan { tablet, lock, scan }
        };
        let mut locking = txn.request_locks(tablet, mode, wait)?;
        locking.cover([part.clone()]);
        let page: ScanResult = match ask_locked(txn, &locking, request).await {
            Ok(page) => page,
            Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. })
                if attempts < MAX_REROUTES =>
            {
                attempts += 1;
                txn.node.refresh_directory().await?;
                continue;
            }
            Err(error) => return Err(error),
        };
        let last = page.rows.last().map(|row| row.key.clone());
        rows.extend(page.rows.into_iter().map(|row| (row.key.clone(), row)));
        rest.start = match (page.more, last, part.end) {
            (true, Some(last), _) => [&last[..], &[0]].concat(),
            (_, _, Some(end)) => end,
            (_, _, None) => break,
        };
    }
    Ok(rows)
}

/// Reads rows of one tablet without locks, if the tablet belongs to a global table and its nearest
/// replica has a read lease. A read lease guarantees that the tablet is not written for a time.
/// Returns `None` if the caller must read with locks instead.
async fn get_leased(
    txn: &Transaction,
    tablet: TabletId,
    keys: &[Vec<u8>],
) -> Option<Vec<Option<Row>>> {
    let (node, holder) = (&txn.node, txn.node.lease_holder(tablet)?);
    let request = Stale::Leased { tablet, keys: keys.to_vec(), at: txn.lease_read()? };
    let ask = ask(node, holder, tablet, Request::Stale(request), Effect::Repeatable);
    let (valid, rows) = node.at_lease_holder(holder, Box::pin(ask)).await?;
    txn.visited(tablet, holder, u32::from(holder != node.id()));
    txn.read_under_lease(tablet, keys.iter().map(|key| KeyRange::point(key.clone())), valid);
    Some(rows)
}
