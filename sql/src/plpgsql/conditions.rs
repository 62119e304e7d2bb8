//! The names of error conditions (PostgreSQL's manual, appendix A).

use meridian_sql_types::{SqlError, SqlState};

/// What an exception handler catches.
#[derive(Clone, Copy, Debug)]
pub(super) enum Condition {
    Others,
    /// One code, or its whole class if it ends with `000`.
    Code(SqlState),
}

impl Condition {
    pub(super) fn matches(self, error: SqlState) -> bool {
        match self {
            Self::Others => error != SqlState::ASSERT_FAILURE,
            Self::Code(own) => {
                own == error || own.code().strip_suffix("000") == Some(&error.code()[..2])
            }
        }
    }
}

/// The codes of a condition. A few names have two.
pub(super) fn codes(name: &str) -> Result<Vec<SqlState>, SqlError> {
    let all = include_str!("conditions.txt").split_whitespace().filter_map(|it| it.split_once('='));
    let codes: Vec<_> = all
        .filter(|(own, _)| *own == name)
        .filter_map(|(_, code)| SqlState::custom(code))
        .collect();
    if codes.is_empty() {
        let message = format!("unrecognized exception condition \"{name}\"");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    }
    Ok(codes)
}

/// The value of ERRCODE, which is a code or the name of a condition.
pub(super) fn error_code(text: &str) -> Result<SqlState, SqlError> {
    SqlState::custom(text).map_or_else(|| Ok(codes(text)?[0]), Ok)
}
