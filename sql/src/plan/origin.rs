//! Finds the table column that a result column comes from, for `RowDescription`.

use datafusion::common::Column;
use datafusion::logical_expr::{Expr, LogicalPlan};

use crate::exec::scan::tablet_provider;

/// The object id of the table and the number of the column, if the result's column is just that.
pub(super) fn origin(plan: &LogicalPlan, position: usize) -> Option<(u32, i16)> {
    let below = |column: &Column| {
        plan.inputs()
            .into_iter()
            .find_map(|input| origin(input, input.schema().maybe_index_of_column(column)?))
    };
    let of_expr = |mut expr: &Expr| {
        while let Expr::Alias(alias) = expr {
            expr = &alias.expr;
        }
        below(expr.try_as_col()?)
    };
    match plan {
        LogicalPlan::TableScan(scan) => {
            let provider = tablet_provider(&scan.source)?;
            let column = provider.table().position(scan.projected_schema.field(position).name())?;
            Some((provider.table().oid(), i16::try_from(column + 1).ok()?))
        }
        LogicalPlan::Projection(projection) => of_expr(projection.expr.get(position)?),
        LogicalPlan::Aggregate(aggregate) => of_expr(aggregate.group_expr.get(position)?),
        LogicalPlan::SubqueryAlias(alias) => origin(&alias.input, position),
        LogicalPlan::Filter(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Limit(_)
        | LogicalPlan::Join(_)
        | LogicalPlan::Window(_) => below(&Column::from(plan.schema().qualified_field(position))),
        _ => None,
    }
}
