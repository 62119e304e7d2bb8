//! Replaces each subquery in an expression by a column of its operator's input.

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, ExprSchema, JoinType, Result, ScalarValue};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::expr::{
    Case, Exists, InSubquery, ScalarFunction, SetComparison, SetQuantifier,
};
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator,
    Projection, lit, not, when,
};
use meridian_sql_types::PgType;

use super::dependent_join::{DependentJoin, can_fail};
use super::predicate_pull_up::{
    always_has_a_row, has_one_row, has_outer_reference, pull_up, through, unlimited,
    without_volatile_output,
};
use super::single_row::single_row;
use super::{Unnesting, contains_subquery, filtered, joined, same, subquery_of};
use crate::plan::analyze::cast::{itself, told};
use crate::plan::analyze::comparison;
use crate::plan::cte::materialized;
use crate::tree::Tree;

/// An aggregate of all rows.
fn aggregated(plan: LogicalPlan, value: Expr) -> Result<LogicalPlan> {
    Aggregate::try_new(Arc::new(plan), Vec::new(), vec![value]).map(LogicalPlan::Aggregate)
}

/// The only column of a query.
fn value_of(query: &LogicalPlan) -> Column {
    Column::from(query.schema().qualified_field(0))
}

/// An expression over the columns around a subquery, as it is written within.
fn from_outside(expr: Expr, around: &LogicalPlan) -> Result<Expr> {
    let schema = around.schema();
    let moved = expr.rewrite_up(|expr| {
        Ok(match expr {
            Expr::Column(column) => {
                let field = Arc::clone(schema.field_from_column(&column)?);
                Transformed::yes(Expr::OuterReferenceColumn(field, column))
            }
            other => Transformed::no(other),
        })
    })?;
    Ok(moved.data)
}

/// The sides of an equality of something outside and something within.
fn tie(condition: &Expr) -> Option<(Expr, Expr)> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else {
        return None;
    };
    let outside = |expr: &Expr| expr.contains_outer() && expr.column_refs().is_empty();
    let within = |expr: &Expr| !expr.contains_outer() && !expr.column_refs().is_empty();
    match (left.as_ref(), right.as_ref()) {
        (outer, own) if outside(outer) && within(own) => Some((outer.clone(), own.clone())),
        (own, outer) if outside(outer) && within(own) => Some((outer.clone(), own.clone())),
        _ => None,
    }
}

/// The outer expression over the columns of the plan around; nothing if it names others.
fn into_outside(expr: Expr, around: &LogicalPlan) -> Result<Option<Expr>> {
    let schema = around.schema();
    let moved = expr.rewrite_up(|expr| {
        Ok(match expr {
            Expr::OuterReferenceColumn(_, column) if schema.has_column(&column) => {
                Transformed::yes(Expr::Column(column))
            }
            other => Transformed::no(other),
        })
    })?;
    Ok((!moved.data.contains_outer()).then_some(moved.data))
}

