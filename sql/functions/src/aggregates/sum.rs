//! `sum`. DataFusion adds up integers and decimals; the other types need checks for overflow, or a
//! scale for each value.

use std::collections::BTreeMap;
use std::sync::Arc;

use bigdecimal::BigDecimal;
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::functions_aggregate::sum::sum_udaf;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, Operator, Signature, Volatility,
};
use meridian_sql_types::cell::{self, Cell};
use meridian_sql_types::error::external;
use meridian_sql_types::interval::arithmetic;
use meridian_sql_types::numeric::unconstrained;
use meridian_sql_types::{PgType, SqlError, SqlState, UNCONSTRAINED};

use crate::arithmetic::float::calculate;

/// `sum`, and the sum inside `avg`, which adds values of type `real` in double precision.
pub(super) fn functions() -> [Arc<AggregateUDF>; 2] {
    [("sum", DataType::Float32), ("sum_for_avg", DataType::Float64)].map(|(name, of_reals)| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(AggregateUDF::from(Sum { name, of_reals, signature, inner: sum_udaf() }))
    })
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Sum {
    name: &'static str,
    of_reals: DataType,
    signature: Signature,
    inner: Arc<AggregateUDF>,
}

/// Whether DataFusion computes sums of this type.
fn is_delegated(sum: &DataType) -> bool {
    matches!(sum, DataType::Int64 | DataType::Decimal128(..))
}

impl AggregateUDFImpl for Sum {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let [own] = types else {
            return plan_err!("function sum does not take {} arguments", types.len());
        };
        Ok(vec![match own {
            // Those of type bigint are decimals by now; see `settle_arguments`.
            DataType::Null | DataType::Int16 | DataType::Int32 | DataType::Int64 => DataType::Int64,
            DataType::UInt64 => DataType::Decimal128(20, 0),
            DataType::Float32 => self.of_reals.clone(),
            DataType::Float64 | DataType::Decimal128(..) | DataType::Interval(_) => own.clone(),
            decimal if decimal.is_decimal() => UNCONSTRAINED,
            other => {
                let name = PgType::of_arrow(other).display_name();
                let message = format!("function sum({name}) does not exist");
                return Err(external(SqlError::new(SqlState::UNDEFINED_FUNCTION, message)));
            }
        }])
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [own] if !is_delegated(own) => Ok(own.clone()),
            types => self.inner.return_type(types),
        }
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(match args.return_field.data_type() {
            own if is_delegated(own) => return self.inner.accumulator(args),
            own if *own == UNCONSTRAINED => Box::new(Numerics::default()),
            own => Box::new(Checked(ScalarValue::try_new_null(own)?)),
        })
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        is_delegated(args.return_field.data_type()) && self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        self.inner.create_groups_accumulator(args)
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        match is_delegated(args.return_field.data_type()) {
            true => self.inner.create_sliding_accumulator(args),
            false => self.accumulator(args),
        }
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

/// A sum of floats or intervals, added one after the other.
#[derive(Debug)]
struct Checked(ScalarValue);

impl Checked {
    fn add(&mut self, term: &Cell<'_>) -> Result<(), SqlError> {
        let plus = Operator::Plus;
        match (&mut self.0, term) {
            (ScalarValue::Float32(sum), &Cell::Float4(term)) => {
                *sum = Some(sum.map_or(Ok(term), |sum| calculate(plus, sum, term))?);
            }
            (ScalarValue::Float64(sum), &Cell::Float8(term)) => {
                *sum = Some(sum.map_or(Ok(term), |sum| calculate(plus, sum, term))?);
            }
            (ScalarValue::IntervalMonthDayNano(sum), &Cell::Interval(term)) => {
                *sum = Some(sum.map_or(Ok(term), |sum| arithmetic::sum(sum, term))?);
            }
            (_, Cell::Null) => {}
            _ => return Err(SqlError::internal("a term has another type than its sum")),
        }
        Ok(())
    }
}

impl Accumulator for Checked {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let terms = &values[0];
        (0..terms.len()).try_for_each(|row| self.add(&Cell::of(terms, row)?)).map_err(external)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.0.clone())
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.0.clone()])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }
}

/// A sum of numerics, which has the largest scale of its terms.
#[derive(Debug, Default)]
struct Numerics {
    sum: BigDecimal,
    /// How many terms have each scale.
    scales: BTreeMap<i64, i64>,
}

impl Numerics {
    fn add(&mut self, terms: &ArrayRef, sign: i64) -> Result<()> {
        for row in 0..terms.len() {
            if let Some(term) = cell::number(&Cell::of(terms, row).map_err(external)?) {
                *self.scales.entry(term.fractional_digit_count()).or_default() += sign;
                self.sum += term * sign;
            }
        }
        Ok(())
    }
}

impl Accumulator for Numerics {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], 1)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.add(&values[0], -1)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let scale = self.scales.iter().rev().find(|(_, terms)| **terms > 0);
        numeric(scale.map(|(scale, _)| self.sum.with_scale(*scale)).as_ref())
    }

    fn size(&self) -> usize {
        size_of_val(self) + 64
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }
}

/// A number as a `numeric` with its own scale.
pub(super) fn numeric(number: Option<&BigDecimal>) -> Result<ScalarValue> {
    let DataType::Decimal256(precision, scale) = UNCONSTRAINED else {
        return internal_err!("numeric is not a decimal type");
    };
    let packed = number.map(unconstrained::pack).transpose().map_err(external)?;
    Ok(ScalarValue::Decimal256(packed, precision, scale))
}
