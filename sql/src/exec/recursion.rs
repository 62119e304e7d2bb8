//! Runs a recursive query step by step.
//!
//! DataFusion's operator lets a step read its work table only once, although a correlated subquery
//! needs it twice, and its UNION compares representations instead of values.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::{BooleanArray, RecordBatch};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, internal_err, project_schema};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::memory::MemoryStream;
use datafusion::physical_plan::recursive_query::RecursiveQueryExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, execute_stream,
};
use futures::{TryStreamExt, stream};
use meridian_sql_types::error::external;
use meridian_sql_types::order::{holds_jsonb, keys};
use meridian_truetime_macros::async_impl;

use super::memory::size_of_rows;
use super::single_partition;
use crate::tree::Tree;

/// The rows of the previous step of a recursive query.
#[derive(Debug)]
pub(crate) struct WorkTable {
    pub(crate) name: String,
    pub(crate) schema: SchemaRef,
}

#[async_impl]
impl TableProvider for WorkTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&[usize]>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let properties = single_partition(project_schema(&self.schema, projection)?);
        let (name, projection) = (self.name.clone(), projection.map(<[usize]>::to_vec));
        Ok(Arc::new(WorkTableExec { name, projection, properties }))
    }
}

/// The contents of the work tables by name, which a step finds in its context.
#[derive(Clone, Default)]
struct Contents(BTreeMap<String, Vec<RecordBatch>>);

#[derive(Debug)]
struct WorkTableExec {
    name: String,
    projection: Option<Vec<usize>>,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for WorkTableExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WorkTableExec: name={}", self.name)
    }
}

impl ExecutionPlan for WorkTableExec {
    fn name(&self) -> &'static str {
        "WorkTableExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let contents = context.session_config().get_extension::<Contents>();
        let Some(rows) = contents.and_then(|contents| contents.0.get(&self.name).cloned()) else {
            return internal_err!("work table {} is read outside of its query", self.name);
        };
        Ok(Box::pin(MemoryStream::try_new(rows, self.schema(), self.projection.clone())?))
    }
}

/// Replaces DataFusion's operator by [`RecursionExec`].
#[derive(Debug)]
pub(crate) struct Recursion;

impl PhysicalOptimizerRule for Recursion {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.rewrite_up(|plan| {
            let Some(query) = plan.downcast_ref::<RecursiveQueryExec>() else {
                return Ok(Transformed::no(plan));
            };
            Ok(Transformed::yes(Arc::new(RecursionExec {
                name: query.name().to_owned(),
                first: Arc::clone(query.static_term()),
                step: Arc::clone(query.recursive_term()),
                distinct: query.is_distinct(),
                properties: single_partition(plan.schema()),
            }) as _))
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "recursion"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Runs the non-recursive term, and then the recursive one until it returns no rows.
#[derive(Clone, Debug)]
pub(crate) struct RecursionExec {
    name: String,
    first: Arc<dyn ExecutionPlan>,
    step: Arc<dyn ExecutionPlan>,
    distinct: bool,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for RecursionExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecursiveQueryExec: name={}, is_distinct={}", self.name, self.distinct)
    }
}

impl ExecutionPlan for RecursionExec {
    fn name(&self) -> &'static str {
        "RecursiveQueryExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.first, &self.step]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        terms: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let Ok([first, step]) = <[_; 2]>::try_from(terms) else {
            return internal_err!("a recursive query has two terms");
        };
        Ok(Arc::new(Self { first, step, ..Self::clone(&self) }))
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let run = Run {
            plan: self.clone(),
            rows: execute_stream(Arc::clone(&self.first), Arc::clone(&context))?,
            found: Vec::new(),
            seen: BTreeSet::new(),
            work_table_size: 0,
            reserved: MemoryConsumer::new("RecursiveQuery").register(context.memory_pool()),
            context,
        };
        let batches = stream::try_unfold(run, |mut run| async move {
            Ok(run.next().await?.map(|batch| (batch, run)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

/// The state of one execution.
struct Run {
    plan: RecursionExec,
    context: Arc<TaskContext>,
    /// The rows of the current step.
    rows: SendableRecordBatchStream,
    /// Those of them that were returned, which the next step reads.
    found: Vec<RecordBatch>,
    /// For UNION without ALL: the keys of all rows that were returned.
    seen: BTreeSet<Box<[u8]>>,
    work_table_size: usize,
    reserved: MemoryReservation,
}

impl Run {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            // A recursion without end has to stay open to cancellation.
            tokio::task::consume_budget().await;
            match self.rows.try_next().await? {
                Some(batch) => {
                    let batch = if self.plan.distinct { self.unseen(&batch)? } else { batch };
                    if batch.num_rows() > 0 {
                        self.reserved.try_grow(size_of_rows(&batch))?;
                        self.found.push(batch.clone());
                        return Ok(Some(batch));
                    }
                }
                None if self.found.is_empty() => return Ok(None),
                None => self.start_step()?,
            }
        }
    }

    fn start_step(&mut self) -> Result<()> {
        let size = self.found.iter().map(size_of_rows).sum();
        self.reserved.shrink(std::mem::replace(&mut self.work_table_size, size));
        let config = self.context.session_config().clone();
        let mut contents =
            Arc::unwrap_or_clone(config.get_extension::<Contents>().unwrap_or_default());
        contents.0.insert(self.plan.name.clone(), std::mem::take(&mut self.found));
        let context = TaskContext::default()
            .with_session_config(config.with_extension(Arc::new(contents)))
            .with_runtime(self.context.runtime_env());
        let step = reset_plan_states(Arc::clone(&self.plan.step))?;
        self.rows = execute_stream(step, Arc::new(context))?;
        Ok(())
    }

    /// The rows that equal no earlier one.
    fn unseen(&mut self, batch: &RecordBatch) -> Result<RecordBatch> {
        let schema = self.plan.schema();
        let columns = batch.columns().iter().zip(schema.fields());
        let columns = columns.map(|(column, field)| keys(column, holds_jsonb(field)));
        let columns = columns.collect::<Result<Vec<_>, _>>().map_err(external)?;
        let fields = columns.iter().map(|column| SortField::new(column.data_type().clone()));
        let rows = RowConverter::new(fields.collect())?.convert_columns(&columns)?;
        let mut new = Vec::with_capacity(rows.num_rows());
        for row in &rows {
            let is_new = self.seen.insert(row.data().into());
            self.reserved
                .try_grow(usize::from(is_new) * (size_of::<Box<[u8]>>() + row.data().len()))?;
            new.push(is_new);
        }
        Ok(filter_record_batch(batch, &BooleanArray::from(new))?)
    }
}
