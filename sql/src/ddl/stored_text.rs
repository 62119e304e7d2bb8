//! Finds and renames columns in the stored text of checks, generated columns and indexes.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{CatalogSnapshot, ComputedIndex};
use meridian_sql_parser::walk::{visit_expressions, visit_expressions_mut};
use meridian_sql_parser::{build, fold, quote_identifier};

use crate::expression_text::expression_text;

pub(super) fn has_column(expr: &ast::Expr, column: &str) -> bool {
    let found = visit_expressions(expr, |expr| match build::column_name(expr) {
        Some(name) if name == column => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

pub(super) fn mentions(snapshot: &CatalogSnapshot, text: &str, column: &str) -> bool {
    snapshot.expression(text).is_ok_and(|expr| has_column(&expr, column))
}

pub(super) fn rename(snapshot: &CatalogSnapshot, text: &mut String, from: &str, to: &str) {
    let Some(mut expr) = snapshot.expression(text).ok().filter(|it| has_column(it, from)) else {
        return;
    };
    let to = if quote_identifier(to) == to { ast::Ident::new(to) } else { build::quoted(to) };
    let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
        if build::column_name(expr).is_some_and(|name| name == from) {
            *expr = match &*expr {
                // The condition of a trigger has two rows.
                ast::Expr::CompoundIdentifier(path)
                    if matches!(fold(&path[0]).as_str(), "old" | "new") =>
                {
                    ast::Expr::CompoundIdentifier(vec![path[0].clone(), to.clone()])
                }
                _ => ast::Expr::Identifier(to.clone()),
            };
        }
        ControlFlow::Continue(())
    });
    *text = expression_text(expr);
}

/// The expressions and the predicate of an index.
pub(super) fn of_index(index: &ComputedIndex) -> impl Iterator<Item = &str> {
    index.expressions.iter().map(|(_, text)| text.as_str()).chain(index.predicate.as_deref())
}
