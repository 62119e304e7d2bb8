//! Clauses of a query that DataFusion would ignore, refuse, or read differently.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Cte, DataType, Distinct, Expr, GroupByExpr, ObjectName, OrderByExpr,
    OrderByKind, OrderByOptions, Query, Select, SelectItem, SetExpr, SetOperator, Value,
};
use meridian_sql_parser::build;
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::visit_relations;
use meridian_sql_types::{SqlError, SqlState};

use super::{RECURSIVE_TERM, SET_OPERATION, cast_to, is_set_operation, move_into_from, order};
use crate::rewrite::output_names;

/// Resolves the positions in DISTINCT ON, and puts its expressions in front of ORDER BY. DataFusion
/// insists on that order; `normalize` removes them and applies PostgreSQL's rule.
pub(super) fn distinct_on(query: &mut Query) -> Result<(), SqlError> {
    let SetExpr::Select(select) = query.body.as_mut() else { return Ok(()) };
    let Some(Distinct::On(keys)) = &mut select.distinct else { return Ok(()) };
    let order = query.order_by.as_mut().map(|order| &mut order.kind);
    let order = match order {
        Some(OrderByKind::Expressions(order)) => Some(order),
        _ => None,
    };
    for key in keys.iter_mut() {
        resolve(key, &select.projection)?;
    }
    let Some(order) = order else { return Ok(()) };
    for by in order.iter_mut() {
        resolve(&mut by.expr, &select.projection)?;
    }
    let first = keys.iter().map(|key| OrderByExpr {
        expr: key.clone(),
        options: OrderByOptions::default(),
        with_fill: None,
    });
    order.splice(0..0, first);
    Ok(())
}

/// Replaces the position or the name of a selected column by its expression.
fn resolve(expr: &mut Expr, items: &[SelectItem]) -> Result<(), SqlError> {
    let selected = |item: &SelectItem| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
            Some(expr.clone())
        }
        _ => None,
    };
    match &*expr {
        Expr::Identifier(name) => {
            let named = |item: &&SelectItem| {
                matches!(item, SelectItem::ExprWithAlias { alias, .. }
                    if output_names::shown(&fold(alias)) == fold(name))
            };
            // DataFusion takes a name for that of a selected column, if there is one.
            if let Some(SelectItem::ExprWithAlias { alias, .. }) = items.iter().find(named) {
                *expr = Expr::Identifier(alias.clone());
            }
        }
        Expr::Value(value) => {
            let Value::Number(digits, _) = &value.value else { return Ok(()) };
            let before = digits.parse().ok().filter(|n| *n > 0).and_then(|n: usize| items.get(..n));
            if items
                .iter()
                .take(before.map_or(items.len(), <[_]>::len))
                .any(|it| selected(it).is_none())
            {
                return Err(SqlError::unsupported(
                    "DISTINCT ON with a position after * is not supported",
                ));
            }
            *expr = match before.and_then(<[_]>::last) {
                Some(SelectItem::ExprWithAlias { alias, .. }) => Expr::Identifier(alias.clone()),
                Some(SelectItem::UnnamedExpr(selected)) => selected.clone(),
                _ => {
                    let message = format!("position {digits} is not in select list");
                    return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
                }
            };
        }
        _ => {}
    }
    Ok(())
}

