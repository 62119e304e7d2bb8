//! Execution: the physical operators that Meridian adds to DataFusion's, and their resources.

pub(crate) mod call;
pub(crate) mod cursors;
pub(crate) mod known_properties;
pub(crate) mod memory;
pub(crate) mod recursion;
pub(crate) mod rows;
pub(crate) mod scan;

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::{EquivalenceProperties, Partitioning};
use datafusion::physical_plan::PlanProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};

/// The properties of an operator with one partition, about whose rows nothing is known.
pub(crate) fn single_partition(schema: SchemaRef) -> Arc<PlanProperties> {
    Arc::new(PlanProperties::new(
        EquivalenceProperties::new(schema),
        Partitioning::UnknownPartitioning(1),
        EmissionType::Incremental,
        Boundedness::Bounded,
    ))
}

/// Whether an expression, apart from its operands, can be evaluated only as part of a whole plan.
pub(crate) fn needs_whole_plan(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::Exists(_)
            | Expr::InSubquery(_)
            | Expr::ScalarSubquery(_)
            | Expr::SetComparison(_)
            | Expr::OuterReferenceColumn(..)
            | Expr::ScalarVariable(..)
            | Expr::HigherOrderFunction(_)
    )
}
