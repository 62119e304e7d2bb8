//! The rows of comments.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_sql_types::SqlError;

use super::bootstrap::COMMENTS;
use super::{id_from, int8, row, system_codec, text, text_from};
use crate::model::comment::Subject;

/// The key of a comment's row.
///
/// # Errors
/// When a value can't be encoded.
pub fn row_key(on: &Subject) -> Result<Vec<u8>, SqlError> {
    system_codec(COMMENTS)?.key_of(&[int8(on.relation), text(&on.part)])
}

/// The row of a comment, with its key.
///
/// # Errors
/// When a value can't be encoded.
pub fn comment_row(on: &Subject, comment: &str) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    row(COMMENTS, &[int8(on.relation), text(&on.part), text(comment)])
}

/// From its row.
pub(super) fn from(values: &[ScalarValue]) -> Result<(Subject, Arc<str>), SqlError> {
    let on = Subject { relation: id_from(values, 0)?, part: text_from(values, 1)? };
    Ok((on, Arc::from(text_from(values, 2)?)))
}
