//! The final functions of aggregates that are computed from an array of all values. For example,
//! the planner rewrites `mode() WITHIN GROUP (ORDER BY x)` to `mode_of(array_agg(x ORDER BY x))`.

use meridian_sql_types::{SqlError, SqlState, Value};

use super::arrays;
use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};

fn known(call: &Call<'_>) -> Vec<Value> {
    let mut values = call.list(0);
    values.retain(|value| *value != Value::Null);
    values
}

/// The most frequent value, the first of several.
fn mode(call: &Call<'_>) -> Outcome {
    let values = known(call);
    let runs = values.chunk_by(|one, other| arrays::compare(one, other).is_eq());
    let longest = runs.reduce(|one, other| if other.len() > one.len() { other } else { one });
    Ok(longest.and_then(|run| run.first()).cloned().unwrap_or(Value::Null))
}

fn checked(fraction: f64) -> Result<f64, SqlError> {
    if (0.0..=1.0).contains(&fraction) {
        return Ok(fraction);
    }
    let message = format!("percentile value {fraction} is not between 0 and 1");
    Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "a fraction of a length"
)]
fn discrete(call: &Call<'_>) -> Outcome {
    let (values, fraction) = (known(call), checked(call.float(1))?);
    let place = (fraction * values.len() as f64).ceil() as usize;
    Ok(values.get(place.saturating_sub(1)).cloned().unwrap_or(Value::Null))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "a fraction of a length"
)]
fn between(values: &[Value], fraction: f64) -> Outcome {
    let place = checked(fraction)? * (values.len().saturating_sub(1)) as f64;
    let at = |place: f64| match values.get(place as usize) {
        Some(Value::Float(value)) => Some(*value),
        _ => None,
    };
    let (Some(low), Some(high)) = (at(place.floor()), at(place.ceil())) else {
        return Ok(Value::Null);
    };
    Ok((low + (high - low) * place.fract()).into())
}

fn continuous(call: &Call<'_>) -> Outcome {
    between(&known(call), call.float(1))
}

fn continuous_each(call: &Call<'_>) -> Outcome {
    let values = known(call);
    let each = call.list(1).into_iter().map(|fraction| match fraction {
        Value::Float(fraction) => between(&values, fraction),
        _ => Ok(Value::Null),
    });
    Ok(Value::List(each.collect::<Result<_, _>>()?))
}

/// One input of a `string_agg` whose delimiter varies: the delimiter's length in bytes, a colon,
/// the delimiter and the value. A NULL delimiter counts as empty.
#[expect(clippy::unnecessary_wraps, reason = "the signature of every function body")]
fn delimited_string(call: &Call<'_>) -> Outcome {
    if call.is_null(0) {
        return Ok(Value::Null);
    }
    let (value, delimiter) = (call.text(0), call.text(1));
    Ok(format!("{}:{delimiter}{value}", delimiter.len()).into())
}

/// Concatenates the results of [`delimited_string`], without the first delimiter.
fn join_delimited_strings(call: &Call<'_>) -> Outcome {
    let mut joined: Option<String> = None;
    for item in call.texts(0) {
        let parts = item.split_once(':').and_then(|(length, rest)| {
            let (_, value) = rest.split_at_checked(length.parse().ok()?)?;
            Some((rest, value))
        });
        let (with_delimiter, value) = parts.ok_or_else(|| {
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "malformed delimited string")
        })?;
        match &mut joined {
            Some(joined) => joined.push_str(with_delimiter),
            None => joined = Some(value.to_owned()),
        }
    }
    Ok(joined.map_or(Value::Null, Value::from))
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("mode_of(array) element", mode),
        of("percentile_disc_of(array, float8) element", discrete),
        of("percentile_cont_of(float8[], float8) float8", continuous),
        of("percentile_cont_of(float8[], float8[]) float8[]", continuous_each),
        of("delimited_string(text, text) text", delimited_string).lenient(),
        of("join_delimited_strings(text[]) text", join_delimited_strings),
    ]
}
