//! Rounding, remainders and divisors.

use std::cmp::Ordering;

use bigdecimal::num_traits::{Signed, Zero};
use bigdecimal::{BigDecimal, RoundingMode};
use meridian_sql_types::numeric::unconstrained;
use meridian_sql_types::{PgType, SqlError, SqlState, Value};

use super::arrays;
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// The greatest number whose factorial has 38 digits.
const MAX_FACTORIAL: i64 = 33;

pub(super) fn division_by_zero() -> SqlError {
    SqlError::new(SqlState::DIVISION_BY_ZERO, "division by zero")
}

fn out_of_range(what: &str) -> SqlError {
    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("{what} out of range"))
}

/// To so many digits behind the point, or before it.
fn rounded(call: &Call<'_>, mode: RoundingMode) -> Outcome {
    let digits = call.int(1).clamp(-1000, 1000);
    Ok(call.number(0).with_scale_round(digits, mode).with_scale(digits.max(0)).into())
}

fn modulo(call: &Call<'_>) -> Outcome {
    match call.int(1) {
        0 => Err(division_by_zero()),
        divisor => Ok(call.int(0).wrapping_rem(divisor).into()),
    }
}

fn divisor(call: &Call<'_>) -> Result<BigDecimal, SqlError> {
    let divisor = call.number(1);
    if divisor.is_zero() { Err(division_by_zero()) } else { Ok(divisor) }
}

fn gcd(one: i128, other: i128) -> i128 {
    if other == 0 { one.abs() } else { gcd(other, one % other) }
}

fn narrow(value: i128) -> Outcome {
    i64::try_from(value).map(Value::Int).map_err(|_| out_of_range("bigint"))
}

fn gcd_of_numbers(mut one: BigDecimal, mut other: BigDecimal) -> BigDecimal {
    let scale = one.fractional_digit_count().max(other.fractional_digit_count());
    while !other.is_zero() {
        (one, other) = (other.clone(), one % other);
    }
    one.abs().with_scale(scale)
}

fn factorial(call: &Call<'_>) -> Outcome {
    match call.int(0) {
        ..0 => Err(SqlError::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            "factorial of a negative number is undefined",
        )),
        number if number > MAX_FACTORIAL => Err(SqlError::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            "value overflows numeric format",
        )
        .detail("Numbers have at most 38 digits here.")),
        number => Ok(BigDecimal::from((1..=number).map(i128::from).product::<i128>()).into()),
    }
}

/// Which of `count` equal parts between two bounds a number is in; before the first it is 0.
fn width_bucket(call: &Call<'_>) -> Outcome {
    let refused =
        |message| Err(SqlError::new(SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET, message));
    let (value, low, high) = (call.number(0), call.number(1), call.number(2));
    let count = call.int(3);
    if count <= 0 {
        return refused("count must be greater than zero");
    }
    if low == high {
        return refused("lower bound cannot equal upper bound");
    }
    let place = ((&value - &low) * count / (&high - &low)).with_scale_round(0, RoundingMode::Floor);
    let place = place.max(BigDecimal::from(-1)).min(BigDecimal::from(count));
    let place: i64 = place.to_plain_string().parse().unwrap_or(-1);
    Ok((place + 1).into())
}

/// How many bounds, which are in order, are at or below a value.
fn width_bucket_of(call: &Call<'_>) -> Outcome {
    let (value, bounds) = (call.value(0), call.list(1));
    if bounds.iter().any(|bound| matches!(bound, Value::List(_))) {
        let message = "thresholds must be one-dimensional array";
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    }
    if bounds.contains(&Value::Null) {
        let message = "thresholds array must not contain NULLs";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
    }
    // The same probes as PostgreSQL's, which matters if the thresholds are not sorted.
    let (mut left, mut right) = (0, bounds.len());
    while left < right {
        let middle = left.midpoint(right);
        match arrays::compare(&value, &bounds[middle]).is_lt() {
            true => right = middle,
            false => left = middle + 1,
        }
    }
    Ok(left.into())
}

/// A shift as C does it: the count wraps around, and so does the result.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "both wrap around")]
fn shifted(call: &Call<'_>, left: bool) -> Outcome {
    let (value, count) = (call.int(0), call.int(1) as u32);
    let narrow =
        if left { (value as i32).wrapping_shl(count) } else { (value as i32).wrapping_shr(count) };
    Ok(match call.pg_type(0) {
        PgType::Int2 => i32::from(narrow as i16).into(),
        PgType::Int4 => narrow.into(),
        _ if left => value.wrapping_shl(count).into(),
        _ => value.wrapping_shr(count).into(),
    })
}

