//! Plan templates: plans with placeholders for parameters, which are cached and bound for each
//! execution.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::metadata::{FieldMetadata, ScalarAndMetadata};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{ParamValues, Result, ScalarValue};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{EmptyRelation, Expr, FetchType, LogicalPlan, Volatility};
use datafusion::sql::sqlparser::ast;
use meridian_sql_types::{ColumnDescription, PG_TYPE_KEY, PgType, SqlError};

use super::cache::{CachedPlan, PlanKey};
use super::optimizer::simplify::{input_schema, simplify};
use super::origin::origin;
use super::parameters::{Inference, Parameters};
use super::scope::Scope;
use super::{domains, object_names};
use crate::error_mapping::sql_error;
use crate::exec::scan::tablet_provider;
use crate::expr::Routine;
use crate::rewrite::output_names::shown;
use crate::rewrite::rewritten;

/// A query's optimized plan with its parameters in place.
pub(crate) fn plan(
    scope: &Scope,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<LogicalPlan, SqlError> {
    let began = scope.resources.tablets.env().moment();
    let CachedPlan { plan, optimized } = template(scope, sql, query, &parameters.fields())?;
    let plan = bind(LogicalPlan::clone(&plan), &parameters.values)?;
    let plan = match optimized {
        true if parameters.values.is_empty() => Ok(plan),
        true => simplify_bound(scope, plan).map_err(|e| sql_error(&e)),
        false => scope.optimize(&plan),
    };
    scope.spent_since(began);
    plan
}

/// A query's plan with placeholders. With a text that says all of it, it is kept for the next time.
pub(crate) fn template(
    scope: &Scope,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    fields: &[Option<FieldRef>],
) -> Result<CachedPlan, SqlError> {
    let plans = &scope.resources.plans;
    let types = fields.iter().map(|field| field.as_deref().map(typed)).collect();
    let key = sql.and_then(|sql| PlanKey::new(scope, sql, types));
    plans.get_or_make(scope, key, || {
        let plan = scope.plan_query(rewritten(query)?, fields)?;
        let plan = object_names::in_result(scope, plan).map_err(|e| sql_error(&e))?;
        // What the optimizer would replace by its value must be optimized at each execution.
        let optimized = !calls_stable(&plan)?;
        let plan = Arc::new(if optimized { scope.optimize(&plan)? } else { plan });
        let is_sharable = sharable(scope, &plan)?;
        Ok((CachedPlan { plan, optimized }, is_sharable))
    })
}

fn typed(field: &Field) -> (DataType, Option<String>) {
    (field.data_type().clone(), field.metadata().get(PG_TYPE_KEY).cloned())
}

/// Puts the parameters' values in place.
pub(crate) fn bind(plan: LogicalPlan, values: &[ScalarValue]) -> Result<LogicalPlan, SqlError> {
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
    let simplified = plan.transform_up_with_subqueries(|node| {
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
        node.map_expressions(|expr| simplify(expr, &context))?.map_data(|node| match &node {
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
pub(super) fn is_simplified(condition: &Expr) -> bool {
    let is_exact = |value: &ScalarValue| !value.is_null() && !value.data_type().is_floating();
    match condition {
        Expr::BinaryExpr(it) => {
            it.left.try_as_col().is_some() && it.right.as_literal().is_some_and(is_exact)
        }
        other => other.as_literal().is_some(),
    }
}

/// Whether the plan calls functions whose value is the statement's.
fn calls_stable(plan: &LogicalPlan) -> Result<bool, SqlError> {
    let is_stable = |expr: &Expr| match expr {
        Expr::ScalarFunction(call) => call.func.signature().volatility == Volatility::Stable,
        _ => false,
    };
    let mut found = false;
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            found |= expr.exists(|e| Ok(is_stable(e)))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })
    .map_err(|e| sql_error(&e))?;
    Ok(found)
}

/// Whether other sessions may use the plan: it reads tables only, with functions that all have.
fn sharable(scope: &Scope, plan: &LogicalPlan) -> Result<bool, SqlError> {
    let mut only_tables = true;
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            only_tables &= tablet_provider(&scan.source).is_some();
        }
        Ok(TreeNodeRecursion::Continue)
    })
    .map_err(|e| sql_error(&e))?;
    Ok(only_tables && calls_only_shared_functions(scope, plan)?)
}

/// Whether none of a plan's functions is bound to the session.
pub(super) fn calls_only_shared_functions(
    scope: &Scope,
    plan: &LogicalPlan,
) -> Result<bool, SqlError> {
    let mut sharable = true;
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            sharable &= !expr.exists(|expr| Ok(!is_shared(scope, expr)))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })
    .map_err(|e| sql_error(&e))?;
    Ok(sharable)
}

/// Whether the root of an expression holds nothing of a session.
pub(super) fn is_shared(scope: &Scope, expr: &Expr) -> bool {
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

/// The columns of a query's result. Parameters whose type nothing determines become `text`.
pub(crate) fn describe_query(
    scope: &Scope,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    inference: &mut Inference,
) -> Result<Arc<[ColumnDescription]>, SqlError> {
    if !inference.is_complete() {
        let plan = scope.plan_query(rewritten(query)?, &inference.fields())?;
        inference.learn(&plan)?;
        for slot in &mut inference.types {
            slot.get_or_insert(PgType::Text);
        }
    }
    let CachedPlan { plan, optimized } = template(scope, sql, query, &inference.fields())?;
    // Analysis settles the types.
    let plan = if optimized { plan } else { Arc::new(scope.optimize(&plan)?) };
    Ok(result_columns(&plan))
}
