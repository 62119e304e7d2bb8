//! Template patterns for dates and times.

use std::fmt::Write as _;

use crate::calendar::{
    MICROS_PER_DAY, MICROS_PER_SECOND, civil_from_days, days_from_civil, days_in_month,
};
use crate::error::{SqlError, SqlState};

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

const DAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
const ROMAN: [&str; 12] =
    ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];

/// The patterns, the longer ones first where one begins with another.
const PATTERNS: [&str; 73] = [
    "Y,YYY", "YYYY", "YYY", "YY", "Y", "IYYY", "IYY", "IY", "IDDD", "ID", "IW", "I", "MONTH",
    "Month", "month", "MON", "Mon", "mon", "MM", "MI", "MS", "DAY", "Day", "day", "DDD", "DD",
    "DY", "Dy", "dy", "D", "HH24", "HH12", "HH", "SSSSS", "SSSS", "SS", "US", "FF1", "FF2", "FF3",
    "FF4", "FF5", "FF6", "A.M.", "P.M.", "a.m.", "p.m.", "AM", "PM", "am", "pm", "B.C.", "A.D.",
    "b.c.", "a.d.", "BC", "AD", "bc", "ad", "CC", "WW", "W", "Q", "RM", "rm", "J", "TZH", "TZM",
    "TZ", "tzh", "tzm", "tz", "OF",
];

enum Piece<'p> {
    /// As it stands.
    Literal(char),
    /// A pattern, without padding, with an ordinal's ending in upper or lower case.
    Field(&'static str, bool, Option<bool>),
    Quoted(&'p str),
}

/// Takes a text of patterns apart.
fn pieces(format: &str) -> Vec<Piece<'_>> {
    let (mut rest, mut pieces) = (format, Vec::new());
    while let Some(first) = rest.chars().next() {
        if first == '"' {
            let inside = &rest[1..];
            let end = inside.find('"').unwrap_or(inside.len());
            pieces.push(Piece::Quoted(&inside[..end]));
            rest = inside.get(end + 1..).unwrap_or_default();
            continue;
        }
        // Without padding: all, or names only, which TM wants in the language of the session.
        let (fill, names) = match rest.get(..2) {
            Some("FM" | "fm") => (true, true),
            Some("TM" | "tm") => (false, true),
            _ => (false, false),
        };
        let after = if names { &rest[2..] } else { rest };
        // But for names, whose case says how they are written, case doesn't matter.
        let upper: String = after.chars().take(5).collect::<String>().to_ascii_uppercase();
        let found = PATTERNS.iter().find(|pattern| after.starts_with(**pattern));
        let found = found.or_else(|| PATTERNS.iter().find(|pattern| upper.starts_with(**pattern)));
        match found {
            Some(pattern) => {
                let after = &after[pattern.len()..];
                let (ordinal, ending) = match after.get(..2) {
                    Some("TH") => (Some(true), 2),
                    Some("th") => (Some(false), 2),
                    // "Spelled", which PostgreSQL reads and ignores.
                    Some("SP") => (None, 2),
                    _ => (None, 0),
                };
                let is_name =
                    ["month", "day"].iter().any(|name| pattern.eq_ignore_ascii_case(name));
                pieces.push(Piece::Field(pattern, fill || names && is_name, ordinal));
                rest = &after[ending..];
            }
            None if names => rest = after,
            None => {
                pieces.push(Piece::Literal(first));
                rest = &rest[first.len_utf8()..];
            }
        }
    }
    pieces
}

fn unsupported(pattern: &str) -> SqlError {
    SqlError::unsupported(format!("formatting field \"{pattern}\" is not supported here"))
}

/// The ending of an ordinal number.
pub(super) fn ending(number: i64) -> &'static str {
    match ((number % 100).abs(), (number % 10).abs()) {
        (11..=13, _) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
        _ => "th",
    }
}

/// The ISO year of a day, and its week there.
#[must_use]
pub fn iso_week(days: i64) -> (i64, i64) {
    // The week belongs to the year that its Thursday is in.
    let thursday = days - (days + 3).rem_euclid(7) + 3;
    let (year, ..) = civil_from_days(thursday);
    (year, (thursday - days_from_civil(year, 1, 1)) / 7 + 1)
}

