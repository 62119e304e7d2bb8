//! What a running statement takes from its context.
//!
//! A statement does not borrow the context while it runs, because the functions that it calls run
//! statements of their own in that context (see [`super::calls`]).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::execution::runtime_env::RuntimeEnv;
use meridian_truetime::Timestamp;
use meridian_txn::{CommitProtocol, OwnWrites, TableLocks, TxnError, UncertainReads, Wait};

use super::calls::Requests;
use super::deferred::Deferred;
use super::isolation::Snapshot;
use super::{StatementContext, Watch};
use crate::exec::memory;
use crate::exec::scan::{HighWater, Modes, PassedFences, Reads, Reserves, ScanContext, Under};
use crate::expr::Routines;
use crate::plan::Resources;
use crate::tablets::{Tablets, Transaction};

/// The settings and shared state of one execution of a statement.
#[derive(Debug)]
pub(crate) struct Execution {
    pub(crate) resources: Arc<Resources>,
    pub(crate) routines: Arc<Routines>,
    /// How long the statement waits for locks.
    pub(crate) wait: Wait,
    /// How many bytes a transaction may write.
    pub(crate) max_transaction_size: usize,
    pub(crate) max_query_memory: usize,
    pub(crate) watch: Option<Arc<Watch>>,
    /// Below SERIALIZABLE, what the queries of a read-write transaction see.
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) table_locks: Option<Arc<TableLocks>>,
    protocol: CommitProtocol,
    high_water: HighWater,
    fences: PassedFences,
    reserves: Reserves,
    uncertain: Option<Arc<UncertainReads>>,
    deferred: Option<Arc<Mutex<Deferred>>>,
    /// The transaction's writes at the start of the statement, if more may follow before it has read.
    start: Option<OwnWrites>,
}

impl StatementContext {
    /// Begins an execution. Its routines work while the requests are [served](Self::serve).
    pub(crate) fn execution(&self) -> (Execution, Requests) {
        let (routines, requests) = Routines::connected();
        let snapshot = self.statement_snapshot();
        let execution = Execution {
            snapshot,
            table_locks: self.table_locks().cloned(),
            resources: Arc::clone(&self.resources),
            routines: Arc::new(routines),
            wait: self.lock_wait(),
            max_transaction_size: self.max_transaction_size(),
            max_query_memory: self.settings.max_query_memory(),
            watch: self.watch.clone(),
            protocol: self.settings.protocol(),
            high_water: self.high_water.clone(),
            fences: self.view.fences.clone(),
            reserves: self.reserves(),
            uncertain: self.uncertain_reads(),
            deferred: self.block.as_ref().map(|block| Arc::clone(&block.deferred)),
            start: self.frame.visible_writes.clone(),
        };
        (execution, Requests::new(requests, self.frame.visible_writes.clone(), snapshot))
    }
}

impl Execution {
    pub(crate) fn tablets(&self) -> &Arc<dyn Tablets> {
        &self.resources.tablets
    }

    /// Hides the writes that follow from the statement's queries, and from the functions that are
    /// not volatile. The transaction's next write has to copy its buffer, so this is not the default.
    pub(crate) fn hide_later_writes(&mut self, requests: &mut Requests, txn: &dyn Transaction) {
        requests.start = Some(self.start.get_or_insert_with(|| txn.own_writes()).clone());
    }

    /// Like [`Self::hide_later_writes`], from an earlier moment.
    pub(crate) fn see_only(&mut self, requests: &mut Requests, writes: &OwnWrites) {
        requests.start = Some(self.start.insert(writes.clone()).clone());
    }

    /// How the statement's own queries read. Constraints are checked against all writes instead.
    pub(crate) fn under(&self, txn: &Arc<dyn Transaction>, modes: Modes, wait: Wait) -> Under {
        Under::new(txn, modes, wait).seeing(self.start.as_ref())
    }

    /// The scans of one of the statement's queries: of its snapshot if it has one, or else under locks.
    pub(crate) fn query_scans(&self, under: Under) -> Arc<ScanContext> {
        self.scans(match self.snapshot {
            Some(Snapshot { at, .. }) => {
                under.txn.commit_after(at);
                Reads::Beside(at, under)
            }
            None => Reads::Under(under),
        })
    }

    /// What the scans of one query share.
    pub(crate) fn scans(&self, reads: Reads) -> Arc<ScanContext> {
        let (high_water, readers) = (self.high_water.clone(), Arc::clone(self.tablets().readers()));
        let (fences, reserves) = (self.fences.clone(), self.reserves.clone());
        Arc::new(ScanContext::new(
            reads,
            high_water,
            readers,
            fences,
            reserves,
            self.uncertain.clone(),
        ))
    }

    /// The timestamp of a strong read that begins now.
    pub(crate) async fn present(&self) -> Result<Timestamp, TxnError> {
        Ok(self.tablets().present(self.protocol).await?.max(self.high_water.get()))
    }

    /// DataFusion's runtime for one query, with the session's limit on memory.
    pub(crate) fn runtime(&self) -> Arc<RuntimeEnv> {
        memory::limited(&self.resources.runtime, self.max_query_memory)
    }

    /// What the open transaction block leaves for its commit.
    pub(crate) fn deferred(&self) -> Option<MutexGuard<'_, Deferred>> {
        Some(self.deferred.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
