//! GROUPING SETS, ROLLUP and CUBE as a union of one aggregate for each set.
//!
//! DataFusion computes all sets in one pass. The union is for plans that it cannot handle: those
//! that group by keys or inside a correlated subquery.

use std::sync::Arc;

use datafusion::common::metadata::FieldMetadata;
use datafusion::common::{Column, Result, ScalarValue, internal_err};
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::{Aggregate, Expr, GroupingSet, LogicalPlan, Projection, Union, lit};
use meridian_sql_types::error::external;
use meridian_sql_types::{SqlError, SqlState};

/// The most elements of a CUBE, as in PostgreSQL.
const MAX_CUBE: usize = 12;

fn sets(written: &GroupingSet) -> Result<Vec<Vec<Expr>>> {
    Ok(match written {
        GroupingSet::GroupingSets(sets) => sets.clone(),
        GroupingSet::Rollup(all) => (0..=all.len()).rev().map(|end| all[..end].to_vec()).collect(),
        GroupingSet::Cube(all) if all.len() > MAX_CUBE => {
            let message = format!("CUBE is limited to {MAX_CUBE} elements");
            return Err(external(SqlError::new(SqlState::TOO_MANY_COLUMNS, message)));
        }
        GroupingSet::Cube(all) => {
            let subset = |bits: usize| {
                let chosen = all.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1);
                chosen.map(|(_, expr)| expr.clone()).collect()
            };
            (0..1 << all.len()).rev().map(subset).collect()
        }
    })
}

/// The arguments of a call of GROUPING.
fn grouping_arguments(aggregate: &Expr) -> Option<&[Expr]> {
    match aggregate {
        Expr::Alias(alias) => grouping_arguments(&alias.expr),
        Expr::AggregateFunction(call) if call.func.name() == "grouping" => Some(&call.params.args),
        _ => None,
    }
}

/// The union for an aggregate with grouping sets. `group` plans one set, from the input, the groups
/// and the aggregates.
pub(crate) fn expand(
    aggregate: &Aggregate,
    group: impl Fn(Arc<LogicalPlan>, Vec<Expr>, Vec<Expr>) -> Result<LogicalPlan>,
) -> Result<LogicalPlan> {
    let [Expr::GroupingSet(written)] = aggregate.group_expr.as_slice() else {
        return internal_err!("an aggregate without grouping sets");
    };
    let all = written.distinct_expr();
    let calls = aggregate.aggr_expr.iter().filter(|call| grouping_arguments(call).is_none());
    let mut calls: Vec<Expr> = calls.cloned().collect();
    // The empty set needs an aggregate to have its row.
    calls.push(count(lit(1_i64)).alias("__rows"));
    let position = |place: usize| format!("__set_{place}");
    let mut branches = Vec::new();
    for set in sets(written)? {
        let present: Vec<Expr> =
            all.iter().filter(|it| set.contains(it)).copied().cloned().collect();
        let rows = group(Arc::clone(&aggregate.input), present, calls.clone())?;
        let mut computed = rows.schema().columns().into_iter().map(Expr::Column);
        let mut columns = Vec::new();
        for (expr, field) in all.iter().zip(aggregate.schema.fields()) {
            let null = ScalarValue::try_new_null(field.data_type())?;
            let null = Expr::Literal(null, Some(FieldMetadata::from(field.as_ref())));
            columns.push(set.contains(expr).then(|| computed.next()).flatten().unwrap_or(null));
        }
        // In the place of DataFusion's own number of the set.
        columns.push(lit(0_i32));
        for call in &aggregate.aggr_expr {
            let absent = |argument: &Expr| !set.iter().any(|it| it.clone().unalias() == *argument);
            columns.extend(match grouping_arguments(call) {
                Some(of) => {
                    Some(lit(of.iter().fold(0, |bits, it| bits << 1 | i32::from(absent(it)))))
                }
                None => computed.next(),
            });
        }
        let columns = columns.into_iter().enumerate().map(|(at, it)| it.alias(position(at)));
        let branch = Projection::try_new(columns.collect(), Arc::new(rows))?;
        branches.push(Arc::new(LogicalPlan::Projection(branch)));
    }
    let union = match branches.as_slice() {
        [only] => Arc::clone(only),
        _ => Arc::new(LogicalPlan::Union(Union::try_new_with_loose_types(branches)?)),
    };
    let named = aggregate.schema.columns().into_iter().enumerate().map(|(place, column)| {
        Expr::from(Column::new_unqualified(position(place)))
            .alias_qualified(column.relation, column.name)
    });
    Projection::try_new(named.collect(), union).map(LogicalPlan::Projection)
}
