//! Makes an `unnest` the build side of a join with a larger table.
//!
//! The keys of the build side narrow the scans of the other side, so the join becomes lookups.
//! DataFusion has no estimate for `unnest`, and would keep the order in which the inputs were written.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::unnest::UnnestExec;

use crate::exec::scan::ScanExec;
use crate::tree::Tree;

/// How many elements an array is expected to have, as in PostgreSQL.
const ELEMENTS: usize = 10;

#[derive(Debug)]
pub(super) struct BuildOnUnnest;

impl PhysicalOptimizerRule for BuildOnUnnest {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.rewrite_up(|plan| match plan.downcast_ref::<HashJoinExec>() {
            Some(join) if should_swap(join) => {
                join.swap_inputs(*join.partition_mode()).map(Transformed::yes)
            }
            _ => Ok(Transformed::no(plan)),
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "build_on_unnest"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn should_swap(join: &HashJoinExec) -> bool {
    let unnests = join.right().any_node(|plan| Ok(plan.is::<UnnestExec>())).unwrap_or(false);
    let sizes = rows(join.left().as_ref()).zip(rows(join.right().as_ref()));
    unnests
        && !join.null_aware
        && join.join_type().supports_swap()
        && sizes.is_some_and(|(left, right)| right < left)
}

/// About how many rows a plan without joins returns.
fn rows(plan: &dyn ExecutionPlan) -> Option<usize> {
    if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        return Some(scan.expected_rows());
    }
    let is_total =
        plan.downcast_ref::<AggregateExec>().is_some_and(|it| it.group_expr().is_empty());
    if is_total || plan.is::<PlaceholderRowExec>() {
        return Some(1);
    }
    let [input] = plan.children()[..] else { return None };
    let rows =
        rows(input.as_ref())?.saturating_mul(if plan.is::<UnnestExec>() { ELEMENTS } else { 1 });
    Some(rows.min(plan.fetch().unwrap_or(usize::MAX)))
}
