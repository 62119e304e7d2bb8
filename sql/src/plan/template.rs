//! Plans of queries with placeholders for their parameters, made once and kept for the next time.

use std::sync::Arc;

use datafusion::arrow::array::Array;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{ParamValues, Result, ScalarValue};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, Volatility, lit};
use datafusion::sql::sqlparser::ast;

use super::cache::{CachedPlan, PlanKey};
use super::dialect;
use super::errors::sql_error;
use super::limits;
use super::names::name_columns;
use super::planner::Scope;
use crate::error::SqlError;
use crate::pg_catalog;
use crate::scan::tablet_provider;
use crate::session::Parameters;
use crate::types::PG_TYPE_KEY;

/// A query's optimized plan with its parameters in place.
pub(crate) fn plan(
    scope: &Scope,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<LogicalPlan, SqlError> {
    let began = scope.engine.tablets.env().moment();
    let CachedPlan { plan, optimized } = template(scope, sql, query, &parameters.fields())?;
    let plan = bind(LogicalPlan::clone(&plan), &parameters.values)?;
    let plan = if optimized { Ok(plan) } else { scope.optimize(&plan) };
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
    let plans = &scope.engine.plans;
    let key = sql.zip(scope.seen).map(|(sql, variant)| PlanKey {
        catalog: scope.snapshot.version,
        sql,
        parameters: fields.iter().map(|field| field.as_deref().map(typed)).collect(),
        settings: Arc::clone(&scope.settings),
        variant,
    });
    if let Some(cached) = key.as_ref().and_then(|key| plans.get(key)) {
        return Ok(cached);
    }
    let plan = scope.plan_query(rewritten(query)?, fields)?;
    // What the optimizer would replace by its value must be optimized at each execution.
    let optimized = !calls_stable(&plan)?;
    let plan = Arc::new(if optimized { scope.optimize(&plan)? } else { plan });
    let made = CachedPlan { plan, optimized };
    if let Some(key) = key
        && sharable(scope, &made.plan)?
    {
        plans.put(key, made.clone());
    }
    Ok(made)
}

fn typed(field: &Field) -> (DataType, Option<String>) {
    (field.data_type().clone(), field.metadata().get(PG_TYPE_KEY).cloned())
}

/// The query as DataFusion understands it.
pub(crate) fn rewritten(query: &ast::Query) -> Result<ast::Query, SqlError> {
    limits::syntax::check(query)?;
    let mut query = query.clone();
    // Whoever runs it sees to them.
    query.locks.clear();
    name_columns(&mut query);
    dialect::rewrite(&mut query)?;
    pg_catalog::rewrite_query(&mut query)?;
    dialect::rewrite_tables(&mut query);
    dialect::type_numbers(&mut query);
    Ok(query)
}

/// Puts the parameters' values in place.
pub(crate) fn bind(plan: LogicalPlan, values: &[ScalarValue]) -> Result<LogicalPlan, SqlError> {
    if values.is_empty() {
        return Ok(plan);
    }
    let values = ParamValues::from(values.to_vec());
    let plan = plan.replace_params_with_values(&values).and_then(|plan| {
        plan.transform_up_with_subqueries(|node| {
            let names = NamePreserver::new(&node);
            node.map_expressions(|expr| {
                let name = names.save(&expr);
                Ok(expr.transform_up(bound)?.update_data(|expr| name.restore(expr)))
            })
        })
    });
    plan.map(|plan| plan.data).map_err(|e| sql_error(&e))
}

/// What only looks like a constant now that parameters have values: the optimizer is through.
fn bound(expr: Expr) -> Result<Transformed<Expr>> {
    match expr {
        // `x = ANY ($1)`, which reads by key like any list.
        Expr::ScalarFunction(mut call)
            if call.func.name() == "array_has"
                && matches!(call.args.first(), Some(Expr::Literal(ScalarValue::List(_), _))) =>
        {
            let Some(Expr::Literal(ScalarValue::List(list), _)) = call.args.first() else {
                return Ok(Transformed::no(Expr::ScalarFunction(call)));
            };
            if list.is_null(0) {
                return Ok(Transformed::yes(lit(ScalarValue::Boolean(None))));
            }
            let items = list.value(0);
            if items.is_empty() {
                return Ok(Transformed::yes(lit(false)));
            }
            let items = (0..items.len()).map(|at| ScalarValue::try_from_array(&items, at).map(lit));
            let items = items.collect::<Result<Vec<_>>>()?;
            let element = call.args.pop().unwrap_or_default();
            Ok(Transformed::yes(element.in_list(items, false)))
        }
        // Else a key that it is compared with wouldn't be read by it.
        Expr::Cast(cast) if cast.field.metadata().is_empty() => {
            let value = match cast.expr.as_ref() {
                Expr::Literal(value, _) => value.cast_to(cast.field.data_type()).ok(),
                _ => None,
            };
            Ok(match value {
                Some(value) => Transformed::yes(lit(value)),
                None => Transformed::no(Expr::Cast(cast)),
            })
        }
        other => Ok(Transformed::no(other)),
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
    let mut sharable = true;
    let functions = scope.engine.base.scalar_functions();
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            sharable &= tablet_provider(&scan.source).is_some();
        }
        node.apply_expressions(|expr| {
            sharable &= !expr.exists(|e| {
                Ok(match e {
                    Expr::ScalarFunction(call) => {
                        functions.get(call.func.name()).is_none_or(|known| known != &call.func)
                    }
                    _ => false,
                })
            })?;
            Ok(TreeNodeRecursion::Continue)
        })
    })
    .map_err(|e| sql_error(&e))?;
    Ok(sharable)
}
