//! Date and time functions: fields, truncation and time zones.

mod units;

use bigdecimal::BigDecimal;
use datafusion::common::{DataFusionError, ScalarValue};
use meridian_sql_types::calendar::{
    DATE_INFINITY, DATE_NEGATIVE_INFINITY, MICROS_PER_DAY, MICROS_PER_SECOND, TIMESTAMP_INFINITY,
    TIMESTAMP_NEGATIVE_INFINITY, check_timestamp, civil_from_days, date_from_days, days_from_civil,
    days_in_month, timestamp_from_parts,
};
use meridian_sql_types::datetime::{
    timestamp_to_timestamptz, timestamptz_to_timestamp, utc_offset,
};
use meridian_sql_types::{PgType, SqlError, SqlState, TimeZone, Value, interval};

use self::units::Unit;
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

pub(super) fn is_infinite(micros: i64) -> bool {
    matches!(micros, TIMESTAMP_INFINITY | TIMESTAMP_NEGATIVE_INFINITY)
}

pub(super) fn is_infinite_date(days: i64) -> bool {
    matches!(i32::try_from(days), Ok(DATE_INFINITY | DATE_NEGATIVE_INFINITY))
}

/// A timestamp for a calculation that has no infinite result.
pub(super) fn finite(micros: i64) -> Result<i64, SqlError> {
    if is_infinite(micros) {
        return Err(SqlError::unsupported("an infinite timestamp is not supported here"));
    }
    Ok(micros)
}

pub(super) fn out_of_range(what: &str) -> SqlError {
    SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("{what} out of range"))
}

impl Call<'_> {
    /// A time in its zone, here if it has one.
    pub(super) fn local(&self, at: usize) -> Result<i64, SqlError> {
        let micros = self.int(at);
        match self.pg_type(at) {
            PgType::Timestamptz => timestamptz_to_timestamp(micros, &self.format.time_zone)
                .ok_or_else(|| out_of_range("timestamp")),
            _ => Ok(micros),
        }
    }
}

/// A part of a finite value, with the scale that PostgreSQL gives it.
fn extracted(call: &Call<'_>, unit: Unit, of: PgType) -> Result<BigDecimal, SqlError> {
    let zoned = matches!(unit, Unit::Timezone | Unit::TimezoneHour | Unit::TimezoneMinute);
    match call.pg_type(1) {
        PgType::Interval => unit.of_interval(call.interval(1)),
        PgType::Time => Ok(unit.of_time(call.int(1))),
        PgType::Date | PgType::Timestamp if zoned => Ok(None),
        PgType::Date => {
            let midnight = timestamp_from_parts(call.int(1), 0).ok_or_else(|| out_of_range("date"));
            unit.of_instant(midnight?, 0)
        }
        PgType::Timestamp => unit.of_instant(call.int(1), 0),
        _ => unit.of_instant(call.local(1)?, call.format.time_zone.offset_at(call.int(1))),
    }
    .and_then(|part| part.ok_or_else(|| Unit::unsupported(call.text(0), of)))
}

/// Whether the value to extract from is infinite.
fn has_no_parts(call: &Call<'_>) -> bool {
    match call.pg_type(1) {
        PgType::Date => is_infinite_date(call.int(1)),
        PgType::Timestamp | PgType::Timestamptz => is_infinite(call.int(1)),
        _ => false,
    }
}

fn extract(call: &Call<'_>) -> Outcome {
    let of = call.pg_type(1);
    let unit = Unit::parse(call.text(0), of)?;
    if of == PgType::Date && unit.is_of_time() {
        return Err(Unit::unsupported(call.text(0), of));
    }
    if has_no_parts(call) {
        let error =
            SqlError::unsupported("numeric infinity is not supported").hint("Use date_part.");
        return if unit.grows() { Err(error) } else { Ok(Value::Null) };
    }
    let part = extracted(call, unit, of)?;
    Ok(if of == PgType::Date { part.with_scale(0) } else { part }.into())
}

