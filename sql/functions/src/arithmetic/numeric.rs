//! Arithmetic of unconstrained `numeric`, in which each value has its own scale.
//!
//! DataFusion adds and multiplies numbers whose type fixes the scale, and arrives at PostgreSQL's
//! scale. The scale of a quotient depends on the values, so these functions compute quotients and
//! everything that is derived from them.

use std::sync::{Arc, LazyLock};

use bigdecimal::BigDecimal;
use datafusion::arrow::array::{Array, ArrayRef, Decimal256Array, Float64Array};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, i256};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility,
};
use meridian_sql_types::cell::{self, Cell};
use meridian_sql_types::error::external;
use meridian_sql_types::interval::arithmetic;
use meridian_sql_types::numeric::unconstrained;
use meridian_sql_types::{PgType, SqlError, SqlState, UNCONSTRAINED};

/// What a function does with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Remainder,
    /// A sum by a count: what `avg` is made of.
    Mean,
    /// Any number with a scale of its own.
    Own,
}

impl Operation {
    const ALL: [Self; 7] = [
        Self::Add,
        Self::Subtract,
        Self::Multiply,
        Self::Divide,
        Self::Remainder,
        Self::Mean,
        Self::Own,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Add => "numeric_add",
            Self::Subtract => "numeric_sub",
            Self::Multiply => "numeric_mul",
            Self::Divide => "numeric_div",
            Self::Remainder => "numeric_mod",
            Self::Mean => "meridian_mean",
            Self::Own => "numeric_own",
        }
    }

    pub(crate) fn of_function(function: &ScalarUDF) -> Option<Self> {
        function.inner().downcast_ref::<Arithmetic>().map(|it| it.operation)
    }

    /// The result for one or two exact numbers.
    pub(crate) fn of_scalars(self, values: &[&ScalarValue]) -> Result<ScalarValue> {
        let ([left @ right] | [left, right]) = values else {
            return internal_err!("{} of so many arguments", self.name());
        };
        let packed = match Cell::of_scalar(left).zip(Cell::of_scalar(right)) {
            Some((left, right)) => self.of_cells(&left, &right),
            None => self.of_row(&left.to_array()?, &right.to_array()?, 0),
        };
        packed.map(unconstrained::scalar).map_err(external)
    }

    fn of_row(
        self,
        left: &ArrayRef,
        right: &ArrayRef,
        row: usize,
    ) -> Result<Option<i256>, SqlError> {
        self.of_cells(&Cell::of(left, row)?, &Cell::of(right, row)?)
    }

    fn of_cells(self, left: &Cell<'_>, right: &Cell<'_>) -> Result<Option<i256>, SqlError> {
        let both = cell::number(left).zip(cell::number(right));
        both.map(|(left, right)| unconstrained::pack(&self.of(&left, &right)?)).transpose()
    }

    fn of(self, left: &BigDecimal, right: &BigDecimal) -> Result<BigDecimal, SqlError> {
        let scale = BigDecimal::fractional_digit_count;
        Ok(match self {
            Self::Add => unconstrained::sum(left, right),
            // `BigDecimal` can lose the scale of a zero operand.
            Self::Subtract => (left - right).with_scale(scale(left).max(scale(right))),
            Self::Multiply => unconstrained::product(left, right),
            Self::Divide | Self::Mean => unconstrained::quotient(left, right)?,
            Self::Remainder if *right == BigDecimal::default() => {
                return Err(SqlError::new(SqlState::DIVISION_BY_ZERO, "division by zero"));
            }
            Self::Remainder => unconstrained::remainder(left, right),
            Self::Own => left.clone(),
        })
    }
}

static FUNCTIONS: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let function = |operation: Operation| {
        let count = if operation == Operation::Own { 1 } else { 2 };
        let signature = Signature::any(count, Volatility::Immutable);
        Arc::new(ScalarUDF::from(Arithmetic { operation, signature }))
    };
    Operation::ALL.into_iter().map(function).collect()
});

/// One function for each [`Operation`].
pub fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.clone()
}

/// The arithmetic operator that a function computes, if it is one of these.
#[must_use]
pub fn operator_of(function: &ScalarUDF) -> Option<Operator> {
    match Operation::of_function(function)? {
        Operation::Add => Some(Operator::Plus),
        Operation::Subtract => Some(Operator::Minus),
        Operation::Multiply => Some(Operator::Multiply),
        Operation::Divide => Some(Operator::Divide),
        Operation::Remainder => Some(Operator::Modulo),
        Operation::Mean | Operation::Own => None,
    }
}

/// A call of an operation's function.
#[must_use]
pub fn call(operation: Operation, arguments: Vec<Expr>) -> Expr {
    let place = Operation::ALL.iter().position(|known| *known == operation).unwrap_or_default();
    Expr::ScalarFunction(ScalarFunction::new_udf(Arc::clone(&FUNCTIONS[place]), arguments))
}

