//! Removes unused columns, unless computing them has side effects.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Expr, Filter, LogicalPlan, lit};
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};

use crate::expr::Routine;
use crate::plan::updatable_views::WRITTEN_VIEW;
use crate::tree::{PlanTree, Tree};

/// Identifies a *pin*: a temporary filter that makes columns count as used.
const PIN: &str = "\u{1}pin";

/// DataFusion's `OptimizeProjections`, but it keeps the columns that call volatile routines. As in
/// PostgreSQL, `SELECT count(*) FROM (SELECT f(k) FROM t) AS s` calls `f` for each row.
#[derive(Debug)]
pub(super) struct RemoveUnusedColumns;

impl OptimizerRule for RemoveUnusedColumns {
    fn name(&self) -> &'static str {
        "remove_unused_columns"
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let calls = volatile_calls(&plan);
        let original = (calls > 0).then(|| plan.clone());
        let pruned = OptimizeProjections::new().rewrite(plan, config)?;
        // Pins keep projections from being merged, so they are used only if a call was lost.
        let Some(original) = original.filter(|_| volatile_calls(&pruned.data) < calls) else {
            return Ok(pruned);
        };
        let pinned = original.rewrite_all_down(pin_inputs)?.data;
        OptimizeProjections::new()
            .rewrite(pinned, config)?
            .data
            .rewrite_all_up(|node| match node {
                LogicalPlan::Filter(pin) if is_pin(&pin) => {
                    Ok(Transformed::yes(Arc::unwrap_or_clone(pin.input)))
                }
                other => Ok(Transformed::no(other)),
            })
            .map(|plan| Transformed::yes(plan.data))
    }
}

fn is_pin(filter: &Filter) -> bool {
    matches!(&filter.predicate, Expr::InList(list) if *list.expr == lit(PIN))
}

fn pin_inputs(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match &node {
        LogicalPlan::Filter(filter) if is_pin(filter) => Ok(Transformed::no(node)),
        LogicalPlan::SubqueryAlias(view) if view.alias.table() == WRITTEN_VIEW => {
            Ok(Transformed::new(node, false, TreeNodeRecursion::Jump))
        }
        _ => node.rewrite_children(|input| {
            let columns: Vec<_> = with_effects(&input).into_iter().map(Expr::Column).collect();
            if columns.is_empty() {
                return Ok(Transformed::no(input));
            }
            let pin = Filter::try_new(lit(PIN).in_list(columns, false), Arc::new(input))?;
            Ok(Transformed::yes(LogicalPlan::Filter(pin)))
        }),
    }
}

/// The columns for which a node calls a volatile routine.
fn with_effects(node: &LogicalPlan) -> Vec<Column> {
    // These expressions compute the last columns of their node.
    let computed = match node {
        LogicalPlan::Projection(select) => &select.expr,
        LogicalPlan::Aggregate(aggregate) => &aggregate.aggr_expr,
        LogicalPlan::Window(window) => &window.window_expr,
        // The calls are later moved above the sort, which must stay directly on its select list.
        LogicalPlan::Sort(sort) => return with_effects(&sort.input),
        _ => return Vec::new(),
    };
    let is_volatile = |expr: &Expr| Ok(Routine::called_by(expr).is_some_and(|it| !it.is_stable()));
    let columns = node.schema().columns().into_iter().rev().zip(computed.iter().rev());
    columns.filter(|(_, expr)| expr.any_node(is_volatile).unwrap_or(true)).map(|it| it.0).collect()
}

fn volatile_calls(plan: &LogicalPlan) -> usize {
    Routine::calls_in(plan).into_iter().filter(|it| !it.is_stable()).count()
}
