//! Directs a transaction's catalog rows to those of a created database.

use std::sync::Arc;

use meridian_sql_catalog::DEFAULT_DATABASE;
use meridian_sql_catalog::store::database::stored_key;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;
use meridian_truetime_macros::async_impl;
use meridian_txn::{
    Age, CatalogAccess, CatalogCheck, CatalogVersion, Changes, CommitPath, CommitReport, LockMode,
    Mode, OwnWrites, Row, Savepoint, TxnError, Visits, Wait,
};

use super::fragment::Fragment;
use super::{FragmentRead, ReadError, Transaction};

/// The transaction through which DDL changes a database. It uses the default database's keys.
pub(crate) fn in_database(inner: &Arc<dyn Transaction>, database: u64) -> Arc<dyn Transaction> {
    let inner = Arc::clone(inner);
    if database == DEFAULT_DATABASE { inner } else { Arc::new(InDatabase { inner, database }) }
}

#[derive(Debug)]
struct InDatabase {
    inner: Arc<dyn Transaction>,
    database: u64,
}

#[async_impl]
impl Transaction for InDatabase {
    async fn get(
        &self,
        keys: Vec<Vec<u8>>,
        mode: Mode,
        wait: Wait,
    ) -> Result<Vec<Option<Row>>, TxnError> {
        let stored = keys.iter().map(|key| stored_key(self.database, key.clone())).collect();
        let rows = self.inner.get(stored, mode, wait).await?.into_iter().zip(keys);
        Ok(rows.map(|(row, key)| row.map(|row| Row { key, ..row })).collect())
    }

    async fn row_locked(
        &self,
        tablet: TabletId,
        planned: (u64, u64),
        key: &KeyRange,
        mode: LockMode,
        wait: Wait,
    ) -> Result<Option<(Timestamp, Option<Row>)>, ReadError> {
        self.inner.row_locked(tablet, planned, key, mode, wait).await
    }

    fn insert(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), TxnError> {
        self.inner.insert(stored_key(self.database, key), value)
    }

    fn insert_all(&self, rows: Vec<(Vec<u8>, Vec<u8>)>) -> Result<(), TxnError> {
        let stored = rows.into_iter().map(|(key, value)| (stored_key(self.database, key), value));
        self.inner.insert_all(stored.collect())
    }

    fn put(&self, key: Vec<u8>, value: Vec<u8>) {
        self.inner.put(stored_key(self.database, key), value);
    }

    fn delete(&self, key: Vec<u8>) {
        self.inner.delete(stored_key(self.database, key));
    }

    fn discard(&self, key: Vec<u8>) {
        self.inner.discard(stored_key(self.database, key));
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

    fn forget_plans_after(&self, tables: usize) {
        self.inner.forget_plans_after(tables);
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
        self.inner.lock_to_alter(table, wait).await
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

    fn spill(&self, limit: usize) -> Result<(), TxnError> {
        self.inner.spill(limit)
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

    async fn fragment(
        &self,
        tablet: TabletId,
        fragment: Fragment,
        mode: Mode,
        wait: Wait,
    ) -> Result<FragmentRead, ReadError> {
        self.inner.fragment(tablet, fragment, mode, wait).await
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
}
