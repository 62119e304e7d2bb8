//! Keeps the order that a subquery asks for.
//!
//! In PostgreSQL, the ORDER BY of a subquery or view decides which rows OFFSET skips, and in which
//! order `array_agg` or an outer LIMIT sees them. DataFusion's `EnsureRequirements` removes a sort
//! that no operator requires, and moves an outer sort below an OFFSET. It also drops the LIMIT of a
//! sort that it removes, or moves it below an aggregate. While it runs, each sort therefore lies under
//! a fence, and a fence takes the place of each limit. `LimitPushdown` merges them into sorts later.

use crate::tree::Tree;
use std::fmt;
use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{LexOrdering, OrderingRequirements, PhysicalExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};

/// Turns the limit of each sort into an operator of its own.
#[derive(Debug)]
pub(super) struct SeparateLimits;

impl PhysicalOptimizerRule for SeparateLimits {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.rewrite_up(|plan| {
            Ok(match plan.downcast_ref::<SortExec>().filter(|sort| sort.fetch().is_some()) {
                Some(sort) => {
                    let all = SortExec::new(sort.expr().clone(), Arc::clone(sort.input()));
                    let limit = GlobalLimitExec::new(Arc::new(all), 0, sort.fetch());
                    Transformed::yes(Arc::new(limit) as _)
                }
                None => Transformed::no(plan),
            })
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "separate_limits"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Runs a rule with the fences in place.
#[derive(Debug)]
pub(super) struct KeepOrder<R>(pub(super) R);

impl<R: PhysicalOptimizerRule> PhysicalOptimizerRule for KeepOrder<R> {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let fenced = plan.rewrite_up(|plan| {
            let fence = if let Some(sort) = plan.downcast_ref::<SortExec>() {
                Fence { order: Some(sort.expr().clone()), input: plan, limit: None }
            } else if let Some(limit) = plan.downcast_ref::<GlobalLimitExec>() {
                let input = Arc::clone(limit.input());
                Fence { input, order: None, limit: Some((limit.skip(), limit.fetch())) }
            } else {
                return Ok(Transformed::no(plan));
            };
            Ok(Transformed::yes(Arc::new(fence) as _))
        })?;
        let plan = self.0.optimize(fenced.data, config)?;
        if !fenced.transformed {
            return Ok(plan);
        }
        plan.rewrite_up(|plan| {
            Ok(match plan.downcast_ref::<Fence>() {
                Some(Fence { input, limit: Some((skip, fetch)), .. }) => {
                    let limit = GlobalLimitExec::new(Arc::clone(input), *skip, *fetch);
                    Transformed::yes(Arc::new(limit) as _)
                }
                Some(fence) => Transformed::yes(Arc::clone(&fence.input)),
                None => Transformed::no(plan),
            })
        })
        .data()
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}

/// Requires an order of its input, and lets no other requirement through.
#[derive(Debug)]
struct Fence {
    input: Arc<dyn ExecutionPlan>,
    order: Option<LexOrdering>,
    /// The OFFSET and LIMIT that it stands for.
    limit: Option<(usize, Option<usize>)>,
}

impl DisplayAs for Fence {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for Fence {
    fn name(&self) -> &'static str {
        "Fence"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn required_input_ordering(&self) -> Vec<Option<OrderingRequirements>> {
        vec![self.order.clone().map(OrderingRequirements::from)]
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut inputs: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let Some(input) = inputs.pop() else { return internal_err!("a fence needs an input") };
        Ok(Arc::new(Self { input, order: self.order.clone(), limit: self.limit }))
    }

    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        internal_err!("a fence was left in the plan")
    }
}
