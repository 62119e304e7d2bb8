//! Small differences between PostgreSQL's SQL and DataFusion's, settled in the parsed statement.

mod averages;
mod calls;
mod numbers;
mod order;
mod rows;
mod tables;
mod values;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Fetch, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, GroupByExpr, Interval, LimitClause, ObjectName, Query, Select, SetExpr,
    TableFactor, Value, VisitMut, VisitorMut,
};

pub(super) use order::by_number;

use super::common::TYPED;
use super::names::{name_branches, name_inner_columns, name_value};
use crate::error::SqlError;
use crate::pg_catalog::build;

/// Rewrites a query in place.
///
/// # Errors
/// `42702` if ORDER BY names two columns.
pub(crate) fn rewrite(query: &mut Query) -> Result<(), SqlError> {
    match query.visit(&mut Expressions) {
        ControlFlow::Break(error) => Err(error),
        ControlFlow::Continue(()) => Ok(()),
    }
}

/// Rewrites what stands in FROM, when the catalogs' rules have seen it.
pub(crate) fn rewrite_tables(query: &mut Query) {
    let _: ControlFlow<()> = query.visit(&mut tables::Tables);
}

/// The same for an expression that stands alone.
pub(crate) fn rewrite_expression(expression: &mut Expr) {
    let _: ControlFlow<SqlError> = expression.visit(&mut Expressions);
    numbers::typed(expression);
}

/// Gives the numbers of a query their types, when all else is rewritten.
pub(crate) fn type_numbers(query: &mut Query) {
    numbers::typed(query);
}

/// The columns of VALUES, also of those that UNION and the like combine.
fn type_values(body: &mut SetExpr) {
    match body {
        SetExpr::Values(rows) => {
            values::typed(rows);
            if let Some(union) = values::as_union(rows) {
                *body = union;
            }
        }
        SetExpr::SetOperation { left, right, .. } => {
            type_values(left);
            type_values(right);
        }
        _ => {}
    }
}

fn is_called(name: &ObjectName, wanted: &str) -> bool {
    name.to_string().eq_ignore_ascii_case(wanted)
}

/// The functions whose answer is one of their arguments.
fn has_parts_type(name: &ObjectName) -> bool {
    ["coalesce", "greatest", "least", "nullif"].iter().any(|wanted| is_called(name, wanted))
}

/// Has the planner look at an expression's type ([`TYPED`]).
fn typed(expr: &mut Expr) {
    let left = Box::new(build::take(expr));
    let right = Box::new(Expr::value(Value::Null));
    *expr = Expr::BinaryOp { left, op: BinaryOperator::Custom(TYPED.to_owned()), right };
}

/// In a query with GROUP BY, `x` and `x::text` have one name for DataFusion, unless the cast is in a call; and
/// so have subqueries that answer columns of one name.
fn tell_casts_apart(query: &mut Query) {
    struct Casts;
    impl VisitorMut for Casts {
        type Break = ();

        fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
            if matches!(expr, Expr::Cast { .. }) {
                typed(expr);
            }
            if let Expr::Subquery(query) = expr {
                name_value(query);
            }
            ControlFlow::Continue(())
        }
    }
    let SetExpr::Select(select) = query.body.as_mut() else { return };
    let GroupByExpr::Expressions(by, _) = &mut select.group_by else { return };
    if by.is_empty() {
        return;
    }
    let _ = by.visit(&mut Casts);
    let _ = select.projection.visit(&mut Casts);
    let _ = select.having.visit(&mut Casts);
    let _ = query.order_by.visit(&mut Casts);
}

/// `sum(1)` and `sum(1::bigint)` have one name for DataFusion, too.
fn tell_constants_apart(call: &mut Function) {
    let summarizes = ["avg", "count", "max", "min", "sum"];
    let FunctionArguments::List(list) = &mut call.args else { return };
    if !summarizes.iter().any(|wanted| is_called(&call.name, wanted)) {
        return;
    }
    for argument in &mut list.args {
        if let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = argument
            && matches!(expr, Expr::Cast { expr: inner, .. } if is_constant(inner))
        {
            typed(expr);
        }
    }
}

fn is_constant(expr: &Expr) -> bool {
    match expr {
        Expr::Value(_) | Expr::TypedString(_) | Expr::Interval(_) => true,
        Expr::Nested(inner)
        | Expr::Cast { expr: inner, .. }
        | Expr::UnaryOp { expr: inner, .. } => is_constant(inner),
        _ => false,
    }
}

/// What is written otherwise for DataFusion.
struct Expressions;

impl VisitorMut for Expressions {
    type Break = SqlError;

