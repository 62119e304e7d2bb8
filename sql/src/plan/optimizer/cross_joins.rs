//! Orders inner joins so that each has a key, with DataFusion's `EliminateCrossJoin`.
//!
//! That rule loses keys that are constant on one side, and how a join treats NULL. Such a join is
//! hidden from it, so that the joins around it and below it are still ordered.

use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchemaRef, JoinType, Result};
use datafusion::logical_expr::{Expr, Extension, LogicalPlan, UserDefinedLogicalNodeCore};
use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};

use super::equates_nulls;
use crate::tree::{PlanTree, Tree};

#[derive(Debug)]
pub(super) struct OrderJoins;

impl OptimizerRule for OrderJoins {
    fn name(&self) -> &'static str {
        "order_joins"
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let mut has_fixed = false;
        plan.apply_with_subqueries(|node| {
            has_fixed |= is_fixed(node);
            Ok(TreeNodeRecursion::Continue)
        })?;
        if !has_fixed {
            return EliminateCrossJoin::new().rewrite(plan, config);
        }
        let hidden = plan.rewrite_all_down(|node| {
            if !is_fixed(&node) {
                return Ok(Transformed::no(node));
            }
            let join = node.rewrite_children(|input| self.rewrite(input, config))?.data;
            Ok(Transformed::yes(LogicalPlan::Extension(Extension { node: Arc::new(Hidden(join)) })))
        })?;
        let ordered = EliminateCrossJoin::new().rewrite(hidden.data, config)?;
        ordered.data.rewrite_all_up(|node| {
            let LogicalPlan::Extension(extension) = &node else { return Ok(Transformed::no(node)) };
            Ok(match extension.node.as_any().downcast_ref::<Hidden>() {
                Some(Hidden(join)) => Transformed::yes(join.clone()),
                None => Transformed::no(node),
            })
        })
    }
}

fn is_fixed(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Join(join) = plan else { return false };
    let has_constant =
        |(left, right): &(Expr, Expr)| !(left.any_column_refs() && right.any_column_refs());
    join.join_type == JoinType::Inner && (equates_nulls(plan) || join.on.iter().any(has_constant))
}

/// A leaf that stands for a plan.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Hash)]
struct Hidden(LogicalPlan);

impl UserDefinedLogicalNodeCore for Hidden {
    fn name(&self) -> &'static str {
        "Hidden"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        Vec::new()
    }

    fn schema(&self) -> &DFSchemaRef {
        self.0.schema()
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hidden")
    }

    fn with_exprs_and_inputs(&self, _: Vec<Expr>, _: Vec<LogicalPlan>) -> Result<Self> {
        Ok(self.clone())
    }
}
