//! Keeps filters from being pushed through operators that could confuse two columns of one name.
//!
//! When DataFusion pushes a filter down a physical plan, it finds each column again by name and
//! takes the first match. Above a join whose inputs share a name, that may be another table's
//! column, and the filter would drop the wrong rows.
//!
//! Source: `FilterRemapper` and `FilterExec` in `datafusion-physical-plan`.

use crate::tree::Tree;
use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::Fields;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{JoinType, Result};
use datafusion::physical_expr::expressions::{Column, DynamicFilterPhysicalExpr, lit};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::filter_pushdown::FilterPushdown;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::{HashJoinExec, HashJoinExecBuilder};
use datafusion::physical_plan::projection::ProjectionExec;

type Plan = Arc<dyn ExecutionPlan>;

/// Pushes down the conditions of filters whose input is not ambiguous.
///
/// This is how a scan learns of a comparison with a scalar subquery.
#[derive(Debug)]
pub(super) struct PushDownConditions;

impl PhysicalOptimizerRule for PushDownConditions {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        plan.rewrite_down(|plan| {
            if plan.downcast_ref::<FilterExec>().is_none_or(|filter| is_ambiguous(filter.input())) {
                return Ok(Transformed::no(plan));
            }
            let pushed = FilterPushdown::new().optimize(plan, config)?;
            Ok(Transformed::new(pushed, true, TreeNodeRecursion::Jump))
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "push_down_conditions"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Pushes the keys of each hash join down to the scans of its probe side, unless that is ambiguous.
///
/// No other operator makes dynamic filters: `base_state` turns off those of sorts and aggregates.
#[derive(Debug)]
pub(super) struct PushDownJoinKeys;

impl PhysicalOptimizerRule for PushDownJoinKeys {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        let plan = plan.rewrite_up(|plan| {
            let join = plan.downcast_ref::<HashJoinExec>();
            let Some(join) = join.filter(|join| is_ambiguous(join.right())) else {
                return Ok(Transformed::no(plan));
            };
            // A join that has a filter gets no other, and no scan uses this one.
            let filter = Arc::new(DynamicFilterPhysicalExpr::new(Vec::new(), lit(true)));
            let join = HashJoinExecBuilder::from(join).build()?.with_dynamic_filter_expr(filter)?;
            Ok(Transformed::yes(Arc::new(join) as _))
        });
        FilterPushdown::new_post_optimization().optimize(plan.data()?, config)
    }

    fn name(&self) -> &'static str {
        "push_down_join_keys"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Whether a filter on the output of a plan could end up on another column of the same name.
fn is_ambiguous(plan: &Plan) -> bool {
    confuses_columns(plan) || plan.children().into_iter().any(is_ambiguous)
}

/// Whether one operator, given a filter on its output, could look up the wrong column.
fn confuses_columns(plan: &Plan) -> bool {
    let fields = |plan: &Plan| plan.schema().fields().clone();
    let inputs: Vec<_> = plan.children().into_iter().map(fields).collect();
    // Whether the first column of that name in the only input is not the one at `source`.
    let finds_other = |name: &str, source: Option<usize>| {
        inputs[0].find(name).is_some_and(|(found, _)| Some(found) != source)
    };
    let is_semi_join = plan
        .downcast_ref::<HashJoinExec>()
        .is_some_and(|join| matches!(join.join_type(), JoinType::LeftSemi | JoinType::RightSemi));
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let mut keys = aggregate.group_expr().expr().iter();
        keys.any(|(key, name)| finds_other(name, key.downcast_ref::<Column>().map(Column::index)))
    } else if let Some(Some(kept)) = plan.downcast_ref::<FilterExec>().map(FilterExec::projection) {
        kept.iter().any(|&source| finds_other(inputs[0][source].name(), Some(source)))
    } else if plan.is::<ProjectionExec>() || inputs.is_empty() {
        // Projections and scans look for the name among their own columns.
        has_duplicates(&[fields(plan)])
    } else if is_semi_join {
        // It also looks for the name of a key in the other input.
        has_duplicates(&inputs)
    } else {
        // The remaining operators search each input separately.
        inputs.chunks(1).any(has_duplicates)
    }
}

fn has_duplicates(lists: &[Fields]) -> bool {
    let mut names = BTreeSet::new();
    !lists.iter().flatten().all(|field| names.insert(field.name()))
}
