//! OPEN, FETCH and MOVE. A routine's cursors are those of its session, and end with the transaction.

use datafusion::common::ScalarValue;
use meridian_sql_parser::statement::cursor::{Direction, Scroll};
use meridian_sql_types::{SqlError, SqlState};

use super::Run;
use super::rows::Rows;
use super::variables::Value;
use crate::exec::cursors::Options;
use crate::plpgsql::Executor;
use crate::plpgsql::program::{Cursor, Expression, Movement, Query, Target};

impl<'r> Run<'r> {
    pub(super) fn cursor_name(&self, cursor: usize) -> Result<String, SqlError> {
        match &self.values[cursor] {
            Value::One(ScalarValue::Utf8(Some(name))) => Ok(name.clone()),
            _ => {
                let message =
                    format!("cursor variable \"{}\" is null", self.program.variables[cursor].name);
                Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message))
            }
        }
    }

    /// Starts the query of a bound cursor that is not open.
    pub(super) async fn start_bound(
        &mut self,
        executor: &mut dyn Executor,
        cursor: usize,
        arguments: &'r [Expression],
    ) -> Result<(Rows, Scroll), SqlError> {
        let Some(Cursor::Bound { query, parameters, scroll }) =
            &self.program.variables[cursor].cursor
        else {
            return Err(SqlError::internal("a cursor has no query"));
        };
        self.check_closed(executor, cursor)?;
        for (variable, value) in parameters.iter().zip(arguments) {
            self.assign(executor, &Target { variable: *variable, field: None }, value).await?;
        }
        Ok((self.start_sql(executor, query).await?, *scroll))
    }

    fn check_closed(&self, executor: &dyn Executor, cursor: usize) -> Result<(), SqlError> {
        match self.cursor_name(cursor) {
            Ok(name) if executor.context().cursors().find(&name).is_ok() => Err(SqlError::new(
                SqlState::DUPLICATE_CURSOR,
                format!("cursor \"{name}\" already in use"),
            )),
            // It would have to take a name.
            Err(_) => self.program.variables[cursor].require_writable(),
            _ => Ok(()),
        }
    }

    pub(super) async fn open_bound(
        &mut self,
        executor: &mut dyn Executor,
        cursor: usize,
        arguments: &'r [Expression],
    ) -> Result<(), SqlError> {
        let (rows, scroll) = self.start_bound(executor, cursor, arguments).await?;
        self.register(executor, cursor, scroll, rows)
    }

    pub(super) async fn open_for(
        &mut self,
        executor: &mut dyn Executor,
        cursor: usize,
        scroll: Scroll,
        query: &'r Query,
    ) -> Result<(), SqlError> {
        self.check_closed(executor, cursor)?;
        let rows = self.start(executor, query).await?;
        self.register(executor, cursor, scroll, rows)
    }

    /// Adds a cursor to the session, under a new name if its variable has none.
    fn register(
        &mut self,
        executor: &dyn Executor,
        cursor: usize,
        scroll: Scroll,
        rows: Rows,
    ) -> Result<(), SqlError> {
        let (context, rows) = (executor.context(), rows.of_query()?);
        let cursors = context.cursors();
        let name = self
            .cursor_name(cursor)
            .unwrap_or_else(|_| format!("<unnamed portal {}>", cursors.declared() + 1));
        cursors.admit(&name)?;
        let scroll = scroll == Scroll::Yes || scroll == Scroll::Unspecified && self.program.scrolls;
        let (options, created) =
            (Options { scroll, ..Options::default() }, context.tablets().now().middle());
        cursors.open(
            (&name, options),
            "".into(),
            created,
            rows.columns.clone().unwrap_or_default(),
            rows.into_batches(),
        );
        self.values[cursor] = Value::One(name.into());
        Ok(())
    }

    /// FETCH, or MOVE if there are no targets.
    pub(super) async fn fetch(
        &mut self,
        executor: &mut dyn Executor,
        cursor: usize,
        movement: &'r Movement,
        targets: &[Target],
    ) -> Result<(), SqlError> {
        let (name, direction) =
            (self.cursor_name(cursor)?, self.direction(executor, movement).await?);
        let cursors = executor.context().cursors().clone();
        let mut rows = Rows::of(cursors.fetch(&name, direction, targets.is_empty()).await?);
        if !targets.is_empty() {
            let row = rows.next().await?;
            self.set_row(executor, targets, row.map_or_else(|| rows.nulls(), Ok)?)?;
        }
        self.set_count(rows.count);
        Ok(())
    }

    async fn direction(
        &mut self,
        executor: &mut dyn Executor,
        movement: &'r Movement,
    ) -> Result<Direction, SqlError> {
        let count = match movement {
            Movement::Forward(Some(count))
            | Movement::Backward(Some(count))
            | Movement::Absolute(count)
            | Movement::Relative(count) => self
                .integer(executor, count, "relative or absolute cursor position is null")
                .await?
                .into(),
            _ => 1_i64,
        };
        Ok(match movement {
            Movement::Forward(_) if count >= 0 => Direction::Forward(Some(count.unsigned_abs())),
            Movement::Backward(_) if count < 0 => Direction::Forward(Some(count.unsigned_abs())),
            Movement::Forward(_) | Movement::Backward(_) => {
                Direction::Backward(Some(count.unsigned_abs()))
            }
            Movement::All(true) => Direction::Forward(None),
            Movement::All(false) => Direction::Backward(None),
            Movement::First | Movement::Absolute(_) => Direction::Absolute(count),
            Movement::Last => Direction::Absolute(-1),
            Movement::Relative(_) => Direction::Relative(count),
        })
    }
}
