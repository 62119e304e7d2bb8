//! Collects what a write has done, for EXPLAIN ANALYZE.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::physical_plan::ExecutionPlan;
use meridian_txn::Visits;

use crate::tablets::Transaction;

/// How a write is carried out, for EXPLAIN ANALYZE.
#[derive(Debug, Default)]
pub(crate) struct Watch(Mutex<Watched>);

#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// By which it reads what it is computed from.
    pub(crate) plan: Option<Arc<dyn ExecutionPlan>>,
    /// All that it has asked of tablets, checks and a commit of its own included.
    pub(crate) visits: Visits,
}

impl Watch {
    fn watched(&self) -> MutexGuard<'_, Watched> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An attempt at the write begins in a transaction.
    pub(crate) fn begins(&self, txn: &Arc<dyn Transaction>) {
        self.watched().plan = None;
        // What came before is that of other statements.
        drop(txn.take_visits());
    }

    /// It reads by this plan. What comes after its first one are checks.
    pub(crate) fn reads(&self, plan: &Arc<dyn ExecutionPlan>) {
        self.watched().plan.get_or_insert_with(|| Arc::clone(plan));
    }

    /// The plans so far have only computed inputs of the one that is shown.
    pub(crate) fn forget_plan(&self) {
        self.watched().plan = None;
    }

    /// It is done.
    pub(crate) fn ends(&self, txn: &Arc<dyn Transaction>) {
        self.watched().visits = txn.take_visits();
    }

    pub(crate) fn seen(&self) -> Watched {
        std::mem::take(&mut self.watched())
    }
}
