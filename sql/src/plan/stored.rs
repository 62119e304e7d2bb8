//! The expressions of generated columns and indexes, whose values are stored.
//!
//! Every session must compute the same value, so they are planned under the default settings and may
//! call only immutable functions.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::compute::nullif;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, Volatility};
use datafusion::sql::sqlparser::ast;
use futures::FutureExt;
use meridian_sql_catalog::index_entries::{Entries, Evaluate};
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_types::assign::{assign, assign_array};
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState};

use super::Scope;
use super::analyze::cast::depends_on_time_zone;
use super::analyze::coerce_expression;
use super::resources::expr_planners;
use super::scalar::{Scalar, ScalarSyntax};
use crate::error_mapping::sql_error;
use crate::expr::routine::no_session;
use crate::expr::{Inputs, Lowered, Row, column_of, value_at};
use crate::tree::Tree;

pub(crate) fn with_default_settings(scope: &Scope) -> Scope {
    let format = SessionFormat::default();
    Scope { planners: expr_planners(&format), format, ..scope.clone() }
}

/// The columns that an expression over a table's rows can name.
pub(crate) fn columns_of(table: &TableInfo) -> Result<DFSchema, SqlError> {
    DFSchema::try_from_qualified_schema(table.name.as_str(), &codec::schema(table))
        .map_err(|error| sql_error(&error))
}

/// The type of an expression over a table's rows that is to be stored. `what` names it in errors.
pub(crate) fn stored_type(
    scope: &Scope,
    table: &TableInfo,
    expr: &ast::Expr,
    what: &str,
) -> Result<PgType, SqlError> {
    if has_subquery(expr) {
        return Err(SqlError::unsupported(format!("cannot use subquery in {what}")));
    }
    let schema = columns_of(table)?;
    let (expr, scope) = (scope.frozen(expr, &schema)?, with_default_settings(scope));
    let planned = scope.plan_expression(expr, &schema, &[])?;
    let planned = coerce_expression(planned, &schema, (&scope.format, &scope.format))
        .map_err(|error| sql_error(&error))?;
    let varies = |expr: &Expr| {
        Ok(match expr {
            Expr::ScalarFunction(call) => {
                call.func.signature().volatility != Volatility::Immutable
                    || depends_on_time_zone(call)
            }
            Expr::AggregateFunction(_) | Expr::WindowFunction(_) | Expr::Unnest(_) => true,
            _ => false,
        })
    };
    if planned.any_node(varies).unwrap_or(true) {
        let message = if what.starts_with("index") {
            format!("functions in {what} must be marked IMMUTABLE")
        } else {
            format!("{what} is not immutable")
        };
        return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    }
    planned
        .to_field(&schema)
        .map(|(_, field)| PgType::of_field(&field))
        .map_err(|error| sql_error(&error))
}

/// An immutable expression over the rows of a table.
#[derive(Debug)]
pub(crate) struct StoredExpression {
    expr: Lowered,
    /// Its own type, and that of the column which holds its value.
    types: (PgType, PgType),
    inputs: Inputs,
}

impl StoredExpression {
    pub(crate) fn new(
        scope: &Scope,
        table: &Arc<TableInfo>,
        text: &str,
        to: PgType,
    ) -> Result<Self, SqlError> {
        let syntax = ScalarSyntax::stored(scope.snapshot.expression(text)?, table);
        let scalar = Scalar::new(&with_default_settings(scope), syntax, &[])?;
        // A quoted literal has the type `text` by now.
        let from = if scalar.pg_type == PgType::Text && to != PgType::Text {
            PgType::Unknown
        } else {
            scalar.pg_type
        };
        let expr = scalar.into_lowered().ok_or_else(|| {
            SqlError::unsupported(
                "this expression in a generated column or an index is not supported",
            )
        })?;
        Ok(Self { expr, types: (from, to), inputs: Inputs::default() })
    }

    /// See [`Lowered::of_rows`].
    pub(crate) fn of_rows(&self, rows: &[Row]) -> Option<ArrayRef> {
        self.assigned(&self.expr.of_rows(rows, &self.inputs)?)
    }

