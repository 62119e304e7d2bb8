//! Gives unique names to the output columns of subqueries, of set operations' branches and of joins with USING.
//!
//! SQL allows two output columns of one name. DataFusion refuses them unless their tables tell them apart,
//! and no alias, column of a set operation or [merged column](super::join_using) has a table.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, Ident, OrderBy, Query, Select, SelectItem, SetExpr,
};
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::WalkMut;
use meridian_sql_types::SqlError;

use super::dialect::by_number;
use super::join_using::{self, Merged, first_column, merges};
use super::output_names::beside;
use super::whole_rows::{Records, wildcard_table};
use super::{aliases, sort_keys};

/// Where a query stands in its statement.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Position {
    Outermost,
    Subquery,
    /// An operand of a set operation.
    Branch,
}

/// The `position` and `may_rename` of parenthesized branches, by the address of their query. The caller
/// passes them to [`rewrite`] when it visits such a branch, which may have a WITH scope of its own.
pub(super) type Deferred = BTreeMap<usize, (Position, bool)>;

/// Whether the SELECT that names the output columns of a query has USING or NATURAL.
fn has_merged_output(body: &mut SetExpr) -> bool {
    match body {
        SetExpr::Select(select) => select.from.iter_mut().any(merges),
        SetExpr::Query(query) => has_merged_output(&mut query.body),
        SetExpr::SetOperation { left, .. } => has_merged_output(left),
        _ => false,
    }
}

/// Whether [`rewrite`] should rename output columns of a query. Whatever refers to them must then use
/// positions, or names of its own.
pub(super) fn renames_output(body: &mut SetExpr) -> bool {
    let is_select = matches!(body, SetExpr::Select(_));
    has_merged_output(body) || !is_select && first_branch_may_hide(body, None)
}

/// Whether an alias of the first branch may [hide a column](aliases).
fn first_branch_may_hide(body: &SetExpr, order_by: Option<&OrderBy>) -> bool {
    match body {
        SetExpr::Select(select) => !aliases::possibly_hiding(select, order_by).is_empty(),
        SetExpr::Query(query) => first_branch_may_hide(&query.body, query.order_by.as_ref()),
        SetExpr::SetOperation { left, .. } => first_branch_may_hide(left, None),
        _ => false,
    }
}

/// Rewrites one query level, with all branches of its set operations. `may_rename` says that nothing
/// outside the query refers to the names in its select list.
pub(super) fn rewrite(
    records: &Records<'_>,
    query: &mut Query,
    position: Position,
    may_rename: bool,
) -> ControlFlow<SqlError, Deferred> {
    let mut deferred = Deferred::new();
    let is_select = matches!(*query.body, SetExpr::Select(_));
    let needs_unique = needs_unique_names(records, &query.body, position);
    if !is_select || needs_unique || has_merged_output(&mut query.body) {
        sort_keys::to_positions(records, query);
    }
    if let SetExpr::Select(select) = query.body.as_mut() {
        sort_keys::to_expressions(records, select, query.order_by.as_mut());
        let merged = rewrite_select(records, select, position, may_rename, needs_unique)?;
        if let Some(merged) = &merged {
            sort_keys::to_merged_columns(select, query.order_by.as_mut(), merged);
        }
        if merged.is_some() || needs_unique {
            // The columns of `*` have positions now.
            by_number(query)?;
        }
        if let Some(mut merged) = merged {
            let _: ControlFlow<()> = query.order_by.walk_mut(&mut merged);
        }
        return ControlFlow::Continue(deferred);
    }
    let may_rename = may_rename && renames_output(&mut query.body);
    let may_rename = sort_keys::of_set_operation(records, query, may_rename)? && may_rename;
    let is_set_operation = matches!(*query.body, SetExpr::SetOperation { .. });
    let position = if is_set_operation || position == Position::Branch {
        Position::Branch
    } else {
        Position::Subquery
    };
    let mut branches = vec![(query.body.as_mut(), may_rename)];
    while let Some((branch, may_rename)) = branches.pop() {
        if may_rename && let SetExpr::Select(select) = branch {
            records.unhide_in(select, None, true);
        }
        let needs_unique = needs_unique_names(records, branch, position);
        match branch {
            // Only the first branch names the output columns.
            SetExpr::SetOperation { left, right, .. } => {
                branches.extend([(&mut **right, true), (left, may_rename)]);
            }
            SetExpr::Select(select) => {
                sort_keys::to_expressions(records, select, None);
                rewrite_select(records, select, position, may_rename, needs_unique)?;
            }
            SetExpr::Query(inner) => {
                deferred.insert(std::ptr::from_ref::<Query>(inner).addr(), (position, may_rename));
            }
            _ => {}
        }
    }
    ControlFlow::Continue(deferred)
}

