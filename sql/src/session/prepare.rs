//! Prepares a statement.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use meridian_sql_parser::parameters::parameter_count;
use meridian_sql_parser::statement::cursor::CursorStatement;
use meridian_sql_parser::{Kind, Statement};
use meridian_sql_types::{ColumnDescription, PgType, SqlError};

use super::auto_parameters::Parameterized;
use super::{Session, describe, utility};
use crate::error_mapping::panicked;
use crate::plan::Scope;
use crate::plpgsql;
use crate::prepared::{Original, Prepared, PreparedInner};
use crate::reply::Reply;

impl Session {
    /// Finds out the types of a statement's parameters and result.
    ///
    /// # Errors
    /// Whatever planning finds wrong.
    pub fn prepare<'a>(
        &'a self,
        statement: &'a Statement,
        parameter_types: &'a [Option<PgType>],
    ) -> BoxFuture<'a, Result<Prepared, SqlError>> {
        Box::pin(self.time_preparation(self.prepare_untimed(statement, parameter_types, true)))
    }

    /// The same for a client that is not told the result's columns in advance ([`Prepared::untold`]).
    /// It does not need to confirm the catalog, because the execution does.
    ///
    /// # Errors
    /// Whatever planning finds wrong.
    pub fn prepare_untold<'a>(
        &'a self,
        statement: &'a Statement,
        parameter_types: &'a [Option<PgType>],
    ) -> BoxFuture<'a, Result<Prepared, SqlError>> {
        Box::pin(self.time_preparation(self.prepare_untimed(statement, parameter_types, false)))
    }

    /// Prepares a statement that is part of a client's.
    pub(super) fn prepare_untimed<'a>(
        &'a self,
        statement: &'a Statement,
        parameter_types: &'a [Option<PgType>],
        is_told: bool,
    ) -> BoxFuture<'a, Result<Prepared, SqlError>> {
        Box::pin(async move {
            let prepared = self.prepare_confirmed(statement, parameter_types, is_told).await;
            let prepared = prepared.map_err(|error| statement.locate(error))?;
            Ok(if is_told { prepared } else { prepared.untold() })
        })
    }

    async fn prepare_confirmed(
        &self,
        statement: &Statement,
        given: &[Option<PgType>],
        is_told: bool,
    ) -> Result<Prepared, SqlError> {
        let context = &self.context;
        if !statement.is_empty() {
            context.check_may_run(statement)?;
            context.connect().await?;
        }
        if !matches!(statement.kind(), Kind::Empty | Kind::Control(_)) {
            context.begin_catalog().await?;
        }
        if let Some(at) = context.as_of(statement)? {
            context.pin_catalog(at).await?;
        }
        loop {
            let attempt = context.begin_attempt();
            let prepared = match self.prepare_once(statement, given) {
                Ok(it) if is_told && (it.columns().is_some() || !it.parameters().is_empty()) => {
                    Box::pin(context.precheck_catalog()).await.map(|()| it)
                }
                Ok(it) => Ok(it),
                Err(error) => Err(Box::pin(context.confirm_error(error)).await),
            };
            if prepared.is_ok() {
                // Each execution makes its own lookups.
                context.forget_lookups(attempt);
            }
            if prepared.is_ok() || !context.replan_lookups(attempt) {
                return prepared;
            }
        }
    }

    fn prepare_once(
        &self,
        statement: &Statement,
        given: &[Option<PgType>],
    ) -> Result<Prepared, SqlError> {
        let scope = self.context.scope();
        let inner = match given.is_empty().then(|| self.parameterize(&scope, statement)).flatten() {
            Some(inner) => inner,
            None => self.describe(&scope, statement.clone(), given)?,
        };
        Ok(Prepared { inner: Arc::new(inner) })
    }

    /// The statement with [parameters for its constants](super::auto_parameters), if it can have some.
    fn parameterize(&self, scope: &Scope, written: &Statement) -> Option<PreparedInner> {
        let Parameterized { statement, constants } = Parameterized::of(scope, written)?;
        let types: Vec<_> = constants.types.iter().copied().map(Some).collect();
        let general = self.describe(scope, statement, &types).ok()?;
        let original =
            Some(Original { statement: written.clone(), catalog: scope.snapshot.version });
        let client_text = written.is_verbatim().then(|| written.shared_sql());
        Some(PreparedInner { parameters: Vec::new(), constants, original, client_text, ..general })
    }

    /// Repeats that under the current catalog. The client still expects the columns of `old`.
    pub(super) fn parameterize_again(&self, old: &Prepared, written: Statement) -> Prepared {
        let inner = self.parameterize(&self.context.scope(), &written);
        let inner = inner.unwrap_or_else(|| PreparedInner::of(written));
        let (columns, client_text) = (old.columns().cloned(), old.inner.client_text.clone());
        Prepared { inner: Arc::new(PreparedInner { columns, client_text, ..inner }) }
    }

    /// A defect of a library must cost a statement, not the connection.
    fn describe(
        &self,
        scope: &Scope,
        statement: Statement,
        given: &[Option<PgType>],
    ) -> Result<PreparedInner, SqlError> {
        let prepared = PreparedInner::of(statement);
        let described = std::panic::catch_unwind(AssertUnwindSafe(|| {
            self.describe_unguarded(scope, &prepared, given)
        }));
        let (parameters, columns) = described.unwrap_or_else(|panic| Err(panicked(&*panic)))?;
        Ok(PreparedInner { parameters, columns, ..prepared })
    }

    fn describe_unguarded(
        &self,
        scope: &Scope,
        prepared @ PreparedInner { statement, .. }: &PreparedInner,
        given: &[Option<PgType>],
    ) -> Result<(Vec<PgType>, Option<Arc<[ColumnDescription]>>), SqlError> {
        if let Kind::Cursor(cursor) = statement.kind() {
            if let CursorStatement::Declare(declare) = cursor.as_ref()
                && parameter_count(&declare.query)? > 0
            {
                let query = ast::Statement::Query(declare.query.clone());
                return Ok((describe::describe(scope, None, &query, given)?.0, None));
            }
            return Ok((Vec::new(), self.cursor_columns(cursor)));
        }
        let Some(ast) = statement.ast() else {
            return Ok((Vec::new(), None));
        };
        if let ast::Statement::Call(call) = ast.as_ref() {
            return plpgsql::describe(scope, call, given);
        }
        if let Some(columns) = utility::columns(self, ast)? {
            return Ok((Vec::new(), columns));
        }
        describe::describe(scope, Some(prepared), ast, given)
    }
}

/// A result that no longer is what the client was told would break it.
pub(super) fn same_columns(prepared: &Prepared, reply: &Reply) -> Result<(), SqlError> {
    let (Some(told), Some(columns)) = (&prepared.inner.columns, reply.columns()) else {
        return Ok(());
    };
    let same = told.len() == columns.len()
        && told.iter().zip(columns.iter()).all(|(a, b)| {
            a.name == b.name
                && (a.pg_type.oid(), a.pg_type.typmod()) == (b.pg_type.oid(), b.pg_type.typmod())
        });
    if same {
        return Ok(());
    }
    Err(SqlError::unsupported("cached plan must not change result type"))
}
