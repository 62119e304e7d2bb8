//! Rewrites ORDER BY on output columns to column positions.
//!
//! PostgreSQL looks a name up among the output columns first, and matches an expression with an
//! equal one in the select list. DataFusion also looks in FROM and finds two, or with DISTINCT
//! none. Both understand a position.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    AccessExpr, Distinct, Expr, OrderByKind, Query, Select, SelectItem, SetExpr, Value,
};
use meridian_sql_parser::column_name::name_of;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::walk::visit_expressions_mut;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{SqlError, SqlState};

use crate::rewrite::join_using::{first_column, is_same};
use crate::rewrite::output_names::shown;
use crate::rewrite::whole_rows::alias;

/// The name and the expression of a column of the result.
pub(crate) fn output_column(item: &SelectItem) -> Option<(String, &Expr)> {
    match item {
        SelectItem::ExprWithAlias { expr, alias } => Some((shown(&fold(alias)).to_owned(), expr)),
        SelectItem::UnnamedExpr(expr) => {
            let name = match first_column(expr) {
                Expr::Identifier(name) => fold(name),
                Expr::CompoundIdentifier(names) => fold(names.last()?),
                _ => String::new(),
            };
            Some((name, expr))
        }
        _ => None,
    }
}

/// Removes the parentheses around a position or a name in ORDER BY and DISTINCT ON.
pub(super) fn without_parentheses(query: &mut Query) {
    if let Some(OrderByKind::Expressions(by)) = query.order_by.as_mut().map(|it| &mut it.kind) {
        by.iter_mut().for_each(|by| unwrap(&mut by.expr));
    }
    if let SetExpr::Select(select) = query.body.as_mut()
        && let Some(Distinct::On(keys)) = &mut select.distinct
    {
        keys.iter_mut().for_each(unwrap);
    }
}

pub(super) fn unwrap(expr: &mut Expr) {
    while let Expr::Nested(inner) = expr {
        *expr = build::take(inner);
    }
}

/// Puts numbers for what is selected; an error if a name is that of different columns.
pub(crate) fn by_number(query: &mut Query) -> ControlFlow<SqlError> {
    let SetExpr::Select(select) = query.body.as_ref() else { return ControlFlow::Continue(()) };
    let columns: Option<Vec<_>> = select.projection.iter().map(output_column).collect();
    let Some(OrderByKind::Expressions(by)) = query.order_by.as_mut().map(|order| &mut order.kind)
    else {
        return ControlFlow::Continue(());
    };
    if matches!(select.distinct, Some(Distinct::On(_))) {
        return ControlFlow::Continue(());
    }
    let Some(columns) = columns else {
        // The width of `*` is unknown here, so an aliased item is referred to by its alias.
        by.iter_mut().for_each(|by| by_alias(&mut by.expr, &select.projection));
        return ControlFlow::Continue(());
    };
    for by in by {
        let named = match &by.expr {
            // A number is that of a column, also where the same number is selected.
            Expr::Value(_) => continue,
            Expr::Identifier(name) => {
                let name = fold(name);
                let mut all = columns.iter().enumerate().filter(|(_, column)| column.0 == name);
                let first = all.next();
                // Several columns may have the name if they are the same expression.
                if first.is_some_and(|(_, first)| {
                    all.any(|(_, other)| canonical(other.1, select) != canonical(first.1, select))
                }) {
                    let message = format!("ORDER BY \"{name}\" is ambiguous");
                    return ControlFlow::Break(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message));
                }
                first
            }
            _ => None,
        };
        let found = named
            .or_else(|| {
                columns
                    .iter()
                    .enumerate()
                    .find(|(_, column)| is_same(first_column(column.1), &by.expr))
            })
            .map(|(place, _)| place + 1);
        if let Some(place) = found {
            by.expr = Expr::value(Value::Number(place.to_string(), true));
        }
    }
    ControlFlow::Continue(())
}

/// A selected expression with one spelling for each column. The table is dropped if FROM has no other.
fn canonical(expr: &Expr, select: &Select) -> Expr {
    let mut expr = first_column(expr).clone();
    // In a subquery, a name without its table can be another column.
    let only_table = match select.from.as_slice() {
        [from] if from.joins.is_empty() && !has_subquery(&expr) => {
            alias(&from.relation).map(|table| fold(&table))
        }
        _ => None,
    };
    let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
        match column_reference(expr) {
            Some((Some(table), name)) if Some(&table) != only_table.as_ref() => {
                *expr = build::column(&table, &name);
            }
            Some((_, name)) => *expr = Expr::Identifier(build::quoted(&name)),
            None => {}
        }
        ControlFlow::Continue(())
    });
    expr
}

/// The table and the column in `c`, `t.c` or `(t).c`.
fn column_reference(expr: &Expr) -> Option<(Option<String>, String)> {
    let table = match expr {
        Expr::Identifier(_) => None,
        Expr::CompoundIdentifier(path) if path.len() == 2 => Some(&path[0]),
        Expr::CompoundFieldAccess { root, access_chain }
            if matches!(access_chain[..], [AccessExpr::Dot(_)]) =>
        {
            let Expr::Nested(row) = root.as_ref() else { return None };
            let Expr::Identifier(table) = row.as_ref() else { return None };
            Some(table)
        }
        _ => return None,
    };
    Some((table.map(fold), name_of(expr, 0)?))
}

/// Puts the whole alias for a name, with what makes it unique.
fn by_alias(expr: &mut Expr, items: &[SelectItem]) {
    let Expr::Identifier(name) = expr else { return };
    let wanted = fold(name);
    let known = items.iter().find_map(|item| match item {
        SelectItem::ExprWithAlias { alias, .. } if shown(&fold(alias)) == wanted => Some(alias),
        _ => None,
    });
    if let Some(alias) = known {
        *name = alias.clone();
    }
}
