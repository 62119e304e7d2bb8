//! Binds INSERT.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{OwnedBy, TableInfo};
use meridian_sql_parser::build;
use meridian_sql_parser::grammar::overriding::Overriding;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_types::{PgType, SqlError};

use super::arbiters::arbiters;
use super::binder::{Binder, Body};
use super::operand::{Operand, is_literal, unless_default};
use super::source::Source;
use super::target::{Target, last_ident, refuse_identity};
use super::unbound::Clauses;
use super::update::assigned;
use super::{Action, Assignments, Insertion, OnConflict, with};
use crate::plan::Scope;
use crate::plan::scalar::ScalarSyntax;

type ValuesRow = ast::Parens<Vec<ast::Expr>>;

/// The columns that an INSERT gives values for.
struct ColumnList<'a> {
    target: &'a Target,
    /// Empty if the statement names none.
    named: Vec<usize>,
    overriding: Option<Overriding>,
}

impl ColumnList<'_> {
    /// The positions of the columns for so many values.
    fn positions(&self, width: usize) -> Result<Vec<usize>, SqlError> {
        match self.named.len() {
            0 if width <= self.target.width() => {
                (0..width).map(|it| self.target.position(it)).collect()
            }
            named if width > named => {
                Err(SqlError::syntax("INSERT has more expressions than target columns"))
            }
            named if width < named => {
                Err(SqlError::syntax("INSERT has more target columns than expressions"))
            }
            _ => Ok(self.named.clone()),
        }
    }

    /// Whether a value other than DEFAULT is used. Refuses it for a column that generates its own.
    fn accepts(&self, scope: &Scope, position: usize) -> Result<bool, SqlError> {
        let table = &self.target.table;
        let is_identity = || {
            scope
                .snapshot
                .sequence_of(table.id, table.columns[position].id)
                .is_some_and(|(_, by)| by != OwnedBy::Serial)
        };
        match self.overriding.filter(|_| is_identity()) {
            Some(overriding) => Ok(!matches!(overriding, Overriding::User)),
            None => {
                let message = |name: &str| {
                    format!("cannot insert a non-DEFAULT value into column \"{name}\"")
                };
                refuse_identity(&scope.snapshot, table, position, message).map(|()| true)
            }
        }
    }
}

