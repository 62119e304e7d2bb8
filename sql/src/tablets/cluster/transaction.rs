//! Read-write transactions on a cluster's tablets.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;
use meridian_truetime_macros::async_impl;
use meridian_txn::{
    Age, CatalogAccess, CatalogCheck, CatalogVersion, Changes, CommitPath, CommitReport, LockMode,
    Mode, OwnWrites, Row, Savepoint, TxnError, Visits, Wait,
};

use super::{ClusterTablets, keyed};
use crate::error_mapping::ReadError;
use crate::tablets::fragment::{Access, Fragment};
use crate::tablets::{FragmentRead, Transaction, Visit};

/// A transaction over the tablets of a cluster.
#[derive(Debug)]
pub(crate) struct ClusterTransaction {
    pub(crate) inner: meridian_txn::Transaction,
    pub(crate) tablets: ClusterTablets,
}

impl ClusterTransaction {
    fn read_locked(
        &self,
        tablet: TabletId,
        fragment: Fragment,
        mode: LockMode,
        wait: Wait,
    ) -> BoxFuture<'_, Result<FragmentRead, ReadError>> {
        Box::pin(async move {
            if matches!(fragment.access, Access::Leased(_))
                && let Some(at) = self.inner.lease_read()
                && let Some((read, until)) = self.tablets.read_leased(tablet, &fragment, at).await
            {
                self.inner.visited(tablet, read.visit.node, read.visit.round_trips);
                self.inner.read_under_lease(tablet, fragment.ranges, (read.at, until));
                self.inner.check_leased_reads().await?;
                return Ok(read);
            }
            let noted = &self.inner.read_ranges_in(mode);
            let read = |access| {
                let fragment = Fragment { access, ..fragment.clone() };
                async move {
                    Ok((self.tablets.fragment_noted(tablet, &fragment, noted.as_ref()).await?, ()))
                }
            };
            Ok(self.under_lock(tablet, &fragment.ranges, mode, wait, read).await?.0)
        })
    }

    /// Repeats a read until the tablet grants its locks, and records them.
    async fn under_lock<T, F: Future<Output = Result<(FragmentRead, T), ReadError>>>(
        &self,
        tablet: TabletId,
        ranges: &[KeyRange],
        mode: LockMode,
        wait: Wait,
        attempt: impl Fn(Access) -> F,
    ) -> Result<(FragmentRead, T), ReadError> {
        self.inner.await_catch_up().await?;
        let mut locking = self.inner.request_locks(tablet, mode, wait)?;
        locking.cover(ranges.iter().cloned());
        if self.inner.read_ranges().is_some() {
            // The transaction reads a snapshot, and waits for no lock.
            let (read, found) =
                attempt(Access::Locked(locking.lock())).await.map_err(|error| match error {
                    ReadError::Txn(error) => ReadError::Txn(self.inner.read_error(error)),
                    error => error,
                })?;
            if self.inner.is_optimistic() {
                self.inner.visited(tablet, read.visit.node, read.visit.round_trips);
            }
            self.inner.granted(&locking, read.at, read.hold)?;
            return Ok((read, found));
        }
        loop {
            // The earlier attempts count as time spent waiting.
            let waited = locking.waited();
            match attempt(Access::Locked(locking.lock())).await {
                Err(ReadError::Txn(error)) => self.inner.retry_after(&locking, error)?,
                Err(error) => return Err(error),
                Ok((mut read, found)) => {
                    read.visit.lock_wait += waited;
                    let Visit { node, round_trips, lock_wait } = read.visit;
                    self.inner.visited(tablet, node, round_trips);
                    self.inner.waited(lock_wait);
                    self.inner.granted(&locking, read.at, read.hold)?;
                    self.inner.check_leased_reads().await?;
                    return Ok((read, found));
                }
            }
        }
    }
}

#[async_impl]
impl Transaction for ClusterTransaction {
    fn in_cluster(&self) -> Option<&meridian_txn::Transaction> {
        Some(&self.inner)
    }

    fn age(&self) -> Age {
        self.inner.age()
    }

    fn seen(&self) -> Timestamp {
        self.inner.seen()
    }

    fn planned_under(&self, table: u64, version: u64) -> Result<(), TxnError> {
        self.inner.planned_under(table, version)
    }

    fn planned_tables(&self) -> usize {
        self.inner.planned_tables()
    }

    fn forget_plans_after(&self, count: usize) {
        self.inner.forget_plans_after(count);
    }

    fn alters(&self, table: u64, version: u64) {
        self.inner.alters(table, version);
    }

    fn fences(&self, table: u64, version: u64, range: KeyRange) {
        self.inner.fences(table, version, range);
    }

    async fn lock(&self, range: &KeyRange, wait: Wait) -> Result<(), TxnError> {
        self.inner.lock(range, wait).await
    }

