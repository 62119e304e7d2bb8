//! Refuses a name that two different columns of one subquery or aliased join have.
//!
//! DataFusion needs unique names, so the later column is renamed and the name would find the first.
//! Unlike PostgreSQL, Meridian accepts the name if the query's text shows that the columns are equal.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Distinct, Expr, GroupByExpr, Ident, JoinConstraint, JoinOperator, OrderBy,
    OrderByKind, Query, Select, SelectItem, SetExpr, TableFactor, TableWithJoins,
};
use meridian_sql_parser::inspect::{has_subquery, visit_own_expressions};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{SqlError, SqlState};

use super::dialect::output_column;
use super::join_using;
use super::output_names::shown;
use super::whole_rows::{Records, alias, renamed, wildcard_table};

/// Where the values of an output column come from.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// The names of a FROM item and of one of its columns.
    Column(String, String),
    Computed(Box<Expr>),
}

/// Checks the SELECTs of one query level. Their wildcards must not be expanded yet.
pub(super) fn check(records: &Records<'_>, query: &Query) -> ControlFlow<SqlError> {
    let mut open = vec![(&*query.body, query.order_by.as_ref())];
    while let Some((body, order_by)) = open.pop() {
        match body {
            SetExpr::SetOperation { left, right, .. } => {
                open.extend([(&**left, None), (&**right, None)]);
            }
            SetExpr::Query(inner) if order_by.is_some() => open.push((&inner.body, order_by)),
            SetExpr::Select(select) => check_select(records, select, order_by)?,
            _ => {}
        }
    }
    ControlFlow::Continue(())
}

fn check_select(
    records: &Records<'_>,
    select: &Select,
    order_by: Option<&OrderBy>,
) -> ControlFlow<SqlError> {
    for (table, ambiguous) in check_from(records, &select.from)? {
        let check = |expr: &Expr| refuse(expr, &table, &ambiguous);
        visit_own_expressions(&select.projection, check)?;
        visit_own_expressions(&select.selection, check)?;
        visit_own_expressions(&select.group_by, check)?;
        visit_own_expressions(&select.having, check)?;
        visit_own_expressions(&select.named_window, check)?;
        for key in sort_keys(select, order_by) {
            if !names_other_output(records, select, key, &table) {
                visit_own_expressions(key, check)?;
            }
        }
    }
    ControlFlow::Continue(())
}

/// Checks the expressions in FROM. Returns the aliases of its items that have ambiguous names, with these.
fn check_from(
    records: &Records<'_>,
    from: &[TableWithJoins],
) -> ControlFlow<SqlError, Vec<(Ident, BTreeSet<String>)>> {
    let (factors, mut found) = (flatten(from).0, Vec::new());
    for (position, factor) in factors.iter().enumerate() {
        if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
            check_from(records, std::slice::from_ref(table_with_joins))?;
        }
        let Some((table, ambiguous)) = in_factor(records, factor) else { continue };
        let check = |expr: &Expr| refuse(expr, &table, &ambiguous);
        // USING and NATURAL become conditions on qualified names. Their own errors are reported later.
        let mut written = from.to_vec();
        for tables in &mut written {
            let _ = join_using::joined(records, tables);
        }
        let item = flatten(&written).0[position];
        for join in written.iter().filter_map(|tables| joins_over(tables, item)).flatten() {
            visit_own_expressions(join, check)?;
        }
        // In the arguments of a function, a bare name may belong to an outer query.
        for other in factors.iter().filter(|it| !matches!(it, TableFactor::NestedJoin { .. })) {
            visit_own_expressions(*other, |expr| match expr {
                Expr::Identifier(_) => ControlFlow::Continue(()),
                qualified => check(qualified),
            })?;
        }
        found.push((table, ambiguous));
    }
    ControlFlow::Continue(found)
}

/// Fails if an expression may refer to one of the ambiguous names of a table.
fn refuse(expr: &Expr, table: &Ident, ambiguous: &BTreeSet<String>) -> ControlFlow<SqlError> {
    match column_of(expr, table) {
        Some(name) if ambiguous.contains(&name) => {
            let message = format!("column reference \"{name}\" is ambiguous");
            ControlFlow::Break(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message))
        }
        _ => ControlFlow::Continue(()),
    }
}

/// The joins whose conditions can see a FROM item, or `None` if the item is not among these tables.
fn joins_over<'q>(tables: &'q TableWithJoins, item: &TableFactor) -> Option<Vec<&'q JoinOperator>> {
    let factors = [&tables.relation].into_iter().chain(tables.joins.iter().map(|it| &it.relation));
    factors.enumerate().find_map(|(position, factor)| {
        let mut joins = match factor {
            _ if std::ptr::eq(factor, item) => Vec::new(),
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                joins_over(table_with_joins, item)?
            }
            _ => return None,
        };
        joins.extend(tables.joins[position.saturating_sub(1)..].iter().map(|it| &it.join_operator));
        Some(joins)
    })
}

