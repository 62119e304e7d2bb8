//! Normalization: changes the shape of a new plan before type analysis.

pub(super) mod functional_dependencies;
pub(super) mod grouping_sets;
mod lateral;
pub(super) mod unions;

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DataFusionError, Result};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, ExprFunctionExt, GroupingSet, LogicalPlan,
    LogicalPlanBuilder, Projection, Sort, SortExpr, lit,
};
use meridian_sql_types::error::external;
use meridian_sql_types::{SqlError, SqlState};

use super::cte::recursive;
use super::decorrelate::{depends_on_query, named_columns, through};
use crate::tree::{PlanTree, Tree};

pub(super) fn normalize(plan: LogicalPlan) -> Result<LogicalPlan> {
    plan.rewrite_all_up(|node| {
        let rewritten = match &node {
            LogicalPlan::Join(join) => lateral::flatten(join)?,
            LogicalPlan::Distinct(Distinct::On(on)) => Some(distinct_on(on)?),
            LogicalPlan::Projection(select) => unnested_first(select)?,
            LogicalPlan::Sort(sort) => sorted_first(sort)?,
            LogicalPlan::RecursiveQuery(query) => {
                Some(LogicalPlan::RecursiveQuery(recursive::with_term(query.clone())))
            }
            LogicalPlan::Aggregate(aggregate) => {
                refuse_dependent_sets(aggregate)?;
                aggregate.aggr_expr.iter().try_for_each(|it| refuse_outer(it, &aggregate.input))?;
                None
            }
            _ => None,
        };
        Ok(rewritten.map_or_else(|| Transformed::no(node), Transformed::yes))
    })
    .data()
}

/// DataFusion adds the columns that depend on a grouped key to every grouping set, also those that
/// only some sets should have. Those then occur twice in a set, and follow the key.
fn refuse_dependent_sets(aggregate: &Aggregate) -> Result<()> {
    let [Expr::GroupingSet(GroupingSet::GroupingSets(sets))] = aggregate.group_expr.as_slice()
    else {
        return Ok(());
    };
    let input = aggregate.input.schema();
    let columns = input.columns();
    let count = |set: &[Expr], at: usize| {
        set.iter().filter(|group| group.try_as_col() == columns.get(at)).count()
    };
    let everywhere = |at: &usize| sets.iter().all(|set| count(set, *at) > 0);
    let first =
        |set: &[Expr], at: usize| set.iter().position(|it| it.try_as_col() == columns.get(at));
    let follows = |at: usize, key: &[usize]| {
        sets.iter().any(|set| key.iter().all(|part| first(set, *part) < first(set, at)))
    };
    let keys = input.functional_dependencies().iter();
    let mut dependent = keys
        .filter(|key| key.source_indices.iter().all(everywhere))
        .flat_map(|key| key.target_indices.iter().filter(|at| follows(**at, &key.source_indices)));
    if dependent.any(|at| everywhere(at) && sets.iter().any(|set| count(set, *at) > 1)) {
        let message = "a grouping set of a column that depends on a grouped key is not supported";
        let error = SqlError::unsupported(message).hint("List the sets with GROUPING SETS.");
        return Err(external(error));
    }
    Ok(())
}

/// In SQL, an aggregate that names only outer columns belongs to the outer query.
fn refuse_outer(aggregate: &Expr, input: &LogicalPlan) -> Result<()> {
    let named = named_columns(aggregate)?;
    let names_outer = aggregate.contains_outer() || !named.is_empty();
    // The rewrites of catalog queries add `first_value` and `array_agg` at the inner level.
    let added = |name: &str| matches!(name, "first_value" | "array_agg");
    if names_outer
        && !named.iter().any(|column| input.schema().has_column(column))
        && !matches!(aggregate, Expr::AggregateFunction(call) if added(call.func.name()))
    {
        let message = "an aggregate of only an outer query's columns is not supported";
        return Err(external(
            SqlError::unsupported(message).hint("Compute it in the outer query."),
        ));
    }
    Ok(())
}

/// PostgreSQL calls the volatile functions of a select list after ORDER BY, so `nextval` numbers the
/// rows in that order, and only those within the LIMIT.
fn sorted_first(sort: &Sort) -> Result<Option<LogicalPlan>> {
    let LogicalPlan::Projection(select) = sort.input.as_ref() else { return Ok(None) };
    // A subquery becomes a join, which does not keep the order.
    if !select.expr.iter().any(Expr::is_volatile) || select.expr.iter().any(depends_on_query) {
        return Ok(None);
    }
    let inlined = |by: &SortExpr| through(by.expr.clone(), &select.schema, &select.expr);
    let order = sort.expr.iter().map(|by| Ok(by.with_expr(inlined(by)?)));
    let expr: Vec<SortExpr> = order.collect::<Result<_>>()?;
    if expr.iter().any(|by| by.expr.is_volatile()) {
        return Ok(None);
    }
    let sorted = LogicalPlan::Sort(Sort { expr, input: Arc::clone(&select.input), ..*sort });
    Ok(Some(LogicalPlan::Projection(Projection::try_new(select.expr.clone(), Arc::new(sorted))?)))
}

