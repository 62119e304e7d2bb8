//! The target of a write: a table, possibly through a view, and its columns.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::common::TableReference;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::updatable::{NO_COLUMNS, Obstacle, Updatable};
use meridian_sql_catalog::{CatalogSnapshot, OwnedBy, TableInfo, ViewInfo};
use meridian_sql_parser::fold;
use meridian_sql_types::{SqlError, SqlState};

use crate::error_mapping::sql_error;
use crate::exec::scan::TabletTable;
use crate::plan::Scope;
use crate::plan::supplied::Supplied;
use crate::plan::updatable_views::{Sight, own_column};

/// What a statement writes to.
pub(super) struct Target {
    pub(super) table: Arc<TableInfo>,
    /// The view that it names.
    pub(super) through: Option<Updatable>,
    /// `INSERT`, `UPDATE` or `DELETE`.
    verb: &'static str,
}

/// The table of that name, if it may be written to.
pub(super) fn table(scope: &Scope, name: &ast::ObjectName) -> Result<Arc<TableInfo>, SqlError> {
    let reference = reference(name)?;
    let provider = scope.resolve(&reference)?;
    let Some(table) = provider.downcast_ref::<TabletTable>() else {
        return Err(read_only(&reference));
    };
    if table.table().is_system() {
        return Err(read_only(&reference));
    }
    Ok(Arc::clone(table.table()))
}

pub(super) fn reference(name: &ast::ObjectName) -> Result<TableReference, SqlError> {
    object_name_to_table_reference(name.clone(), true).map_err(|e| sql_error(&e))
}

fn read_only(name: &TableReference) -> SqlError {
    let message = format!("permission denied for table {}", name.table());
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message).detail("System tables are read-only.")
}

/// `55000` for a view that is not automatically updatable.
fn not_updatable(verb: &str, view: &ViewInfo, why: &str) -> SqlError {
    let (what, doing) = match verb {
        "INSERT" => ("insert into", "inserting into"),
        "UPDATE" => ("update", "updating"),
        _ => ("delete from", "deleting from"),
    };
    let message = format!("cannot {what} view \"{}\"", view.name);
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).detail(why).hint(format!(
        "To enable {doing} the view, provide an INSTEAD OF {verb} trigger or an unconditional ON {verb} \
         DO INSTEAD rule."
    ))
}

impl Target {
    /// What a name stands for, for a statement that is called so.
    pub(super) fn of(
        scope: &Scope,
        name: &ast::ObjectName,
        verb: &'static str,
    ) -> Result<Self, SqlError> {
        let Some(view) = scope.view_named(&reference(name)?) else {
            return Ok(Self { table: table(scope, name)?, through: None, verb });
        };
        match Updatable::of(&scope.snapshot, &view) {
            Ok(through) if verb != "DELETE" && !through.has_columns() => {
                Err(not_updatable(verb, &view, NO_COLUMNS))
            }
            Ok(through) => {
                Ok(Self { table: Arc::clone(&through.table), through: Some(through), verb })
            }
            Err(Obstacle::Query(view, why)) => Err(not_updatable(verb, &view, why)),
            Err(Obstacle::Other(error)) => Err(error),
        }
    }

    /// Whether it is written to through a view.
    pub(super) fn is_view(&self) -> bool {
        self.through.is_some()
    }

    /// The view that it is written to through.
    pub(super) fn view(&self) -> Option<&ViewInfo> {
        self.through.as_ref().map(|through| through.view.as_ref())
    }

    /// How many columns the statement sees.
    pub(super) fn width(&self) -> usize {
        match &self.through {
            Some(through) => through.columns.len(),
            None => self.table.shown(),
        }
    }

    /// Where a column that the statement sees is in the table.
    pub(super) fn position(&self, seen: usize) -> Result<usize, SqlError> {
        let Some(through) = &self.through else { return Ok(seen) };
        through.columns[seen].ok_or_else(|| {
            let what = if self.verb == "INSERT" { "insert into" } else { "update" };
            let (column, view) = (&through.view.columns[seen].name, &through.view.name);
            let message = format!("cannot {what} column \"{column}\" of view \"{view}\"");
            SqlError::unsupported(message).detail(
                "View columns that are not columns of their base relation are not updatable.",
            )
        })
    }

