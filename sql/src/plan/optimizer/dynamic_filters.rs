//! Keeps the dynamic filters of joins for scans.
//!
//! A hash join tells its other side which keys it has found, so that a scan can read fewer rows.
//! Above a sort or a union, DataFusion evaluates that filter itself. Its bounds and comparisons drop
//! rows whose keys are arrays, so such a filter is removed; the join checks every row anyway.

use crate::tree::Tree;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_expr::expressions::DynamicFilterPhysicalExpr;
use datafusion::physical_expr::split_conjunction;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;

#[derive(Debug)]
pub(super) struct OnlyInScans;

impl PhysicalOptimizerRule for OnlyInScans {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.rewrite_up(|plan| {
            Ok(match plan.downcast_ref::<FilterExec>() {
                Some(filter) if is_dynamic(filter) => Transformed::yes(Arc::clone(filter.input())),
                _ => Transformed::no(plan),
            })
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "dynamic_filters_only_in_scans"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Whether a filter does nothing but evaluate dynamic filters.
fn is_dynamic(filter: &FilterExec) -> bool {
    filter.projection().is_none()
        && filter.fetch().is_none()
        && split_conjunction(filter.predicate())
            .iter()
            .all(|it| it.is::<DynamicFilterPhysicalExpr>())
}
