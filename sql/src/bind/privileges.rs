//! The privileges that a write needs on its target.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{self, Expr, OnConflictAction, OnInsert, SelectItem};
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{PropertyKey, Securable, denied};
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::{visit_expressions, visit_relations};
use meridian_sql_types::SqlError;

use super::target;
use super::unbound::{Clauses, Unbound, Verb};
use crate::plan::Scope;
use crate::plan::updatable_views::has_internal_name;

impl Unbound<'_> {
    /// The privileges that a write needs on its target.
    fn privileges(&self) -> &'static str {
        match self.verb {
            Verb::Insert(ast::Insert { on: Some(OnInsert::OnConflict(on)), .. }) => match on.action
            {
                OnConflictAction::DoUpdate(_) => "awr",
                OnConflictAction::DoNothing if on.conflict_target.is_some() => "ar",
                OnConflictAction::DoNothing => "a",
            },
            Verb::Insert(_) | Verb::Copy(_) | Verb::FillTable(..) => "a",
            Verb::Update(_) | Verb::FillColumn(..) => "w",
            Verb::Delete(_) => "d",
            Verb::Truncate(_) => "D",
            Verb::Query(_) => "r",
        }
    }

    /// Whether the statement may read its target, which has these columns. It errs towards yes.
    fn reads(&self, clauses: &Clauses<'_>, own: &str, columns: &[&str]) -> bool {
        let seen_as = clauses.alias.map_or_else(|| own.to_owned(), fold);
        let is_column = |expr: &Expr| match expr {
            Expr::Identifier(name) => {
                fold(name) == seen_as || columns.contains(&fold(name).as_str())
            }
            Expr::CompoundIdentifier(path) => path.iter().any(|part| fold(part) == seen_as),
            _ => false,
        };
        let mut mentions = 0;
        let mut count = |name: &ast::ObjectName| {
            mentions += usize::from(split(name).is_some_and(|(_, last)| last == own));
            ControlFlow::<()>::Continue(())
        };
        let _ = self.with.map(|with| visit_relations(with, &mut count));
        let in_statement = match self.verb {
            Verb::Insert(insert) => {
                let _ = visit_relations(insert, &mut count);
                false
            }
            Verb::Update(update) => {
                let _ = visit_relations(update, &mut count);
                names(update, &is_column)
            }
            Verb::Delete(delete) => {
                let _ = visit_relations(delete, &mut count);
                names(delete, &is_column)
            }
            _ => false,
        };
        let is_returned =
            |item: &SelectItem| matches!(item, SelectItem::Wildcard(_)) || names(item, &is_column);
        in_statement
            || mentions > 1
            || clauses.returning.unwrap_or_default().iter().any(is_returned)
    }

    /// The statement's text, without the variations of spelling that a client may use.
    fn rendered(&self) -> String {
        let with = self.with.map_or_default(ToString::to_string);
        match self.verb {
            Verb::Insert(insert) => format!("{with} {insert}"),
            Verb::Update(update) => format!("{with} {update}"),
            Verb::Delete(delete) => format!("{with} {delete}"),
            _ => with,
        }
    }

    /// Checks the privileges on the target, and returns the scope to plan the statement in.
    pub(super) fn authorized(
        &self,
        mut scope: Scope,
        clauses: &Clauses<'_>,
    ) -> Result<Scope, SqlError> {
        let Some(authority) = scope.authority.clone() else {
            return Ok(scope);
        };
        let reference = target::reference(clauses.name)?;
        if let Some(schema) = reference.schema() {
            scope.require_usage(scope.schema_meant(schema))?;
        }
        let (table, view) = (scope.table_named(&reference), scope.view_named(&reference));
        let (id, columns) = match (&table, &view) {
            (_, Some(view)) => (view.id, &view.columns),
            (Some(table), _) => (table.id, &table.columns),
            // Planning reports that there is no such table.
            (None, None) => return Ok(scope),
        };
        scope.require_written(id, self.privileges())?;
        if view.is_some() && has_internal_name(&self.rendered()) {
            return Err(denied(format!(
                "permission denied for the table below view {}",
                reference.table()
            )));
        }
        if !authority.has_any(&PropertyKey::access(id), Securable::Table, "r") {
            let columns: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
            if self.reads(clauses, reference.table(), &columns) {
                scope.require(id, "r")?;
            }
            // An INSERT finds its target without a query.
            scope.written = (!self.privileges().contains('a')).then_some(id);
        }
        Ok(scope)
    }
}

/// Whether a piece of syntax has an expression that `is_column` accepts, or a wildcard like `t.*`.
fn names(syntax: &(impl ast::Visit + ToString), is_column: &impl Fn(&Expr) -> bool) -> bool {
    let found = visit_expressions(syntax, |expr| {
        if is_column(expr) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    found.is_break() || syntax.to_string().contains(".*")
}
