//! Array functions. Subscripts begin at 1, but those of `int2vector` and `oidvector` at 0.

use std::cmp::Ordering;

use bigdecimal::BigDecimal;
use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::arrow::compute::concat;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use meridian_sql_types::{
    BaseType, PgType, SessionFormat, SqlError, SqlState, Value, assign, value,
};

use super::{intervals, patterns};
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

/// As btrees order values of one type: NULL behind all others, and NaN behind all other numbers.
pub(super) fn compare(one: &Value, other: &Value) -> Ordering {
    match (one, other) {
        (Value::Null, Value::Null) => Ordering::Equal,
        (Value::Null, _) => Ordering::Greater,
        (_, Value::Null) => Ordering::Less,
        (Value::Bool(one), Value::Bool(other)) => one.cmp(other),
        (Value::Int(one), Value::Int(other)) => one.cmp(other),
        (Value::Float(one), Value::Float(other)) => {
            one.partial_cmp(other).unwrap_or_else(|| one.is_nan().cmp(&other.is_nan()))
        }
        (Value::Number(one), Value::Number(other)) => one.cmp(other),
        (Value::Number(one), Value::Int(other)) => one.cmp(&BigDecimal::from(*other)),
        (Value::Int(one), Value::Number(other)) => BigDecimal::from(*one).cmp(other),
        (Value::Text(one), Value::Text(other)) => one.cmp(other),
        (Value::Bytes(one), Value::Bytes(other)) => one.cmp(other),
        (Value::Interval(one), Value::Interval(other)) => intervals::compare(*one, *other),
        (Value::List(one), Value::List(other)) => {
            let pairs = one.iter().zip(other).map(|(one, other)| compare(one, other));
            pairs.fold(Ordering::Equal, Ordering::then).then(one.len().cmp(&other.len()))
        }
        // Values of one type are of one kind.
        _ => Ordering::Equal,
    }
}

fn same(one: &Value, other: &Value) -> bool {
    compare(one, other).is_eq()
}

/// The lengths of the dimensions; none of an empty array.
fn dimensions(value: &Value) -> Vec<usize> {
    match value {
        Value::List(items) if !items.is_empty() => {
            let mut all = vec![items.len()];
            all.extend(items.first().map_or_default(dimensions));
            all
        }
        _ => Vec::new(),
    }
}

/// All elements, whatever the dimensions.
fn flat(value: Value) -> Vec<Value> {
    match value {
        Value::List(items) => items.into_iter().flat_map(flat).collect(),
        other => vec![other],
    }
}

/// All elements of an argument. Those of an array of records are not taken apart.
fn elements(call: &Call<'_>, argument: usize) -> Vec<Value> {
    match call.pg_type(argument).base() {
        BaseType::Record => call.list(argument),
        _ => flat(call.value(argument)),
    }
}

/// The first subscript of the first argument.
fn lower_bound(call: &Call<'_>) -> usize {
    usize::from(!matches!(call.pg_type(0), PgType::Int2Vector | PgType::OidVector))
}

fn length(call: &Call<'_>) -> Option<usize> {
    match usize::try_from(call.int(1)).ok()?.checked_sub(1)? {
        0 => call.items(0).map(|items| items.len()).filter(|length| *length > 0),
        place => dimensions(&call.value(0)).get(place).copied(),
    }
}

/// The elements of the first argument, if they are neither arrays nor records.
fn plain_items(call: &Call<'_>) -> Option<ArrayRef> {
    call.items(0).filter(|items| !items.data_type().is_nested())
}

fn cardinality(call: &Call<'_>) -> usize {
    plain_items(call).map_or_else(|| elements(call, 0).len(), |items| items.len())
}