    fn of_columns(&self, columns: &[ArrayRef]) -> Option<ArrayRef> {
        self.assigned(&self.expr.of_columns(columns, columns.first()?.len(), &self.inputs)?)
    }

    fn assigned(&self, values: &ArrayRef) -> Option<ArrayRef> {
        assign_array(values, self.types.0, self.types.1, "", &self.inputs.format).ok()
    }

    pub(crate) fn value(&self, row: &[ScalarValue]) -> Result<ScalarValue, SqlError> {
        // Only routines wait.
        let value = self.expr.evaluate(row, &self.inputs).now_or_never().ok_or_else(no_session)?;
        assign(
            &value.map_err(|e| sql_error(&e))?,
            self.types.0,
            self.types.1,
            "",
            &self.inputs.format,
        )
    }
}

#[derive(Debug)]
struct IndexExpressions {
    predicate: Option<StoredExpression>,
    keys: Vec<StoredExpression>,
}

impl IndexExpressions {
    /// Returns `None` if an expression fails, possibly for a row that is not indexed.
    fn of_columns(&self, columns: &[ArrayRef]) -> Option<(Vec<bool>, Vec<ArrayRef>)> {
        let indexed = match &self.predicate {
            Some(predicate) => predicate
                .of_columns(columns)?
                .as_boolean_opt()?
                .iter()
                .map(|it| it == Some(true))
                .collect(),
            None => vec![true; columns.first()?.len()],
        };
        let others = indexed.iter().map(|it| Some(!it)).collect();
        let values = self.keys.iter().map(|key| nullif(&key.of_columns(columns)?, &others).ok());
        Some((indexed, values.collect::<Option<_>>()?))
    }
}

impl Evaluate for IndexExpressions {
    fn evaluate(&self, columns: &[ArrayRef]) -> Result<(Vec<bool>, Vec<ArrayRef>), SqlError> {
        if let Some(all) = self.of_columns(columns) {
            return Ok(all);
        }
        let mut rows = Vec::new();
        for row in 0..columns.first().map_or(0, Array::len) {
            let row: Result<Row, _> = columns.iter().map(|column| value_at(column, row)).collect();
            rows.push(self.evaluate_row(&row.map_err(|e| sql_error(&e))?)?);
        }
        let column = |(at, key): (usize, &StoredExpression)| {
            let values =
                rows.iter().map(|row| row.as_ref().map_or(ScalarValue::Null, |it| it[at].clone()));
            column_of(values.collect(), &key.types.1.arrow_type()).map_err(|e| sql_error(&e))
        };
        let values = self.keys.iter().enumerate().map(column).collect::<Result<_, _>>()?;
        Ok((rows.iter().map(Option::is_some).collect(), values))
    }

    fn evaluate_row(&self, row: &[ScalarValue]) -> Result<Option<Row>, SqlError> {
        let is_indexed = self.predicate.as_ref().map_or(Ok(true.into()), |it| it.value(row))?;
        (is_indexed == true.into())
            .then(|| self.keys.iter().map(|key| key.value(row)).collect())
            .transpose()
    }
}

/// What computes the entries of any index.
pub(crate) fn entries(
    scope: &Scope,
    table: &Arc<TableInfo>,
    index: &Arc<TableInfo>,
) -> Result<Entries, SqlError> {
    let Some(computed) = scope.snapshot.computed(index.id) else {
        return Entries::new(table, index, None);
    };
    let bind = |text, to| StoredExpression::new(scope, table, text, to);
    let predicate =
        computed.predicate.as_deref().map(|text| bind(text, PgType::Bool)).transpose()?;
    let keys = computed.expressions.iter().filter_map(|(id, text)| {
        Some(bind(text, index.columns.iter().find(|column| column.id == *id)?.pg_type))
    });
    let keys = keys.collect::<Result<_, _>>()?;
    Entries::new(table, index, Some(Box::new(IndexExpressions { predicate, keys })))
}
