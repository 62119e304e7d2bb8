//! Read-write transactions on a cluster's tablets, and the re-execution of procedures in them.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use futures::future::BoxFuture;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{
    Age, Changes, CommitReport, Computed, Mode, Node, Procedures, Row, SYSTEM_TABLET, Savepoint,
    TxnError, Visits, Wait,
};
use tokio::sync::oneshot;

use super::ClusterTablets;
use crate::engine::Engine;
use crate::fragment::{Access, Fragment};
use crate::procedures;
use crate::tablets::{FragmentRead, ReadError, Tablets, Transaction, Visit};

/// A transaction over the tablets of a cluster.
#[derive(Debug)]
pub(super) struct ClusterTransaction {
    pub(super) inner: meridian_txn::Transaction,
    pub(super) tablets: ClusterTablets,
}

impl ClusterTransaction {
    fn read_locked(
        &self,
        tablet: TabletId,
        mut fragment: Fragment,
        mode: Mode,
        wait: Wait,
    ) -> BoxFuture<'_, Result<FragmentRead, ReadError>> {
        Box::pin(async move {
            let locking = self.inner.locking(tablet, mode, wait)?;
            if let Some(read) = self.inner.read_ranges() {
                fragment.access = Access::Locked(locking.lock());
                let read = self.tablets.fragment_noted(tablet, &fragment, Some(&read)).await;
                if let Err(ReadError::Txn(TxnError::SchemaChanged { table, .. })) = &read {
                    self.inner.not_planned(*table);
                }
                let read = read.map_err(|error| match error {
                    ReadError::Txn(error) => ReadError::Txn(self.inner.read_error(error)),
                    error => error,
                })?;
                self.inner.granted(&locking, read.at, read.hold)?;
                return Ok(read);
            }
            loop {
                // What went by before was spent waiting, and asking again.
                let waited = locking.waited();
                fragment.access = Access::Locked(locking.lock());
                match self.tablets.fragment(tablet, fragment.clone()).await {
                    Err(ReadError::Txn(error)) if locking.goes_on(&error) => {}
                    Err(error) => return Err(error),
                    Ok(mut read) => {
                        read.visit.lock_wait += waited;
                        let Visit { node, round_trips, lock_wait } = read.visit;
                        self.inner.visited(tablet, node, round_trips);
                        self.inner.waited(lock_wait);
                        self.inner.granted(&locking, read.at, read.hold)?;
                        return Ok(read);
                    }
                }
            }
        })
    }
}

#[async_trait]
impl Transaction for ClusterTransaction {
    fn age(&self) -> Age {
        self.inner.age()
    }

    fn seen(&self) -> Timestamp {
        self.inner.seen()
    }

    fn planned_under(&self, table: u64, version: u64) -> Result<(), TxnError> {
        self.inner.planned_under(table, version)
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

    async fn check_locks(&self) -> Result<(), TxnError> {
        self.inner.check_locks().await
    }

    fn set_wait(&self, wait: Wait) {
        self.inner.set_wait(wait);
    }

    fn changes(&self) -> Arc<Changes> {
        self.inner.changes()
    }

    fn size(&self) -> usize {
        self.inner.size()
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
        self.read_locked(tablet, fragment, mode, wait)
    }

    fn insert(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), TxnError> {
        self.inner.insert(key, value)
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

/// Re-executes procedures at their position in Calvin's order.
pub(crate) struct Repeating {
    pub(crate) node: Weak<Node>,
    pub(crate) engine: Weak<Engine>,
}

impl std::fmt::Debug for Repeating {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Repeating").finish_non_exhaustive()
    }
}

impl Repeating {
    fn execute(
        &self,
        call: Vec<u8>,
        at: Timestamp,
    ) -> BoxFuture<'_, Result<Option<Computed>, TxnError>> {
        Box::pin(async move {
            let stopped = || TxnError::Internal("the node has stopped".to_owned());
            let node = self.node.upgrade().ok_or_else(stopped)?;
            let engine = self.engine.upgrade().ok_or_else(stopped)?;
            let env = Arc::clone(node.env());
            let inner = node.begin_at(at)?;
            let (mut tell, computed) = oneshot::channel();
            // Planning needs a large stack.
            env.compute(async move {
                let tablets = ClusterTablets::new(Arc::clone(&node));
                let txn = Arc::new(ClusterTransaction { inner, tablets });
                let own = Arc::clone(&txn) as Arc<dyn Transaction>;
                let answer = tokio::select! {
                    biased;
                    () = tell.closed() => return,
                    answer = procedures::repeat(&engine, &call, at, own) => answer,
                };
                let computed = answer.map(|answer| {
                    let (answer, takes_effect) = answer?;
                    if !takes_effect {
                        txn.inner.roll_back();
                    }
                    Some(txn.inner.computed(answer))
                });
                let _ = tell.send(computed);
            });
            let computed = computed.await.map_err(|_| stopped())?;
            // No other error comes this far.
            computed.map_err(|_| TxnError::TooOld { tablet: SYSTEM_TABLET, horizon: at })
        })
    }
}

impl Procedures for Repeating {
    fn run<'s: 'f, 'c: 'f, 'f>(
        &'s self,
        call: &'c [u8],
        at: Timestamp,
    ) -> BoxFuture<'f, Result<Option<Computed>, TxnError>> {
        self.execute(call.to_vec(), at)
    }
}
