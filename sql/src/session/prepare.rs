//! Statements with the types of their parameters and results.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;

use super::constants::General;
use super::point::Point;
use super::{ColumnDescription, Outcome, Session, catalog_may_lag, panicked, parameters, utility};
use crate::error::SqlError;
use crate::plan::parse::{Kind, Statement};
use crate::plan::planner::Scope;
use crate::procedures;
use crate::types::PgType;

/// A statement with the types of its parameters and of its result.
#[derive(Clone, Debug)]
pub struct Prepared {
    pub(super) inner: Arc<PreparedInner>,
}

#[derive(Clone, Debug)]
pub(super) struct PreparedInner {
    pub(super) statement: Statement,
    pub(super) parameters: Vec<PgType>,
    pub(super) columns: Option<Arc<[ColumnDescription]>>,
    /// Parameters that were constants: then a client gives none.
    pub(super) constants: Parameters,
}

impl Prepared {
    /// The types of `$1`, `$2`, ...
    #[must_use]
    pub fn parameters(&self) -> &[PgType] {
        &self.inner.parameters
    }

    /// The result's columns, if it has rows.
    #[must_use]
    pub fn columns(&self) -> Option<&Arc<[ColumnDescription]>> {
        self.inner.columns.as_ref()
    }

    /// The same for a client that isn't told of its columns before it runs: they may be others then.
    #[must_use]
    pub fn untold(self) -> Self {
        let told = PreparedInner::clone(&self.inner);
        Self { inner: Arc::new(PreparedInner { columns: None, ..told }) }
    }

    /// The statement.
    #[must_use]
    pub fn statement(&self) -> &Statement {
        &self.inner.statement
    }
}

/// A parameter's value and type as the client gave it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parameters {
    pub(crate) types: Vec<PgType>,
    pub(crate) values: Vec<ScalarValue>,
}

impl Parameters {
    /// The fields to plan with: a `numeric` has the size of its value.
    pub(crate) fn fields(&self) -> Vec<Option<FieldRef>> {
        let field = |(pg_type, value): (&PgType, &ScalarValue)| {
            let field = pg_type.field("", true);
            let keep = value.is_null() || value.data_type() == *field.data_type();
            let field = if keep { field } else { field.with_data_type(value.data_type()) };
            Some(Arc::new(field))
        };
        self.types.iter().zip(&self.values).map(field).collect()
    }
}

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
            self.check_may_run(statement)?;
        }
        let past = self.as_of(statement)?;
        let scope = match past {
            Some(at) => self.scope_in(self.engine.catalog.around(at).await?),
            None => self.scope(),
        };
        if past.is_none()
            && parameter_types.is_empty()
            && let Some(General { statement, constants }) = General::of(&scope, statement)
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
                    Some(at) => self.scope_in(self.engine.catalog.as_of(at).await?),
                    None if self.refresh_if_older(scope.snapshot.version).await? => self.scope(),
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
            return Ok((Vec::new(), self.cursor_columns(cursor)));
        }
        let Some(ast) = statement.ast() else {
            return Ok((Vec::new(), None));
        };
        if let ast::Statement::Call(call) = ast.as_ref() {
            return procedures::describe(scope, call, given);
        }
        if let Some(columns) = utility::columns(self, ast)? {
            return Ok((Vec::new(), columns));
        }
        if let ast::Statement::Query(query) = ast.as_ref()
            && let Some(point) = Point::of(scope, query, &Parameters::default())
        {
            return Ok((Vec::new(), Some(point.columns)));
        }
        parameters::describe(scope, Some(statement.shared_sql()), ast, given)
    }
}

/// A result that no longer is what the client was told would break it.
pub(super) fn same_columns(prepared: &Prepared, outcome: &Outcome) -> Result<(), SqlError> {
    let (Some(told), Outcome::Rows { columns, .. }) = (&prepared.inner.columns, outcome) else {
        return Ok(());
    };
    let same = told.len() == columns.len()
        && told.iter().zip(columns.iter()).all(|(a, b)| a.name == b.name && a.pg_type == b.pg_type);
    if same {
        return Ok(());
    }
    Err(SqlError::unsupported("cached plan must not change result type"))
}
