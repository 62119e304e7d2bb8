//! String functions. Positions count characters from 1.
//!
//! Case conversion follows Unicode's one-to-one mappings, as in PostgreSQL's locale `C.UTF-8`.
//! Strings are compared by their bytes.

use meridian_sql_types::{SqlError, SqlState, Value};

use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// The longest text that a function makes.
pub(super) const MAX_LENGTH: usize = 1 << 28;

pub(super) fn too_long() -> SqlError {
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "requested length too large")
}

fn size(number: i64) -> usize {
    usize::try_from(number.max(0)).unwrap_or(usize::MAX)
}

/// The text before its character `count`, and from there on.
fn split(text: &str, count: usize) -> (&str, &str) {
    text.split_at(text.char_indices().nth(count).map_or(text.len(), |(at, _)| at))
}

/// How many characters are to the left, if a negative number leaves so many to the right.
fn kept(text: &str, count: i64) -> usize {
    if count >= 0 { size(count) } else { text.chars().count().saturating_sub(size(-count)) }
}

fn upper(letter: char) -> char {
    let mut upper = letter.to_uppercase();
    if upper.len() == 1 { upper.next().unwrap_or(letter) } else { letter }
}

fn lower(letter: char) -> char {
    let mut lower = letter.to_lowercase();
    if lower.len() == 1 { lower.next().unwrap_or(letter) } else { letter }
}

fn initcap(call: &Call<'_>) -> Outcome {
    let mut within = false;
    let letters = call.text(0).chars().map(|letter| {
        let changed = if within { lower(letter) } else { upper(letter) };
        within = letter.is_alphanumeric();
        changed
    });
    Ok(letters.collect::<String>().into())
}

/// What makes a text as long as it should be.
fn padding<'a>(call: &Call<'a>) -> Result<(String, &'a str), SqlError> {
    let (text, length) = (call.text(0), size(call.int(1)));
    let fill = if call.len() > 2 { call.text(2) } else { " " };
    if length > MAX_LENGTH && !fill.is_empty() {
        return Err(too_long());
    }
    let (text, _) = split(text, length);
    let missing = length - text.chars().count();
    Ok((fill.chars().cycle().take(missing).collect(), text))
}

fn trimmed(call: &Call<'_>, left: bool, right: bool) -> Value {
    let gone = if call.len() > 1 { call.text(1) } else { " " };
    let is_gone = |letter: char| gone.contains(letter);
    let mut text = call.text(0);
    if left {
        text = text.trim_start_matches(is_gone);
    }
    if right {
        text = text.trim_end_matches(is_gone);
    }
    text.to_owned().into()
}

/// From a character on, so many: what is before the first counts.
pub(super) fn part<T>(
    from: i64,
    count: Option<i64>,
    cut: impl FnOnce(usize, usize) -> T,
) -> Result<T, SqlError> {
    let end = match count {
        Some(count) if count < 0 => {
            let message = "negative substring length not allowed";
            return Err(SqlError::new(SqlState::SUBSTRING_ERROR, message));
        }
        Some(count) => from.saturating_add(count),
        None => i64::MAX,
    };
    let start = from.max(1);
    Ok(cut(size(start - 1), size(end.saturating_sub(start))))
}

fn substr(call: &Call<'_>) -> Outcome {
    part(call.int(1), call.given_int(2), |start, length| {
        split(split(call.text(0), start).1, length).0.to_owned().into()
    })
}

fn overlay(call: &Call<'_>) -> Outcome {
    let (text, new, from) = (call.text(0), call.text(1), call.int(2));
    let length = call.given_int(3).unwrap_or_else(|| new.chars().count().try_into().unwrap_or(0));
    if from <= 0 {
        return part(from, Some(-1), |_, _| Value::Null);
    }
    if i32::try_from(from + length).is_err() {
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range"));
    }
    let before = split(text, size(from - 1)).0;
    let after = split(text, size(from + length - 1)).1;
    Ok(format!("{before}{new}{after}").into())
}

/// Where a text is in another, from 1; 0 if it isn't.
fn position(call: &Call<'_>) -> Outcome {
    let found = call.text(0).find(call.text(1));
    Ok(found.map_or(0, |at| call.text(0)[..at].chars().count() + 1).into())
}

fn translate(call: &Call<'_>) -> Outcome {
    let to: Vec<char> = call.text(2).chars().collect();
    let letters = call.text(0).chars().filter_map(|letter| {
        match call.text(1).chars().position(|from| from == letter) {
            Some(at) => to.get(at).copied(),
            None => Some(letter),
        }
    });
    Ok(letters.collect::<String>().into())
}

fn replace(call: &Call<'_>) -> Outcome {
    let (text, from) = (call.text(0), call.text(1));
    Ok(if from.is_empty() { text.to_owned() } else { text.replace(from, call.text(2)) }.into())
}

