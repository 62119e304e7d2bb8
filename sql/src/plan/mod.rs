//! From a parsed statement to a plan that runs.

mod aggregates;
mod aliases;
pub(crate) mod cache;
pub(crate) mod cast;
pub(crate) mod chance;
pub(crate) mod checked;
pub(crate) mod clock_functions;
pub(crate) mod common;
mod comparison;
pub(crate) mod control;
pub(crate) mod copying;
pub(crate) mod cursor;
pub(crate) mod definition;
pub(crate) mod dialect;
pub(crate) mod errors;
mod grammar;
mod grouping_sets;
mod groups;
mod guards;
mod keys;
mod lateral;
pub(crate) mod limits;
pub(crate) mod literals;
mod merged;
pub(crate) mod names;
mod normalize;
mod numeric;
mod operands;
mod operators;
mod optimizer;
pub mod parse;
mod place;
pub(crate) mod planner;
mod precedence;
mod reals;
mod records;
pub(crate) mod recursion;
mod schemas;
mod shared;
mod short;
mod subqueries;
mod tags;
pub(crate) mod template;
mod unions;
pub(crate) mod updatable;
pub(crate) mod views;
mod windows;

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::{EquivalenceProperties, Partitioning};
use datafusion::physical_plan::PlanProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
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

/// The properties of an operator with one partition, about whose rows nothing is known.
fn single_partition(schema: SchemaRef) -> Arc<PlanProperties> {
    Arc::new(PlanProperties::new(
        EquivalenceProperties::new(schema),
        Partitioning::UnknownPartitioning(1),
        EmissionType::Incremental,
        Boundedness::Bounded,
    ))
}
