//! Lifts the calls out of a join's keys and condition.

use std::sync::Arc;

use datafusion::common::{Column, Result};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::{Expr, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Projection};
use meridian_sql_types::SqlError;
use meridian_sql_types::error::external;

use super::node::Call;
use super::{Lifter, filtered, only};
use crate::expr::Routine;
use crate::plan::cte::materialized::{can_share, share};

fn column(name: &str) -> Expr {
    Expr::Column(Column::from_name(name))
}

/// A join whose inputs or type have changed.
fn rebuilt(join: Join) -> Result<LogicalPlan> {
    LogicalPlan::Join(join).recompute_schema()
}

impl Lifter {
    pub(super) fn join(&mut self, mut join: Join) -> Result<LogicalPlan> {
        let schema = Arc::clone(&join.schema);
        let (mut of_left, mut of_right) = (Vec::new(), Vec::new());
        for (left, right) in &mut join.on {
            for (key, computed) in [(left, &mut of_left), (right, &mut of_right)] {
                if Routine::is_in(key) {
                    *key = self.compute(std::mem::take(key), false, computed);
                }
            }
        }
        for (side, computed) in [(&mut join.left, of_left), (&mut join.right, of_right)] {
            *side = Arc::new(Call::over(LogicalPlan::clone(side), None, computed)?);
        }
        match join.filter.take_if(|filter| Routine::is_in(filter)) {
            None => only(rebuilt(join)?, schema),
            Some(filter) if join.join_type == JoinType::Inner => {
                only(filtered(Arc::new(rebuilt(join)?), filter)?, schema)
            }
            Some(filter) => self.through_pairs(join, filter),
        }
    }

    /// Plans an outer, semi, anti or mark join in two steps. An inner join of the numbered rows of
    /// both sides finds the pairs that meet the condition. The join itself then uses those pairs.
    fn through_pairs(&mut self, join: Join, filter: Expr) -> Result<LogicalPlan> {
        use JoinType::{RightAnti, RightMark, RightSemi};
        if !(can_share(&join.left) && can_share(&join.right))
            || join.null_aware
            || matches!(join.join_type, RightSemi | RightAnti | RightMark)
        {
            let message = "a call of this function in the condition of this join is not supported";
            return Err(external(SqlError::unsupported(message)));
        }
        let [of_left, of_right, pair_left, pair_right] = [(); 4].map(|()| self.new_name());
        let numbered = |side: &LogicalPlan, name: &str| {
            let plan = LogicalPlanBuilder::from(side.clone()).window([row_number().alias(name)])?;
            plan.build().map(|plan| Arc::new(share(plan)))
        };
        let (left, right) = (numbered(&join.left, &of_left)?, numbered(&join.right, &of_right)?);
        let joined = |left, right, join_type, on| {
            rebuilt(Join { left, right, on, join_type, ..join.clone() })
        };

        let all = joined(Arc::clone(&left), Arc::clone(&right), JoinType::Inner, join.on.clone())?;
        let pairs = LogicalPlanBuilder::from(filtered(Arc::new(all), filter)?)
            .project([column(&of_left).alias(&pair_left), column(&of_right).alias(&pair_right)])?
            .build()?;
        // Unlike the join's own keys, numbers are NULL only for a row without a partner.
        let by = |one: &str, other: &str| vec![(column(one), column(other))];
        let right = joined(right, Arc::new(pairs), JoinType::Left, by(&of_right, &pair_right))?;
        let result = joined(left, Arc::new(right), join.join_type, by(&of_left, &pair_left))?;

        let mut columns: Vec<Expr> = join.schema.columns().into_iter().map(Expr::Column).collect();
        if let (JoinType::LeftMark, Some(Expr::Column(wanted))) = (join.join_type, columns.last()) {
            let mark =
                Expr::Column(result.schema().columns().pop().unwrap_or_else(|| wanted.clone()));
            let mark = mark.alias_qualified(wanted.relation.clone(), &wanted.name);
            columns.pop();
            columns.push(mark);
        }
        Projection::try_new_with_schema(columns, Arc::new(result), join.schema)
            .map(LogicalPlan::Projection)
    }
}