fn signum(call: &Call<'_>) -> Outcome {
    Ok(BigDecimal::from(
        i32::from(call.number(0).is_positive()) - i32::from(call.number(0).is_negative()),
    )
    .into())
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("abs(int2) int2; abs(int4) int4; abs(int8) int8", |c| {
            c.int(0).checked_abs().map(Value::Int).ok_or_else(|| out_of_range("bigint"))
        }),
        of("abs(float4) float4; abs(float8) float8", |c| Ok(c.float(0).abs().into())),
        of("abs(numeric) numeric", |c| Ok(c.number(0).abs().into())),
        of("<<(int2, int4) int2; <<(int4, int4) int4; <<(int8, int4) int8", |c| shifted(c, true)),
        of(">>(int2, int4) int2; >>(int4, int4) int4; >>(int8, int4) int8", |c| shifted(c, false)),
        // A count of type bigint, which PostgreSQL does not take.
        of("<<(int8, int8) int8", |c| shifted(c, true)),
        of(">>(int8, int8) int8", |c| shifted(c, false)),
        of("sign(numeric) numeric", signum),
        of("sign(float8) float8", |c| {
            let number = c.float(0);
            Ok(if number > 0.0 {
                1.0
            } else if number < 0.0 {
                -1.0
            } else {
                0.0
            }
            .into())
        }),
        of("round(numeric) numeric", |c| rounded(c, RoundingMode::HalfUp)),
        of("trunc(numeric) numeric", |c| rounded(c, RoundingMode::Down)),
        of("ceil(numeric) numeric; ceiling(numeric) numeric", |c| {
            rounded(c, RoundingMode::Ceiling)
        }),
        of("floor(numeric) numeric", |c| rounded(c, RoundingMode::Floor)),
        of("round(numeric, int4) numeric", |c| rounded(c, RoundingMode::HalfUp)),
        of("trunc(numeric, int4) numeric", |c| rounded(c, RoundingMode::Down)),
        of("round(float8) float8", |c| Ok(c.float(0).round_ties_even().into())),
        of("trunc(float8) float8", |c| Ok(c.float(0).trunc().into())),
        of("ceil(float8) float8; ceiling(float8) float8", |c| Ok(c.float(0).ceil().into())),
        of("floor(float8) float8", |c| Ok(c.float(0).floor().into())),
        of("mod(int2, int2) int2; mod(int4, int4) int4; mod(int8, int8) int8", modulo),
        of("mod(numeric, numeric) numeric", |c| {
            Ok(unconstrained::remainder(&c.number(0), &divisor(c)?).into())
        }),
        of("div(numeric, numeric) numeric", |c| {
            let quotient = c.number(0) / divisor(c)?;
            Ok(quotient.with_scale_round(0, RoundingMode::Down).into())
        }),
        of("gcd(int4, int4) int4; gcd(int8, int8) int8", |c| {
            narrow(gcd(c.int(0).into(), c.int(1).into()))
        }),
        of("lcm(int4, int4) int4; lcm(int8, int8) int8", |c| {
            let (one, other) = (i128::from(c.int(0)), i128::from(c.int(1)));
            narrow(if one == 0 || other == 0 { 0 } else { (one / gcd(one, other) * other).abs() })
        }),
        of(
            "gcd(numeric, numeric) numeric",
            |c| Ok(gcd_of_numbers(c.number(0), c.number(1)).into()),
        ),
        of("lcm(numeric, numeric) numeric", |c| {
            let (one, other) = (c.number(0), c.number(1));
            let scale = one.fractional_digit_count().max(other.fractional_digit_count());
            if one.is_zero() || other.is_zero() {
                return Ok(BigDecimal::zero().with_scale(scale).into());
            }
            let shared = gcd_of_numbers(one.clone(), other.clone());
            Ok((one / shared * other).abs().with_scale(scale).into())
        }),
        of("factorial(int8) numeric", factorial),
        of("scale(numeric) int4", |c| Ok(c.number(0).fractional_digit_count().into())),
        of("min_scale(numeric) int4", |c| {
            Ok(c.number(0).normalized().fractional_digit_count().max(0).into())
        }),
        of("trim_scale(numeric) numeric", |c| {
            let number = c.number(0).normalized();
            let scale = number.fractional_digit_count().max(0);
            Ok(number.with_scale(scale).into())
        }),
        of("width_bucket(numeric, numeric, numeric, int4) int4", width_bucket),
        of("width_bucket(float8, float8, float8, int4) int4", |c| {
            let (value, low, high, count) = (c.float(0), c.float(1), c.float(2), c.int(3));
            if value.is_nan() || !low.is_finite() || !high.is_finite() {
                let message = "the operand cannot be NaN, and the bounds must be finite";
                return Err(SqlError::new(SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET, message));
            }
            if count <= 0 || low.partial_cmp(&high).is_none_or(Ordering::is_eq) {
                let message = if count <= 0 {
                    "count must be greater than zero"
                } else {
                    "lower bound cannot equal upper bound"
                };
                return Err(SqlError::new(SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET, message));
            }
            #[expect(clippy::cast_precision_loss, reason = "a few parts")]
            let place = (count as f64 * (value - low) / (high - low)).floor();
            #[expect(clippy::cast_possible_truncation, reason = "an integer within the count")]
            #[expect(clippy::cast_precision_loss, reason = "a few parts")]
            Ok((place.clamp(-1.0, count as f64) as i64 + 1).into())
        }),
        of("width_bucket(element, array) int4", width_bucket_of),
    ]
}
