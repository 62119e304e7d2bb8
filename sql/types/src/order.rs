//! Equality and order of values, defined once for each type.
//!
//! Arrow compares representations, which is right for most types. The others have a *key*: a value
//! that Arrow compares as PostgreSQL compares the original. Operators, IN, sorting, grouping,
//! DISTINCT, set operations, windows, `min` and `max` all work on keys.
//!
//! | type | key |
//! |---|---|
//! | `real`, `double precision` | the number, with one zero and one NaN |
//! | `numeric` without a declared scale | the number without its scale |
//! | `interval` | its length, with 30 days to the month |
//! | `jsonb`, arrays, records | a byte string |

use std::sync::Arc;

use bigdecimal::num_bigint::Sign;
use bigdecimal::num_traits::Float;
use bigdecimal::{BigDecimal, Zero};
use datafusion::arrow::array::types::{
    Decimal128Type, Decimal256Type, Float32Type, Float64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType,
};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryBuilder};
use datafusion::arrow::datatypes::{DataType, Field, IntervalUnit};

use crate::calendar::MICROS_PER_DAY;
use crate::cell::{self, Cell};
use crate::error::SqlError;
use crate::interval;
use crate::json::{self, Json};
use crate::numeric::unconstrained;
use crate::pg_type::arrow::UNCONSTRAINED;
use crate::pg_type::{BaseType, PgType};

/// The type of an interval's key.
pub const LENGTH: DataType = DataType::Decimal128(38, 0);

/// Whether a field holds `jsonb` or arrays of it. Arrow's type does not tell.
#[must_use]
pub fn holds_jsonb(field: &Field) -> bool {
    PgType::of_field(field).base() == BaseType::Jsonb
}

/// The type of the keys of such values, if they have keys.
#[must_use]
pub fn key_type(data_type: &DataType, jsonb: bool) -> Option<DataType> {
    match data_type {
        DataType::Float32 | DataType::Float64 => Some(data_type.clone()),
        DataType::Interval(IntervalUnit::MonthDayNano) => Some(LENGTH),
        DataType::List(_) | DataType::Struct(_) => Some(DataType::Binary),
        _ if *data_type == UNCONSTRAINED => Some(UNCONSTRAINED),
        _ => jsonb.then_some(DataType::Binary),
    }
}

/// Whether equal values of a field can have different representations, as `1.0` and `1.00` do.
#[must_use]
pub fn has_variants(field: &Field) -> bool {
    holds_jsonb(field)
        || match field.data_type() {
            DataType::List(element) => has_variants(element),
            DataType::Struct(fields) => fields.iter().any(|field| has_variants(field)),
            other => key_type(other, false).is_some(),
        }
}

/// The keys of values, or the values themselves if their type has no keys.
///
/// # Errors
/// For a value that cannot be read.
pub fn keys(values: &ArrayRef, jsonb: bool) -> Result<ArrayRef, SqlError> {
    Ok(match key_type(values.data_type(), jsonb) {
        None => Arc::clone(values),
        Some(DataType::Float32) => {
            Arc::new(values.as_primitive::<Float32Type>().unary::<_, Float32Type>(float))
        }
        Some(DataType::Float64) => {
            Arc::new(values.as_primitive::<Float64Type>().unary::<_, Float64Type>(float))
        }
        Some(DataType::Decimal128(..)) => {
            let spans = values.as_primitive::<IntervalMonthDayNanoType>();
            Arc::new(spans.unary::<_, Decimal128Type>(length).with_data_type(LENGTH))
        }
        Some(DataType::Decimal256(..)) => {
            let numbers = values.as_primitive::<Decimal256Type>();
            Arc::new(
                numbers
                    .unary::<_, Decimal256Type>(unconstrained::plain)
                    .with_data_type(UNCONSTRAINED),
            )
        }
        Some(_) => {
            let (mut keys, mut key) = (BinaryBuilder::new(), Vec::new());
            for row in 0..values.len() {
                key.clear();
                match Cell::of(values, row)? {
                    Cell::Null => keys.append_null(),
                    cell => {
                        write(&cell, jsonb, &mut key)?;
                        keys.append_value(&key);
                    }
                }
            }
            Arc::new(keys.finish())
        }
    })
}

fn float<F: Float>(value: F) -> F {
    if value.is_nan() { F::nan() } else { value + F::zero() }
}

/// The microseconds by which an interval is compared.
#[must_use]
pub fn length(span: IntervalMonthDayNano) -> i128 {
    let days = i128::from(span.months) * 30 + i128::from(span.days);
    days * i128::from(MICROS_PER_DAY) + i128::from(interval::micros(span))
}

