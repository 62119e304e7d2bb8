//! Roots, powers, logarithms and trigonometry.
//!
//! Results for `numeric` have at least sixteen significant digits. Their scale follows PostgreSQL's
//! `numeric.c`.

use std::f64::consts::PI;
use std::sync::LazyLock;

use bigdecimal::num_traits::{One, Signed, ToPrimitive, Zero};
use bigdecimal::{BigDecimal, RoundingMode};
use meridian_sql_types::{SqlError, SqlState, Value};

use super::numbers::division_by_zero;
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// The digits that a result has at least.
const DIGITS: i64 = 16;
/// The digits that are kept on the way.
const PRECISION: u64 = 60;

static LN_10: LazyLock<BigDecimal> = LazyLock::new(|| {
    let digits = "2.302585092994045684017991454684364207601101488628772976033327900967572609677";
    digits.parse().unwrap_or_default()
});

fn error(state: SqlState, message: &str) -> SqlError {
    SqlError::new(state, message)
}

fn of_power(message: &str) -> SqlError {
    error(SqlState::INVALID_ARGUMENT_FOR_POWER_FUNCTION, message)
}

/// A result that is infinite though nothing that went in was, or zero likewise.
fn within(result: f64, inputs: &[f64]) -> Outcome {
    let refused = |what: &str| {
        let message = format!("value out of range: {what}");
        Err(error(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, &message))
    };
    if result.is_infinite() && inputs.iter().all(|input| input.is_finite()) {
        return refused("overflow");
    }
    if result == 0.0 && inputs.iter().all(|input| input.is_finite()) && inputs[0] != 0.0 {
        return refused("underflow");
    }
    Ok(result.into())
}

fn finished(number: &BigDecimal, scale: i64) -> Outcome {
    Ok(number.with_scale_round(scale.clamp(0, 36), RoundingMode::HalfUp).into())
}

fn negative_root() -> SqlError {
    of_power("cannot take square root of a negative number")
}

fn sqrt(call: &Call<'_>) -> Outcome {
    let number = call.number(0);
    let root = number.sqrt().ok_or_else(negative_root)?;
    // PostgreSQL counts in digits of base 10000.
    let weight = if number.is_zero() { 0 } else { number.order_of_magnitude().div_euclid(4) };
    let scale = DIGITS - ((weight + 1) * 2 - 1);
    finished(&root, scale.max(number.fractional_digit_count()))
}

/// The natural logarithm, out of the one of `f64` and one step that triples its digits.
fn ln(number: &BigDecimal) -> Result<BigDecimal, SqlError> {
    if number.is_zero() {
        return Err(error(
            SqlState::INVALID_ARGUMENT_FOR_LOGARITHM,
            "cannot take logarithm of zero",
        ));
    }
    if number.is_negative() {
        let message = "cannot take logarithm of a negative number";
        return Err(error(SqlState::INVALID_ARGUMENT_FOR_LOGARITHM, message));
    }
    let magnitude = number.order_of_magnitude();
    let (digits, scale) = number.as_bigint_and_exponent();
    let reduced = BigDecimal::new(digits, scale + magnitude).with_prec(PRECISION);
    let near = reduced.to_f64().unwrap_or(1.0).ln();
    let near = BigDecimal::try_from(near).unwrap_or_default().with_prec(PRECISION);
    let exp = near.exp().with_prec(PRECISION);
    let step = BigDecimal::from(2) * (&reduced - &exp) / (&reduced + &exp);
    Ok((near + step + LN_10.clone() * magnitude).with_prec(PRECISION))
}

/// The estimated order of magnitude of a number's natural logarithm.
fn weight(number: &BigDecimal) -> i64 {
    // Near 1, PostgreSQL estimates the logarithm by the distance from 1.
    let distance = number - BigDecimal::one();
    if distance.abs() * 10 <= BigDecimal::one() {
        return if distance.is_zero() { 0 } else { distance.order_of_magnitude() };
    }
    #[expect(clippy::cast_possible_truncation, reason = "a few digits")]
    let digits = number.to_f64().map_or(0.0, |number| number.ln().abs().log10()) as i64;
    digits
}

fn ln_of(call: &Call<'_>) -> Outcome {
    let (number, logarithm) = (call.number(0), ln(&call.number(0))?);
    finished(&logarithm, (DIGITS - weight(&number)).max(number.fractional_digit_count()))
}

fn log(base: &BigDecimal, number: &BigDecimal) -> Outcome {
    let (ln_number, ln_base) = (ln(number)?, ln(base)?);
    if ln_base.is_zero() {
        return Err(division_by_zero());
    }
    let scale = DIGITS - (weight(number) - weight(base));
    let least = number.fractional_digit_count().max(base.fractional_digit_count());
    finished(&(ln_number / ln_base), scale.max(least))
}

