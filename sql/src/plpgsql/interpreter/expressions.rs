//! Evaluates expressions.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::Run;
use super::rows::Rows;
use super::variables::Typed;
use crate::context::StatementContext;
use crate::error_mapping::sql_error;
use crate::plan::cache::CacheKey;
use crate::plan::scalar::{Evaluator, Scalar, ScalarSyntax};
use crate::plan::{Parameters, fields_of};
use crate::plpgsql::Executor;
use crate::plpgsql::program::{Calculation, Expression, Part};

impl<'r> Run<'r> {
    /// The value of an expression, with the type that it has by itself.
    pub(super) async fn evaluate(
        &mut self,
        executor: &mut dyn Executor,
        Expression { of, uses }: &'r Expression,
    ) -> Result<Typed, SqlError> {
        match of {
            Calculation::Variable => self.read(&uses[0]),
            Calculation::Scalar(expr, text, bound) => {
                let (context, parameters) = (executor.context(), self.parameters(uses)?);
                let scalar = match context.pinned(bound, text, &parameters) {
                    Some(scalar) => scalar,
                    None => {
                        let (scope, types) = (context.scope(), parameters.planned_types());
                        let fields = fields_of(&types);
                        let bind = || Scalar::new(&scope, ScalarSyntax::alone(expr), &fields);
                        bound.replace(
                            &scope,
                            CacheKey::new(&scope, Arc::clone(text), types),
                            bind,
                        )?
                    }
                };
                let value = match scalar.lowered() {
                    Some(expr) => {
                        let inputs = context.inputs(parameters.values);
                        expr.evaluate(&[], &inputs).await.map_err(|error| sql_error(&error))?
                    }
                    None => Box::pin(in_scope(context, &scalar, &parameters)).await?,
                };
                Ok(Typed::new(scalar.pg_type, value))
            }
            Calculation::Query(statement, kept) => {
                Box::pin(async {
                    only_value(self.start_static(executor, statement, uses, kept).await?).await
                })
                .await
            }
        }
    }

    /// The value of an expression, converted to a type. A quoted constant is read as that type.
    pub(super) async fn evaluate_as(
        &mut self,
        executor: &mut dyn Executor,
        expression: &'r Expression,
        pg_type: PgType,
    ) -> Result<ScalarValue, SqlError> {
        if let Calculation::Scalar(expr, ..) = &expression.of
            && let ast::Expr::Value(_) = expr.as_ref()
        {
            match Box::pin(constant(executor.context(), expr, pg_type)).await {
                Err(error) if error.sqlstate == SqlState::DATATYPE_MISMATCH => {}
                value => return value,
            }
        }
        let value = self.evaluate(executor, expression).await?;
        self.convert(executor, &value, pg_type)
    }

    pub(super) async fn holds(
        &mut self,
        executor: &mut dyn Executor,
        when: &'r Expression,
    ) -> Result<bool, SqlError> {
        Ok(self.evaluate_as(executor, when, PgType::Bool).await? == ScalarValue::from(true))
    }

    /// An integer. `if_null` is the message for NULL.
    pub(super) async fn integer(
        &mut self,
        executor: &mut dyn Executor,
        of: &'r Expression,
        if_null: &str,
    ) -> Result<i32, SqlError> {
        match self.evaluate_as(executor, of, PgType::Int4).await? {
            ScalarValue::Int32(Some(value)) => Ok(value),
            _ => Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, if_null)),
        }
    }

    /// The text of a value; `None` for NULL.
    pub(super) async fn text(
        &mut self,
        executor: &mut dyn Executor,
        of: &'r Expression,
    ) -> Result<Option<String>, SqlError> {
        if let Some(values) = self.part_of_array(of, Part::Values)? {
            let parts = self.part_of_array(of, Part::Bounds)?.into_iter().chain([values]);
            return parts.map(|it| it.text(&executor.context().format())).collect();
        }
        let mut value = self.evaluate(executor, of).await?;
        if value.pg_type.is_oid() {
            value = Typed::new(PgType::Text, self.convert(executor, &value, PgType::Text)?);
        }
        value.text(&executor.context().format())
    }
}

/// Evaluates an expression that each execution has to lower.
async fn in_scope(
    context: &StatementContext,
    scalar: &Arc<Scalar>,
    parameters: &Parameters,
) -> Result<ScalarValue, SqlError> {
    Evaluator::new(&context.scope(), parameters, &Arc::default()).evaluate(scalar, &[]).await
}

/// The value of a constant as a type.
async fn constant(
    context: &StatementContext,
    expr: &ast::Expr,
    pg_type: PgType,
) -> Result<ScalarValue, SqlError> {
    let (scope, none) = (context.scope(), Parameters::default());
    Evaluator::new(&scope, &none, &Arc::default()).argument(expr, pg_type).await
}

/// The result of a query that stands for an expression.
async fn only_value(mut rows: Rows) -> Result<Typed, SqlError> {
    let (first, second) = (rows.next().await?, rows.next().await?);
    if second.is_some() {
        let message = "query returned more than one row";
        return Err(SqlError::new(SqlState::CARDINALITY_VIOLATION, message));
    }
    let row = first.map_or_else(|| rows.nulls(), Ok)?;
    let only = <[_; 1]>::try_from(row).map(|[(_, value)]| value);
    only.map_err(|row| SqlError::syntax(format!("query returned {} columns", row.len())))
}