/// Checks a query of WITH RECURSIVE, and moves its terms into FROM where planning has to correct their
/// types.
pub(super) fn recursive(table: &mut Cte) -> Result<(), SqlError> {
    let Query { with, body, order_by, limit_clause, fetch, .. } = table.query.as_mut();
    let SetExpr::SetOperation { op: SetOperator::Union, left, right, .. } = body.as_mut() else {
        return Ok(());
    };
    let name = fold(&table.alias.name);
    let is_own = |relation: &ObjectName| match relation.0.as_slice() {
        [only] if only.as_ident().is_some_and(|it| fold(it) == name) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    let is_shadowed =
        with.iter().flat_map(|it| &it.cte_tables).any(|it| fold(&it.alias.name) == name);
    if !is_shadowed && visit_relations(with, is_own).is_break() {
        let message =
            format!("recursive reference to query \"{name}\" must not appear within a subquery");
        return Err(SqlError::new(SqlState::INVALID_RECURSION, message));
    }
    if visit_relations(right, is_own).is_continue() {
        // DataFusion would take the union for recursive, drop the clauses that follow it, and give
        // it the types of its first branch.
        let mut inner = table.query.clone();
        (inner.order_by, inner.limit_clause, inner.fetch, inner.with) = (None, None, None, None);
        *table.query.body = SetExpr::Query(inner);
        return Ok(());
    }
    if order_by.is_some() || limit_clause.is_some() || fetch.is_some() {
        let message = "ORDER BY, LIMIT and OFFSET in a recursive query are not implemented";
        return Err(SqlError::unsupported(message));
    }
    if is_set_operation(left) {
        move_into_from(left, SET_OPERATION);
    }
    move_into_from(right, &format!("{RECURSIVE_TERM}{name}"));
    Ok(())
}

/// Moves each query of WITH RECURSIVE behind those that it reads. DataFusion knows only the earlier
/// ones, and would read a table of the same name.
pub(crate) fn in_dependency_order(tables: &mut Vec<Cte>) -> Result<(), SqlError> {
    let reads = |table: Cte| {
        let mut names = BTreeSet::new();
        let _: ControlFlow<()> = visit_relations(&table.query, |relation| {
            if let [only] = relation.0.as_slice() {
                names.extend(only.as_ident().map(fold));
            }
            ControlFlow::Continue(())
        });
        let inner = table.query.with.iter().flat_map(|with| &with.cte_tables);
        for own in inner.chain([&table]) {
            names.remove(&fold(&own.alias.name));
        }
        (table, names)
    };
    let mut later: BTreeSet<String> = tables.iter().map(|table| fold(&table.alias.name)).collect();
    let mut waiting: VecDeque<_> = tables.drain(..).map(reads).collect();
    while !waiting.is_empty() {
        let ready = waiting.iter().position(|(_, names)| names.is_disjoint(&later));
        let Some((table, _)) = ready.and_then(|place| waiting.remove(place)) else {
            let message = "mutual recursion between WITH items is not implemented";
            return Err(SqlError::unsupported(message));
        };
        later.remove(&fold(&table.alias.name));
        tables.push(table);
    }
    Ok(())
}

/// Parentheses in GROUP BY, `GROUP BY ()`, and HAVING without GROUP BY, which makes one group of all rows.
pub(super) fn grouping(select: &mut Select) -> Result<(), SqlError> {
    let GroupByExpr::Expressions(groups, _) = &mut select.group_by else { return Ok(()) };
    let written = groups.len();
    let items = |group| match group {
        Expr::Tuple(items) => items,
        other => vec![other],
    };
    *groups = groups.drain(..).flat_map(items).collect();
    groups.iter_mut().for_each(order::unwrap);
    // A column that is also in a grouping set goes first. That tells it from the columns that
    // DataFusion appends; see [`normalize`](crate::plan::normalize).
    let sets = groups.iter().filter_map(|group| match group {
        Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) => Some(sets.concat()),
        _ => None,
    });
    let in_sets: Vec<_> = sets.flatten().filter_map(|it| build::column_name(&it)).collect();
    if !in_sets.is_empty() {
        let names = groups.iter().filter_map(build::column_name).chain(in_sets.iter().cloned());
        refuse_synonyms(&select.projection, &names.collect::<Vec<_>>())?;
    }
    groups.sort_by_key(|group| build::column_name(group).is_none_or(|it| !in_sets.contains(&it)));
    if groups.is_empty() && (written > 0 || select.having.is_some()) {
        let (left, right) = (Box::new(build::count()), Box::new(build::number(0)));
        let always = Expr::BinaryOp { left, op: BinaryOperator::GtEq, right };
        let and = |left, right| Expr::BinaryOp {
            left: Box::new(left),
            op: BinaryOperator::And,
            right: Box::new(Expr::Nested(Box::new(right))),
        };
        select.having = Some(select.having.take().into_iter().fold(always, and));
    }
    Ok(())
}

/// DataFusion would take two names of one expression for one grouping column.
fn refuse_synonyms(items: &[SelectItem], grouped: &[String]) -> Result<(), SqlError> {
    let mut names = BTreeMap::new();
    for item in items {
        if let SelectItem::ExprWithAlias { expr, alias } = item
            && grouped.contains(&fold(alias))
            && names.insert(expr.to_string(), fold(alias)).is_some_and(|other| other != fold(alias))
        {
            return Err(SqlError::unsupported(
                "grouping sets with two names for one expression are not supported",
            )
            .hint("Give it these names in a subquery."));
        }
    }
    Ok(())
}

/// A quoted literal where a condition is expected is a boolean.
pub(super) fn condition(expr: &mut Expr) {
    if matches!(expr, Expr::Value(it) if matches!(it.value, Value::SingleQuotedString(_) | Value::EscapedStringLiteral(_) | Value::Null))
    {
        cast_to(expr, DataType::Boolean);
    }
}
