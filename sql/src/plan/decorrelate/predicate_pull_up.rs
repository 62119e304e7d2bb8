//! Predicate pull-up: separates a subquery from its correlated conditions.

use crate::tree::Tree;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Distinct, Expr, FetchType, LogicalPlan, SkipType};

/// A query as some of the rows of another, which is the same for all rows outside.
pub(super) struct Peeled {
    pub(super) from: LogicalPlan,
    pub(super) conditions: Vec<Expr>,
    /// The query's columns, over `from`.
    pub(super) output: Vec<Expr>,
}

/// Whether a plan names columns of the queries around it.
pub(super) fn has_outer_reference(plan: &LogicalPlan) -> bool {
    plan.contains_outer_reference() || plan.inputs().into_iter().any(has_outer_reference)
}

/// An expression over a node's columns, as one over those of its input.
pub(crate) fn through(expr: Expr, schema: &DFSchema, columns: &[Expr]) -> Result<Expr> {
    let inlined = expr.rewrite_up(|expr| {
        Ok(match &expr {
            Expr::Column(column) => match schema.maybe_index_of_column(column) {
                Some(place) => Transformed::yes(columns[place].clone().unalias()),
                None => Transformed::no(expr),
            },
            _ => Transformed::no(expr),
        })
    })?;
    Ok(inlined.data)
}

/// Pulls conditions and projections up from the uncorrelated part of a query. Returns `None` if
/// other operators are correlated. With `only_whether`, duplicates and order do not matter.
pub(super) fn pull_up(query: &LogicalPlan, only_whether: bool) -> Result<Option<Peeled>> {
    let mut output: Vec<_> = query.schema().columns().into_iter().map(Expr::Column).collect();
    let mut conditions = Vec::new();
    let mut plan = query;
    while has_outer_reference(plan) {
        let (input, columns) = match plan {
            LogicalPlan::Filter(filter) => {
                conditions.extend(split_conjunction(&filter.predicate).into_iter().cloned());
                plan = &filter.input;
                continue;
            }
            LogicalPlan::Sort(sort) if only_whether && sort.fetch.is_none() => {
                plan = &sort.input;
                continue;
            }
            LogicalPlan::Distinct(Distinct::All(input)) if only_whether => {
                plan = input;
                continue;
            }
            LogicalPlan::Projection(projection) => {
                if projection.expr.iter().any(Expr::is_volatile) {
                    return Ok(None);
                }
                (&projection.input, projection.expr.clone())
            }
            LogicalPlan::SubqueryAlias(alias) => {
                let columns = alias.input.schema().columns();
                (&alias.input, columns.into_iter().map(Expr::Column).collect())
            }
            _ => return Ok(None),
        };
        for expr in output.iter_mut().chain(&mut conditions) {
            *expr = through(std::mem::take(expr), plan.schema(), &columns)?;
        }
        plan = input;
    }
    Ok(Some(Peeled { from: plan.clone(), conditions, output }))
}

/// The query without its LIMIT, if that leaves at least one row.
pub(super) fn unlimited(query: LogicalPlan) -> LogicalPlan {
    match query {
        LogicalPlan::Limit(limit)
            if matches!(limit.get_skip_type(), Ok(SkipType::Literal(0)))
                && !matches!(limit.get_fetch_type(), Ok(FetchType::Literal(Some(0))))
                && matches!(limit.get_fetch_type(), Ok(FetchType::Literal(_))) =>
        {
            std::sync::Arc::unwrap_or_clone(limit.input)
        }
        other => other,
    }
}

/// The query of EXISTS without its select list, if that is volatile. PostgreSQL does not evaluate it either.
pub(super) fn without_volatile_output(query: LogicalPlan) -> LogicalPlan {
    let (mut plan, mut is_volatile) = (&query, false);
    loop {
        plan = match plan {
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => &sort.input,
            LogicalPlan::Distinct(Distinct::All(input)) => input,
            LogicalPlan::Projection(select) => {
                is_volatile |= select.expr.iter().any(Expr::is_volatile);
                &select.input
            }
            _ if is_volatile => return plan.clone(),
            _ => return query,
        };
    }
}

/// Whether the query has one row at the most.
pub(super) fn has_one_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        LogicalPlan::Projection(projection) => has_one_row(&projection.input),
        LogicalPlan::SubqueryAlias(alias) => has_one_row(&alias.input),
        LogicalPlan::Filter(filter) => has_one_row(&filter.input),
        LogicalPlan::Sort(sort) => has_one_row(&sort.input),
        LogicalPlan::EmptyRelation(_) => true,
        LogicalPlan::Limit(limit) => {
            matches!(limit.get_fetch_type(), Ok(FetchType::Literal(Some(0 | 1))))
                || has_one_row(&limit.input)
        }
        _ => false,
    }
}

/// Whether the query has a row, and only one.
pub(super) fn always_has_a_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        LogicalPlan::Projection(projection) => always_has_a_row(&projection.input),
        LogicalPlan::SubqueryAlias(alias) => always_has_a_row(&alias.input),
        LogicalPlan::Sort(sort) => always_has_a_row(&sort.input),
        LogicalPlan::EmptyRelation(nothing) => nothing.produce_one_row,
        _ => false,
    }
}
