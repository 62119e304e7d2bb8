//! Turns an expression of a table or domain into the text that the catalog stores.
//!
//! The text must mean the same in every session. It therefore names user types by their object ids,
//! and spells dates and times in a form that depends on neither `TimeZone` nor `DateStyle`.

use std::ops::ControlFlow;

use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::Expr;
use datafusion::sql::sqlparser::ast::{self, DataType, TimezoneInfo, Value};
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_parser::build;
use meridian_sql_parser::walk::{visit_expressions, visit_expressions_mut};
use meridian_sql_types::{BaseType, PgType, SqlError, text};

use super::Scope;
use super::analyze::cast;
use crate::error_mapping::sql_error;
use crate::expr::Routine;
use crate::expression_text::expression_text;
use crate::extension_names;
use crate::tree::Tree;

impl Scope {
    /// The stored text of an expression over these columns, which lose their qualifiers.
    pub(crate) fn stored_text(
        &self,
        expr: &ast::Expr,
        columns: &DFSchema,
    ) -> Result<String, SqlError> {
        self.frozen(expr, columns).map(expression_text)
    }

    /// The stored text of a trigger's WHEN, whose columns keep their qualifiers.
    pub(crate) fn stored_condition(
        &self,
        expr: &ast::Expr,
        table: &TableInfo,
    ) -> Result<String, SqlError> {
        if self.routines_in(expr).iter().any(|it| *it != Routine::TriggerDepth) {
            return Err(SqlError::unsupported(
                "a user function in the WHEN condition of a trigger is not supported",
            ));
        }
        self.refuse_row_casts(expr)?;
        let row = |alias| DFSchema::try_from_qualified_schema(alias, &codec::schema(table));
        let both =
            row("old").and_then(|old| old.join(&row("new")?)).map_err(|error| sql_error(&error))?;
        Ok(expression_text(self.freeze_all(expr.clone(), &both)))
    }

