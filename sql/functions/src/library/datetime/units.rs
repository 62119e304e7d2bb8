//! The fields of dates, times and intervals, by name.

use bigdecimal::BigDecimal;
use datafusion::arrow::array::types::IntervalMonthDayNano;
use meridian_sql_types::calendar::{MICROS_PER_DAY, MICROS_PER_SECOND, days_from_civil};
use meridian_sql_types::numeric::unconstrained;
use meridian_sql_types::to_char::datetime::iso_week;
use meridian_sql_types::{PgType, SqlError, SqlState, interval};

use super::taken_apart;

const MINUTE: i64 = 60 * MICROS_PER_SECOND;
const HOUR: i64 = 60 * MINUTE;
/// From 4714-11-24 BC to 1970-01-01.
const JULIAN_EPOCH: i64 = 2_440_588;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Microseconds,
    Milliseconds,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
    Century,
    Millennium,
    Epoch,
    Dow,
    Isodow,
    Doy,
    Isoyear,
    Julian,
    Timezone,
    TimezoneHour,
    TimezoneMinute,
}

/// A number without a fraction.
fn whole(value: i64) -> BigDecimal {
    BigDecimal::from(value)
}

/// Microseconds as seconds or milliseconds.
fn behind_point(micros: i64, digits: i64) -> BigDecimal {
    BigDecimal::new(micros.into(), digits)
}

/// The years from 1 on, or before 0, in parts of so many.
fn counted(year: i64, years: i64) -> i64 {
    if year > 0 { (year + years - 1) / years } else { -((years - 1 - (year - 1)) / years) }
}

