//! The aggregates whose results or types differ between DataFusion and PostgreSQL.

mod extremes;
mod moments;
mod moving;
mod sum;

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{AggregateUDF, Expr, ExprSchemable, cast};

use super::literals::external;
use super::numeric::{self, Operation};
use crate::error::SqlError;
use crate::types::order::{holds_jsonb, key_type};

/// They replace DataFusion's aggregates of the same names.
pub(super) fn functions() -> Vec<Arc<AggregateUDF>> {
    sum::functions().into_iter().chain(extremes::functions()).chain(moments::functions()).collect()
}

/// Whether the planner has to remove duplicates for an aggregate.
pub(super) fn ignores_distinct(function: &AggregateUDF) -> bool {
    function.inner().is::<moments::Statistic>() || function.name() == "bit_xor"
}

/// Converts the arguments of a fresh call.
pub(super) fn settle_arguments(
    function: &AggregateUDF,
    arguments: &mut [Expr],
    schema: &DFSchema,
) -> Result<()> {
    let Some(argument) = arguments.first_mut() else { return Ok(()) };
    let sums = function.inner().is::<sum::Sum>();
    match argument.get_type(schema)? {
        // Only a bigint is one yet: smaller integers are coerced to it later.
        DataType::Int64 if sums => {
            *argument = cast(std::mem::take(argument), DataType::Decimal128(20, 0));
        }
        // DataFusion adds ten digits for a sum, and wraps around beyond 38.
        DataType::Decimal128(29.., _) if sums => {
            *argument = numeric::call(Operation::Own, vec![std::mem::take(argument)]);
        }
        DataType::Binary if function.name() == "string_agg" => {
            return Err(external(SqlError::unsupported("string_agg of bytea is not supported")));
        }
        _ => {}
    }
    Ok(())
}

/// Adapts an aggregate to a window frame whose start moves, unless it can take rows back exactly.
pub(super) fn for_moving_frame(
    function: &mut Arc<AggregateUDF>,
    arguments: &[Expr],
    schema: &DFSchema,
) {
    let first = arguments.first().and_then(|argument| argument.to_field(schema).ok());
    let retracts = first.is_none_or(|(_, field)| match function.name() {
        "count" => true,
        "min" | "max" => key_type(field.data_type(), holds_jsonb(&field)).is_none(),
        _ if function.inner().is::<sum::Sum>() => {
            field.data_type().is_integer() || field.data_type().is_decimal()
        }
        _ => function.inner().is::<moving::Recomputed>(),
    });
    if !retracts {
        *function = Arc::new(AggregateUDF::from(moving::Recomputed(Arc::clone(function))));
    }
}
