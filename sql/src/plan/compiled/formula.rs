//! Expressions without columns.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::Schema;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{self as logical, EmptyRelation, LogicalPlan};
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::parameters::placeholder;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::{PgType, SqlError};

use super::inputs::{Inputs, with_clock_placeholders};
use super::key;
use super::steps::{self, Projection};
use crate::error_mapping::sql_error;
use crate::plan::analyze::coerce;
use crate::plan::template::{bind, calls_only_shared_functions};
use crate::plan::{Parameters, Scope};

/// An expression over parameters and constants.
#[derive(Debug)]
pub(crate) struct Formula {
    projections: Vec<Projection>,
    pg_type: PgType,
}

impl Formula {
    /// The value of an expression without subqueries, and its type. `text` is the printed expression.
    pub(crate) fn evaluate(
        scope: &Scope,
        (expr, text): (&ast::Expr, &Arc<str>),
        parameters: &Parameters,
    ) -> Result<(ScalarValue, PgType), SqlError> {
        let formula = Self::of(scope, (expr, text), parameters)?;
        let value = formula.value(&Inputs::new(scope, parameters)).map_err(|e| sql_error(&e))?;
        Ok((value, formula.pg_type))
    }

    fn of(
        scope: &Scope,
        (expr, text): (&ast::Expr, &Arc<str>),
        parameters: &Parameters,
    ) -> Result<Arc<Self>, SqlError> {
        let mut used = Vec::new();
        let _: ControlFlow<()> = visit_expressions(expr, |inner| {
            used.extend(placeholder(inner));
            ControlFlow::Continue(())
        });
        let (cache, key) =
            (&scope.resources.compiled.formulas, key(scope, text, parameters, used.into_iter()));
        let has_key = key.is_some();
        cache.get_or_make(scope, key, || {
            let plan = plan(scope, expr, parameters)?;
            if has_key
                && calls_only_shared_functions(scope, &plan)?
                && let Ok(general) = with_clock_placeholders(plan.clone())
                && let Ok(Some(formula)) = Self::compile(scope, &general)
            {
                return Ok((formula, true));
            }
            // For this execution only.
            let formula = Self::compile(scope, &bind(plan, &parameters.values)?)?;
            let failed = || SqlError::internal("a constant expression could not be compiled");
            Ok((formula.ok_or_else(failed)?, false))
        })
    }

    fn compile(scope: &Scope, plan: &LogicalPlan) -> Result<Option<Arc<Self>>, SqlError> {
        let plan = scope.optimize(plan)?;
        let steps = steps::split(scope, &plan).map_err(|e| sql_error(&e))?;
        let projections = steps.and_then(|(steps, _)| steps::only_projections(steps));
        let pg_type = PgType::of_field(plan.schema().field(0));
        Ok(projections.map(|projections| Arc::new(Self { projections, pg_type })))
    }

    fn value(&self, inputs: &Inputs<'_>) -> Result<ScalarValue> {
        let options = RecordBatchOptions::new().with_row_count(Some(1));
        let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), vec![], &options)?;
        let row = self.projections.iter().try_fold(row, |row, step| step.apply(&row, inputs))?;
        ScalarValue::try_from_array(row.column(0), 0)
    }
}

/// The expression as an analyzed plan of one row, because analysis and optimization work on plans.
fn plan(scope: &Scope, expr: &ast::Expr, parameters: &Parameters) -> Result<LogicalPlan, SqlError> {
    if has_subquery(expr) {
        return Err(SqlError::unsupported("subqueries in VALUES are not supported")
            .hint("Use INSERT ... SELECT."));
    }
    let schema = Arc::new(DFSchema::empty());
    let planned = scope.plan_expression(expr.clone(), &schema, &parameters.fields())?;
    let row = Arc::new(LogicalPlan::EmptyRelation(EmptyRelation { produce_one_row: true, schema }));
    logical::Projection::try_new(vec![planned.alias("value")], row)
        .and_then(|plan| coerce(LogicalPlan::Projection(plan), &scope.format, &scope.format))
        .map_err(|e| sql_error(&e))
}
