//! Rewrites JOIN ... USING and NATURAL JOIN, which merge two columns into one.
//!
//! Their conditions are written out, `*` as well, and so is what the name of such a column stands for:
//!
//! | join | the column |
//! |---|---|
//! | inner | that of the side with the wider type, or else of the left side |
//! | left | that of the left side, in the wider type |
//! | right | that of the right side, in the wider type |
//! | full | `coalesce` of both |
//!
//! DataFusion would take that of the table whose name comes first in the alphabet, also where an outer join has
//! left nothing but NULLs of it.
//!
//! Source: SQL:2016, 7.10 "joined table"; PostgreSQL's documentation, 7.2.1.1.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
    JoinConstraint, JoinOperator, ObjectNamePart, Query, Select, SelectItem, TableFactor,
    TableWithJoins, Value, VisitorMut,
};
use meridian_sql_parser::walk::{WalkMut, visit_expressions, visit_expressions_mut};
use meridian_sql_parser::{build, fold, limits};
use meridian_sql_types::{SqlError, SqlState};

use super::output_names::beside;
use super::whole_rows::{Records, alias, wildcard_table};

/// The operators that make one column of two, once the planner knows their types: that of an inner
/// join, and that of a left or right join.
pub(crate) const EITHER_COLUMN: &str = "or the equal column";
pub(crate) const FIRST_COLUMN: &str = "merged with";

/// Names a merged column in a select list if it needs a cast. Otherwise it keeps its qualified name.
pub(crate) const NAMED: &str = "named";

/// The first of the columns that an expression merges, or the expression itself.
pub(super) fn first_column(mut expr: &Expr) -> &Expr {
    while let Expr::BinaryOp { left, op: BinaryOperator::Custom(op), .. } = expr
        && (op == EITHER_COLUMN || op == FIRST_COLUMN || op == NAMED)
    {
        expr = left;
    }
    expr
}

/// A copy of a query in which each merged column is simply the first of its two columns, whatever
/// the type of the second. `None` if the query has no such column.
pub(crate) fn without_widening(query: &Query) -> Option<Query> {
    let is_merged = |expr: &Expr| {
        matches!(expr, Expr::BinaryOp { op: BinaryOperator::Custom(op), .. }
            if op == EITHER_COLUMN || op == FIRST_COLUMN)
    };
    let find = |expr: &Expr| match is_merged(expr) {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    };
    visit_expressions(query, find).break_value()?;
    let mut query = query.clone();
    let _: ControlFlow<()> = visit_expressions_mut(&mut query, |expr| {
        if is_merged(expr) {
            *expr = first_column(expr).clone();
        }
        ControlFlow::Continue(())
    });
    Some(query)
}

/// A selected expression without its [`NAMED`] operator.
pub(super) fn without_name(expr: &Expr) -> &Expr {
    match expr {
        Expr::BinaryOp { left, op: BinaryOperator::Custom(op), .. } if op == NAMED => left,
        _ => expr,
    }
}

/// Compares two expressions, and columns regardless of quoting.
pub(super) fn is_same(one: &Expr, other: &Expr) -> bool {
    match (one, other) {
        (Expr::CompoundIdentifier(one), Expr::CompoundIdentifier(other)) => {
            one.iter().map(fold).eq(other.iter().map(fold))
        }
        _ => one == other,
    }
}

