//! Runs the calls that have one result for a whole statement, so that it can bound a scan.

use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use meridian_sql_types::error::external;

use crate::exec::needs_whole_plan;
use crate::expr::{Inputs, Routine, RowExpr};
use crate::plan::Scope;
use crate::plan::analyze::comparison::compares;
use crate::tree::{PlanTree, Tree};

/// Whether an expression calls routines, and has the same value for all rows.
fn is_constant_call(expr: &Expr) -> bool {
    let varies = |expr: &Expr| {
        Ok(match Routine::called_by(expr) {
            Some(routine) => !routine.is_stable(),
            None => {
                matches!(expr, Expr::Column(_)) || expr.is_volatile_node() || needs_whole_plan(expr)
            }
        })
    };
    Routine::is_in(expr) && !expr.any_node(varies).unwrap_or(true)
}

/// The constant calls that a condition compares with, or that are a limit. CASE and OR guard none.
fn unguarded(node: &LogicalPlan) -> Vec<&Expr> {
    let mut operands: Vec<&Expr> = Vec::new();
    match node {
        LogicalPlan::Filter(filter) => {
            for condition in split_conjunction(&filter.predicate) {
                match condition {
                    Expr::BinaryExpr(it) if compares(it.op) => {
                        operands.extend([&*it.left, &*it.right]);
                    }
                    Expr::InList(it) => operands.extend(&it.list),
                    _ => {}
                }
            }
        }
        LogicalPlan::Limit(limit) => {
            operands.extend(limit.skip.iter().chain(&limit.fetch).map(AsRef::as_ref));
        }
        _ => {}
    }
    operands.retain(|operand| is_constant_call(operand));
    operands
}

/// An optimized plan with the results of such calls in their place. Returns `None` if it has none.
pub(crate) async fn with_constants(
    scope: &Scope,
    plan: &LogicalPlan,
    inputs: &Inputs,
) -> Result<Option<LogicalPlan>> {
    let mut calls: Vec<Expr> = Vec::new();
    plan.apply_with_subqueries(|node| {
        for call in unguarded(node) {
            if !calls.contains(call) {
                calls.push(call.clone());
            }
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    if calls.is_empty() {
        return Ok(None);
    }
    let (none, mut results) = (DFSchema::empty(), Vec::new());
    for call in &calls {
        let lowered =
            RowExpr::lower(&scope.physical_expression(call, &none)?, none.as_arrow(), &[])?;
        let field = call.to_field(&none)?.1;
        let metadata = (!field.metadata().is_empty()).then(|| FieldMetadata::from(field.as_ref()));
        results.push(Expr::Literal(lowered.evaluate(&[], inputs).await?, metadata));
    }
    let replace = |expr: Expr| match calls.iter().position(|call| *call == expr) {
        Some(place) => Ok(Transformed::yes(results[place].clone())),
        None => Ok(Transformed::no(expr)),
    };
    let plan = plan.clone().rewrite_all_up(|node| match node {
        LogicalPlan::Filter(_) | LogicalPlan::Limit(_) => {
            node.rewrite_expressions(|expr| expr.rewrite_down(replace))
        }
        other => Ok(Transformed::no(other)),
    })?;
    scope.optimize(&plan.data).map(Some).map_err(external)
}
