//! Interval functions, and the operators on dates, times and intervals.

use std::cmp::Ordering;

use datafusion::arrow::array::types::IntervalMonthDayNano;
use meridian_sql_types::calendar::{
    MICROS_PER_DAY, check_timestamp, civil_from_days, date_from_days, days_from_civil,
    days_in_month,
};
use meridian_sql_types::datetime::{
    date_to_timestamp, timestamp_to_timestamptz, timestamptz_to_timestamp,
};
use meridian_sql_types::interval::{self, arithmetic};
use meridian_sql_types::{PgType, SqlError, SqlState, TimeZone, Value, order, text};

use super::datetime::{finite, is_infinite, is_infinite_date, out_of_range};
use super::numbers::division_by_zero;
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// The units of the arguments of `make_interval`.
const PARTS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

fn span(span: Result<IntervalMonthDayNano, SqlError>) -> Outcome {
    span.map(Value::Interval)
}

fn negated(span: IntervalMonthDayNano) -> Result<IntervalMonthDayNano, SqlError> {
    let (months, days) = (span.months.checked_neg(), span.days.checked_neg());
    match (months, days, interval::micros(span).checked_neg()) {
        (Some(months), Some(days), Some(time)) => interval::from_parts(months, days, time),
        _ => Err(interval::out_of_range()),
    }
}

/// A local time months and days later: the last day of a month stays within a shorter one.
fn days_later(local: i64, span: IntervalMonthDayNano) -> i64 {
    let (mut days, time) = (local.div_euclid(MICROS_PER_DAY), local.rem_euclid(MICROS_PER_DAY));
    if span.months != 0 {
        let (year, month, day) = civil_from_days(days);
        let months = year * 12 + month - 1 + i64::from(span.months);
        let (year, month) = (months.div_euclid(12), months.rem_euclid(12) + 1);
        days = days_from_civil(year, month, day.min(days_in_month(year, month)));
    }
    (days + i64::from(span.days)).saturating_mul(MICROS_PER_DAY).saturating_add(time)
}

/// A time an interval later; in a zone, where days aren't all as long, that of the session.
pub(super) fn later(
    micros: i64,
    by: IntervalMonthDayNano,
    zone: Option<&TimeZone>,
) -> Result<i64, SqlError> {
    let failed = || out_of_range("timestamp");
    if is_infinite(micros) {
        return Ok(micros);
    }
    let moved = match zone {
        _ if by.months == 0 && by.days == 0 => micros,
        None => days_later(micros, by),
        Some(zone) => {
            let local = timestamptz_to_timestamp(micros, zone).ok_or_else(failed)?;
            timestamp_to_timestamptz(days_later(local, by), zone).ok_or_else(failed)?
        }
    };
    let sum = i128::from(moved) + i128::from(interval::micros(by));
    check_timestamp(sum).ok_or_else(failed)
}

/// The opposite of [`later`]. An infinite time is unchanged even if `by` cannot be negated.
fn earlier(
    micros: i64,
    by: IntervalMonthDayNano,
    zone: Option<&TimeZone>,
) -> Result<i64, SqlError> {
    if is_infinite(micros) { Ok(micros) } else { later(micros, negated(by)?, zone) }
}

/// [`later`] or [`earlier`].
type Shift = fn(i64, IntervalMonthDayNano, Option<&TimeZone>) -> Result<i64, SqlError>;

/// Shifts the timestamp in argument `at` by the interval in the other argument.
fn shifted(call: &Call<'_>, at: usize, shift: Shift) -> Outcome {
    let zone = (call.pg_type(at) == PgType::Timestamptz).then_some(&call.format.time_zone);
    shift(call.int(at), call.interval(1 - at), zone).map(Value::Int)
}

fn midnight(call: &Call<'_>, at: usize) -> Result<i64, SqlError> {
    let days = i32::try_from(call.int(at)).unwrap_or(i32::MAX);
    date_to_timestamp(days).ok_or_else(|| out_of_range("date"))
}

/// A date and an interval, which make a timestamp.
fn shifted_date(call: &Call<'_>, at: usize, shift: Shift) -> Outcome {
    shift(midnight(call, at)?, call.interval(1 - at), None).map(Value::Int)
}

/// Adds `sign` times an interval to a time of day, wrapping at midnight. Months and days are ignored.
fn shifted_time(call: &Call<'_>, at: usize, sign: i64) -> Outcome {
    let by = sign * interval::micros(call.interval(1 - at));
    Ok((call.int(at) + by).rem_euclid(MICROS_PER_DAY).into())
}

fn days_after(date: i64, days: i64) -> Outcome {
    if is_infinite_date(date) {
        return Ok(date.into());
    }
    date_from_days(date + days).map(Value::from).ok_or_else(|| out_of_range("date"))
}

fn days_between(call: &Call<'_>) -> Outcome {
    if is_infinite_date(call.int(0)) || is_infinite_date(call.int(1)) {
        let message = "cannot subtract infinite dates";
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
    }
    Ok((call.int(0) - call.int(1)).into())
}

