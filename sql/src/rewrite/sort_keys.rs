//! Resolves the bare names in ORDER BY and DISTINCT ON, once the columns of wildcards are known.
//!
//! Such a name means an output column before any input column, including a
//! [merged column](super::join_using).

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, OrderBy, OrderByExpr, OrderByKind, Query, Select, SetExpr,
};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{SqlError, SqlState};

use super::ambiguity;
use super::dialect::output_column;
use super::join_using::{self, Merged, first_column, is_same, merges, without_name};
use super::output_names::shown;
use super::whole_rows::Records;

fn keys_of(order_by: Option<&mut OrderBy>) -> &mut [OrderByExpr] {
    match order_by.map(|it| &mut it.kind) {
        Some(OrderByKind::Expressions(keys)) => keys,
        _ => &mut [],
    }
}

/// Replaces each sort key that names one output column, or several equal ones, with a position.
pub(super) fn to_positions(records: &Records<'_>, query: &mut Query) {
    if matches!(&*query.body, SetExpr::Select(it) if matches!(it.distinct, Some(Distinct::On(_)))) {
        return;
    }
    for key in keys_of(query.order_by.as_mut()) {
        let Expr::Identifier(name) = &key.expr else { continue };
        let (name, columns) = (fold(name), records.of_body(&query.body).unwrap_or_default());
        let name = shown(&name);
        let mut copies = (1..).zip(&columns).filter(|(_, column)| shown(&fold(column)) == name);
        if let Some((first, _)) = copies.next()
            && (copies.next().is_none()
                || !ambiguity::in_body(records, &query.body, &columns).contains(name))
        {
            key.expr = build::number(first);
        }
    }
}

/// In a SELECT with DISTINCT ON and merged columns, replaces each key that names an output column with
/// that column's expression. DataFusion does not accept positions there.
pub(super) fn to_expressions(
    records: &Records<'_>,
    select: &mut Select,
    order_by: Option<&mut OrderBy>,
) {
    if !matches!(select.distinct, Some(Distinct::On(_))) || !select.from.iter_mut().any(merges) {
        return;
    }
    let items = join_using::expand_wildcards(records, select).unwrap_or_default();
    let inputs = join_using::all_columns(records, select).unwrap_or_default();
    let Some(Distinct::On(keys)) = &mut select.distinct else { return };
    for key in keys.iter_mut().chain(keys_of(order_by).iter_mut().map(|it| &mut it.expr)) {
        let Expr::Identifier(name) = key else { continue };
        let name = fold(name);
        let outputs = items.iter().filter_map(output_column).filter(|(own, _)| own == shown(&name));
        let mut values = outputs.map(|(_, expr)| match expr {
            // Qualify an input column, because another output column may have its name.
            Expr::Identifier(input) => {
                inputs.iter().find(|it| fold(&it.name) == fold(input)).map_or(expr, |it| &it.value)
            }
            _ => without_name(expr),
        });
        if let Some(first) = values.next()
            && values.all(|other| is_same(first, other))
        {
            key.clone_from(first);
        }
    }
}

/// Resolves a sort key that names different output columns to the merged column of that name, as in
/// `SELECT a.*, b.* FROM a LEFT JOIN b USING (k) ORDER BY k`.
pub(super) fn to_merged_columns(
    select: &Select,
    order_by: Option<&mut OrderBy>,
    merged: &Merged<'_, '_>,
) {
    for key in keys_of(order_by) {
        let Expr::Identifier(name) = &key.expr else { continue };
        let name = fold(name);
        let outputs = select.projection.iter().filter_map(output_column);
        let mut named = outputs.filter(|(own, _)| *own == name).map(|(_, expr)| first_column(expr));
        if let (Some(value), Some(first)) = (merged.values.get(&name), named.next())
            && named.any(|other| !is_same(first, other))
        {
            // `by_number` finds a selected column only by its plain name.
            key.expr = first_column(value).clone();
        }
    }
}

/// Refuses ambiguous names in a set operation's ORDER BY. With `drops_names`, replaces the other names with
/// positions. Returns whether all keys are positions.
pub(super) fn of_set_operation(
    records: &Records<'_>,
    query: &mut Query,
    drops_names: bool,
) -> ControlFlow<SqlError, bool> {
    let keys = keys_of(query.order_by.as_mut());
    if keys.is_empty() {
        return ControlFlow::Continue(true);
    }
    let columns = records.of_body(&query.body).unwrap_or_default();
    for key in keys.iter_mut() {
        let Expr::Identifier(name) = &key.expr else { continue };
        let name = fold(name);
        if columns.iter().filter(|column| fold(column) == name).count() > 1 {
            let message = format!("ORDER BY \"{name}\" is ambiguous");
            return ControlFlow::Break(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message));
        }
        let found = (1..).zip(&columns).find(|(_, column)| shown(&fold(column)) == name);
        if let Some((position, _)) = found.filter(|_| drops_names) {
            key.expr = build::number(position);
        }
    }
    ControlFlow::Continue(keys.iter().all(|key| matches!(key.expr, Expr::Value(_))))
}