impl Unnesting<'_> {
    /// Rewrites an expression so that it has no correlated subqueries, adding columns to its input.
    pub(super) fn expression(&mut self, expr: Expr, input: &mut LogicalPlan) -> Result<Expr> {
        if !contains_subquery(&expr) {
            return Ok(expr);
        }
        let expr = match expr {
            Expr::Case(case) => return self.case(case, input),
            Expr::ScalarFunction(call) if call.name() == "coalesce" => {
                return self.coalesce(call, input);
            }
            other => {
                other.rewrite_children(|it| self.expression(it, input).map(Transformed::yes))?.data
            }
        };
        match expr {
            Expr::ScalarSubquery(subquery) => {
                let query = self.plan(Arc::unwrap_or_clone(subquery.subquery))?;
                let fails = !has_one_row(&query) || can_fail(&query);
                self.guarded_if(fails, |this| this.scalar(query, input))
            }
            Expr::Exists(Exists { subquery, negated }) => {
                let query = self.plan(Arc::unwrap_or_clone(subquery.subquery))?;
                self.guarded_if(can_fail(&query), |this| this.exists(query, negated, input))
            }
            Expr::InSubquery(InSubquery { expr, subquery, negated }) => {
                let query = self.plan(Arc::unwrap_or_clone(subquery.subquery))?;
                self.guarded_if(can_fail(&query), |this| {
                    this.contains(*expr, query, negated, input)
                })
            }
            Expr::SetComparison(comparison) => {
                let fails = can_fail(&comparison.subquery.subquery);
                self.guarded_if(fails, |this| this.compares(comparison, input))
            }
            other => Ok(other),
        }
    }

    /// Rewrites a subquery without the guard, which costs a second read of the input, unless it can
    /// fail.
    fn guarded_if(
        &mut self,
        can_fail: bool,
        rewrite: impl FnOnce(&mut Self) -> Result<Expr>,
    ) -> Result<Expr> {
        let guard = self.guard.take_if(|guard| !can_fail || guard.is_volatile());
        let rewritten = rewrite(self);
        self.guard = guard.or(self.guard.take());
        rewritten
    }

    /// Rewrites an expression that a row reaches only if none of the conditions `before` is true, and
    /// `condition` is.
    fn branch(
        &mut self,
        expr: Expr,
        (before, condition): (&[Expr], Expr),
        input: &mut LogicalPlan,
    ) -> Result<Expr> {
        if !contains_subquery(&expr) || before.is_empty() && condition == lit(true) {
            return self.expression(expr, input);
        }
        let outer = self.guard.take();
        let missed = outer.iter().map(|guard| not(guard.clone())).chain(before.iter().cloned());
        let missed = missed.map(|it| (Box::new(it), Box::new(lit(false))));
        let branches = missed.chain([(Box::new(condition), Box::new(lit(true)))]).collect();
        self.guard = Some(Expr::Case(Case::new(None, branches, Some(Box::new(lit(false))))));
        let rewritten = self.expression(expr, input);
        self.guard = outer;
        rewritten
    }

    fn case(&mut self, case: Case, input: &mut LogicalPlan) -> Result<Expr> {
        let operand = case.expr.map(|operand| self.expression(*operand, input)).transpose()?;
        let (mut before, mut branches) = (Vec::new(), Vec::new());
        for (when, then) in case.when_then_expr {
            let when = self.branch(*when, (&before, lit(true)), input)?;
            let condition = operand.iter().fold(when.clone(), |when, it| it.clone().eq(when));
            let then = self.branch(*then, (&before, condition.clone()), input)?;
            branches.push((Box::new(when), Box::new(then)));
            before.push(condition);
        }
        let otherwise = case.else_expr.map(|it| self.branch(*it, (&before, lit(true)), input));
        let otherwise = otherwise.transpose()?.map(Box::new);
        Ok(Expr::Case(Case::new(operand.map(Box::new), branches, otherwise)))
    }

    fn coalesce(&mut self, mut call: ScalarFunction, input: &mut LogicalPlan) -> Result<Expr> {
        let mut before = Vec::new();
        for argument in &mut call.args {
            *argument = self.branch(std::mem::take(argument), (&before, lit(true)), input)?;
            before.push(argument.clone().is_not_null());
        }
        Ok(Expr::ScalarFunction(call))
    }

    /// The value of a subquery with one row at the most.
    fn scalar(&mut self, query: LogicalPlan, input: &mut LogicalPlan) -> Result<Expr> {
        if self.guard.is_some() {
            return self.by_row(query, input);
        }
        if !has_outer_reference(&query) {
            // Of no row it is NULL, whatever is known of its column, now or when that is simplified.
            let field = query.schema().field(0);
            let (own, tells) = (PgType::of_field(field), !field.metadata().is_empty());
            let query = match always_has_a_row(&query) {
                true => query,
                false => {
                    let name = query.schema().field(0).name().clone();
                    let value = single_row(Expr::Column(value_of(&query))).alias(name);
                    aggregated(query, value)?
                }
            };
            let value = Expr::ScalarSubquery(subquery_of(query));
            // A constant tells its type, which DataFusion's plans forget here.
            let constant = tells && matches!(own, PgType::Int8 | PgType::Text);
            return Ok(if constant { itself(value, own) } else { told(value, own) });
        }
        match self.by_key(&query, input)? {
            Some(value) => Ok(value),
            None => self.by_row(query, input),
        }
    }

    /// An aggregate of rows that equalities tie to the outer row: of all rows, in groups.
    fn by_key(&mut self, query: &LogicalPlan, input: &mut LogicalPlan) -> Result<Option<Expr>> {
        let (mut plan, mut value) = (query, Expr::Column(value_of(query)));
        let aggregate = loop {
            let (below, columns) = match plan {
                LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => {
                    break aggregate;
                }
                LogicalPlan::Projection(projection) => (&projection.input, projection.expr.clone()),
                LogicalPlan::SubqueryAlias(alias) => {
                    let columns = alias.input.schema().columns();
                    (&alias.input, columns.into_iter().map(Expr::Column).collect())
                }
                _ => return Ok(None),
            };
            value = through(value, plan.schema(), &columns)?;
            plan = below;
        };
        let Some(peeled) = pull_up(&aggregate.input, false)? else { return Ok(None) };
        let (mut outer, mut own, mut conditions, mut loose) = (vec![], vec![], vec![], vec![]);
        for condition in peeled.conditions {
            match tie(&condition) {
                Some((outside, within)) if !own.contains(&within) => {
                    let Some(outside) = into_outside(outside, input)? else { return Ok(None) };
                    outer.push(outside);
                    own.push(within);
                }
                _ if condition.contains_outer() => loose.push(condition),
                _ => conditions.push(condition),
            }
        }
        let mut aggregates = Vec::new();
        for expr in &aggregate.aggr_expr {
            aggregates.push(through(expr.clone(), aggregate.input.schema(), &peeled.output)?);
        }
        // What an equality says of an outer column holds everywhere within.
        let known = |expr: Expr| -> Result<Expr> {
            let known = expr.rewrite_up(|expr| {
                let Expr::OuterReferenceColumn(_, column) = &expr else {
                    return Ok(Transformed::no(expr));
                };
                let place = outer.iter().position(|outer| outer.try_as_col() == Some(column));
                Ok(match place {
                    Some(place) => Transformed::yes(own[place].clone()),
                    None => Transformed::no(expr),
                })
            })?;
            Ok(known.data)
        };
        for condition in loose {
            conditions.push(known(condition)?);
        }
        let aggregates = aggregates.into_iter().map(known).collect::<Result<Vec<_>>>()?;
        let all = conditions.iter().chain(&aggregates).chain([&value]);
        if own.is_empty() || all.into_iter().any(|it| it.contains_outer() || it.is_volatile()) {
            return Ok(None);
        }

        let keys = own.len();
        let from = Arc::new(filtered(peeled.from, conditions)?);
        let groups = Aggregate::try_new(from, own, aggregates)?;
        let empty = groups.aggr_expr.iter().map(of_no_row).collect::<Vec<_>>();
        let columns = groups.schema.columns().into_iter().map(Expr::Column).collect();
        let (groups, names) = self.named(LogicalPlan::Aggregate(groups), columns)?;
        let ties =
            outer.into_iter().zip(&names).map(|(outer, own)| outer.eq(Expr::Column(own.clone())));
        let ties: Vec<_> = ties.collect();
        *input = joined(input.clone(), groups, JoinType::Left, ties)?;
        // An outer row without a group has what the aggregates answer to no row.
        let answers = names[keys..].iter().zip(empty).map(|(name, empty)| match empty {
            Some(empty) => coalesce(vec![Expr::Column(name.clone()), empty]),
            None => Expr::Column(name.clone()),
        });
        through(value, &aggregate.schema, &answers.collect::<Vec<_>>()).map(Some)
    }

    /// The value for each combination of the outer columns that the subquery names.
    fn by_row(&mut self, query: LogicalPlan, input: &mut LogicalPlan) -> Result<Expr> {
        let value = single_row(Expr::Column(value_of(&query)));
        let (answers, keys) = match DependentJoin::of(self, &query, input)? {
            None => (aggregated(query, value)?, Vec::new()),
            Some(mut around) => {
                let answers = around.plan(&query)?;
                let own = around.own(&answers);
                let answers = if has_one_row(&query) {
                    let mut columns = own;
                    columns.push(Expr::Column(value_of(&answers)));
                    Projection::try_new(columns, Arc::new(answers)).map(LogicalPlan::Projection)?
                } else {
                    Aggregate::try_new(Arc::new(answers), own, vec![value])
                        .map(LogicalPlan::Aggregate)?
                };
                (answers, around.columns)
            }
        };
        let columns = answers.schema().columns().into_iter().map(Expr::Column).collect();
        let (answers, mut names) = self.named(answers, columns)?;
        let value = names.split_off(keys.len());
        let ties: Vec<_> =
            keys.into_iter().zip(names).map(|(outer, own)| same(outer, own)).collect();
        *input = joined(input.clone(), answers, JoinType::Left, ties)?;
        Ok(value.into_iter().next().map_or_else(Expr::default, Expr::Column))
    }

    pub(super) fn exists(
        &mut self,
        query: LogicalPlan,
        negated: bool,
        input: &mut LogicalPlan,
    ) -> Result<Expr> {
        let query = without_volatile_output(unlimited(query));
        let rows = match pull_up(&query, true)? {
            Some(peeled) => filtered(peeled.from, peeled.conditions)?,
            None => query,
        };
        let rows = match has_outer_reference(&rows) {
            true => rows,
            false => LogicalPlanBuilder::from(rows).limit(0, Some(1))?.build()?,
        };
        let rows = aggregated(rows, count(lit(1_i64)))?;
        let rows = self.scalar(rows, input)?;
        Ok(if negated { rows.eq(lit(0_i64)) } else { rows.gt(lit(0_i64)) })
    }

    /// `expr IN (query)`: unknown if nothing is equal, but something may be.
    pub(super) fn contains(
        &mut self,
        expr: Expr,
        query: LogicalPlan,
        negated: bool,
        input: &mut LogicalPlan,
    ) -> Result<Expr> {
        let (query, expr) = (once(query), self.computed_once(expr, input)?);
        let value = Expr::Column(value_of(&query));
        let certain = !query.schema().field(0).is_nullable() && !expr.nullable(input.schema())?;
        let equal = self.compared(expr.clone(), Operator::Eq, &query, input)?;
        let found = self.exists(filtered(query.clone(), [equal])?, false, input)?;
        if certain {
            return Ok(if negated { not(found) } else { found });
        }
        let nulls = self.exists(filtered(query.clone(), [value.is_null()])?, false, input)?;
        let any = self.exists(query, false, input)?;
        let unknown = nulls.or(expr.is_null().and(any));
        three_valued(found, unknown, negated)
    }

    /// The comparison of an expression over `input` with the column of a subquery, inside of that.
    fn compared(
        &self,
        expr: Expr,
        op: Operator,
        query: &LogicalPlan,
        input: &LogicalPlan,
    ) -> Result<Expr> {
        let (outer, own) = (from_outside(expr, input)?, Expr::Column(value_of(query)));
        comparison::binary(outer, op, own, query.schema(), self.formats)
    }

    /// An operand that is about to be copied. If it is volatile, it becomes a column of the input.
    fn computed_once(&mut self, operand: Expr, input: &mut LogicalPlan) -> Result<Expr> {
        if !operand.is_volatile() {
            return Ok(operand);
        }
        let name = self.name("operand");
        let mut all: Vec<_> = input.schema().columns().into_iter().map(Expr::Column).collect();
        all.push(operand.alias(&name));
        *input = LogicalPlan::Projection(Projection::try_new(all, Arc::new(input.clone()))?);
        Ok(Expr::Column(Column::new_unqualified(name)))
    }

    /// `expr < ANY (query)` and the like.
    fn compares(&mut self, comparison: SetComparison, input: &mut LogicalPlan) -> Result<Expr> {
        let SetComparison { expr, subquery, op, quantifier } = comparison;
        let query = self.plan(Arc::unwrap_or_clone(subquery.subquery))?;
        let all = quantifier == SetQuantifier::All;
        match (op, all) {
            (Operator::Eq, false) => return self.contains(*expr, query, false, input),
            (Operator::NotEq, true) => return self.contains(*expr, query, true, input),
            _ => {}
        }
        // All of them do if there is none that doesn't.
        let (query, expr) = (once(query), self.computed_once(*expr, input)?);
        let holds = self.compared(expr, op, &query, input)?;
        let deciding = if all { not(holds.clone()) } else { holds.clone() };
        let found = self.exists(filtered(query.clone(), [deciding])?, false, input)?;
        let unknown = self.exists(filtered(query, [holds.is_null()])?, false, input)?;
        three_valued(found, unknown, all)
    }
}

/// A query that is about to be copied.
fn once(query: LogicalPlan) -> LogicalPlan {
    if materialized::is_volatile(&query) && materialized::can_share(&query) {
        materialized::share(query)
    } else {
        query
    }
}

fn three_valued(found: Expr, unknown: Expr, negated: bool) -> Result<Expr> {
    when(found, lit(!negated))
        .when(unknown, lit(ScalarValue::Boolean(None)))
        .otherwise(lit(negated))
}

/// What an aggregate answers to no row, if that isn't NULL.
fn of_no_row(aggregate: &Expr) -> Option<Expr> {
    let Expr::AggregateFunction(call) = aggregate.clone().unalias() else { return None };
    let value = call.func.default_value(&datafusion::arrow::datatypes::DataType::Int64).ok()?;
    (!value.is_null()).then(|| lit(value))
}