fn split_part(call: &Call<'_>) -> Outcome {
    let (text, separator, at) = (call.text(0), call.text(1), call.int(2));
    if at == 0 {
        let message = "field position must not be zero";
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    let parts: Vec<&str> =
        if separator.is_empty() { vec![text] } else { text.split(separator).collect() };
    let place = if at > 0 { size(at) - 1 } else { parts.len().wrapping_sub(size(-at)) };
    Ok(parts.get(place).copied().unwrap_or_default().to_owned().into())
}

fn chr(call: &Call<'_>) -> Outcome {
    let refused = |state, message: &str| Err(SqlError::new(state, message));
    match call.int(0) {
        0 => refused(SqlState::PROGRAM_LIMIT_EXCEEDED, "null character not permitted"),
        ..0 => refused(SqlState::INVALID_PARAMETER_VALUE, "character number must be positive"),
        code => match u32::try_from(code).ok().and_then(char::from_u32) {
            Some(letter) => Ok(letter.into()),
            None => refused(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                &format!("requested character too large for encoding: {code}"),
            ),
        },
    }
}

fn repeat(call: &Call<'_>) -> Outcome {
    let (text, times) = (call.text(0), size(call.int(1)));
    if text.len().saturating_mul(times) > MAX_LENGTH {
        return Err(too_long());
    }
    Ok(text.repeat(times).into())
}

/// All arguments behind each other, NULLs left out.
fn joined(call: &Call<'_>, from: usize, separator: &str) -> Outcome {
    let shown = (from..call.len()).filter_map(|at| call.shown(at).transpose());
    Ok(shown.collect::<Result<Vec<_>, _>>()?.join(separator).into())
}

/// `text || anynonarray`, which shows a value as a cast does: `true`, not `t`.
fn concat_op(call: &Call<'_>) -> Outcome {
    let shown = |at| match call.value(at) {
        Value::Text(text) => Ok(text.into_owned()),
        _ => call.cast_to_text(at).map(Option::unwrap_or_default),
    };
    Ok((shown(0)? + &shown(1)?).into())
}

fn string_to_array(call: &Call<'_>) -> Outcome {
    if call.is_null(0) {
        return Ok(Value::Null);
    }
    let text = call.text(0);
    let parts: Vec<String> = if text.is_empty() {
        Vec::new()
    } else if call.is_null(1) {
        text.chars().map(String::from).collect()
    } else if call.text(1).is_empty() {
        vec![text.to_owned()]
    } else {
        text.split(call.text(1)).map(str::to_owned).collect()
    };
    let null = (!call.is_null(2)).then(|| call.text(2));
    Ok(parts.into_iter().map(|part| (null != Some(part.as_str())).then_some(part)).collect())
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("upper(text) text", |c| Ok(c.text(0).chars().map(upper).collect::<String>().into())),
        of("lower(text) text", |c| Ok(c.text(0).chars().map(lower).collect::<String>().into())),
        of("initcap(text) text", initcap),
        of("left(text, int4) text", |c| {
            Ok(split(c.text(0), kept(c.text(0), c.int(1))).0.to_owned().into())
        }),
        of("right(text, int4) text", |c| {
            let skipped = match c.int(1) {
                0 => usize::MAX,
                count => kept(c.text(0), -count),
            };
            Ok(split(c.text(0), skipped).1.to_owned().into())
        }),
        of("lpad(text, int4) text; lpad(text, int4, text) text", |c| {
            padding(c).map(|(padding, text)| (padding + text).into())
        }),
        of("rpad(text, int4) text; rpad(text, int4, text) text", |c| {
            padding(c).map(|(padding, text)| (text.to_owned() + &padding).into())
        }),
        of(
            "btrim(text) text; btrim(text, text) text; trim(text) text; trim(text, text) text",
            |c| Ok(trimmed(c, true, true)),
        ),
        of("ltrim(text) text; ltrim(text, text) text", |c| Ok(trimmed(c, true, false))),
        of("rtrim(text) text; rtrim(text, text) text", |c| Ok(trimmed(c, false, true))),
        of("substr(text, int4) text; substr(text, int4, int4) text", substr),
        of("substring(text, int4) text; substring(text, int4, int4) text", substr),
        of("overlay(text, text, int4) text; overlay(text, text, int4, int4) text", overlay),
        of("strpos(text, text) int4; position(text, text) int4", position),
        of("translate(text, text, text) text", translate),
        of("replace(text, text, text) text", replace),
        of("split_part(text, text, int4) text", split_part),
        of("starts_with(text, text) bool", |c| Ok(c.text(0).starts_with(c.text(1)).into())),
        of("repeat(text, int4) text", repeat),
        of("reverse(text) text", |c| Ok(c.text(0).chars().rev().collect::<String>().into())),
        of("ascii(text) int4", |c| Ok(c.text(0).chars().next().map_or(0, u32::from).into())),
        of("chr(int4) text", chr),
        of("length(text) int4; char_length(text) int4; character_length(text) int4", |c| {
            Ok(c.text(0).chars().count().into())
        }),
        of("octet_length(text) int4", |c| Ok(c.padded(0).len().into())),
        of("with_padding(text) text", |c| Ok(c.padded(0).into_owned().into())),
        of("bit_length(text) int4", |c| Ok((c.text(0).len() * 8).into())),
        of("concat(any...) text", |c| joined(c, 0, "")).lenient().stable(),
        of("concat_ws(text, any...) text", |c| {
            if c.is_null(0) { Ok(Value::Null) } else { joined(c, 1, c.text(0)) }
        })
        .lenient()
        .stable(),
        of("textanycat(any, any) text", concat_op).stable(),
        of("string_to_array(text, text) text[]; string_to_array(text, text, text) text[]", |c| {
            string_to_array(c)
        })
        .lenient(),
        of("array_to_string(array, text) text; array_to_string(array, text, text) text", |c| {
            if c.is_null(0) || c.is_null(1) {
                return Ok(Value::Null);
            }
            let null = (!c.is_null(2)).then(|| c.text(2).to_owned());
            let shown =
                c.items_shown(0)?.into_iter().filter_map(|item| item.or_else(|| null.clone()));
            Ok(shown.collect::<Vec<_>>().join(c.text(1)).into())
        })
        .lenient()
        .stable(),
        of("to_hex(int4) text", |c| {
            let number = i32::try_from(c.int(0)).unwrap_or_default();
            Ok(format!("{number:x}").into())
        }),
        of("to_hex(int8) text", |c| Ok(format!("{:x}", c.int(0)).into())),
    ]
}
