//! The result of a statement, before it is converted for a client.

use std::sync::Arc;

use futures::StreamExt;
use meridian_sql_types::{ColumnDescription, SqlError};

use crate::bind::Shape;
use crate::error_mapping::sql_error;
use crate::exec::rows::RowSet;
use crate::outcome::Outcome;

/// The result of a statement. A routine uses that of a write as it is, which saves it a command tag
/// and a batch of one row.
pub(crate) enum Reply {
    Outcome(Outcome),
    Written {
        /// The command tag without the count.
        tag: &'static str,
        count: u64,
        /// The rows of RETURNING.
        returned: Option<(Shape, RowSet)>,
    },
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        Self::Outcome(outcome)
    }
}

impl Reply {
    /// The columns of its rows, if it returns any.
    pub(crate) fn columns(&self) -> Option<&Arc<[ColumnDescription]>> {
        match self {
            Self::Outcome(Outcome::Rows { columns, .. })
            | Self::Written { returned: Some((Shape { columns, .. }, _)), .. } => Some(columns),
            Self::Outcome(_) | Self::Written { .. } => None,
        }
    }

    /// Changes the outcome of a statement whose rows may still have to be computed. A write is complete.
    pub(crate) fn map_pending(self, change: impl FnOnce(Outcome) -> Outcome) -> Self {
        match self {
            Self::Outcome(outcome) => Self::Outcome(change(outcome)),
            written @ Self::Written { .. } => written,
        }
    }

    pub(crate) fn into_outcome(self) -> Result<Outcome, SqlError> {
        Ok(match self {
            Self::Outcome(outcome) => outcome,
            Self::Written { tag, count, returned: None } => {
                Outcome::Done { tag: format!("{tag} {count}") }
            }
            Self::Written { tag, returned: Some((Shape { columns, .. }, rows)), .. } => {
                let batches = rows.into_batches().map_err(|error| sql_error(&error))?;
                let batches = futures::stream::iter(batches.into_iter().map(Ok)).boxed();
                Outcome::Rows { columns, batches, tag, counted: true }
            }
        })
    }
}
