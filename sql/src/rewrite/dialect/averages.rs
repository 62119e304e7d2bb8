//! Rewrites `avg` as a sum divided by a count, with PostgreSQL's division.

use datafusion::sql::sqlparser::ast::{Expr, Function, Ident, ObjectName, Select, SelectItem};
use meridian_sql_parser::{build, fold};

use super::calls::count_rows;

fn is_average(function: &Function) -> bool {
    let parts: Option<Vec<_>> = function.name.0.iter().map(|part| part.as_ident()).collect();
    match parts.as_deref() {
        Some([name]) => fold(name) == "avg",
        Some([schema, name]) => fold(schema) == "pg_catalog" && fold(name) == "avg",
        _ => false,
    }
}

/// Has columns keep the name.
pub(super) fn name_columns(select: &mut Select) {
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr) = item
            && matches!(&*expr, Expr::Function(function) if is_average(function))
        {
            *item = SelectItem::ExprWithAlias { expr: build::take(expr), alias: Ident::new("avg") };
        }
    }
}

/// `avg(x)` with all that belongs to the call.
pub(super) fn rewritten(function: &Function) -> Option<Expr> {
    if !is_average(function) {
        return None;
    }
    let part = |name: &str| {
        let name = ObjectName::from(vec![Ident::new(name)]);
        let mut part = Function { name, ..function.clone() };
        count_rows(&mut part);
        Expr::Function(part)
    };
    Some(build::call("meridian_mean", vec![part("sum_for_avg"), part("count")]))
}
