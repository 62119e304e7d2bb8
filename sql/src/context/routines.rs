//! What running routines keep in their context: their depth, their notices and the errors that they raise.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use meridian_sql_types::{Notice, SqlError, SqlState};

use super::StatementContext;
use super::calls::{MAX_DEPTH, too_deep};
use crate::error_mapping::is_of_the_server;

/// The most bytes of notices that wait for the end of a statement.
const MAX_NOTICE_BYTES: usize = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct RoutineState {
    /// How many functions, procedures and DO blocks are running.
    depth: Arc<AtomicU32>,
    notice_bytes: usize,
    /// The message of the last `40001` that came from RAISE, and so has not ended the transaction.
    raised_conflict: Option<String>,
}

/// Counts a running routine until it is dropped, which also happens if its statement is canceled.
pub(crate) struct RunningRoutine(Arc<AtomicU32>);

impl Drop for RunningRoutine {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl StatementContext {
    /// Counts a routine that starts. The client's own CALL or DO is no level of nesting.
    pub(crate) fn enter_routine(&self) -> Result<RunningRoutine, SqlError> {
        let depth = self.routines.depth.fetch_add(1, Ordering::Relaxed);
        let running = RunningRoutine(Arc::clone(&self.routines.depth));
        if depth > MAX_DEPTH { Err(too_deep()) } else { Ok(running) }
    }

    pub(super) fn in_routine(&self) -> bool {
        self.routines.depth.load(Ordering::Relaxed) > 0
    }

    /// Queues a routine's notice. A loop must not fill the memory with them.
    pub(crate) fn raise_notice(&mut self, notice: Notice) -> Result<(), SqlError> {
        let before = if self.notices.is_empty() { 0 } else { self.routines.notice_bytes };
        let detail = notice.detail.as_ref().map_or(0, String::len);
        self.routines.notice_bytes = before + size_of::<Notice>() + notice.message.len() + detail;
        if self.routines.notice_bytes > MAX_NOTICE_BYTES && !self.deterministic {
            let detail = format!("A statement's notices exceed {} MiB.", MAX_NOTICE_BYTES >> 20);
            return Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory").detail(detail));
        }
        self.notice(notice);
        Ok(())
    }

    /// Notes that an error comes from RAISE.
    pub(crate) fn note_raised(&mut self, error: &SqlError) {
        if error.sqlstate == SqlState::SERIALIZATION_FAILURE {
            self.routines.raised_conflict = Some(error.message.clone());
        }
    }

    /// Whether the transaction can go on after an error, once its subtransaction is rolled back. A conflict
    /// has ended it, so a handler that went on would commit a part of it.
    pub(crate) fn is_recoverable(&self, error: &SqlError) -> bool {
        match error.sqlstate {
            SqlState::SERIALIZATION_FAILURE => {
                self.routines.raised_conflict.as_ref() == Some(&error.message)
            }
            other => !is_of_the_server(other),
        }
    }
}