fn date_part(call: &Call<'_>) -> Outcome {
    // To this function a date is its midnight.
    let of = if call.pg_type(1) == PgType::Date { PgType::Timestamp } else { call.pg_type(1) };
    let unit = Unit::parse(call.text(0), of)?;
    if has_no_parts(call) {
        let infinity = if call.int(1) > 0 { f64::INFINITY } else { f64::NEG_INFINITY };
        return Ok(unit.grows().then_some(infinity).into());
    }
    Ok(extracted(call, unit, of)?.to_string().parse::<f64>().ok().into())
}

/// A time, timestamp or interval, or an array of them, with this many digits of its seconds.
///
/// # Errors
/// If the rounded value is out of range.
pub fn with_precision(
    value: &ScalarValue,
    of: PgType,
    digits: u8,
) -> Result<ScalarValue, SqlError> {
    if value.is_null() {
        return Ok(value.clone());
    }
    let internal = |error: DataFusionError| SqlError::internal(error.to_string());
    let rounded =
        round_seconds(Value::of(&value.to_array().map_err(internal)?, 0), of, digits.into())?;
    let array = meridian_sql_types::value::array(&value.data_type(), std::iter::once(&rounded));
    ScalarValue::try_from_array(&array, 0).map_err(internal)
}

/// Rounds a value, or the elements of an array, as a cast to `timestamp(3)` does.
fn round_seconds(value: Value, of: PgType, digits: i64) -> Outcome {
    /// PostgreSQL rounds a timestamp away from 2000-01-01.
    const ORIGIN: i64 = 10_957 * MICROS_PER_DAY;
    let unit = 10_i64.pow(u32::try_from(6 - digits.clamp(0, 6)).unwrap_or_default());
    let round =
        |micros: i64| micros.signum() * (micros.abs().saturating_add(unit / 2) / unit * unit);
    Ok(match value {
        Value::List(items) => {
            return items.into_iter().map(|it| round_seconds(it, of, digits)).collect();
        }
        Value::Interval(span) => {
            interval::from_parts(span.months, span.days, round(interval::micros(span)))?.into()
        }
        Value::Int(micros) if of.base().plain() == PgType::Time => round(micros).into(),
        Value::Int(micros) if !is_infinite(micros) => (round(micros - ORIGIN) + ORIGIN).into(),
        infinite_or_null => infinite_or_null,
    })
}

fn date_trunc(call: &Call<'_>) -> Outcome {
    let of = call.pg_type(1);
    if of != PgType::Interval && is_infinite(call.int(1)) {
        return Ok(call.int(1).into());
    }
    let unit = Unit::parse(call.text(0), of)?;
    let refused = || Unit::unsupported(call.text(0), of);
    if of == PgType::Interval {
        return Ok(unit.floor_of_interval(call.interval(1)).ok_or_else(refused)??.into());
    }
    let micros = call.int(1);
    if of == PgType::Timestamp {
        return Ok(unit.floor(micros).ok_or_else(refused)?.into());
    }
    let zone =
        if call.len() > 2 { TimeZone::at(call.text(2))? } else { call.format.time_zone.clone() };
    let local = timestamptz_to_timestamp(micros, &zone).ok_or_else(|| out_of_range("timestamp"))?;
    let floor = unit.floor(local).ok_or_else(refused)?;
    if unit.is_of_time() {
        // Still with the same offset, where an hour comes twice.
        return Ok((floor - (local - micros)).into());
    }
    timestamp_to_timestamptz(floor, &zone).map(Value::Int).ok_or_else(|| out_of_range("timestamp"))
}

/// The start of the bin that holds a time. Bins are one stride long, and one starts at the origin.
fn date_bin(call: &Call<'_>) -> Outcome {
    let (stride, time, origin) = (call.interval(0), call.int(1), call.int(2));
    if is_infinite(time) {
        return Ok(time.into());
    }
    if is_infinite(origin) {
        return Err(out_of_range("origin"));
    }
    if stride.months != 0 {
        let message = "timestamps cannot be binned into intervals containing months or years";
        return Err(SqlError::unsupported(message));
    }
    let days = i64::from(stride.days).checked_mul(MICROS_PER_DAY);
    let stride = days.and_then(|days| days.checked_add(interval::micros(stride)));
    let stride = stride.ok_or_else(interval::out_of_range)?;
    if stride <= 0 {
        let message = "stride must be greater than zero";
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
    }
    let since = time.checked_sub(origin).ok_or_else(interval::out_of_range)?;
    let start = check_timestamp(i128::from(time) - i128::from(since.rem_euclid(stride)));
    start.map(Value::Int).ok_or_else(|| out_of_range("timestamp"))
}

