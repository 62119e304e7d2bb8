//! Chooses the executor for one execution of a bound query, and starts it.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use meridian_sql_types::error::external;

use super::rows::{physical, start};
use crate::bind::{Shape, Source};
use crate::context::{Execution, Survey};
use crate::exec::rows::Output;
use crate::exec::scan::operator::Scan;
use crate::exec::scan::{ScanContext, ScanExec};
use crate::plan::scalar::Evaluator;
use crate::plan::supplied::{Supplies, with_supplies};
use crate::row_plan::{Located, RowPlan};

/// A query whose tablets are known.
pub(crate) struct Planned<'s> {
    source: &'s Source,
    executor: Operators<'s>,
    pub(crate) shape: Shape,
}

enum Operators<'s> {
    Rows(&'s RowPlan, Located),
    DataFusion(Arc<dyn ExecutionPlan>),
}

impl<'s> Planned<'s> {
    pub(crate) async fn new(
        source: &'s Source,
        evaluator: &Evaluator<'_>,
        supplies: &Supplies,
    ) -> Result<Self> {
        let Evaluator { scope, inputs, .. } = evaluator;
        if let Some(plan) = source.rows.as_ref().filter(|_| scope.fast_path)
            && let Some(located) = plan.locate(scope, inputs, supplies).await?
        {
            let shape = source.shape(scope).map_err(external)?.clone();
            return Ok(Self { source, executor: Operators::Rows(plan, located), shape });
        }
        let plan = logical(source, evaluator, supplies)?;
        let executor = Operators::DataFusion(Box::pin(physical(evaluator, &plan)).await?);
        Ok(Self { source, executor, shape: Shape::of(&plan) })
    }

    pub(crate) fn survey(&self) -> Survey {
        match &self.executor {
            Operators::DataFusion(plan) => Survey::of(plan.as_ref()),
            Operators::Rows(_, Located::InMemory(_)) => Survey::default(),
            Operators::Rows(plan, Located::Key(scan, _)) => {
                Survey::of_parts(&scan.parts).and_others(plan.has_lookups())
            }
            Operators::Rows(plan, Located::Ranges(scan) | Located::Unordered(scan)) => {
                Survey::of(scan.as_ref()).and_others(plan.has_lookups())
            }
        }
    }

    /// The scan of a query that reads one table, by its primary key.
    pub(crate) fn only_scan(&self) -> Option<&Scan> {
        let mut plan: &dyn ExecutionPlan = match &self.executor {
            _ if self.source.scans != 1 => return None,
            Operators::Rows(_, located) => return located.by_primary_key(),
            Operators::DataFusion(plan) => plan.as_ref(),
        };
        while let [below] = plan.children()[..] {
            plan = below.as_ref();
        }
        plan.downcast_ref::<ScanExec>().filter(|scan| scan.index().is_none()).map(ScanExec::scan)
    }

    /// `scans` is called only for a query that needs them. They hold a snapshot of the transaction's
    /// writes, which the next write would have to copy.
    pub(crate) fn start(
        self,
        execution: &Execution,
        evaluator: &Evaluator<'_>,
        scans: impl FnOnce() -> Arc<ScanContext>,
    ) -> Result<Output> {
        let scans = (self.source.scans > 0).then(scans);
        match self.executor {
            Operators::Rows(plan, located) => {
                let reserve =
                    || MemoryConsumer::new("Row plan").register(&execution.runtime().memory_pool);
                plan.run(evaluator.scope, located, &evaluator.inputs, scans, reserve)
            }
            Operators::DataFusion(plan) => {
                if let Some(watch) = &execution.watch {
                    watch.reads(&plan);
                }
                start(execution, evaluator.scope, plan, scans).map(Output::Batches)
            }
        }
    }
}

/// The logical plan of one execution.
pub(crate) fn logical(
    source: &Source,
    evaluator: &Evaluator<'_>,
    supplies: &Supplies,
) -> Result<LogicalPlan> {
    let plan = source
        .template
        .instantiate(evaluator.scope, &evaluator.parameters.values)
        .map_err(external)?;
    if source.slots.is_empty() { Ok(plan) } else { with_supplies(plan, supplies) }
}
