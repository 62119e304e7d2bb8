//! Starts the plan of a query, and collects its rows.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::stream::{StreamExt, TryStreamExt};

use crate::compute_task;
use crate::context::Execution;
use crate::exec::call::CallExec;
use crate::exec::memory;
use crate::exec::scan::operator::Batches;
use crate::exec::scan::sequences::{SequenceScanExec, lock_rows_first};
use crate::exec::scan::{Reads, ScanContext, ScanExec};
use crate::plan::Scope;
use crate::plan::calls::with_constants;
use crate::plan::scalar::Evaluator;
use crate::tree::Tree;

/// The physical plan of one execution, for which the calls that bound a scan are made first.
pub(crate) async fn physical(
    Evaluator { scope, inputs, .. }: &Evaluator<'_>,
    plan: &LogicalPlan,
) -> Result<Arc<dyn ExecutionPlan>> {
    let bounded = Box::pin(with_constants(scope, plan, inputs)).await?;
    scope.physical(bounded.as_ref().unwrap_or(plan)).await
}

/// The rows of a plan. One that scans no table needs no `scans`.
pub(crate) fn start(
    execution: &Execution,
    scope: &Scope,
    physical: Arc<dyn ExecutionPlan>,
    scans: Option<Arc<ScanContext>>,
) -> Result<Batches> {
    let mut config = scope.session.config().clone().with_extension(Arc::clone(&execution.routines));
    if let Some(scans) = &scans {
        config.set_extension(Arc::clone(scans));
    }
    let (runtime, id) = (execution.runtime(), String::new());
    let physical = memory::meter_windows(physical, &runtime.memory_pool)?;
    // The plan holds its functions already.
    let (scalar, higher, aggregate, window) = Default::default();
    let task = TaskContext::new(None, id, config, scalar, higher, aggregate, window, runtime);
    let (plan, task) = (Arc::clone(&physical), Arc::new(task));
    let batches = match scans.filter(|it| matches!(it.reads(), Reads::Under(_))) {
        Some(scans) if plan.any_node(|it| Ok(it.is::<SequenceScanExec>()))? => {
            let started = async move {
                lock_rows_first(plan.as_ref(), &scans).await?;
                execute_stream(plan, task)
            };
            futures::stream::once(started).try_flatten().boxed()
        }
        _ => execute_stream(plan, task)?.boxed(),
    };
    if !computes(physical.as_ref()) {
        return Ok(batches);
    }
    let has_calls = physical.any_node(|it| Ok(it.is::<CallExec>()))?;
    Ok(compute_task::stream(execution.tablets().env(), batches, has_calls))
}

/// Whether a plan does more than pass rows on, and so may compute for long before its next batch.
fn computes(plan: &dyn ExecutionPlan) -> bool {
    let passes_on = plan.is::<ScanExec>()
        || plan.is::<CallExec>()
        || plan.is::<FilterExec>()
        || plan.is::<ProjectionExec>()
        || plan.is::<GlobalLimitExec>()
        || plan.is::<LocalLimitExec>()
        || plan.is::<PlaceholderRowExec>()
        || plan.is::<EmptyExec>();
    !passes_on || plan.children().into_iter().any(|child| computes(child.as_ref()))
}

/// Runs a query to its end, and holds its rows within the session's memory limit.
pub(super) async fn buffered(execution: &Execution, mut batches: Batches) -> Result<Batches> {
    let reserved = MemoryConsumer::new("Result").register(&execution.runtime().memory_pool);
    let mut all = Vec::new();
    while let Some(batch) = batches.try_next().await? {
        let size = memory::size_of_rows(&batch);
        reserved.try_grow(size)?;
        all.push((batch, reserved.split(size)));
    }
    Ok(futures::stream::iter(all).map(|(batch, _reserved)| Ok(batch)).boxed())
}