fn make_date(call: &Call<'_>) -> Result<i64, SqlError> {
    let (year, month, day) = (call.int(0), call.int(1), call.int(2));
    // There is no year 0, but one before Christ.
    let civil = if year < 0 { year + 1 } else { year };
    let valid =
        year != 0 && (1..=12).contains(&month) && (1..=days_in_month(civil, month)).contains(&day);
    let days = valid.then(|| days_from_civil(civil, month, day));
    days.filter(|days| date_from_days(*days).is_some()).ok_or_else(|| {
        let message = format!("date field value out of range: {year}-{month:02}-{day:02}");
        SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message)
    })
}

/// Microseconds of hours, minutes and seconds, from this argument on.
fn make_time(call: &Call<'_>, at: usize) -> Result<i64, SqlError> {
    let (hour, minute, second) = (call.int(at), call.int(at + 1), call.float(at + 2));
    let end_of_day = hour == 24 && minute == 0 && second == 0.0;
    let valid =
        (0..24).contains(&hour) && (0..60).contains(&minute) && (0.0..=60.0).contains(&second)
            || end_of_day;
    if !valid {
        let message = format!("time field value out of range: {hour}:{minute:02}:{second:02}");
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
    }
    #[expect(clippy::cast_possible_truncation, reason = "less than a minute")]
    let micros = (second * 1e6).round() as i64;
    Ok((hour * 3600 + minute * 60) * MICROS_PER_SECOND + micros)
}

fn make_timestamp(call: &Call<'_>) -> Result<i64, SqlError> {
    let (days, time) = (make_date(call)?, make_time(call, 3)?);
    timestamp_from_parts(days, time).ok_or_else(|| out_of_range("timestamp"))
}

fn make_timestamptz(call: &Call<'_>) -> Outcome {
    let local = make_timestamp(call)?;
    let zone = match call.text(6).as_bytes() {
        _ if call.len() <= 6 => call.format.time_zone.clone(),
        // Here a bare offset counts east, as in a literal.
        [b'+' | b'-' | b'0'..=b'9', ..] => TimeZone::east(utc_offset(call.text(6))?),
        _ => TimeZone::at(call.text(6))?,
    };
    let instant = timestamp_to_timestamptz(local, &zone);
    instant.map(Value::Int).ok_or_else(|| out_of_range("timestamp"))
}

