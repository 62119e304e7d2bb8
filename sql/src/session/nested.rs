//! Runs the statements of a user function inside the statement that calls it.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use meridian_sql_parser::Statement;
use meridian_sql_parser::statement::command::Command;
use meridian_sql_types::{PgType, SqlError};

use super::calls::SessionHost;
use super::describe::describe;
use super::{definitions, utility};
use crate::admin::cluster_call;
use crate::bind::Unbound;
use crate::context::StatementContext;
use crate::outcome::Outcome;
use crate::plan::Parameters;
use crate::plpgsql::{self, Executor};
use crate::prepared::{Prepared, PreparedInner};
use crate::reply::Reply;
use crate::{explain, query, write};

/// The calling statement has opened the transaction block. It also confirms the catalog lookups,
/// enforces the timeout and handles errors.
pub(super) struct Nested<'c> {
    pub(super) context: &'c mut StatementContext,
    pub(super) host: &'c SessionHost,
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
            let (mut inner, scope) = (PreparedInner::of(statement.clone()), self.context.scope());
            inner.parameters = match statement.ast().map(AsRef::as_ref) {
                Some(ast::Statement::Call(call)) => plpgsql::describe(&scope, call, types)?.0,
                Some(ast) => describe(&scope, Some(&inner), ast, types)?.0,
                None => Vec::new(),
            };
            Ok(Prepared { inner: Arc::new(inner) })
        })
    }

    fn execute<'a>(
        &'a mut self,
        prepared: &'a Prepared,
        values: Vec<ScalarValue>,
    ) -> BoxFuture<'a, Result<Reply, SqlError>> {
        Box::pin(async move {
            let parameters = prepared.arguments(values);
            let Some(statement) = prepared.unbound() else {
                return Box::pin(self.run_utility(prepared.statement(), &parameters))
                    .await
                    .map(Reply::from);
            };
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
    ) -> Result<Reply, SqlError> {
        match statement.as_query().map(cluster_call) {
            None => {
                self.context.check_may_write(statement.verb())?;
                Box::pin(write::run(self.context, statement, parameters)).await
            }
            Some(Some(call)) => {
                self.context.require_superuser("change the cluster")?;
                Box::pin(call.run(self.context, parameters)).await.map(Reply::from)
            }
            Some(None) => {
                Box::pin(query::select(self.context, statement, parameters)).await.map(Reply::from)
            }
        }
    }

    /// Runs a statement that is neither a query nor a write.
    async fn run_utility(
        &mut self,
        statement: &Statement,
        parameters: &Parameters,
    ) -> Result<Outcome, SqlError> {
        if let Some(Command::Do(body)) = statement.command() {
            return plpgsql::run_block(self, body, false).await;
        }
        if definitions::is_definition(statement) {
            return definitions::run(self.context, self.host, statement, false).await;
        }
        match statement.ast().map(AsRef::as_ref) {
            Some(ast::Statement::Call(call)) => plpgsql::call(self, call, parameters, false).await,
            Some(ast @ ast::Statement::Explain { .. }) => {
                explain::explain(self.context, ast, parameters).await
            }
            Some(ast) => match utility::role_set_by(ast)? {
                Some((role, local)) => utility::set_role(self.context, &role, local).await,
                None => utility::run_in_context(self.context, ast),
            },
            None => Err(SqlError::unsupported("this statement is not supported in a function")),
        }
    }
}
