//! Names the output columns of a query.
//!
//! DataFusion names an unnamed expression after its text and refuses two columns of one name;
//! PostgreSQL names it after its function or `?column?` and doesn't mind. So each item of the
//! outermost select list gets PostgreSQL's name as its alias, made unique by a suffix that is taken
//! off again where the columns are described.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{
    self, Expr, GroupByExpr, Ident, OrderByKind, SelectItem, SetExpr,
};
use meridian_sql_parser::column_name::{UNNAMED, name_of};
use meridian_sql_parser::fold;

use super::whole_rows;

/// Separates a name from what makes it unique.
const MARK: char = '\u{1}';

/// Gives every item of the outermost select list a name that no column of FROM has: ORDER BY may bring such a
/// column in beside it.
pub(crate) fn name_columns(query: &mut ast::Query) {
    let by = query.order_by.as_ref().map(|order| &order.kind);
    let more = match by {
        Some(OrderByKind::Expressions(by)) => {
            by.iter().any(|by| !matches!(by.expr, Expr::Identifier(_) | Expr::Value(_)))
        }
        _ => false,
    };
    name_first(&mut query.body, if more { Apart::All } else { Apart::Unnamed });
}

/// The same for a query that another names the columns of.
pub(crate) fn name_inner_columns(query: &mut ast::Query) {
    name_first(&mut query.body, Apart::None);
}

/// Gives an alias to the columns in a select list that may be those of an outer query, which
/// DataFusion would call `outer_ref(t.a)`.
pub(crate) fn name_outer_columns(query: &mut ast::Query, lateral: bool) {
    let sorted = query.order_by.is_some();
    let mut body = query.body.as_mut();
    while let SetExpr::SetOperation { left, .. } = body {
        body = left;
    }
    let select = match body {
        SetExpr::Select(select) => select,
        SetExpr::Query(inner) => return name_outer_columns(inner, lateral),
        _ => return,
    };
    let tables = select.from.iter().flat_map(|from| {
        std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation))
    });
    let own: Vec<_> = tables.map(|table| whole_rows::alias(table).map(|it| fold(&it))).collect();
    for item in &mut select.projection {
        let SelectItem::UnnamedExpr(expr) = item else { continue };
        let alias = match &*expr {
            Expr::Identifier(name) if own.is_empty() || lateral && !sorted => name.clone(),
            Expr::CompoundIdentifier(names) => match names.as_slice() {
                [table, name] if !own.contains(&Some(fold(table))) && !own.contains(&None) => {
                    name.clone()
                }
                _ => continue,
            },
            _ => continue,
        };
        *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
    }
}

/// Names the columns of all branches of a set operation but the first. DataFusion would give an
/// unnamed expression the name from the first branch, which another column of its own may have.
pub(crate) fn name_branches(body: &mut SetExpr, first: bool) {
    match body {
        SetExpr::SetOperation { left, right, .. } => {
            name_branches(left, first);
            name_branches(right, false);
        }
        // Its own ORDER BY may use the names, unless it has only positions.
        SetExpr::Query(query) if !first => {
            let positions = query.order_by.iter().all(|order| match &order.kind {
                OrderByKind::Expressions(by) => {
                    by.iter().all(|by| matches!(by.expr, Expr::Value(_)))
                }
                OrderByKind::All(_) => false,
            });
            if positions {
                name_branches(&mut query.body, false);
            } else {
                name_inner_columns(query);
            }
        }
        SetExpr::Select(select) if !first => {
            for (position, item) in select.projection.iter_mut().enumerate() {
                if let SelectItem::UnnamedExpr(expr) = item {
                    let alias = Ident::with_quote('"', format!("{MARK}{position}"));
                    *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
                }
            }
        }
        _ => {}
    }
}

/// Gives the column of a subquery that stands for a value a name that no other such subquery has.
pub(crate) fn name_value(query: &mut ast::Query) {
    let mut text = query.to_string();
    // The text includes the names of inner subqueries, and would double at each level.
    if text.len() > 1_000 {
        let hasher = std::hash::BuildHasherDefault::<std::hash::DefaultHasher>::default();
        text = format!("{:x}", std::hash::BuildHasher::hash_one(&hasher, &text));
    }
    if let SetExpr::Select(select) = query.body.as_mut()
        && let [item @ SelectItem::UnnamedExpr(_)] = select.projection.as_mut_slice()
        && let SelectItem::UnnamedExpr(expr) = &*item
    {
        let name = name_of(expr, 0).unwrap_or_else(|| UNNAMED.to_owned());
        let alias = Ident::with_quote('"', format!("{name}{MARK}{text}"));
        *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
    }
}

