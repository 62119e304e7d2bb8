//! Finds and renames columns in the stored text of checks, generated columns and indexes.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::ComputedIndex;
use meridian_sql_parser::walk::visit_expressions_mut;
use meridian_sql_parser::{fold, parse_expression, quote_identifier};

/// The text with another name for a column, if it has that column.
fn renamed(text: &str, from: &str, to: &str) -> Option<String> {
    let (mut expr, mut found) = (parse_expression(text).ok()?, false);
    let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
        let name = match expr {
            ast::Expr::Identifier(name) => Some(name),
            ast::Expr::CompoundIdentifier(path) => path.last_mut(),
            _ => None,
        };
        if let Some(name) = name.filter(|name| fold(name) == from) {
            found = true;
            *name = if quote_identifier(to) == to {
                ast::Ident::new(to)
            } else {
                ast::Ident::with_quote('"', to)
            };
        }
        ControlFlow::Continue(())
    });
    found.then(|| expr.to_string())
}

pub(super) fn mentions(text: &str, column: &str) -> bool {
    renamed(text, column, column).is_some()
}

pub(super) fn rename(text: &mut String, from: &str, to: &str) {
    if let Some(renamed) = renamed(text, from, to) {
        *text = renamed;
    }
}

/// The expressions and the predicate of an index.
pub(super) fn of_index(index: &ComputedIndex) -> impl Iterator<Item = &str> {
    index.expressions.iter().map(|(_, text)| text.as_str()).chain(index.predicate.as_deref())
}
