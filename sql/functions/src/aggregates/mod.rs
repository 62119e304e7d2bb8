//! The aggregates whose results or types differ between DataFusion and PostgreSQL.

mod deferred;
mod min_max;
mod moving;
mod sorted;
mod statistics;
mod sum;

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{AggregateUDF, Expr, ExprSchemable, cast};
use meridian_sql_types::SqlError;
use meridian_sql_types::error::external;
use meridian_sql_types::order::{holds_jsonb, key_type};

use crate::arithmetic::numeric::{self, Operation};

/// They replace DataFusion's aggregates of the same names.
#[must_use]
pub fn functions() -> Vec<Arc<AggregateUDF>> {
    sum::functions()
        .into_iter()
        .chain(min_max::functions())
        .chain(statistics::functions())
        .collect()
}

/// Whether the planner has to remove duplicates for an aggregate.
#[must_use]
pub fn ignores_distinct(function: &AggregateUDF) -> bool {
    function.inner().is::<statistics::Statistic>()
        || matches!(function.name(), "bit_xor" | "regr_count")
}

/// Converts the arguments of a new aggregate call to the types that it takes.
///
/// # Errors
/// For an argument whose type is not supported.
pub fn coerce_arguments(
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

/// Adapts an aggregate to a call with ORDER BY. Most of DataFusion's either ignore the keys or take
/// them for further arguments. Call this after [`coerce_arguments`], which does not recognize the
/// adapted function.
pub fn for_order_by(function: &mut Arc<AggregateUDF>) {
    // The JSON and ordered-set aggregates use `array_agg`.
    let sorts = matches!(
        function.name(),
        "array_agg" | "string_agg" | "first_value" | "last_value" | "nth_value"
    );
    if !sorts && !function.inner().is::<sorted::Sorted>() {
        *function = Arc::new(AggregateUDF::from(sorted::Sorted(Arc::clone(function))));
    }
}

/// Adapts an aggregate to a window frame whose start moves, unless it can take rows back exactly.
pub fn for_moving_frame(function: &mut Arc<AggregateUDF>, arguments: &[Expr], schema: &DFSchema) {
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
