//! The target of ON CONFLICT, as the grammar leaves it in a parsed INSERT.

use datafusion::sql::sqlparser::ast::{Expr, Ident, SelectItem, SetExpr};
use meridian_sql_types::SqlError;

use crate::grammar::conflict_target::MARK;
use crate::parse::parse_query;

/// The expressions and the predicate of a conflict target.
///
/// # Errors
/// `42601` if it has something else than expressions.
pub fn read(names: &[Ident]) -> Result<(Vec<Expr>, Option<Expr>), SqlError> {
    let query = match names {
        [name] if name.value.starts_with(MARK) => parse_query(&name.value[1..])?,
        _ => return Ok((names.iter().cloned().map(Expr::Identifier).collect(), None)),
    };
    let invalid = || SqlError::syntax("syntax error in the target of ON CONFLICT");
    let SetExpr::Select(select) = *query.body else { return Err(invalid()) };
    let expression = |item| match item {
        SelectItem::UnnamedExpr(expr) => Ok(expr),
        _ => Err(invalid()),
    };
    Ok((select.projection.into_iter().map(expression).collect::<Result<_, _>>()?, select.selection))
}
