//! Applies the EXCLUDE clauses of window frames, once the calls have their final types.

use crate::tree::{PlanTree, Tree};
use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use meridian_sql_functions::frame_exclusion;
use meridian_sql_parser::grammar::frame_exclusion::Exclusion;

#[derive(Debug)]
pub(super) struct ExcludeRows;

/// The key's constant may still have a cast or a tag around it.
fn exclusion(key: &Expr) -> Option<Exclusion> {
    match key {
        Expr::Alias(alias) => exclusion(&alias.expr),
        Expr::Cast(cast) => exclusion(&cast.expr),
        Expr::ScalarFunction(call) => exclusion(call.args.first()?),
        _ => Exclusion::of_key(key.as_literal()?.try_as_str()??),
    }
}

impl OptimizerRule for ExcludeRows {
    fn name(&self) -> &'static str {
        "exclude_rows"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let LogicalPlan::Window(window) = &plan else { return Ok(Transformed::no(plan)) };
        let (schema, names) =
            (std::sync::Arc::clone(window.input.schema()), NamePreserver::new(&plan));
        let apply = |expr: Expr| {
            let Expr::WindowFunction(call) = &expr else { return Ok(Transformed::no(expr)) };
            let Some(excluded) = call.params.partition_by.iter().find_map(exclusion) else {
                return Ok(Transformed::no(expr));
            };
            let mut call = call.clone();
            call.params.partition_by.retain(|key| exclusion(key).is_none());
            frame_exclusion::apply(&mut call, excluded, expr.to_field(&schema)?.1);
            Ok(Transformed::yes(Expr::WindowFunction(call)))
        };
        plan.rewrite_expressions(|expr| {
            let name = names.save(&expr);
            Ok(expr.rewrite_up(apply)?.update_data(|expr| name.restore(expr)))
        })
    }
}
