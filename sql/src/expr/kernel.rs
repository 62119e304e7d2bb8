//! The operations of a row expression that need all their operands.
//!
//! Integer arithmetic uses the element functions of Arrow's kernels, so values and errors agree with
//! those of batches. Decimal arithmetic follows Arrow's rules for types. Meridian's own functions and
//! casts take scalars. All other functions and operators run DataFusion's code on one row.

use std::cmp::Ordering;
use std::sync::Arc;

use datafusion::arrow::array::{ArrowNativeTypeOp, RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, FieldRef, SchemaRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, Operator, ScalarFunctionArgs, ScalarUDF};
use datafusion::physical_expr::PhysicalExpr;
use meridian_sql_functions::RowCall;
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SessionFormat, assign};

use super::row::{column_of, value_at, with_type};

/// The name of the function that stands for the casts in which Arrow differs from PostgreSQL.
pub(crate) const CAST: &str = "meridian_cast";

#[derive(Debug)]
pub(crate) enum Kernel {
    /// A comparison of two values of a type that [`is_ordered`].
    Compare(Operator),
    /// `+`, `-`, `*` or `/` of two integers of one type.
    Arithmetic(Operator),
    /// `+`, `-` or `*` of two decimals.
    Decimal(Operator),
    /// One of Arrow's casts.
    Cast(DataType),
    /// One of PostgreSQL's casts, from the first type to the second.
    Convert(PgType, PgType, SessionFormat),
    /// `||` of two texts.
    Concat,
    Not,
    IsNull(bool),
    /// One of Meridian's functions, and the types of its arguments.
    Call(RowCall, Vec<DataType>),
    /// Any other function.
    Function(Box<Function>),
    /// DataFusion's expression over a batch of one row, whose columns are the operands.
    Batch(Arc<dyn PhysicalExpr>, SchemaRef),
}

/// The call of a scalar function.
#[derive(Debug)]
pub(crate) struct Function {
    pub(super) udf: ScalarUDF,
    /// The field of each argument, and whether it is a constant, which some functions require.
    pub(super) arguments: Vec<(FieldRef, bool)>,
    pub(super) returns: FieldRef,
    pub(super) options: Arc<ConfigOptions>,
}

/// Whether `ScalarValue` orders the values of a type as Arrow's comparison kernels do.
pub(super) fn is_ordered(data_type: &DataType) -> bool {
    use DataType::{Boolean, Date32, Decimal128, Timestamp, Utf8};
    data_type.is_integer()
        || matches!(data_type, Boolean | Utf8 | Date32 | Timestamp(..) | Decimal128(..))
}

impl Kernel {
    pub(super) fn apply(&self, operands: &[&ScalarValue]) -> Result<ScalarValue> {
        use ScalarValue::{Boolean, Int16, Int32, Int64};
        Ok(match (self, operands) {
            (Self::Compare(_), [left, right]) if left.is_null() || right.is_null() => Boolean(None),
            (Self::Compare(op), [left, right]) => holds(*op, left.try_cmp(right)?).into(),
            (Self::Arithmetic(op), [Int16(a), Int16(b)]) => Int16(arithmetic(*op, *a, *b)?),
            (Self::Arithmetic(op), [Int32(a), Int32(b)]) => Int32(arithmetic(*op, *a, *b)?),
            (Self::Arithmetic(op), [Int64(a), Int64(b)]) => Int64(arithmetic(*op, *a, *b)?),
            (Self::Decimal(op), [a, b]) => {
                if let Some(value) = small_decimal(*op, a, b) {
                    return Ok(value);
                }
                let compute = match op {
                    Operator::Plus => numeric::add,
                    Operator::Minus => numeric::sub,
                    _ => numeric::mul,
                };
                value_at(&compute(&a.to_array()?, &b.to_array()?)?, 0)?
            }
            (Self::Cast(DataType::Int64), [Int32(value)]) => Int64(value.map(i64::from)),
            (Self::Cast(to), [value]) if value.data_type() == *to => ScalarValue::clone(value),
            (Self::Cast(to), [value]) => value.cast_to(to)?,
            (Self::Convert(from, to, format), [value]) if !to.is_array() => {
                assign::cast(value, *from, *to, format).map_err(external)?
            }
            (Self::Convert(from, to, format), [value]) => value_at(
                &assign::cast_array(&value.to_array()?, *from, *to, format).map_err(external)?,
                0,
            )?,
            (Self::Concat, [a, b]) => {
                let [a, b] = [a, b].map(|it| it.try_as_str().flatten());
                ScalarValue::Utf8(a.zip(b).map(|(a, b)| [a, b].concat()))
            }
            (Self::Not, [Boolean(value)]) => Boolean(value.map(|value| !value)),
            (Self::Not, [ScalarValue::Null]) => Boolean(None),
            (Self::IsNull(wanted), [value]) => (value.is_null() == *wanted).into(),
            (Self::Call(call, types), _) => {
                let typed = || operands.iter().copied().zip(types);
                if typed().all(|(value, wanted)| value.data_type() == *wanted) {
                    return call.invoke(operands);
                }
                let values = typed().map(|(value, wanted)| with_type(value.clone(), wanted));
                let values = values.collect::<Result<Vec<_>>>()?;
                call.invoke(&values.iter().collect::<Vec<_>>())?
            }
            (Self::Function(function), _) => function.call(operands)?,
            (Self::Batch(expr, schema), _) => {
                let columns = operands.iter().copied().cloned().zip(schema.fields());
                let columns =
                    columns.map(|(value, field)| column_of(vec![value], field.data_type()));
                let (columns, one) = (columns.collect::<Result<_>>()?, Some(1));
                let options = RecordBatchOptions::new().with_row_count(one);
                let row = RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?;
                only(expr.evaluate(&row)?)?
            }
            _ => return internal_err!("{self:?} cannot be applied to {operands:?}"),
        })
    }
}

