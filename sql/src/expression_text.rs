//! Prints an expression so that it parses to the same syntax tree.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::walk::visit_expressions_mut;

/// The text of an expression. sqlparser does not escape a double quote
/// in a name if it follows another one or a backslash, but leaves escaped ones as they are.
pub(crate) fn expression_text(mut expr: ast::Expr) -> String {
    let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
        let names = match expr {
            ast::Expr::Identifier(name) => std::slice::from_mut(name),
            ast::Expr::CompoundIdentifier(path) => path.as_mut_slice(),
            _ => &mut [],
        };
        for name in names.iter_mut().filter(|it| it.quote_style.is_some()) {
            name.value = name.value.replace('"', "\"\"");
        }
        ControlFlow::Continue(())
    });
    expr.to_string()
}
