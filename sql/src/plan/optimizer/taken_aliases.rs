//! Keeps the names of common subexpressions apart from those of the user's columns.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};

/// `CommonSubexprEliminate` appends a number to this prefix, and does not check that the name is free.
const PREFIX: &str = "__common_expr_";

/// Advances the optimizer's counter past all such names in a plan. It leaves the plan unchanged.
#[derive(Debug)]
pub(super) struct SkipTakenAliases;

impl OptimizerRule for SkipTakenAliases {
    fn name(&self) -> &'static str {
        "skip_taken_aliases"
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        plan.apply_with_subqueries(|node| {
            let names = node.schema().fields().iter().map(|field| field.name());
            for number in names.filter_map(|it| it.strip_prefix(PREFIX)?.parse::<u32>().ok()) {
                config.alias_generator().update_min_id(number as usize);
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(Transformed::no(plan))
    }
}