/// A column of a join.
#[derive(Debug)]
pub(super) struct Column {
    pub(crate) name: Ident,
    pub(super) value: Expr,
    /// Whether it was made of two.
    merged: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Side {
    Either,
    Left,
    Right,
    Both,
}

/// Whose column a merged one is, and the condition.
fn constraint(operator: &mut JoinOperator) -> Option<(Side, &mut JoinConstraint)> {
    let (side, constraint) = match operator {
        JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => {
            (Side::Either, constraint)
        }
        JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => {
            (Side::Left, constraint)
        }
        JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => {
            (Side::Right, constraint)
        }
        JoinOperator::FullOuter(constraint) => (Side::Both, constraint),
        _ => return None,
    };
    matches!(constraint, JoinConstraint::Using(_) | JoinConstraint::Natural)
        .then_some((side, constraint))
}

/// Whether a join has USING or NATURAL.
pub(super) fn merges(table: &mut TableWithJoins) -> bool {
    table.joins.iter_mut().any(|join| {
        constraint(&mut join.join_operator).is_some() || factor_merges(&mut join.relation)
    }) || factor_merges(&mut table.relation)
}

fn factor_merges(factor: &mut TableFactor) -> bool {
    match factor {
        TableFactor::NestedJoin { table_with_joins, .. } => merges(table_with_joins),
        _ => false,
    }
}

/// The columns of a join as `*` has them, if those of all tables are known. Its conditions are written out.
pub(super) fn joined(
    records: &Records<'_>,
    table: &mut TableWithJoins,
) -> Result<Option<Vec<Column>>, SqlError> {
    let Some(mut columns) = of_factor(records, &mut table.relation)? else { return Ok(None) };
    for join in &mut table.joins {
        let Some(others) = of_factor(records, &mut join.relation)? else { return Ok(None) };
        match constraint(&mut join.join_operator) {
            Some((side, constraint)) => columns = merge(columns, others, side, constraint)?,
            None => columns.extend(others),
        }
    }
    Ok(Some(columns))
}

/// The columns that `*` stands for, if all are known.
pub(super) fn all_columns(records: &Records<'_>, select: &Select) -> Option<Vec<Column>> {
    let mut columns = Vec::new();
    for mut table in select.from.clone() {
        columns.extend(joined(records, &mut table).ok()??);
    }
    Some(columns)
}

/// The select list with its wildcards expanded, if their columns are known.
pub(super) fn expand_wildcards(records: &Records<'_>, select: &Select) -> Option<Vec<SelectItem>> {
    let mut items = Vec::new();
    for item in &select.projection {
        let columns = match item {
            SelectItem::Wildcard(_) => all_columns(records, select)?,
            SelectItem::QualifiedWildcard(table, _) => {
                of_factor(records, &mut wildcard_table(select, table)?.clone()).ok()??
            }
            _ => {
                items.push(item.clone());
                continue;
            }
        };
        items.extend(columns.iter().map(Column::item));
    }
    Some(items)
}

fn of_factor(
    records: &Records<'_>,
    factor: &mut TableFactor,
) -> Result<Option<Vec<Column>>, SqlError> {
    let path: Vec<Ident> = match factor {
        TableFactor::NestedJoin { table_with_joins, alias: None } => {
            return joined(records, table_with_joins);
        }
        TableFactor::Table { name, alias: None, .. } => {
            name.0.iter().filter_map(ObjectNamePart::as_ident).cloned().collect()
        }
        _ => alias(factor).into_iter().collect(),
    };
    let column = |name: Ident| {
        let value =
            Expr::CompoundIdentifier([path.as_slice(), std::slice::from_ref(&name)].concat());
        Column { name, value, merged: false }
    };
    let columns = records.columns(factor).filter(|_| !path.is_empty());
    Ok(columns.map(|columns| columns.into_iter().map(column).collect()))
}

/// Takes a column that is to be merged from those of one side.
fn take(columns: &mut Vec<Column>, name: &Ident, side: &str) -> Result<Column, SqlError> {
    let wanted = fold(name);
    let mut places = (0..columns.len()).filter(|place| fold(&columns[*place].name) == wanted);
    match (places.next(), places.next()) {
        (Some(place), None) => Ok(columns.remove(place)),
        (None, _) => Err(SqlError::new(
            SqlState::UNDEFINED_COLUMN,
            format!("column \"{wanted}\" specified in USING clause does not exist in {side} table"),
        )),
        _ => Err(SqlError::new(
            SqlState::AMBIGUOUS_COLUMN,
            format!("common column name \"{wanted}\" appears more than once in {side} table"),
        )),
    }
}

fn merge(
    mut left: Vec<Column>,
    mut right: Vec<Column>,
    side: Side,
    constraint: &mut JoinConstraint,
) -> Result<Vec<Column>, SqlError> {
    let names: Vec<Ident> = match constraint {
        JoinConstraint::Using(names) => {
            names.iter().filter_map(|name| name.0.last()?.as_ident().cloned()).collect()
        }
        _ => {
            let others: BTreeSet<String> = right.iter().map(|column| fold(&column.name)).collect();
            let names = left.iter().map(|column| &column.name);
            names.filter(|name| others.contains(&fold(name))).cloned().collect()
        }
    };
    let (mut columns, mut conditions) = (Vec::new(), Vec::new());
    for name in names {
        let one = take(&mut left, &name, "left")?.value;
        let other = take(&mut right, &name, "right")?.value;
        conditions.push(both(
            first_column(&one).clone(),
            BinaryOperator::Eq,
            first_column(&other).clone(),
        ));
        let value = match side {
            Side::Either => both(one, BinaryOperator::Custom(EITHER_COLUMN.to_owned()), other),
            Side::Left => both(one, BinaryOperator::Custom(FIRST_COLUMN.to_owned()), other),
            Side::Right => both(other, BinaryOperator::Custom(FIRST_COLUMN.to_owned()), one),
            Side::Both => build::call("coalesce", [candidates(one), candidates(other)].concat()),
        };
        columns.push(Column { name, value, merged: true });
    }
    let and = |one, other| Ok::<_, SqlError>(both(one, BinaryOperator::And, other));
    let condition = limits::shallow(conditions, and)?;
    // Without a common column, NATURAL joins all with all.
    let condition = condition.unwrap_or_else(|| Expr::value(Value::Boolean(true)));
    *constraint = JoinConstraint::On(condition);
    columns.extend(left);
    columns.extend(right);
    Ok(columns)
}

/// The columns that a merged column is the first non-null one of. Nested calls of `coalesce` would
/// double in size with each full join.
fn candidates(column: Expr) -> Vec<Expr> {
    let Expr::Function(Function { args: FunctionArguments::List(list), .. }) = column else {
        return vec![column];
    };
    let candidate = |argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(candidate)) => Some(candidate),
        _ => None,
    };
    list.args.into_iter().filter_map(candidate).collect()
}

