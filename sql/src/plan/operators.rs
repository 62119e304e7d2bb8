//! Operators as PostgreSQL has them, where DataFusion would answer with another type, or at all.

use std::fmt::Display;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable, Operator, SortExpr, binary_expr,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use super::cast::{self, Formats};
use super::literals::external;
use super::numeric::{self, Operation, is_free, is_numeric};
use super::{checked, reals};
use crate::error::{SqlError, SqlState};
use crate::types::PgType;

pub(super) fn cast(expr: Expr, target: PgType) -> Expr {
    Expr::Cast(Cast { expr: Box::new(expr), field: Arc::new(target.field("", true)) })
}

fn undefined(op: impl Display, left: PgType, right: PgType) -> SqlError {
    let (left, right) = (left.display_name(), right.display_name());
    let message = format!("operator does not exist: {left} {op} {right}");
    SqlError::new(SqlState::UNDEFINED_FUNCTION, message).hint(
        "No operator matches the given name and argument types. You might need to add explicit type \
         casts.",
    )
}

/// What intervals are compared by.
fn length(span: Expr) -> Expr {
    numeric::call(Operation::Length, vec![span])
}

/// What rows are ordered by, for an expression.
pub(super) fn ordered(mut expr: Expr, schema: &DFSchema) -> Expr {
    compared(&mut expr, schema);
    expr
}

/// The same for ORDER BY within a call.
pub(super) fn sorted(order: &mut [SortExpr], schema: &DFSchema) {
    for by in order {
        by.expr = ordered(std::mem::take(&mut by.expr), schema);
    }
}

/// Types that only go together among themselves. Nothing of the catalogs' own.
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
        _ => return None,
    })
}

