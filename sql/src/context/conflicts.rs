//! Tells a client why its transaction has failed with a conflict.
//!
//! Inside the engine every conflict is `40001`, so that an autocommit statement is retried. The cause
//! is added when the error leaves the session.

use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::{ConflictCause, Isolation, TxnError};

use super::StatementContext;
use crate::error_mapping::txn_error;

impl StatementContext {
    /// A function that takes the cause of an error, if that is a conflict of the current transaction.
    pub(super) fn cause_finder(
        &self,
    ) -> impl Fn(&SqlError) -> Option<ConflictCause> + Send + use<> {
        let (client, has_locks) = (self.client.clone(), self.resources.protocol.has_leaders());
        move |error| {
            let unknown =
                if has_locks { ConflictCause::LostLocks } else { ConflictCause::ReadValidation };
            if error.message != txn_error(&TxnError::Conflict).message || error.detail.is_some() {
                return None;
            }
            Some(client.as_ref().and_then(|it| it.take_conflict()).unwrap_or(unknown))
        }
    }

    /// A function that adds the cause to a conflict of the current transaction.
    pub(crate) fn conflict_explainer(&self) -> impl Fn(SqlError) -> SqlError + Send + use<> {
        let cause_of = self.cause_finder();
        let isolation = self.tablets().node().map(|node| node.concurrency().isolation);
        move |error| {
            let Some(cause) = cause_of(&error) else { return error };
            match cause {
                ConflictCause::Deadlock(cycle) if isolation == Some(Isolation::Postgres) => {
                    SqlError::new(SqlState::DEADLOCK_DETECTED, "deadlock detected").detail(cycle)
                }
                cause => error.detail(detail(&cause)),
            }
        }
    }
}

/// The text up to the colon is the cause's name, by which clients count retries.
fn detail(cause: &ConflictCause) -> String {
    match cause {
        ConflictCause::Deadlock(cycle) => return format!("Deadlock:\n{cycle}"),
        ConflictCause::Wound => "Wound: an older transaction took this one's locks.",
        ConflictCause::WriteConflict => "Write conflict: a row has changed since the snapshot.",
        ConflictCause::ReadValidation => "Read validation: a row has changed since it was read.",
        ConflictCause::Uncertainty => {
            "Uncertainty: the snapshot may lack an earlier write, and cannot be moved."
        }
        _ => "Lost locks: a tablet was split or changed its leader, or the commit timed out.",
    }
    .to_owned()
}
