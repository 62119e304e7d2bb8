//! The privileges that a write needs on its target.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, Expr, OnConflictAction, OnInsert, SelectItem, TableFactor,
};
use meridian_sql_parser::walk::{visit_expressions, visit_relations};

use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{PropertyKey, Securable, denied};
use meridian_sql_parser::fold;
use meridian_sql_types::SqlError;

use super::{Dml, Verb, target};
use crate::plan::Scope;
use crate::plan::updatable_views::has_internal_name;

/// A write's target, and what the write does to it.
struct Uses<'a> {
    name: &'a ast::ObjectName,
    alias: Option<&'a ast::Ident>,
    /// It needs all of these privileges.
    letters: &'static str,
    returning: Option<&'a [SelectItem]>,
}

fn factor<'a>(
    from: &'a ast::TableWithJoins,
    letters: &'static str,
    returning: Option<&'a [SelectItem]>,
) -> Option<Uses<'a>> {
    let TableFactor::Table { name, alias, .. } = &from.relation else { return None };
    Some(Uses { name, alias: alias.as_ref().map(|alias| &alias.name), letters, returning })
}

impl<'a> Dml<'a> {
    /// `None` for a target that is no name, which planning refuses.
    fn uses(&self) -> Option<Uses<'a>> {
        match self.write {
            Verb::Insert(insert) => {
                let letters = match &insert.on {
                    Some(OnInsert::OnConflict(on))
                        if matches!(on.action, OnConflictAction::DoUpdate(_)) =>
                    {
                        "awr"
                    }
                    Some(OnInsert::OnConflict(on)) if on.conflict_target.is_some() => "ar",
                    _ => "a",
                };
                let alias = insert.table_alias.as_ref().map(|own| &own.alias);
                Some(Uses {
                    name: target::name(insert).ok()?,
                    alias,
                    letters,
                    returning: insert.returning.as_deref(),
                })
            }
            Verb::Update(update) => factor(&update.table, "w", update.returning.as_deref()),
            Verb::Delete(delete) | Verb::Truncate(delete) => {
                let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) =
                    &delete.from;
                let letters = if matches!(self.write, Verb::Delete(_)) { "d" } else { "D" };
                factor(from.first()?, letters, delete.returning.as_deref())
            }
            Verb::Copy(copied, _) => {
                Some(Uses { name: &copied.table, alias: None, letters: "a", returning: None })
            }
            Verb::Select(_) => None,
        }
    }

    /// Whether the statement may read its target, which has these columns. It errs towards yes.
    fn reads(&self, uses: &Uses<'_>, own: &str, columns: &[&str]) -> bool {
        let seen_as = uses.alias.map_or_else(|| own.to_owned(), fold);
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
        let in_statement = match self.write {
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
            Verb::Copy(..) | Verb::Truncate(_) | Verb::Select(_) => false,
        };
        let is_returned =
            |item: &SelectItem| matches!(item, SelectItem::Wildcard(_)) || names(item, &is_column);
        in_statement || mentions > 1 || uses.returning.unwrap_or_default().iter().any(is_returned)
    }

    /// The statement's text, without the variations of spelling that a client may use.
    fn rendered(&self) -> String {
        let with = self.with.map(ToString::to_string).unwrap_or_default();
        match self.write {
            Verb::Insert(insert) => format!("{with} {insert}"),
            Verb::Update(update) => format!("{with} {update}"),
            Verb::Delete(delete) | Verb::Truncate(delete) => format!("{with} {delete}"),
            Verb::Copy(..) | Verb::Select(_) => with,
        }
    }

    /// Checks the privileges on the target, and returns the scope to plan the statement in.
    pub(super) fn authorized(&self, mut scope: Scope) -> Result<Scope, SqlError> {
        let (Some(authority), Some(uses)) = (scope.authority.clone(), self.uses()) else {
            return Ok(scope);
        };
        let reference = target::reference(uses.name)?;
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
        scope.require_written(id, uses.letters)?;
        if view.is_some() && has_internal_name(&self.rendered()) {
            return Err(denied(format!(
                "permission denied for the table below view {}",
                reference.table()
            )));
        }
        if !authority.has_any(&PropertyKey::access(id), Securable::Table, "r") {
            let columns: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
            if self.reads(&uses, reference.table(), &columns) {
                scope.require(id, "r")?;
            }
            // An INSERT finds its target without a query.
            scope.written = (!matches!(self.write, Verb::Insert(_))).then_some(id);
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