/// Whether this Arrow type is that of unconstrained `numeric`.
#[must_use]
pub fn is_unconstrained(data_type: &DataType) -> bool {
    *data_type == UNCONSTRAINED
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Arithmetic {
    operation: Operation,
    signature: Signature,
}

impl ScalarUDFImpl for Arithmetic {
    fn name(&self) -> &'static str {
        self.operation.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(match types.first() {
            // The mean of anything but numbers that are exact is of the same type.
            Some(own @ (DataType::Float64 | DataType::Interval(_)))
                if self.operation == Operation::Mean =>
            {
                own.clone()
            }
            _ => UNCONSTRAINED,
        })
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let types: Vec<_> = args.arg_fields.iter().map(|field| field.data_type().clone()).collect();
        Ok(Arc::new(Field::new(self.name(), self.return_type(&types)?, true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if is_scalar { 1 } else { args.number_rows };
        let arrays = args.args.into_iter().map(|arg| arg.into_array(rows));
        let arrays = arrays.collect::<Result<Vec<_>>>()?;
        let answer: ArrayRef = match (arrays.as_slice(), args.return_field.data_type()) {
            ([numbers], _) => Arc::new(self.exact(numbers, numbers).map_err(external)?),
            ([sums, counts], DataType::Float64) => Arc::new(real_means(sums, counts)),
            ([sums, counts], DataType::Interval(_)) => span_means(sums, counts)?,
            ([left, right], _) => Arc::new(self.exact(left, right).map_err(external)?),
            _ => return internal_err!("{} of so many arguments", self.name()),
        };
        Ok(match is_scalar {
            true => ColumnarValue::Scalar(ScalarValue::try_from_array(&answer, 0)?),
            false => ColumnarValue::Array(answer),
        })
    }
}

impl Arithmetic {
    fn exact(&self, left: &ArrayRef, right: &ArrayRef) -> Result<Decimal256Array, SqlError> {
        let results = (0..left.len()).map(|row| self.operation.of_row(left, right, row));
        results.collect::<Result<_, _>>().map(numerics)
    }
}

fn numerics(values: Vec<Option<i256>>) -> Decimal256Array {
    values.into_iter().collect::<Decimal256Array>().with_data_type(UNCONSTRAINED)
}

#[expect(clippy::cast_precision_loss, reason = "as PostgreSQL does")]
fn real_means(sums: &ArrayRef, counts: &ArrayRef) -> Float64Array {
    let mean = |row| match (Cell::of(sums, row), Cell::of(counts, row)) {
        (Ok(Cell::Float8(sum)), Ok(Cell::Int(count))) => Some(0.0 + sum / count as f64),
        _ => None,
    };
    (0..sums.len()).map(mean).collect()
}

#[expect(clippy::cast_precision_loss, reason = "as PostgreSQL does")]
fn span_means(sums: &ArrayRef, counts: &ArrayRef) -> Result<ArrayRef> {
    let mean = |row| match (Cell::of(sums, row), Cell::of(counts, row)) {
        (Ok(Cell::Interval(sum)), Ok(Cell::Int(count))) => {
            let mean = arithmetic::scaled(sum, |part| part / count as f64).map_err(external)?;
            Ok(ScalarValue::IntervalMonthDayNano(Some(mean)))
        }
        _ => Ok(ScalarValue::IntervalMonthDayNano(None)),
    };
    if sums.is_empty() {
        return Ok(Arc::clone(sums));
    }
    ScalarValue::iter_to_array((0..sums.len()).map(mean).collect::<Result<Vec<_>>>()?)
}

/// The digits before and after the point that an exact type needs, unless each value has its own.
#[must_use]
pub fn digits(data_type: &DataType) -> Option<(i16, i16)> {
    Some(match *data_type {
        DataType::Int16 => (5, 0),
        DataType::Int32 => (10, 0),
        DataType::UInt32 => (11, 0),
        DataType::Int64 => (19, 0),
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
            (i16::from(precision) - i16::from(scale), scale.into())
        }
        _ => return None,
    })
}

/// Whether one 128-bit decimal holds the values of all such types.
#[must_use]
pub fn is_narrow(data_type: &DataType) -> bool {
    digits(data_type).is_some_and(|(whole, scale)| whole <= 19 && scale <= 19)
}

/// Whether an operator on two exact numbers may need more digits than DataFusion's decimals have.
#[must_use]
pub fn exceeds_decimal(op: Operator, left: &DataType, right: &DataType) -> bool {
    let (Some(one), Some(other)) = (digits(left), digits(right)) else { return false };
    let aligned = one.0.max(other.0) + one.1.max(other.1);
    let needed = match op {
        Operator::Multiply => one.0 + one.1 + other.0 + other.1 + 1,
        Operator::Plus | Operator::Minus => aligned + 1,
        _ => aligned,
    };
    (left.is_decimal() || right.is_decimal())
        && !is_unconstrained(left)
        && !is_unconstrained(right)
        && needed > 38
}

/// Whether the type is a number that is exact, but no integer.
#[must_use]
pub fn is_numeric(pg_type: PgType) -> bool {
    matches!(pg_type, PgType::Numeric { .. } | PgType::UnboundedNumeric)
}
