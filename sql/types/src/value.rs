//! An owned value outside of Arrow: the result of a function, or a field of a system catalog.

use std::borrow::Cow;
use std::sync::Arc;

use bigdecimal::num_traits::ToPrimitive;
use bigdecimal::{BigDecimal, RoundingMode};
use datafusion::arrow::array::types::IntervalMonthDayNano;
use datafusion::arrow::array::{
    Array, ArrayRef, BinaryArray, BooleanArray, Date32Array, Decimal128Array, Decimal256Array,
    FixedSizeBinaryArray, Float32Array, Float64Array, Int16Array, Int32Array, Int64Array,
    IntervalMonthDayNanoArray, ListArray, StringArray, StructArray, Time64MicrosecondArray,
    TimestampMicrosecondArray, UInt32Array, new_null_array,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{DataType, FieldRef, IntervalUnit, TimeUnit};

use crate::cell::{self, Cell};
use crate::error::{SqlError, SqlState};
use crate::numeric::unconstrained;
use crate::pg_type::arrow::UNCONSTRAINED;

/// A value that owns what it is made of. Its exact type is known where it is used.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// NULL.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer or an object id; the days of a date; the microseconds of a time.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// A `numeric`.
    Number(BigDecimal),
    /// A string.
    Text(Cow<'static, str>),
    /// A `bytea` or `uuid`.
    Bytes(Vec<u8>),
    /// An interval.
    Interval(IntervalMonthDayNano),
    /// An array, or the columns of a record.
    List(Vec<Value>),
}

impl Value {
    pub(crate) fn text(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Text(text.into())
    }

    /// About how many bytes it takes.
    pub fn size(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Text(text) => text.len(),
                Self::Bytes(bytes) => bytes.len(),
                Self::List(items) => items.iter().map(Self::size).sum(),
                _ => 0,
            }
    }

    /// The string, if it is one.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The number, also out of text: an unknown literal in SQL is both.
    #[must_use]
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            Self::Text(text) => text.trim().parse().ok(),
            _ => None,
        }
    }

    /// Whether it is true, or a string that means true.
    #[must_use]
    pub fn is_true(&self) -> bool {
        match self {
            Self::Bool(value) => *value,
            Self::Text(text) => matches!(text.as_ref(), "t" | "true" | "on" | "yes" | "1"),
            _ => false,
        }
    }

    /// The value as an object id.
    #[must_use]
    pub fn as_oid(&self) -> Option<u32> {
        self.as_int().and_then(|number| u32::try_from(number).ok())
    }

    /// The value at `row` of an array; NULL where Arrow has something that PostgreSQL hasn't.
    pub fn of(array: &dyn Array, row: usize) -> Self {
        Cell::of(array, row).map_or(Self::Null, Self::from)
    }

    /// The same, if the type holds it.
    ///
    /// # Errors
    /// `22003`
    pub fn within(self, data_type: &DataType) -> Result<Self, SqlError> {
        let out_of_range = |name: &str| {
            let message = format!("{name} out of range");
            SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
        };
        match (&self, data_type) {
            (Self::Int(value), DataType::Int16) if i16::try_from(*value).is_err() => {
                Err(out_of_range("smallint"))
            }
            (Self::Int(value), DataType::Int32) if i32::try_from(*value).is_err() => {
                Err(out_of_range("integer"))
            }
            (Self::Number(number), own) if *own == UNCONSTRAINED => {
                unconstrained::pack(number).map(|_| self)
            }
            (Self::Number(_), DataType::Decimal128(_, scale)) => match unscaled(&self, *scale) {
                Some(_) => Ok(self),
                None => Err(SqlError::new(
                    SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                    "value overflows numeric format",
                )
                .detail("Numbers have at most 38 digits here.")),
            },
            _ => Ok(self),
        }
    }
}

/// A number as Arrow's decimals have it, rounded half away from zero.
fn unscaled(value: &Value, scale: i8) -> Option<i128> {
    let number = match value {
        Value::Number(number) => number.with_scale_round(scale.into(), RoundingMode::HalfUp),
        Value::Int(number) => BigDecimal::from(*number).with_scale(scale.into()),
        _ => return None,
    };
    let digits = number.into_bigint_and_scale().0.to_i128()?;
    (digits.unsigned_abs() < 10_u128.pow(38)).then_some(digits)
}