/// PostgreSQL calls a volatile function beside a set-returning one for each row of the result.
/// DataFusion calls it before it takes the set apart.
fn unnested_first(select: &Projection) -> Result<Option<LogicalPlan>> {
    let LogicalPlan::Unnest(unnest) = select.input.as_ref() else { return Ok(None) };
    let LogicalPlan::Projection(before) = unnest.input.as_ref() else { return Ok(None) };
    let (mut kept, mut later) = (Vec::new(), Vec::new());
    for (expr, column) in before.expr.iter().zip(before.schema.columns()) {
        if !expr.is_volatile() || depends_on_query(expr) || unnest.exec_columns.contains(&column) {
            kept.push(expr.clone());
            continue;
        }
        let call = expr.clone().unalias().rewrite_up(|part| {
            let Expr::Column(_) = part else { return Ok(Transformed::no(part)) };
            let carried = Column::new_unqualified(format!("__carried_{}", kept.len()));
            kept.push(part.alias(&carried.name));
            Ok(Transformed::yes(carried.into()))
        });
        later.push((column, call.data()?));
    }
    if later.is_empty() {
        return Ok(None);
    }
    let rows = LogicalPlan::Projection(Projection::try_new(kept, Arc::clone(&before.input))?);
    let rows = LogicalPlanBuilder::from(rows)
        .unnest_columns_with_options(unnest.exec_columns.clone(), unnest.options.clone())?
        .build()?;
    let selected = select.expr.iter().zip(select.schema.columns()).map(|(expr, name)| {
        let bare = expr.clone().unalias_nested().data;
        match later.iter().find(|(column, _)| bare.try_as_col() == Some(column)) {
            Some((_, call)) => call.clone().alias_qualified(name.relation, name.name),
            None => expr.clone(),
        }
    });
    Ok(Some(LogicalPlan::Projection(Projection::try_new(selected.collect(), Arc::new(rows))?)))
}

/// DISTINCT ON as the first row of each partition of a window.
fn distinct_on(on: &DistinctOn) -> Result<LogicalPlan> {
    const PLACE: &str = "__distinct_place";
    // `dialect` has put the ON expressions in front of those that the statement orders by.
    let order = on.sort_expr.iter().flatten().skip(on.on_expr.len());
    let order: Vec<SortExpr> = order.cloned().collect();
    let leading = order.iter().take_while(|by| on.on_expr.contains(&by.expr));
    let leading: Vec<&Expr> = leading.map(|by| &by.expr).collect();
    if leading.len() < order.len() && !on.on_expr.iter().all(|expr| leading.contains(&expr)) {
        return Err(unmatched_order());
    }
    // Each ON expression is computed once, also where it is selected or sorted by.
    let name = |place: usize| Column::new_unqualified(format!("__distinct_{place}"));
    let computed = |expr: Expr| {
        let replaced = expr.rewrite_down(|part| {
            Ok(match on.on_expr.iter().position(|key| *key == part) {
                Some(place) => Transformed::new(name(place).into(), true, TreeNodeRecursion::Jump),
                None => Transformed::no(part),
            })
        });
        replaced.data()
    };
    let mut columns: Vec<Expr> = on.input.schema().columns().into_iter().map(Expr::from).collect();
    let keys = on.on_expr.iter().enumerate();
    columns.extend(keys.map(|(place, key)| key.clone().alias(name(place).name)));
    let input = LogicalPlan::Projection(Projection::try_new(columns, Arc::clone(&on.input))?);
    let sort = |by: &SortExpr| Ok(by.with_expr(computed(by.expr.clone())?));
    let mut order: Vec<SortExpr> = order.iter().map(sort).collect::<Result<_>>()?;
    let within = order.split_off(leading.len());
    let keys: Vec<Expr> = (0..on.on_expr.len()).map(|place| name(place).into()).collect();
    for key in &keys {
        if !order.iter().any(|by| by.expr == *key) {
            order.push(key.clone().sort(true, false));
        }
    }
    let place = row_number().partition_by(keys.clone());
    let place = if within.is_empty() { place.build()? } else { place.order_by(within).build()? };
    let first = LogicalPlanBuilder::from(input)
        .window([place.alias(PLACE)])?
        .filter(Expr::from(Column::new_unqualified(PLACE)).eq(lit(1_u64)))?
        .build()?;
    // The select list is computed before the sort, because a subquery in it may reorder the rows.
    let value = |place: usize| Column::new_unqualified(format!("__selected_{place}"));
    let mut columns: Vec<Expr> = keys;
    for (place, expr) in on.select_expr.iter().enumerate() {
        columns.push(computed(expr.clone().unalias())?.alias(value(place).name));
    }
    let rows = LogicalPlan::Projection(Projection::try_new(columns, Arc::new(first))?);
    let sorted = LogicalPlan::Sort(Sort { expr: order, input: Arc::new(rows), fetch: None });
    let selected = on.schema.columns().into_iter().enumerate().map(|(place, column)| {
        Expr::from(value(place)).alias_qualified(column.relation, column.name)
    });
    Projection::try_new(selected.collect(), Arc::new(sorted)).map(LogicalPlan::Projection)
}

fn unmatched_order() -> DataFusionError {
    let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
    external(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message))
}
