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
use crate::error_mapping::{catalog_may_lag, panicked};
use crate::outcome::Outcome;
use crate::plan::{Parameters, Scope};
use crate::plpgsql;
use crate::prepared::{Prepared, PreparedInner};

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
        Box::pin(async move {
            let prepared = self.prepare_anywhere(statement, parameter_types).await;
            prepared.map_err(|error| statement.locate(error))
        })
    }

    async fn prepare_anywhere(
        &self,
        statement: &Statement,
        parameter_types: &[Option<PgType>],
    ) -> Result<Prepared, SqlError> {
        if !statement.is_empty() {
            self.context.check_may_run(statement)?;
            self.context.connect().await?;
        }
        let past = self.context.as_of(statement)?;
        let scope = match past {
            Some(at) => self.context.scope_in(self.context.catalog_cache().around(at).await?),
            None => self.context.scope(),
        };
        if past.is_none()
            && parameter_types.is_empty()
            && let Some(Parameterized { statement, constants }) =
                Parameterized::of(&scope, statement)
        {
            let types: Vec<_> = constants.types.iter().copied().map(Some).collect();
            if let Ok((_, columns)) = self.describe(&scope, &statement, &types) {
                let inner = PreparedInner { statement, parameters: vec![], columns, constants };
                return Ok(Prepared { inner: Arc::new(inner) });
            }
        }
        let described = match self.describe(&scope, statement, parameter_types) {
            Err(error) if catalog_may_lag(&error) => {
                // Another gateway may have changed it.
                let fresh = match past {
                    Some(at) => {
                        self.context.scope_in(self.context.catalog_cache().as_of(at).await?)
                    }
                    None if self.context.refresh_if_older(scope.snapshot.version).await? => {
                        self.context.scope()
                    }
                    None => return Err(error),
                };
                self.describe(&fresh, statement, parameter_types)
            }
            described => described,
        };
        let (parameters, columns) = described?;
        let (statement, constants) = (statement.clone(), Parameters::default());
        let inner = PreparedInner { statement, parameters, columns, constants };
        Ok(Prepared { inner: Arc::new(inner) })
    }

    /// A defect of a library must cost a statement, not the connection.
    fn describe(
        &self,
        scope: &Scope,
        statement: &Statement,
        given: &[Option<PgType>],
    ) -> Result<(Vec<PgType>, Option<Arc<[ColumnDescription]>>), SqlError> {
        let described = std::panic::catch_unwind(AssertUnwindSafe(|| {
            self.describe_unguarded(scope, statement, given)
        }));
        described.unwrap_or_else(|panic| Err(panicked(&*panic)))
    }

    fn describe_unguarded(
        &self,
        scope: &Scope,
        statement: &Statement,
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
        describe::describe(scope, Some(statement.shared_sql()), ast, given)
    }
}

/// A result that no longer is what the client was told would break it.
pub(super) fn same_columns(prepared: &Prepared, outcome: &Outcome) -> Result<(), SqlError> {
    let (Some(told), Outcome::Rows { columns, .. }) = (&prepared.inner.columns, outcome) else {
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
