//! `min` and `max`. DataFusion's are used for the types that Arrow orders correctly; the others are
//! compared by their keys.

use std::cmp::Ordering;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, make_comparator};
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::functions_aggregate::min_max::{max_udaf, min_udaf};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, ReversedUDAF, Signature,
    StatisticsArgs,
};
use meridian_sql_types::error::external;
use meridian_sql_types::order::{holds_jsonb, key_type, keys};
use meridian_sql_types::{BaseType, PgType};

pub(super) fn functions() -> [Arc<AggregateUDF>; 2] {
    [min_udaf(), max_udaf()].map(|inner| Arc::new(AggregateUDF::from(Extreme(inner))))
}

/// The extreme value so far, and its key. Of equal values the last one is kept, as in PostgreSQL.
#[derive(Debug)]
struct ByKey {
    wanted: Ordering,
    pg_type: PgType,
    value: ScalarValue,
    key: Option<ScalarValue>,
}

fn has_keys(args: &AccumulatorArgs<'_>) -> bool {
    matches!(PgType::of_field(&args.return_field), PgType::Enum(_))
        || key_type(args.return_field.data_type(), holds_jsonb(&args.return_field)).is_some()
}

impl Accumulator for ByKey {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let [values] = values else { return internal_err!("one column is compared") };
        let keys: ArrayRef = match self.pg_type {
            PgType::Enum(own) => Arc::new(own.ranks(values).map_err(external)?),
            other => keys(values, other.base() == BaseType::Jsonb).map_err(external)?,
        };
        let compare = make_comparator(&keys, &keys, SortOptions::default())?;
        let loses = self.wanted.reverse();
        let rows = (0..keys.len()).filter(|row| keys.is_valid(*row));
        let best = rows.reduce(|best, row| if compare(row, best) == loses { best } else { row });
        let Some(best) = best else { return Ok(()) };
        let key = ScalarValue::try_from_array(&keys, best)?;
        if self.key.as_ref().is_none_or(|known| key.partial_cmp(known) != Some(loses)) {
            (self.value, self.key) = (ScalarValue::try_from_array(values, best)?, Some(key));
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.value.clone())
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.value.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Extreme(Arc<AggregateUDF>);

impl AggregateUDFImpl for Extreme {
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
        let field = self.0.return_field(fields)?;
        let own = fields.first().map_or(PgType::Unknown, |field| PgType::of_field(field));
        Ok(Arc::new(match own {
            PgType::Char(_)
            | PgType::Enum(_)
            | PgType::Jsonb
            | PgType::Array(BaseType::Varchar | BaseType::Jsonb) => {
                own.field(field.name(), true).with_data_type(field.data_type().clone())
            }
            // The extreme of a `varchar` is a `text`, and that of a `regclass` an `oid`.
            _ => Field::new(field.name(), field.data_type().clone(), true),
        }))
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.0.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        if has_keys(&args) {
            let wanted = if self.name() == "max" { Ordering::Greater } else { Ordering::Less };
            let value = ScalarValue::try_new_null(args.return_field.data_type())?;
            let pg_type = PgType::of_field(&args.return_field);
            return Ok(Box::new(ByKey { wanted, pg_type, value, key: None }));
        }
        self.0.accumulator(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        !has_keys(&args) && self.0.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        self.0.create_groups_accumulator(args)
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        self.0.create_sliding_accumulator(args)
    }

    fn is_descending(&self) -> Option<bool> {
        self.0.is_descending()
    }

    fn value_from_stats(&self, statistics: &StatisticsArgs<'_>) -> Option<ScalarValue> {
        let plain = key_type(statistics.return_type, false).is_none();
        self.0.value_from_stats(statistics).filter(|_| plain)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.0.order_sensitivity()
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        ReversedUDAF::Identical
    }

    // `set_monotonicity` is not delegated. DataFusion would take a running maximum for sorted with
    // NULLS LAST, although it starts with NULL until the frame has a value.
}
