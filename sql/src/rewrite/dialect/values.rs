//! Finds the column types of VALUES from all its rows.

use datafusion::sql::sqlparser::ast::{
    CastKind, DataType, ExactNumberInfo, Expr, Ident, ObjectName, SelectItem, SetExpr, SetOperator,
    SetQuantifier, UnaryOperator, Value, Values,
};
use meridian_sql_parser::build;

/// What a value tells of its column's type.
#[derive(PartialEq)]
enum Told {
    /// It takes the others': a quoted literal, or NULL.
    Nothing,
    Type(DataType),
    /// A number with so many digits behind the point.
    Number(usize),
    Else,
}

fn told(expr: &Expr) -> Told {
    match expr {
        Expr::Nested(inner) => told(inner),
        Expr::Cast { data_type, .. } => Told::Type(data_type.clone()),
        Expr::TypedString(typed) => Told::Type(typed.data_type.clone()),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => match told(expr) {
            number @ Told::Number(_) => number,
            _ => Told::Else,
        },
        Expr::Value(value) => match &value.value {
            Value::Null | Value::SingleQuotedString(_) | Value::EscapedStringLiteral(_) => {
                Told::Nothing
            }
            Value::Boolean(_) => Told::Type(DataType::Boolean),
            Value::Number(digits, _) if digits.contains(['e', 'E']) => Told::Else,
            Value::Number(digits, _) => {
                Told::Number(digits.split_once('.').map_or(0, |(_, fraction)| fraction.len()))
            }
            _ => Told::Else,
        },
        _ => Told::Else,
    }
}

fn cast(expr: &mut Expr, data_type: DataType) {
    let inner = Box::new(build::take(expr));
    let (kind, format) = (CastKind::DoubleColon, None);
    *expr = Expr::Cast { kind, expr: inner, data_type, format };
}

/// A type without what a cast to it cuts or rounds to: other values of the column are as long as they are.
fn unlimited(data_type: &DataType) -> DataType {
    match data_type {
        DataType::Varchar(_) | DataType::CharacterVarying(_) | DataType::CharVarying(_) => {
            DataType::Varchar(None)
        }
        DataType::Char(_) | DataType::Character(_) => {
            DataType::Custom(ObjectName::from(vec![Ident::new("bpchar")]), Vec::new())
        }
        DataType::Numeric(_) | DataType::Decimal(_) | DataType::Dec(_) => {
            DataType::Numeric(ExactNumberInfo::None)
        }
        other => other.clone(),
    }
}

/// Whether numbers of a type have as many digits behind the point as each has.
fn is_any_number(data_type: &DataType) -> bool {
    use ExactNumberInfo::None;
    matches!(data_type, DataType::Numeric(None) | DataType::Decimal(None) | DataType::Dec(None))
}

/// Gives the values of each column one type, as far as they tell theirs.
pub(super) fn typed(values: &mut Values) {
    type_columns(values);
    for item in values.rows.iter_mut().flat_map(|row| &mut row.content) {
        if matches!(told(item), Told::Type(data_type) if is_any_number(&data_type)) {
            *item = build::call("numeric_own", vec![build::take(item)]);
        }
    }
}

fn type_columns(values: &mut Values) {
    let [first, _, ..] = values.rows.as_slice() else { return };
    for column in 0..first.content.len() {
        let mut items: Vec<&mut Expr> =
            values.rows.iter_mut().filter_map(|row| row.content.get_mut(column)).collect();
        let all: Vec<Told> = items.iter().map(|item| told(item)).collect();
        let mut known = all.iter().filter(|told| **told != Told::Nothing);
        match known.next() {
            Some(Told::Type(data_type))
                if known.all(|told| *told == Told::Type(data_type.clone())) =>
            {
                for (item, told) in items.iter_mut().zip(&all) {
                    if *told == Told::Nothing {
                        cast(item, unlimited(data_type));
                    }
                }
            }
            Some(Told::Number(scale)) if known.all(|told| matches!(told, Told::Number(_))) => {
                let one = all.iter().all(|told| {
                    matches!(told, Told::Number(own) if own == scale) || *told == Told::Nothing
                });
                for (item, told) in items.iter_mut().zip(&all) {
                    let quoted = *told == Told::Nothing
                        && !matches!(item, Expr::Value(value) if value.value == Value::Null);
                    if quoted {
                        let data_type = if one && *scale == 0 {
                            DataType::Int4(None)
                        } else {
                            DataType::Numeric(ExactNumberInfo::None)
                        };
                        cast(item, data_type);
                    }
                    if !one && *told != Told::Nothing {
                        **item = build::call("numeric_own", vec![build::take(item)]);
                    }
                }
            }
            _ => {}
        }
    }
}

/// The most rows that become a query each.
const MOST: usize = 100;

/// Whether the values of a column tell different types.
fn is_mixed(values: &Values) -> bool {
    let columns = values.rows.first().map_or(0, |row| row.content.len());
    (0..columns).any(|column| {
        let all = values.rows.iter().filter_map(|row| row.content.get(column)).map(told);
        let mut known = all.filter(|told| *told != Told::Nothing);
        let first = known.next();
        known.any(|other| match (&first, &other) {
            (Some(Told::Number(_)), Told::Number(_)) => false,
            (Some(first), other) => first != other,
            (None, _) => false,
        })
    })
}

/// Rows whose values aren't all constants, or of different types, as queries put together by UNION ALL: that finds
/// a type for any expressions.
pub(super) fn as_union(values: &mut Values) -> Option<SetExpr> {
    let computed =
        values.rows.iter().flat_map(|row| &row.content).any(|item| told(item) == Told::Else);
    if !(computed || is_mixed(values)) || !(1..=MOST).contains(&values.rows.len()) {
        return None;
    }
    let rows = values.rows.iter_mut().map(|row| {
        let items = std::mem::take(&mut row.content).into_iter().enumerate();
        let item = |(place, expr): (usize, Expr)| SelectItem::ExprWithAlias {
            expr,
            alias: Ident::new(format!("column{}", place + 1)),
        };
        *build::select(items.map(item).collect(), Vec::new(), None).body
    });
    rows.reduce(|left, right| SetExpr::SetOperation {
        op: SetOperator::Union,
        set_quantifier: SetQuantifier::All,
        left: Box::new(left),
        right: Box::new(right),
    })
}
