//! Transactions on the tablets in memory.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};

use futures::future::BoxFuture;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;
use meridian_truetime_macros::async_impl;
use meridian_txn::{
    Age, CatalogAccess, CatalogCheck, CatalogVersion, Changes, CommitReport, LockMode, Mode,
    ReadAt, ReadSet, Row, SYSTEM_TABLET, Savepoint, TabletDescriptor, TxnError, Visits, Wait,
    WriteBuffer, WriteRequest, row_of,
};

use super::FakeTablets;
use crate::error_mapping::ReadError;
use crate::tablets::fragment::{Access, Fragment};
use crate::tablets::{FragmentRead, Tablets, Transaction};

/// A transaction without locks, for tests that run one transaction at a time.
#[derive(Debug)]
pub(super) struct FakeTransaction {
    pub(super) tablets: FakeTablets,
    pub(super) age: Age,
    pub(super) after: Timestamp,
    pub(super) buffer: Mutex<WriteBuffer>,
    pub(super) schema: Mutex<BTreeMap<u64, u64>>,
}

impl FakeTransaction {
    fn buffer(&self) -> MutexGuard<'_, WriteBuffer> {
        self.buffer.lock().expect("no test panics while it holds the lock")
    }
}

#[async_impl]
impl Transaction for FakeTransaction {
    fn age(&self) -> Age {
        self.age
    }

    fn seen(&self) -> Timestamp {
        self.after
    }

    fn planned_under(&self, table: u64, version: u64) -> Result<(), TxnError> {
        let mut schema = self.schema.lock().expect("no panics");
        match *schema.entry(table).or_insert(version) {
            before if before == version => Ok(()),
            _ => Err(TxnError::SchemaChanged { table, at: self.after }),
        }
    }

    fn alters(&self, table: u64, version: u64) {
        self.schema.lock().expect("no panics").insert(table, version);
    }

    fn fences(&self, table: u64, version: u64, range: KeyRange) {
        self.tablets.call(format!("fence {range:?} {table} {version}"));
        self.alters(table, version);
    }

    async fn lock(&self, range: &KeyRange, _: Wait) -> Result<(), TxnError> {
        self.tablets.tablets(range).await.map(drop)
    }

    async fn check_locks(&self) -> Result<(), TxnError> {
        if std::mem::take(&mut self.tablets.lock().locks_lost) {
            return Err(TxnError::Conflict);
        }
        Ok(())
    }

    fn set_wait(&self, _: Wait) {}

    fn changes(&self) -> Arc<Changes> {
        Arc::clone(self.buffer().changes())
    }

    fn size(&self) -> usize {
        self.buffer().size()
    }

    fn savepoint(&self) -> Savepoint {
        self.buffer().savepoint()
    }

    fn roll_back_to(&self, savepoint: Savepoint) {
        self.buffer().roll_back(savepoint);
    }

    async fn get(
        &self,
        keys: Vec<Vec<u8>>,
        _: Mode,
        _: Wait,
    ) -> Result<Vec<Option<Row>>, TxnError> {
        let own = self.changes();
        let mut state = self.tablets.lock();
        state.gets.push(keys.clone());
        let at = Timestamp::from_nanos(state.now);
        let row = |key: Vec<u8>| match own.get(&key) {
            Some(change) => row_of(change),
            None => state.visible(&KeyRange::point(key), at).pop(),
        };
        Ok(keys.into_iter().map(row).collect())
    }

    fn fragment<'s: 'f, 'f>(
        &'s self,
        tablet: TabletId,
        mut fragment: Fragment,
        _: Mode,
        _: Wait,
    ) -> BoxFuture<'f, Result<FragmentRead, ReadError>> {
        fragment.access = Access::At(ReadAt::Unconfirmed);
        self.tablets.read(tablet, fragment)
    }

    async fn row_locked(
        &self,
        tablet: TabletId,
        (table, version): (u64, u64),
        key: &KeyRange,
        _: LockMode,
        _: Wait,
    ) -> Result<Option<(Timestamp, Option<Row>)>, ReadError> {
        let state = self.tablets.lock();
        state.check(tablet, key)?;
        let at = state.at(ReadAt::Unconfirmed);
        state.check_schema(table, version, at)?;
        let row = state.visible(key, at).pop();
        self.tablets.reads.fetch_add(usize::from(row.is_some()), Ordering::Relaxed);
        Ok(Some((at, row)))
    }

    fn insert(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), TxnError> {
        self.buffer().insert(key, value)
    }

    fn put(&self, key: Vec<u8>, value: Vec<u8>) {
        self.buffer().put(key, value);
    }

    fn delete(&self, key: Vec<u8>) {
        self.buffer().delete(key);
    }

    fn discard(&self, key: Vec<u8>) {
        self.buffer().discard(key);
    }

    fn depend_on_catalog(
        &self,
        _: CatalogVersion,
        access: CatalogAccess,
        _: Arc<dyn CatalogCheck>,
    ) {
        if access != CatalogAccess::Read {
            self.put(CatalogVersion::key(), Vec::new());
        }
    }

    async fn commit(&self) -> Result<Timestamp, TxnError> {
        let mutations: Vec<_> = self.buffer().take().into_values().collect();
        if mutations.is_empty() {
            return Ok(Timestamp::MIN);
        }
        let mut state = self.tablets.lock();
        if !state.failures.is_empty() {
            return Err(state.failures.remove(0));
        }
        let holds = |t: &&TabletDescriptor| t.range.contains(mutations[0].key());
        let tablet = state.tablets.iter().find(holds).map_or(SYSTEM_TABLET, |tablet| tablet.id);
        let schema = self.schema.lock().expect("no panics").clone().into_iter().collect();
        let (reads, after) = (ReadSet::default(), self.after);
        let request = WriteRequest { tablet, schema, reads, mutations, after, txn: None };
        let result = state.apply(&request);
        state.writes.push(request);
        result
    }

    async fn cancel(&self) -> bool {
        false
    }

    fn report(&self) -> CommitReport {
        CommitReport { participants: 1, ..CommitReport::default() }
    }

    fn take_visits(&self) -> Visits {
        Visits::default()
    }

    fn roll_back(&self) {
        self.buffer().take();
    }
}
