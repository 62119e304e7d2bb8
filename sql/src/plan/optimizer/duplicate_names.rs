//! Disables dynamic filters across joins with duplicate column names.
//!
//! A join passes its keys to the scans on its right side. On the way, DataFusion finds each column
//! again by name and takes the first match. Below a join whose inputs share a name, that may be
//! another table's column, and rows would be lost.
//!
//! Source: `FilterRemapper` in `datafusion-physical-plan`.

use crate::tree::Tree;
use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_expr::expressions::{DynamicFilterPhysicalExpr, lit};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::{HashJoinExec, HashJoinExecBuilder};

/// Has such joins tell nothing. To be applied before filters are pushed down for the last time.
#[derive(Debug)]
pub(super) struct Homonyms;

impl PhysicalOptimizerRule for Homonyms {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.rewrite_up(|plan| {
            let join = plan.downcast_ref::<HashJoinExec>();
            let Some(join) = join.filter(|join| is_ambiguous(join.right())) else {
                return Ok(Transformed::no(plan));
            };
            // A join that has a filter gets no other, and no scan uses this one.
            let filter = Arc::new(DynamicFilterPhysicalExpr::new(Vec::new(), lit(true)));
            let join = HashJoinExecBuilder::from(join).build()?.with_dynamic_filter_expr(filter)?;
            Ok(Transformed::yes(Arc::new(join) as _))
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "homonyms"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Whether a column of the plan may be taken for another on the way to its scan. A join knows by their places which
/// columns are its left side's.
fn is_ambiguous(plan: &Arc<dyn ExecutionPlan>) -> bool {
    let inputs = plan.children();
    let joins = inputs.len() > 1;
    !joins && has_homonyms(plan)
        || inputs.iter().any(|input| joins && has_homonyms(input) || is_ambiguous(input))
}

fn has_homonyms(plan: &Arc<dyn ExecutionPlan>) -> bool {
    let (schema, mut names) = (plan.schema(), BTreeSet::new());
    !schema.fields().iter().all(|field| names.insert(field.name().clone()))
}
