//! Functions of `bytea`, and its encodings as text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use meridian_sql_types::{SqlError, SqlState};

use super::strings::part;
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// The characters in a line of base64.
const LINE: usize = 76;

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn encode(call: &Call<'_>) -> Outcome {
    let bytes = call.bytes(0);
    Ok(match call.text(1).to_ascii_lowercase().as_str() {
        "hex" => hex::encode(bytes),
        "base64" => {
            let text = STANDARD.encode(bytes);
            let lines: Vec<_> = text.as_bytes().chunks(LINE).map(String::from_utf8_lossy).collect();
            lines.join("\n")
        }
        "escape" => bytes
            .iter()
            .map(|byte| match byte {
                b'\\' => "\\\\".to_owned(),
                0 | 0x80.. => format!("\\{byte:03o}"),
                byte => char::from(*byte).to_string(),
            })
            .collect(),
        _ => return Err(invalid(format!("unrecognized encoding: \"{}\"", call.text(1)))),
    }
    .into())
}

fn of_hex(text: &str) -> Result<Vec<u8>, SqlError> {
    let digit = |letter: char| match letter.to_digit(16) {
        Some(digit) => Ok(u8::try_from(digit).unwrap_or_default()),
        None => Err(invalid(format!("invalid hexadecimal digit: \"{letter}\""))),
    };
    let letters = text.chars().filter(|letter| !letter.is_ascii_whitespace());
    let digits = letters.map(digit).collect::<Result<Vec<u8>, _>>()?;
    if !digits.len().is_multiple_of(2) {
        return Err(invalid("invalid hexadecimal data: odd number of digits"));
    }
    Ok(digits.as_chunks::<2>().0.iter().map(|pair| pair[0] << 4 | pair[1]).collect())
}

fn of_escapes(text: &str) -> Result<Vec<u8>, SqlError> {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let [first, after @ ..] = rest {
        let (byte, after) = match (first, after) {
            (b'\\', [b'\\', after @ ..]) => (b'\\', after),
            (b'\\', [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', after @ ..]) => {
                ((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'), after)
            }
            (b'\\', _) => {
                let message = "invalid input syntax for type bytea";
                return Err(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
            }
            (byte, after) => (*byte, after),
        };
        bytes.push(byte);
        rest = after;
    }
    Ok(bytes)
}

fn decode(call: &Call<'_>) -> Outcome {
    let text = call.text(0);
    Ok(match call.text(1).to_ascii_lowercase().as_str() {
        "hex" => of_hex(text)?,
        "base64" => {
            let text: String =
                text.chars().filter(|letter| !letter.is_ascii_whitespace()).collect();
            STANDARD.decode(text).map_err(|_| invalid("invalid base64 end sequence"))?
        }
        "escape" => of_escapes(text)?,
        _ => return Err(invalid(format!("unrecognized encoding: \"{}\"", call.text(1)))),
    }
    .into())
}

/// A place among so many.
fn place(at: i64, length: usize) -> Result<usize, SqlError> {
    usize::try_from(at).ok().filter(|at| *at < length).ok_or_else(|| {
        let last = i64::try_from(length).unwrap_or(i64::MAX) - 1;
        let message = format!("index {at} out of valid range, 0..{last}");
        SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
    })
}

fn set_byte(call: &Call<'_>) -> Outcome {
    let mut bytes = call.bytes(0).to_vec();
    let at = place(call.int(1), bytes.len())?;
    bytes[at] = call.int(2).to_le_bytes()[0];
    Ok(bytes.into())
}

fn substr(call: &Call<'_>) -> Outcome {
    part(call.int(1), call.given_int(2), |start, length| {
        let bytes = call.bytes(0).iter().skip(start).take(length);
        bytes.copied().collect::<Vec<u8>>().into()
    })
}

fn position(call: &Call<'_>) -> Outcome {
    let (all, wanted) = (call.bytes(0), call.bytes(1));
    let found = (0..=all.len()).find(|at| all[*at..].starts_with(wanted));
    Ok(found.map_or(0, |at| at + 1).into())
}

fn convert_from(call: &Call<'_>) -> Outcome {
    utf8(call.text(1))?;
    match std::str::from_utf8(call.bytes(0)) {
        Ok(text) if !text.contains('\0') => Ok(text.to_owned().into()),
        _ => Err(SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\"",
        )),
    }
}

fn utf8(encoding: &str) -> Result<(), SqlError> {
    match encoding.to_ascii_lowercase().replace(['-', '_'], "").as_str() {
        "utf8" | "unicode" => Ok(()),
        _ => Err(SqlError::unsupported(format!("the encoding \"{encoding}\" is not supported"))),
    }
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("encode(bytea, text) text", encode),
        of("decode(text, text) bytea", decode),
        of("length(bytea) int4; octet_length(bytea) int4", |c| Ok(c.bytes(0).len().into())),
        of("bit_length(bytea) int4", |c| Ok((c.bytes(0).len() * 8).into())),
        of("bit_count(bytea) int8", |c| {
            Ok(c.bytes(0).iter().map(|byte| byte.count_ones()).sum::<u32>().into())
        }),
        of("get_byte(bytea, int4) int4", |c| {
            let bytes = c.bytes(0);
            Ok(u32::from(bytes[place(c.int(1), bytes.len())?]).into())
        }),
        of("get_bit(bytea, int8) int4", |c| {
            let bytes = c.bytes(0);
            let at = place(c.int(1), bytes.len() * 8)?;
            Ok(u32::from(bytes[at / 8] >> (at % 8) & 1).into())
        }),
        of("set_byte(bytea, int4, int4) bytea", set_byte),
        of("substr(bytea, int4) bytea; substr(bytea, int4, int4) bytea", substr),
        of("substring(bytea, int4) bytea; substring(bytea, int4, int4) bytea", substr),
        of("position(bytea, bytea) int4", position),
        of("||(bytea, bytea) bytea", |c| Ok([c.bytes(0), c.bytes(1)].concat().into())),
        of("convert_from(bytea, text) text", convert_from),
        of("convert_to(text, text) bytea", |c| {
            utf8(c.text(1)).map(|()| c.text(0).as_bytes().to_vec().into())
        }),
    ]
}