impl Binder<'_> {
    pub(super) fn insert(
        &mut self,
        scope: &Scope,
        target: &Target,
        clauses: &Clauses<'_>,
        insert: &ast::Insert,
    ) -> Result<Body, SqlError> {
        let names: Result<Vec<_>, _> =
            insert.columns.iter().map(|it| last_ident(it).cloned()).collect();
        let list = ColumnList {
            target,
            named: target.columns(&names?)?,
            overriding: Overriding::of(insert),
        };
        let (source, rows) = match &insert.source {
            Some(query) => self.proposed(scope, &list, clauses, query)?,
            None => (None, vec![Vec::new()]),
        };
        let on_conflict = insert
            .on
            .as_ref()
            .map(|on| self.on_conflict(scope, target, clauses, on))
            .transpose()?;
        Ok((
            source,
            Action::Insert(Insertion {
                on_conflict,
                ..self.with_defaults(scope, &target.table, rows)?
            }),
        ))
    }

    pub(super) fn fill_table(
        &mut self,
        scope: &Scope,
        target: &Target,
        clauses: &Clauses<'_>,
        query: &ast::Query,
    ) -> Result<Body, SqlError> {
        let list = ColumnList { target, named: Vec::new(), overriding: None };
        let (source, rows) = self.proposed(scope, &list, clauses, query)?;
        Ok((source, Action::Insert(self.with_defaults(scope, &target.table, rows)?)))
    }

    /// Completes rows that all have values for the same columns.
    pub(super) fn with_defaults(
        &mut self,
        scope: &Scope,
        table: &TableInfo,
        rows: Vec<Assignments>,
    ) -> Result<Insertion, SqlError> {
        let given: BTreeSet<_> =
            rows.first().into_iter().flatten().map(|(position, _)| *position).collect();
        let omitted = (0..table.columns.len()).filter(|position| !given.contains(position));
        let defaults = omitted
            .map(|at| Ok((at, self.operand(scope, (table, at), None, &[])?)))
            .collect::<Result<_, SqlError>>()?;
        Ok(Insertion { rows, defaults, ..Insertion::default() })
    }

    fn proposed(
        &mut self,
        scope: &Scope,
        list: &ColumnList<'_>,
        clauses: &Clauses<'_>,
        query: &ast::Query,
    ) -> Result<(Option<Source>, Vec<Assignments>), SqlError> {
        let is_plain = query.with.is_none()
            && query.order_by.is_none()
            && query.limit_clause.is_none()
            && query.fetch.is_none()
            && query.locks.is_empty();
        match query.body.as_ref() {
            ast::SetExpr::Values(values) if is_plain => {
                return self.values(scope, list, clauses, &values.rows);
            }
            // With a wildcard, the positions of the items are not known yet.
            ast::SetExpr::Select(select)
                if select.projection.iter().all(|it| selected(it).is_some()) =>
            {
                for (expr, position) in select
                    .projection
                    .iter()
                    .filter_map(selected)
                    .zip(list.positions(select.projection.len())?)
                {
                    self.expect(expr, &list.target.table.columns[position]);
                }
            }
            _ => {}
        }
        let source = self.source(scope, &with::below(clauses.with, query))?;
        let mut types: Vec<_> = source.shape(scope)?.columns.iter().map(|it| it.pg_type).collect();
        untype_literals(&query.body, &mut types);
        let mut row = Vec::new();
        for (place, position) in list.positions(types.len())?.into_iter().enumerate() {
            row.extend(
                list.accepts(scope, position)?
                    .then_some((position, Operand::Column(place, types[place]))),
            );
        }
        Ok((Some(source), vec![row]))
    }

    /// The values that have subqueries become the columns of a source with one row.
    fn values(
        &mut self,
        scope: &Scope,
        list: &ColumnList<'_>,
        clauses: &Clauses<'_>,
        rows: &[ValuesRow],
    ) -> Result<(Option<Source>, Vec<Assignments>), SqlError> {
        let (table, width) = (&list.target.table, rows.first().map_or(0, |row| row.content.len()));
        if rows.iter().any(|row| row.content.len() != width) {
            return Err(SqlError::syntax("VALUES lists must all be the same length"));
        }
        let mut used = Vec::new();
        for (place, position) in list.positions(width)?.into_iter().enumerate() {
            rows.iter().for_each(|row| self.expect(&row.content[place], &table.columns[position]));
            if rows.iter().all(|row| unless_default(&row.content[place]).is_none())
                || list.accepts(scope, position)?
            {
                used.push((place, position));
            }
        }
        let reads = |expr: &ast::Expr| !matches!(expr, ast::Expr::Value(_)) && has_subquery(expr);
        let all = rows.iter().flat_map(|row| used.iter().map(|(place, _)| &row.content[*place]));
        let items = build::numbered(all.filter(|it| reads(it)).cloned());
        let source = (!items.is_empty())
            .then(|| self.source(scope, &clauses.select(items, Vec::new(), None)))
            .transpose()?;
        let shape = source.as_ref().map(|it| it.shape(scope)).transpose()?;
        let mut columns = shape.into_iter().flat_map(|it| it.columns.iter()).enumerate();
        let mut bind =
            |expr: &ast::Expr, position| match reads(expr).then(|| columns.next()).flatten() {
                Some((place, column)) => Ok((position, Operand::Column(place, column.pg_type))),
                None => Ok((
                    position,
                    self.operand(scope, (table, position), unless_default(expr), &[])?,
                )),
            };
        let rows = rows
            .iter()
            .map(|row| used.iter().map(|(place, at)| bind(&row.content[*place], *at)).collect());
        let rows = rows.collect::<Result<_, SqlError>>()?;
        Ok((source, rows))
    }

    fn on_conflict(
        &mut self,
        scope: &Scope,
        target: &Target,
        clauses: &Clauses<'_>,
        on: &ast::OnInsert,
    ) -> Result<OnConflict, SqlError> {
        if target.is_view() {
            return Err(SqlError::unsupported("ON CONFLICT through a view is not supported")
                .hint("Insert into the table that it reads."));
        }
        let ast::OnInsert::OnConflict(on) = on else {
            return Err(SqlError::unsupported("ON DUPLICATE KEY is not supported")
                .hint("Use ON CONFLICT (...) DO UPDATE."));
        };
        let (table, name) = (&target.table, clauses.visible_name()?);
        let arbiters = arbiters(&scope.snapshot, table, on)?;
        let ast::OnConflictAction::DoUpdate(update) = &on.action else {
            return Ok(OnConflict { arbiters, update: None });
        };
        if has_subquery(&update.assignments) || has_subquery(&update.selection) {
            return Err(SqlError::unsupported("a subquery in DO UPDATE is not supported"));
        }
        // The proposed row hides a table of its name.
        let name = if name == "excluded" { "\u{1}existing".to_owned() } else { name };
        let tables = [name, "excluded".to_owned()].map(|alias| (alias, Arc::clone(table)));
        let (assigned, mut assignments) =
            (assigned(scope, target, &update.assignments)?, Vec::new());
        self.expect_all(table, &assigned);
        for (position, expr) in assigned {
            assignments.push((position, self.operand(scope, (table, position), expr, &tables)?));
        }
        let condition = update
            .selection
            .as_ref()
            .map(|it| ScalarSyntax { tables: tables.to_vec(), ..ScalarSyntax::alone(it) });
        let condition = condition.map_or(Ok(None), |it| self.condition(scope, it))?;
        Ok(OnConflict { arbiters, update: Some((assignments, condition)) })
    }
}

/// The expression of an item that is no wildcard.
fn selected(item: &ast::SelectItem) -> Option<&ast::Expr> {
    match item {
        ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } => {
            Some(expr)
        }
        _ => None,
    }
}

/// A quoted literal in the select list takes the type of the column that it is inserted into.
fn untype_literals(body: &ast::SetExpr, types: &mut [PgType]) {
    let select = match body {
        ast::SetExpr::Select(select) => select,
        ast::SetExpr::Query(query) => return untype_literals(&query.body, types),
        _ => return,
    };
    let literal = |item| selected(item).map(is_literal);
    let untype = |(literal, own): (bool, &mut PgType)| {
        if literal && *own == PgType::Text {
            *own = PgType::Unknown;
        }
    };
    // A wildcard stands for any number of columns, so positions are counted from both ends.
    let items = &select.projection;
    items.iter().map_while(literal).zip(types.iter_mut()).for_each(untype);
    items.iter().rev().map_while(literal).zip(types.iter_mut().rev()).for_each(untype);
}