impl Unit {
    pub(super) fn parse(name: &str, of: PgType) -> Result<Self, SqlError> {
        Ok(match name.trim().to_ascii_lowercase().as_str() {
            "microseconds" | "microsecond" | "us" | "usec" | "usecs" | "usecond" | "useconds" => {
                Self::Microseconds
            }
            "milliseconds" | "millisecond" | "ms" | "msec" | "msecs" | "msecond" | "mseconds" => {
                Self::Milliseconds
            }
            "second" | "seconds" | "s" | "sec" | "secs" => Self::Second,
            "minute" | "minutes" | "m" | "min" | "mins" => Self::Minute,
            "hour" | "hours" | "h" | "hr" | "hrs" => Self::Hour,
            "day" | "days" | "d" => Self::Day,
            "week" | "weeks" | "w" => Self::Week,
            "month" | "months" | "mon" | "mons" => Self::Month,
            "quarter" | "qtr" => Self::Quarter,
            "year" | "years" | "y" | "yr" | "yrs" => Self::Year,
            "decade" | "decades" | "dec" | "decs" => Self::Decade,
            "century" | "centuries" | "c" | "cent" => Self::Century,
            "millennium" | "millennia" | "mil" | "mils" => Self::Millennium,
            "epoch" => Self::Epoch,
            "dow" => Self::Dow,
            "isodow" => Self::Isodow,
            "doy" => Self::Doy,
            "isoyear" => Self::Isoyear,
            "julian" | "j" | "jd" => Self::Julian,
            "timezone" => Self::Timezone,
            "timezone_hour" | "timezone_h" => Self::TimezoneHour,
            "timezone_minute" | "timezone_m" => Self::TimezoneMinute,
            _ => {
                let (name, of) = (name.to_lowercase(), of.display_name());
                let message = format!("unit \"{name}\" not recognized for type {of}");
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
        })
    }

    pub(super) fn unsupported(name: &str, of: PgType) -> SqlError {
        let (name, of) = (name.to_lowercase(), of.display_name());
        SqlError::unsupported(format!("unit \"{name}\" not supported for type {of}"))
    }

    /// Whether it is less than a day.
    pub(super) fn is_of_time(self) -> bool {
        use Unit as U;
        matches!(self, U::Microseconds | U::Milliseconds | U::Second | U::Minute | U::Hour)
            || matches!(self, U::Timezone | U::TimezoneHour | U::TimezoneMinute)
    }

    /// Whether it grows without bound, so that it is infinite for an infinite timestamp.
    pub(super) fn grows(self) -> bool {
        use Unit as U;
        matches!(self, U::Year | U::Decade | U::Century | U::Millennium)
            || matches!(self, U::Epoch | U::Isoyear | U::Julian)
    }

    /// What a time of day and an interval have in common.
    fn of_clock(self, micros: i64) -> Option<BigDecimal> {
        Some(match self {
            Self::Microseconds => whole(micros % MINUTE),
            Self::Milliseconds => behind_point(micros % MINUTE, 3),
            Self::Second => behind_point(micros % MINUTE, 6),
            Self::Minute => whole(micros / MINUTE % 60),
            Self::Hour => whole(micros / HOUR),
            _ => return None,
        })
    }

    pub(super) fn of_time(self, micros: i64) -> Option<BigDecimal> {
        match self {
            Self::Epoch => Some(behind_point(micros, 6)),
            unit => unit.of_clock(micros),
        }
    }

    /// Of a local time, so many seconds east of Greenwich.
    pub(super) fn of_instant(
        self,
        local: i64,
        offset: i32,
    ) -> Result<Option<BigDecimal>, SqlError> {
        let ((year, month, day), time) = taken_apart(local);
        let (days, offset) = (local.div_euclid(MICROS_PER_DAY), i64::from(offset));
        Ok(Some(match self {
            Self::Day => whole(day),
            Self::Week => whole(iso_week(days).1),
            Self::Month => whole(month),
            Self::Quarter => whole((month + 2) / 3),
            // There is no year 0.
            Self::Year => whole(if year > 0 { year } else { year - 1 }),
            Self::Decade => whole(year.div_euclid(10)),
            Self::Century => whole(counted(year, 100)),
            Self::Millennium => whole(counted(year, 1000)),
            Self::Epoch => behind_point(local - offset * MICROS_PER_SECOND, 6),
            Self::Dow => whole((days + 4).rem_euclid(7)),
            Self::Isodow => whole((days + 3).rem_euclid(7) + 1),
            Self::Doy => whole(days - days_from_civil(year, 1, 1) + 1),
            Self::Isoyear => {
                let year = iso_week(days).0;
                whole(if year > 0 { year } else { year - 1 })
            }
            Self::Julian => {
                let fraction =
                    unconstrained::quotient(&behind_point(time, 0), &whole(MICROS_PER_DAY))?;
                let scale = fraction.fractional_digit_count();
                (whole(days + JULIAN_EPOCH) + fraction).with_scale(scale)
            }
            Self::Timezone => whole(offset),
            Self::TimezoneHour => whole(offset / 3600),
            Self::TimezoneMinute => whole(offset / 60 % 60),
            unit => return Ok(unit.of_clock(time)),
        }))
    }

    pub(super) fn of_interval(
        self,
        span: IntervalMonthDayNano,
    ) -> Result<Option<BigDecimal>, SqlError> {
        let (years, months) = (i64::from(span.months / 12), i64::from(span.months % 12));
        let (days, time) = (i64::from(span.days), interval::micros(span));
        Ok(Some(match self {
            Self::Day => whole(days),
            Self::Month => whole(months),
            Self::Quarter => whole(months / 3 + 1),
            Self::Year => whole(years),
            Self::Decade => whole(years / 10),
            Self::Century => whole(years / 100),
            Self::Millennium => whole(years / 1000),
            Self::Epoch => {
                // A year has 365.25 days here, a month 30.
                let quarters = i128::from(years * 1461 + (months * 30 + days) * 4);
                let micros = quarters * i128::from(MICROS_PER_DAY / 4) + i128::from(time);
                BigDecimal::new(micros.into(), 6)
            }
            unit => return Ok(unit.of_clock(time)),
        }))
    }

    /// A local time without what is smaller than this.
    pub(super) fn floor(self, local: i64) -> Option<i64> {
        let ((year, month, _), _) = taken_apart(local);
        let days = local.div_euclid(MICROS_PER_DAY);
        let first = |year, month| days_from_civil(year, month, 1) * MICROS_PER_DAY;
        Some(match self {
            Self::Microseconds => local,
            Self::Milliseconds => local - local.rem_euclid(1000),
            Self::Second => local - local.rem_euclid(MICROS_PER_SECOND),
            Self::Minute => local - local.rem_euclid(MINUTE),
            Self::Hour => local - local.rem_euclid(HOUR),
            Self::Day => days * MICROS_PER_DAY,
            Self::Week => (days - (days + 3).rem_euclid(7)) * MICROS_PER_DAY,
            Self::Month => first(year, month),
            Self::Quarter => first(year, (month - 1) / 3 * 3 + 1),
            Self::Year => first(year, 1),
            Self::Decade => first(year.div_euclid(10) * 10, 1),
            Self::Century => first((year - 1).div_euclid(100) * 100 + 1, 1),
            Self::Millennium => first((year - 1).div_euclid(1000) * 1000 + 1, 1),
            _ => return None,
        })
    }

    /// The same of an interval.
    pub(super) fn floor_of_interval(
        self,
        span: IntervalMonthDayNano,
    ) -> Option<Result<IntervalMonthDayNano, SqlError>> {
        let time = interval::micros(span);
        let (months, days, time) = match self {
            Self::Microseconds => (span.months, span.days, time),
            Self::Milliseconds => (span.months, span.days, time - time % 1000),
            Self::Second => (span.months, span.days, time - time % MICROS_PER_SECOND),
            Self::Minute => (span.months, span.days, time - time % MINUTE),
            Self::Hour => (span.months, span.days, time - time % HOUR),
            Self::Day => (span.months, span.days, 0),
            Self::Month => (span.months, 0, 0),
            Self::Quarter => (span.months / 3 * 3, 0, 0),
            Self::Year => (span.months / 12 * 12, 0, 0),
            Self::Decade => (span.months / 120 * 120, 0, 0),
            Self::Century => (span.months / 1200 * 1200, 0, 0),
            Self::Millennium => (span.months / 12_000 * 12_000, 0, 0),
            _ => return None,
        };
        Some(interval::from_parts(months, days, time))
    }
}
