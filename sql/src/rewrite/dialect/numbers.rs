//! Types numeric literals as PostgreSQL does: `integer` if the value fits, else `bigint`, else
//! `numeric`.
//!
//! DataFusion makes every integer literal a `bigint`, so a smaller one gets a cast, which planning
//! removes. Column positions and the numbers of LIMIT stay unchanged. They are marked with the
//! parser's `long` flag, which PostgreSQL does not use.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    CastKind, DataType, Expr, Function, GroupByExpr, LimitClause, NamedWindowDefinition,
    NamedWindowExpr, OrderByKind, Query, Select, UnaryOperator, Value, VisitMut, VisitorMut,
    WindowFrameBound, WindowSpec, WindowType,
};
use meridian_sql_parser::build;
use meridian_sql_parser::walk::WalkMut;
use meridian_sql_types::PgType;

/// Gives the numbers of a statement, or of a part of one, their types.
pub(super) fn typed<V: VisitMut>(part: &mut V) {
    let _: ControlFlow<()> = part.walk_mut(&mut Numbers);
}

struct Numbers;

fn keep(expr: &mut Expr) {
    mark(expr, true);
}

fn mark(expr: &mut Expr, kept: bool) {
    if let Expr::Value(value) = expr
        && let Value::Number(_, long) = &mut value.value
    {
        *long = kept;
    }
}

/// Marks the numbers of `ROWS 2 PRECEDING`, which planning wants to see without a mark.
fn mark_frame(window: &mut WindowSpec, kept: bool) {
    let Some(frame) = &mut window.window_frame else { return };
    for bound in [Some(&mut frame.start_bound), frame.end_bound.as_mut()].into_iter().flatten() {
        if let WindowFrameBound::Preceding(Some(rows)) | WindowFrameBound::Following(Some(rows)) =
            bound
        {
            mark(rows, kept);
        }
    }
}

fn mark_windows(select: &mut Select, kept: bool) {
    for NamedWindowDefinition(_, window) in &mut select.named_window {
        if let NamedWindowExpr::WindowSpec(window) = window {
            mark_frame(window, kept);
        }
    }
}

fn cast(expr: &mut Expr, data_type: DataType) {
    let inner = Box::new(std::mem::replace(expr, Expr::value(Value::Null)));
    let (kind, format) = (CastKind::DoubleColon, None);
    *expr = Expr::Cast { kind, expr: inner, data_type, format };
}

/// A number that becomes a real is read as one: as a numeric it may have too many digits.
fn real(expr: &mut Expr, data_type: &DataType) {
    if let Expr::Value(value) = expr
        && let Value::Number(digits, _) = &value.value
        && matches!(PgType::from_sql(data_type), Ok(PgType::Float4 | PgType::Float8))
    {
        *expr = Expr::value(Value::SingleQuotedString(digits.replace('_', "")));
    }
}

/// A literal with its sign.
fn settle(expr: &mut Expr, sign: &str) {
    let literal = match &mut *expr {
        Expr::UnaryOp { expr, .. } => expr.as_mut(),
        other => other,
    };
    let Expr::Value(value) = literal else { return };
    let Value::Number(digits, long @ false) = &mut value.value else { return };
    let written = format!("{sign}{}", digits.replace('_', ""));
    *long = true;
    if written.parse::<i32>().is_ok() {
        cast(expr, DataType::Int4(None));
    } else if written.parse::<i64>().is_err()
        && (!written.contains('.') || written.contains(['e', 'E']))
    {
        *expr = Expr::value(Value::SingleQuotedString(written));
        cast(expr, DataType::Numeric(datafusion::sql::sqlparser::ast::ExactNumberInfo::None));
    }
}

impl VisitorMut for Numbers {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &mut query.limit_clause {
            limit.iter_mut().for_each(keep);
            offset.iter_mut().for_each(|offset| keep(&mut offset.value));
        }
        if let Some(order) = &mut query.order_by
            && let OrderByKind::Expressions(by) = &mut order.kind
        {
            by.iter_mut().for_each(|by| keep(&mut by.expr));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if let GroupByExpr::Expressions(by, _) = &mut select.group_by {
            by.iter_mut().for_each(keep);
        }
        mark_windows(select, true);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        mark_windows(select, false);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Cast { expr: inner, data_type, .. } = expr {
            real(inner, data_type);
        }
        if matches!(expr, Expr::UnaryOp { op: UnaryOperator::Minus, .. }) {
            settle(expr, "-");
        }
        if let Expr::Function(Function { over: Some(WindowType::WindowSpec(window)), .. }) = expr {
            mark_frame(window, true);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if matches!(expr, Expr::Value(_)) {
            settle(expr, "");
        }
        if let Expr::Function(Function { over: Some(WindowType::WindowSpec(window)), .. }) = expr {
            mark_frame(window, false);
        }
        // Planning takes a row in brackets only if it begins with a bare literal.
        if let Expr::Tuple(items) = expr {
            *expr = build::call("row", std::mem::take(items));
        }
        // DataFusion plans the elements of ARRAY[...] without parameter types and outer columns.
        if let Expr::Array(array) = expr
            && !array.elem.is_empty()
        {
            *expr = build::call("make_array", std::mem::take(&mut array.elem));
        }
        ControlFlow::Continue(())
    }
}
