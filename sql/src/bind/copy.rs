//! Binds the table and the columns of COPY.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::TableInfo;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{SqlError, SqlState};

use super::binder::{Binder, Body};
use super::operand::Operand;
use super::target::{self, Target};
use super::{Action, Insertion};
use crate::copy::Copied;
use crate::error_mapping::sql_error;
use crate::plan::Scope;
use crate::plan::scalar::{Scalar, ScalarSyntax, refuse_aggregates};

impl Binder<'_> {
    pub(super) fn copy(
        &mut self,
        scope: &Scope,
        Target { table, .. }: &Target,
        copied: &Copied,
    ) -> Result<Body, SqlError> {
        let positions =
            target::copied(&scope.snapshot, table, &copied.columns)?.into_iter().enumerate();
        let row =
            positions.map(|(place, at)| (at, Operand::Column(place, table.columns[at].pg_type)));
        let filter = self.copy_condition(scope, table, copied.filter.as_deref())?;
        Ok((
            None,
            Action::Insert(Insertion {
                filter,
                ..self.with_defaults(scope, table, vec![row.collect()])?
            }),
        ))
    }

    fn copy_condition(
        &mut self,
        scope: &Scope,
        table: &Arc<TableInfo>,
        filter: Option<&ast::Expr>,
    ) -> Result<Option<Arc<Scalar>>, SqlError> {
        let Some(filter) = filter else { return Ok(None) };
        if has_subquery(filter) {
            return Err(SqlError::unsupported("cannot use subquery in COPY FROM WHERE condition"));
        }
        let is_generated = |name: String| {
            table.position(&name).is_some_and(|at| {
                scope.snapshot.generation(table.id, table.columns[at].id).is_some()
            })
        };
        let found = visit_expressions(filter, |expr| {
            match build::column_name(expr).is_some_and(is_generated) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        });
        if found.is_break() {
            return Err(SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                "generated columns are not supported in COPY FROM WHERE conditions",
            ));
        }
        let query = build::select(build::numbered([filter.clone()]), Vec::new(), None);
        refuse_aggregates(scope, &query, "in COPY FROM WHERE conditions")?;
        self.condition(
            scope,
            ScalarSyntax { is_stored: false, ..ScalarSyntax::stored(filter.clone(), table) },
        )
    }
}

/// The table that a COPY fills.
pub(crate) fn copied_table(
    scope: &Scope,
    name: &ast::ObjectName,
) -> Result<Arc<TableInfo>, SqlError> {
    if let Some(view) = scope.view_named(&target::reference(name)?) {
        let message = format!("cannot copy to view \"{}\"", view.name);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .hint("To enable copying to a view, provide an INSTEAD OF INSERT trigger."));
    }
    target::table(scope, name)
}

/// Checks a COPY FROM before its data arrives, and returns its table and the names of its columns.
pub(crate) fn copied_columns(
    scope: &Scope,
    table: &ast::ObjectName,
    columns: &[ast::Ident],
    filter: Option<&ast::Expr>,
) -> Result<(Arc<TableInfo>, Vec<String>), SqlError> {
    let table = copied_table(scope, table)?;
    scope.require_usage(&table.schema)?;
    scope.require(table.id, "a")?;
    let positions = target::copied(&scope.snapshot, &table, columns)?;
    Binder::new(&[]).copy_condition(scope, &table, filter)?;
    let names = positions.into_iter().map(|at| table.columns[at].name.clone()).collect();
    Ok((table, names))
}

/// A table's name and all of its columns.
type Columns = (String, Vec<String>);

/// The columns of a table that is read, if it is known, and the names of those that are copied.
pub(crate) fn readable_columns(
    scope: &Scope,
    table: &ast::ObjectName,
    columns: &[ast::Ident],
) -> Result<(Option<Columns>, Vec<String>), SqlError> {
    let reference =
        object_name_to_table_reference(table.clone(), true).map_err(|e| sql_error(&e))?;
    let mut names: Vec<String> = Vec::new();
    for name in columns.iter().map(fold) {
        if names.contains(&name) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        names.push(name);
    }
    // Planning the statement will report the error.
    let Ok(provider) = scope.resolve(&reference) else { return Ok((None, names)) };
    let schema = provider.schema();
    let all: Vec<String> = schema.fields().iter().map(|field| field.name().clone()).collect();
    if let Some(table) = scope.table_named(&reference).filter(|_| names.is_empty()) {
        names.extend(
            target::copied(&scope.snapshot, &table, &[])?
                .into_iter()
                .map(|at| table.columns[at].name.clone()),
        );
    } else if names.is_empty() {
        names.clone_from(&all);
    }
    Ok((Some((reference.table().to_owned(), all)), names))
}
