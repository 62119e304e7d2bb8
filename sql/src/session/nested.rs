//! Runs the statements of a user function inside the statement that calls it.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use meridian_sql_parser::Statement;
use meridian_sql_types::{PgType, SqlError};

use super::describe::describe;
use crate::admin::cluster_call;
use crate::bind::Unbound;
use crate::context::StatementContext;
use crate::outcome::Outcome;
use crate::plan::Parameters;
use crate::plpgsql::Executor;
use crate::prepared::{Prepared, PreparedInner};
use crate::{query, write};

/// The calling statement has opened the transaction block. It also confirms the catalog lookups,
/// enforces the timeout and handles errors.
pub(super) struct Nested<'c> {
    pub(super) context: &'c mut StatementContext,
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

    fn prepare<'a>(
        &'a self,
        statement: &'a Statement,
        types: &'a [Option<PgType>],
    ) -> BoxFuture<'a, Result<Prepared, SqlError>> {
        Box::pin(async move {
            let mut inner = PreparedInner::of(statement.clone());
            inner.parameters =
                describe(&self.context.scope(), Some(&inner), syntax(statement)?, types)?.0;
            Ok(Prepared { inner: Arc::new(inner) })
        })
    }

    fn execute<'a>(
        &'a mut self,
        prepared: &'a Prepared,
        values: Vec<ScalarValue>,
    ) -> BoxFuture<'a, Result<Outcome, SqlError>> {
        Box::pin(async move {
            let (parameters, statement) =
                (prepared.arguments(values), prepared.unbound().ok_or_else(not_in_function)?);
            loop {
                let point = self.context.restart_point();
                match self.run(&statement, &parameters).await {
                    Err(error)
                        if Box::pin(self.context.restart_if_uncertain(&error, point)).await => {}
                    outcome => return outcome,
                }
            }
        })
    }
}

impl Nested<'_> {
    async fn run(
        &mut self,
        statement: &Unbound<'_>,
        parameters: &Parameters,
    ) -> Result<Outcome, SqlError> {
        match statement.as_query().map(cluster_call) {
            None => {
                self.context.check_may_write(statement.verb())?;
                Box::pin(write::run(self.context, statement, parameters)).await
            }
            Some(Some(call)) => {
                self.context.require_superuser("change the cluster")?;
                Box::pin(call.run(self.context, parameters)).await
            }
            Some(None) => query::select(self.context, statement, parameters).await,
        }
    }
}