/// A local time, taken apart.
struct Parts<'z> {
    year: i64,
    month: i64,
    day: i64,
    days: i64,
    seconds: i64,
    /// Microseconds.
    fraction: i64,
    offset: i32,
    zone: &'z str,
    /// An interval's, which counts years and months from zero.
    span: bool,
}

/// A number with its least width, or text.
type Shown = Result<(i64, usize), String>;

impl Parts<'_> {
    fn century(&self) -> i64 {
        match self.year {
            year if self.span => year / 100,
            year @ 1.. => (year - 1) / 100 + 1,
            year => year / 100 - 1,
        }
    }

    /// PostgreSQL's `date2j`, which it also applies to the fields of an interval.
    fn julian_day(&self) -> i64 {
        let (year, month) = match self.month {
            month @ 3.. => (self.year + 4800, month + 1),
            month => (self.year + 4799, month + 13),
        };
        let century = year / 100;
        year * 365 - 32_167 + year / 4 - century + century / 4 + 7834 * month / 256 + self.day
    }

    /// What a pattern stands for, `fill` without padding.
    fn show(&self, pattern: &str, fill: bool) -> Result<Shown, SqlError> {
        let Self { year, month, day, days, seconds, fraction, offset, zone, span } = *self;
        let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        // The calendar has no year 0.
        let without_zero = |year: i64| if year > 0 || span { year } else { 1 - year };
        let shown_year = without_zero(year);
        let day_of_year = if span { days } else { days - days_from_civil(year, 1, 1) + 1 };
        let weekday = (days + 4).rem_euclid(7);
        let (iso_year, week) = iso_week(days);
        let iso_year = without_zero(iso_year);
        let name = |names: &[&str], at: i64| names[usize::try_from(at).unwrap_or(0)].to_owned();
        let number = |value: i64, width: usize| Ok((value, width));
        // The sign of a negative field does not take the place of a digit.
        let signed = |field: i64, value, width| number(value, width + usize::from(field < 0));
        let text =
            |text: String, width: usize| Err(if fill { text } else { format!("{text:<width$}") });
        // The months of a negative interval count back from December.
        let roman =
            name(&ROMAN, (month - i64::from(month > 0 || year >= 0 && month == 0)).rem_euclid(12));
        let half = if hour % 24 < 12 { "AM" } else { "PM" };
        let era = if year > 0 { "AD" } else { "BC" };
        let dotted = |short: &str| format!("{}.{}.", &short[..1], &short[1..]);
        Ok(match pattern {
            "Y,YYY" => number(shown_year, 0),
            "YYYY" => signed(shown_year, shown_year, 4),
            "YYY" => signed(shown_year, shown_year % 1000, 3),
            "YY" => signed(shown_year, shown_year % 100, 2),
            "Y" => number(shown_year % 10, 1),
            "IYYY" => number(iso_year, 4),
            "IYY" => number(iso_year % 1000, 3),
            "IY" => number(iso_year % 100, 2),
            "I" => number(iso_year % 10, 1),
            "IDDD" => number((week - 1) * 7 + (days + 3).rem_euclid(7) + 1, 3),
            "ID" => number((days + 3).rem_euclid(7) + 1, 1),
            "IW" => number(week, 2),
            "MONTH" => text(name(&MONTHS, month - 1).to_uppercase(), 9),
            "Month" => text(name(&MONTHS, month - 1), 9),
            "month" => text(name(&MONTHS, month - 1).to_lowercase(), 9),
            "MON" => Err(name(&MONTHS, month - 1)[..3].to_uppercase()),
            "Mon" => Err(name(&MONTHS, month - 1)[..3].to_owned()),
            "mon" => Err(name(&MONTHS, month - 1)[..3].to_lowercase()),
            "MM" => signed(month, month, 2),
            "DAY" => text(name(&DAYS, weekday).to_uppercase(), 9),
            "Day" => text(name(&DAYS, weekday), 9),
            "day" => text(name(&DAYS, weekday).to_lowercase(), 9),
            "DY" => Err(name(&DAYS, weekday)[..3].to_uppercase()),
            "Dy" => Err(name(&DAYS, weekday)[..3].to_owned()),
            "dy" => Err(name(&DAYS, weekday)[..3].to_lowercase()),
            "DDD" => number(day_of_year, 3),
            "DD" => number(day, 2),
            "D" => number(weekday + 1, 1),
            "HH24" => signed(hour, hour, 2),
            "HH12" | "HH" => signed(hour, if hour % 12 == 0 { 12 } else { hour % 12 }, 2),
            "MI" => signed(minute, minute, 2),
            "SS" => signed(second, second, 2),
            "SSSSS" | "SSSS" => number(seconds, 1),
            "MS" | "FF3" => number(fraction / 1000, 3),
            "US" | "FF6" => number(fraction, 6),
            "FF1" => number(fraction / 100_000, 1),
            "FF2" => number(fraction / 10_000, 2),
            "FF4" => number(fraction / 100, 4),
            "FF5" => number(fraction / 10, 5),
            "AM" | "PM" => Err(half.to_owned()),
            "am" | "pm" => Err(half.to_lowercase()),
            "A.M." | "P.M." => Err(dotted(half)),
            "a.m." | "p.m." => Err(dotted(half).to_lowercase()),
            "BC" | "AD" => Err(era.to_owned()),
            "bc" | "ad" => Err(era.to_lowercase()),
            "B.C." | "A.D." => Err(dotted(era)),
            "b.c." | "a.d." => Err(dotted(era).to_lowercase()),
            "CC" => signed(self.century(), self.century(), 2),
            "WW" => number((day_of_year - 1) / 7 + 1, 2),
            "W" => number((day - 1) / 7 + 1, 1),
            "Q" if month == 0 => Err(String::new()),
            "Q" => number((month - 1) / 3 + 1, 1),
            "RM" | "rm" if span && month == 0 && year == 0 => Err(String::new()),
            "RM" => text(roman, 4),
            "rm" => text(roman.to_lowercase(), 4),
            "J" => number(self.julian_day(), 1),
            "TZ" => Err(zone.to_owned()),
            "tz" => Err(zone.to_lowercase()),
            "TZH" | "tzh" => Err(format!("{}{:02}", sign(offset), offset.abs() / 3600)),
            "TZM" | "tzm" => number((offset.abs() / 60 % 60).into(), 2),
            "OF" => {
                let minutes = offset.abs() / 60 % 60;
                let minutes = if minutes == 0 { String::new() } else { format!(":{minutes:02}") };
                Err(format!("{}{:02}{minutes}", sign(offset), offset.abs() / 3600))
            }
            other => return Err(unsupported(other)),
        })
    }
}