/// `e` to a power; its decimal logarithm says how many digits are behind the point.
fn exp(power: &BigDecimal, least: i64) -> Outcome {
    let decimal = power / LN_10.clone();
    let magnitude = decimal.to_i64().unwrap_or(i64::MAX);
    if magnitude >= 38 {
        return Err(error(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format"));
    }
    if magnitude < -60 {
        return finished(&BigDecimal::zero(), 36);
    }
    finished(&power.with_prec(PRECISION).exp(), (DIGITS - magnitude).max(least))
}

fn power(call: &Call<'_>) -> Outcome {
    let (base, exponent) = (call.number(0), call.number(1));
    let least = base.fractional_digit_count().max(exponent.fractional_digit_count());
    if base.is_zero() && exponent.is_negative() {
        return Err(of_power("zero raised to a negative power is undefined"));
    }
    if exponent.is_integer()
        && let Some(times) = exponent.to_i32()
    {
        if base.is_zero() && times != 0 {
            return finished(&base, DIGITS.max(least));
        }
        let magnitude = base.order_of_magnitude().saturating_mul(times.into());
        if magnitude > 38 {
            let message = "value overflows numeric format";
            return Err(error(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        let raised = if times == 0 { BigDecimal::one() } else { base.powi(times.into()) };
        return finished(&raised, DIGITS.max(base.fractional_digit_count()));
    }
    if base.is_negative() && exponent.is_integer() {
        return Err(SqlError::unsupported(
            "a negative number to such a large power is not supported",
        ));
    }
    if base.is_negative() {
        return Err(of_power(
            "a negative number raised to a non-integer power yields a complex result",
        ));
    }
    if base.is_zero() {
        return finished(&base, DIGITS.max(least));
    }
    exp(&(ln(&base)? * exponent), least)
}

fn power_of_reals(call: &Call<'_>) -> Outcome {
    let (base, exponent) = (call.float(0), call.float(1));
    if base == 0.0 && exponent < 0.0 {
        return Err(of_power("zero raised to a negative power is undefined"));
    }
    if base < 0.0 && exponent.is_finite() && exponent.fract() != 0.0 {
        return Err(of_power(
            "a negative number raised to a non-integer power yields a complex result",
        ));
    }
    within(base.powf(exponent), &[base, exponent])
}

fn ln_of_real(number: f64, logarithm: fn(f64) -> f64) -> Outcome {
    if number <= 0.0 {
        return ln(&BigDecimal::from(if number < 0.0 { -1 } else { 0 })).map(Value::from);
    }
    Ok(logarithm(number).into())
}

/// What has no answer outside of some bounds.
fn bounded(number: f64, inside: bool, function: fn(f64) -> f64) -> Outcome {
    if !inside && !number.is_nan() {
        return Err(error(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range"));
    }
    Ok(function(number).into())
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("sqrt(numeric) numeric", sqrt),
        of("ln(numeric) numeric", ln_of),
        of("log(numeric) numeric; log10(numeric) numeric", |c| {
            log(&BigDecimal::from(10), &c.number(0))
        }),
        of("log(numeric, numeric) numeric", |c| log(&c.number(0), &c.number(1))),
        of("exp(numeric) numeric", |c| exp(&c.number(0), c.number(0).fractional_digit_count())),
        of("power(numeric, numeric) numeric; pow(numeric, numeric) numeric", power),
        of("sqrt(float8) float8", |c| match c.float(0) {
            ..0.0 => Err(negative_root()),
            number => Ok(number.sqrt().into()),
        }),
        of("cbrt(float8) float8", |c| Ok(c.float(0).cbrt().into())),
        of("ln(float8) float8", |c| ln_of_real(c.float(0), f64::ln)),
        of("log(float8) float8; log10(float8) float8", |c| ln_of_real(c.float(0), f64::log10)),
        of("exp(float8) float8", |c| within(c.float(0).exp(), &[c.float(0)])),
        of("power(float8, float8) float8; pow(float8, float8) float8", power_of_reals),
        of("pi() float8", |_| Ok(PI.into())),
        of("degrees(float8) float8", |c| within(c.float(0) / (PI / 180.0), &[c.float(0)])),
        of("radians(float8) float8", |c| within(c.float(0) * (PI / 180.0), &[c.float(0)])),
        of("sin(float8) float8", |c| bounded(c.float(0), c.float(0).is_finite(), f64::sin)),
        of("cos(float8) float8", |c| bounded(c.float(0), c.float(0).is_finite(), f64::cos)),
        of("tan(float8) float8", |c| bounded(c.float(0), c.float(0).is_finite(), f64::tan)),
        of("cot(float8) float8", |c| {
            bounded(c.float(0), c.float(0).is_finite(), |number| 1.0 / number.tan())
        }),
        of("asin(float8) float8", |c| bounded(c.float(0), c.float(0).abs() <= 1.0, f64::asin)),
        of("acos(float8) float8", |c| bounded(c.float(0), c.float(0).abs() <= 1.0, f64::acos)),
        of("atan(float8) float8", |c| Ok(c.float(0).atan().into())),
        of("atan2(float8, float8) float8", |c| Ok(c.float(0).atan2(c.float(1)).into())),
        of("sinh(float8) float8", |c| Ok(c.float(0).sinh().into())),
        of("cosh(float8) float8", |c| Ok(c.float(0).cosh().into())),
        of("tanh(float8) float8", |c| Ok(c.float(0).tanh().into())),
        of("asinh(float8) float8", |c| Ok(c.float(0).asinh().into())),
        of("acosh(float8) float8", |c| bounded(c.float(0), c.float(0) >= 1.0, f64::acosh)),
        of("atanh(float8) float8", |c| bounded(c.float(0), c.float(0).abs() <= 1.0, f64::atanh)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    // What PostgreSQL 15 answers.
    #[test]
    fn logarithms_have_all_their_digits() {
        let shown = |value: Outcome| match value {
            Ok(Value::Number(number)) => number.to_plain_string(),
            other => format!("{other:?}"),
        };
        let number = |text: &str| text.parse::<BigDecimal>().expect("a number");
        let ln = |text: &str| shown(finished(&ln(&number(text)).expect("positive"), 30));
        assert_eq!(ln("2"), "0.693147180559945309417232121458");
        assert_eq!(ln("123456789"), "18.631401766168018033193933347963");
        assert_eq!(shown(exp(&number("1.0"), 1)), "2.7182818284590452");
        assert_eq!(shown(log(&number("2.0"), &number("64.0"))), "6.0000000000000000");
    }
}
