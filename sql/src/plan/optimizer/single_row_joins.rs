//! Joins a single row before the other tables, if its values bound the key of one of them.
//!
//! DataFusion orders joins by their equalities, so it joins a row last that is only compared with `<` and
//! `>`. The other tables would then be read and joined in full, although that row selects a few of their
//! keys.

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, JoinType, NullEquality, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Operator, Projection};
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use crate::exec::scan::tablet_provider;

#[derive(Debug)]
pub(super) struct JoinSingleRowsEarly;

impl OptimizerRule for JoinSingleRowsEarly {
    fn name(&self) -> &'static str {
        "join_single_rows_early"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let mut joins = InnerJoins::default();
        joins.add(&plan);
        // Nothing is left to do if the two are the first inputs already.
        let Some(first) = joins.bounding_pair().filter(|pair| pair.iter().any(|at| *at > 1)) else {
            return Ok(Transformed::no(plan));
        };
        let joined = Arc::new(joins.starting_with(first, config)?);
        let projection = Projection::new_from_schema(joined, Arc::clone(plan.schema()));
        Ok(Transformed::yes(LogicalPlan::Projection(projection)))
    }
}

/// The inputs and conditions of a tree of inner joins.
#[derive(Default)]
struct InnerJoins<'p> {
    inputs: Vec<&'p LogicalPlan>,
    conditions: Vec<Expr>,
}

impl<'p> InnerJoins<'p> {
    fn add(&mut self, plan: &'p LogicalPlan) {
        match plan {
            LogicalPlan::Join(join)
                if join.join_type == JoinType::Inner
                    && join.null_equality == NullEquality::NullEqualsNothing
                    && !plan.expressions().iter().any(Expr::is_volatile) =>
            {
                self.add(&join.left);
                self.add(&join.right);
                self.conditions
                    .extend(join.on.iter().map(|(left, right)| left.clone().eq(right.clone())));
                self.conditions.extend(join.filter.iter().flat_map(split_conjunction).cloned());
            }
            _ => self.inputs.push(plan),
        }
    }

    /// The positions of a single row, and of a table whose key it bounds from both sides. A single bound
    /// may leave more rows than another table has.
    fn bounding_pair(&self) -> Option<[usize; 2]> {
        if self.inputs.len() < 3 {
            return None;
        }
        let keys: Vec<_> = self.inputs.iter().map(|it| key_of(it)).collect();
        let is_bounded = |[row, table]: &[usize; 2]| {
            let Some(Key::UpTo(key)) = &keys[*table] else { return false };
            let has = |ops: [Operator; 3]| {
                self.conditions.iter().flat_map(comparisons).any(|(column, op, value)| {
                    column.name == *key
                        && self.inputs[*table].schema().has_column(column)
                        && ops.contains(&op)
                        && uses_only(value, &[self.inputs[*row]])
                })
            };
            has([Operator::Eq, Operator::Lt, Operator::LtEq])
                && has([Operator::Eq, Operator::Gt, Operator::GtEq])
        };
        // Any other condition on the row might fail for rows that the other joins would have removed.
        let is_only_compared = |row: &LogicalPlan| {
            let uses_row = |it: &&Expr| {
                it.column_refs().into_iter().any(|column| row.schema().has_column(column))
            };
            let is_comparison =
                |it| comparisons(it).into_iter().any(|(.., value)| uses_only(value, &[row]));
            self.conditions.iter().filter(uses_row).all(is_comparison)
        };
        let rows = (0..keys.len())
            .filter(|at| keys[*at] == Some(Key::Whole) && is_only_compared(self.inputs[*at]));
        rows.flat_map(|row| (0..keys.len()).map(move |table| [row, table])).find(is_bounded)
    }

    /// Joins two of the inputs, and then the others. The result so far is always the left side, so that
    /// its keys narrow the next scan.
    fn starting_with(self, first: [usize; 2], config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
        let Self { inputs, mut conditions } = self;
        let others = inputs.iter().enumerate().filter(|(at, _)| !first.contains(at));
        let mut others: Vec<_> = others.map(|(_, input)| *input).collect();
        let (mut plan, mut next) = (inputs[first[0]].clone(), inputs[first[1]]);
        loop {
            let own: Vec<_> = conditions
                .extract_if(.., |it| others.is_empty() || uses_only(it, &[&plan, next]))
                .collect();
            let join = LogicalPlanBuilder::from(plan).join_on(
                next.clone(),
                JoinType::Inner,
                conjunction(own),
            );
            plan = ExtractEquijoinPredicate::new().rewrite(join?.build()?, config)?.data;
            if others.is_empty() {
                return Ok(plan);
            }
            let has_key = |other: &&LogicalPlan| {
                let is_equality =
                    |it: &&Expr| matches!(it, Expr::BinaryExpr(it) if it.op == Operator::Eq);
                conditions.iter().filter(is_equality).any(|it| uses_only(it, &[&plan, other]))
            };
            next = others.remove(others.iter().position(has_key).unwrap_or(0));
        }
    }
}

fn uses_only(expr: &Expr, inputs: &[&LogicalPlan]) -> bool {
    expr.column_refs()
        .into_iter()
        .all(|column| inputs.iter().any(|it| it.schema().has_column(column)))
}

/// How much of a stored table's key the conditions of its scan equate with values.
#[derive(PartialEq)]
enum Key {
    Whole,
    /// The columns before this one.
    UpTo(String),
}

fn key_of(plan: &LogicalPlan) -> Option<Key> {
    let scan = match plan {
        LogicalPlan::SubqueryAlias(alias) => return key_of(&alias.input),
        LogicalPlan::TableScan(scan) if scan.fetch.is_none() => scan,
        _ => return None,
    };
    let provider = tablet_provider(&scan.source)?;
    let is_given = |name: &str| {
        let mut conditions = scan.filters.iter().flat_map(split_conjunction).flat_map(comparisons);
        conditions.any(|(column, op, value)| {
            column.name == name && op == Operator::Eq && !value.any_column_refs()
        })
    };
    let open = provider.table().key_columns().find(|it| !is_given(&it.name));
    Some(open.map_or(Key::Whole, |it| Key::UpTo(it.name.clone())))
}

/// A condition as a column, an operator and a value, in each way that it can be read so.
fn comparisons(condition: &Expr) -> Vec<(&Column, Operator, &Expr)> {
    let Expr::BinaryExpr(it) = condition else { return Vec::new() };
    let sides = [(&it.left, Some(it.op), &it.right), (&it.right, it.op.swap(), &it.left)];
    sides
        .into_iter()
        .filter_map(|(side, op, value)| Some((column_of(side)?, op?, &**value)))
        .collect()
}

/// An integer column may be widened for a comparison.
fn column_of(expr: &Expr) -> Option<&Column> {
    match expr {
        Expr::Cast(cast) if cast.field.data_type().is_signed_integer() => cast.expr.try_as_col(),
        _ => expr.try_as_col(),
    }
}