/// Which names get something that makes them unique.
#[derive(Clone, Copy, PartialEq)]
enum Apart {
    None,
    Unnamed,
    All,
}

fn name_first(mut body: &mut SetExpr, mut apart: Apart) {
    loop {
        match body {
            SetExpr::Select(select) => {
                let grouped =
                    !matches!(&select.group_by, GroupByExpr::Expressions(by, _) if by.is_empty());
                // GROUP BY may use the names that are given.
                let apart = if grouped && apart == Apart::All { Apart::Unnamed } else { apart };
                return name_items(&mut select.projection, apart);
            }
            SetExpr::Query(query) => body = query.body.as_mut(),
            // The names of a set operation are those of its first branch, and ORDER BY uses nothing else.
            SetExpr::SetOperation { left, .. } => (body, apart) = (left.as_mut(), Apart::None),
            _ => return,
        }
    }
}

/// A name that no column of FROM has, and that looks the same.
pub(super) fn beside(name: &Ident) -> Ident {
    Ident::with_quote('"', format!("{}{MARK}", fold(name)))
}

/// The name as a client sees it.
pub(crate) fn shown(name: &str) -> &str {
    name.split(MARK).next().unwrap_or(name)
}

fn name_items(items: &mut [SelectItem], apart: Apart) {
    let mut taken = BTreeSet::new();
    // Whatever `*` stands for may be there by itself, too.
    let wild = |item: &SelectItem| {
        matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..))
    };
    let with_all = items.iter().any(wild);
    let wildcards: Vec<SelectItem> = items.iter().filter(|item| wild(item)).cloned().collect();
    for (position, item) in items.iter_mut().enumerate() {
        let (expr, name) = match item {
            SelectItem::UnnamedExpr(expr) => {
                let name = name_of(expr, 0).unwrap_or_else(|| UNNAMED.to_owned());
                (expr.clone(), name)
            }
            SelectItem::ExprWithAlias { expr, alias } => (expr.clone(), fold(alias)),
            _ => continue,
        };
        let plain = matches!(item, SelectItem::UnnamedExpr(e) if is_column(e));
        let repeats =
            plain && wildcards.iter().any(|own| apart != Apart::None || may_include(own, &expr));
        let apart = match item {
            SelectItem::UnnamedExpr(_) => !plain && apart != Apart::None,
            _ => apart == Apart::All || apart != Apart::None && with_all,
        };
        let unique = taken.insert(name.clone()) && !repeats && !apart;
        // A column keeps its table's name with it, which ORDER BY may use.
        if plain && unique {
            continue;
        }
        let name = if unique { name } else { format!("{name}{MARK}{position}") };
        *item = SelectItem::ExprWithAlias { expr, alias: Ident::with_quote('"', name) };
    }
}

/// Whether a wildcard may stand for a column: unless they name different tables.
fn may_include(wildcard: &SelectItem, column: &Expr) -> bool {
    let (
        SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(table), _),
        Expr::CompoundIdentifier(path),
    ) = (wildcard, column)
    else {
        return true;
    };
    table.0.last().and_then(|part| part.as_ident()).map(fold) == path.iter().rev().nth(1).map(fold)
}

fn is_column(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_sql_parser::parse;

    fn names(sql: &str) -> Vec<String> {
        let statement = parse(sql).expect("parses").remove(0);
        let ast::Statement::Query(mut query) =
            ast::Statement::clone(statement.ast().expect("not empty"))
        else {
            panic!("not a query");
        };
        name_columns(&mut query);
        let SetExpr::Select(select) = *query.body else {
            panic!("not a select");
        };
        let name = |item: &SelectItem| match item {
            SelectItem::ExprWithAlias { alias, .. } => shown(&alias.value).to_owned(),
            other => other.to_string(),
        };
        select.projection.iter().map(name).collect()
    }

    #[test]
    fn expressions_are_named_as_postgresql_names_them() {
        assert_eq!(
            names(
                "select 1, 2, a, A, \"A\", t.b, count(*), sum(a) as S, a::text, '1'::int4, case \
                   when a then b else c end, 1 + 1, true, pg_catalog.version(), (select max(x))"
            ),
            [
                "?column?", "?column?", "a", "a", "\"A\"", "t.b", "count", "s", "a", "int4", "c",
                "?column?", "?column?", "version", "max"
            ]
        );
        // A column that `*` may bring once more has a name of its own.
        assert_eq!(names("select t.a, t.*, b from t"), ["a", "t.*", "b"]);
    }
}
