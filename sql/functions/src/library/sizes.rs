//! Functions that return the size or the type of a value.

use bigdecimal::num_traits::ToPrimitive;
use meridian_sql_types::{SqlError, SqlState, Value};

use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

const UNITS: [&str; 5] = ["kB", "MB", "GB", "TB", "PB"];

/// Bytes, then the next greater unit from ten thousand of the smaller on, rounded.
fn pretty(call: &Call<'_>) -> Outcome {
    let bytes = call.int(0);
    if bytes.unsigned_abs() < 10 * 1024 {
        return Ok(format!("{bytes} bytes").into());
    }
    let rounded = |halves: i64| i64::midpoint(halves, if halves < 0 { -1 } else { 1 });
    // One bit more than the unit's, to round by.
    let mut halves = bytes >> 9;
    for unit in &UNITS[..4] {
        if halves.unsigned_abs() < 20 * 1024 - 1 {
            return Ok(format!("{} {unit}", rounded(halves)).into());
        }
        halves >>= 10;
    }
    Ok(format!("{} PB", rounded(halves)).into())
}

/// `10 kB` in bytes.
fn bytes(call: &Call<'_>) -> Outcome {
    let text = call.text(0).trim();
    let invalid = || {
        let message = format!("invalid size: \"{}\"", call.text(0));
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
    };
    let end = text.find(|char: char| char.is_ascii_alphabetic()).unwrap_or(text.len());
    let number: bigdecimal::BigDecimal = text[..end].trim().parse().map_err(|_| invalid())?;
    let unit = text[end..].trim();
    let place = UNITS.iter().position(|known| known.eq_ignore_ascii_case(unit));
    let factor = match place {
        Some(place) => 1_i64 << (10 * (place + 1)),
        None if unit.is_empty() || unit.eq_ignore_ascii_case("bytes") => 1,
        None if unit.eq_ignore_ascii_case("b") => 1,
        None => {
            return Err(invalid()
                .detail(format!("Invalid size unit: \"{unit}\"."))
                .hint("Valid units are \"bytes\", \"kB\", \"MB\", \"GB\", \"TB\", and \"PB\"."));
        }
    };
    let size = (number * factor).with_scale_round(0, bigdecimal::RoundingMode::Down);
    size.to_i64()
        .map(Value::Int)
        .ok_or_else(|| SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "bigint out of range"))
}

/// The bytes that a value takes as it is stored: of a short text one more than it has, of a computed one four.
fn column_size(call: &Call<'_>) -> Outcome {
    let length = call.pg_type(0).typlen();
    match usize::try_from(length) {
        Ok(length) if length > 0 => Ok(length.into()),
        _ if call.pg_type(0).is_string() => Ok((call.text(0).len() + 4).into()),
        _ => {
            let message = "pg_column_size of a value of this type is not supported";
            Err(SqlError::unsupported(message))
        }
    }
}

fn nulls(call: &Call<'_>) -> usize {
    (0..call.len()).filter(|at| call.is_null(*at)).count()
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("pg_size_pretty(int8) text", pretty),
        of("pg_size_bytes(text) int8", bytes),
        of("pg_column_size(any) int4", column_size),
        of("num_nulls(any...) int4", |c| Ok(nulls(c).into())).lenient(),
        of("num_nonnulls(any...) int4", |c| Ok((c.len() - nulls(c)).into())).lenient(),
        of("domain_typeof(any, text) regtype", |c| Ok(c.value(1))).lenient(),
        of("pg_typeof(any) regtype", |c| Ok(c.given_type(0).display_name().into())).lenient(),
    ]
}
