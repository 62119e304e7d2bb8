//! Operators for which DataFusion has another result type than PostgreSQL, or accepts more
//! operands.

use std::fmt::Display;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{BinaryExpr, Cast, Expr, ExprSchemable, Operator, binary_expr};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use meridian_sql_functions::arithmetic::float;
use meridian_sql_functions::arithmetic::numeric::{self, Operation, is_numeric, is_unconstrained};
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::cast::{self, Formats};
use super::comparison;

pub(super) fn cast(expr: Expr, target: PgType) -> Expr {
    Expr::Cast(Cast { expr: Box::new(expr), field: Arc::new(target.field("", true)) })
}

pub(super) fn undefined(op: impl Display, left: PgType, right: PgType) -> SqlError {
    let (left, right) = (left.display_name(), right.display_name());
    let message = format!("operator does not exist: {left} {op} {right}");
    SqlError::new(SqlState::UNDEFINED_FUNCTION, message).hint(
        "No operator matches the given name and argument types. You might need to add explicit type \
         casts.",
    )
}

/// Types that only go together among themselves. Those of arrays have lowercase letters, and those of
/// the system catalogs have none.
pub(super) fn category(pg_type: PgType) -> Option<char> {
    Some(match pg_type {
        own if own.is_number() => 'N',
        PgType::Text | PgType::Varchar(_) | PgType::Char(_) => 'S',
        PgType::Bool => 'B',
        PgType::Date | PgType::Timestamp | PgType::Timestamptz => 'D',
        PgType::Time => 'H',
        PgType::Interval => 'T',
        PgType::Uuid => 'U',
        PgType::Bytea => 'X',
        PgType::Jsonb => 'J',
        PgType::Enum(_) => 'E',
        PgType::Array(element) => category(element.plain())?.to_ascii_lowercase(),
        _ => return None,
    })
}

/// Refuses an operator that PostgreSQL does not have for these types, with `42883`.
pub(super) fn check_operands(op: &BinaryOperator, l: PgType, r: PgType) -> Result<()> {
    use BinaryOperator as Op;
    let exists = match (op, category(l).zip(category(r))) {
        (Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq, Some((l, r))) => l == r,
        (Op::Plus | Op::Minus | Op::Multiply | Op::Divide | Op::Modulo, Some(both)) => {
            both == ('N', 'N')
        }
        _ => true,
    };
    if exists { Ok(()) } else { Err(external(undefined(op, l, r))) }
}

/// Arithmetic of numerics of which one has a scale of its own. DataFusion would give the result a type that it
/// can't calculate with any further.
pub(super) fn own_scale(
    op: &BinaryOperator,
    (left, right): (&Expr, &Expr),
    schema: &DFSchema,
) -> Option<Expr> {
    let own = |expr: &Expr| expr.get_type(schema).ok();
    let (l, r) = (own(left)?, own(right)?);
    let is_exact = |own: &DataType| own.is_integer() || own.is_decimal();
    // DataFusion refuses a product with too many digits after the point.
    let wide =
        *op == BinaryOperator::Multiply && numeric::exceeds_decimal(Operator::Multiply, &l, &r);
    if !(is_unconstrained(&l) || is_unconstrained(&r) || wide) || !(is_exact(&l) && is_exact(&r)) {
        return None;
    }
    let operation = match op {
        BinaryOperator::Plus => Operation::Add,
        BinaryOperator::Minus => Operation::Subtract,
        BinaryOperator::Multiply => Operation::Multiply,
        BinaryOperator::Divide => Operation::Divide,
        BinaryOperator::Modulo => Operation::Remainder,
        _ => return None,
    };
    Some(numeric::call(operation, vec![left.clone(), right.clone()]))
}

/// Takes back the choice of [`own_scale`] if analysis has since made an operand a float.
pub(super) fn on_floats(call: &ScalarFunction, schema: &DFSchema) -> Option<BinaryExpr> {
    let op = numeric::operator_of(&call.func)?;
    let [left, right] = call.args.as_slice() else { return None };
    let is_float = |operand: &Expr| operand.get_type(schema).is_ok_and(|own| own.is_floating());
    (is_float(left) || is_float(right))
        .then(|| BinaryExpr::new(Box::new(left.clone()), op, Box::new(right.clone())))
}

/// An operator whose operands are settled. For arithmetic:
///
/// | operands | |
/// |---|---|
/// | a `real` and any other number | both are `double precision` |
/// | reals | calculated by `float` |
/// | numerics that are divided, are too wide, or have scales of their own | `numeric`'s functions |
pub(super) fn settled(
    binary: BinaryExpr,
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<Transformed<Expr>> {
    use Operator as Op;
    let BinaryExpr { left, op, right } = binary;
    let unchanged =
        |left, right| Ok(Transformed::no(Expr::BinaryExpr(BinaryExpr { left, op, right })));
    let operation = match op {
        Op::Plus => Operation::Add,
        Op::Minus => Operation::Subtract,
        Op::Multiply => Operation::Multiply,
        Op::Divide => Operation::Divide,
        Op::Modulo => Operation::Remainder,
        _ if comparison::compares(op) => {
            return comparison::binary(*left, op, *right, schema, formats).map(Transformed::yes);
        }
        _ => return unchanged(left, right),
    };
    let field = |expr: &Expr| expr.to_field(schema).map(|(_, field)| field);
    let (Ok(one), Ok(other)) = (field(&left), field(&right)) else { return unchanged(left, right) };
    let (l, r) = (PgType::of_field(&one), PgType::of_field(&other));
    if !l.is_number() || !r.is_number() {
        return unchanged(left, right);
    }
    let is_real = |own| matches!(own, PgType::Float4 | PgType::Float8);
    if is_real(l) || is_real(r) {
        if op == Op::Modulo {
            return Err(external(undefined("%", l, r)));
        }
        let real = |expr: Expr, own| match own {
            own if own == PgType::Float8 || l == r => Ok(expr),
            _ => cast::to(expr, PgType::Float8, schema, formats),
        };
        let (left, right) = (real(*left, l)?, real(*right, r)?);
        let calculated = float::calculated(op, left.clone(), right.clone());
        return Ok(Transformed::yes(calculated.unwrap_or_else(|| binary_expr(left, op, right))));
    }
    let free = is_unconstrained(one.data_type()) || is_unconstrained(other.data_type());
    if is_numeric(l) || is_numeric(r) {
        let wide = numeric::exceeds_decimal(op, one.data_type(), other.data_type());
        if free || wide || operation == Operation::Divide {
            return Ok(Transformed::yes(numeric::call(operation, vec![*left, *right])));
        }
        return unchanged(left, right);
    }
    unchanged(left, right)
}