impl Function {
    fn call(&self, values: &[&ScalarValue]) -> Result<ScalarValue> {
        let values = values.iter().copied().cloned();
        let argument = |(value, (field, is_constant)): (_, &(FieldRef, bool))| match is_constant {
            true => Ok(ColumnarValue::Scalar(value)),
            false => column_of(vec![value], field.data_type()).map(ColumnarValue::Array),
        };
        only(self.udf.invoke_with_args(ScalarFunctionArgs {
            args: values.zip(&self.arguments).map(argument).collect::<Result<_>>()?,
            arg_fields: self.arguments.iter().map(|(field, _)| Arc::clone(field)).collect(),
            number_rows: 1,
            return_field: Arc::clone(&self.returns),
            config_options: Arc::clone(&self.options),
        })?)
    }
}

fn only(value: ColumnarValue) -> Result<ScalarValue> {
    match value {
        ColumnarValue::Scalar(value) => Ok(value),
        ColumnarValue::Array(array) => value_at(&array, 0),
    }
}

fn holds(op: Operator, order: Ordering) -> bool {
    match op {
        Operator::Eq => order.is_eq(),
        Operator::NotEq => order.is_ne(),
        Operator::Lt => order.is_lt(),
        Operator::LtEq => order.is_le(),
        Operator::Gt => order.is_gt(),
        _ => order.is_ge(),
    }
}

/// The sum, difference or product of two decimals, with the type that Arrow gives it. `None` leaves NULLs,
/// overflows and unusual types to Arrow.
fn small_decimal(op: Operator, a: &ScalarValue, b: &ScalarValue) -> Option<ScalarValue> {
    let parts = |value: &ScalarValue| match *value {
        ScalarValue::Decimal128(digits, precision, scale) => {
            let scale = u8::try_from(scale).ok()?;
            Some((digits?, precision.checked_sub(scale)?, scale))
        }
        _ => None,
    };
    let ((a, a_whole, a_scale), (b, b_whole, b_scale)) = (parts(a)?, parts(b)?);
    let (digits, whole, scale) = if op == Operator::Multiply {
        (a.checked_mul(b)?, a_whole + b_whole, a_scale + b_scale)
    } else {
        let scale = a_scale.max(b_scale);
        let scaled = |digits: i128, own: u8| digits.checked_mul(10_i128.pow((scale - own).into()));
        let (a, b) = (scaled(a, a_scale)?, scaled(b, b_scale)?);
        let digits = if op == Operator::Plus { a.checked_add(b) } else { a.checked_sub(b) };
        (digits?, a_whole.max(b_whole), scale)
    };
    let precision = (whole + scale + 1).min(DECIMAL128_MAX_PRECISION);
    (scale <= precision)
        .then(|| ScalarValue::Decimal128(Some(digits), precision, scale.cast_signed()))
}

fn arithmetic<T: ArrowNativeTypeOp>(op: Operator, a: Option<T>, b: Option<T>) -> Result<Option<T>> {
    let compute = |(a, b): (T, T)| match op {
        Operator::Plus => a.add_checked(b),
        Operator::Minus => a.sub_checked(b),
        Operator::Multiply => a.mul_checked(b),
        _ => a.div_checked(b),
    };
    Ok(a.zip(b).map(compute).transpose()?)
}
