//! A query for all rows around it at once.
//!
//! What a correlated query answers depends on some columns of the rows around it. It is joined with the
//! combinations that these have, as far down as it doesn't look at them, and every node above keeps them
//! apart: GROUP BY groups by them too, a window is within one, and LIMIT counts the rows of each.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Result};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, ExprFunctionExt, Join, Limit, LogicalPlan, Projection,
    Sort, SortExpr, SubqueryAlias, Union, Window, lit,
};

use super::{Unnesting, filtered, joined, restored, same, unsupported};

/// The columns of the rows around a query that it names, and their combinations.
pub(super) struct Around<'u> {
    unnesting: &'u mut Unnesting,
    pub(super) columns: Vec<Column>,
    combinations: LogicalPlan,
}

/// The columns of `input` that a query names.
fn named_outside(
    query: &LogicalPlan,
    input: &LogicalPlan,
    columns: &mut Vec<Column>,
) -> Result<()> {
    query.apply_expressions(|expr| {
        expr.apply(|expr| {
            if let Expr::OuterReferenceColumn(_, column) = expr
                && input.schema().has_column(column)
                && !columns.contains(column)
            {
                columns.push(column.clone());
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    query.inputs().into_iter().try_for_each(|below| named_outside(below, input, columns))
}

fn is_volatile(plan: &LogicalPlan) -> bool {
    plan.expressions().iter().any(Expr::is_volatile) || plan.inputs().into_iter().any(is_volatile)
}

impl<'u> Around<'u> {
    /// What a query names of the rows of `input`; nothing if it names none of their columns.
    pub(super) fn of(
        unnesting: &'u mut Unnesting,
        query: &LogicalPlan,
        input: &LogicalPlan,
    ) -> Result<Option<Self>> {
        let mut columns = Vec::new();
        named_outside(query, input, &mut columns)?;
        if columns.is_empty() {
            return Ok(None);
        }
        if is_volatile(input) {
            return unsupported("a correlated subquery beside a volatile function");
        }
        let name = unnesting.name("around");
        let named = columns.iter().enumerate();
        let named = named
            .map(|(place, column)| Expr::Column(column.clone()).alias(format!("{name}_{place}")));
        let combinations = Projection::try_new(named.collect(), Arc::new(input.clone()))?;
        let combinations = Arc::new(LogicalPlan::Projection(combinations));
        let combinations = LogicalPlan::Distinct(Distinct::All(combinations));
        Ok(Some(Self { unnesting, columns, combinations }))
    }

    /// The columns with the combination, which are the last of a rewritten plan.
    pub(super) fn own(&self, plan: &LogicalPlan) -> Vec<Expr> {
        let mut all = plan.schema().columns();
        all.split_off(all.len() - self.columns.len()).into_iter().map(Expr::Column).collect()
    }

    /// The combinations under a name that no other use of them has.
    fn combinations(&mut self) -> Result<LogicalPlan> {
        let name = self.unnesting.name("around");
        let combinations = Arc::new(self.combinations.clone());
        SubqueryAlias::try_new(combinations, name).map(LogicalPlan::SubqueryAlias)
    }

    fn is_named_in(&self, expr: &Expr) -> bool {
        let found = expr.exists(|expr| {
            Ok(matches!(expr, Expr::OuterReferenceColumn(_, column) if self.columns.contains(column)))
        });
        found.unwrap_or(true)
    }

    fn is_named_below(&self, plan: &LogicalPlan) -> bool {
        plan.expressions().iter().any(|expr| self.is_named_in(expr))
            || plan.inputs().into_iter().any(|below| self.is_named_below(below))
    }

    /// An expression with columns in place of those outside, and the name that it had.
    fn expression(&self, expr: &Expr, own: &[Expr]) -> Result<Expr> {
        let name = NamePreserver::new_for_projection().save(expr);
        let inside = expr.clone().transform_up(|expr| {
            let Expr::OuterReferenceColumn(_, column) = &expr else {
                return Ok(Transformed::no(expr));
            };
            Ok(match self.columns.iter().position(|outer| outer == column) {
                Some(place) => Transformed::yes(own[place].clone()),
                None => Transformed::no(expr),
            })
        })?;
        Ok(if inside.transformed { name.restore(inside.data) } else { inside.data })
    }

    fn expressions(&self, all: &[Expr], own: &[Expr]) -> Result<Vec<Expr>> {
        all.iter().map(|expr| self.expression(expr, own)).collect()
    }

    /// The condition of a filter or a join, whose name doesn't matter.
    fn condition(&self, expr: &Expr, own: &[Expr]) -> Result<Expr> {
        self.expression(expr, own).map(Expr::unalias)
    }

    fn sorts(&self, all: &[SortExpr], own: &[Expr]) -> Result<Vec<SortExpr>> {
        let sort = |sort: &SortExpr| Ok(sort.with_expr(self.condition(&sort.expr, own)?));
        all.iter().map(sort).collect()
    }

    /// A plan's columns as they were, and behind them those of the combination.
    fn arranged(plan: LogicalPlan, before: &LogicalPlan, own: Vec<Expr>) -> Result<LogicalPlan> {
        let own = own.into_iter().filter_map(|own| own.try_as_col().cloned());
        let columns = before.schema().columns().into_iter().chain(own).collect();
        restored(plan, columns)
    }

    /// The plan for all combinations, whose columns are the last ones.
    pub(super) fn plan(&mut self, plan: &LogicalPlan) -> Result<LogicalPlan> {
        if !self.is_named_below(plan) {
            return joined(plan.clone(), self.combinations()?, JoinType::Inner, []);
        }
        Ok(match plan {
            LogicalPlan::Projection(projection) => {
                let input = self.plan(&projection.input)?;
                self.projected(&projection.expr, input)?
            }
            LogicalPlan::Filter(filter) => {
                let input = self.plan(&filter.input)?;
                let condition = self.condition(&filter.predicate, &self.own(&input))?;
                filtered(input, [condition])?
            }
            LogicalPlan::SubqueryAlias(alias) => {
                let input = Arc::new(self.plan(&alias.input)?);
                SubqueryAlias::try_new(input, alias.alias.clone())
                    .map(LogicalPlan::SubqueryAlias)?
            }
            LogicalPlan::Sort(Sort { expr, input, fetch: None }) => {
                let input = self.plan(input)?;
                let expr = self.sorts(expr, &self.own(&input))?;
                LogicalPlan::Sort(Sort { expr, input: Arc::new(input), fetch: None })
            }
            LogicalPlan::Limit(limit) => self.limited(&limit.input, limit)?,
            LogicalPlan::Distinct(Distinct::All(input)) => {
                LogicalPlan::Distinct(Distinct::All(Arc::new(self.plan(input)?)))
            }
            LogicalPlan::Distinct(Distinct::On(on)) => self.distinct_on(on)?,
            LogicalPlan::Union(union) => {
                let inputs = union.inputs.iter().map(|input| self.plan(input).map(Arc::new));
                let inputs = inputs.collect::<Result<Vec<_>>>()?;
                LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?)
            }
            LogicalPlan::Aggregate(aggregate) => self.aggregated(aggregate, plan)?,
            LogicalPlan::Window(window) => self.windowed(window, plan)?,
            LogicalPlan::Join(join) => self.joined(join, plan)?,
            other => {
                let node = other.display().to_string();
                let node = node.split(':').next().unwrap_or_default().to_lowercase();
                return unsupported(&format!("a correlated subquery with a column in its {node}"));
            }
        })
    }

    fn projected(&self, columns: &[Expr], input: LogicalPlan) -> Result<LogicalPlan> {
        let own = self.own(&input);
        let mut columns = self.expressions(columns, &own)?;
        columns.extend(own);
        Projection::try_new(columns, Arc::new(input)).map(LogicalPlan::Projection)
    }

    fn distinct_on(&mut self, on: &DistinctOn) -> Result<LogicalPlan> {
        let input = self.plan(&on.input)?;
        let own = self.own(&input);
        let (mut by, mut columns) = (own.clone(), self.expressions(&on.select_expr, &own)?);
        by.extend(self.expressions(&on.on_expr, &own)?);
        columns.extend(own.iter().cloned());
        let order = match &on.sort_expr {
            None => None,
            Some(order) => {
                let mut all: Vec<_> = own.iter().map(|own| own.clone().sort(true, false)).collect();
                all.extend(self.sorts(order, &own)?);
                Some(all)
            }
        };
        let on = DistinctOn::try_new(by, columns, order, Arc::new(input))?;
        Ok(LogicalPlan::Distinct(Distinct::On(on)))
    }

    /// The first rows of each combination, in the order of the next ORDER BY below.
    fn limited(&mut self, plan: &LogicalPlan, limit: &Limit) -> Result<LogicalPlan> {
        let (rows, order) = match plan {
            LogicalPlan::Projection(projection) => {
                let input = self.limited(&projection.input, limit)?;
                return self.projected(&projection.expr, input);
            }
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => {
                let rows = self.plan(&sort.input)?;
                let order = self.sorts(&sort.expr, &self.own(&rows))?;
                (rows, order)
            }
            other => (self.plan(other)?, Vec::new()),
        };
        let columns = rows.schema().columns();
        let place = row_number().partition_by(self.own(&rows));
        let place = match order.is_empty() {
            true => place.build()?,
            false => place.order_by(order).build()?,
        };
        let name = self.unnesting.name("place");
        let window = Window::try_new(vec![place.alias(name.clone())], Arc::new(rows))?;
        let place = Expr::Column(Column::new_unqualified(name));
        let skip = limit.skip.as_deref();
        let mut conditions: Vec<_> =
            skip.map(|skip| place.clone().gt(skip.clone())).into_iter().collect();
        if let Some(fetch) = limit.fetch.as_deref() {
            let last = match skip {
                Some(skip) => fetch.clone() + skip.clone(),
                None => fetch.clone(),
            };
            conditions.push(last.clone().is_null().or(place.lt_eq(last)));
        }
        restored(filtered(LogicalPlan::Window(window), conditions)?, columns)
    }

    fn aggregated(&mut self, aggregate: &Aggregate, plan: &LogicalPlan) -> Result<LogicalPlan> {
        if aggregate.group_expr.iter().any(|expr| matches!(expr, Expr::GroupingSet(_))) {
            return unsupported("a correlated subquery with GROUPING SETS");
        }
        let mut input = self.plan(&aggregate.input)?;
        let mut own = self.own(&input);
        let aggregates = self.expressions(&aggregate.aggr_expr, &own)?;
        let mut groups = self.expressions(&aggregate.group_expr, &own)?;
        let aggregates = if groups.is_empty() {
            // Without GROUP BY there is an answer even to no row.
            let there = self.unnesting.name("there");
            let mut columns: Vec<_> =
                input.schema().columns().into_iter().map(Expr::Column).collect();
            columns.push(lit(true).alias(there.clone()));
            input = Projection::try_new(columns, Arc::new(input)).map(LogicalPlan::Projection)?;
            let all = self.combinations()?;
            let found = std::mem::replace(&mut own, self.own(&all));
            let ties = own.iter().zip(&found).filter_map(|(all, found)| {
                Some(same(all.try_as_col()?.clone(), found.try_as_col()?.clone()))
            });
            let ties: Vec<_> = ties.collect();
            input = joined(all, input, JoinType::Left, ties)?;
            let there = Expr::Column(Column::new_unqualified(there));
            aggregates.into_iter().map(|call| of_rows(call, &there)).collect::<Result<_>>()?
        } else {
            aggregates
        };
        groups.extend(own.iter().cloned());
        let grouped = Aggregate::try_new(Arc::new(input), groups, aggregates)?;
        Self::arranged(LogicalPlan::Aggregate(grouped), plan, own)
    }

    fn windowed(&mut self, window: &Window, plan: &LogicalPlan) -> Result<LogicalPlan> {
        let input = self.plan(&window.input)?;
        let own = self.own(&input);
        let apart = |expr: &Expr| {
            let name = NamePreserver::new_for_projection().save(expr);
            let expr = self.expression(expr, &own)?.transform_up(|expr| {
                Ok(match expr {
                    Expr::WindowFunction(call) => {
                        let mut call: WindowFunction = *call;
                        call.params.partition_by.extend(own.iter().cloned());
                        Transformed::yes(Expr::from(call))
                    }
                    other => Transformed::no(other),
                })
            })?;
            Ok(name.restore(expr.data))
        };
        let calls = window.window_expr.iter().map(apart).collect::<Result<Vec<_>>>()?;
        let window = Window::try_new(calls, Arc::new(input))?;
        Self::arranged(LogicalPlan::Window(window), plan, own)
    }

    fn joined(&mut self, join: &Join, plan: &LogicalPlan) -> Result<LogicalPlan> {
        let (left, right) = (self.is_named_below(&join.left), self.is_named_below(&join.right));
        // The side whose rows are all there carries the combination.
        let (first, second) = match join.join_type {
            JoinType::Inner => (left || !right, right),
            JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti => (true, right),
            JoinType::Right => (left, true),
            _ => return unsupported("a correlated subquery with this kind of join"),
        };
        let side = |around: &mut Self, plan: &LogicalPlan, named: bool| match named {
            true => around.plan(plan).map(|plan| (around.own(&plan), plan)),
            false => Ok((Vec::new(), plan.clone())),
        };
        let (of_left, left) = side(self, &join.left, first)?;
        let (of_right, right) = side(self, &join.right, second)?;
        let own = if join.join_type == JoinType::Right || of_left.is_empty() {
            of_right.clone()
        } else {
            of_left.clone()
        };
        let mut conditions = Vec::new();
        let both = of_left.iter().zip(&of_right);
        conditions.extend(both.filter_map(|(left, right)| {
            Some(same(left.try_as_col()?.clone(), right.try_as_col()?.clone()))
        }));
        if let Some(filter) = &join.filter {
            conditions.push(self.condition(filter, &own)?);
        }
        let on = join
            .on
            .iter()
            .map(|(left, right)| Ok((self.condition(left, &own)?, self.condition(right, &own)?)));
        let on = on.collect::<Result<Vec<_>>>()?;
        let joined = Join::try_new(
            Arc::new(left),
            Arc::new(right),
            on,
            super::conjunction(conditions),
            join.join_type,
            join.join_constraint,
            join.null_equality,
            join.null_aware,
        )?;
        Self::arranged(LogicalPlan::Join(joined), plan, own)
    }
}

/// An aggregate of those rows that are there.
fn of_rows(call: Expr, there: &Expr) -> Result<Expr> {
    let name = NamePreserver::new_for_projection().save(&call);
    let counted = call.transform_up(|expr| {
        Ok(match expr {
            Expr::AggregateFunction(mut call) => {
                let filter = match call.params.filter.take() {
                    Some(filter) => there.clone().and(*filter),
                    None => there.clone(),
                };
                call.params.filter = Some(Box::new(filter));
                Transformed::yes(Expr::AggregateFunction(call))
            }
            other => Transformed::no(other),
        })
    })?;
    Ok(name.restore(counted.data))
}
