//! The rules that make arithmetic fail on overflow.

use crate::tree::{PlanTree, Tree};
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use datafusion::physical_expr::projection::ProjectionExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::{FilterExec, FilterExecBuilder};
use datafusion::physical_plan::projection::ProjectionExec;
use meridian_sql_functions::arithmetic::checked::{call, can_overflow, checked};

/// Applies `checked` to the projections and filters of a plan.
#[derive(Debug)]
pub(crate) struct CheckedArithmetic;

impl PhysicalOptimizerRule for CheckedArithmetic {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.rewrite_up(|plan| {
            if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
                let expressions: Result<Vec<_>> = projection
                    .expr()
                    .iter()
                    .map(|e| {
                        let expr = checked(Arc::clone(&e.expr))?;
                        Ok(ProjectionExpr { expr, alias: e.alias.clone() })
                    })
                    .collect();
                let (input, schema) = (Arc::clone(projection.input()), projection.schema());
                let projection =
                    ProjectionExec::try_new_with_schema_metadata(expressions?, input, &schema)?;
                return Ok(Transformed::yes(Arc::new(projection)));
            }
            if let Some(filter) = plan.downcast_ref::<FilterExec>() {
                let predicate = checked(Arc::clone(filter.predicate()))?;
                let filter = FilterExecBuilder::from(filter).with_predicate(predicate).build()?;
                return Ok(Transformed::yes(Arc::new(filter)));
            }
            Ok(Transformed::no(plan))
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "checked_arithmetic"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Makes integer arithmetic fail on overflow in aggregates, windows, sorts and joins.
#[derive(Debug)]
pub(crate) struct CheckedOperands;

impl OptimizerRule for CheckedOperands {
    fn name(&self) -> &'static str {
        "checked_operands"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        use LogicalPlan::{Aggregate, Join, Sort, Window};
        if !matches!(plan, Aggregate(_) | Window(_) | Sort(_) | Join(_)) {
            return Ok(Transformed::no(plan));
        }
        let (schema, names) = (merge_schema(&plan.inputs()), NamePreserver::new(&plan));
        let is_integer = |operand: &Expr| {
            let found = operand.get_type(&schema);
            matches!(found, Ok(DataType::Int16 | DataType::Int32 | DataType::Int64))
        };
        let replace = |expr| match expr {
            Expr::BinaryExpr(it)
                if can_overflow(it.op) && is_integer(&it.left) && is_integer(&it.right) =>
            {
                Ok(Transformed::yes(call(it.op, *it.left, *it.right)))
            }
            other => Ok(Transformed::no(other)),
        };
        let rewrite = |expr: Expr| {
            let name = names.save(&expr);
            Ok(expr.rewrite_up(replace)?.update_data(|expr| name.restore(expr)))
        };
        plan.rewrite_expressions(|expr| match expr {
            Expr::GroupingSet(_) => expr.rewrite_children(rewrite),
            _ => rewrite(expr),
        })
    }
}
