//! Casts through `bit(n)`. A bit string exists only between two casts, as a text of zeros and ones.

use meridian_sql_types::{SqlError, SqlState};

use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

fn length(call: &Call<'_>) -> usize {
    usize::try_from(call.int(1)).unwrap_or_default()
}

/// A text is binary, or hexadecimal after an `x`. It is cut or padded on the right.
fn from_text(call: &Call<'_>) -> Outcome {
    let text = call.text(0);
    let (digits, width, kind) = match text.strip_prefix(['x', 'X']) {
        Some(digits) => (digits, 4, "hexadecimal"),
        None => (text.strip_prefix(['b', 'B']).unwrap_or(text), 1, "binary"),
    };
    let mut bits = Vec::new();
    for digit in digits.chars() {
        let value = digit.to_digit(1 << width).ok_or_else(|| {
            let message = format!("\"{digit}\" is not a valid {kind} digit");
            SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
        })?;
        bits.extend((0..width).rev().map(|place| value >> place & 1 == 1));
    }
    bits.resize(length(call), false);
    Ok(written(bits))
}

/// The rightmost bits of an integer, which is extended with its sign.
fn from_integer(call: &Call<'_>) -> Outcome {
    let number = call.int(0);
    Ok(written((0..length(call)).rev().map(|place| number >> place.min(63) & 1 == 1)))
}

fn written(bits: impl IntoIterator<Item = bool>) -> meridian_sql_types::Value {
    bits.into_iter().map(|bit| if bit { '1' } else { '0' }).collect::<String>().into()
}

/// The bits as a signed integer of this width.
fn to_integer(call: &Call<'_>, width: usize, name: &str) -> Outcome {
    if call.text(0).len() > width {
        let message = format!("{name} out of range");
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    let number = call.text(0).bytes().fold(0, |number, bit| number << 1 | i64::from(bit == b'1'));
    Ok((number << (64 - width) >> (64 - width)).into())
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("meridian_to_bits(text, int4) text", from_text),
        of("meridian_to_bits(int4, int4) text; meridian_to_bits(int8, int4) text", from_integer),
        of("meridian_bits_to_int4(text) int4", |call| to_integer(call, 32, "integer")),
        of("meridian_bits_to_int8(text) int8", |call| to_integer(call, 64, "bigint")),
    ]
}
