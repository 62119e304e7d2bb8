//! Hides from later operators what DataFusion wrongly believes about the results of aggregates.
//!
//! They would otherwise skip a sort that is needed.

use crate::tree::Tree;
use std::fmt;
use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::SetMonotonicity;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::window::{SlidingAggregateWindowExpr, WindowExpr};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::aggregates::{
    AggregateExec, AggregateOutputMode, GroupClusteringMode,
};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties,
};

/// DataFusion assumes that a column which is constant, or equal to another, in the input of grouping
/// sets is so in their output. A subtotal has NULL there.
#[derive(Debug)]
pub(super) struct Subtotals;

impl PhysicalOptimizerRule for Subtotals {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.rewrite_up(|plan| {
            let aggregate = plan.downcast_ref::<AggregateExec>();
            Ok(match aggregate.is_some_and(|aggregate| !aggregate.group_expr().is_single()) {
                true => Transformed::yes(HidingExec::over(plan, Hidden::Everything)),
                false => Transformed::no(plan),
            })
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "subtotals"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Runs a rule that adds and removes sorts, and keeps it from relying on orders that rows do not have.
///
/// The rule itself may sort an operator's input, so all operators that could then claim a false order are
/// wrapped while it runs. A wrapper that hides an order stays, because a sort checks the order of its
/// input again when it is executed.
#[derive(Debug)]
pub(super) struct HideFalseOrders<R>(pub(super) R);

impl<R: PhysicalOptimizerRule> PhysicalOptimizerRule for HideFalseOrders<R> {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let wrapped = plan.rewrite_up(|plan| {
            Ok(if plan.downcast_ref().is_some_and(returns_groups) {
                Transformed::yes(HidingExec::over(plan, Hidden::OrderOfHashedGroups))
            } else if window_calls(&plan).iter().any(is_monotonic_and_moving) {
                let first = plan.schema().fields().len() - window_calls(&plan).len();
                Transformed::yes(HidingExec::over(plan, Hidden::OrderOfWindowResults { first }))
            } else {
                Transformed::no(plan)
            })
        })?;
        let plan = self.0.optimize(wrapped.data, config)?;
        if !wrapped.transformed {
            return Ok(plan);
        }
        plan.rewrite_up(|plan| {
            Ok(match plan.downcast_ref::<HidingExec>() {
                Some(HidingExec { input, hidden, .. })
                    if *hidden != Hidden::Everything
                        && input.output_ordering() == plan.output_ordering() =>
                {
                    Transformed::yes(Arc::clone(input))
                }
                _ => Transformed::no(plan),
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

fn returns_groups(aggregate: &AggregateExec) -> bool {
    aggregate.mode().output_mode() == AggregateOutputMode::Final
        && !aggregate.group_expr().is_true_no_grouping()
}

/// The window functions that an operator computes.
pub(super) fn window_calls(plan: &Arc<dyn ExecutionPlan>) -> &[Arc<dyn WindowExpr>] {
    let bounded = plan.downcast_ref().map(BoundedWindowAggExec::window_expr);
    bounded.or_else(|| plan.downcast_ref().map(WindowAggExec::window_expr)).unwrap_or_default()
}

/// Whether it is an aggregate like `count`, which never falls as rows are added, over a frame that rows leave.
fn is_monotonic_and_moving(call: &Arc<dyn WindowExpr>) -> bool {
    let moving = call.as_any().downcast_ref::<SlidingAggregateWindowExpr>();
    moving.is_some_and(|it| {
        it.get_aggregate_expr().set_monotonicity() != SetMonotonicity::NotMonotonic
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hidden {
    Everything,
    /// If its input is sorted by `f(x)`, DataFusion assumes that `GROUP BY x, y` keeps that order. But the
    /// hash table returns a group late if its hash collides with another.
    OrderOfHashedGroups,
    /// If `x` is sorted, DataFusion assumes that `count(x)` over a moving frame only grows. But it falls
    /// at each new partition, and where `x` is NULL. The results are the columns from `first` on.
    OrderOfWindowResults {
        first: usize,
    },
}

/// The rows of its input, of which less is known.
#[derive(Debug)]
struct HidingExec {
    input: Arc<dyn ExecutionPlan>,
    hidden: Hidden,
    properties: Arc<PlanProperties>,
}

impl HidingExec {
    fn over(input: Arc<dyn ExecutionPlan>, hidden: Hidden) -> Arc<dyn ExecutionPlan> {
        let known = match hidden {
            Hidden::Everything => EquivalenceProperties::new(input.schema()),
            Hidden::OrderOfHashedGroups => {
                let mut known = input.equivalence_properties().clone();
                let mode = input.downcast_ref().map(AggregateExec::group_clustering_mode);
                if matches!(mode, None | Some(GroupClusteringMode::None)) {
                    known.clear_orderings();
                }
                known
            }
            // The input need not be the window operator: that is wrapped to meter its memory.
            Hidden::OrderOfWindowResults { first } => {
                let claimed = input.equivalence_properties();
                let holds = |by: &PhysicalSortExpr| {
                    collect_columns(&by.expr).iter().all(|column| column.index() < first)
                };
                let orders = claimed.oeq_class().iter();
                let mut known = claimed.clone();
                known.clear_orderings();
                known.add_orderings(orders.map(|order| order.iter().cloned().take_while(holds)));
                known
            }
        };
        let properties = PlanProperties::clone(input.properties()).with_eq_properties(known);
        Arc::new(Self { input, hidden, properties: Arc::new(properties) })
    }
}

impl DisplayAs for HidingExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for HidingExec {
    fn name(&self) -> &'static str {
        match self.hidden {
            Hidden::Everything => "SubtotalsExec",
            Hidden::OrderOfHashedGroups | Hidden::OrderOfWindowResults { .. } => "UnorderedExec",
        }
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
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
        let Some(input) = inputs.pop() else { return internal_err!("no input") };
        Ok(Self::over(input, self.hidden))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }
}
