//! `to_char` and its inverses, `format`, and the quoting functions.

use meridian_sql_parser::quote_identifier;
use meridian_sql_types::calendar::{
    MICROS_PER_DAY, TIMESTAMP_INFINITY, TIMESTAMP_NEGATIVE_INFINITY,
};
use meridian_sql_types::datetime::timestamp_to_timestamptz;
use meridian_sql_types::to_char::{datetime, number};
use meridian_sql_types::{PgType, SqlError, SqlState, Value, interval};

use super::strings::{MAX_LENGTH, too_long};
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// `to_char(value, pattern)`
fn to_char(call: &Call<'_>) -> Outcome {
    let format = call.text(1);
    let shown = match call.pg_type(0) {
        PgType::Timestamp | PgType::Timestamptz
            if [TIMESTAMP_INFINITY, TIMESTAMP_NEGATIVE_INFINITY].contains(&call.int(0)) =>
        {
            return Ok(Value::Null);
        }
        PgType::Timestamp | PgType::Timestamptz | PgType::Interval if format.is_empty() => {
            return Ok(Value::Null);
        }
        PgType::Timestamptz => {
            let (micros, zone) = (call.int(0), &call.format.time_zone);
            let (offset, name) = (zone.offset_at(micros), zone.abbreviation_at(micros));
            datetime::to_char(call.local(0)?, Some((offset, &name)), format)
        }
        PgType::Timestamp => datetime::to_char(call.int(0), None, format),
        PgType::Interval => {
            let span = call.interval(0);
            datetime::span_to_char((span.months, span.days, interval::micros(span)), format)
        }
        PgType::Float4 => number::float_to_char(call.float(0), f32::DIGITS as usize, format),
        PgType::Float8 => number::float_to_char(call.float(0), f64::DIGITS as usize, format),
        _ => number::to_char(&call.shown(0)?.unwrap_or_default(), format),
    };
    shown.map(Value::from)
}

/// `to_timestamp(seconds)`
fn of_seconds(call: &Call<'_>) -> Outcome {
    let seconds = call.float(0);
    if seconds.is_infinite() {
        let end = if seconds > 0.0 { TIMESTAMP_INFINITY } else { TIMESTAMP_NEGATIVE_INFINITY };
        return Ok(end.into());
    }
    #[expect(clippy::cast_possible_truncation, reason = "checked right here")]
    if seconds.abs() < 9e12 {
        Ok(((seconds * 1e6).round() as i64).into())
    } else {
        let message = format!("timestamp out of range: \"{seconds}\"");
        Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message))
    }
}

/// `to_timestamp(text, pattern)`
fn to_timestamp(call: &Call<'_>) -> Outcome {
    let (local, offset) = datetime::read(call.text(0), call.text(1))?;
    match offset {
        Some(offset) => Ok((local - i64::from(offset) * 1_000_000).into()),
        None => Ok(timestamp_to_timestamptz(local, &call.format.time_zone).into()),
    }
}

