//! Output names that hide columns.
//!
//! In PostgreSQL, a name inside an expression of ORDER BY or HAVING means a column of FROM, or of an
//! outer query. DataFusion prefers the select list's alias of that name, so such an alias gets a
//! name that looks the same to the client and to no expression.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, OrderByKind, Query, Select, SelectItem, SetExpr, TableFactor,
    Visit,
};
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::visit_expressions;

use super::dialect::returns_sets;
use super::output_names::beside;

/// The items of a FROM clause.
pub(crate) fn factors(select: &Select) -> impl Iterator<Item = &TableFactor> {
    select.from.iter().flat_map(|from| {
        std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation))
    })
}

/// Renames the aliases of a query that hide a column which ORDER BY or HAVING names. `columns` is
/// asked for the columns in scope only if an alias could hide one. Returns whether any was renamed.
pub(super) fn unhide(query: &mut Query, columns: impl FnOnce(&Select) -> BTreeSet<String>) -> bool {
    let SetExpr::Select(select) = query.body.as_mut() else { return false };
    let mut keys: Vec<&mut Expr> = match query.order_by.as_mut().map(|order| &mut order.kind) {
        Some(OrderByKind::Expressions(order)) => order.iter_mut().map(|by| &mut by.expr).collect(),
        _ => Vec::new(),
    };
    let mut used = BTreeSet::new();
    add_names(&select.having, &mut used);
    // Below a set-returning function, DataFusion keeps the input columns beside the outputs.
    if returns_sets(&select.projection)
        && matches!(&select.group_by, GroupByExpr::Expressions(by, _) if by.is_empty())
    {
        add_names(&select.projection, &mut used);
    }
    for key in keys.iter().filter(|key| !matches!(key, Expr::Identifier(_))) {
        add_names(&**key, &mut used);
    }
    let mut hiding: BTreeSet<String> = select.projection.iter().filter_map(alias_of).collect();
    hiding.retain(|name| used.contains(name));
    if hiding.is_empty() {
        return false;
    }
    let columns = columns(select);
    hiding.retain(|name| columns.contains(name));
    let Select { projection, distinct, .. } = select.as_mut();
    if let Some(Distinct::On(on)) = distinct {
        keys.extend(on);
    }
    let aliases = projection.iter_mut().filter_map(|item| match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(alias),
        _ => None,
    });
    // A key that is nothing but a name does mean the alias.
    let bare = keys.into_iter().filter_map(|key| match key {
        Expr::Identifier(name) => Some(name),
        _ => None,
    });
    for name in aliases.chain(bare).filter(|name| hiding.contains(&fold(name))) {
        *name = beside(name);
    }
    !hiding.is_empty()
}

fn alias_of(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(fold(alias)),
        _ => None,
    }
}

fn add_names(part: &impl Visit, names: &mut BTreeSet<String>) {
    let _: ControlFlow<()> = visit_expressions(part, |expr| {
        match expr {
            Expr::Identifier(name) => names.extend([fold(name)]),
            Expr::CompoundIdentifier(path) => names.extend(path.last().map(fold)),
            _ => {}
        }
        ControlFlow::Continue(())
    });
}
