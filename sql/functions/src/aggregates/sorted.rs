//! ORDER BY for the aggregates that do not implement it themselves.
//!
//! The order decides how a sum of floats is rounded. Each call collects and sorts its own rows, as in
//! PostgreSQL, so the calls of one query may ask for different orders. The planner has replaced
//! DISTINCT by a filter.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, new_empty_array};
use datafusion::arrow::compute::{
    SortColumn, SortOptions, concat, lexsort_to_indices, take_arrays,
};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature};

use super::deferred::DeferredCall;

/// An estimate of the memory that an array takes besides its values.
const BYTES_PER_PIECE: usize = 256;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Sorted(pub(super) Arc<AggregateUDF>);

impl AggregateUDFImpl for Sorted {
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

    // DataFusion then passes the keys after the arguments, and requires no order of the input.
    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Beneficial
    }

    fn with_beneficial_ordering(
        self: Arc<Self>,
        _: bool,
    ) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        Ok(Some(self))
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        // An optimizer may have removed the keys.
        if args.order_bys.is_empty() {
            return self.0.accumulator(args);
        }
        let arguments = args.expr_fields.iter().map(|field| Ok(field.data_type().clone()));
        let keys = args.order_bys.iter().map(|by| by.expr.data_type(args.schema));
        Ok(Box::new(Rows {
            call: DeferredCall::new(&self.0, &args),
            order: args.order_bys.iter().map(|by| by.options).collect(),
            columns: arguments
                .chain(keys)
                .map(|own| Ok(vec![new_empty_array(&own?)]))
                .collect::<Result<_>>()?,
            bytes: 0,
        }))
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        if args.ordering_fields.is_empty() {
            return self.0.state_fields(args);
        }
        let columns = args.input_fields.iter().chain(args.ordering_fields).enumerate();
        let list = |(at, column): (usize, &FieldRef)| {
            let element = Field::new_list_field(column.data_type().clone(), true);
            Arc::new(Field::new_list(format!("{}[{at}]", args.name), element, true))
        };
        Ok(columns.map(list).collect())
    }
}

/// The rows of one group.
#[derive(Debug)]
struct Rows {
    call: DeferredCall,
    order: Vec<SortOptions>,
    /// The arguments and then the keys, each in at least one piece.
    columns: Vec<Vec<ArrayRef>>,
    bytes: usize,
}

impl Rows {
    fn append(&mut self, column: usize, piece: ArrayRef) -> Result<()> {
        // The piece is often a small slice of a batch that other groups share.
        self.bytes += piece.to_data().get_slice_memory_size()? + BYTES_PER_PIECE;
        self.columns[column].push(piece);
        Ok(())
    }

    fn concatenated(&self) -> Result<Vec<ArrayRef>> {
        let whole = |pieces: &Vec<ArrayRef>| {
            Ok(concat(&pieces.iter().map(AsRef::as_ref).collect::<Vec<&dyn Array>>())?)
        };
        self.columns.iter().map(whole).collect()
    }
}

impl Accumulator for Rows {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        values.iter().enumerate().try_for_each(|(at, piece)| self.append(at, Arc::clone(piece)))
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut arguments = self.concatenated()?;
        let keys = arguments.split_off(arguments.len() - self.order.len());
        let key =
            |(values, options): (_, &SortOptions)| SortColumn { values, options: Some(*options) };
        let keys: Vec<SortColumn> = keys.into_iter().zip(&self.order).map(key).collect();
        let sorted = take_arrays(&arguments, &lexsort_to_indices(&keys, None)?, None)?;
        self.call.evaluate([&sorted])
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.columns.len() * BYTES_PER_PIECE + self.bytes
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let list = |column| SingleRowListArrayBuilder::new(column).build_list_scalar();
        Ok(self.concatenated()?.into_iter().map(list).collect())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for (at, lists) in states.iter().enumerate() {
            lists.as_list::<i32>().iter().flatten().try_for_each(|piece| self.append(at, piece))?;
        }
        Ok(())
    }
}