    /// FETCH FIRST is LIMIT.
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        type_values(&mut query.body);
        name_branches(&mut query.body, true);
        tell_casts_apart(query);
        by_number(query)?;
        for table in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            name_inner_columns(&mut table.query);
        }
        let Some(Fetch { with_ties: false, percent: false, quantity }) = &query.fetch else {
            return ControlFlow::Continue(());
        };
        let rows = quantity.clone().unwrap_or_else(|| build::number(1));
        match &mut query.limit_clause {
            None => {
                let (limit, offset, limit_by) = (Some(rows), None, Vec::new());
                query.limit_clause = Some(LimitClause::LimitOffset { limit, offset, limit_by });
            }
            Some(LimitClause::LimitOffset { limit: limit @ None, .. }) => *limit = Some(rows),
            Some(_) => return ControlFlow::Continue(()),
        }
        query.fetch = None;
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        calls::name_columns(select);
        averages::name_columns(select);
        if let Some(condition) = &mut select.selection {
            rows::in_subqueries(condition);
        }
        ControlFlow::Continue(())
    }

    /// The columns of a query in FROM have PostgreSQL's names, which others may use.
    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        if let TableFactor::Derived { subquery, .. } = factor {
            name_inner_columns(subquery);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        match expr {
            Expr::AnyOp { compare_op: BinaryOperator::Eq, .. }
            | Expr::AllOp { compare_op: BinaryOperator::NotEq, .. } => in_array(expr),
            Expr::AtTimeZone { timestamp, time_zone } => {
                let arguments = vec![time_zone.as_ref().clone(), timestamp.as_ref().clone()];
                *expr = build::call("timezone", arguments);
            }
            // PostgreSQL's form of an interval.
            Expr::Interval(Interval { value, leading_field: None, .. })
                if matches!(value.as_ref(), Expr::Value(_)) =>
            {
                *expr = Expr::Cast {
                    kind: CastKind::DoubleColon,
                    expr: value.clone(),
                    data_type: DataType::Interval { fields: None, precision: None },
                    array: false,
                    format: None,
                };
            }
            Expr::SimilarTo { negated, expr: text, pattern, escape_char } => {
                let op = if *negated {
                    BinaryOperator::PGRegexNotMatch
                } else {
                    BinaryOperator::PGRegexMatch
                };
                let mut arguments = vec![pattern.as_ref().clone()];
                arguments.extend(escape_char.clone().map(Expr::Value));
                let right = Box::new(build::call("similar_to_escape", arguments));
                *expr = Expr::BinaryOp { left: text.clone(), op, right };
            }
            Expr::UnaryOp { op, expr: inner } => {
                if let Some(call) = calls::unary(*op, inner) {
                    *expr = call;
                }
            }
            Expr::BinaryOp { left, op: BinaryOperator::PGStartsWith, right } => {
                let arguments = vec![build::take(left), build::take(right)];
                *expr = build::call("starts_with", arguments);
            }
            Expr::BinaryOp { left, op: BinaryOperator::Overlaps, right } => {
                if let (Some(mut periods), Some(other)) = (rows::items(left), rows::items(right)) {
                    periods.extend(other);
                    *expr = build::call("overlaps", periods);
                }
            }
            Expr::BinaryOp { left, op, right } => {
                if let Some(compared) = rows::compared(left, op, right) {
                    *expr = compared;
                }
            }
            Expr::IsNull(inner) | Expr::IsNotNull(inner) if rows::is_row(inner) => {
                rows::tested(expr);
            }
            Expr::InList { expr: inner, list, negated } => {
                if let Some(found) = rows::in_list(inner, list, *negated) {
                    *expr = found;
                }
            }
            // Until today, at midnight.
            Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("age") => {
                if let FunctionArguments::List(list) = &mut call.args
                    && list.args.len() == 1
                {
                    let today = build::call("current_date", Vec::new());
                    list.args.insert(0, FunctionArg::Unnamed(FunctionArgExpr::Expr(today)));
                }
            }
            Expr::Case { .. } => typed(expr),
            Expr::Function(call) if has_parts_type(&call.name) => typed(expr),
            Expr::Function(call) if call.over.is_some() && is_called(&call.name, "ntile") => {
                *expr = Expr::Cast {
                    kind: CastKind::DoubleColon,
                    expr: Box::new(build::take(expr)),
                    data_type: DataType::Integer(None),
                    array: false,
                    format: None,
                };
            }
            Expr::Function(call) => {
                tell_constants_apart(call);
                let other = averages::rewritten(call)
                    .or_else(|| calls::rewritten(call))
                    .or_else(|| tables::taken_apart(call));
                if let Some(other) = other {
                    *expr = other;
                }
            }
            Expr::CompoundFieldAccess { access_chain, .. } => {
                access_chain.iter_mut().for_each(calls::bounded);
            }
            _ => {
                if let Some(quantified) = quantified(expr) {
                    *expr = quantified;
                }
            }
        }
        ControlFlow::Continue(())
    }
}

/// `x < ANY (y)`, `x > ALL (y)`, `x LIKE ANY (y)` and their kin.
fn quantified(expr: &Expr) -> Option<Expr> {
    let (name, op, left, right) = match expr {
        Expr::AnyOp { left, compare_op, right, .. } => ("any_of", compare_op.clone(), left, right),
        Expr::AllOp { left, compare_op, right } => ("all_of", compare_op.clone(), left, right),
        Expr::Like { negated, any: true, expr: text, pattern, escape_char: None } => {
            let op = match negated {
                true => BinaryOperator::PGNotLikeMatch,
                false => BinaryOperator::PGLikeMatch,
            };
            ("any_of", op, text, pattern)
        }
        Expr::ILike { negated, any: true, expr: text, pattern, escape_char: None } => {
            let op = match negated {
                true => BinaryOperator::PGNotILikeMatch,
                false => BinaryOperator::PGILikeMatch,
            };
            ("any_of", op, text, pattern)
        }
        _ => return None,
    };
    calls::quantified(name, &op, left, right)
}

/// `x = ANY (ARRAY[...])` and `x <> ALL (ARRAY[...])` as a list, in which NULLs are minded, and which reads by key.
fn in_array(expr: &mut Expr) {
    let (left, right, negated) = match expr {
        Expr::AnyOp { left, right, .. } => (left, right, false),
        Expr::AllOp { left, right, .. } => (left, right, true),
        _ => return,
    };
    if let Expr::Array(array) = right.as_mut()
        && !array.elem.is_empty()
    {
        let list = std::mem::take(&mut array.elem);
        *expr = Expr::InList { expr: Box::new(build::take(left)), list, negated };
    }
}
