//! `generate_series`, computed as an array. Long integer series in FROM use DataFusion's.

use bigdecimal::num_traits::{Signed, Zero};
use datafusion::arrow::array::types::IntervalMonthDayNano;
use meridian_sql_types::{PgType, SqlError, SqlState, Value};

use super::datetime::is_infinite;
use super::intervals;
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// The most rows.
const MOST: usize = 1 << 25;

fn no_step() -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "step size cannot equal zero")
}

/// From a value on, until the next would be past the end.
fn collected(mut next: impl FnMut() -> Result<Option<Value>, SqlError>) -> Outcome {
    let mut rows = Vec::new();
    while let Some(value) = next()? {
        if rows.len() == MOST {
            let message = format!("a series of more than {MOST} rows is not supported here");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        rows.push(value);
    }
    Ok(Value::List(rows))
}

fn of_integers(call: &Call<'_>) -> Outcome {
    let (end, step) = (call.int(1), call.given_int(2).unwrap_or(1));
    if step == 0 {
        return Err(no_step());
    }
    let mut at = Some(call.int(0));
    collected(|| {
        let value = at.filter(|at| if step > 0 { *at <= end } else { *at >= end });
        at = value.and_then(|value| value.checked_add(step));
        Ok(value.map(Value::Int))
    })
}

fn of_numbers(call: &Call<'_>) -> Outcome {
    let (mut at, end) = (call.number(0), call.number(1));
    let step = if call.len() > 2 { call.number(2) } else { 1.into() };
    if step.is_zero() {
        return Err(no_step());
    }
    collected(|| {
        let past = if step.is_positive() { at > end } else { at < end };
        let value = at.clone();
        at = &at + &step;
        Ok((!past).then_some(Value::Number(value)))
    })
}

fn of_times(call: &Call<'_>) -> Outcome {
    let (mut at, end, step) = (call.int(0), call.int(1), call.interval(2));
    let direction = intervals::compare(step, IntervalMonthDayNano::default());
    if direction.is_eq() {
        return Err(no_step());
    }
    if is_infinite(at) || is_infinite(end) {
        let message = "a series from or to infinity is not supported";
        return Err(SqlError::unsupported(message));
    }
    let zone = (call.pg_type(0) == PgType::Timestamptz).then_some(&call.format.time_zone);
    collected(|| {
        if if direction.is_gt() { at > end } else { at < end } {
            return Ok(None);
        }
        let value = at;
        at = intervals::later(at, step, zone)?;
        Ok(Some(value.into()))
    })
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of(
            "generate_series(int4, int4) setof int4; generate_series(int4, int4, int4) setof int4; \
             generate_series(int8, int8) setof int8; generate_series(int8, int8, int8) setof int8",
            of_integers,
        ),
        of(
            "generate_series(numeric, numeric) setof numeric; \
             generate_series(numeric, numeric, numeric) setof numeric",
            of_numbers,
        ),
        of("generate_series(timestamp, timestamp, interval) setof timestamp", of_times),
        of("generate_series(timestamptz, timestamptz, interval) setof timestamptz", of_times)
            .stable(),
    ]
}
