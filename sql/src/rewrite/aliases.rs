//! Output names that hide columns.
//!
//! In PostgreSQL, a name inside an expression of ORDER BY or HAVING means a column of FROM, or of an
//! outer query. DataFusion prefers the select list's alias of that name, so such an alias gets a
//! name that looks the same to the client and to no expression.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, OrderBy, OrderByKind, Select, SelectItem, TableFactor, Visit,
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

/// The aliases whose names occur where they mean a column, if FROM or an outer query has one.
pub(super) fn possibly_hiding(select: &Select, order_by: Option<&OrderBy>) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    add_names(&select.having, &mut used);
    // Below a set-returning function, DataFusion keeps the input columns beside the outputs.
    if returns_sets(&select.projection)
        && matches!(&select.group_by, GroupByExpr::Expressions(by, _) if by.is_empty())
    {
        add_names(&select.projection, &mut used);
    }
    if let Some(OrderByKind::Expressions(keys)) = order_by.map(|order| &order.kind) {
        for key in keys.iter().filter(|key| !matches!(key.expr, Expr::Identifier(_))) {
            add_names(&key.expr, &mut used);
        }
    }
    select.projection.iter().filter_map(alias_of).filter(|name| used.contains(name)).collect()
}

/// Renames the aliases of a SELECT that hide a column which ORDER BY or HAVING names. `columns` is
/// asked for the columns in scope only if an alias could hide one. Returns whether any was renamed.
pub(super) fn unhide(
    select: &mut Select,
    order_by: Option<&mut OrderBy>,
    columns: impl FnOnce(&Select) -> BTreeSet<String>,
) -> bool {
    let mut hiding = possibly_hiding(select, order_by.as_deref());
    if hiding.is_empty() {
        return false;
    }
    let columns = columns(select);
    hiding.retain(|name| columns.contains(name));
    let mut keys: Vec<&mut Expr> = match order_by.map(|order| &mut order.kind) {
        Some(OrderByKind::Expressions(order)) => order.iter_mut().map(|by| &mut by.expr).collect(),
        _ => Vec::new(),
    };
    let Select { projection, distinct, .. } = select;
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