fn both(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

/// Renames the aliases in a select list that are also the names of input columns.
pub(super) fn set_apart(select: &mut Select, merged: &Merged<'_, '_>) {
    for item in &mut select.projection {
        if let SelectItem::ExprWithAlias { alias, .. } = item
            && merged.columns.iter().any(|column| fold(&column.name) == fold(alias))
        {
            *alias = beside(alias);
        }
    }
}

/// Gives the merged columns that are computed names that no input column has.
pub(super) fn rename_computed(select: &mut Select, merged: &Merged<'_, '_>) {
    for item in &mut select.projection {
        if let SelectItem::ExprWithAlias { expr, alias } = item
            && merged.columns.iter().any(|it| it.merged && it.name == *alias && it.value == *expr)
        {
            *alias = beside(alias);
        }
        if let SelectItem::UnnamedExpr(Expr::BinaryOp {
            left,
            op: BinaryOperator::Custom(op),
            right,
        }) = item
            && op == NAMED
            && let Expr::CompoundIdentifier(path) = first_column(left)
            && let Some(name) = path.last()
        {
            **right = build::string(&beside(name).value);
        }
    }
}

/// Writes out the joins of a SELECT; what the names of its merged columns stand for, if there are any.
pub(super) fn write_out<'r, 's>(
    records: &'r Records<'s>,
    select: &mut Select,
) -> Result<Option<Merged<'r, 's>>, SqlError> {
    if !select.from.iter_mut().any(merges) {
        return Ok(None);
    }
    let (mut from, mut columns) = (select.from.clone(), Vec::new());
    for table in &mut from {
        let Some(known) = joined(records, table)? else {
            let outer = |table: &mut TableWithJoins| {
                let mut joins = table.joins.iter_mut();
                joins.any(|join| {
                    constraint(&mut join.join_operator)
                        .is_some_and(|(side, _)| matches!(side, Side::Right | Side::Both))
                })
            };
            if select.from.iter_mut().any(outer) {
                let message = "USING of a function's columns in an outer join is not supported";
                return Err(
                    SqlError::unsupported(message).hint("Use JOIN ... ON instead of USING.")
                );
            }
            return Ok(None);
        };
        columns.extend(known);
    }
    select.from = from;
    let mut values = BTreeMap::new();
    for column in columns.iter().filter(|column| column.merged) {
        let name = fold(&column.name);
        // Of another table's, too, it is ambiguous.
        if columns.iter().filter(|other| fold(&other.name) == name).count() == 1 {
            values.insert(name, column.value.clone());
        }
    }
    let items = std::mem::take(&mut select.projection).into_iter();
    select.projection = items
        .flat_map(|item| match item {
            SelectItem::Wildcard(_) => columns.iter().map(Column::item).collect(),
            SelectItem::UnnamedExpr(Expr::Identifier(name)) => {
                let column = columns.iter().find(|column| fold(&column.name) == fold(&name));
                match column.filter(|_| values.contains_key(&fold(&name))) {
                    Some(column) => vec![column.item()],
                    None => vec![SelectItem::UnnamedExpr(Expr::Identifier(name))],
                }
            }
            other => vec![other],
        })
        .collect();
    let mut merged = Merged { records, columns, values, inside: Vec::new() };
    let _: ControlFlow<()> = select.from.walk_mut(&mut merged);
    let _: ControlFlow<()> = select.distinct.walk_mut(&mut merged);
    let _: ControlFlow<()> = select.projection.walk_mut(&mut merged);
    let _: ControlFlow<()> = select.selection.walk_mut(&mut merged);
    let _: ControlFlow<()> = select.group_by.walk_mut(&mut merged);
    let _: ControlFlow<()> = select.having.walk_mut(&mut merged);
    let _: ControlFlow<()> = select.named_window.walk_mut(&mut merged);
    Ok(Some(merged))
}

impl Column {
    pub(super) fn item(&self) -> SelectItem {
        let expr = self.value.clone();
        // An inner join may choose the column of either side, so both must be plain.
        let find_call = |part: &Expr| {
            if matches!(part, Expr::Function(_)) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        match visit_expressions(&expr, find_call) {
            ControlFlow::Continue(()) if self.merged => {
                let name = build::string(&fold(&self.name));
                SelectItem::UnnamedExpr(both(expr, BinaryOperator::Custom(NAMED.to_owned()), name))
            }
            ControlFlow::Continue(()) => SelectItem::UnnamedExpr(expr),
            ControlFlow::Break(()) => SelectItem::ExprWithAlias { expr, alias: self.name.clone() },
        }
    }
}

/// Puts what they stand for in the place of merged columns' names.
pub(super) struct Merged<'r, 's> {
    records: &'r Records<'s>,
    /// All columns of FROM.
    columns: Vec<Column>,
    /// The merged columns whose names are unambiguous.
    pub(super) values: BTreeMap<String, Expr>,
    /// The columns of the subqueries around the present place; nothing if some aren't known.
    inside: Vec<Option<BTreeSet<String>>>,
}

impl VisitorMut for Merged<'_, '_> {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let factors = select.from.iter().flat_map(|from| {
            std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation))
        });
        let columns: Option<Vec<_>> = factors.map(|factor| self.records.columns(factor)).collect();
        self.inside.push(columns.map(|columns| columns.iter().flatten().map(fold).collect()));
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<()> {
        self.inside.pop();
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Identifier(name) = expr {
            let name = fold(name);
            let is_outer = |columns: &Option<BTreeSet<String>>| {
                columns.as_ref().is_some_and(|columns| !columns.contains(&name))
            };
            if let Some(value) = self.values.get(&name)
                && self.inside.iter().all(is_outer)
            {
                *expr = value.clone();
            }
        }
        ControlFlow::Continue(())
    }
}
