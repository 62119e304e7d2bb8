//! Runs a query in a read-write transaction, with the locks that its isolation level requires.

use std::sync::Arc;

use futures::TryStreamExt;

use super::lock_rows::LockRows;
use super::planned::Planned;
use super::rows::buffered;
use crate::bind::{Shape, Source};
use crate::context::Execution;
use crate::error_mapping::QueryError;
use crate::exec::rows::{Output, RowSet};
use crate::exec::scan::Under;
use crate::plan::scalar::Evaluator;
use crate::plan::supplied::Supplies;
use crate::tablets::Transaction;

/// What the queries of one statement run with.
#[derive(Clone, Copy)]
pub(crate) struct InTransaction<'t> {
    pub(crate) execution: &'t Execution,
    pub(crate) evaluator: &'t Evaluator<'t>,
    pub(crate) txn: &'t Arc<dyn Transaction>,
}

impl InTransaction<'_> {
    /// How a query reads if its scans take the locks.
    pub(crate) fn under(self, Source { locking, .. }: &Source) -> Under {
        self.execution.under(self.txn, locking.modes.clone(), locking.wait(self.execution.wait))
    }

    /// Starts a query that does not lock row by row.
    pub(crate) async fn start(
        self,
        source: &Source,
        supplies: &Supplies,
        under: impl FnOnce() -> Under,
    ) -> Result<(Shape, Output), QueryError> {
        let Self { execution, evaluator, .. } = self;
        let planned = Planned::new(source, evaluator, supplies).await?;
        Ok((
            planned.shape.clone(),
            planned.start(execution, evaluator, || execution.query_scans(under()))?,
        ))
    }

    /// Runs any query to its end.
    pub(crate) async fn collect(
        self,
        source: &Source,
        supplies: &Supplies,
    ) -> Result<(Shape, RowSet), QueryError> {
        if let Some(plans) = source.locking.by_row(self.execution.snapshot.is_some())? {
            let shape = source.shape(self.evaluator.scope)?.clone();
            let rows = LockRows::new(self, plans, supplies, usize::MAX).collect(&shape).await?;
            return Ok((shape, rows));
        }
        let (shape, output) = self.start(source, supplies, || self.under(source)).await?;
        let batches = buffered(self.execution, output.into_batches(&shape.schema)).await?;
        let rows = RowSet::of(&shape.schema, batches.try_collect().await?);
        Ok((shape, rows))
    }

    /// Runs the subqueries that lock rows, and supplies their results.
    pub(crate) async fn supply(
        self,
        subqueries: &[(usize, Source)],
        supplies: &mut Supplies,
    ) -> Result<(), QueryError> {
        for (slot, source) in subqueries {
            let (_, rows) = Box::pin(self.collect(source, supplies)).await?;
            supplies.insert(*slot, rows);
            self.execution.watch.iter().for_each(|watch| watch.forget_plan());
        }
        Ok(())
    }
}
