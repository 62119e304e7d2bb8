//! Keeps an expression that can fail from being evaluated for rows that an aggregate's FILTER
//! rejects.

use datafusion::common::DFSchema;
use datafusion::logical_expr::expr::Case;
use datafusion::logical_expr::{Expr, ExprSchemable};
use meridian_sql_types::PgType;

use super::cast;
use crate::expr::Routine;
use crate::tree::Tree;

/// Whether computing an expression can raise an error.
pub(crate) fn can_fail(expr: &Expr) -> bool {
    let fails = |expr: &Expr| match expr {
        Expr::BinaryExpr(binary) => binary.op.is_numerical_operators(),
        Expr::Cast(_) | Expr::ScalarFunction(_) => true,
        _ => false,
    };
    expr.any_node(|expr| Ok(fails(expr))).unwrap_or(true)
}

/// Keeps the arguments of an aggregate from being computed for rows that its FILTER rejects.
pub(crate) fn filter_arguments(arguments: &mut [Expr], filter: Option<&Expr>, schema: &DFSchema) {
    let Some(filter) = filter.filter(|filter| !filter.is_volatile()) else { return };
    for argument in arguments {
        if !(can_fail(argument) && argument.any_column_refs() || Routine::is_in(argument)) {
            continue;
        }
        let own = argument.to_field(schema).map(|(_, field)| PgType::of_field(&field));
        let branch = (Box::new(filter.clone()), Box::new(std::mem::take(argument)));
        let guarded = Expr::Case(Case::new(None, vec![branch], None));
        *argument = cast::told(guarded, own.unwrap_or(PgType::Unknown));
    }
}
