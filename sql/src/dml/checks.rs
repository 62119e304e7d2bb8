//! The CHECK constraints of rows that are about to be written.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, BooleanArray};
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{CheckInfo, TableInfo};
use meridian_sql_parser::parse_expression;
use meridian_sql_types::{SqlError, SqlState};

use super::{Work, failing_row, reading_plan, rows, source_query};
use crate::error_mapping::QueryError;
use crate::plan::compiled::{Inputs, RowExpressions};
use crate::plan::{Parameters, Scope};
use crate::query::Reading;

/// Refuses rows for which a condition is false. One that is unknown, because of a NULL, is met.
pub(super) async fn verify(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    written: &[Vec<ArrayRef>],
) -> Result<(), QueryError> {
    if table.checks.is_empty() || written.iter().all(|columns| columns[0].is_empty()) {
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
            let limit = work.context.max_transaction_size();
            Reading::run(work.context, &scope, &plan, work.under(table), limit).await?.batches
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
                return Err(violation(table, violated, written, before + row).into());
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
    let condition = |(place, check): (usize, &CheckInfo)| {
        let alias = ast::Ident::with_quote('"', format!("\u{1}{place}"));
        let expr = parse_expression(&check.expression)?;
        Ok(ast::SelectItem::ExprWithAlias { expr, alias })
    };
    let conditions: Result<Vec<_>, SqlError> =
        table.checks.iter().enumerate().map(condition).collect();
    let name = [&table.schema, &table.name].map(|name| ast::Ident::with_quote('"', name));
    let from = source_query::from(&ast::ObjectName::from(name.to_vec()), None);
    let query = source_query::select(None, conditions?, vec![from], None)?;
    Ok((rows::written(&work.scope.for_stored_expressions(), table, written)?, query))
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