impl From<Cell<'_>> for Value {
    fn from(cell: Cell<'_>) -> Self {
        match cell {
            Cell::Null => Self::Null,
            Cell::Bool(value) => Self::Bool(value),
            Cell::Int(value) | Cell::Time(value) | Cell::Timestamp(value) => Self::Int(value),
            Cell::Unsigned(value) => Self::Int(value.try_into().unwrap_or(i64::MAX)),
            Cell::Date(days) => Self::Int(days.into()),
            Cell::Float4(value) => Self::Float(value.into()),
            Cell::Float8(value) => Self::Float(value),
            Cell::Decimal(..) | Cell::WideDecimal(..) => cell::number(&cell).into(),
            Cell::Text(text) => Self::text(text.to_owned()),
            Cell::Bytes(bytes) => Self::Bytes(bytes.to_vec()),
            Cell::Interval(value) => Self::Interval(value),
            Cell::List(items) => (0..items.len()).map(|at| Self::of(&items, at)).collect(),
            Cell::Struct(record, row) => {
                record.columns().iter().map(|column| Self::of(column, row)).collect()
            }
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i32> for Value {
    fn from(value: i32) -> Self {
        Self::Int(value.into())
    }
}

impl From<u32> for Value {
    fn from(value: u32) -> Self {
        Self::Int(value.into())
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

/// A length or an ordinal.
impl From<usize> for Value {
    fn from(value: usize) -> Self {
        Self::Int(i64::try_from(value).unwrap_or(i64::MAX))
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

impl From<BigDecimal> for Value {
    fn from(value: BigDecimal) -> Self {
        Self::Number(value)
    }
}

impl From<char> for Value {
    fn from(value: char) -> Self {
        Self::text(value.to_string())
    }
}

impl From<&'static str> for Value {
    fn from(value: &'static str) -> Self {
        Self::text(value)
    }
}

impl From<String> for Value {
    fn from(value: String) -> Self {
        Self::text(value)
    }
}

impl From<&String> for Value {
    fn from(value: &String) -> Self {
        Self::text(value.clone())
    }
}

impl From<Vec<u8>> for Value {
    fn from(value: Vec<u8>) -> Self {
        Self::Bytes(value)
    }
}

impl From<IntervalMonthDayNano> for Value {
    fn from(value: IntervalMonthDayNano) -> Self {
        Self::Interval(value)
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Value>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }
}

/// An array of that type; a value that doesn't fit it becomes NULL.
#[expect(clippy::cast_possible_truncation, reason = "a real that came from one")]
pub fn array<'a>(
    data_type: &DataType,
    values: impl ExactSizeIterator<Item = &'a Value>,
) -> ArrayRef {
    match data_type {
        DataType::Boolean => {
            let truth = |value: &Value| match value {
                Value::Bool(value) => Some(*value),
                _ => None,
            };
            Arc::new(values.map(truth).collect::<BooleanArray>())
        }
        DataType::Int16 => Arc::new(integers(values).collect::<Int16Array>()),
        DataType::Int32 => Arc::new(integers(values).collect::<Int32Array>()),
        DataType::Int64 => Arc::new(integers(values).collect::<Int64Array>()),
        DataType::UInt32 => Arc::new(integers(values).collect::<UInt32Array>()),
        DataType::Float32 => {
            let reals = values.map(|value| real(value).map(|real| real as f32));
            Arc::new(reals.collect::<Float32Array>())
        }
        DataType::Float64 => Arc::new(values.map(real).collect::<Float64Array>()),
        DataType::Decimal128(precision, scale) => {
            let numbers: Decimal128Array = values.map(|value| unscaled(value, *scale)).collect();
            let numbers = numbers.with_data_type(DataType::Decimal128(*precision, *scale));
            Arc::new(numbers)
        }
        own if *own == UNCONSTRAINED => {
            let kept = |value: &Value| match value {
                Value::Number(number) => unconstrained::pack(number).ok(),
                Value::Int(number) => unconstrained::pack(&BigDecimal::from(*number)).ok(),
                _ => None,
            };
            Arc::new(values.map(kept).collect::<Decimal256Array>().with_data_type(UNCONSTRAINED))
        }
        DataType::Date32 => Arc::new(integers(values).collect::<Date32Array>()),
        DataType::Time64(TimeUnit::Microsecond) => {
            Arc::new(integers(values).collect::<Time64MicrosecondArray>())
        }
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            let micros: TimestampMicrosecondArray = integers(values).collect();
            Arc::new(micros.with_timezone_opt(zone.clone()))
        }
        DataType::Interval(IntervalUnit::MonthDayNano) => {
            let span = |value: &Value| match value {
                Value::Interval(value) => Some(*value),
                _ => None,
            };
            Arc::new(values.map(span).collect::<IntervalMonthDayNanoArray>())
        }
        DataType::List(item) => {
            let lists: Vec<&Value> = values.collect();
            let items_of = |value: &&'a Value| match value {
                Value::List(items) => items.as_slice(),
                _ => &[],
            };
            let offsets = OffsetBuffer::from_lengths(lists.iter().map(|list| items_of(list).len()));
            let items: Vec<&Value> = lists.iter().flat_map(items_of).collect();
            let items = array(item.data_type(), items.into_iter());
            let valid = lists.iter().map(|list| matches!(list, Value::List(_)));
            Arc::new(ListArray::new(item.clone(), offsets, items, Some(valid.collect())))
        }
        DataType::Struct(fields) => {
            let records: Vec<&Value> = values.collect();
            let column = |(at, field): (usize, &FieldRef)| {
                let cell = |record: &&'a Value| match record {
                    Value::List(cells) => cells.get(at).unwrap_or(&Value::Null),
                    _ => &Value::Null,
                };
                array(field.data_type(), records.iter().map(cell).collect::<Vec<_>>().into_iter())
            };
            let columns = fields.iter().enumerate().map(column).collect();
            let valid = records.iter().map(|record| matches!(record, Value::List(_))).collect();
            let made = StructArray::try_new_with_length(
                fields.clone(),
                columns,
                Some(valid),
                records.len(),
            );
            made.map_or_else(|_| new_null_array(data_type, records.len()), |it| Arc::new(it) as _)
        }
        DataType::Utf8 => Arc::new(values.map(Value::as_str).collect::<StringArray>()),
        DataType::Binary => Arc::new(values.map(bytes).collect::<BinaryArray>()),
        DataType::FixedSizeBinary(size) => {
            let length = values.len();
            let ids =
                FixedSizeBinaryArray::try_from_sparse_iter_with_size(values.map(bytes), *size);
            ids.map_or_else(|_| new_null_array(data_type, length), |ids| Arc::new(ids) as ArrayRef)
        }
        other => new_null_array(other, values.len()),
    }
}

fn integers<'a, T: TryFrom<i64>>(
    values: impl Iterator<Item = &'a Value>,
) -> impl Iterator<Item = Option<T>> {
    values.map(|value| match value {
        Value::Int(number) => T::try_from(*number).ok(),
        _ => None,
    })
}

