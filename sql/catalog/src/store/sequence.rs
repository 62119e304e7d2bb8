//! The rows of sequences: their definitions and their positions.

use datafusion::common::ScalarValue;
use meridian_sql_types::{PgType, SqlError};

use super::bootstrap::{NAMES, SEQUENCE_VALUES, SEQUENCES};
use super::{corrupted, id_from, int8, row, system_codec, text, text_from};
use crate::model::sequence::{OwnedBy, SequenceInfo};

/// What the catalog says of it.
const KINDS: [(&str, OwnedBy); 3] =
    [("serial", OwnedBy::Serial), ("always", OwnedBy::Always), ("by default", OwnedBy::ByDefault)];

/// How far a sequence has come: the last number taken, or the next one if none was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The value that the sequence has reached.
    pub last: i64,
    /// Whether `last` has been handed out (PostgreSQL's `is_called`).
    pub taken: bool,
}

/// The rows of a sequence, each with its key, without its position.
///
/// # Errors
/// When a value can't be encoded.
pub fn rows(sequence: &SequenceInfo) -> Result<Vec<(Vec<u8>, Vec<u8>)>, SqlError> {
    let number = |value| ScalarValue::Int64(Some(value));
    let owner = sequence.owner;
    let kind = owner.and_then(|(.., kind)| KINDS.iter().find(|(_, known)| *known == kind));
    Ok(vec![
        row(NAMES, &[text(&sequence.schema), text(&sequence.name), int8(sequence.id)])?,
        row(
            SEQUENCES,
            &[
                int8(sequence.id),
                text(&sequence.schema),
                text(&sequence.name),
                text(&sequence.pg_type.to_string()),
                number(sequence.start),
                number(sequence.increment),
                number(sequence.min),
                number(sequence.max),
                number(sequence.cache),
                ScalarValue::Boolean(Some(sequence.cycles)),
                owner.map_or(ScalarValue::Int64(None), |(table, ..)| int8(table)),
                ScalarValue::Int32(owner.and_then(|(_, column, _)| i32::try_from(column).ok())),
                ScalarValue::Utf8(kind.map(|(name, _)| (*name).to_owned())),
            ],
        )?,
    ])
}

/// From its row.
pub(super) fn from(values: &[ScalarValue]) -> Result<SequenceInfo, SqlError> {
    let number = |at: usize| match values.get(at) {
        Some(ScalarValue::Int64(Some(number))) => Ok(*number),
        _ => Err(corrupted()),
    };
    let owner = match (values.get(10), values.get(11), values.get(12)) {
        (Some(ScalarValue::Int64(None)), ..) => None,
        (Some(_), Some(ScalarValue::Int32(Some(column))), Some(ScalarValue::Utf8(Some(kind)))) => {
            let kind = KINDS.iter().find(|(name, _)| name == kind).ok_or_else(corrupted)?.1;
            Some((id_from(values, 10)?, u32::try_from(*column).map_err(|_| corrupted())?, kind))
        }
        _ => return Err(corrupted()),
    };
    Ok(SequenceInfo {
        id: id_from(values, 0)?,
        schema: text_from(values, 1)?,
        name: text_from(values, 2)?,
        pg_type: PgType::from_text(&text_from(values, 3)?)?,
        start: number(4)?,
        increment: number(5)?,
        min: number(6)?,
        max: number(7)?,
        cache: number(8)?,
        cycles: matches!(values.get(9), Some(ScalarValue::Boolean(Some(true)))),
        owner,
    })
}

/// The key of the row that says how far a sequence has come. There is none until its first number is taken.
///
/// # Errors
/// When the id can't be encoded.
pub fn position_key(sequence: u64) -> Result<Vec<u8>, SqlError> {
    system_codec(SEQUENCE_VALUES)?.key_of(&[int8(sequence)])
}

/// That row, with its key.
///
/// # Errors
/// When a value can't be encoded.
pub fn position_row(sequence: u64, position: Position) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    let Position { last, taken } = position;
    let values =
        [int8(sequence), ScalarValue::Int64(Some(last)), ScalarValue::Boolean(Some(taken))];
    row(SEQUENCE_VALUES, &values)
}

/// What that row says.
///
/// # Errors
/// `XX001`
pub fn position(key: &[u8], value: &[u8]) -> Result<Position, SqlError> {
    match system_codec(SEQUENCE_VALUES)?.decode_scalars(key, value)?.as_slice() {
        [_, ScalarValue::Int64(Some(last)), ScalarValue::Boolean(Some(taken))] => {
            Ok(Position { last: *last, taken: *taken })
        }
        _ => Err(corrupted()),
    }
}
