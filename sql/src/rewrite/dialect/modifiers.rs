//! Casts to types with a length or a precision that `PgType` cannot represent.

use datafusion::sql::sqlparser::ast::{ArrayElemTypeDef, DataType, Expr, TypedString};
use meridian_sql_parser::build;
use meridian_sql_types::PgType;

use super::is_called;

/// The type of an array's elements, or the type itself if it is no array.
fn element_type(data_type: &mut DataType) -> &mut DataType {
    match data_type {
        DataType::Array(ArrayElemTypeDef::SquareBracket(inner, _)) => element_type(inner),
        other => other,
    }
}

/// `x::timestamp(3)` and `x::timestamp(3)[]` round values of the type without a precision.
pub(super) fn round_cast(expr: &mut Expr) {
    let precision = match expr {
        Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => {
            match element_type(data_type) {
                DataType::Time(precision, _)
                | DataType::Timestamp(precision, _)
                | DataType::Interval { precision, .. } => precision.take(),
                DataType::Custom(name, modifiers) if is_called(name, "timestamptz") => {
                    let digits = modifiers.first().and_then(|digits| digits.parse().ok());
                    digits.inspect(|_| modifiers.clear())
                }
                _ => None,
            }
        }
        _ => None,
    };
    if let Some(digits @ ..6) = precision.and_then(|digits| u32::try_from(digits).ok()) {
        *expr = build::call("round_seconds", vec![build::take(expr), build::number(digits)]);
    }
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