/// A local time in microseconds since 1970 by patterns. `zone` is the offset in seconds and the name of the
/// zone, if it has one.
///
/// # Errors
/// For an unsupported pattern.
pub fn to_char(micros: i64, zone: Option<(i32, &str)>, format: &str) -> Result<String, SqlError> {
    let (days, time) = (micros.div_euclid(MICROS_PER_DAY), micros.rem_euclid(MICROS_PER_DAY));
    let (year, month, day) = civil_from_days(days);
    let (seconds, fraction) = (time / MICROS_PER_SECOND, time % MICROS_PER_SECOND);
    let (offset, zone) = zone.unwrap_or((0, ""));
    shown(&Parts { year, month, day, days, seconds, fraction, offset, zone, span: false }, format)
}

/// Formats the months, days and microseconds of an interval.
///
/// # Errors
/// For a pattern that is unsupported or does not apply to intervals.
pub fn span_to_char(
    (months, days, micros): (i32, i32, i64),
    format: &str,
) -> Result<String, SqlError> {
    let (year, month, day) = (i64::from(months / 12), i64::from(months % 12), i64::from(days));
    let (seconds, fraction) = (micros / MICROS_PER_SECOND, micros % MICROS_PER_SECOND);
    let (days, offset, zone, span) = (i64::from(months) * 30 + day, 0, "", true);
    shown(&Parts { year, month, day, days, seconds, fraction, offset, zone, span }, format)
}

/// Whether a pattern has no meaning for an interval.
fn needs_calendar(pattern: &str) -> bool {
    let patterns = "MONTH MON DAY DY D ID BC AD B.C. A.D. TZ TZH TZM OF";
    patterns.split(' ').any(|known| known.eq_ignore_ascii_case(pattern))
}