fn between(call: &Call<'_>) -> Outcome {
    let (to, from) = (call.int(0), call.int(1));
    if is_infinite(to) || is_infinite(from) {
        let message = "cannot subtract infinite timestamps";
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
    }
    let micros = to.checked_sub(from).ok_or_else(interval::out_of_range)?;
    let days = i32::try_from(micros / MICROS_PER_DAY).map_err(|_| interval::out_of_range())?;
    span(interval::from_parts(0, days, micros % MICROS_PER_DAY))
}

pub(super) fn compare(one: IntervalMonthDayNano, other: IntervalMonthDayNano) -> Ordering {
    order::length(one).cmp(&order::length(other))
}

fn make_interval(call: &Call<'_>) -> Outcome {
    let part = |at: usize| Ok(format!("{} {}", call.shown(at)?.unwrap_or_default(), PARTS[at]));
    let parts = (0..call.len()).map(part).collect::<Result<Vec<_>, SqlError>>()?;
    let span = text::parse(PgType::Interval, &parts.join(" "), call.format);
    match span
        .map_err(|_| SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "interval out of range"))?
    {
        datafusion::common::ScalarValue::IntervalMonthDayNano(span) => Ok(span.into()),
        _ => Err(SqlError::internal("an interval that is none")),
    }
}

fn arithmetic() -> Vec<Functions> {
    vec![
        of("+(date, int4) date", |c| days_after(c.int(0), c.int(1))),
        of("+(int4, date) date", |c| days_after(c.int(1), c.int(0))),
        of("-(date, int4) date", |c| days_after(c.int(0), -c.int(1))),
        of("-(date, date) int4", days_between),
        of("+(date, time) timestamp; +(time, date) timestamp", |c| {
            let (date, time) = if c.pg_type(0) == PgType::Date { (0, 1) } else { (1, 0) };
            later(midnight(c, date)?, interval::from_parts(0, 0, c.int(time))?, None)
                .map(Value::Int)
        }),
        of("+(date, interval) timestamp", |c| shifted_date(c, 0, later)),
        of("+(interval, date) timestamp", |c| shifted_date(c, 1, later)),
        of("-(date, interval) timestamp", |c| shifted_date(c, 0, earlier)),
        of("+(timestamp, interval) timestamp", |c| shifted(c, 0, later)),
        of("+(interval, timestamp) timestamp", |c| shifted(c, 1, later)),
        of("-(timestamp, interval) timestamp", |c| shifted(c, 0, earlier)),
        of("+(timestamptz, interval) timestamptz", |c| shifted(c, 0, later)).stable(),
        of("+(interval, timestamptz) timestamptz", |c| shifted(c, 1, later)).stable(),
        of("-(timestamptz, interval) timestamptz", |c| shifted(c, 0, earlier)).stable(),
        of("-(timestamp, timestamp) interval; -(timestamptz, timestamptz) interval", between),
        of("+(time, interval) time", |c| shifted_time(c, 0, 1)),
        of("+(interval, time) time", |c| shifted_time(c, 1, 1)),
        of("-(time, interval) time", |c| shifted_time(c, 0, -1)),
        of("-(time, time) interval", |c| span(interval::from_parts(0, 0, c.int(0) - c.int(1)))),
        of("+(interval, interval) interval", |c| {
            span(arithmetic::sum(c.interval(0), c.interval(1)))
        }),
        of("-(interval, interval) interval", |c| {
            span(arithmetic::difference(c.interval(0), c.interval(1)))
        }),
        of("*(interval, float8) interval", |c| {
            let by = c.float(1);
            span(arithmetic::scaled(c.interval(0), |part| part * by))
        }),
        of("*(float8, interval) interval", |c| {
            let by = c.float(0);
            span(arithmetic::scaled(c.interval(1), |part| part * by))
        }),
        of("/(interval, float8) interval", |c| match c.float(1) {
            0.0 => Err(division_by_zero()),
            by => span(arithmetic::scaled(c.interval(0), |part| part / by)),
        }),
    ]
}

pub(super) fn functions() -> Vec<Functions> {
    let mut functions = arithmetic();
    functions.extend([
        of("age(timestamp, timestamp) interval", |c| {
            span(arithmetic::age(finite(c.int(0))?, finite(c.int(1))?))
        }),
        of("age(timestamptz, timestamptz) interval", |c| {
            span(arithmetic::age(finite(c.local(0)?)?, finite(c.local(1)?)?))
        })
        .stable(),
        of("justify_hours(interval) interval", |c| span(arithmetic::justify_hours(c.interval(0)))),
        of("justify_days(interval) interval", |c| span(arithmetic::justify_days(c.interval(0)))),
        of("justify_interval(interval) interval", |c| span(arithmetic::justify(c.interval(0)))),
        of("make_interval(int4, int4, int4, int4, int4, int4, float8) interval", make_interval),
    ]);
    functions
}
