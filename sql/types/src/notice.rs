//! Notices and warnings for the client.

use crate::error::SqlState;

/// Something that a client is told without being an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// `NOTICE` or `WARNING`.
    pub severity: &'static str,
    /// Its code.
    pub sqlstate: SqlState,
    /// What it says.
    pub message: String,
    /// More about it.
    pub detail: Option<String>,
}

impl Notice {
    /// A message of severity NOTICE.
    pub fn new(sqlstate: SqlState, message: impl Into<String>) -> Self {
        Self { severity: "NOTICE", sqlstate, message: message.into(), detail: None }
    }

    /// Adds a detail.
    #[must_use]
    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    /// Something that is fine as it is and that the client may want to know.
    pub fn remark(message: impl Into<String>) -> Self {
        Self::new(SqlState::SUCCESSFUL_COMPLETION, message)
    }

    /// `01000`: what was asked for is done and may not be what was wanted.
    pub fn warning(message: impl Into<String>) -> Self {
        Self { severity: "WARNING", ..Self::new(SqlState::WARNING, message) }
    }
}
