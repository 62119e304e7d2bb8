//! Expressions without columns: in VALUES, defaults, arguments and PL/pgSQL.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable};
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::parameters::placeholder;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::{PgType, SqlError};

use super::inputs::{Input, InputColumns, Inputs, with_clock_placeholder};
use super::key;
use super::steps::needs_general_path;
use crate::error_mapping::sql_error;
use crate::expr::{Routines, RowExpr};
use crate::plan::template::is_shared;
use crate::plan::{Parameters, Scope};

/// An expression over parameters and constants.
#[derive(Debug)]
pub(crate) struct Formula {
    expr: RowExpr,
    /// What the columns of its row stand for, with their types.
    inputs: Vec<(Input, DataType)>,
    pub(crate) pg_type: PgType,
}

impl Formula {
    /// Binds an expression without subqueries, unless the node has done so before. `text` is the
    /// printed expression.
    pub(crate) fn of(
        scope: &Scope,
        (expr, text): (&ast::Expr, &Arc<str>),
        parameters: &Parameters,
    ) -> Result<Arc<Self>, SqlError> {
        let mut used = Vec::new();
        let _: ControlFlow<()> = visit_expressions(expr, |inner| {
            used.extend(placeholder(inner));
            ControlFlow::Continue(())
        });
        let key = key(scope, text, parameters, used.into_iter());
        scope.resources.compiled.formulas.get_or_make(scope, key, || {
            if has_subquery(expr) {
                return Err(SqlError::unsupported("a subquery is not supported here"));
            }
            let analyzed =
                scope.analyzed(expr.clone(), &DFSchema::empty(), &parameters.fields())?;
            if let Ok(Some(general)) = Self::general(scope, analyzed.clone()) {
                return Ok((Arc::new(general), true));
            }
            // For this execution only.
            let bound = Inputs::new(scope, parameters).bind(analyzed.clone());
            let formula = bound.and_then(|bound| Self::compile(scope, bound, &analyzed));
            Ok((Arc::new(formula.map_err(|e| sql_error(&e))?), false))
        })
    }

    /// The form that serves every session and all values of the parameters, if there is one.
    fn general(scope: &Scope, analyzed: Expr) -> Result<Option<Self>> {
        let general = analyzed.clone().transform_up(|it| Ok(with_clock_placeholder(it)))?.data;
        if general.exists(|it| Ok(!is_shared(scope, it) || needs_general_path(it)))? {
            return Ok(None);
        }
        Self::compile(scope, general, &analyzed).map(Some)
    }

    fn compile(scope: &Scope, expr: Expr, analyzed: &Expr) -> Result<Self> {
        let (none, mut columns) = (DFSchema::empty(), InputColumns::default());
        let pg_type = PgType::of_field(&analyzed.to_field(&none)?.1);
        let expr = columns.replace_in(scope.simplified(expr, &none)?)?;
        let types = columns.fields.iter().map(|field| field.data_type().clone());
        let inputs = columns.inputs.into_iter().zip(types).collect();
        let schema = DFSchema::try_from(Schema::new(columns.fields))?;
        let expr = RowExpr::lower(&scope.physical_expression(&expr, &schema)?, schema.as_arrow())?;
        Ok(Self { expr, inputs, pg_type })
    }

    pub(crate) async fn evaluate(
        &self,
        inputs: &Inputs<'_>,
        routines: &Routines,
    ) -> Result<ScalarValue, SqlError> {
        let value = |(input, data_type): &(Input, DataType)| match inputs.get(*input)? {
            value if value.is_null() => ScalarValue::try_new_null(data_type),
            value => Ok(value.into_owned()),
        };
        let row: Result<Vec<_>> = self.inputs.iter().map(value).collect();
        let row = row.map_err(|e| sql_error(&e))?;
        self.expr.evaluate(&row, routines).await.map_err(|e| sql_error(&e))
    }
}