/// What an operator on operands of these types is, if not what DataFusion takes it for.
///
/// # Errors
/// `42883` if there is no such operator.
pub(super) fn planned(
    op: &BinaryOperator,
    (left, right): (&Expr, &Expr),
    (l, r): (PgType, PgType),
) -> Result<Option<Expr>> {
    use BinaryOperator as Op;
    use PgType::{Interval, Timestamp, Timestamptz};
    let (a, b) = (|| left.clone(), || right.clone());
    Ok(Some(match (op, l, r) {
        (Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq, l, r) => {
            let (Some(one), Some(other)) = (category(l), category(r)) else { return Ok(None) };
            if one != other {
                return Err(external(undefined(op, l, r)));
            }
            if one == 'T' {
                return Ok(comparison(op).map(|op| binary_expr(length(a()), op, length(b()))));
            }
            if one != 'D' || l == r {
                return Ok(None);
            }
            let common = if [l, r].contains(&Timestamptz) { Timestamptz } else { Timestamp };
            let Some(op) = comparison(op) else { return Ok(None) };
            binary_expr(as_type(a(), l, common), op, as_type(b(), r, common))
        }
        (Op::Plus | Op::Minus | Op::Multiply | Op::Divide | Op::Modulo, l, r) => {
            let spans = [l, r].contains(&Interval) && matches!(op, Op::Plus | Op::Minus);
            return match (category(l), category(r)) {
                (Some('N'), Some('N')) => Ok(None),
                (Some(_), Some(_)) if !spans => Err(external(undefined(op, l, r))),
                _ => Ok(None),
            };
        }
        _ => return Ok(None),
    }))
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
    if !(is_free(&l) || is_free(&r)) || !(is_exact(&l) && is_exact(&r)) {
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

fn as_type(expr: Expr, own: PgType, common: PgType) -> Expr {
    if own == common { expr } else { cast(expr, common) }
}

fn comparison(op: &BinaryOperator) -> Option<Operator> {
    Some(match op {
        BinaryOperator::Eq => Operator::Eq,
        BinaryOperator::NotEq => Operator::NotEq,
        BinaryOperator::Lt => Operator::Lt,
        BinaryOperator::LtEq => Operator::LtEq,
        BinaryOperator::Gt => Operator::Gt,
        BinaryOperator::GtEq => Operator::GtEq,
        _ => return None,
    })
}

/// An operator on numbers whose types are settled.
///
/// | operands | |
/// |---|---|
/// | a `real` and any other number | both are `double precision` |
/// | reals | calculated by [`reals`] |
/// | numerics that are divided, or have scales of their own | [`numeric`]'s functions |
/// | constant integers | calculated by functions that notice an overflow, as DataFusion wouldn't while planning |
pub(super) fn settled(
    binary: BinaryExpr,
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<Transformed<Expr>> {
    use Operator as Op;
    let BinaryExpr { left, op, right } = binary;
    let unchanged =
        |left, right| Ok(Transformed::no(Expr::BinaryExpr(BinaryExpr { left, op, right })));
    let arithmetic = match op {
        Op::Plus => Some(Operation::Add),
        Op::Minus => Some(Operation::Subtract),
        Op::Multiply => Some(Operation::Multiply),
        Op::Divide => Some(Operation::Divide),
        Op::Modulo => Some(Operation::Remainder),
        Op::Eq
        | Op::NotEq
        | Op::Lt
        | Op::LtEq
        | Op::Gt
        | Op::GtEq
        | Op::IsDistinctFrom
        | Op::IsNotDistinctFrom => None,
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
        if l == r && arithmetic.is_none() {
            return unchanged(left, right);
        }
        let real = |expr: Expr, own| match own {
            own if own == PgType::Float8 || l == r => Ok(expr),
            _ => cast::to(expr, PgType::Float8, schema, formats),
        };
        let (left, right) = (real(*left, l)?, real(*right, r)?);
        let calculated = reals::calculated(op, left.clone(), right.clone());
        return Ok(Transformed::yes(calculated.unwrap_or_else(|| binary_expr(left, op, right))));
    }
    let free = is_free(one.data_type()) || is_free(other.data_type());
    let Some(operation) = arithmetic else {
        if !free {
            return unchanged(left, right);
        }
        let plain = |expr: Expr, data_type: &DataType| match is_free(data_type) {
            true => numeric::call(Operation::Plain, vec![expr]),
            false => expr,
        };
        let (left, right) = (plain(*left, one.data_type()), plain(*right, other.data_type()));
        return Ok(Transformed::yes(binary_expr(left, op, right)));
    };
    if is_numeric(l) || is_numeric(r) {
        // The optimizer leaves such a factor out, and its scale with it.
        let trivial = operation == Operation::Multiply
            && [&left, &right].map(|e| is_trivial(e)).contains(&true);
        if free || trivial || operation == Operation::Divide {
            return Ok(Transformed::yes(numeric::call(operation, vec![*left, *right])));
        }
        return unchanged(left, right);
    }
    if matches!(op, Op::Plus | Op::Minus | Op::Multiply)
        && is_constant(&left)
        && is_constant(&right)
    {
        return Ok(Transformed::yes(checked::call(op, *left, *right)));
    }
    unchanged(left, right)
}

/// Whether it is 0, or 1 with digits behind the point.
fn is_trivial(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(cast) => is_trivial(&cast.expr),
        Expr::Literal(ScalarValue::Decimal128(Some(value), _, scale), _) => {
            let one = u32::try_from(*scale).ok().and_then(|scale| 10_i128.checked_pow(scale));
            *value == 0 || *scale > 0 && one == Some(*value)
        }
        Expr::Literal(ScalarValue::Int32(Some(0)) | ScalarValue::Int64(Some(0)), _) => true,
        _ => false,
    }
}

/// Whether the optimizer may calculate the expression.
fn is_constant(expr: &Expr) -> bool {
    let varies = expr.exists(|expr| {
        Ok(matches!(
            expr,
            Expr::Column(_)
                | Expr::OuterReferenceColumn(..)
                | Expr::Placeholder(_)
                | Expr::ScalarSubquery(_)
                | Expr::AggregateFunction(_)
                | Expr::WindowFunction(_)
        ))
    });
    !varies.unwrap_or(true) && !expr.is_volatile()
}

/// What is compared by DataFusion: a number without its scale, an interval's length.
pub(super) fn compared(expr: &mut Expr, schema: &DFSchema) -> bool {
    if let Ok(DataType::Interval(_)) = expr.get_type(schema) {
        *expr = length(std::mem::take(expr));
        return true;
    }
    plain(expr, schema)
}

/// A number without its scale.
pub(super) fn plain(expr: &mut Expr, schema: &DFSchema) -> bool {
    let free = expr.get_type(schema).is_ok_and(|own| is_free(&own));
    if free {
        *expr = numeric::call(Operation::Plain, vec![std::mem::take(expr)]);
    }
    free
}
