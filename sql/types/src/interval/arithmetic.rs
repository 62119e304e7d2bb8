//! Interval arithmetic: `age`, justification and multiplication.
//!
//! Source: `timestamp_age`, `interval_justify_*` and `interval_mul` in `src/backend/utils/adt/timestamp.c`.

use datafusion::arrow::array::types::IntervalMonthDayNano;

use super::{DAYS_PER_MONTH, from_parts, micros, out_of_range};
use crate::calendar::{MICROS_PER_DAY, civil_from_days, days_in_month};
use crate::error::SqlError;

fn narrow(value: i64) -> Result<i32, SqlError> {
    i32::try_from(value).map_err(|_| out_of_range())
}

/// The sum of two intervals, part by part.
///
/// # Errors
/// On overflow.
pub fn sum(
    one: IntervalMonthDayNano,
    other: IntervalMonthDayNano,
) -> Result<IntervalMonthDayNano, SqlError> {
    let months = narrow(i64::from(one.months) + i64::from(other.months))?;
    let days = narrow(i64::from(one.days) + i64::from(other.days))?;
    from_parts(months, days, micros(one) + micros(other))
}

/// The difference of two intervals, part by part.
///
/// # Errors
/// On overflow.
pub fn difference(
    one: IntervalMonthDayNano,
    other: IntervalMonthDayNano,
) -> Result<IntervalMonthDayNano, SqlError> {
    let months = narrow(i64::from(one.months) - i64::from(other.months))?;
    let days = narrow(i64::from(one.days) - i64::from(other.days))?;
    from_parts(months, days, micros(one) - micros(other))
}

/// The years, months, days and time from one local time to another.
///
/// # Errors
/// On overflow.
pub fn age(to: i64, from: i64) -> Result<IntervalMonthDayNano, SqlError> {
    let (later, earlier, negative) = if to >= from { (to, from, false) } else { (from, to, true) };
    let parts =
        |at: i64| (civil_from_days(at.div_euclid(MICROS_PER_DAY)), at.rem_euclid(MICROS_PER_DAY));
    let (((y2, m2, d2), t2), ((y1, m1, d1), t1)) = (parts(later), parts(earlier));
    let (mut months, mut days, mut time) = ((y2 - y1) * 12 + m2 - m1, d2 - d1, t2 - t1);
    if time < 0 {
        time += MICROS_PER_DAY;
        days -= 1;
    }
    if days < 0 {
        // Those of the month that the earlier time is in.
        days += days_in_month(y1, m1);
        months -= 1;
    }
    let sign = if negative { -1 } else { 1 };
    from_parts(narrow(months * sign)?, narrow(days * sign)?, time * sign)
}

/// Converts each 24 hours to a day.
///
/// # Errors
/// On overflow.
pub fn justify_hours(span: IntervalMonthDayNano) -> Result<IntervalMonthDayNano, SqlError> {
    let mut time = micros(span);
    let mut days = i64::from(span.days) + time / MICROS_PER_DAY;
    time %= MICROS_PER_DAY;
    if days > 0 && time < 0 {
        (days, time) = (days - 1, time + MICROS_PER_DAY);
    } else if days < 0 && time > 0 {
        (days, time) = (days + 1, time - MICROS_PER_DAY);
    }
    from_parts(span.months, narrow(days)?, time)
}

/// Converts each 30 days to a month.
///
/// # Errors
/// On overflow.
pub fn justify_days(span: IntervalMonthDayNano) -> Result<IntervalMonthDayNano, SqlError> {
    let mut months = i64::from(span.months) + i64::from(span.days / DAYS_PER_MONTH);
    let mut days = span.days % DAYS_PER_MONTH;
    if months > 0 && days < 0 {
        (months, days) = (months - 1, days + DAYS_PER_MONTH);
    } else if months < 0 && days > 0 {
        (months, days) = (months + 1, days - DAYS_PER_MONTH);
    }
    from_parts(narrow(months)?, days, micros(span))
}

/// Justifies hours and days, and gives all parts the same sign.
///
/// # Errors
/// On overflow.
pub fn justify(span: IntervalMonthDayNano) -> Result<IntervalMonthDayNano, SqlError> {
    let month = i64::from(DAYS_PER_MONTH);
    let mut time = micros(span);
    let mut days = i64::from(span.days) + time / MICROS_PER_DAY;
    time %= MICROS_PER_DAY;
    let mut months = i64::from(span.months) + days / month;
    days %= month;
    if months > 0 && (days < 0 || days == 0 && time < 0) {
        (months, days) = (months - 1, days + month);
    } else if months < 0 && (days > 0 || days == 0 && time > 0) {
        (months, days) = (months + 1, days - month);
    }
    if days > 0 && time < 0 {
        (days, time) = (days - 1, time + MICROS_PER_DAY);
    } else if days < 0 && time > 0 {
        (days, time) = (days + 1, time - MICROS_PER_DAY);
    }
    from_parts(narrow(months)?, narrow(days)?, time)
}

/// Multiplied or divided, which `scale` does to each part; what is left of a month are days, of a day hours.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    reason = "checked right here"
)]
///
/// # Errors
/// On overflow.
pub fn scaled(
    span: IntervalMonthDayNano,
    scale: impl Fn(f64) -> f64,
) -> Result<IntervalMonthDayNano, SqlError> {
    let whole = |value: f64| -> Result<i64, SqlError> {
        if value.abs() < 9.2e18 { Ok(value as i64) } else { Err(out_of_range()) }
    };
    let tidy = |value: f64| (value * 1e6).round_ties_even() / 1e6;
    let (months, days) = (scale(span.months.into()), scale(span.days.into()));
    let rest_of_months = tidy(months.fract() * f64::from(DAYS_PER_MONTH));
    let mut rest = tidy((days.fract() + rest_of_months.fract()) * 86_400.0);
    let mut all_days = whole(days)? + whole(rest_of_months)?;
    if rest.abs() >= 86_400.0 {
        all_days += whole(rest / 86_400.0)?;
        rest %= 86_400.0;
    }
    let time = (scale(micros(span) as f64) + rest * 1e6).round_ties_even();
    from_parts(narrow(whole(months)?)?, narrow(all_days)?, whole(time)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(months: i32, days: i32, hours: i64) -> IntervalMonthDayNano {
        IntervalMonthDayNano::new(months, days, hours * 3_600_000_000_000)
    }

    // What PostgreSQL 15 answers.
    #[test]
    fn spans_are_what_postgresql_makes_of_them() {
        let day = |days: i64| days * MICROS_PER_DAY;
        // 2024-03-01 and 2023-01-15.
        assert_eq!(age(day(19_783), day(19_372)).unwrap(), span(13, 17, 0));
        assert_eq!(age(day(19_372), day(19_783)).unwrap(), span(-13, -17, 0));
        assert_eq!(justify_hours(span(0, 0, 27)).unwrap(), span(0, 1, 3));
        assert_eq!(justify_days(span(0, 35, 0)).unwrap(), span(1, 5, 0));
        assert_eq!(justify(span(1, 0, -1)).unwrap(), span(0, 29, 23));
        assert_eq!(
            scaled(span(1, 1, 1), |part| part * 1.5).unwrap(),
            IntervalMonthDayNano::new(1, 16, 13 * 3_600_000_000_000 + 1_800_000_000_000)
        );
        assert_eq!(scaled(span(49, 0, 0), |part| part / 49.0).unwrap(), span(1, 0, 0));
    }
}
