//! Casts to types with a length or a precision that `PgType` cannot represent.

use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, DataType, Expr, Function, FunctionArguments, ObjectName, TypedString, Value,
};
use meridian_sql_catalog::lookup::split;
use meridian_sql_parser::build;
use meridian_sql_types::PgType;

use super::is_called;

/// Seconds have at most this many digits.
pub(crate) const MAX_PRECISION: u8 = 6;
/// The longest bit string.
const MAX_BITS: u32 = 4_096;

/// The type of an array's elements, or the type itself if it is no array.
fn element_type(data_type: &mut DataType) -> &mut DataType {
    match data_type {
        DataType::Array(
            ArrayElemTypeDef::SquareBracket(inner, _) | ArrayElemTypeDef::Qualified(inner, _),
        ) => element_type(inner),
        other => other,
    }
}

/// Removes the precision of a time, timestamp or interval type, or of an array's elements.
fn take_precision(data_type: &mut DataType) -> Option<u8> {
    let digits = match element_type(data_type) {
        DataType::Time(precision, _)
        | DataType::Timestamp(precision, _)
        | DataType::Interval { precision, .. } => precision.take(),
        DataType::Custom(name, modifiers) if is_timed(name) => {
            let digits = modifiers.first().and_then(|digits| digits.parse().ok());
            digits.inspect(|_| modifiers.clear())
        }
        _ => None,
    };
    u8::try_from(digits?.min(MAX_PRECISION.into())).ok()
}

fn is_timed(name: &ObjectName) -> bool {
    split(name).is_some_and(|(schema, name)| {
        schema.is_none_or(|it| it == "pg_catalog")
            && ["time", "timestamp", "timestamptz", "interval"].contains(&name.as_str())
    })
}

/// A declared type without the precision of its seconds, and that precision.
pub(crate) fn without_precision(data_type: &DataType) -> (DataType, Option<u8>) {
    let mut plain = data_type.clone();
    let digits = take_precision(&mut plain);
    (plain, digits)
}

/// The name of a type with a precision for its seconds.
pub(crate) fn with_precision(pg_type: PgType, digits: Option<u8>) -> DataType {
    let mut data_type = build::data_type(pg_type);
    if let DataType::Custom(_, modifiers) = element_type(&mut data_type) {
        modifiers.extend(digits.map(|it| it.to_string()));
    }
    data_type
}

/// `x::timestamp(3)` and `x::timestamp(3)[]` round values of the type without a precision.
pub(super) fn round_cast(expr: &mut Expr) {
    if let Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) = expr
        && let Some(digits @ ..MAX_PRECISION) = take_precision(data_type)
    {
        *expr = build::call("round_seconds", vec![build::take(expr), build::number(digits.into())]);
    }
}

/// `CURRENT_TIMESTAMP(3)` and its like.
pub(super) fn rounded_clock(call: &Function) -> Option<Expr> {
    let mut names =
        ["current_timestamp", "localtimestamp", "current_time", "localtime"].into_iter();
    let FunctionArguments::List(list) = &call.args else { return None };
    let [digits] = list.args.as_slice() else { return None };
    let time = build::call(names.find(|it| is_called(&call.name, it))?, Vec::new());
    Some(build::call("round_seconds", vec![time, build::number(digits.to_string().parse().ok()?)]))
}

/// The call that computes a bit string, if an expression is a cast to `bit(n)` or such a literal.
fn bit_string(expr: &Expr) -> Option<Expr> {
    let (source, length) = match expr {
        Expr::Nested(inner) => return bit_string(inner),
        Expr::Cast { expr, data_type: DataType::Bit(length), .. } => {
            let length = u32::try_from(length.unwrap_or(1)).ok()?;
            (bit_string(expr).unwrap_or_else(|| expr.as_ref().clone()), length)
        }
        Expr::Value(literal) => {
            let (prefix, digits, width) = match &literal.value {
                Value::HexStringLiteral(digits) => ('x', digits, 4),
                Value::SingleQuotedByteStringLiteral(digits) => ('b', digits, 1),
                _ => return None,
            };
            (build::string(&format!("{prefix}{digits}")), u32::try_from(digits.len() * width).ok()?)
        }
        _ => return None,
    };
    (1..=MAX_BITS)
        .contains(&length)
        .then(|| build::call("meridian_to_bits", vec![source, build::number(length)]))
}

/// A cast from `bit(n)` to an integer or a text. Other uses of the type are refused later.
pub(super) fn cast_from_bits(expr: &mut Expr) {
    let Expr::Cast { expr: operand, data_type, .. } = expr else { return };
    let Some(bits) = bit_string(operand) else { return };
    **operand = match PgType::from_sql(data_type) {
        Ok(PgType::Int4) => build::call("meridian_bits_to_int4", vec![bits]),
        Ok(PgType::Int8) => build::call("meridian_bits_to_int8", vec![bits]),
        Ok(target) if target.is_string() => bits,
        _ => return,
    };
}

/// `x::varchar(3)[]` and `x::numeric(3, 1)[]` cut or round the elements of an array without a modifier.
pub(super) fn limit_elements(expr: &mut Expr) {
    round_cast(expr);
    let Expr::Cast { data_type, .. } = expr else { return };
    let element = element_type(data_type);
    if let Ok(target) = PgType::from_sql(element)
        && target != target.without_modifier()
    {
        let zero = target.is_number().then(|| build::cast(build::string("0"), element.clone()));
        let arguments = [build::take(expr), build::string(&target.tag())].into_iter().chain(zero);
        *expr = build::call("limit_elements", arguments.collect());
    }
}