/// Appends the key of a value. No key is a prefix of another.
fn write(cell: &Cell<'_>, jsonb: bool, key: &mut Vec<u8>) -> Result<(), SqlError> {
    match cell {
        Cell::Null => {}
        Cell::Bool(value) => key.push(u8::from(*value)),
        Cell::Int(_) | Cell::Unsigned(_) | Cell::Decimal(..) | Cell::WideDecimal(..) => {
            write_number(&cell::number(cell).unwrap_or_default(), key);
        }
        Cell::Float4(value) => write_float(f64::from(*value), key),
        Cell::Float8(value) => write_float(*value, key),
        Cell::Text(text) if jsonb => match json::parse(text)? {
            // PostgreSQL sorts an empty array at the top level before null.
            Json::Array(elements) if elements.is_empty() => key.push(0),
            document => write_json(&document, key),
        },
        Cell::Text(text) => write_bytes(text.as_bytes(), key),
        Cell::Bytes(bytes) => write_bytes(bytes, key),
        Cell::Date(days) => write_integer((*days).into(), key),
        Cell::Time(micros) | Cell::Timestamp(micros) => write_integer((*micros).into(), key),
        Cell::Interval(span) => write_integer(length(*span), key),
        Cell::List(elements) => {
            // Arrays are compared by their elements first, and then by their dimensions.
            let mut lengths = Vec::new();
            write_elements(elements, jsonb, key, &mut lengths)?;
            key.push(0);
            key.extend(lengths);
        }
        Cell::Struct(record, row) => {
            for (field, column) in record.fields().iter().zip(record.columns()) {
                write_nullable(&Cell::of(column, *row)?, holds_jsonb(field), key)?;
            }
        }
    }
    Ok(())
}

/// Inside an array or a record, NULL equals NULL and follows all other values.
fn write_nullable(cell: &Cell<'_>, jsonb: bool, key: &mut Vec<u8>) -> Result<(), SqlError> {
    key.push(if matches!(cell, Cell::Null) { 2 } else { 1 });
    write(cell, jsonb, key)
}

fn write_elements(
    elements: &ArrayRef,
    jsonb: bool,
    key: &mut Vec<u8>,
    lengths: &mut Vec<u8>,
) -> Result<(), SqlError> {
    for row in 0..elements.len() {
        match Cell::of(elements, row)? {
            Cell::List(inner) => {
                lengths.extend((inner.len() as u64).to_be_bytes());
                write_elements(&inner, jsonb, key, lengths)?;
            }
            cell => write_nullable(&cell, jsonb, key)?,
        }
    }
    Ok(())
}

fn write_integer(value: i128, key: &mut Vec<u8>) {
    key.extend((value ^ i128::MIN).to_be_bytes());
}

fn write_float(value: f64, key: &mut Vec<u8>) {
    let bits = float(value).to_bits();
    key.extend(if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }.to_be_bytes());
}

fn write_bytes(bytes: &[u8], key: &mut Vec<u8>) {
    for &byte in bytes {
        key.push(byte);
        if byte == 0 {
            key.push(1);
        }
    }
    key.extend([0, 0]);
}

/// The sign, the order of magnitude and the digits; inverted for a negative number.
fn write_number(number: &BigDecimal, key: &mut Vec<u8>) {
    if number.is_zero() {
        return key.push(0x80);
    }
    let start = key.len();
    key.push(0xff);
    write_integer(number.order_of_magnitude().into(), key);
    let digits = number.as_bigint_and_scale().0.magnitude().to_string();
    key.extend(digits.trim_end_matches('0').bytes().chain([0]));
    if number.sign() == Sign::Minus {
        key[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

/// Null, strings, numbers, booleans, arrays and objects, in this order. Of two arrays or two
/// objects, the longer one is greater.
fn write_json(value: &Json, key: &mut Vec<u8>) {
    match value {
        Json::Text(text) => {
            key.push(2);
            write_bytes(text.as_bytes(), key);
        }
        Json::Plain(plain) => match plain.as_str() {
            "null" => key.push(1),
            "false" => key.push(4),
            "true" => key.push(5),
            number => {
                key.push(3);
                write_number(&number.parse().unwrap_or_default(), key);
            }
        },
        Json::Array(elements) => {
            key.push(6);
            key.extend((elements.len() as u64).to_be_bytes());
            for element in elements {
                write_json(element, key);
            }
        }
        Json::Object(members) => {
            key.push(7);
            key.extend((members.len() as u64).to_be_bytes());
            for (name, member) in members {
                write_bytes(name.as_bytes(), key);
                write_json(member, key);
            }
        }
    }
}
