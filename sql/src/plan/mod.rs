//! From a parsed statement to a plan that runs.

mod appended;
pub(crate) mod cache;
pub(crate) mod cast;
pub(crate) mod chance;
pub(crate) mod checked;
pub(crate) mod clock_functions;
pub(crate) mod common;
pub(crate) mod control;
pub(crate) mod copying;
pub(crate) mod cursor;
pub(crate) mod definition;
pub(crate) mod dialect;
pub(crate) mod errors;
mod extremes;
mod grammar;
mod groups;
mod homonyms;
mod keys;
mod lateral;
pub(crate) mod limits;
pub(crate) mod literals;
mod merged;
pub(crate) mod names;
mod numeric;
mod operators;
pub mod parse;
mod place;
pub(crate) mod planner;
mod precedence;
mod reals;
mod records;
mod short;
mod subqueries;
pub(crate) mod template;
mod unions;
pub(crate) mod updatable;
pub(crate) mod views;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::Expr;
use datafusion::prelude::Column;

/// The expression with columns named without their tables.
pub(crate) fn strip_qualifiers(expr: &Expr) -> Expr {
    let stripped = expr.clone().transform(|expr| {
        Ok(match expr {
            Expr::Column(column) if column.relation.is_some() => {
                Transformed::yes(Expr::Column(Column::new_unqualified(column.name)))
            }
            other => Transformed::no(other),
        })
    });
    // The closure above never fails.
    stripped.data().unwrap_or_else(|_| expr.clone())
}
