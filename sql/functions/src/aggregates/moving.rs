//! Aggregates over a moving window frame, recomputed for each row.
//!
//! Subtracting the rows that leave the frame is wrong for floats, whose sum stays NaN or loses small
//! terms, and impossible for most other aggregates. PostgreSQL recomputes these as well.

use std::collections::VecDeque;
use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature};

use super::deferred::DeferredCall;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Recomputed(pub(super) Arc<AggregateUDF>);

impl AggregateUDFImpl for Recomputed {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn return_field(&self, fields: &[FieldRef]) -> Result<FieldRef> {
        self.0.return_field(fields)
    }

    fn default_value(&self, data_type: &DataType) -> Result<ScalarValue> {
        self.0.default_value(data_type)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Frame { call: DeferredCall::new(&self.0, &args), rows: VecDeque::new() }))
    }
}

/// The rows in the frame.
#[derive(Debug)]
struct Frame {
    call: DeferredCall,
    /// The arguments, in batches.
    rows: VecDeque<Vec<ArrayRef>>,
}

fn count(columns: &[ArrayRef]) -> usize {
    columns.first().map_or(0, |column| column.len())
}

impl Accumulator for Frame {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.rows.push_back(values.to_vec());
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let mut leaving = count(values);
        while leaving > 0
            && let Some(oldest) = self.rows.pop_front()
        {
            let rows = count(&oldest);
            if rows > leaving {
                let rest = oldest.iter().map(|column| column.slice(leaving, rows - leaving));
                self.rows.push_front(rest.collect());
            }
            leaving = leaving.saturating_sub(rows);
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.call.evaluate(&self.rows)
    }

    fn size(&self) -> usize {
        // The window operator owns the rows.
        size_of_val(self)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window frame has no partial state")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("a window frame has no partial state")
    }
}