fn shown(parts: &Parts<'_>, format: &str) -> Result<String, SqlError> {
    let mut out = String::new();
    for piece in pieces(format) {
        let (pattern, fill, ordinal) = match piece {
            Piece::Literal(literal) => {
                out.push(literal);
                continue;
            }
            Piece::Quoted(text) => {
                out.push_str(text);
                continue;
            }
            Piece::Field(pattern, fill, ordinal) => (pattern, fill, ordinal),
        };
        if parts.span && needs_calendar(pattern) {
            let message = "invalid format specification for an interval value";
            return Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message)
                .hint("Intervals are not tied to specific calendar dates."));
        }
        if parts.span && pattern.starts_with(['I', 'i']) {
            return Err(SqlError::unsupported("ISO week fields of an interval are not supported"));
        }
        match parts.show(pattern, fill)? {
            Ok((number, width)) => {
                let width = if fill { 0 } else { width };
                // Writing to a string doesn't fail.
                let _ = match pattern {
                    "Y,YYY" => write!(out, "{},{:03}", number / 1000, number % 1000),
                    _ => write!(out, "{number:0width$}"),
                };
                match ordinal {
                    Some(true) => out.push_str(&ending(number).to_uppercase()),
                    Some(false) => out.push_str(ending(number)),
                    None => {}
                }
            }
            Err(text) => out.push_str(&text),
        }
    }
    Ok(out)
}

fn sign(offset: i32) -> char {
    if offset < 0 { '-' } else { '+' }
}

/// Patterns that don't stand for digits.
const WORDS: [&str; 17] = [
    "MONTH", "MON", "DAY", "DY", "AM", "PM", "A.M.", "P.M.", "BC", "AD", "B.C.", "A.D.", "RM",
    "TZ", "TZH", "TZM", "OF",
];

/// Takes one of these words from the beginning of a text, in any case; which.
fn take_word(rest: &mut &str, pattern: &str, words: &[&str]) -> Result<usize, SqlError> {
    let is_it =
        |word: &str| rest.get(..word.len()).is_some_and(|given| given.eq_ignore_ascii_case(word));
    let Some(found) = words.iter().position(|word| is_it(word)) else {
        let given = rest.split(char::is_whitespace).next().unwrap_or_default();
        let message = format!("invalid value \"{given}\" for \"{pattern}\"");
        return Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message)
            .detail("The given value did not match any of the allowed values for this field."));
    };
    *rest = &rest[words[found].len()..];
    Ok(found)
}

/// Takes a number from the beginning of a text, exactly as long as its pattern if it is `bounded`.
fn take_number(
    rest: &mut &str,
    pattern: &str,
    width: usize,
    bounded: bool,
) -> Result<i64, SqlError> {
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    let (taken, after) = rest.split_at(if bounded { digits.min(width) } else { digits });
    if taken.is_empty() || bounded && taken.len() < width {
        let given: String = rest.chars().take(width).collect();
        let message = format!("invalid value \"{given}\" for \"{pattern}\"");
        return Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message).detail(match taken
            .len()
        {
            0 => "Value must be an integer.".to_owned(),
            given => {
                format!("Field requires {width} characters, but only {given} could be parsed.")
            }
        }));
    }
    let number: i32 = taken.parse().map_err(|_| {
        let message = format!("value for \"{pattern}\" in source string is out of range");
        SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message)
            .detail("Value must be in the range -2147483648 to 2147483647.")
    })?;
    *rest = after;
    Ok(number.into())
}

/// What has been read of a date and a time.
struct Read {
    year: Option<i64>,
    month: i64,
    day: i64,
    day_of_year: Option<i64>,
    hour: i64,
    minute: i64,
    second: i64,
    micros: i64,
    /// On the 12-hour clock.
    afternoon: Option<bool>,
    before_christ: bool,
    /// Of the zone, in seconds.
    offset: Option<i32>,
}

impl Read {
    /// The field that a pattern sets, as one of its patterns, and that field's value.
    fn field(&self, pattern: &str) -> Option<(&'static str, i64)> {
        Some(match pattern.to_ascii_uppercase().as_str() {
            "YYYY" | "YY" => ("YYYY", self.year?),
            "MM" | "MON" | "MONTH" => ("MM", self.month),
            "DD" => ("DD", self.day),
            "DDD" => ("DDD", self.day_of_year?),
            "HH24" | "HH12" | "HH" => ("HH", self.hour),
            "MI" => ("MI", self.minute),
            "SS" => ("SS", self.second),
            _ => return None,
        })
    }

