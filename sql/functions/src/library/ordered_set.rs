//! The final functions of ordered-set aggregates. The planner rewrites `mode() WITHIN GROUP (ORDER
//! BY x)` to `mode_of(array_agg(x ORDER BY x))`.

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

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("mode_of(array) element", mode),
        of("percentile_disc_of(array, float8) element", discrete),
        of("percentile_cont_of(float8[], float8) float8", continuous),
        of("percentile_cont_of(float8[], float8[]) float8[]", continuous_each),
    ]
}