/// The keys of ORDER BY and DISTINCT ON.
fn sort_keys<'q>(select: &'q Select, order_by: Option<&'q OrderBy>) -> Vec<&'q Expr> {
    let mut keys = Vec::new();
    if let Some(OrderByKind::Expressions(order)) = order_by.map(|it| &it.kind) {
        keys.extend(order.iter().map(|it| &it.expr));
    }
    if let Some(Distinct::On(on)) = &select.distinct {
        keys.extend(on);
    }
    keys
}

/// Whether a sort key may be the bare name of an output column, and no wildcard selects from `table`.
fn names_other_output(records: &Records<'_>, select: &Select, key: &Expr, table: &Ident) -> bool {
    let name = match key {
        Expr::Identifier(name) => fold(name),
        Expr::Nested(inner) => return names_other_output(records, select, inner, table),
        _ => return false,
    };
    let selects_table = |item: &SelectItem| match item {
        SelectItem::Wildcard(_) => true,
        SelectItem::QualifiedWildcard(name, _) => {
            wildcard_table(select, name).and_then(alias).is_some_and(|it| fold(&it) == fold(table))
        }
        _ => false,
    };
    let has_name = |item: &SelectItem| {
        let columns = records.of_item(select, item);
        columns.is_none_or(|columns| columns.iter().any(|it| shown(&fold(it)) == name))
    };
    !select.projection.iter().any(selects_table) && select.projection.iter().any(has_name)
}

/// The name of the column, if an expression may refer to one of this table.
fn column_of(expr: &Expr, table: &Ident) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(fold(name)),
        Expr::CompoundIdentifier(path) if path.len() == 2 && fold(&path[0]) == fold(table) => {
            Some(fold(&path[1]))
        }
        _ => None,
    }
}

/// The alias of a FROM item and its ambiguous column names, if there are any.
fn in_factor(records: &Records<'_>, factor: &TableFactor) -> Option<(Ident, BTreeSet<String>)> {
    let (table, names) = match factor {
        TableFactor::NestedJoin { table_with_joins, alias: Some(alias) } => {
            let all = build::select(vec![build::wildcard()], vec![*table_with_joins.clone()], None);
            let columns = renamed(records.of_body(&all.body)?, Some(alias));
            (alias.name.clone(), in_query(records, &all, &columns))
        }
        TableFactor::Derived { subquery, .. } => {
            (alias(factor)?, in_query(records, subquery, &records.columns(factor)?))
        }
        TableFactor::Table { name, alias: given, .. } => {
            let defined = &records.with_query(name)?.ambiguous;
            let is_given = |name: &String| {
                given.iter().flat_map(|it| &it.columns).any(|it| fold(&it.name) == *name)
            };
            let mut names = differing(&records.columns(factor)?, &[]);
            names.retain(|name| defined.contains(name) || is_given(name));
            (alias(factor)?, names)
        }
        _ => return None,
    };
    (!names.is_empty()).then_some((table, names))
}

/// The ambiguous names among the output columns of a query that `records` has not entered.
pub(super) fn in_query(
    records: &Records<'_>,
    query: &Query,
    columns: &[Ident],
) -> BTreeSet<String> {
    let repeated = differing(columns, &[]);
    if repeated.is_empty() {
        repeated
    } else {
        in_body(&records.inside(query, true), &query.body, columns)
    }
}

/// The ambiguous names among the output columns of a query's body.
pub(super) fn in_body(
    records: &Records<'_>,
    body: &SetExpr,
    columns: &[Ident],
) -> BTreeSet<String> {
    match body {
        SetExpr::Select(select) => {
            differing(columns, &sources(records, select).unwrap_or_default())
        }
        SetExpr::Query(query) => in_query(records, query, columns),
        SetExpr::SetOperation { left, right, .. } => {
            &in_body(records, left, columns) | &in_body(records, right, columns)
        }
        _ => differing(columns, &[]),
    }
}

/// The names of several columns whose sources are different or unknown.
fn differing(columns: &[Ident], sources: &[Option<Source>]) -> BTreeSet<String> {
    let (mut seen, mut names) = (BTreeMap::new(), BTreeSet::new());
    for (position, column) in columns.iter().enumerate() {
        let name = shown(&fold(column)).to_owned();
        let source = sources.get(position).and_then(Option::as_ref);
        if seen.insert(name.clone(), source).is_some_and(|last| last.is_none() || last != source) {
            names.insert(name);
        }
    }
    names
}