fn concatenated(one: Value, other: Value) -> Outcome {
    let (depth, other_depth) = (dimensions(&one).len(), dimensions(&other).len());
    let (mut items, others) = match (one, other) {
        (Value::List(items), Value::List(others)) => (items, others),
        (Value::Null, only) | (only, _) => return Ok(only),
    };
    if items.is_empty() || others.is_empty() {
        return Ok(Value::List(if items.is_empty() { others } else { items }));
    }
    match (depth, other_depth) {
        (one, other) if one == other => items.extend(others),
        (one, other) if one == other + 1 => items.push(Value::List(others)),
        (one, other) if one + 1 == other => {
            return Ok(std::iter::once(Value::List(items)).chain(others).collect());
        }
        _ => return Err(incompatible()),
    }
    let all = Value::List(items);
    let lengths = |item: &Value| dimensions(item);
    match &all {
        Value::List(items) if items.windows(2).any(|two| lengths(&two[0]) != lengths(&two[1])) => {
            Err(incompatible())
        }
        _ => Ok(all),
    }
}

fn incompatible() -> SqlError {
    SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "cannot concatenate incompatible arrays")
        .detail("Arrays with differing dimensions are not compatible for concatenation.")
}

/// The elements of the first argument, for a function that knows one dimension only.
fn line(call: &Call<'_>) -> Result<Vec<Value>, SqlError> {
    let items = call.list(0);
    if matches!(items.first(), Some(Value::List(_))) && call.pg_type(0).base() != BaseType::Record {
        return Err(SqlError::unsupported(
            "this function does not support multidimensional arrays",
        ));
    }
    Ok(items)
}

/// An array that was built from arrays, if they all have the same dimensions.
fn rectangular(call: &Call<'_>) -> Outcome {
    let items = call.list(0);
    let shapes: Vec<_> = items.iter().map(dimensions).collect();
    if shapes.iter().any(|shape| *shape != shapes[0]) {
        let message =
            "multidimensional arrays must have array expressions with matching dimensions";
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    }
    Ok(Value::List(if shapes.iter().all(Vec::is_empty) { Vec::new() } else { items }))
}

/// The same for `array_agg` of arrays, none of which may be NULL or empty.
fn accumulated(call: &Call<'_>) -> Outcome {
    let items = call.list(0);
    let first = items.first().map(dimensions);
    for item in &items {
        let (state, what) = match dimensions(item) {
            _ if *item == Value::Null => (SqlState::NULL_VALUE_NOT_ALLOWED, "null arrays"),
            own if Some(&own) != first.as_ref() => {
                (SqlState::ARRAY_SUBSCRIPT_ERROR, "arrays of different dimensionality")
            }
            own if own.is_empty() => (SqlState::ARRAY_SUBSCRIPT_ERROR, "empty arrays"),
            _ => continue,
        };
        return Err(SqlError::new(state, format!("cannot accumulate {what}")));
    }
    Ok(Value::List(items))
}

fn append(call: &Call<'_>) -> Outcome {
    concatenated(call.value(0), Value::List(vec![call.value(1)]))
}

/// The elements that [`append`] returns. A loop that builds an array only copies them.
fn appended_items(call: &Call<'_>, element: &DataType) -> Option<ArrayRef> {
    let items = plain_items(call).filter(|items| items.data_type() == element)?;
    concat(&[&items, &value::array(element, [call.value(1)].iter())]).ok()
}

fn prepend(call: &Call<'_>) -> Outcome {
    concatenated(Value::List(vec![call.value(0)]), call.value(1))
}

/// Whether an element of the first array is one of the second's; NULL is none.
fn has(items: &[Value], wanted: &Value) -> bool {
    *wanted != Value::Null && items.iter().any(|item| same(item, wanted))
}

fn contains(whole: &[Value], part: &[Value]) -> Value {
    part.iter().all(|item| has(whole, item)).into()
}

fn positions(call: &Call<'_>) -> Result<impl Iterator<Item = usize>, SqlError> {
    let (items, wanted) = (line(call)?.into_iter().enumerate(), call.value(1));
    let first = lower_bound(call);
    Ok(items.filter(move |(_, item)| same(item, &wanted)).map(move |(at, _)| at + first))
}

fn position(call: &Call<'_>) -> Outcome {
    let items = call.list(0);
    let may_be_found =
        if call.is_null(1) { items.contains(&Value::Null) } else { !items.is_empty() };
    if call.len() > 2 && call.is_null(2) && may_be_found {
        return Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "initial position must not be null",
        ));
    }
    let from = usize::try_from(call.given_int(2).unwrap_or(0)).unwrap_or(0);
    Ok(positions(call)?.find(|at| *at >= from).into())
}