    /// The expression that [`Self::stored_text`] prints.
    pub(super) fn frozen(
        &self,
        expr: &ast::Expr,
        columns: &DFSchema,
    ) -> Result<ast::Expr, SqlError> {
        let is_refused = |it: &Routine| !matches!(it, Routine::NextValue | Routine::SetValue);
        if self.routines_in(expr).iter().any(is_refused) {
            return Err(SqlError::unsupported(
                "a user function in a default, a constraint, a generated column or an index is not supported",
            ));
        }
        self.refuse_row_casts(expr)?;
        let mut expr = expr.clone();
        let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
            if let ast::Expr::CompoundIdentifier(path) = expr {
                *expr = ast::Expr::Identifier(path[path.len() - 1].clone());
            }
            ControlFlow::Continue(())
        });
        Ok(self.freeze_all(expr, columns))
    }

    fn refuse_row_casts(&self, expr: &ast::Expr) -> Result<(), SqlError> {
        let found = visit_expressions(expr, |expr| match expr {
            ast::Expr::Cast { data_type, .. } if self.row_type(data_type).is_some() => {
                let message =
                    "a cast to a row type in a table's or domain's definition is not supported";
                ControlFlow::Break(SqlError::unsupported(message))
            }
            _ => ControlFlow::Continue(()),
        });
        found.break_value().map_or(Ok(()), Err)
    }

    fn freeze_all(&self, mut expr: ast::Expr, columns: &DFSchema) -> ast::Expr {
        let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
            match expr {
                ast::Expr::TypedString(typed) => {
                    if let Ok(pg_type) = PgType::from_sql(&typed.data_type) {
                        self.freeze(&mut typed.value.value, pg_type);
                    }
                }
                ast::Expr::Cast { expr, data_type, .. } => {
                    if let Ok(pg_type) = self.type_named(data_type) {
                        self.freeze_literal(expr, pg_type);
                    }
                    if let Some(own) = self.user_type(data_type) {
                        *data_type = build::user_type(own.oid());
                    }
                }
                ast::Expr::Function(call) => {
                    extension_names::resolve(&self.snapshot, &self.search_path, &mut call.name);
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        self.freeze_untyped(&mut expr, columns);
        expr
    }

    /// Respells an expression that is only a literal, for a value of this type.
    pub(crate) fn freeze_literal(&self, expr: &mut ast::Expr, pg_type: PgType) {
        match expr {
            ast::Expr::Nested(inner) => self.freeze_literal(inner, pg_type),
            ast::Expr::Value(literal) => self.freeze(&mut literal.value, pg_type),
            _ => {}
        }
    }

    fn freeze(&self, literal: &mut Value, pg_type: PgType) {
        if let Some(text) = self.spelled_out(literal, pg_type) {
            *literal = Value::SingleQuotedString(text);
        }
    }

    /// The ISO form of a literal, if it is a valid date or time of this type, or an array of them.
    fn spelled_out(&self, literal: &Value, pg_type: PgType) -> Option<String> {
        let pg_type = pg_type.without_modifier();
        let is_time =
            matches!(pg_type.base(), BaseType::Date | BaseType::Timestamp | BaseType::Timestamptz);
        let written = literal.clone().into_string().filter(|_| is_time)?;
        Some(codec::display(&text::parse(pg_type, &written, &self.format).ok()?, pg_type))
    }

    /// Respells the literals that get their type from their context. The planner decides that type:
    /// it is the one whose explicit cast leaves the planned expression as it is.
    fn freeze_untyped(&self, expr: &mut ast::Expr, columns: &DFSchema) {
        // Only casts are folded. Any other simplification could remove the literal.
        let fold_cast = |expr: Expr| match &expr {
            Expr::Cast(cast) if cast.expr.as_literal().is_some() => {
                self.simplified(expr, columns).map(Transformed::yes)
            }
            Expr::ScalarFunction(call)
                if call.name() == cast::NAME
                    && call.args.iter().all(|it| it.as_literal().is_some()) =>
            {
                self.simplified(expr, columns).map(Transformed::yes)
            }
            _ => Ok(Transformed::no(expr)),
        };
        let planned = |expr: &ast::Expr| -> Option<Expr> {
            let analyzed = self.analyzed(expr.clone(), columns, &[]).ok()?;
            Some(analyzed.rewrite_up(fold_cast).ok()?.data)
        };
        let mut literals = Vec::new();
        for_each_untyped(expr, |literal| literals.push(literal.clone()));
        let mut original = None;
        for (place, literal) in literals.iter().enumerate() {
            let ast::Expr::Value(literal) = literal else { continue };
            for data_type in time_types() {
                let pg_type = PgType::from_sql(&data_type).ok();
                let Some(text) = pg_type.and_then(|it| self.spelled_out(&literal.value, it)) else {
                    continue;
                };
                let Some(original) = original.get_or_insert_with(|| planned(expr)) else { return };
                let plain = build::string(&text);
                let typed = build::cast(plain.clone(), data_type);
                let [typed, plain] = [typed, plain].map(|new| replaced(expr, place, &new));
                if [&typed, &plain].into_iter().all(|it| planned(it).as_ref() == Some(original)) {
                    *expr = plain;
                    break;
                }
            }
        }
    }
}

/// `timestamptz` comes first, because constants of the other types can be converted to it.
fn time_types() -> impl Iterator<Item = DataType> {
    let zones = [TimezoneInfo::Tz, TimezoneInfo::None].map(|zone| DataType::Timestamp(None, zone));
    zones.into_iter().chain([DataType::Date]).flat_map(|element| {
        let array = ast::ArrayElemTypeDef::SquareBracket(Box::new(element.clone()), None);
        [element, DataType::Array(array)]
    })
}

/// Visits the literals that are not the operand of a cast.
fn for_each_untyped(expr: &mut ast::Expr, visit: impl FnMut(&mut ast::Expr)) {
    struct Untyped<F> {
        visit: F,
        is_cast: bool,
    }
    impl<F: FnMut(&mut ast::Expr)> ast::VisitorMut for Untyped<F> {
        type Break = ();

        fn pre_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
            if !matches!(expr, ast::Expr::Value(_) | ast::Expr::Nested(_)) {
                self.is_cast = matches!(expr, ast::Expr::Cast { .. });
            }
            ControlFlow::Continue(())
        }

        fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
            if !std::mem::take(&mut self.is_cast) && matches!(expr, ast::Expr::Value(_)) {
                (self.visit)(expr);
            }
            ControlFlow::Continue(())
        }
    }
    let _ =
        meridian_sql_parser::walk::WalkMut::walk_mut(expr, &mut Untyped { visit, is_cast: false });
}

/// An expression with another one in place of the untyped literal with this number.
fn replaced(expr: &ast::Expr, place: usize, new: &ast::Expr) -> ast::Expr {
    let (mut expr, mut places) = (expr.clone(), 0..);
    for_each_untyped(&mut expr, |literal| {
        if places.next() == Some(place) {
            literal.clone_from(new);
        }
    });
    expr
}