    /// Where the named columns are in the table.
    pub(super) fn columns(&self, names: &[ast::Ident]) -> Result<Vec<usize>, SqlError> {
        let Some(through) = &self.through else { return columns(&self.table, names) };
        let mut positions = Vec::with_capacity(names.len());
        for name in names {
            let folded = fold(name);
            let seen = through.view.columns.iter().position(|column| column.name == folded);
            let seen = seen.ok_or_else(|| undefined(&folded, &through.view.name))?;
            let position = self.position(seen)?;
            if positions.contains(&position) {
                let message = format!("column \"{folded}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
            }
            positions.push(position);
        }
        Ok(positions)
    }

    /// What the reading part of the statement calls a column of the table.
    pub(super) fn name_of(&self, position: usize) -> String {
        match self.through {
            Some(_) => own_column(position),
            None => self.table.columns[position].name.clone(),
        }
    }

    /// The scope in which the reading part finds all columns of the table.
    pub(super) fn scope<'s>(&self, scope: &'s Scope) -> Result<Cow<'s, Scope>, SqlError> {
        let whole = scope.with_key(&self.table);
        match &self.through {
            Some(through) => Ok(Cow::Owned(whole.through(through, Sight::Stored)?)),
            None => Ok(whole),
        }
    }

    /// What the statement calls the columns that it sees.
    pub(super) fn names(&self) -> Vec<String> {
        let columns = match &self.through {
            Some(through) => through.view.columns.as_slice(),
            None => &self.table.columns[..self.table.shown()],
        };
        columns.iter().map(|column| column.name.clone()).collect()
    }

    /// The rows that the statement writes, as its table or view shows them.
    pub(super) fn written(
        &self,
        scope: &Scope,
        sight: Sight,
    ) -> Result<Arc<dyn TableProvider>, SqlError> {
        let rows = Arc::new(Supplied::written(&self.table));
        let Some(through) = &self.through else { return Ok(rows) };
        let scope = scope.replacing(&self.table, rows).through(through, sight)?;
        let found = scope.relations.table(&through.view.schema, &through.view.name);
        found.ok_or_else(|| SqlError::internal("the written view is not in its scope"))
    }
}

/// The positions of the named columns.
pub(super) fn columns(table: &TableInfo, names: &[ast::Ident]) -> Result<Vec<usize>, SqlError> {
    let mut positions = Vec::with_capacity(names.len());
    for name in names {
        let position = column(table, name)?;
        if positions.contains(&position) {
            let message = format!("column \"{}\" specified more than once", fold(name));
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        positions.push(position);
    }
    Ok(positions)
}

/// The positions of the columns that COPY names, or of all that are not generated.
pub(super) fn copied(
    snapshot: &CatalogSnapshot,
    table: &TableInfo,
    names: &[ast::Ident],
) -> Result<Vec<usize>, SqlError> {
    let is_generated =
        |position: &usize| snapshot.generation(table.id, table.columns[*position].id).is_some();
    if names.is_empty() {
        return Ok((0..table.shown()).filter(|position| !is_generated(position)).collect());
    }
    let positions = columns(table, names)?;
    if let Some(position) = positions.iter().copied().find(is_generated) {
        let message = format!("column \"{}\" is a generated column", table.columns[position].name);
        return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message)
            .detail("Generated columns cannot be used in COPY."));
    }
    Ok(positions)
}

/// The position of a named column.
pub(super) fn column(table: &TableInfo, name: &ast::Ident) -> Result<usize, SqlError> {
    let folded = fold(name);
    table.position(&folded).ok_or_else(|| undefined(&folded, &table.name))
}

fn undefined(column: &str, relation: &str) -> SqlError {
    let message = format!("column \"{column}\" of relation \"{relation}\" does not exist");
    SqlError::new(SqlState::UNDEFINED_COLUMN, message).name([column])
}

/// The last part of a column's name as it is written in a statement.
pub(super) fn last_ident(name: &ast::ObjectName) -> Result<&ast::Ident, SqlError> {
    match name.0.last() {
        Some(ast::ObjectNamePart::Identifier(ident)) => Ok(ident),
        _ => Err(SqlError::syntax("a column's name is expected")),
    }
}

/// `428C9` for a value given to a column that takes its own only, if it is one.
pub(super) fn refuse_identity(
    snapshot: &CatalogSnapshot,
    table: &TableInfo,
    position: usize,
    message: impl FnOnce(&str) -> String,
) -> Result<(), SqlError> {
    let column = &table.columns[position];
    if snapshot.generation(table.id, column.id).is_some() {
        let detail = format!("Column \"{}\" is a generated column.", column.name);
        return Err(SqlError::new(SqlState::GENERATED_ALWAYS, message(&column.name)).detail(detail));
    }
    match snapshot.sequence_of(table.id, column.id) {
        Some((_, OwnedBy::Always)) => {
            let name = &column.name;
            let detail =
                format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS.");
            Err(SqlError::new(SqlState::GENERATED_ALWAYS, message(name)).detail(detail))
        }
        _ => Ok(()),
    }
}
