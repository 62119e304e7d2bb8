//! Runs the SQL statements of a routine, its CALLs, and its COMMITs.

use std::sync::{Arc, PoisonError};

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::parameters::{parameter_count, placeholder};
use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_parser::{Statement, parse};
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_truetime::Work;

use super::Run;
use super::rows::Rows;
use super::variables::Typed;
use crate::bind::Unbound;
use crate::outcome::Outcome;
use crate::plan::Parameters;
use crate::plpgsql::call::{Caller, attempt, given};
use crate::plpgsql::program::{Destination, Expression, Kept, Part, Query, Sql, Target, Use};
use crate::plpgsql::{Executor, check_statement};
use crate::prepared::Prepared;

/// The most rows that a re-execution reads from one statement.
const MOST_ROWS: u64 = 1_000_000;

impl<'r> Run<'r> {
    pub(super) async fn start(
        &mut self,
        executor: &mut dyn Executor,
        query: &'r Query,
    ) -> Result<Rows, SqlError> {
        match query {
            Query::Static(sql) => self.start_sql(executor, sql).await,
            Query::Utility(statement) => {
                Box::pin(execute(executor, statement, Parameters::default())).await
            }
            Query::Dynamic(text, using) => {
                Box::pin(self.start_dynamic(executor, text, using)).await
            }
        }
    }

    pub(super) async fn start_sql(
        &mut self,
        executor: &mut dyn Executor,
        sql: &'r Sql,
    ) -> Result<Rows, SqlError> {
        self.start_static(executor, &sql.statement, &sql.uses, &sql.kept).await
    }

    pub(super) async fn start_static(
        &mut self,
        executor: &mut dyn Executor,
        statement: &Arc<ast::Statement>,
        uses: &[Use],
        kept: &Kept,
    ) -> Result<Rows, SqlError> {
        self.first.map_or(Ok(()), |first| first.admit_statement(kept.number))?;
        self.trail.statements.insert(kept.number);
        let Parameters { types, values } = self.parameters(uses)?;
        executor.context().tablets().env().work(Work::Statement).await;
        let prepared = prepare(executor, statement, types, kept).await?;
        let mut rows = Rows::of_reply(executor.execute(&prepared, values).await?)?;
        if self.first.is_some() && rows.columns.is_some() {
            rows.limit = match statement.as_ref() {
                // Without an order, nodes may disagree on which rows come first.
                ast::Statement::Query(query) if query.order_by.is_none() => {
                    if query.limit_clause.is_some() {
                        return Err(not_deterministic());
                    }
                    1
                }
                _ => MOST_ROWS,
            };
        }
        Ok(rows)
    }