    /// Takes what a pattern stands for from the beginning of a text.
    fn take(&mut self, rest: &mut &str, pattern: &str, bounded: bool) -> Result<(), SqlError> {
        let number = |rest: &mut &str, width| take_number(rest, pattern, width, bounded);
        let month = |at: usize| i64::try_from(at + 1).unwrap_or(1);
        match pattern {
            "YYYY" => self.year = Some(number(rest, 4)?),
            "YY" => {
                let short = number(rest, 2)?;
                self.year = Some(match short {
                    0..70 => short + 2000,
                    70..100 => short + 1900,
                    whole => whole,
                });
            }
            "MM" => self.month = number(rest, 2)?,
            "DD" => self.day = number(rest, 2)?,
            "DDD" => self.day_of_year = Some(number(rest, 3)?),
            "HH24" => self.hour = number(rest, 2)?,
            "HH12" | "HH" => {
                self.hour = number(rest, 2)?;
                self.afternoon = self.afternoon.or(Some(false));
            }
            "MI" => self.minute = number(rest, 2)?,
            "SS" => self.second = number(rest, 2)?,
            "MS" | "US" => {
                let width: usize = if pattern == "MS" { 3 } else { 6 };
                let given = rest.bytes().take_while(u8::is_ascii_digit).count().min(width);
                let value = number(rest, width)?;
                self.micros = value * 10_i64.pow(u32::try_from(6 - given).unwrap_or(0));
            }
            "MONTH" | "Month" | "month" => self.month = month(take_word(rest, pattern, &MONTHS)?),
            "MON" | "Mon" | "mon" => {
                self.month = month(take_word(rest, pattern, &MONTHS.map(|month| &month[..3]))?);
            }
            "AM" | "PM" | "am" | "pm" => {
                self.afternoon = Some(take_word(rest, pattern, &["am", "pm"])? == 1);
            }
            "A.M." | "P.M." | "a.m." | "p.m." => {
                self.afternoon = Some(take_word(rest, pattern, &["a.m.", "p.m."])? == 1);
            }
            "BC" | "AD" | "bc" | "ad" => {
                self.before_christ = take_word(rest, pattern, &["ad", "bc"])? == 1;
            }
            "B.C." | "A.D." | "b.c." | "a.d." => {
                self.before_christ = take_word(rest, pattern, &["a.d.", "b.c."])? == 1;
            }
            "TZH" | "tzh" => {
                let west = rest.starts_with('-');
                *rest = rest.trim_start_matches(['-', '+']);
                let length = rest.bytes().take_while(u8::is_ascii_digit).count().min(2);
                let hours: i32 = rest[..length].parse().unwrap_or(0);
                *rest = &rest[length..];
                self.offset = Some(if west { -hours } else { hours } * 3600);
            }
            other => return Err(unsupported(other)),
        }
        Ok(())
    }

    /// The local time in microseconds since 1970.
    fn finish(&self, text: &str) -> Result<i64, SqlError> {
        let &Self { month, day, minute, second, mut hour, .. } = self;
        if let Some(afternoon) = self.afternoon {
            if !(1..=12).contains(&hour) {
                let message = format!("hour \"{hour}\" is invalid for the 12-hour clock");
                return Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message)
                    .hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = hour % 12 + if afternoon { 12 } else { 0 };
        }
        let year = self.year.map_or(0, |year| if self.before_christ { 1 - year } else { year });
        let valid = (1..=12).contains(&month)
            && year.abs() < 290_000
            && (1..=days_in_month(year, month)).contains(&day)
            && (0..24).contains(&hour)
            && (0..60).contains(&minute)
            && (0..60).contains(&second)
            && (0..MICROS_PER_SECOND).contains(&self.micros)
            && self.day_of_year.is_none_or(|day| (1..=337 + days_in_month(year, 2)).contains(&day));
        if !valid {
            let message = format!("date/time field value out of range: \"{text}\"");
            return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
        }
        let days = match self.day_of_year {
            Some(day) => days_from_civil(year, 1, 1) + day - 1,
            None => days_from_civil(year, month, day),
        };
        let time = (hour * 3600 + minute * 60 + second) * MICROS_PER_SECOND + self.micros;
        Ok(days * MICROS_PER_DAY + time)
    }
}

