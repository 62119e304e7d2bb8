//! Lowers an optimized logical plan to a row plan, if it has a suitable shape.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, JoinType, NullEquality};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{
    Aggregate, Expr, FetchType, Join, LogicalPlan, SkipType, Sort, SortExpr,
};
use datafusion::physical_expr::aggregate::AggregateExprBuilder;
use meridian_sql_functions::arithmetic::checked::checked;

use super::lookup_join::LookupJoin;
use super::table_read::{TableRead, projection_of};
use super::{Leaf, RowPlan, Step, computes_columns, distinct, sort};
use crate::exec::needs_whole_plan;
use crate::exec::rows::nullable;
use crate::expr::{Lowered, Routine};
use crate::plan::placeholders::{needs_general_path, with_clock_placeholders};
use crate::plan::supplied::Supplied;
use crate::plan::template::has_expression;
use crate::plan::{Scope, Template};
use crate::tree::Tree;

impl RowPlan {
    /// The row plan of a template, and the logical plan that it was lowered from. An error is left for
    /// DataFusion to report.
    pub(crate) fn of<'t>(
        scope: &Scope,
        template: &'t Template,
    ) -> Option<(Self, Cow<'t, LogicalPlan>)> {
        let is_other = |node: &LogicalPlan| {
            use LogicalPlan::{
                EmptyRelation, Filter, Limit, Projection, Sort, SubqueryAlias, TableScan,
            };
            Ok(match node {
                LogicalPlan::Aggregate(it) => !it.group_expr.is_empty() && !it.aggr_expr.is_empty(),
                LogicalPlan::Join(it) => it.join_type != JoinType::Inner,
                _ => !matches!(
                    node,
                    EmptyRelation(_)
                        | Filter(_)
                        | Limit(_)
                        | Projection(_)
                        | Sort(_)
                        | SubqueryAlias(_)
                        | TableScan(_)
                ),
            })
        };
        if template.plan.any_node(is_other).ok()?
            || has_expression(&template.plan, needs_whole_plan)
        {
            return None;
        }
        let plan = match template.is_optimized {
            true => Cow::Borrowed(&template.plan),
            false => Cow::Owned(
                scope.optimize(&with_clock_placeholders(template.plan.clone()).ok()?).ok()?,
            ),
        };
        let sorted_early = LogicalPlan::clone(&plan)
            .rewrite_down(|node| Ok(sort_before_projecting(node)))
            .ok()?
            .data;
        let lowered = lower(scope, &sorted_early)?;
        let is_limited_sort = |it: &Step| matches!(it, Step::Sort(sort, _) if sort.fetch.is_some());
        if lowered.steps.iter().any(is_limited_sort) && computes_columns(&lowered.steps) {
            return None;
        }
        // `plan::calls` decides when the calls beside a scan, a condition or a limit are made.
        let only_projects = !matches!(lowered.leaf, Leaf::Table(_))
            && lowered.steps.iter().all(|it| matches!(it, Step::Columns(_) | Step::Project(..)));
        (only_projects || Routine::all_in(&plan).is_empty()).then_some((lowered, plan))
    }

    fn then(mut self, step: Step) -> Self {
        self.steps.push(step);
        self
    }
}