    /// EXECUTE. Of several statements, the last one gives the result.
    async fn start_dynamic(
        &mut self,
        executor: &mut dyn Executor,
        text: &'r Expression,
        using: &'r [Expression],
    ) -> Result<Rows, SqlError> {
        let text = self.text(executor, text).await?.ok_or_else(|| {
            SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "query string argument of EXECUTE is null",
            )
        })?;
        let mut given = Vec::new();
        for value in using {
            given.push(self.evaluate(executor, value).await?);
        }
        let mut rows = Rows::of(Outcome::Empty);
        for statement in parse(&text)? {
            rows.finish().await?;
            check_statement(&statement, self.program.is_read_only)?;
            let count = statement.ast().map_or(Ok(0), |ast| parameter_count(ast.as_ref()))?;
            let used = given.get(..count).ok_or_else(|| {
                SqlError::new(
                    SqlState::UNDEFINED_PARAMETER,
                    format!("there is no parameter ${count}"),
                )
            })?;
            let (types, values) = used.iter().map(|it| (it.pg_type, it.value.clone())).unzip();
            rows = execute(executor, &statement, Parameters { types, values }).await?;
        }
        Ok(rows)
    }

    /// A statement with or without INTO.
    pub(super) async fn statement(
        &mut self,
        executor: &mut dyn Executor,
        query: &'r Query,
        into: Option<&'r Destination>,
    ) -> Result<(), SqlError> {
        let mut rows = self.start(executor, query).await?;
        let count = match into {
            None if self.replays_release() => rows.count,
            None => rows.finish().await?,
            Some(_) if rows.columns.is_none() && !matches!(query, Query::Static(_)) => {
                return Err(SqlError::syntax("INTO used with a command that cannot return data"));
            }
            Some(Destination { targets, strict }) => {
                let writes = matches!(query, Query::Static(sql) if Unbound::of(&sql.statement).is_some_and(|it| !it.is_select()));
                let (first, second) = (rows.next().await?, rows.next().await?);
                if second.is_some() && (*strict || writes) {
                    return Err(SqlError::new(
                        SqlState::TOO_MANY_ROWS,
                        "query returned more than one row",
                    )
                    .hint("Make sure the query returns a single row, or use LIMIT 1."));
                }
                if first.is_none() && *strict {
                    return Err(SqlError::new(SqlState::NO_DATA_FOUND, "query returned no rows"));
                }
                self.set_row(executor, targets, first.map_or_else(|| rows.nulls(), Ok)?)?;
                match query {
                    Query::Static(_) if self.replays_release() => rows.count,
                    Query::Static(_) => rows.count.min(1),
                    _ => rows.finish().await?,
                }
            }
        };
        self.count = count;
        if matches!(query, Query::Static(_)) {
            self.set_found(count > 0);
        }
        Ok(())
    }

    pub(super) async fn perform(
        &mut self,
        executor: &mut dyn Executor,
        sql: &'r Sql,
    ) -> Result<(), SqlError> {
        let count = self.start_sql(executor, sql).await?.finish().await?;
        self.set_count(count);
        Ok(())
    }

    /// CALL, which assigns the procedure's output parameters to the variables that it was given.
    pub(super) async fn call(
        &mut self,
        executor: &mut dyn Executor,
        call: &ast::Function,
        uses: &[Use],
    ) -> Result<(), SqlError> {
        let caller = if self.may_end_transaction { Caller::Procedure } else { Caller::Transaction };
        let (procedure, values) = attempt(executor, call, &self.parameters(uses)?, caller).await?;
        let all = procedure.arguments.iter().zip(given(&procedure, call)?).zip(values);
        for ((argument, expr), value) in all.filter(|((it, _), _)| it.mode != Mode::In) {
            let own = expr.and_then(placeholder).and_then(|at| uses.get(at));
            let target = match own.filter(|it| !self.program.variables[it.variable].constant) {
                Some(Use { variable, part: Part::All }) => {
                    Target { variable: *variable, field: None }
                }
                Some(Use { variable, part: Part::Field(name) }) => {
                    Target { variable: *variable, field: Some(name.clone()) }
                }
                _ => {
                    return Err(SqlError::syntax(format!(
                        "procedure parameter \"{}\" is an output parameter but corresponding argument is not writable",
                        argument.name
                    )));
                }
            };
            self.set(executor, &target, Typed::new(argument.pg_type, value))?;
        }
        Ok(())
    }

    /// COMMIT or ROLLBACK.
    pub(super) async fn end_transaction(
        &self,
        executor: &mut dyn Executor,
        commit: bool,
        chain: bool,
    ) -> Result<(), SqlError> {
        let message = match (self.may_end_transaction, executor.context().in_subtransaction()) {
            (false, _) => "invalid transaction termination",
            (true, true) if commit => "cannot commit while a subtransaction is active",
            (true, true) => "cannot roll back while a subtransaction is active",
            (true, false) => return executor.context_mut().next_transaction(commit, chain).await,
        };
        Err(SqlError::new(SqlState::INVALID_TRANSACTION_TERMINATION, message))
    }
}

/// Prepares and runs a statement once.
async fn execute(
    executor: &mut dyn Executor,
    statement: &Statement,
    Parameters { types, values }: Parameters,
) -> Result<Rows, SqlError> {
    executor.context().tablets().env().work(Work::Statement).await;
    let prepared =
        executor.prepare(statement, &types.into_iter().map(Some).collect::<Vec<_>>()).await?;
    executor.execute(&prepared, values).await.and_then(Rows::of_reply)
}

/// The statement with the types that its parameters have this time.
pub(in crate::plpgsql) async fn prepare(
    executor: &dyn Executor,
    statement: &Arc<ast::Statement>,
    types: Vec<PgType>,
    kept: &Kept,
) -> Result<Prepared, SqlError> {
    let lock = || kept.prepared.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((known, prepared)) = lock().as_ref()
        && *known == types
    {
        return Ok(prepared.clone());
    }
    let statement = Statement::of(Arc::clone(statement));
    let given: Vec<_> = types.iter().copied().map(Some).collect();
    let prepared = executor.prepare(&statement, &given).await?;
    *lock() = Some((types, prepared.clone()));
    Ok(prepared)
}
