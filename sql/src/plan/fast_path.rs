//! The fast path from a logical plan to a physical one.
//!
//! DataFusion's physical planner and its rules take longer than looking up a row. For a query that
//! reads one table by a key, an index or a range, this module builds the same result directly: a
//! scan, possibly in its natural order, a projection and a limit. Any other plan takes the general
//! path.

use std::sync::Arc;

use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, Result};
use datafusion::execution::context::ExecutionProps;
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Expr, FetchType, Limit, LogicalPlan, Projection, SkipType, Sort};
use datafusion::physical_expr::projection::ProjectionExpr;
use datafusion::physical_expr::{create_physical_expr, create_physical_sort_exprs};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sort_pushdown::SortOrderPushdownResult;
use meridian_sql_functions::arithmetic::checked::checked;
use meridian_truetime::Timestamp;

use crate::exec::scan::{ScanExec, tablet_provider};

type Physical = Arc<dyn ExecutionPlan>;

/// What runs an optimized plan, if it is a short one; of a statement that may read as of `past`.
pub(super) async fn physical(
    plan: &LogicalPlan,
    past: Option<Timestamp>,
    props: &ExecutionProps,
) -> Result<Option<Physical>> {
    Ok(match plan {
        LogicalPlan::TableScan(scan) => {
            let Some(provider) = tablet_provider(&scan.source) else { return Ok(None) };
            // The provider doesn't know what the query calls its table.
            let filters = unnormalize_cols(scan.filters.iter().cloned());
            let scan = provider.read(scan.projection.as_ref(), &filters, scan.fetch, past).await?;
            Some(Arc::new(scan))
        }
        LogicalPlan::SubqueryAlias(alias) => Box::pin(physical(&alias.input, past, props)).await?,
        LogicalPlan::Projection(projection) if projection.expr.iter().all(is_simple) => {
            let input = Box::pin(physical(&projection.input, past, props)).await?;
            input.map(|input| project(projection, input, props)).transpose()?
        }
        LogicalPlan::Sort(sort) => match Box::pin(physical(&sort.input, past, props)).await? {
            Some(input) => in_order(sort, input.as_ref(), props)?,
            None => None,
        },
        LogicalPlan::Limit(limit) => match Box::pin(physical(&limit.input, past, props)).await? {
            Some(input) => first(limit, input)?,
            None => None,
        },
        _ => None,
    })
}

/// Whether an expression is of one row and nothing else.
fn is_simple(expr: &Expr) -> bool {
    let other = |expr: &Expr| {
        matches!(
            expr,
            Expr::Exists(_)
                | Expr::InSubquery(_)
                | Expr::ScalarSubquery(_)
                | Expr::SetComparison(_)
                | Expr::OuterReferenceColumn(..)
                | Expr::ScalarVariable(..)
                | Expr::HigherOrderFunction(_)
                | Expr::Placeholder(_)
        )
    };
    matches!(expr.exists(|expr| Ok(other(expr))), Ok(false))
}

fn project(projection: &Projection, input: Physical, props: &ExecutionProps) -> Result<Physical> {
    let context = PhysicalPlanningContext::default();
    let (schema, output): (&DFSchema, _) = (projection.input.schema(), &projection.schema);
    let expressions = projection.expr.iter().zip(output.fields()).map(|(expr, field)| {
        let expr = checked(create_physical_expr(expr, schema, props, &context)?)?;
        Ok(ProjectionExpr { expr, alias: field.name().clone() })
    });
    let expressions = expressions.collect::<Result<Vec<_>>>()?;
    let metadata = output.as_arrow();
    Ok(Arc::new(ProjectionExec::try_new_with_schema_metadata(expressions, input, metadata)?))
}

/// The same rows in that order, if they come so without sorting.
fn in_order(
    sort: &Sort,
    input: &dyn ExecutionPlan,
    props: &ExecutionProps,
) -> Result<Option<Physical>> {
    let Some(scan) = input.downcast_ref::<ScanExec>() else { return Ok(None) };
    let context = PhysicalPlanningContext::default();
    let order = create_physical_sort_exprs(&sort.expr, sort.input.schema(), props, &context)?;
    Ok(match scan.try_pushdown_sort(&order)? {
        SortOrderPushdownResult::Exact { inner } if sort.fetch.is_some() => {
            inner.with_fetch(sort.fetch)
        }
        SortOrderPushdownResult::Exact { inner } => Some(inner),
        _ => None,
    })
}

fn first(limit: &Limit, input: Physical) -> Result<Option<Physical>> {
    let (SkipType::Literal(skip), FetchType::Literal(fetch)) =
        (limit.get_skip_type()?, limit.get_fetch_type()?)
    else {
        return Ok(None);
    };
    // The scan may have heard of it.
    if skip == 0 && fetch.is_some() && input.fetch() == fetch {
        return Ok(Some(input));
    }
    Ok(Some(Arc::new(GlobalLimitExec::new(input, skip, fetch))))
}
