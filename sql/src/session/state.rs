//! The state of a session as the wire protocol sees it, and as procedures use it.

use std::time::Duration;

use datafusion::common::ScalarValue;
use futures::future::BoxFuture;
use meridian_sql_parser::Statement;
use meridian_sql_types::{Notice, PgType, SessionFormat, SqlError, SqlState};

use super::{Session, timing};
use crate::context::{Series, StatementContext};
use crate::ddl;
use crate::outcome::TransactionStatus;
use crate::plpgsql::Executor;
use crate::prepared::Prepared;
use crate::reply::Reply;

impl Session {
    /// How values are written for the client.
    #[must_use]
    pub fn format(&self) -> SessionFormat {
        self.context.format()
    }

    /// How long the client may take between two statements of a transaction.
    #[must_use]
    pub fn idle_timeout(&self) -> Option<Duration> {
        self.context.idle_timeout()
    }

    /// What the client is to be told since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        let mut notices = self.context.take_notices();
        notices.extend(self.context.observer.take_warnings());
        notices
    }

    /// Reported settings that changed since the last call: `ParameterStatus`.
    pub fn take_parameter_changes(&mut self) -> Vec<(String, String)> {
        self.context.take_parameter_changes()
    }

    /// How long the last statement was planned, so far.
    #[must_use]
    pub fn planning(&self) -> Duration {
        self.context.planning()
    }

    /// How long the last commit took.
    #[must_use]
    pub fn last_commit(&self) -> Duration {
        self.context.last_commit()
    }

    /// The counter of the retries that no commit has reported yet.
    #[must_use]
    pub fn retry_counter(&self) -> crate::RetryCounter {
        self.context.retried.clone()
    }

    /// Whether a transaction block is open.
    #[must_use]
    pub fn transaction_status(&self) -> TransactionStatus {
        self.context.transaction_status()
    }

    /// Checks that a statement may run in the transaction's present state.
    ///
    /// # Errors
    /// `25P02` if the transaction has failed and the statement does not end or roll it back.
    pub fn check_may_run(&self, statement: &Statement) -> Result<(), SqlError> {
        self.context.check_may_run(statement)
    }

    /// How many savepoints the transaction has.
    #[must_use]
    pub fn savepoint_count(&self) -> usize {
        self.context.savepoint_count()
    }

    /// A message failed. What it belongs to is undone: all of a series of statements, and in a block
    /// everything, unless it has a savepoint to go back to.
    pub fn fail(&mut self, error: &SqlError) {
        self.copying = None;
        self.end_timing(false);
        self.context.fail(error);
        self.end_transaction_locks();
    }

    /// Ends a series of statements, and commits its implicit transaction.
    ///
    /// # Errors
    /// As COMMIT.
    pub fn finish(&mut self) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async {
            let finished = timing::resume(self.timing.current(), self.context.finish()).await;
            self.release_transaction_locks().await;
            finished.map(|()| self.end_timing(true)).map_err(self.context.conflict_explainer())
        })
    }

    /// What to tell of a statement, or an end of a series, that was dropped where it stood: that it
    /// was canceled, unless it was about to commit and that can't be taken back.
    pub fn interrupted<'a>(&'a mut self, why: &'a str) -> BoxFuture<'a, SqlError> {
        Box::pin(async move {
            let canceled = match (self.forwarded.take(), self.context.take_committing()) {
                (Some(forwarded), _) => forwarded.cancel(self.context.tablets().as_ref()).await,
                (None, Some(txn)) => txn.cancel().await,
                (None, None) => true,
            };
            self.context.end_interrupted_commit(canceled);
            if let Some(index) = self.context.backfilling.take() {
                self.context.roll_back();
                if let Err(error) = Box::pin(ddl::give_up(&mut self.context, index)).await {
                    // Another node will resume the backfill.
                    tracing::info!(index, %error, "an index is left unfinished");
                }
            }
            if canceled {
                return SqlError::new(SqlState::QUERY_CANCELED, why);
            }
            let message = format!("{why}; whether it took effect is unknown");
            SqlError::new(SqlState::TRANSACTION_RESOLUTION_UNKNOWN, message)
                .hint("Check its effect before retrying.")
        })
    }

    /// The settings that a client is told when it connects.
    #[must_use]
    pub fn reported_parameters(&self) -> Vec<(String, String)> {
        self.context.settings().reported()
    }

    /// The enum type with this object id, or the base type of such a domain, as far as this node knows.
    #[must_use]
    pub fn user_type(&self, oid: u32) -> Option<PgType> {
        Some(self.context.catalog().type_by_oid(oid)?.pg_type().without_modifier())
    }

    /// The current value of a setting.
    ///
    /// # Errors
    /// `42704` for an unknown name.
    pub fn setting(&self, name: &str) -> Result<&str, SqlError> {
        Ok(self.context.setting(name)?.1)
    }
}

impl Executor for Session {
    fn context(&self) -> &StatementContext {
        &self.context
    }

    fn context_mut(&mut self) -> &mut StatementContext {
        &mut self.context
    }

    fn is_guest(&self) -> bool {
        self.is_guest
    }

    fn prepare<'a>(
        &'a self,
        statement: &'a Statement,
        types: &'a [Option<PgType>],
    ) -> BoxFuture<'a, Result<Prepared, SqlError>> {
        self.prepare_untimed(statement, types, false)
    }

    fn execute<'a>(
        &'a mut self,
        prepared: &'a Prepared,
        parameters: Vec<ScalarValue>,
    ) -> BoxFuture<'a, Result<Reply, SqlError>> {
        self.execute_untimed(prepared, parameters, Series::Part, None)
    }
}