/// A source for each output column, such that columns with the same source are equal: they copy one
/// input column, repeat one expression, or are equated by WHERE or an inner join.
fn sources(records: &Records<'_>, select: &Select) -> Option<Vec<Option<Source>>> {
    if has_grouping_sets(select) {
        return None;
    }
    let (mut from, mut inputs) = (select.from.clone(), Vec::new());
    for table in &mut from {
        inputs.extend(join_using::joined(records, table).ok()??);
    }
    let (factors, conditions) = flatten(&from);
    let ambiguous: BTreeSet<Source> = factors
        .iter()
        .filter_map(|factor| in_factor(records, factor))
        .flat_map(|(table, names)| {
            names.into_iter().map(move |name| Source::Column(fold(&table), name))
        })
        .collect();
    let source = |mut expr: &Expr| {
        while let Expr::Nested(inner) = expr {
            expr = inner;
        }
        let expr = match expr {
            Expr::Identifier(name) => &inputs.iter().find(|it| fold(&it.name) == fold(name))?.value,
            other => other,
        };
        let Expr::CompoundIdentifier(path) = join_using::first_column(expr) else {
            return is_repeatable(records, expr).then(|| Source::Computed(Box::new(expr.clone())));
        };
        let [.., table, column] = &path[..] else { return None };
        // Tables in different schemas may have the same name.
        let namesakes =
            factors.iter().filter_map(|it| alias(it)).filter(|it| fold(it) == fold(table));
        let source = Source::Column(fold(table), shown(&fold(column)).to_owned());
        (namesakes.count() == 1 && !ambiguous.contains(&source)).then_some(source)
    };

    let mut equal = Equivalences::default();
    for (left, right) in conditions.into_iter().chain(&select.selection).flat_map(equalities) {
        // An outer join may make a column NULL, but not the constant that it was compared with.
        if let (Some(left @ Source::Column(..)), Some(right @ Source::Column(..))) =
            (source(left), source(right))
        {
            equal.unite(left, right);
        }
    }
    let of_item = |item| Some(equal.representative(source(output_column(item)?.1)?));
    let items = join_using::expand_wildcards(records, select)?;
    Some(items.iter().map(of_item).collect())
}

/// The items of FROM and the conditions of its inner joins, including those in parentheses.
fn flatten(from: &[TableWithJoins]) -> (Vec<&TableFactor>, Vec<&Expr>) {
    let (mut open, mut factors, mut conditions) = (Vec::from_iter(from), Vec::new(), Vec::new());
    while let Some(TableWithJoins { relation, joins }) = open.pop() {
        for factor in joins.iter().map(|join| &join.relation).chain([relation]) {
            match factor {
                TableFactor::NestedJoin { table_with_joins, alias: None } => {
                    open.push(table_with_joins);
                }
                _ => factors.push(factor),
            }
        }
        conditions.extend(joins.iter().filter_map(|join| match &join.join_operator {
            JoinOperator::Join(JoinConstraint::On(on))
            | JoinOperator::Inner(JoinConstraint::On(on)) => Some(on),
            _ => None,
        }));
    }
    (factors, conditions)
}

/// The pairs of expressions that are equal wherever a condition holds.
fn equalities(condition: &Expr) -> Vec<(&Expr, &Expr)> {
    match condition {
        Expr::Nested(inner) => equalities(inner),
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            [equalities(left), equalities(right)].concat()
        }
        Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => vec![(left, right)],
        _ => Vec::new(),
    }
}

/// Whether two copies of an expression have the same value in each row.
fn is_repeatable(records: &Records<'_>, expr: &Expr) -> bool {
    let find_volatile = |part: &Expr| match part {
        Expr::Function(call) if records.is_volatile(&call.name) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    !has_subquery(expr) && visit_own_expressions(expr, find_volatile).is_continue()
}

/// Classes of equal columns. Each column maps to another of its class, except for the representative.
#[derive(Default)]
struct Equivalences(BTreeMap<Source, Source>);

impl Equivalences {
    fn representative(&self, mut column: Source) -> Source {
        while let Some(next) = self.0.get(&column) {
            column.clone_from(next);
        }
        column
    }

    fn unite(&mut self, one: Source, other: Source) {
        let (one, other) = (self.representative(one), self.representative(other));
        if one != other {
            self.0.insert(one, other);
        }
    }
}

fn has_grouping_sets(select: &Select) -> bool {
    let is_set =
        |key: &Expr| matches!(key, Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_));
    matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.iter().any(is_set))
}