/// Whether table names may not suffice to tell a query's columns apart. The aliases of the outermost
/// query are unique already.
fn needs_unique_names(records: &Records<'_>, body: &SetExpr, position: Position) -> bool {
    if position == Position::Branch {
        return true;
    }
    let SetExpr::Select(select) = body else { return false };
    let has_alias =
        select.projection.iter().any(|it| matches!(it, SelectItem::ExprWithAlias { .. }));
    (position == Position::Subquery && has_alias || has_overlapping_wildcards(select))
        && without_repeated_names(records, select).is_some()
}

/// Whether two wildcards may stand for the columns of one table.
fn has_overlapping_wildcards(select: &Select) -> bool {
    let tables = select.projection.iter().filter_map(|item| match item {
        SelectItem::Wildcard(_) => Some(None),
        SelectItem::QualifiedWildcard(table, _) => Some(wildcard_table(select, table)),
        _ => None,
    });
    let tables: Vec<_> = tables.collect();
    let is_repeated = |at: usize| tables[..at].contains(&tables[at]);
    tables.len() > 1 && (tables.contains(&None) || (1..tables.len()).any(is_repeated))
}

fn rewrite_select<'r, 's>(
    records: &'r Records<'s>,
    select: &mut Select,
    position: Position,
    may_rename: bool,
    needs_unique: bool,
) -> ControlFlow<SqlError, Option<Merged<'r, 's>>> {
    let merged = join_using::write_out(records, select)
        .map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
    if (merged.is_some() || needs_unique)
        && let Some(items) = without_repeated_names(records, select)
    {
        select.projection = items;
    }
    if let Some(merged) = &merged {
        if position == Position::Outermost {
            join_using::set_apart(select, merged);
        }
        if may_rename {
            join_using::rename_computed(select, merged);
        }
    }
    ControlFlow::Continue(merged)
}

/// The select list with its wildcards expanded, and a hidden suffix on each repetition of a column's name.
/// `None` if no name is repeated, if the columns of a wildcard are unknown, or if a repeated alias is a key.
fn without_repeated_names(records: &Records<'_>, select: &Select) -> Option<Vec<SelectItem>> {
    let mut items = join_using::expand_wildcards(records, select)?;
    let (mut taken, mut is_changed) = (BTreeSet::new(), false);
    for (position, item) in items.iter_mut().enumerate() {
        let (expr, name) = match &*item {
            SelectItem::ExprWithAlias { expr, alias } => (expr, alias),
            SelectItem::UnnamedExpr(expr) => match first_column(expr) {
                Expr::Identifier(name) => (expr, name),
                Expr::CompoundIdentifier(path) => (expr, path.last()?),
                _ => continue,
            },
            _ => continue,
        };
        if !taken.insert(fold(name)) {
            // The key would silently refer to the first column of that name.
            if matches!(item, SelectItem::ExprWithAlias { .. }) && is_key(select, name) {
                return None;
            }
            let alias = Ident::with_quote('"', format!("{}*{position}", beside(name).value));
            *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
            is_changed = true;
        }
    }
    is_changed.then_some(items)
}

/// Whether DISTINCT ON or GROUP BY lists this name.
fn is_key(select: &Select, name: &Ident) -> bool {
    let lists = |keys: &[Expr]| {
        keys.iter().any(|key| matches!(key, Expr::Identifier(it) if fold(it) == fold(name)))
    };
    matches!(&select.distinct, Some(Distinct::On(keys)) if lists(keys))
        || matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if lists(keys))
}