fn fill(call: &Call<'_>) -> Outcome {
    let lengths = call.list(1);
    let [Value::Int(length)] = lengths.as_slice() else {
        return Err(SqlError::unsupported("array_fill with several dimensions is not supported"));
    };
    let length = usize::try_from(*length).unwrap_or(0);
    if length > 1 << 24 {
        let message = "array size exceeds the maximum allowed (134217727)";
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(Value::List(vec![call.value(0); length]))
}

fn trimmed(call: &Call<'_>) -> Outcome {
    let mut items = call.list(0);
    let gone = usize::try_from(call.int(1)).ok().filter(|gone| *gone <= items.len());
    let Some(gone) = gone else {
        let message = format!("number of elements to trim must be between 0 and {}", items.len());
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    };
    items.truncate(items.len() - gone);
    Ok(Value::List(items))
}

fn subscript(call: &Call<'_>) -> Outcome {
    let place =
        usize::try_from(call.int(1)).ok().and_then(|place| place.checked_sub(lower_bound(call)));
    Ok(match place.zip(call.items(0)) {
        Some((place, items)) if place < items.len() => Value::of(&items, place),
        _ => Value::Null,
    })
}

/// From one subscript to another.
fn slice(call: &Call<'_>) -> Outcome {
    let items = call.list(0);
    let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
    let shift = i64::from(lower_bound(call) == 0);
    let (from, to) = ((call.int(1) + shift).max(1), (call.int(2) + shift).min(length));
    let at = |place: i64| usize::try_from(place).unwrap_or(0);
    Ok(if from > to {
        Value::List(Vec::new())
    } else {
        items.into_iter().skip(at(from - 1)).take(at(to - from + 1)).collect()
    })
}

fn subscripts(call: &Call<'_>) -> Outcome {
    let places = lower_bound(call)..lower_bound(call) + length(call).unwrap_or(0);
    Ok(if call.bool(2) { places.rev().collect() } else { places.collect() })
}

/// `x < ANY (array)`, by the operator's name: what is known of one element, or of `all`.
fn quantified(call: &Call<'_>, all: bool) -> Outcome {
    let (operator, value) = (call.text(0).to_owned(), call.value(1));
    if call.is_null(2) {
        return Ok(Value::Null);
    }
    let items = elements(call, 2);
    let mut unknown = value == Value::Null && !items.is_empty();
    for item in &items {
        if *item == Value::Null || value == Value::Null {
            unknown = true;
            continue;
        }
        let order = compare(&value, item);
        let holds = match operator.as_str() {
            "=" => order.is_eq(),
            "<>" => order.is_ne(),
            "<" => order.is_lt(),
            "<=" => order.is_le(),
            ">" => order.is_gt(),
            ">=" => order.is_ge(),
            like => patterns::holds(like, &value, item)?,
        };
        if holds != all {
            return Ok(holds.into());
        }
    }
    Ok(if unknown { Value::Null } else { all.into() })
}

fn comparisons() -> Vec<Functions> {
    vec![
        of("@>(array, array) bool", |c| Ok(contains(&elements(c, 0), &elements(c, 1)))),
        of("<@(array, array) bool", |c| Ok(contains(&elements(c, 1), &elements(c, 0)))),
        of("&&(array, array) bool", |c| {
            let whole = elements(c, 0);
            Ok(elements(c, 1).iter().any(|item| has(&whole, item)).into())
        }),
        of("any_of(text, element, array) bool", |c| quantified(c, false)).lenient(),
        of("all_of(text, element, array) bool", |c| quantified(c, true)).lenient(),
    ]
}

/// Applies the length or the precision of a type to all elements, as an explicit cast does.
fn limited(value: Value, to: PgType, format: &SessionFormat) -> Outcome {
    let cast = |text: String| assign::cast(&text.into(), PgType::Unknown, to, format);
    let value = match value {
        Value::List(items) => return items.into_iter().map(|it| limited(it, to, format)).collect(),
        Value::Text(text) => cast(text.into_owned())?,
        Value::Number(number) => cast(number.to_plain_string())?,
        other => return Ok(other),
    };
    Ok(match value {
        ScalarValue::Decimal128(Some(digits), _, scale) => {
            Value::Number(BigDecimal::new(digits.into(), scale.into()))
        }
        text => text.to_string().into(),
    })
}

pub(super) fn functions() -> Vec<Functions> {
    let mut functions = comparisons();
    functions.extend([
        of("array_length(array, int4) int4", |c| Ok(length(c).into())),
        of("array_lower(array, int4) int4", |c| Ok(length(c).map(|_| lower_bound(c)).into())),
        of("array_upper(array, int4) int4", |c| Ok(length(c).map(|length| lower_bound(c) + length - 1).into())),
        of("limit_elements(array, text) array", |c| {
            limited(c.value(0), PgType::from_text(c.text(1))?, c.format)
        }),
        // The third argument is a number of the target type, so that the result can have its scale.
        of("limit_elements(array, text, element) array", |c| {
            limited(c.value(0), PgType::from_text(c.text(1))?, c.format)
        }),
        of("cardinality(array) int4", |c| Ok(cardinality(c).into())),
        of("array_ndims(array) int4", |c| {
            let dimensions = dimensions(&c.value(0)).len();
            Ok((dimensions > 0).then_some(dimensions).into())
        }),
        of("array_dims(array) text", |c| {
            let first = lower_bound(c);
            let bounds = |length: &usize| format!("[{first}:{}]", first + length - 1);
            let shown: String = dimensions(&c.value(0)).iter().map(bounds).collect();
            Ok((!shown.is_empty()).then_some(shown).into())
        }),
        of("array_append(array, element) array; ||(array, element) array", append)
            .lenient()
            .with_items(appended_items),
        of("array_prepend(element, array) array; ||(element, array) array", prepend).lenient(),
        of("array_cat(array, array) array; ||(array, array) array", |c| {
            concatenated(c.value(0), c.value(1))
        })
        .lenient(),
        of("array_remove(array, element) array", |c| {
            if c.is_null(0) {
                return Ok(Value::Null);
            }
            let gone = c.value(1);
            Ok(line(c)?.into_iter().filter(|item| !same(item, &gone)).collect())
        })
        .lenient(),
        of("array_replace(array, element, element) array", |c| {
            if c.is_null(0) {
                return Ok(Value::Null);
            }
            let (from, to) = (c.value(1), c.value(2));
            let replaced = |item| if same(&item, &from) { to.clone() } else { item };
            Ok(line(c)?.into_iter().map(replaced).collect())
        })
        .lenient(),
        of("array_position(array, element) int4; array_position(array, element, int4) int4", |c| {
            if c.is_null(0) { Ok(Value::Null) } else { position(c) }
        })
        .lenient(),
        of("array_positions(array, element) int4[]", |c| {
            if c.is_null(0) { Ok(Value::Null) } else { Ok(positions(c)?.collect()) }
        })
        .lenient(),
        of("array_fill(element, int4[]) array", fill).lenient(),
        of("rectangular(array) array", rectangular),
        of("accumulated(array) array", accumulated),
        of("trim_array(array, int4) array", trimmed),
        of("array_subscript(array, int4) item", subscript),
// The subscripts of a name begin with 0.
 of("name_subscript(text, int4) text", |call| Ok(usize::try_from(call.int(1)).ok().and_then(|at| call.text(0).chars().nth(at)).into())),
        of("array_part(array, int4, int4) array", slice),
        of(
            "generate_subscripts(array, int4) setof int4; generate_subscripts(array, int4, bool) setof int4",
            subscripts,
        ),
        // As many numbers as the longest of some arrays has elements, for WITH ORDINALITY.
        of("ordinals(any...) setof int8", |c| {
            let longest = (0..c.len()).map(|at| c.list(at).len()).max().unwrap_or(0);
            Ok((1..=longest).collect())
        })
        .lenient(),
    ]);
    functions
}