fn quoted(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    if text.contains('\\') {
        format!("E'{}'", quoted.replace('\\', "\\\\"))
    } else {
        format!("'{quoted}'")
    }
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

const SINGLE: &str = "For a single \"%\" use \"%%\".";

/// The arguments of `format`, which are taken in turn or by number.
struct Taken<'c, 'a> {
    call: &'c Call<'a>,
    last: usize,
}

impl Taken<'_, '_> {
    fn take(&mut self, place: Option<usize>) -> Result<usize, SqlError> {
        let place = place.unwrap_or(self.last + 1);
        if place == 0 {
            return Err(invalid("format specifies argument 0, but arguments are numbered from 1"));
        }
        if place >= self.call.len() {
            return Err(invalid("too few arguments for format()"));
        }
        self.last = place;
        Ok(place)
    }
}

/// Takes a number from the beginning of a text.
fn number_at(rest: &mut &str) -> Option<usize> {
    let end = rest.find(|char: char| !char.is_ascii_digit()).unwrap_or(rest.len());
    let number = rest[..end].parse().ok()?;
    *rest = &rest[end..];
    Some(number)
}

/// Takes `2$` from the beginning of a text.
fn place_at(rest: &mut &str) -> Option<usize> {
    let mut after = *rest;
    let place = number_at(&mut after)?;
    *rest = after.strip_prefix('$')?;
    Some(place)
}

/// `%[position][flags][width]type`, behind the `%`.
fn specifier(taken: &mut Taken<'_, '_>, rest: &mut &str) -> Result<String, SqlError> {
    let place = place_at(rest);
    let mut left = false;
    while let Some(after) = rest.strip_prefix('-') {
        (left, *rest) = (true, after);
    }
    let mut width = 0;
    if let Some(after) = rest.strip_prefix('*') {
        *rest = after;
        let of_width = place_at(rest);
        let given = taken.call.int(taken.take(of_width)?);
        left |= given < 0;
        width = usize::try_from(given.unsigned_abs()).unwrap_or(0);
    } else if let Some(number) = number_at(rest) {
        width = number;
    }
    let Some(kind) = rest.chars().next() else {
        return Err(invalid("unterminated format() type specifier").hint(SINGLE));
    };
    if !matches!(kind, 's' | 'I' | 'L') {
        let message = format!("unrecognized format() type specifier \"{kind}\"");
        return Err(invalid(message).hint(SINGLE));
    }
    *rest = &rest[1..];
    let shown = taken.call.shown(taken.take(place)?)?;
    let shown = match (kind, shown) {
        ('s', shown) => shown.unwrap_or_default(),
        ('I', Some(shown)) => quote_identifier(&shown),
        ('I', None) => {
            let message = "null values cannot be formatted as an SQL identifier";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        (_, shown) => shown.map_or("NULL".to_owned(), |shown| quoted(&shown)),
    };
    if width > MAX_LENGTH {
        return Err(too_long());
    }
    // `format!` panics on widths above 65,535.
    let padding = " ".repeat(width.saturating_sub(shown.chars().count()));
    Ok(if left { shown + &padding } else { padding + &shown })
}

fn format_text(call: &Call<'_>) -> Outcome {
    if call.is_null(0) {
        return Ok(Value::Null);
    }
    let (mut rest, mut out) = (call.text(0), String::new());
    let mut taken = Taken { call, last: 0 };
    while let Some((before, after)) = rest.split_once('%') {
        out.push_str(before);
        rest = after;
        match rest.strip_prefix('%') {
            Some(after) => {
                out.push('%');
                rest = after;
            }
            None => out.push_str(&specifier(&mut taken, &mut rest)?),
        }
    }
    Ok((out + rest).into())
}

/// A pattern of LIKE with another escape character, or none, as one with the backslash.
fn like_escape(call: &Call<'_>) -> Outcome {
    let mut characters = call.text(1).chars();
    let (escape, None) = (characters.next(), characters.next()) else {
        return Err(SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .hint("Escape string must be empty or one character."));
    };
    let (mut pattern, mut escaped) = (String::new(), false);
    for char in call.text(0).chars() {
        if !escaped && Some(char) == escape {
            escaped = true;
            pattern.push('\\');
            continue;
        }
        if !escaped && char == '\\' {
            pattern.push('\\');
        }
        pattern.push(char);
        escaped = false;
    }
    Ok(pattern.into())
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("to_char(timestamptz, text) text", to_char).stable(),
        of("to_char(timestamp, text) text; to_char(interval, text) text", to_char),
        of("to_char(int4, text) text; to_char(int8, text) text", to_char),
        of("to_char(numeric, text) text", to_char),
        of("to_char(float4, text) text; to_char(float8, text) text", to_char),
        of("to_number(text, text) numeric", |c| {
            if c.text(1).is_empty() {
                return Ok(Value::Null);
            }
            number::read(c.text(0), c.text(1)).map(Value::from)
        }),
        of("to_timestamp(text, text) timestamptz", to_timestamp).stable(),
        of("to_timestamp(float8) timestamptz", of_seconds),
        of("to_date(text, text) date", |c| {
            let (local, _) = datetime::read(c.text(0), c.text(1))?;
            Ok(local.div_euclid(MICROS_PER_DAY).into())
        }),
        of("quote_ident(text) text", |c| Ok(quote_identifier(c.text(0)).into())),
        of("quote_literal(text) text", |c| Ok(quoted(c.text(0)).into())),
        of("quote_literal(any) text", |c| Ok(c.cast_to_text(0)?.map(|text| quoted(&text)).into()))
            .stable(),
        of("quote_nullable(text) text; quote_nullable(any) text", |c| {
            Ok(c.cast_to_text(0)?.map_or("NULL".to_owned(), |text| quoted(&text)).into())
        })
        .lenient()
        .stable(),
        of("format(text) text; format(text, any...) text", format_text).lenient().stable(),
        of("like_escape(text, text) text", like_escape),
    ]
}
