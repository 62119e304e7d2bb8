//! Flattens lateral function calls: `FROM t, unnest(t.tags) AS tag`.
//!
//! DataFusion plans a join of `t` with a correlated subquery, which it cannot run. That subquery
//! starts from one empty row. Replacing that row by the rows of `t`, and carrying their columns
//! along, gives the join.

use crate::tree::Tree;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{NullHandling, Result, ScalarValue};
use datafusion::logical_expr::{
    Expr, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Projection, Subquery, SubqueryAlias,
};

/// The plan that replaces such a join.
pub(super) fn flatten(join: &Join) -> Result<Option<LogicalPlan>> {
    let always = Expr::Literal(ScalarValue::Boolean(Some(true)), None);
    let joins_all = join.on.is_empty() && join.filter.as_ref().is_none_or(|on| *on == always);
    let keeps_left = join.join_type == JoinType::Left;
    let subquery = match join.right.as_ref() {
        LogicalPlan::SubqueryAlias(SubqueryAlias { input, .. }) => input.as_ref(),
        right => right,
    };
    let LogicalPlan::Subquery(Subquery { subquery, .. }) = subquery else { return Ok(None) };
    let LogicalPlan::Projection(Projection { expr, input, .. }) = subquery.as_ref() else {
        return Ok(None);
    };
    if !joins_all || !(keeps_left || join.join_type == JoinType::Inner) {
        return Ok(None);
    }
    let Some(input) = over(input, &join.left, keeps_left)? else { return Ok(None) };
    let mut columns = columns_of(&join.left);
    for (expr, (qualifier, field)) in expr.iter().zip(join.right.schema().iter()) {
        let expr = inside(expr.clone().unalias(), &join.left)?;
        columns.push(expr.alias_qualified(qualifier.cloned(), field.name()));
    }
    LogicalPlanBuilder::from(input).project(columns)?.build().map(Some)
}

fn columns_of(plan: &LogicalPlan) -> Vec<Expr> {
    plan.schema().columns().into_iter().map(Expr::Column).collect()
}

/// The expression where the columns outside are at hand.
fn inside(expr: Expr, left: &LogicalPlan) -> Result<Expr> {
    expr.rewrite_up(|expr| {
        Ok(match expr {
            Expr::OuterReferenceColumn(_, column) if left.schema().has_column(&column) => {
                Transformed::yes(Expr::Column(column))
            }
            other => Transformed::no(other),
        })
    })
    .data()
}

/// What a subquery does to its single row, done to each row of `left`; nothing if it does more than that.
fn over(
    plan: &LogicalPlan,
    left: &Arc<LogicalPlan>,
    keeps_left: bool,
) -> Result<Option<LogicalPlan>> {
    let input = match plan {
        LogicalPlan::EmptyRelation(empty) if empty.produce_one_row => {
            return Ok(Some(LogicalPlan::clone(left)));
        }
        LogicalPlan::Projection(Projection { input, .. }) => input,
        LogicalPlan::Unnest(unnest) => &unnest.input,
        _ => return Ok(None),
    };
    let Some(input) = over(input, left, keeps_left)? else { return Ok(None) };
    let builder = LogicalPlanBuilder::from(input);
    let builder = match plan {
        LogicalPlan::Projection(Projection { expr, .. }) => {
            let mut columns = columns_of(left);
            for expr in expr {
                columns.push(inside(expr.clone(), left)?);
            }
            builder.project(columns)?
        }
        LogicalPlan::Unnest(unnest) => {
            let mut options = unnest.options.clone();
            if keeps_left {
                options.null_handling = NullHandling::PreserveAndExpandEmpty;
            }
            builder.unnest_columns_with_options(unnest.exec_columns.clone(), options)?
        }
        _ => return Ok(None),
    };
    builder.build().map(Some)
}