/// `timezone(zone, time)`, which is what AT TIME ZONE stands for.
fn timezone(call: &Call<'_>) -> Outcome {
    if is_infinite(call.int(1)) {
        return Ok(call.int(1).into());
    }
    let zone = match call.pg_type(0) {
        PgType::Interval => {
            let span = call.interval(0);
            if span.months != 0 || span.days != 0 {
                let message = format!(
                    "interval time zone \"{}\" must not include months or days",
                    call.shown(0)?.unwrap_or_default()
                );
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            let seconds = i32::try_from(span.nanoseconds / 1_000_000_000);
            TimeZone::east(seconds.map_err(|_| SqlError::internal("an endless offset"))?)
        }
        _ => TimeZone::at(call.text(0))?,
    };
    let there = match call.pg_type(1) {
        PgType::Timestamp => timestamp_to_timestamptz(call.int(1), &zone),
        _ => timestamptz_to_timestamp(call.int(1), &zone),
    };
    there.map(Value::Int).ok_or_else(|| out_of_range("timestamp"))
}

/// `(a, b) OVERLAPS (c, d)`: whether two periods, whose ends don't belong to them, have a time in common.
fn overlaps(call: &Call<'_>) -> Outcome {
    // A period with one unknown end starts at the other one.
    let period = |at: usize| match (call.given_int(at), call.given_int(at + 1)) {
        (Some(one), Some(other)) => Some((one.min(other), Some(one.max(other)))),
        (one, other) => one.or(other).map(|start| (start, None)),
    };
    let (Some(one), Some(other)) = (period(0), period(2)) else { return Ok(Value::Null) };
    let ((start, end), (later, later_end)) =
        if one.0 <= other.0 { (one, other) } else { (other, one) };
    Ok(match (end, later_end) {
        (Some(end), _) if start < later && later < end => true.into(),
        (Some(_), Some(_)) => (start == later).into(),
        _ => Value::Null,
    })
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of(
            "extract(text, timestamp) numeric; extract(text, date) numeric; extract(text, time) numeric; \
             extract(text, interval) numeric",
            extract,
        ),
        of("extract(text, timestamptz) numeric", extract).stable(),
        of(
            "date_part(text, timestamp) float8; date_part(text, date) float8; date_part(text, time) float8; \
             date_part(text, interval) float8",
            date_part,
        ),
        of("date_part(text, timestamptz) float8", date_part).stable(),
        of(
            "date_trunc(text, timestamp) timestamp; date_trunc(text, interval) interval; \
             date_trunc(text, timestamptz, text) timestamptz",
            date_trunc,
        ),
        of("date_trunc(text, timestamptz) timestamptz", date_trunc).stable(),
        of(
            "date_bin(interval, timestamp, timestamp) timestamp; \
             date_bin(interval, timestamptz, timestamptz) timestamptz",
            date_bin,
        ),
        of("make_date(int4, int4, int4) date", |c| make_date(c).map(Value::Int)),
        of("make_time(int4, int4, float8) time", |c| make_time(c, 0).map(Value::Int)),
        of("make_timestamp(int4, int4, int4, int4, int4, float8) timestamp", |c| {
            make_timestamp(c).map(Value::Int)
        }),
        of("make_timestamptz(int4, int4, int4, int4, int4, float8) timestamptz", make_timestamptz)
            .stable(),
        of(
            "make_timestamptz(int4, int4, int4, int4, int4, float8, text) timestamptz",
            make_timestamptz,
        ),
        of("isfinite(timestamp) bool; isfinite(timestamptz) bool", |c| {
            Ok((!is_infinite(c.int(0))).into())
        }),
        of("isfinite(date) bool", |c| Ok((!is_infinite_date(c.int(0))).into())),
        of(
            "round_seconds(timestamp, int4) timestamp; round_seconds(timestamptz, int4) timestamptz; \
             round_seconds(time, int4) time; round_seconds(interval, int4) interval; \
             round_seconds(array, int4) array",
            |c| round_seconds(c.value(0), c.pg_type(0), c.int(1)),
        ),
        // The ordering expressions of RANGE frames.
        of("finite_instant(timestamp) timestamp; finite_instant(timestamptz) timestamptz", |c| {
            finite(c.int(0)).map(Value::Int)
        }),
        of("instant_micros(timestamp) numeric; instant_micros(timestamptz) numeric", |c| {
            // No offset reaches from a finite timestamp to an infinite one.
            let stretch = if is_infinite(c.int(0)) { 1 << 20 } else { 1 };
            Ok(BigDecimal::from(i128::from(c.int(0)) * stretch).into())
        }),
        of("isfinite(interval) bool", |_| Ok(true.into())),
        of(
            "timezone(text, timestamp) timestamptz; timezone(text, timestamptz) timestamp; \
             timezone(interval, timestamp) timestamptz; timezone(interval, timestamptz) timestamp",
            timezone,
        ),
        of(
            "overlaps(timestamptz, timestamptz, timestamptz, timestamptz) bool; \
             overlaps(timestamp, timestamp, timestamp, timestamp) bool; \
             overlaps(time, time, time, time) bool",
            overlaps,
        )
        .lenient(),
    ]
}

/// Year, month and day of a local time, and what is left of its day.
fn taken_apart(local: i64) -> ((i64, i64, i64), i64) {
    (civil_from_days(local.div_euclid(MICROS_PER_DAY)), local.rem_euclid(MICROS_PER_DAY))
}
