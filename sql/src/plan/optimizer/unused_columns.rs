//! Removes unused columns, unless computing them has side effects.

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};

use crate::expr::Routine;

/// DataFusion's `OptimizeProjections`, which is skipped if it would remove the call of a volatile routine.
/// As in PostgreSQL, `SELECT count(*) FROM (SELECT f(k) FROM t) AS s` calls `f` for each row.
#[derive(Debug)]
pub(super) struct RemoveUnusedColumns;

impl OptimizerRule for RemoveUnusedColumns {
    fn name(&self) -> &'static str {
        "remove_unused_columns"
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let calls = volatile_calls(&plan);
        let original = (calls > 0).then(|| plan.clone());
        let pruned = OptimizeProjections::new().rewrite(plan, config)?;
        Ok(match original {
            Some(original) if volatile_calls(&pruned.data) < calls => Transformed::no(original),
            _ => pruned,
        })
    }
}

fn volatile_calls(plan: &LogicalPlan) -> usize {
    Routine::calls_in(plan).into_iter().filter(|it| !it.is_stable()).count()
}
