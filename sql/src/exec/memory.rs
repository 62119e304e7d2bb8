//! Memory limits for queries.
//!
//! Sorts, joins and aggregates reserve what they hold from a pool, and fail with `53200` when it is
//! empty; nothing is spilled to disk. Each query has a pool of its own that draws on the node's.
//! DataFusion's window operators reserve nothing, so [`meter_windows`] does it for them.

use crate::tree::Tree;
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use datafusion::arrow::array::Array;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, internal_err};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::StreamExt;

/// The node's runtime with a pool that grants at most `limit` bytes.
pub(crate) fn limited(node: &RuntimeEnv, limit: usize) -> Arc<RuntimeEnv> {
    let pool = QueryPool { node: Arc::clone(&node.memory_pool), limit, used: AtomicUsize::new(0) };
    Arc::new(RuntimeEnv { memory_pool: Arc::new(pool), ..node.clone() })
}

/// The bytes of a batch's own rows; it may be a slice of much larger buffers.
pub(crate) fn size_of_rows(batch: &RecordBatch) -> usize {
    let size = |column: &Arc<dyn Array>| {
        let own = column.to_data().get_slice_memory_size();
        own.unwrap_or_else(|_| column.get_array_memory_size())
    };
    batch.columns().iter().map(size).sum()
}

#[derive(Debug)]
struct QueryPool {
    node: Arc<dyn MemoryPool>,
    limit: usize,
    used: AtomicUsize,
}

impl fmt::Display for QueryPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} bytes", self.reserved(), self.limit)
    }
}

impl MemoryPool for QueryPool {
    fn name(&self) -> &'static str {
        "query"
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.used.fetch_add(additional, Ordering::Relaxed);
        self.node.grow(reservation, additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.used.fetch_sub(shrink, Ordering::Relaxed);
        self.node.shrink(reservation, shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        if self.reserved().saturating_add(additional) > self.limit {
            let message = format!("The query needs more than {} bytes", self.limit);
            return Err(datafusion::common::DataFusionError::ResourcesExhausted(message));
        }
        self.node.try_grow(reservation, additional)?;
        self.used.fetch_add(additional, Ordering::Relaxed);
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

/// Makes each window operator reserve the rows that it has read and not yet returned. The result
/// is for one execution.
pub(crate) fn meter_windows(
    plan: Arc<dyn ExecutionPlan>,
    pool: &Arc<dyn MemoryPool>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let meter = |plan: Arc<dyn ExecutionPlan>| {
        if !plan.is::<WindowAggExec>() && !plan.is::<BoundedWindowAggExec>() {
            return Ok(Transformed::no(plan));
        }
        let reservation = MemoryConsumer::new("Window").register(pool);
        let held =
            Arc::new(Mutex::new(Held { reservation, batches: VecDeque::new(), returned: 0 }));
        let meter = |input, side| -> Arc<dyn ExecutionPlan> {
            Arc::new(MeterExec { input, side, held: Arc::clone(&held) })
        };
        let inputs = plan.children().into_iter().cloned();
        let inputs = inputs.map(|input| meter(input, Side::Input)).collect();
        Ok(Transformed::yes(meter(replace_children_if_necessary(plan, inputs)?, Side::Output)))
    };
    plan.rewrite_up(meter).data()
}

/// The batches inside a window operator, which returns one row for each that it reads.
#[derive(Debug)]
struct Held {
    reservation: MemoryReservation,
    /// The rows and bytes of each, oldest first.
    batches: VecDeque<(usize, usize)>,
    /// How many of their rows were returned.
    returned: usize,
}

impl Held {
    fn enter(&mut self, batch: &RecordBatch) -> Result<()> {
        let bytes = size_of_rows(batch);
        self.reservation.try_grow(bytes)?;
        self.batches.push_back((batch.num_rows(), bytes));
        Ok(())
    }

    fn leave(&mut self, batch: &RecordBatch) {
        self.returned += batch.num_rows();
        while let Some(&(rows, bytes)) = self.batches.front()
            && rows <= self.returned
        {
            self.batches.pop_front();
            self.returned -= rows;
            self.reservation.shrink(bytes);
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Side {
    Input,
    Output,
}

/// Passes batches on unchanged, and counts them as entering or leaving a window operator.
#[derive(Debug)]
struct MeterExec {
    input: Arc<dyn ExecutionPlan>,
    side: Side,
    held: Arc<Mutex<Held>>,
}

impl DisplayAs for MeterExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for MeterExec {
    fn name(&self) -> &'static str {
        "Meter"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut inputs: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let Some(input) = inputs.pop() else { return internal_err!("a meter has one input") };
        Ok(Arc::new(Self { input, side: self.side, held: Arc::clone(&self.held) }))
    }

    fn execute(&self, part: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (side, held) = (self.side, Arc::clone(&self.held));
        let batches = self.input.execute(part, context)?.map(move |batch| {
            let (batch, mut held) = (batch?, held.lock().unwrap_or_else(PoisonError::into_inner));
            match side {
                Side::Input => held.enter(&batch)?,
                Side::Output => held.leave(&batch),
            }
            Ok(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
