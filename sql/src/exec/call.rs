//! The operator that evaluates the expressions of a plan that call [routines](crate::expr::routine).

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions, UInt64Array};
use datafusion::arrow::compute::take_arrays;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, execute_stream,
};
use futures::{TryStreamExt, stream};

use super::single_partition;
use crate::expr::{Inputs, RowExpr, column_of, value_at};

/// What a [`CallExec`] does for each row of its input.
#[derive(Debug)]
pub(crate) struct Calls {
    /// The positions of the input columns that the expressions use.
    pub(crate) used: Vec<usize>,
    /// Only the rows for which this is true are returned.
    pub(crate) filter: Option<RowExpr>,
    /// The columns that follow those of the input.
    pub(crate) computed: Vec<RowExpr>,
    /// Whether each row is a batch, so that no call is made before its row is asked for.
    pub(crate) is_lazy: bool,
    /// What EXPLAIN shows.
    pub(crate) title: String,
}

/// Filters its input and adds columns to it, row by row.
#[derive(Debug)]
pub(crate) struct CallExec {
    input: Arc<dyn ExecutionPlan>,
    calls: Arc<Calls>,
    properties: Arc<PlanProperties>,
}

impl CallExec {
    pub(crate) fn new(input: Arc<dyn ExecutionPlan>, calls: Calls, schema: SchemaRef) -> Self {
        Self { input, calls: Arc::new(calls), properties: single_partition(schema) }
    }
}

/// The state of one execution.
struct Run {
    calls: Arc<Calls>,
    inputs: Inputs,
    input: SendableRecordBatchStream,
    schema: SchemaRef,
    /// The current batch of the input, and its next row.
    batch: RecordBatch,
    next: usize,
}

impl Run {
    async fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        let mut kept = Vec::new();
        let mut computed = vec![Vec::new(); self.calls.computed.len()];
        let mut row = vec![ScalarValue::Null; self.batch.num_columns()];
        while kept.is_empty() || !self.calls.is_lazy && self.next < self.batch.num_rows() {
            if self.next == self.batch.num_rows() {
                let Some(batch) = self.input.try_next().await? else { return Ok(None) };
                (self.batch, self.next) = (batch, 0);
                continue;
            }
            let position = self.next;
            self.next += 1;
            for &column in &self.calls.used {
                row[column] = value_at(self.batch.column(column), position)?;
            }
            if let Some(filter) = &self.calls.filter
                && filter.evaluate(&row, &self.inputs).await? != ScalarValue::from(true)
            {
                continue;
            }
            kept.push(position as u64);
            for (expr, values) in self.calls.computed.iter().zip(&mut computed) {
                values.push(expr.evaluate(&row, &self.inputs).await?);
            }
        }
        let options = RecordBatchOptions::new().with_row_count(Some(kept.len()));
        let mut columns = take_arrays(self.batch.columns(), &UInt64Array::from(kept), None)?;
        for (values, field) in computed.into_iter().zip(&self.schema.fields()[row.len()..]) {
            columns.push(column_of(values, field.data_type())?);
        }
        let options = options.with_match_field_names(false);
        Ok(Some(RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options)?))
    }
}

impl DisplayAs for CallExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.calls.title)
    }
}

impl ExecutionPlan for CallExec {
    fn name(&self) -> &'static str {
        "CallExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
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
        let Some(input) = inputs.pop() else { return internal_err!("CallExec needs an input") };
        let (calls, properties) = (Arc::clone(&self.calls), Arc::clone(&self.properties));
        Ok(Arc::new(Self { input, calls, properties }))
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let run = Run {
            calls: Arc::clone(&self.calls),
            inputs: Inputs::calling(context.session_config().get_extension().unwrap_or_default()),
            input: execute_stream(Arc::clone(&self.input), context)?,
            schema: self.schema(),
            batch: RecordBatch::new_empty(self.input.schema()),
            next: 0,
        };
        let batches = stream::try_unfold(run, |mut run| async move {
            Ok(run.next_batch().await?.map(|batch| (batch, run)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
