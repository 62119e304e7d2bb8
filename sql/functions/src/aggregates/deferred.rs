//! An aggregate call that runs later, over rows that another accumulator has collected.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{FieldRef, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::AggregateUDF;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::physical_expr::PhysicalExpr;

/// What is needed to make an accumulator for a call without DISTINCT.
#[derive(Debug)]
pub(super) struct DeferredCall {
    function: Arc<AggregateUDF>,
    return_field: FieldRef,
    schema: Schema,
    arguments: Vec<Arc<dyn PhysicalExpr>>,
    fields: Vec<FieldRef>,
}

impl DeferredCall {
    pub(super) fn new(function: &Arc<AggregateUDF>, args: &AccumulatorArgs<'_>) -> Self {
        Self {
            function: Arc::clone(function),
            return_field: Arc::clone(&args.return_field),
            schema: args.schema.clone(),
            arguments: args.exprs.to_vec(),
            fields: args.expr_fields.to_vec(),
        }
    }

    /// The aggregate of these batches of arguments, taken in the order given.
    pub(super) fn evaluate<'a>(
        &self,
        batches: impl IntoIterator<Item = &'a Vec<ArrayRef>>,
    ) -> Result<ScalarValue> {
        let mut accumulator = self.function.accumulator(AccumulatorArgs {
            return_field: Arc::clone(&self.return_field),
            schema: &self.schema,
            ignore_nulls: false,
            order_bys: &[],
            is_reversed: false,
            name: self.function.name(),
            is_distinct: false,
            exprs: &self.arguments,
            expr_fields: &self.fields,
        })?;
        batches.into_iter().try_for_each(|batch| accumulator.update_batch(batch))?;
        accumulator.evaluate()
    }
}
