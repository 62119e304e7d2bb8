//! Partial aggregates, which a tablet's leader computes and sends in place of rows.
//!
//! An aggregate runs in two phases: the first at each tablet, the second at the gateway. `count(*)`
//! over nine tablets transfers nine numbers.
//!
//! The first phase is a DataFusion plan in DataFusion's encoding. It runs at the gateway instead if
//! it has no encoding, if the transaction's own writes overlap the rows, or if the rows are fetched
//! through an index.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DataFusionError, Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion_proto::bytes::{physical_plan_from_bytes, physical_plan_to_bytes};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use meridian_sql_types::SqlError;
use meridian_truetime::Env;

use crate::compute_task;
use crate::error_mapping::{ReadError, sql_error, txn_cause};
use crate::tablets::serialization;
use crate::tree::Tree;

type Batches = BoxStream<'static, Result<RecordBatch, ReadError>>;

/// The first step of an aggregate.
#[derive(Clone)]
pub struct Partial {
    /// Over an [`EmptyExec`] in the place of the rows.
    plan: Arc<dyn ExecutionPlan>,
    context: Arc<TaskContext>,
}

impl Partial {
    /// The step that a plan over nothing describes, if other nodes can be told of it.
    pub(crate) fn new(plan: Arc<dyn ExecutionPlan>, context: &Arc<TaskContext>) -> Option<Self> {
        let this = Self { plan, context: Arc::clone(context) };
        // Other nodes do not know a function that is bound to a session.
        Self::decode(&this.encode().ok()?, context).ok()?;
        Some(this)
    }

    /// As bytes, for another node.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, SqlError> {
        let bytes = physical_plan_to_bytes(Arc::clone(&self.plan)).map_err(|e| sql_error(&e))?;
        Ok(serialization::seal(bytes.to_vec()))
    }

    /// From another node's bytes; `context` knows the functions.
    pub(crate) fn decode(bytes: &[u8], context: &Arc<TaskContext>) -> Result<Self, SqlError> {
        let bytes = serialization::verify(bytes)?;
        let plan = physical_plan_from_bytes(bytes, context).map_err(|e| sql_error(&e))?;
        Ok(Self { plan, context: Arc::clone(context) })
    }

    /// What it makes of rows.
    pub(crate) fn schema(&self) -> SchemaRef {
        self.plan.schema()
    }

    /// Computes it over these rows.
    ///
    /// # Errors
    /// When the plan isn't one over rows like these.
    pub(crate) fn of(&self, batches: Batches) -> Result<Batches, SqlError> {
        let mut rows = Some(batches);
        let plan = Arc::clone(&self.plan).rewrite_up(|plan| {
            if !plan.is::<EmptyExec>() {
                return Ok(Transformed::no(plan));
            }
            let schema = plan.schema();
            let rows = Rows { schema: Arc::clone(&schema), batches: Mutex::new(rows.take()) };
            let rows =
                StreamingTableExec::try_new(schema, vec![Arc::new(rows)], None, [], false, None);
            Ok(Transformed::yes(Arc::new(rows?) as _))
        });
        let plan = plan.data().map_err(|e| sql_error(&e))?;
        let groups = plan.execute(0, Arc::clone(&self.context)).map_err(|e| sql_error(&e))?;
        Ok(groups.map(|batch| batch.map_err(read_error)).boxed())
    }
}

impl fmt::Debug for Partial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Partial").field(&self.plan).finish()
    }
}

/// Computes the partial results of several pieces in a task each, and returns them in order.
pub(super) fn in_parallel(env: &Env, pieces: Vec<Batches>) -> Batches {
    let start = |piece: Batches| compute_task::stream(env, piece.map_err(external).boxed(), false);
    let started: Vec<_> = pieces.into_iter().map(start).collect();
    futures::stream::iter(started).flatten().map_err(read_error).boxed()
}

/// Carries a read's error through DataFusion; [`read_error`] finds it again.
pub(crate) fn external(error: ReadError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

/// The error that a tablet's read has ended with, out of DataFusion's.
pub(crate) fn read_error(error: DataFusionError) -> ReadError {
    match txn_cause(&error) {
        Some(cause) => ReadError::Txn(cause.clone()),
        None => ReadError::Sql(sql_error(&error)),
    }
}

/// Rows as they come, once.
struct Rows {
    schema: SchemaRef,
    batches: Mutex<Option<Batches>>,
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Rows")
    }
}

impl PartitionStream for Rows {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let batches = self.batches.lock().unwrap_or_else(PoisonError::into_inner).take();
        let batches = batches.unwrap_or_else(|| futures::stream::empty().boxed());
        let schema = Arc::clone(&self.schema);
        let batches = batches.map(move |batch| check_types(batch.map_err(external)?, &schema));
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), batches))
    }
}

/// Refuses columns of other types than the plan expects, on which DataFusion's aggregates panic.
/// A damaged request can pair an intact plan with other columns.
fn check_types(batch: RecordBatch, expected: &Schema) -> Result<RecordBatch> {
    let mut pairs = batch.columns().iter().zip(expected.fields());
    if batch.num_columns() < expected.fields().len()
        || pairs.any(|(column, field)| !column.data_type().equals_datatype(field.data_type()))
    {
        return internal_err!("the columns of a partial aggregate do not match its plan");
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use datafusion::arrow::array::{ArrayRef, Int32Array, StringArray};
    use datafusion::arrow::datatypes::{DataType, Field};

    use super::*;

    #[tokio::test]
    async fn a_plan_refuses_columns_of_other_types() {
        let fields = ["a", "b"].map(|name| Field::new(name, DataType::Utf8, true));
        let plan = Arc::new(EmptyExec::new(Arc::new(Schema::new(fields.to_vec()))));
        let partial = Partial::new(plan, &Arc::default()).expect("it has an encoding");
        let text: ArrayRef = Arc::new(StringArray::from(vec!["x"]));
        let number: ArrayRef = Arc::new(Int32Array::from(vec![1]));
        let cases =
            [(vec![&text, &text], true), (vec![&text, &number], false), (vec![&text], false)];
        for (columns, is_valid) in cases {
            let named = ["a", "b"].into_iter().zip(columns.into_iter().cloned());
            let batch = RecordBatch::try_from_iter(named).expect("columns of one length");
            let rows = futures::stream::iter([Ok(batch)]).boxed();
            let output = partial.of(rows).expect("it starts").try_collect::<Vec<_>>().await;
            assert_eq!(output.is_ok(), is_valid, "{output:?}");
        }
    }
}