fn lower(scope: &Scope, plan: &LogicalPlan) -> Option<RowPlan> {
    let leaf = |leaf| RowPlan { leaf, steps: Vec::new() };
    Some(match plan {
        LogicalPlan::SubqueryAlias(alias) => lower(scope, &alias.input)?,
        LogicalPlan::EmptyRelation(it) if it.produce_one_row && it.schema.fields().is_empty() => {
            leaf(Leaf::Unit)
        }
        LogicalPlan::TableScan(scan) if Supplied::behind(&scan.source).is_some() => {
            let table = Supplied::behind(&scan.source).filter(|it| !it.is_numbered)?;
            leaf(Leaf::Supplied(
                table.slot,
                projection_of(scan).iter().map(|at| table.first + at).collect(),
            ))
        }
        LogicalPlan::Projection(select) => {
            let input = lower(scope, &select.input)?;
            let below = select.input.schema();
            let column =
                |expr: &Expr| below.maybe_index_of_column(expr.clone().unalias().try_as_col()?);
            if let Some(columns) = select.expr.iter().map(column).collect() {
                return Some(input.then(Step::Columns(columns)));
            }
            let list = select.expr.iter().map(|expr| expression(scope, expr, below));
            input
                .then(Step::Project(list.collect::<Option<_>>()?, nullable(select.schema.fields())))
        }
        // With the values of the parameters, DataFusion may still push the condition into a scan.
        LogicalPlan::Filter(filter) => {
            let input = lower(scope, &filter.input)
                .filter(|it| it.table().is_none_or(TableRead::is_one_row))?;
            input.then(Step::Filter(Arc::new(expression(
                scope,
                &filter.predicate,
                filter.input.schema(),
            )?)))
        }
        LogicalPlan::Limit(limit) => {
            match (limit.get_skip_type().ok()?, limit.get_fetch_type().ok()?) {
                (SkipType::Literal(skip), FetchType::Literal(fetch)) => lower(scope, &limit.input)?
                    .then(Step::Limit { skip, fetch: fetch.unwrap_or(usize::MAX) }),
                _ => return None,
            }
        }
        LogicalPlan::Join(join) => {
            let both = [false, true].into_iter().filter_map(|swapped| joined(scope, join, swapped));
            both.min_by_key(|plan| !plan.table().is_some_and(TableRead::is_one_row))?
        }
        LogicalPlan::Aggregate(it) if it.group_expr.is_empty() => aggregated(scope, it)?,
        LogicalPlan::Aggregate(it) => without_duplicates(scope, it)?,
        LogicalPlan::Sort(sort) if TableRead::new(scope, plan).is_none() => sorted(scope, sort)?,
        _ => leaf(Leaf::Table(Box::new(TableRead::new(scope, plan)?))),
    })
}

fn expression(scope: &Scope, expr: &Expr, schema: &DFSchema) -> Option<Lowered> {
    let is_general = !expr.any_node(|it| Ok(needs_general_path(it))).ok()?;
    is_general.then(|| scope.lower(expr.clone(), schema).ok())?
}

/// An inner join that looks up the rows of its right side, or those of the left if `swapped`.
fn joined(scope: &Scope, join: &Join, swapped: bool) -> Option<RowPlan> {
    let (outer, inner) =
        if swapped { (&join.right, &join.left) } else { (&join.left, &join.right) };
    let read = TableRead::new(scope, inner)
        .filter(|_| join.null_equality == NullEquality::NullEqualsNothing)?;
    let pairs =
        join.on.iter().map(|(left, right)| if swapped { (left, right) } else { (right, left) });
    let lookup = LookupJoin::new(read, pairs, outer.schema())?;
    let plan = lower(scope, outer).filter(|it| it.table().is_some_and(TableRead::is_restricted))?;
    let mut plan = plan.then(Step::LookupJoin(Arc::new(lookup)));
    if swapped {
        let (first, all) = (outer.schema().fields().len(), join.schema.fields().len());
        plan = plan.then(Step::Columns((first..all).chain(0..first).collect()));
    }
    // The key may use only some of the equalities.
    let equalities = join.on.iter().map(|(left, right)| left.clone().eq(right.clone()));
    let condition =
        expression(scope, &conjunction(equalities.chain(join.filter.clone()))?, &join.schema)?;
    Some(plan.then(Step::Filter(Arc::new(condition))))
}

