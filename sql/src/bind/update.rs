//! Binds UPDATE and DELETE, whose source selects the old rows and the new values.

use std::ops::ControlFlow;

use datafusion::common::{Column, TableReference};
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::TableInfo;
use meridian_sql_parser::walk::visit_expressions_mut;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{PgType, SqlError};
use meridian_txn::RowLock;

use super::Action;
use super::binder::{Binder, Body};
use super::locking::Locking;
use super::operand::{Operand, unless_default};
use super::table::BoundTable;
use super::target::{Target, last_ident, refuse_identity};
use super::unbound::Clauses;
use crate::plan::Scope;
use crate::plan::updatable_views::TARGET_SCHEMA;

/// The position of a column, and its new value. `None` is DEFAULT.
type Assigned<'a> = (usize, Option<&'a ast::Expr>);

/// Resolves the items of SET.
pub(super) fn assigned<'a>(
    scope: &Scope,
    target: &Target,
    items: &'a [ast::Assignment],
) -> Result<Vec<Assigned<'a>>, SqlError> {
    use ast::AssignmentTarget::{ColumnName, Tuple};
    let mut all: Vec<Assigned<'a>> = Vec::new();
    for item in items {
        let (names, values) = match (&item.target, &item.value) {
            (ColumnName(name), value) => (std::slice::from_ref(name), std::slice::from_ref(value)),
            (Tuple(names), ast::Expr::Tuple(values)) if names.len() == values.len() => {
                (&names[..], &values[..])
            }
            (_, ast::Expr::Tuple(_)) => {
                return Err(SqlError::syntax("number of columns does not match number of values"));
            }
            _ => {
                return Err(SqlError::unsupported(
                    "UPDATE with a subquery for several columns is not supported",
                ));
            }
        };
        let names: Result<Vec<_>, _> = names.iter().map(|name| last_ident(name).cloned()).collect();
        for (position, value) in
            target.columns(&names?)?.into_iter().zip(values.iter().map(unless_default))
        {
            if all.iter().any(|(other, _)| *other == position) {
                let column = &target.table.columns[position].name;
                return Err(SqlError::syntax(format!(
                    "multiple assignments to same column \"{column}\""
                )));
            }
            if value.is_some() {
                let message =
                    |name: &str| format!("column \"{name}\" can only be updated to DEFAULT");
                refuse_identity(&scope.snapshot, &target.table, position, message)?;
            }
            all.push((position, value));
        }
    }
    Ok(all)
}

impl Binder<'_> {
    pub(super) fn expect_all(&mut self, table: &TableInfo, assigned: &[Assigned<'_>]) {
        for (position, expr) in assigned {
            expr.iter().for_each(|expr| self.expect(expr, &table.columns[*position]));
        }
    }

    pub(super) fn update(
        &mut self,
        scope: &Scope,
        target: &Target,
        clauses: &Clauses<'_>,
        joined: &[Column],
        assigned: &[Assigned<'_>],
    ) -> Result<Body, SqlError> {
        let table = &target.table;
        self.expect_all(table, assigned);
        let mut items = old_row(target, clauses, 0..table.columns.len(), joined);
        let mut assignments = Vec::new();
        for &(position, expr) in assigned {
            let operand = match expr {
                None => self.operand(scope, (table, position), None, &[])?,
                Some(expr) => Operand::simple(expr, &table.columns[position], &scope.format)
                    .unwrap_or_else(|| {
                        let alias = build::quoted(&format!("\u{1}{}", items.len()));
                        items.push(ast::SelectItem::ExprWithAlias { expr: expr.clone(), alias });
                        Operand::Column(items.len() - 1, PgType::Unknown)
                    }),
            };
            assignments.push((position, operand));
        }
        let locking = Locking::of_target(&target.table, RowLock::NoKeyUpdate);
        let query = source_query(target, clauses, items);
        let source = self.locking_source(&*target.scope(scope)?, &query, locking)?;
        for (_, operand) in &mut assignments {
            if let Operand::Column(place, pg_type) = operand {
                *pg_type = source.shape(scope)?.columns[*place].pg_type;
            }
        }
        Ok((Some(source), Action::Update { assignments, is_joined: !clauses.joined.is_empty() }))
    }

    pub(super) fn delete(
        &mut self,
        scope: &Scope,
        (target, table): (&Target, &BoundTable),
        clauses: &Clauses<'_>,
        joined: &[Column],
        is_truncate: bool,
    ) -> Result<Body, SqlError> {
        let reads_keys = clauses.returning.is_none()
            && table.indexes.is_empty()
            && table.referenced.is_empty()
            && table.triggers.is_empty();
        let items = match reads_keys {
            true => old_row(target, clauses, table.info.primary_key.iter().copied(), joined),
            false => old_row(target, clauses, 0..table.info.columns.len(), joined),
        };
        let locking = Locking::of_target(&target.table, RowLock::Update);
        let query = source_query(target, clauses, items);
        let source = self.locking_source(&*target.scope(scope)?, &query, locking)?;
        Ok((
            Some(source),
            Action::Delete { reads_keys, is_joined: !clauses.joined.is_empty(), is_truncate },
        ))
    }
}

/// A select list with these columns of the target, and then the joined ones.
fn old_row(
    target: &Target,
    clauses: &Clauses<'_>,
    positions: impl Iterator<Item = usize>,
    joined: &[Column],
) -> Vec<ast::SelectItem> {
    let qualified = |table: &[String], name: &String| {
        ast::Expr::CompoundIdentifier(
            table.iter().chain([name]).map(|it| build::quoted(it)).collect(),
        )
    };
    let table: Vec<_> = match clauses.alias {
        Some(alias) => vec![fold(alias)],
        None => clauses.name.0.iter().filter_map(ast::ObjectNamePart::as_ident).map(fold).collect(),
    };
    let own =
        positions.map(|at| ast::SelectItem::UnnamedExpr(qualified(&table, &target.name_of(at))));
    let joined = joined.iter().enumerate().map(|(place, column)| ast::SelectItem::ExprWithAlias {
        expr: qualified(
            &column.relation.as_ref().map_or_default(TableReference::to_vec),
            &column.name,
        ),
        alias: build::quoted(&format!("\u{1}joined {place}")),
    });
    own.chain(joined).collect()
}

/// `SELECT items FROM target, joined WHERE selection`
fn source_query(target: &Target, clauses: &Clauses<'_>, items: Vec<ast::SelectItem>) -> ast::Query {
    // The target is never a WITH query.
    let is_hidden = clauses.with.is_some_and(|with| {
        with.cte_tables.iter().any(|it| fold(&it.alias.name) == target.table.name)
    });
    let name = match target.view() {
        Some(view) => build::name([TARGET_SCHEMA, &view.name]),
        None if is_hidden && clauses.name.0.len() == 1 => {
            build::name([&target.table.schema, &target.table.name])
        }
        None => clauses.name.clone(),
    };
    let from = [&[build::relation(name, clauses.alias.cloned())], clauses.joined].concat();
    let mut query = clauses.select(items, from, clauses.selection);
    if let Some(view) = target.view() {
        let _: ControlFlow<()> = visit_expressions_mut(&mut query, |expr| {
            if let ast::Expr::CompoundIdentifier(path) = expr
                && matches!(&path[..], [.., schema, name, _] if fold(schema) == view.schema && fold(name) == view.name)
            {
                path.drain(..path.len() - 2);
            }
            ControlFlow::Continue(())
        });
    }
    query
}
