//! Writes dates and timestamps in the output style of `DateStyle`.

use bytes::{BufMut, BytesMut};

use super::{DateOrder, DateOutput, SessionFormat};
use crate::calendar::{
    self, DATE_INFINITY, DATE_NEGATIVE_INFINITY, MICROS_PER_DAY, MICROS_PER_SECOND,
    TIMESTAMP_INFINITY, TIMESTAMP_NEGATIVE_INFINITY, civil_from_days,
};

const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// From the weekday of 1970-01-01.
const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];

/// The year as it is shown, month, day, and what follows for the era.
fn civil(days: i64) -> (i64, i64, i64, &'static str) {
    let (year, month, day) = civil_from_days(days);
    if year > 0 { (year, month, day, "") } else { (1 - year, month, day, " BC") }
}

/// A date in a style other than ISO, without its era.
fn numeric(days: i64, session: &SessionFormat) -> String {
    let (year, month, day, _) = civil(days);
    let separator = match session.date_output() {
        DateOutput::German => '.',
        DateOutput::Sql => '/',
        _ => '-',
    };
    let (first, second) = if separator == '.' || session.date_order() == DateOrder::Dmy {
        (day, month)
    } else {
        (month, day)
    };
    format!("{first:02}{separator}{second:02}{separator}{year:04}")
}

pub(crate) fn write_date(date: i32, session: &SessionFormat, out: &mut BytesMut) {
    if session.date_output() == DateOutput::Iso
        || matches!(date, DATE_INFINITY | DATE_NEGATIVE_INFINITY)
    {
        return calendar::write_date(date, out);
    }
    out.put_slice((numeric(date.into(), session) + civil(date.into()).3).as_bytes());
}

/// A `zoned` timestamp is written in the session's time zone.
pub(crate) fn write_timestamp(
    micros: i64,
    zoned: bool,
    session: &SessionFormat,
    out: &mut BytesMut,
) {
    let offset = zoned.then(|| session.time_zone.offset_at(micros));
    if session.date_output() == DateOutput::Iso
        || matches!(micros, TIMESTAMP_INFINITY | TIMESTAMP_NEGATIVE_INFINITY)
    {
        return calendar::write_timestamp(micros, offset, out);
    }
    let time =
        micros.rem_euclid(MICROS_PER_DAY) + i64::from(offset.unwrap_or(0)) * MICROS_PER_SECOND;
    let days = micros.div_euclid(MICROS_PER_DAY) + time.div_euclid(MICROS_PER_DAY);
    let (year, month, day, era) = civil(days);
    let (before, after) = if session.date_output() == DateOutput::Postgres {
        let name =
            |names: &[&'static str], place: i64| names[usize::try_from(place).unwrap_or_default()];
        let (weekday, month) = (name(&WEEKDAYS, days.rem_euclid(7)), name(&MONTHS, month - 1));
        let date = if session.date_order() == DateOrder::Dmy {
            format!("{day:02} {month}")
        } else {
            format!("{month} {day:02}")
        };
        (format!("{weekday} {date} "), format!(" {year:04}"))
    } else {
        (numeric(days, session) + " ", String::new())
    };
    out.put_slice(before.as_bytes());
    calendar::write_time(time.rem_euclid(MICROS_PER_DAY), out);
    let zone = if zoned {
        format!(" {}", session.time_zone.abbreviation_at(micros))
    } else {
        String::new()
    };
    out.put_slice([&after, &zone, era].concat().as_bytes());
}
