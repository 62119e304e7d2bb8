//! Window definitions: named windows are written out, and frame offsets become plain constants.
//!
//! DataFusion ignores the window that a definition builds on, as in `OVER (w ORDER BY x)`, and looks
//! for named windows only in the select list.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, Function, Ident, NamedWindowDefinition, NamedWindowExpr, Query, Select, UnaryOperator,
    Value, VisitMut, VisitorMut, WindowFrameBound, WindowSpec, WindowType,
};
use meridian_sql_parser::fold;
use meridian_sql_parser::grammar::frame_exclusion::Exclusion;
use meridian_sql_parser::walk::WalkMut;
use meridian_sql_types::{SqlError, SqlState};

/// Writes out the named windows of a SELECT in some of its clauses.
pub(super) struct Named {
    windows: Vec<(String, WindowSpec)>,
    /// How many subqueries deep the visit is. They have their own windows.
    depth: usize,
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::WINDOWING_ERROR, message)
}

impl Named {
    pub(super) fn of(select: &Select) -> Result<Self, SqlError> {
        let mut named = Self { windows: Vec::new(), depth: 0 };
        for NamedWindowDefinition(name, window) in &select.named_window {
            let name = fold(name);
            if named.windows.iter().any(|(known, _)| *known == name) {
                return Err(invalid(format!("window \"{name}\" is already defined")));
            }
            let window = match window {
                NamedWindowExpr::NamedWindow(other) => named.find(other)?.clone(),
                NamedWindowExpr::WindowSpec(window) => named.extended(window.clone())?,
            };
            named.windows.push((name, window));
        }
        Ok(named)
    }

    pub(super) fn write_out(&mut self, clause: &mut impl VisitMut) -> Result<(), SqlError> {
        clause.walk_mut(self).break_value().map_or(Ok(()), Err)
    }

    fn find(&self, name: &Ident) -> Result<&WindowSpec, SqlError> {
        let name = fold(name);
        let found = self.windows.iter().find(|(known, _)| *known == name);
        found.map(|(_, window)| window).ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_OBJECT, format!("window \"{name}\" does not exist"))
        })
    }

    /// A definition with the clauses of the window that it builds on.
    fn extended(&self, mut window: WindowSpec) -> Result<WindowSpec, SqlError> {
        let Some(name) = window.window_name.take() else { return Ok(window) };
        let (base, name) = (self.find(&name)?, fold(&name));
        let is_exclusion =
            |key| constant_text(key).is_some_and(|it| Exclusion::of_key(&it).is_some());
        if !window.partition_by.iter().all(is_exclusion) {
            return Err(invalid(format!(
                "cannot override PARTITION BY clause of window \"{name}\""
            )));
        }
        if !window.order_by.is_empty() && !base.order_by.is_empty() {
            return Err(invalid(format!("cannot override ORDER BY clause of window \"{name}\"")));
        }
        if base.window_frame.is_some() {
            let message = format!("cannot copy window \"{name}\" because it has a frame clause");
            return Err(invalid(message));
        }
        window.partition_by.extend_from_slice(&base.partition_by);
        window.order_by.extend_from_slice(&base.order_by);
        Ok(window)
    }
}

impl VisitorMut for Named {
    type Break = SqlError;

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let (0, Expr::Function(Function { over: Some(over), .. })) = (self.depth, expr) {
            let window = match over {
                WindowType::NamedWindow(name) => self.find(name).cloned(),
                WindowType::WindowSpec(window) => self.extended(window.clone()),
            };
            match window {
                Ok(window) => *over = WindowType::WindowSpec(with_plain_offsets(window)),
                Err(error) => return ControlFlow::Break(error),
            }
        }
        ControlFlow::Continue(())
    }
}

/// DataFusion takes the text of a number as an offset, and `windows` reads that text
/// as the type that the frame needs.
fn with_plain_offsets(mut window: WindowSpec) -> WindowSpec {
    let bounds = window.window_frame.iter_mut();
    for bound in bounds.flat_map(|it| std::iter::once(&mut it.start_bound).chain(&mut it.end_bound))
    {
        if let WindowFrameBound::Preceding(Some(offset)) | WindowFrameBound::Following(Some(offset)) =
            bound
            && let Some(text) = constant_text(offset)
        {
            **offset = Expr::value(Value::Number(text, false));
        }
    }
    window
}

fn constant_text(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Value(value) => match &value.value {
            Value::Number(text, _) | Value::SingleQuotedString(text) => Some(text.clone()),
            _ => None,
        },
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => constant_text(inner),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => {
            Some(format!("-{}", constant_text(expr)?))
        }
        Expr::Interval(interval) if interval.last_field.is_none() => {
            let unit = interval.leading_field.as_ref().map_or_default(ToString::to_string);
            Some(format!("{} {unit}", constant_text(&interval.value)?))
        }
        _ => None,
    }
}