#[expect(clippy::cast_precision_loss, reason = "as PostgreSQL does")]
fn real(value: &Value) -> Option<f64> {
    match value {
        // A NaN with a sign would sort before all numbers.
        Value::Float(value) => Some(if value.is_nan() { f64::NAN } else { *value }),
        Value::Int(value) => Some(*value as f64),
        _ => None,
    }
}

fn bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

/// The most bytes that the operators of all queries of a node hold at once.
pub const NODE_MEMORY: usize = 1 << 30;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pg_type::PgType;

    #[test]
    fn values_survive_arrow() {
        let lists = [[1, 2].into_iter().collect(), Value::Null, Value::List(Vec::new())];
        let number = |digits: i64| Value::Number(BigDecimal::new(digits.into(), 2));
        for (type_name, values) in [
            ("bool", vec![Value::Bool(true), Value::Null]),
            ("oid", vec![Value::from(u32::MAX), Value::Null]),
            ("int2", vec![Value::Int(-1)]),
            ("float8", vec![Value::Float(1.5)]),
            ("numeric(5,2)", vec![number(125), number(-1), Value::Null]),
            ("text", vec![Value::from(""), Value::Null, Value::from("x")]),
            ("bytea", vec![Value::Bytes(vec![0, 255])]),
            ("date", vec![Value::Int(i64::from(i32::MAX))]),
            ("timestamptz", vec![Value::Int(i64::MIN)]),
            ("int2vector", lists.to_vec()),
            ("oid[]", lists.to_vec()),
            ("aclitem[]", vec![["a=r/a"].into_iter().collect(), Value::Null]),
        ] {
            let data_type = PgType::from_text(type_name).expect("known").arrow_type();
            let array = array(&data_type, values.iter());
            assert_eq!(array.data_type(), &data_type);
            let back: Vec<Value> = (0..array.len()).map(|row| Value::of(&array, row)).collect();
            assert_eq!(back, values, "{type_name}");
        }
    }

    #[test]
    fn what_a_type_cannot_hold_is_refused() {
        assert!(Value::Int(40_000).within(&DataType::Int16).is_err());
        let wide = BigDecimal::new(10.into(), 0).powi(38);
        assert!(Value::Number(wide).within(&DataType::Decimal128(38, 0)).is_err());
    }
}
