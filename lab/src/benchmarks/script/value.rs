//! The values of variables and expressions, and their conversions.

use std::collections::BTreeMap;
use std::fmt;

/// The value of an expression.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Value {
    Null,
    Boolean(bool),
    Integer(i64),
    Double(f64),
}

/// The content of a variable.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Variable {
    Value(Value),
    /// From `-D` or a query. SQL gets it unchanged, and an expression converts it.
    Text(String),
}

pub(super) type Variables = BTreeMap<String, Variable>;

pub(super) fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_' || !character.is_ascii()
}

/// The length of the variable name at the start of `text`; 0 if there is none.
pub(super) fn name_length(text: &str) -> usize {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return 0;
    }
    text.find(|character| !is_name_character(character)).unwrap_or(text.len())
}

pub(super) fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name_length(name) < name.len() {
        return Err(format!(
            "invalid variable name \"{name}\": use letters, digits and underscores, and do not start with a digit"
        ));
    }
    Ok(())
}

/// Parses a double, unless it is too large or too close to zero.
pub(super) fn parse_double(text: &str) -> Option<f64> {
    let double: f64 = text.parse().ok()?;
    let mantissa = text.split(['e', 'E']).next().unwrap_or(text);
    let finite_and_not_zero = mantissa.contains(|digit| ('1'..='9').contains(&digit));
    (double.is_normal() || !finite_and_not_zero).then_some(double)
}

impl Value {
    /// Its meaning as a condition.
    pub fn is_true(self) -> bool {
        match self {
            Self::Null => false,
            Self::Boolean(boolean) => boolean,
            Self::Integer(integer) => integer != 0,
            Self::Double(double) => double != 0.0,
        }
    }

    #[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
    pub fn integer(self) -> Result<i64, String> {
        let end = 2_f64.powi(63);
        match self {
            Self::Integer(integer) => Ok(integer),
            Self::Double(double) if (-end..end).contains(&double) => {
                Ok(double.round_ties_even() as i64)
            }
            Self::Double(_) => Err(format!("{self} is out of range for an integer")),
            _ => Err(format!("expected an integer, found {self}")),
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "the language converts in this way")]
    pub fn double(self) -> Result<f64, String> {
        match self {
            Self::Integer(integer) => Ok(integer as f64),
            Self::Double(double) => Ok(double),
            _ => Err(format!("expected a number, found {self}")),
        }
    }

    pub fn is_double(self) -> bool {
        matches!(self, Self::Double(_))
    }
}

impl Variable {
    /// Its value in an expression; `None` for text that is not NULL, a boolean or a number.
    pub fn value(&self) -> Option<Value> {
        let text = match self {
            Self::Value(value) => return Some(*value),
            Self::Text(text) => text.trim_ascii().to_ascii_lowercase(),
        };
        let abbreviates = |words: [&str; 2]| words.iter().any(|word| word.starts_with(&text));
        let digits = text.strip_prefix(['+', '-']).unwrap_or(&text);
        match text.as_str() {
            "" => None,
            "null" => Some(Value::Null),
            "on" => Some(Value::Boolean(true)),
            "of" | "off" => Some(Value::Boolean(false)),
            _ if abbreviates(["true", "yes"]) => Some(Value::Boolean(true)),
            _ if abbreviates(["false", "no"]) => Some(Value::Boolean(false)),
            _ if digits.bytes().all(|byte| byte.is_ascii_digit()) => {
                text.parse().ok().map(Value::Integer)
            }
            _ => parse_double(&text).map(Value::Double),
        }
    }
}

/// As it is substituted into SQL.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Null => f.write_str("NULL"),
            Self::Boolean(boolean) => write!(f, "{boolean}"),
            Self::Integer(integer) => write!(f, "{integer}"),
            Self::Double(double) => f.write_str(&format_double(double)),
        }
    }
}

impl fmt::Display for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(value) => write!(f, "{value}"),
            Self::Text(text) => f.write_str(text),
        }
    }
}

/// With 15 significant digits, like C's `%.15g`.
fn format_double(double: f64) -> String {
    let scientific = format!("{double:.14e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.replace("inf", "Infinity");
    };
    let trimmed = |number: &str| match number.contains('.') {
        true => number.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => number.to_owned(),
    };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    match usize::try_from(14 - exponent) {
        Ok(decimals) if exponent >= -4 => trimmed(&format!("{double:.decimals$}")),
        _ => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}
