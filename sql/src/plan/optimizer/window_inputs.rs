//! Keeps what the optimizer knew about the input of a window operator.
//!
//! The optimizer leaves out the sort by a partition key that a filter makes constant, or equal to another
//! key. The window operator derives that again when it is executed. It would fail if the filter's
//! condition had meanwhile been replaced by an equivalent one that DataFusion cannot analyze.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::windows::get_ordered_partition_by_indices;

use super::aggregate_properties::window_calls;
use crate::exec::known_properties::KnownPropertiesExec;
use crate::tree::Tree;

type Plan = Arc<dyn ExecutionPlan>;

/// Runs a rule that changes neither the rows of any operator nor their order.
#[derive(Debug)]
pub(super) struct KeepWindowInputs<R>(pub(super) R);

impl<R: PhysicalOptimizerRule> PhysicalOptimizerRule for KeepWindowInputs<R> {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        let wrapped = plan.rewrite_up(wrap_input)?;
        let plan = self.0.optimize(wrapped.data, config)?;
        if wrapped.transformed { plan.rewrite_up(unwrap_input).data() } else { Ok(plan) }
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}

fn wrap_input(plan: Plan) -> Result<Transformed<Plan>> {
    if window_calls(&plan).iter().all(|call| call.partition_by().is_empty()) {
        return Ok(Transformed::no(plan));
    }
    plan.rewrite_children(|input| {
        let properties = Arc::clone(input.properties());
        Ok(Transformed::yes(Arc::new(KnownPropertiesExec { input, properties }) as _))
    })
}

/// Removes the wrapper if its input still shows that it is sorted by all partition keys.
fn unwrap_input(plan: Plan) -> Result<Transformed<Plan>> {
    let wrapper = plan.children().first().and_then(|it| it.downcast_ref::<KnownPropertiesExec>());
    let (Some(KnownPropertiesExec { input, .. }), Some(call)) =
        (wrapper, window_calls(&plan).first())
    else {
        return Ok(Transformed::no(plan));
    };
    let keys = call.partition_by();
    if keys.is_empty() || get_ordered_partition_by_indices(keys, input)?.len() < keys.len() {
        return Ok(Transformed::no(plan));
    }
    let inputs = vec![Arc::clone(input)];
    replace_children_if_necessary(plan, inputs).map(Transformed::yes)
}
