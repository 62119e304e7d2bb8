//! Plan templates: plans with placeholders for parameters, which are cached and bound for each
//! execution.

use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::metadata::{FieldMetadata, ScalarAndMetadata};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{ParamValues, Result, ScalarValue};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{EmptyRelation, Expr, FetchType, LogicalPlan, Volatility};
use datafusion::sql::sqlparser::ast;
use meridian_sql_types::{ColumnDescription, PgType, SqlError};

use super::optimizer::simplify::{input_schema, simplify};
use super::origin::origin;
use super::scope::Scope;
use super::{domains, object_names};
use crate::error_mapping::sql_error;
use crate::expr::Routine;
use crate::rewrite::output_names::shown;
use crate::rewrite::rewritten;
use crate::tree::PlanTree;

/// The logical plan of a query, with placeholders for its parameters.
#[derive(Debug)]
pub(crate) struct Template {
    pub(crate) plan: LogicalPlan,
    /// False if it calls a stable function such as `now()`, which the optimizer replaces by its value.
    pub(crate) is_optimized: bool,
}

impl Template {
    pub(crate) fn new(
        scope: &Scope,
        query: &ast::Query,
        fields: &[Option<FieldRef>],
    ) -> Result<Self, SqlError> {
        Self::of(scope, scope.plan_query(rewritten(query)?, fields)?)
    }

    /// The template of an analyzed plan.
    pub(crate) fn of(scope: &Scope, plan: LogicalPlan) -> Result<Self, SqlError> {
        let plan = object_names::in_result(scope, plan).map_err(|e| sql_error(&e))?;
        let is_optimized = !has_expression(
            &plan,
            |expr| matches!(expr, Expr::ScalarFunction(it) if it.func.signature().volatility == Volatility::Stable),
        );
        Ok(Self { plan: if is_optimized { scope.optimize(&plan)? } else { plan }, is_optimized })
    }

    /// The optimized plan of one execution.
    pub(crate) fn instantiate(
        &self,
        scope: &Scope,
        values: &[ScalarValue],
    ) -> Result<LogicalPlan, SqlError> {
        let began = scope.resources.tablets.env().moment();
        let plan = with_values(self.plan.clone(), values)?;
        let plan = match self.is_optimized {
            true if values.is_empty() => Ok(plan),
            true => simplify_bound(scope, plan).map_err(|e| sql_error(&e)),
            false => scope.optimize(&plan),
        };
        scope.spent_since(began);
        plan
    }
}

/// Puts the parameters' values in place.
fn with_values(plan: LogicalPlan, values: &[ScalarValue]) -> Result<LogicalPlan, SqlError> {
    if values.is_empty() {
        return Ok(plan);
    }
    // A text that stands for a `jsonb` or a `char(n)` must stay one.
    let is_text =
        |value: &ScalarValue| matches!(value, ScalarValue::Utf8(_) | ScalarValue::List(_));
    let fields = values.iter().any(is_text).then(|| plan.get_parameter_fields().ok());
    let fields = fields.flatten().unwrap_or_default();
    let typed = values.iter().enumerate().map(|(place, value)| {
        let field = is_text(value).then(|| fields.get(&format!("${}", place + 1))).flatten();
        let field = field.and_then(Option::as_deref).filter(|it| !it.metadata().is_empty());
        ScalarAndMetadata::new(value.clone(), field.map(FieldMetadata::from))
    });
    plan.replace_params_with_values(&ParamValues::List(typed.collect())).map_err(|e| sql_error(&e))
}

/// Simplifies the conditions and limits of an optimized plan again, now that its parameters are
/// constants. A scan is narrowed only by a column that is compared with a plain constant.
fn simplify_bound(scope: &Scope, plan: LogicalPlan) -> Result<LogicalPlan> {
    let simplified = plan.rewrite_all_up(|node| {
        let wanted = match &node {
            LogicalPlan::TableScan(scan) => !scan.filters.iter().all(is_simplified),
            LogicalPlan::Filter(_) | LogicalPlan::Limit(_) => true,
            _ => false,
        };
        if !wanted {
            return Ok(Transformed::no(node));
        }
        let context = SimplifyContext::builder()
            .with_schema(Arc::new(input_schema(&node)?))
            .with_config_options(Arc::clone(scope.session.config_options()))
            .build();
        node.rewrite_expressions(|expr| simplify(expr, &context))?.map_data(|node| match &node {
            // A sort cannot be limited to no rows.
            LogicalPlan::Limit(limit)
                if matches!(limit.get_fetch_type()?, FetchType::Literal(Some(0))) =>
            {
                let schema = Arc::clone(node.schema());
                Ok(LogicalPlan::EmptyRelation(EmptyRelation { produce_one_row: false, schema }))
            }
            _ => Ok(node),
        })
    });
    Ok(simplified?.data)
}

/// Whether simplifying cannot improve a condition. Most statements have only such conditions.
pub(crate) fn is_simplified(condition: &Expr) -> bool {
    let is_exact = |value: &ScalarValue| !value.is_null() && !value.data_type().is_floating();
    match condition {
        Expr::BinaryExpr(it) => {
            it.left.try_as_col().is_some() && it.right.as_literal().is_some_and(is_exact)
        }
        other => other.as_literal().is_some(),
    }
}

/// Whether a plan or one of its subqueries has such an expression.
pub(crate) fn has_expression(plan: &LogicalPlan, is_it: impl Fn(&Expr) -> bool) -> bool {
    let stop = |expr: &Expr| {
        Ok(if is_it(expr) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    };
    let walked = plan.apply_with_subqueries(|node| node.apply_expressions(|expr| expr.apply(stop)));
    !matches!(walked, Ok(TreeNodeRecursion::Continue))
}

/// Whether the root of an expression holds nothing of a session.
pub(crate) fn is_shared(scope: &Scope, expr: &Expr) -> bool {
    let Expr::ScalarFunction(call) = expr else { return true };
    scope.resources.base.scalar_functions().get(call.func.name()) == Some(&call.func)
        || Routine::of(&call.func).is_some()
        || domains::is_immutable_check(&call.func)
}

/// The columns of a plan's result.
pub(crate) fn result_columns(plan: &LogicalPlan) -> Arc<[ColumnDescription]> {
    let describe = |(position, field): (usize, &FieldRef)| {
        let (table_oid, column_number) = origin(plan, position).unzip();
        ColumnDescription {
            table_oid,
            column_number,
            ..ColumnDescription::new(shown(field.name()), PgType::of_field(field))
        }
    };
    plan.schema().fields().iter().enumerate().map(describe).collect()
}
