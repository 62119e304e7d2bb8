//! Coerces the arguments, keys and frames of window functions.

use std::cmp::Ordering;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{
    Expr, ExprSchemable, WindowFrame, WindowFrameBound, WindowFrameUnits, WindowFunctionDefinition,
    cast as arrow_cast,
};
use meridian_sql_functions as functions;
use meridian_sql_functions::aggregates;
use meridian_sql_functions::arithmetic::numeric::{self, Operation};
use meridian_sql_types::error::external;
use meridian_sql_types::order::{LENGTH, length};
use meridian_sql_types::{PgType, SqlError, SqlState, text};

use super::cast::{self, Formats};
use super::common_type::{known, unify};
use super::comparison::{to_key, to_sort_keys};
use super::guards;

pub(super) fn coerce(
    call: &mut WindowFunction,
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<()> {
    let params = &mut call.params;
    match &mut call.fun {
        WindowFunctionDefinition::AggregateUDF(function) => {
            if params.distinct {
                return Err(unsupported("DISTINCT is not implemented for window functions"));
            }
            guards::filter_arguments(&mut params.args, params.filter.as_deref(), schema);
            aggregates::coerce_arguments(function, &mut params.args, schema)?;
            // To save a sort, DataFusion would feed these their rows in reverse order.
            let in_order = matches!(function.name(), "array_agg" | "string_agg");
            if in_order || !params.window_frame.start_bound.is_unbounded() {
                aggregates::for_moving_frame(function, &params.args, schema);
            }
        }
        WindowFunctionDefinition::WindowUDF(function) => {
            settle_arguments(function.name(), &mut params.args, schema, formats)?;
        }
    }
    params.partition_by.iter_mut().for_each(|by| to_key(by, schema));
    let frame = &mut params.window_frame;
    if let [by] = params.order_by.as_mut_slice()
        && frame.units == WindowFrameUnits::Range
    {
        settle_offsets(&mut by.expr, frame, schema, formats)?;
    }
    replace_reversed_frame(frame)?;
    to_sort_keys(&mut params.order_by, schema);
    // Without offsets GROUPS means the same, and DataFusion allows it for all types.
    let first = params.order_by.first().map(|by| by.expr.get_type(schema)).transpose()?;
    if frame.units == WindowFrameUnits::Range
        && matches!(
            first,
            Some(DataType::Binary | DataType::FixedSizeBinary(_) | DataType::Time64(_))
        )
    {
        let (start, end) = (frame.start_bound.clone(), frame.end_bound.clone());
        *frame = WindowFrame::new_bounds(WindowFrameUnits::Groups, start, end);
    }
    Ok(())
}

/// A frame such as `ROWS BETWEEN 1 PRECEDING AND 2 PRECEDING` is empty. DataFusion rejects it, so it
/// becomes a frame beyond the end of any partition.
fn replace_reversed_frame(frame: &mut WindowFrame) -> Result<()> {
    use WindowFrameBound::{CurrentRow, Following, Preceding};
    let invalid = |message| Err(external(SqlError::new(SqlState::WINDOWING_ERROR, message)));
    let (near, far) = match (&frame.start_bound, &frame.end_bound) {
        (CurrentRow, Preceding(_)) => {
            return invalid("frame starting from current row cannot have preceding rows");
        }
        (Following(_), Preceding(_) | CurrentRow) => {
            return invalid("frame starting from following row cannot have preceding rows");
        }
        (Preceding(near), Preceding(far)) | (Following(far), Following(near)) => (near, far),
        _ => return Ok(()),
    };
    if near.is_null() || near.partial_cmp(far) != Some(Ordering::Less) {
        return Ok(());
    }
    if frame.units == WindowFrameUnits::Range {
        return Err(unsupported("a RANGE frame that starts after its end is not supported"));
    }
    let beyond = Following(ScalarValue::UInt64(Some(1 << 48)));
    *frame = WindowFrame::new_bounds(WindowFrameUnits::Rows, beyond.clone(), beyond);
    Ok(())
}

fn unsupported(message: &str) -> DataFusionError {
    external(SqlError::unsupported(message))
}

fn settle_arguments(
    name: &str,
    arguments: &mut [Expr],
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<()> {
    let positive =
        |number: &Expr, code| match number.as_literal().map(|n| n.cast_to(&DataType::Int64)) {
            Some(Ok(ScalarValue::Int64(Some(..=0)))) => {
                let message = format!("argument of {name} must be greater than zero");
                Err(external(SqlError::new(code, message)))
            }
            _ => Ok(()),
        };
    match (name, arguments) {
        ("lag" | "lead", [value, _, default]) => {
            if default.any_column_refs() || default.contains_outer() || default.is_volatile() {
                return Err(unsupported("a default of lag or lead that varies is not supported"));
            }
            unify(name, &mut [value, default], schema, formats).map(drop)
        }
        ("nth_value", [_, place]) => positive(place, SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE),
        ("ntile", [parts]) => positive(parts, SqlState::INVALID_ARGUMENT_FOR_NTILE),
        _ => Ok(()),
    }
}

/// Reads the offsets of a RANGE frame, and converts the ordering expression to a type to which
/// DataFusion adds them correctly and without overflow.
fn settle_offsets(
    by: &mut Expr,
    frame: &mut WindowFrame,
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<()> {
    let bounds = [&mut frame.start_bound, &mut frame.end_bound].into_iter();
    let offsets = bounds.filter_map(|bound| match bound {
        WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset) => Some(offset),
        WindowFrameBound::CurrentRow => None,
    });
    // An offset is text until it has been read here.
    let mut offsets: Vec<_> =
        offsets.filter(|it| matches!(it, ScalarValue::Utf8(Some(_)))).collect();
    let Some((own, _)) = known(by, schema).filter(|_| !offsets.is_empty()) else { return Ok(()) };
    let offset_type = match own {
        PgType::Float4 | PgType::Float8 => PgType::Float8,
        PgType::Int2 | PgType::Int4 | PgType::Int8 => PgType::Int8,
        own if own.is_number() => PgType::UnboundedNumeric,
        PgType::Date | PgType::Time | PgType::Timestamp | PgType::Timestamptz => PgType::Interval,
        PgType::Interval => PgType::Interval,
        own => {
            return Err(unsupported(&format!(
                "RANGE with offset PRECEDING/FOLLOWING is not supported for column type {own}"
            )));
        }
    };
    if own == PgType::Date
        && offsets.iter().any(|it| it.to_string().parse::<u64>().is_ok_and(|number| number > 0))
    {
        return Err(unsupported(
            "RANGE with offset PRECEDING/FOLLOWING is not supported for column type date and offset type integer",
        ));
    }
    let (mut months, mut days) = (false, false);
    for offset in &mut offsets {
        **offset = text::parse(offset_type, &offset.to_string(), formats.0).map_err(external)?;
        if let ScalarValue::IntervalMonthDayNano(Some(span)) = offset {
            if own == PgType::Time {
                (span.months, span.days) = (0, 0);
            }
            (months, days) = (months || span.months != 0, days || span.days != 0);
        }
        refuse_negative(offset)?;
    }
    if own == PgType::Timestamptz && (months || days) && formats.1.time_zone.fixed() != Some(0) {
        return Err(unsupported("RANGE with days or months of a timestamptz needs TimeZone UTC"));
    }
    let value = std::mem::take(by);
    let to = |value, target| cast::to(value, target, schema, formats);
    let call = |name, value| functions::call(name, vec![value]).unwrap_or_default();
    *by = match own {
        PgType::Float4 | PgType::Float8 => to(value, PgType::Float8)?,
        PgType::Int2 | PgType::Int4 | PgType::Int8 => arrow_cast(value, LENGTH),
        PgType::Time | PgType::Interval => to(value, PgType::Interval)?,
        PgType::Date if months => call("finite_instant", to(value, PgType::Timestamp)?),
        PgType::Date => call("instant_micros", to(value, PgType::Timestamp)?),
        PgType::Timestamp | PgType::Timestamptz if months => call("finite_instant", value),
        PgType::Timestamp | PgType::Timestamptz => call("instant_micros", value),
        _ => numeric::call(Operation::Own, vec![value]),
    };
    to_key(by, schema);
    let key = by.get_type(schema)?;
    for offset in offsets {
        *offset = match &*offset {
            ScalarValue::IntervalMonthDayNano(Some(_)) if key.is_temporal() => continue,
            ScalarValue::IntervalMonthDayNano(Some(span)) => {
                ScalarValue::Decimal128(Some(length(*span)), 38, 0).cast_to(&key)?
            }
            number => number.cast_to(&key)?,
        };
    }
    Ok(())
}

fn refuse_negative(offset: &ScalarValue) -> Result<()> {
    let invalid = match offset {
        ScalarValue::IntervalMonthDayNano(Some(span)) => length(*span) < 0,
        ScalarValue::Float64(Some(number)) => *number < 0.0 || number.is_nan(),
        number => *number < ScalarValue::new_zero(&number.data_type())?,
    };
    if invalid {
        let message = "invalid preceding or following size in window function";
        return Err(external(SqlError::new(
            SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE,
            message,
        )));
    }
    Ok(())
}
