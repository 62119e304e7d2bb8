//! Refuses a name that two different columns of one subquery or aliased join have.
//!
//! DataFusion needs unique names, so the later column is renamed and the name would find the first.
//! Unlike PostgreSQL, Meridian accepts the name if the query's text shows that the columns are equal.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, GroupByExpr, Ident, JoinConstraint, JoinOperator, Query, Select, SetExpr,
    TableFactor, TableWithJoins,
};
use meridian_sql_parser::inspect::{has_subquery, visit_own_expressions};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{SqlError, SqlState};

use super::dialect::output_column;
use super::output_names::shown;
use super::whole_rows::{Records, alias, renamed};
use super::{aliases, join_using};

/// Where the values of an output column come from.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// The names of a FROM item and of one of its columns.
    Column(String, String),
    Computed(Box<Expr>),
}

/// Checks the SELECTs of one query level. Their wildcards must not be expanded yet.
pub(super) fn check(records: &Records<'_>, body: &SetExpr) -> ControlFlow<SqlError> {
    let mut open = vec![body];
    while let Some(body) = open.pop() {
        if let SetExpr::SetOperation { left, right, .. } = body {
            open.extend([&**left, right]);
        }
        let SetExpr::Select(select) = body else { continue };
        for (table, ambiguous) in aliases::factors(select).filter_map(|it| in_factor(records, it)) {
            let check = |expr: &Expr| match column_of(expr, &table) {
                Some(name) if ambiguous.contains(&name) => {
                    let message = format!("column reference \"{name}\" is ambiguous");
                    ControlFlow::Break(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message))
                }
                _ => ControlFlow::Continue(()),
            };
            // In other clauses, a bare name may mean an output column or that of another table.
            visit_own_expressions(&select.projection, check)?;
            visit_own_expressions(&select.selection, check)?;
            visit_own_expressions(&select.group_by, check)?;
            visit_own_expressions(&select.having, check)?;
            visit_own_expressions(select, |expr| match expr {
                Expr::Identifier(_) => ControlFlow::Continue(()),
                qualified => check(qualified),
            })?;
        }
    }
    ControlFlow::Continue(())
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
