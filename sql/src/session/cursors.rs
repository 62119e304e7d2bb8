//! DECLARE, FETCH, MOVE and CLOSE.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::SetExpr;
use meridian_sql_parser::Kind;
use meridian_sql_parser::grammar::lock_clause;
use meridian_sql_parser::statement::cursor::{CursorStatement, Declare, Scroll};
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};

use super::Session;
use crate::bind::Unbound;
use crate::context::Series;
use crate::exec::cursors::Options;
use crate::outcome::Outcome;
use crate::plan::Parameters;
use crate::prepared::Prepared;
use crate::query;

impl Session {
    /// The columns that a statement about a cursor answers.
    pub(super) fn cursor_columns(
        &self,
        statement: &CursorStatement,
    ) -> Option<Arc<[ColumnDescription]>> {
        match statement {
            CursorStatement::Fetch { cursor, moves: false, .. } => self.describe_cursor(cursor),
            _ => None,
        }
    }

    /// The columns of the cursor with this name, which the wire protocol can describe like a portal.
    #[must_use]
    pub fn describe_cursor(&self, name: &str) -> Option<Arc<[ColumnDescription]>> {
        self.context.cursors().find(name).ok().map(|cursor| cursor.columns)
    }

    /// Closes the cursor with this name, if there is one.
    pub fn close_cursor(&mut self, name: &str) {
        self.context.cursors().all().remove(name);
    }

    /// Whether a statement fetches from a BINARY cursor: whatever isn't asked for in a format is sent in that.
    #[must_use]
    pub fn is_binary(&self, prepared: &Prepared) -> bool {
        match prepared.statement().kind() {
            Kind::Cursor(statement) => match statement.as_ref() {
                CursorStatement::Fetch { cursor, .. } => {
                    self.context.cursors().find(cursor).is_ok_and(|cursor| cursor.binary)
                }
                _ => false,
            },
            _ => false,
        }
    }

    /// DECLARE, FETCH, MOVE and CLOSE.
    pub(super) async fn run_cursor(
        &mut self,
        text: Arc<str>,
        statement: &CursorStatement,
        parameters: &Parameters,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        let done = |tag: &str| Ok(Outcome::Done { tag: tag.to_owned() });
        match statement {
            CursorStatement::Declare(declare) => {
                self.declare(text, declare, parameters, series).await?;
                done("DECLARE CURSOR")
            }
            CursorStatement::Fetch { cursor, direction, moves } => {
                self.context.cursors().fetch(cursor, *direction, *moves).await
            }
            CursorStatement::Close(Some(name)) => {
                self.context.cursors().close(name)?;
                done("CLOSE CURSOR")
            }
            CursorStatement::Close(None) => {
                self.context.cursors().all().clear();
                done("CLOSE CURSOR ALL")
            }
        }
    }

    async fn declare(
        &mut self,
        statement: Arc<str>,
        declare: &Declare,
        parameters: &Parameters,
        series: Series,
    ) -> Result<(), SqlError> {
        let Declare { name, scroll, hold, query, .. } = declare;
        let scrolls = *scroll == Scroll::Yes;
        if *scroll == Scroll::Both {
            let message = "cannot specify both SCROLL and NO SCROLL";
            return Err(SqlError::new(SqlState::INVALID_CURSOR_DEFINITION, message));
        }
        if matches!(*query.body, SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_)) {
            return Err(SqlError::syntax("a cursor is for SELECT and VALUES"));
        }
        if let Some(lock) = query.locks.first() {
            let lock = lock_clause::name(lock);
            let refused = [
                (*hold, "DECLARE CURSOR WITH HOLD", "Holdable"),
                (scrolls, "DECLARE SCROLL CURSOR", "Scrollable"),
            ];
            if let Some((_, what, kind)) = refused.iter().find(|(is, ..)| *is) {
                return Err(SqlError::unsupported(format!("{what} ... {lock} is not supported"))
                    .detail(format!("{kind} cursors must be READ ONLY.")));
            }
        }
        if series == Series::Part {
            self.context.open_series();
        }
        let alone = !self.context.in_block();
        if alone && !hold {
            let message = "DECLARE CURSOR can only be used in transaction blocks";
            return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        self.context.cursors().admit(name)?;
        self.context.use_block().await?;

        let outcome = query::select(&mut self.context, &Unbound::query(query), parameters).await?;
        let Outcome::Rows { columns, batches, .. } = outcome else {
            return Err(SqlError::internal("a query without rows"));
        };
        self.context.confirm_catalog().await?;
        let created = self.context.tablets().now().middle();
        let options = Options { binary: declare.binary, scroll: scrolls, hold: *hold };
        self.context.cursors().open((name, options), statement, created, columns, batches);
        if alone {
            if let Err(error) = self.context.cursors().hold().await {
                self.context.cursors().all().remove(name);
                return Err(error);
            }
            self.context.cursors().outlive();
        }
        Ok(())
    }
}
