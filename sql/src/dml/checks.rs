//! The CHECK constraints of rows that are about to be written.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, BooleanArray};
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::TableInfo;
use meridian_sql_parser::parse_expression;
use meridian_sql_types::{SqlError, SqlState};

use super::violations::failing_row;
use super::{Work, reading_plan, rows, source_query};
use crate::error_mapping::QueryError;
use crate::plan::compiled::{Inputs, RowExpressions};
use crate::plan::user_objects::with_value;
use crate::plan::{Parameters, Scope, domains};

/// Refuses rows for which a condition is false. One that is unknown, because of a NULL, is met.
pub(super) async fn verify(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    written: &[Vec<ArrayRef>],
) -> Result<(), QueryError> {
    let has_domains = || work.scope.snapshot.domain_columns(table.id).next().is_some();
    if table.checks.is_empty() && !has_domains()
        || written.iter().all(|columns| columns[0].is_empty())
    {
        return Ok(());
    }
    let none = Parameters::default();
    // No statement has this text.
    let text = format!("CHECK {}", table.id).into();
    let compiled = RowExpressions::of(work.scope, (&text, &none), || conditions(work, table, &[]));
    let results = match compiled {
        Some(conditions) => conditions.apply(written, &Inputs::new(work.scope, &none))?,
        None => {
            let (scope, query) = conditions(work, table, written)?;
            let plan = reading_plan(&scope, &query, &none)?;
            work.read(&scope, &plan, table).await?
        }
    };
    let mut before = 0;
    for batch in &results {
        for row in 0..batch.num_rows() {
            let violated = batch.columns().iter().position(|met| {
                let met = met.as_any().downcast_ref::<BooleanArray>();
                met.is_some_and(|met| met.is_valid(row) && !met.value(row))
            });
            if let Some(violated) = violated {
                let mut of_domains = of_domains(work.scope, table)?;
                return Err(match violated.checked_sub(of_domains.len()) {
                    Some(check) => violation(table, check, written, before + row),
                    None => of_domains.swap_remove(violated).1,
                }
                .into());
            }
        }
        before += batch.num_rows();
    }
    Ok(())
}

/// A query with one column for each constraint, and the scope in which it reads these rows.
fn conditions(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    written: &[Vec<ArrayRef>],
) -> Result<(Scope, ast::Query), SqlError> {
    let of_domains = of_domains(work.scope, table)?.into_iter().map(|(condition, _)| Ok(condition));
    let own = table.checks.iter().map(|check| parse_expression(&check.expression));
    let query = source_query::of_rows(table, of_domains.chain(own).collect::<Result<_, _>>()?);
    Ok((rows::written(&work.scope.for_stored_expressions(), table, written)?, query))
}

/// The conditions of the domains of a table's columns, each with its error.
fn of_domains(scope: &Scope, table: &TableInfo) -> Result<Vec<(ast::Expr, SqlError)>, SqlError> {
    let mut all = Vec::new();
    for (id, name, domain) in scope.snapshot.domain_columns(table.id) {
        for position in table.positions_of(&[id]) {
            let column =
                ast::Expr::Identifier(ast::Ident::with_quote('"', &table.columns[position].name));
            all.extend(
                domains::conditions(name, domain)?
                    .into_iter()
                    .map(|(condition, error)| (with_value(condition, &column), error)),
            );
        }
    }
    Ok(all)
}

/// `23514` with the row that fails: the one of that number among all.
fn violation(
    table: &TableInfo,
    check: usize,
    written: &[Vec<ArrayRef>],
    mut row: usize,
) -> SqlError {
    let name = &table.checks[check].name;
    let message =
        format!("new row for relation \"{}\" violates check constraint \"{name}\"", table.name);
    let error = SqlError::new(SqlState::CHECK_VIOLATION, message)
        .schema(&table.schema)
        .table(&table.name)
        .constraint(name);
    for columns in written {
        if row < columns[0].len() {
            return error.detail(failing_row(table, columns, row));
        }
        row -= columns[0].len();
    }
    error
}
