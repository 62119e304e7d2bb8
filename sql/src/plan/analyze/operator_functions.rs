//! Plans operators and special syntax as calls of the functions that implement them.
//!
//! DataFusion keeps the arithmetic and comparisons that it computes as PostgreSQL does. A function
//! that implements an operator is named by its symbol: `of("@>(jsonb, jsonb) bool", ...)`.

use std::sync::Arc;

use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr,
};
use datafusion::logical_expr::{Expr, ExprSchemable, GetFieldAccess};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use meridian_sql_functions::call;
use meridian_sql_functions::signature::{Given, items_of, undefined};
use meridian_sql_parser::build::TYPED;
use meridian_sql_types::PgType;
use meridian_sql_types::error::external;

use super::common_type::{merged, typed};
use crate::rewrite::join_using::{EITHER_COLUMN, FIRST_COLUMN, NAMED};

#[derive(Debug)]
struct Operators;

/// The function of an operator, by the symbol that PostgreSQL gives it.
fn function(op: &BinaryOperator) -> Option<&'static str> {
    use BinaryOperator as Op;
    Some(match op {
        Op::Plus => "+",
        Op::Minus => "-",
        Op::Multiply => "*",
        Op::Divide => "/",
        Op::Eq => "=",
        Op::NotEq => "<>",
        Op::Lt => "<",
        Op::LtEq => "<=",
        Op::Gt => ">",
        Op::GtEq => ">=",
        Op::StringConcat => "||",
        Op::AtArrow => "@>",
        Op::ArrowAt => "<@",
        Op::PGOverlap => "&&",
        Op::Arrow => "->",
        Op::LongArrow => "->>",
        Op::HashArrow => "#>",
        Op::HashLongArrow => "#>>",
        Op::HashMinus => "#-",
        Op::Question => "?",
        Op::QuestionPipe => "?|",
        Op::QuestionAnd => "?&",
        Op::PGBitwiseShiftLeft => "<<",
        Op::PGBitwiseShiftRight => ">>",
        Op::PGExp => "power",
        Op::PGRegexMatch => "textregexeq",
        Op::PGRegexIMatch => "texticregexeq",
        Op::PGRegexNotMatch => "textregexne",
        Op::PGRegexNotIMatch => "texticregexne",
        _ => return None,
    })
}

/// The type of an operand: `Unknown` of a quoted literal, NULL, or a parameter.
fn given(expr: &Expr, schema: &DFSchema) -> Option<Given> {
    let constant = match expr {
        Expr::Literal(value, _) => Some(value),
        _ => None,
    };
    Some(Given::of(&expr.to_field(schema).ok()?.1, constant))
}

/// Which function takes operands of these types; nothing if that is DataFusion's.
fn chosen(symbol: &'static str, left: Given, right: Given) -> Result<Option<&'static str>> {
    use PgType as P;
    let either = |is: fn(PgType) -> bool| is(left.pg_type) || is(right.pg_type);
    let is_structure = |of: PgType| items_of(of).is_some() || of == P::Jsonb;
    let is_string = |of: PgType| of.is_string() || of == P::Unknown;
    Ok(match symbol {
        "||" if either(|of| items_of(of).is_some() || of == P::Bytea) => Some("||"),
        "||" if either(|of| of == P::Jsonb) && !either(PgType::is_string) => Some("||"),
        "||" if is_string(left.pg_type) && is_string(right.pg_type) => None,
        "||" if is_string(left.pg_type) || is_string(right.pg_type) => Some("textanycat"),
        "||" => return Err(external(undefined("||", &[left, right]))),
        "*" | "/" => either(|of| of == P::Interval).then_some(symbol),
        "+" | "-" => {
            let of_time =
                |of| matches!(of, P::Date | P::Time | P::Timestamp | P::Timestamptz | P::Interval);
            (either(of_time) || is_structure(left.pg_type)).then_some(symbol)
        }
        "=" | "<>" | "<" | "<=" | ">" | ">=" => {
            if either(|of| of == P::Json) {
                return Err(external(undefined(symbol, &[left, right])));
            }
            None
        }
        other => Some(other),
    })
}

#[expect(clippy::unnecessary_wraps, reason = "it is what the planner's hooks return")]
fn planned<T>(name: &str, arguments: Vec<Expr>, original: T) -> Result<PlannerResult<T>> {
    Ok(call(name, arguments).map_or(PlannerResult::Original(original), PlannerResult::Planned))
}

impl ExprPlanner for Operators {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if matches!(&expr.op, BinaryOperator::Custom(op) if op == TYPED) {
            return Ok(PlannerResult::Planned(typed(expr.left, schema)));
        }
        if let BinaryOperator::Custom(op) = &expr.op
            && (op == EITHER_COLUMN || op == FIRST_COLUMN)
        {
            return Ok(PlannerResult::Planned(merged(
                expr.left,
                expr.right,
                op == EITHER_COLUMN,
                schema,
            )));
        }
        if matches!(&expr.op, BinaryOperator::Custom(op) if op == NAMED) {
            return Ok(PlannerResult::Planned(match (expr.left, expr.right) {
                (converted @ Expr::ScalarFunction(_), Expr::Literal(name, _)) => {
                    converted.alias(name.to_string())
                }
                (column, _) => column,
            }));
        }
        let Some(symbol) = function(&expr.op) else { return Ok(PlannerResult::Original(expr)) };
        let operands = (given(&expr.left, schema), given(&expr.right, schema));
        let (Some(left), Some(right)) = operands else { return Ok(PlannerResult::Original(expr)) };
        match chosen(symbol, left, right)? {
            Some(name) => planned(name, vec![expr.left.clone(), expr.right.clone()], expr),
            None => Ok(PlannerResult::Original(expr)),
        }
    }

    /// `a[1]`, `a[2:3]`
    fn plan_field_access(
        &self,
        expr: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let of = given(&expr.expr, schema).map(|given| given.pg_type);
        let (name, arguments) = match &expr.field_access {
            GetFieldAccess::ListIndex { key } if of == Some(PgType::Jsonb) => {
                ("jsonb_subscript", vec![key.as_ref().clone()])
            }
            GetFieldAccess::NamedStructField { name } if of == Some(PgType::Jsonb) => {
                ("jsonb_subscript", vec![Expr::Literal(name.clone(), None)])
            }
            GetFieldAccess::ListIndex { key } if of == Some(PgType::Name) => {
                ("name_subscript", vec![key.as_ref().clone()])
            }
            GetFieldAccess::ListIndex { key } => ("array_subscript", vec![key.as_ref().clone()]),
            GetFieldAccess::ListRange { start, stop, .. } => {
                ("array_part", vec![start.as_ref().clone(), stop.as_ref().clone()])
            }
            GetFieldAccess::NamedStructField { .. } => return Ok(PlannerResult::Original(expr)),
        };
        let arguments = std::iter::once(expr.expr.clone()).chain(arguments).collect();
        planned(name, arguments, expr)
    }

    fn plan_position(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        planned("position", args.clone(), args)
    }

    fn plan_extract(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        planned("extract", args.clone(), args)
    }

    fn plan_substring(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        planned("substring", args.clone(), args)
    }

    fn plan_overlay(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        planned("overlay", args.clone(), args)
    }
}

/// The planner of operators.
pub(crate) fn planner() -> Arc<dyn ExprPlanner> {
    Arc::new(Operators)
}
