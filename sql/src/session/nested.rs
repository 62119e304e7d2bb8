//! Runs the statements of a user function inside the statement that calls it.

use std::sync::{Arc, Mutex};

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use meridian_sql_parser::Statement;
use meridian_sql_types::{PgType, SqlError};

use super::describe::describe;
use crate::admin::cluster_call;
use crate::context::StatementContext;
use crate::dml::{self, Dml};
use crate::outcome::Outcome;
use crate::plpgsql::{Executor, Programs};
use crate::prepared::{Prepared, PreparedInner};
use crate::query;

/// The calling statement has opened the transaction block. It also confirms the catalog lookups,
/// enforces the timeout and handles errors.
pub(super) struct Nested<'c> {
    pub(super) context: &'c mut StatementContext,
    pub(super) programs: &'c Mutex<Programs>,
}

fn syntax(statement: &Statement) -> Result<&ast::Statement, SqlError> {
    statement.ast().map(AsRef::as_ref).ok_or_else(not_in_function)
}

fn not_in_function() -> SqlError {
    SqlError::unsupported("this statement is not supported in a function")
}

impl Executor for Nested<'_> {
    fn context(&self) -> &StatementContext {
        self.context
    }

    fn context_mut(&mut self) -> &mut StatementContext {
        self.context
    }

    fn programs(&self) -> &Mutex<Programs> {
        self.programs
    }

    fn prepare<'a>(
        &'a self,
        statement: &'a Statement,
        types: &'a [Option<PgType>],
    ) -> BoxFuture<'a, Result<Prepared, SqlError>> {
        Box::pin(async move {
            let (scope, text) = (self.context.scope(), statement.shared_sql());
            let (parameters, _) = describe(&scope, Some(text), syntax(statement)?, types)?;
            let inner = PreparedInner { parameters, ..PreparedInner::of(statement.clone()) };
            Ok(Prepared { inner: Arc::new(inner) })
        })
    }

    fn execute<'a>(
        &'a mut self,
        prepared: &'a Prepared,
        values: Vec<ScalarValue>,
    ) -> BoxFuture<'a, Result<Outcome, SqlError>> {
        Box::pin(async move {
            let (parameters, text) = (prepared.bind(values), prepared.statement().shared_sql());
            let statement = syntax(prepared.statement())?;
            match (Dml::of(statement), statement) {
                (Some(write), _) => {
                    self.context.check_may_write(write.verb())?;
                    Box::pin(dml::run(self.context, &write.with_text(&text), &parameters)).await
                }
                (None, ast::Statement::Query(query)) => match cluster_call(query) {
                    Some(call) => {
                        self.context.require_superuser("change the cluster")?;
                        Box::pin(call.run(self.context, &parameters)).await
                    }
                    None => query::select(self.context, Some(text), query, &parameters).await,
                },
                _ => Err(not_in_function()),
            }
        })
    }
}
