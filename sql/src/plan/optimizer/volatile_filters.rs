//! Keeps volatile conditions at their own query level.
//!
//! DataFusion moves them below joins and groupings like any other condition, which changes how often
//! they are evaluated, and for which rows.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Filter, JoinType, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

/// Puts the volatile conditions of a filter or an inner join into a filter of their own, above the
/// others. `PushDownFilter` skips such a filter.
#[derive(Debug)]
pub(super) struct SeparateVolatile;

impl OptimizerRule for SeparateVolatile {
    fn name(&self) -> &'static str {
        "separate_volatile"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let (volatile, below) = match &plan {
            LogicalPlan::Join(join) if join.join_type == JoinType::Inner => {
                let (volatile @ Some(_), filter) = separated(join.filter.iter()) else {
                    return Ok(Transformed::no(plan));
                };
                let mut join = join.clone();
                join.filter = filter;
                (volatile, Arc::new(LogicalPlan::Join(join)))
            }
            LogicalPlan::Filter(filter) => {
                let (conditions, input) = match filter.input.as_ref() {
                    LogicalPlan::Filter(below) if below.predicate.is_volatile() => {
                        (vec![&below.predicate, &filter.predicate], &below.input)
                    }
                    _ => (vec![&filter.predicate], &filter.input),
                };
                let (volatile @ Some(_), others @ Some(_)) = separated(conditions) else {
                    return Ok(Transformed::no(plan));
                };
                (volatile, filtered(Arc::clone(input), others)?)
            }
            _ => return Ok(Transformed::no(plan)),
        };
        Ok(Transformed::yes(Arc::unwrap_or_clone(filtered(below, volatile)?)))
    }
}

/// The volatile parts of conditions, and the others.
fn separated<'e>(conditions: impl IntoIterator<Item = &'e Expr>) -> (Option<Expr>, Option<Expr>) {
    let parts = conditions.into_iter().flat_map(split_conjunction);
    let (volatile, others): (Vec<_>, Vec<_>) = parts.partition(|part| part.is_volatile());
    if volatile.is_empty() {
        return (None, None);
    }
    (conjunction(volatile.into_iter().cloned()), conjunction(others.into_iter().cloned()))
}

fn filtered(input: Arc<LogicalPlan>, condition: Option<Expr>) -> Result<Arc<LogicalPlan>> {
    let Some(condition) = condition else { return Ok(input) };
    Ok(Arc::new(LogicalPlan::Filter(Filter::try_new(condition, input)?)))
}