    async fn lock_to_alter(&self, table: u64, wait: Wait) -> Result<(), TxnError> {
        self.inner.lock_to_alter(&meridian_txn::table_range(table), wait).await
    }

    async fn lock_to_drop(&self, table: u64, wait: Wait) -> Result<(), TxnError> {
        self.inner.lock_to_drop(table, wait).await
    }

    async fn check_locks(&self) -> Result<(), TxnError> {
        self.inner.check_locks().await
    }

    fn set_wait(&self, wait: Wait) {
        self.inner.set_wait(wait);
    }

    fn changes(&self) -> Arc<Changes> {
        self.inner.changes()
    }

    fn own_writes(&self) -> OwnWrites {
        self.inner.own_writes()
    }

    fn spill(&self, read_limit: usize) -> Result<(), TxnError> {
        self.inner.spill(read_limit)
    }

    fn size(&self) -> usize {
        self.inner.size()
    }

    fn discard_writes(&self) {
        self.inner.discard_writes();
    }

    fn write_count(&self) -> u64 {
        self.inner.write_count()
    }

    fn is_planned(&self, table: u64) -> bool {
        self.inner.is_planned(table)
    }

    fn commit_after(&self, at: Timestamp) {
        self.inner.commit_after(at);
    }

    fn depend_on_catalog(
        &self,
        version: CatalogVersion,
        access: CatalogAccess,
        check: Arc<dyn CatalogCheck>,
    ) {
        self.inner.depend_on_catalog(version, access, check);
    }

    async fn reserve(&self, range: &KeyRange) -> Result<(), TxnError> {
        self.inner.reserve(range).await
    }

    fn savepoint(&self) -> Savepoint {
        self.inner.savepoint()
    }

    fn roll_back_to(&self, savepoint: Savepoint) {
        self.inner.roll_back_to(savepoint);
    }

    async fn get(
        &self,
        keys: Vec<Vec<u8>>,
        mode: Mode,
        wait: Wait,
    ) -> Result<Vec<Option<Row>>, TxnError> {
        self.inner.get(keys, mode, wait).await
    }

    fn fragment<'s: 'f, 'f>(
        &'s self,
        tablet: TabletId,
        fragment: Fragment,
        mode: Mode,
        wait: Wait,
    ) -> BoxFuture<'f, Result<FragmentRead, ReadError>> {
        self.read_locked(tablet, fragment, mode.into(), wait)
    }

    fn fragment_locked(
        &self,
        tablet: TabletId,
        fragment: Fragment,
        mode: LockMode,
        wait: Wait,
    ) -> BoxFuture<'_, Result<FragmentRead, ReadError>> {
        self.read_locked(tablet, fragment, mode, wait)
    }

    async fn row_locked(
        &self,
        tablet: TabletId,
        planned: (u64, u64),
        key: &KeyRange,
        mode: LockMode,
        wait: Wait,
    ) -> Result<Option<(Timestamp, Option<Row>)>, ReadError> {
        if key.start.len() > keyed::MOST_BYTES {
            return Ok(None);
        }
        let read = |access| {
            keyed::Request::new(tablet, planned, key.clone(), access)
                .locking(mode)
                .at_leader(&self.tablets.node)
        };
        let noted = self.inner.read_ranges_in(mode);
        let (read, row) =
            self.under_lock(tablet, std::slice::from_ref(key), mode, wait, read).await?;
        if let Some(noted) = noted {
            noted.add([key.clone()]);
        }
        Ok(row.map(|row| (read.at, row.0)))
    }

    fn insert(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), TxnError> {
        self.inner.insert(key, value)
    }

    fn insert_all(&self, rows: Vec<(Vec<u8>, Vec<u8>)>) -> Result<(), TxnError> {
        self.inner.insert_all(rows)
    }

    fn put(&self, key: Vec<u8>, value: Vec<u8>) {
        self.inner.put(key, value);
    }

    fn delete(&self, key: Vec<u8>) {
        self.inner.delete(key);
    }

    fn discard(&self, key: Vec<u8>) {
        self.inner.discard(key);
    }

    async fn commit(&self) -> Result<Timestamp, TxnError> {
        self.inner.commit().await
    }

    async fn cancel(&self) -> bool {
        self.inner.cancel().await
    }

    fn report(&self) -> CommitReport {
        self.inner.report()
    }

    fn commit_path(&self) -> CommitPath {
        self.inner.commit_path()
    }

    fn take_visits(&self) -> Visits {
        self.inner.take_visits()
    }

    fn roll_back(&self) {
        self.inner.roll_back();
    }

    fn repeats(&self, call: Vec<u8>) {
        self.inner.repeats(call);
    }

    fn answer(&self) -> Option<Vec<u8>> {
        self.inner.answer()
    }
}
