//! Rows in comparisons, `(a, b) = (c, d)`, which DataFusion compares column by column only.

use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CaseWhen, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Query,
    SelectItem, UnaryOperator, Value,
};
use meridian_sql_parser::build;

/// The columns of `(a, b)` or `ROW(a, b)`.
pub(super) fn items(expr: &Expr) -> Option<Vec<Expr>> {
    match expr {
        Expr::Tuple(items) => Some(items.clone()),
        Expr::Nested(inner) => items(inner),
        Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("row") => {
            let FunctionArguments::List(list) = &call.args else { return None };
            let item = |arg: &FunctionArg| match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
                _ => None,
            };
            list.args.iter().map(item).collect()
        }
        _ => None,
    }
}

/// Turns `ROW(a, b)` into a record whose fields have PostgreSQL's names.
pub(crate) fn name_fields(expr: &mut Expr) {
    if matches!(expr, Expr::Function(_))
        && let Some(items) = items(expr)
    {
        let named = items.into_iter().enumerate().flat_map(|(at, item)| {
            [Expr::value(Value::SingleQuotedString(format!("f{}", at + 1))), item]
        });
        *expr = build::call("record_of", named.collect());
    }
}

pub(super) fn is_row(expr: &Expr) -> bool {
    items(expr).is_some()
}

/// Conditions as a tree that isn't deep.
fn joined(mut conditions: Vec<Expr>, with: &BinaryOperator) -> Option<Expr> {
    let half = conditions.split_off(conditions.len().div_ceil(2));
    if half.is_empty() {
        return conditions.pop().map(|only| Expr::Nested(Box::new(only)));
    }
    let (left, right) = (Box::new(joined(conditions, with)?), Box::new(joined(half, with)?));
    Some(Expr::Nested(Box::new(Expr::BinaryOp { left, op: with.clone(), right })))
}

fn pair(left: &Expr, op: BinaryOperator, right: &Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left.clone()), op, right: Box::new(right.clone()) }
}

fn not(expr: Expr) -> Expr {
    Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(Expr::Nested(Box::new(expr))) }
}

/// The columns of two rows that have as many.
fn both(left: &Expr, right: &Expr) -> Option<(Vec<Expr>, Vec<Expr>)> {
    let (left, right) = (items(left)?, items(right)?);
    (left.len() == right.len() && !left.is_empty()).then_some((left, right))
}

/// A comparison of two rows as one of their columns.
pub(super) fn compared(left: &Expr, op: &BinaryOperator, right: &Expr) -> Option<Expr> {
    use BinaryOperator as Op;
    if !matches!(op, Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq) {
        return None;
    }
    let (left, right) = both(left, right)?;
    let pairs = left.iter().zip(&right);
    match op {
        Op::Eq => joined(pairs.map(|(a, b)| pair(a, Op::Eq, b)).collect(), &Op::And),
        Op::NotEq => joined(pairs.map(|(a, b)| pair(a, Op::NotEq, b)).collect(), &Op::Or),
        op => {
            let strictly = if matches!(op, Op::Lt | Op::LtEq) { Op::Lt } else { Op::Gt };
            let mut pairs = pairs.rev();
            let last = pairs.next().map(|(a, b)| pair(a, op.clone(), b));
            pairs.fold(last, |rest, (a, b)| {
                let equal = joined(vec![pair(a, Op::Eq, b), rest?], &Op::And)?;
                joined(vec![pair(a, strictly.clone(), b), equal], &Op::Or)
            })
        }
    }
}

/// `(a, b) IN ((1, 2), (3, 4))`
pub(super) fn in_list(row: &Expr, list: &[Expr], negated: bool) -> Option<Expr> {
    let each = list.iter().map(|other| compared(row, &BinaryOperator::Eq, other));
    let any = joined(each.collect::<Option<_>>()?, &BinaryOperator::Or)?;
    Some(if negated { not(any) } else { any })
}

/// `(a, b) IN (SELECT ...)` among the conditions of WHERE, where unknown is as good as false: a subquery
/// that finds the row.
pub(super) fn in_subqueries(condition: &mut Expr) {
    match condition {
        Expr::Nested(inner) => in_subqueries(inner),
        Expr::BinaryOp { left, op: BinaryOperator::And | BinaryOperator::Or, right } => {
            in_subqueries(left);
            in_subqueries(right);
        }
        Expr::InSubquery { expr, subquery, negated } => {
            if let Some(exists) = items(expr).and_then(|row| found_in(&row, subquery, *negated)) {
                *condition = exists;
            }
        }
        _ => {}
    }
}

/// `(a, b) IN (SELECT ...)` anywhere else: unknown if no row is equal but one may be.
pub(super) fn in_subquery(row: &Expr, subquery: &Query, negated: bool) -> Option<Expr> {
    let row = items(row)?;
    let truth = |value| Expr::value(Value::Boolean(value));
    let conditions = vec![
        CaseWhen { condition: found_in(&row, subquery, false)?, result: truth(!negated) },
        CaseWhen { condition: found_in(&row, subquery, true)?, result: truth(negated) },
    ];
    let (case_token, end_token) = (AttachedToken::empty(), AttachedToken::empty());
    Some(Expr::Case { case_token, end_token, operand: None, conditions, else_result: None })
}

/// The condition that `row IN (subquery)` is true, or that `row NOT IN (subquery)` is.
fn found_in(row: &[Expr], subquery: &Query, negated: bool) -> Option<Expr> {
    let name = |place: usize| Ident::with_quote('"', format!("\u{5}{place}"));
    let equal = row.iter().enumerate();
    let equal =
        equal.map(|(place, item)| pair(&Expr::Identifier(name(place)), BinaryOperator::Eq, item));
    let mut equal = joined(equal.collect(), &BinaryOperator::And)?;
    // A row that may be equal is not known to be missing.
    if negated {
        equal = Expr::IsNotFalse(Box::new(equal));
    }
    let alias = build::alias(Ident::with_quote('"', "\u{5}"), (0..row.len()).map(name));
    let found = build::from(build::derived(subquery.clone(), alias));
    let exists = build::select(vec![SelectItem::UnnamedExpr(build::number(1))], found, Some(equal));
    Some(Expr::Exists { subquery: Box::new(exists), negated })
}
