//! Runs a statement under a catalog that is confirmed, and plans it again if that was outdated.
//!
//! Every statement passes through here, so a new kind of statement is confirmed without doing
//! anything itself.

use datafusion::common::ScalarValue;
use meridian_sql_parser::Kind;
use meridian_sql_parser::statement::cursor::CursorStatement;
use meridian_sql_types::{PgType, SqlError};

use super::Session;
use crate::context::Series;
use crate::prepared::Prepared;
use crate::reply::Reply;
use crate::tablets::backoff::Backoff;

impl Session {
    pub(super) async fn run_statement(
        &mut self,
        prepared: &Prepared,
        values: &[ScalarValue],
        series: Series,
    ) -> Result<Reply, SqlError> {
        if let Kind::Control(control) = prepared.statement().kind() {
            return Box::pin(self.context.control(control, series)).await.map(Reply::from);
        }
        let mut again: Option<Backoff> = None;
        loop {
            let (attempt, point) = (self.context.begin_attempt(), self.context.restart_point());
            let error = match self.attempt(prepared, values, series).await {
                Ok(outcome) => match self.context.confirm_catalog().await {
                    Ok(()) => {
                        self.context.end_attempt(attempt);
                        return Ok(outcome);
                    }
                    Err(error) => error,
                },
                Err(error) => Box::pin(self.context.confirm_error(error)).await,
            };
            // A cursor has returned rows of its snapshot before.
            let is_fetch = matches!(prepared.statement().kind(), Kind::Cursor(it) if !matches!(**it, CursorStatement::Declare(_)));
            if !is_fetch && Box::pin(self.context.restart_if_uncertain(&error, point)).await {
                continue;
            }
            if !self.context.replan(attempt) {
                return Err(error);
            }
            match &mut again {
                None => again = Some(Backoff::new(self.context.tablets().as_ref())),
                Some(again) => again.pause().await.then_some(()).ok_or(error)?,
            }
        }
    }

    async fn attempt(
        &mut self,
        prepared: &Prepared,
        values: &[ScalarValue],
        series: Series,
    ) -> Result<Reply, SqlError> {
        // Automatic parameters have the types that the columns had when the statement was prepared.
        let original = prepared.inner.original.as_ref();
        let outdated = original.filter(|it| it.catalog != self.context.catalog().version);
        let as_written = outdated.map(|it| self.parameterize_again(prepared, it.statement.clone()));
        let (prepared, values) = as_written.as_ref().map_or((prepared, values), |it| (it, &[]));
        let mut parameters = prepared.arguments(values.to_vec());
        for own in parameters.types.iter_mut().filter(|own| matches!(own, PgType::Enum(_))) {
            *own = self.context.catalog().current_type(*own);
        }
        self.dispatch(prepared, &parameters, series).await
    }
}
