//! GROUP BY and DISTINCT for values that can be equal without being identical. Rows are grouped by
//! sort keys ([`meridian_sql_types::order`]), and a group shows its first value.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::{Column, DFSchema, Result};
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprFunctionExt, ExprSchemable, LogicalPlan, Projection, Window, lit,
};
use meridian_sql_functions::aggregates;
use meridian_sql_types::order::has_variants;

use super::comparison::{is_key, to_key};
use crate::plan::normalize::grouping_sets;

/// Rewrites a node that groups by such values; any other node is returned as it is.
pub(super) fn merged(node: LogicalPlan) -> Result<LogicalPlan> {
    match node {
        LogicalPlan::Aggregate(aggregate) => {
            let schema = aggregate.input.schema();
            let [Expr::GroupingSet(sets)] = aggregate.group_expr.as_slice() else {
                return grouped(aggregate.input, aggregate.group_expr, aggregate.aggr_expr);
            };
            // DataFusion does not find a renamed expression among the arguments of GROUPING.
            let needs_keys =
                |group: &Expr| varies(group, schema) || matches!(group, Expr::Alias(_));
            let groups = sets.distinct_expr();
            if groups.is_empty()
                || groups.into_iter().any(needs_keys)
                || aggregate.aggr_expr.iter().any(|call| needs_marking(call, schema))
            {
                return grouping_sets::expand(&aggregate, grouped);
            }
            Ok(LogicalPlan::Aggregate(aggregate))
        }
        LogicalPlan::Distinct(Distinct::All(input))
            if input.schema().fields().iter().any(|field| has_variants(field)) =>
        {
            let columns = input.schema().columns().into_iter().map(Expr::Column).collect();
            grouped(input, columns, Vec::new())
        }
        other => Ok(other),
    }
}

fn varies(expr: &Expr, schema: &DFSchema) -> bool {
    !is_key(expr) && expr.to_field(schema).is_ok_and(|(_, field)| has_variants(&field))
}

fn grouped(
    mut input: Arc<LogicalPlan>,
    mut groups: Vec<Expr>,
    mut aggregates: Vec<Expr>,
) -> Result<LogicalPlan> {
    // An expression that is grouped by twice is referred to by one name.
    let mut names = BTreeSet::new();
    groups.retain(|group| names.insert(group.qualified_name()));
    let column = |expr: &Expr| {
        let (relation, name) = expr.qualified_name();
        Column::new(relation, name)
    };
    let mut shown: Vec<Expr> =
        groups.iter().chain(&aggregates).map(|it| column(it).into()).collect();
    let written = aggregates.len();
    for (place, group) in groups.iter_mut().enumerate() {
        if !varies(group, input.schema()) {
            continue;
        }
        let Column { relation, name, .. } = column(group);
        let mut value = std::mem::take(group).unalias();
        let first = format!("__first_{place}");
        shown[place] = Expr::from(Column::new_unqualified(&first)).alias_qualified(relation, name);
        aggregates.push(first_value(value.clone(), Vec::new()).alias(first));
        to_key(&mut value, input.schema());
        *group = value.alias(format!("__group_{place}"));
    }
    let mut numbered = Vec::new();
    for aggregate in &mut aggregates {
        if needs_marking(aggregate, input.schema())
            && let Expr::AggregateFunction(call) = aggregate.clone().unalias()
        {
            let Column { relation, name, .. } = column(aggregate);
            let call = of_first_rows(call, &groups, &mut input, &mut numbered)?;
            *aggregate = call.alias_qualified(relation, name);
        }
    }
    let added = aggregates.len() > written;
    let plan = LogicalPlan::Aggregate(Aggregate::try_new(input, groups, aggregates)?);
    if !added {
        return Ok(plan);
    }
    Projection::try_new(shown, Arc::new(plan)).map(LogicalPlan::Projection)
}

/// Whether an aggregate has DISTINCT and cannot remove the duplicates itself.
fn needs_marking(aggregate: &Expr, schema: &DFSchema) -> bool {
    match aggregate {
        Expr::Alias(alias) => needs_marking(&alias.expr, schema),
        Expr::AggregateFunction(call) if call.params.distinct => {
            // DataFusion sorts distinct values only by themselves, and may reverse that order.
            aggregates::ignores_distinct(&call.func)
                || !call.params.order_by.is_empty()
                || call.params.filter.is_some() && call.func.name() != "count"
                || call.params.args.iter().any(|argument| varies(argument, schema))
        }
        _ => false,
    }
}

/// Replaces DISTINCT by a filter that passes the first row with each value in each group. A window
/// over the input numbers those rows; `numbered` has the partitions of the windows that it has.
fn of_first_rows(
    mut call: AggregateFunction,
    groups: &[Expr],
    input: &mut Arc<LogicalPlan>,
    numbered: &mut Vec<Vec<Expr>>,
) -> Result<Expr> {
    let filter = call.params.filter.take().map(|filter| *filter);
    let alike = groups.iter().chain(&call.params.args).chain(&filter);
    let mut alike: Vec<Expr> = alike.cloned().map(Expr::unalias).collect();
    alike.iter_mut().for_each(|value| to_key(value, input.schema()));
    let known = numbered.iter().position(|known| *known == alike);
    let name = format!("__occurrence_{}", known.unwrap_or(numbered.len()));
    if known.is_none() {
        let number = row_number().partition_by(alike.clone()).build()?.alias(&name);
        *input = Arc::new(LogicalPlan::Window(Window::try_new(vec![number], Arc::clone(input))?));
        numbered.push(alike);
    }
    let first = Expr::from(Column::new_unqualified(name)).eq(lit(1_u64));
    call.params.filter = Some(Box::new(filter.into_iter().fold(first, Expr::and)));
    call.params.distinct = false;
    Ok(Expr::AggregateFunction(call))
}
