//! Hides the order of a hash join's build side.
//!
//! DataFusion assumes that the result is sorted as the probe side is, and then as the build side is
//! (`join_equivalence_properties`). That is false where rows of the probe side tie, so a sort by
//! columns of both sides would wrongly be skipped.

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{JoinType, Result};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::joins::HashJoinExec;

use super::union_order::without_properties;
use crate::tree::Tree;

/// Also applies to a build side that has no order yet, because a later rule may sort it.
#[derive(Debug)]
pub(super) struct HideOrderOfBuildSide;

impl PhysicalOptimizerRule for HideOrderOfBuildSide {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.rewrite_up(|plan| match plan.downcast_ref::<HashJoinExec>() {
            Some(join) if matches!(join.join_type(), JoinType::Inner | JoinType::Right) => {
                let inputs = vec![without_properties(join.left()), Arc::clone(join.right())];
                replace_children_if_necessary(plan, inputs).map(Transformed::yes)
            }
            _ => Ok(Transformed::no(plan)),
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "hide_order_of_build_side"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