/// Parses a text into a local time in microseconds since 1970, and a zone offset in seconds if it
/// has one.
///
/// # Errors
/// If the text does not match the patterns.
pub fn read(text: &str, format: &str) -> Result<(i64, Option<i32>), SqlError> {
    let mut read = Read {
        year: None,
        month: 1,
        day: 1,
        day_of_year: None,
        hour: 0,
        minute: 0,
        second: 0,
        micros: 0,
        afternoon: None,
        before_christ: false,
        offset: None,
    };
    let (mut rest, mut given) = (text.trim_start(), std::collections::BTreeMap::new());
    let pieces = pieces(format);
    for (place, piece) in pieces.iter().enumerate() {
        // What a text doesn't say is as it begins.
        if rest.is_empty() {
            break;
        }
        match piece {
            // Whatever separates stands for whatever separates.
            Piece::Literal(literal) => {
                if let Some(next) = rest.chars().next()
                    && (next == *literal || !next.is_alphanumeric())
                {
                    rest = &rest[next.len_utf8()..];
                }
            }
            Piece::Quoted(quoted) => {
                let length = rest.chars().take(quoted.chars().count()).map(char::len_utf8).sum();
                rest = rest.split_at(length).1;
            }
            Piece::Field(pattern, fill, ordinal) => {
                rest = rest.trim_start();
                // Where digits follow at once, a number is as long as its pattern.
                let is_word = |next: &str| WORDS.iter().any(|word| next.eq_ignore_ascii_case(word));
                let followed =
                    matches!(pieces.get(place + 1), Some(Piece::Field(next, ..)) if !is_word(next));
                read.take(&mut rest, pattern, followed && !fill && ordinal.is_none())?;
                if let Some((field, value)) = read.field(pattern)
                    && given
                        .insert(field, value)
                        .is_some_and(|before| before != 0 && before != value)
                {
                    let message =
                        format!("conflicting values for \"{pattern}\" field in formatting string");
                    return Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message));
                }
                if ordinal.is_some() {
                    let length = rest.chars().take(2).map(char::len_utf8).sum();
                    rest = &rest[length..];
                }
            }
        }
    }
    Ok((read.finish(text)?, read.offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    // 2024-02-29 13:05:09.123456, a Thursday. What PostgreSQL 15 answers.
    const AT: i64 = 1_709_211_909_123_456;

    #[test]
    fn patterns_stand_for_their_parts() {
        for (format, expected) in [
            ("YYYY-MM-DD HH24:MI:SS.US", "2024-02-29 13:05:09.123456"),
            ("FMMonth DDth, Y,YYY", "February 29th, 2,024"),
            ("Day|DY|D|ID|Q|WW|IW|J", "Thursday |THU|5|4|1|09|09|2460370"),
            ("HH:MI am", "01:05 pm"),
            ("\"YYYY\" FMDDD CC RM", "YYYY 60 21 II  "),
            ("yyyy-mm-dd", "2024-02-29"),
            ("SSSS MS", "47109 123"),
        ] {
            assert_eq!(to_char(AT, None, format).unwrap(), expected, "{format}");
        }
        assert_eq!(to_char(AT, Some((-19_800, "X")), "TZ OF TZH:TZM").unwrap(), "X -05:30 -05:30");
    }

    #[test]
    fn texts_are_read_by_patterns() {
        let midnight = AT.div_euclid(MICROS_PER_DAY) * MICROS_PER_DAY;
        for (text, format, expected) in [
            ("2024-02-29 13:05:09.123456", "YYYY-MM-DD HH24:MI:SS.US", AT),
            ("20240229", "YYYYMMDD", midnight),
            ("29 Feb 24", "DD Mon YY", midnight),
            ("2024/60", "YYYY/DDD", midnight),
            ("2024-02-29 1 PM", "YYYY-MM-DD HH AM", midnight + 13 * 3600 * MICROS_PER_SECOND),
        ] {
            assert_eq!(read(text, format).unwrap().0, expected, "{text}");
        }
        assert!(read("2024-02-30", "YYYY-MM-DD").is_err());
        assert!(read("x", "YYYY").is_err());
        assert_eq!(read("2024-02", "YYYY-MM-DD").unwrap().0, midnight - 28 * MICROS_PER_DAY);
        assert_eq!(read("29th Feb 2024", "DDth Mon YYYY").unwrap().0, midnight);
        for (text, format) in [
            ("9 xx", "HH AM"),
            ("2023/366", "YYYY/DDD"),
            ("1.123456", "SS.MS"),
            ("9223372036854775807", "MS"),
        ] {
            assert!(read(text, format).is_err(), "{text}");
        }
    }
}
