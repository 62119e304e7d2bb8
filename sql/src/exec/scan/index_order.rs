//! An optimizer rule that serves ORDER BY ... LIMIT from an index.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::sorts::sort::SortExec;

use super::operator::ScanExec;
use crate::tree::Tree;

/// So many rows are looked up one by one rather than sorting all of them.
const FEW: usize = 1_000;

/// Replaces a sort of a table's rows, of which few are returned, by a scan in the order of an index.
#[derive(Debug)]
pub(crate) struct FirstByIndex;

impl PhysicalOptimizerRule for FirstByIndex {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let first = |plan: Arc<dyn ExecutionPlan>| {
            let Some(sort) = plan.downcast_ref::<SortExec>() else {
                return Ok(Transformed::no(plan));
            };
            let (Some(scan), Some(fetch)) =
                (sort.input().downcast_ref::<ScanExec>(), sort.fetch().filter(|rows| *rows <= FEW))
            else {
                return Ok(Transformed::no(plan));
            };
            Ok(match scan.first_by_index(sort.expr(), fetch)? {
                Some(scan) => Transformed::yes(Arc::new(scan) as _),
                None => Transformed::no(plan),
            })
        };
        plan.rewrite_up(first).data()
    }

    fn name(&self) -> &'static str {
        "first_by_index"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