/// A sort that is not directly above a scan, or not by plain columns.
fn sorted(scope: &Scope, sort: &Sort) -> Option<RowPlan> {
    let input = lower(scope, &sort.input).filter(|it| it.table().is_some())?;
    // DataFusion may find that the scan has this order, and then reads only the rows that are wanted.
    let may_have_order = sort.expr.first()?.expr.try_as_col().is_some();
    let reads_all = input.steps.iter().any(|it| matches!(it, Step::Distinct(_)))
        || input.has_lookups() && sort.fetch.is_none();
    let step = Step::Sort(sort::Sort::new(scope, sort)?, nullable(sort.input.schema().fields()));
    (reads_all || !may_have_order).then(|| input.then(step))
}

/// The input of an aggregate. A whole table is better aggregated at its tablets.
fn part_of_table(scope: &Scope, aggregate: &Aggregate) -> Option<RowPlan> {
    lower(scope, &aggregate.input).filter(|it| it.table().is_some_and(TableRead::is_restricted))
}

/// A DISTINCT, or a GROUP BY without aggregate functions.
fn without_duplicates(scope: &Scope, aggregate: &Aggregate) -> Option<RowPlan> {
    let (below, fields) = (aggregate.input.schema(), aggregate.schema.fields());
    let column = |expr: &Expr| below.maybe_index_of_column(expr.try_as_col()?);
    let columns: Arc<[_]> = aggregate.group_expr.iter().map(column).collect::<Option<_>>()?;
    if columns.len() != fields.len() || !fields.iter().all(|it| distinct::supports(it.data_type()))
    {
        return None;
    }
    let input = part_of_table(scope, aggregate)?;
    Some(input.then(Step::Columns(columns)).then(Step::Distinct(nullable(fields))))
}

/// Aggregates without GROUP BY.
fn aggregated(scope: &Scope, aggregate: &Aggregate) -> Option<RowPlan> {
    let input = part_of_table(scope, aggregate)?;
    let (columns, schema) = (aggregate.input.schema(), nullable(aggregate.input.schema().fields()));
    let call = |expr: &Expr| {
        let Expr::AggregateFunction(call) = expr.clone().unalias_nested().data else { return None };
        // DataFusion's plan may find these at the end of a key's range.
        if matches!(call.func.name(), "min" | "max") && !input.has_lookups() {
            return None;
        }
        let given = Some(&call.params).filter(|it| {
            it.filter.is_none() && it.order_by.is_empty() && it.null_treatment.is_none()
        })?;
        let arguments = given
            .args
            .iter()
            .map(|it| scope.physical_expression(it, columns).and_then(checked).ok());
        let call =
            AggregateExprBuilder::new(Arc::clone(&call.func), arguments.collect::<Option<_>>()?);
        let call = call
            .schema(Arc::clone(&schema))
            .alias("aggregate")
            .with_distinct(given.distinct)
            .build()
            .ok()?;
        // Results such as arrays and texts would show the order in which the join finds its rows.
        call.field().data_type().is_primitive().then_some(call)
    };
    let calls = aggregate.aggr_expr.iter().map(call).collect::<Option<_>>()?;
    Some(input.then(Step::Aggregate(calls, schema)))
}

/// Moves a sort below a projection that only passes its columns on, so that it meets the scan.
fn sort_before_projecting(plan: LogicalPlan) -> Transformed<LogicalPlan> {
    let LogicalPlan::Sort(sort) = &plan else { return Transformed::no(plan) };
    let LogicalPlan::Projection(projection) = sort.input.as_ref() else {
        return Transformed::no(plan);
    };
    let below = |by: &SortExpr| {
        let place = projection.schema.maybe_index_of_column(by.expr.try_as_col()?)?;
        let source = projection.expr[place].clone().unalias();
        source.try_as_col().is_some().then(|| by.with_expr(source))
    };
    let Some(expr) = sort.expr.iter().map(below).collect() else {
        return Transformed::no(plan);
    };
    let sort = Sort { expr, input: Arc::clone(&projection.input), fetch: sort.fetch };
    let mut projection = projection.clone();
    projection.input = Arc::new(LogicalPlan::Sort(sort));
    Transformed::yes(LogicalPlan::Projection(projection))
}
