//! Binds the defaults of columns.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use futures::FutureExt;
use meridian_sql_catalog::{ColumnInfo, OwnedBy, SequenceInfo, TableInfo};
use meridian_sql_parser::identifier;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::{PgType, SqlError, SqlState, assign};

use super::operand::Operand;
use crate::plan::cache::CacheKey;
use crate::plan::scalar::{Evaluator, Scalar, ScalarSyntax};
use crate::plan::{Parameters, Scope};
use crate::sequence_references::{is_late_bound, sequence_argument};

/// The default of a column or of its domain; NULL if there is none.
pub(crate) fn default_of(
    scope: &Scope,
    table: &TableInfo,
    position: usize,
) -> Result<Operand, SqlError> {
    let column = &table.columns[position];
    if column.is_hidden() {
        return Ok(Operand::RowId);
    }
    let of_domain = || scope.snapshot.column_type(table.id, column.id)?.domain()?.default.as_ref();
    let Some(text) = column.default.as_ref().or_else(of_domain) else {
        return Operand::null(column);
    };
    let bind = || {
        let expr = scope.snapshot.expression(text)?;
        let Some(sequence) = next_of(scope, Some(&table.schema), &expr) else {
            return match Operand::simple(&expr, column, &scope.for_stored_expressions().format) {
                Some(constant) => Ok(constant),
                None => Scalar::new(
                    scope,
                    ScalarSyntax { expr, tables: Vec::new(), is_stored: true },
                    &[],
                )
                .map(Arc::new)
                .map(Operand::Scalar),
            };
        };
        // As in PostgreSQL, an identity column needs no privilege on its sequence.
        let is_identity = || {
            scope
                .snapshot
                .sequence_of(table.id, column.id)
                .is_some_and(|(own, by)| own.id == sequence.id && by != OwnedBy::Serial)
        };
        if scope.authority.is_some() && !is_identity() {
            scope.require(sequence.id, "Uw")?;
        }
        Ok(Operand::NextValue(sequence))
    };
    let key = CacheKey::new(scope, format!("{} {}", table.id, column.id), Vec::new());
    Ok(scope.cached(key, bind).map_or_else(Operand::Invalid, Arc::unwrap_or_clone))
}

/// Checks that a new default fits its column. It takes no value of a sequence.
pub(crate) fn check_default(
    scope: &Scope,
    expr: &ast::Expr,
    column: &ColumnInfo,
) -> Result<(), SqlError> {
    if next_of(scope, None, expr).is_some() {
        return assign::check(PgType::Int8, column.pg_type, &column.name);
    }
    require_sequences(scope, expr, &["nextval", "setval"])?;
    let operand = match Operand::simple(expr, column, &scope.format) {
        Some(constant) => constant,
        None => match Scalar::new(scope, ScalarSyntax::alone(expr), &[])? {
            scalar if !scalar.needs_session => Operand::Scalar(Arc::new(scalar)),
            scalar => return assign::check(scalar.pg_type, column.pg_type, &column.name),
        },
    };
    // Only routines wait.
    match Evaluator::new(scope, &Parameters::default(), &Arc::default())
        .value(&operand, column, &[], 1)
        .now_or_never()
    {
        // As in PostgreSQL, a value that is too long fails only when it is used.
        Some(Err(error)) if error.sqlstate != SqlState::STRING_DATA_RIGHT_TRUNCATION => Err(error),
        _ => Ok(()),
    }
}

/// Looks up the sequences that a new definition passes to these functions, because it depends on them.
pub(crate) fn require_sequences(
    scope: &Scope,
    syntax: &impl ast::Visit,
    functions: &[&str],
) -> Result<(), SqlError> {
    let missing = visit_expressions(syntax, |call| match sequence_argument(call, functions) {
        Some(name) if !is_late_bound(call) && scope.sequence_in_text(&name).is_none() => {
            ControlFlow::Break(name)
        }
        _ => ControlFlow::Continue(()),
    });
    if let ControlFlow::Break(name) = missing {
        return Err(SqlError::new(
            SqlState::UNDEFINED_TABLE,
            format!("relation \"{name}\" does not exist"),
        ));
    }
    Ok(())
}

/// The sequence of an expression that is `nextval('s')` and nothing else. That of a table's column may also lie
/// in the table's schema, whatever the session's path.
pub(crate) fn next_of(
    scope: &Scope,
    schema: Option<&str>,
    expr: &ast::Expr,
) -> Option<Arc<SequenceInfo>> {
    let name = sequence_argument(expr, &["nextval"])?;
    scope.sequence_in_text(&name).or_else(|| {
        match identifier::identifiers(&name).ok()?.as_slice() {
            [name] => scope.sequence_named(Some(schema?), name),
            _ => None,
        }
    })
}
