//! Keeps the order that a subquery asks for.
//!
//! In PostgreSQL, the ORDER BY of a subquery or view decides which rows OFFSET skips, and in which
//! order `array_agg` or an outer LIMIT sees them. DataFusion's `EnsureRequirements` removes a sort
//! that no operator requires, and moves an outer sort below an OFFSET. While it runs, each sort and
//! each OFFSET therefore lies under a fence. It can also drop the LIMIT of a sort that it removes, so
//! that is repeated above the sort; `LimitPushdown` merges the two again.

use std::fmt;
use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{LexOrdering, OrderingRequirements, PhysicalExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};

/// Runs a rule with the fences in place.
#[derive(Debug)]
pub(super) struct KeepOrder<R>(pub(super) R);

impl<R: PhysicalOptimizerRule> PhysicalOptimizerRule for KeepOrder<R> {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let fenced = plan.transform_up(|input| {
            let order = input.downcast_ref::<SortExec>().map(|sort| sort.expr().clone());
            if order.is_none() && !input.is::<GlobalLimitExec>() {
                return Ok(Transformed::no(input));
            }
            let fetch = input.fetch().filter(|_| order.is_some());
            let mut fenced: Arc<dyn ExecutionPlan> = Arc::new(Fence { input, order });
            if fetch.is_some() {
                let input = Arc::new(GlobalLimitExec::new(fenced, 0, fetch));
                fenced = Arc::new(Fence { input, order: None });
            }
            Ok(Transformed::yes(fenced))
        })?;
        let plan = self.0.optimize(fenced.data, config)?;
        if !fenced.transformed {
            return Ok(plan);
        }
        plan.transform_up(|plan| {
            Ok(match plan.downcast_ref::<Fence>() {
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
        Ok(Arc::new(Self { input, order: self.order.clone() }))
    }

    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        internal_err!("a fence was left in the plan")
    }
}
