//! Evaluates expressions.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::Run;
use super::variables::Typed;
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
                let (scope, parameters) = (executor.context().scope(), self.parameters(uses)?);
                let key = CacheKey::new(&scope, Arc::clone(text), parameters.planned_types());
                let scalar = bound.get(&scope, key, || {
                    Scalar::new(
                        &scope,
                        ScalarSyntax::alone(expr),
                        &fields_of(&parameters.planned_types()),
                    )
                })?;
                let evaluator = Evaluator::new(&scope, &parameters, &Arc::default());
                Ok(Typed::new(scalar.pg_type, evaluator.evaluate(&scalar, &[]).await?))
            }
            Calculation::Query(statement, kept) => {
                let mut rows = self.start_static(executor, statement, uses, kept).await?;
                let (first, second) = (rows.next().await?, rows.next().await?);
                if second.is_some() {
                    return Err(SqlError::new(
                        SqlState::CARDINALITY_VIOLATION,
                        "query returned more than one row",
                    ));
                }
                let row = first.map_or_else(|| rows.nulls(), Ok)?;
                let only = <[_; 1]>::try_from(row).map(|[(_, value)]| value);
                only.map_err(|row| {
                    SqlError::syntax(format!("query returned {} columns", row.len()))
                })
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
            let (scope, none) = (executor.context().scope(), Parameters::default());
            match Evaluator::new(&scope, &none, &Arc::default()).argument(expr, pg_type).await {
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
