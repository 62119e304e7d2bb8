//! The expressions of generated columns and indexes, whose values are stored.
//!
//! Every session must compute the same value, so they are planned under the default settings and may
//! call only immutable functions.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNode;
use datafusion::datasource::MemTable;
use datafusion::logical_expr::{Expr, ExprSchemable, Volatility};
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::index_entries::{Entries, Evaluate};
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::{parse_query, quote_identifier};
use meridian_sql_types::assign::assign_array;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState};

use super::{Inputs, RowExpressions};
use crate::error_mapping::sql_error;
use crate::plan::analyze::cast::depends_on_time_zone;
use crate::plan::analyze::coerce_expression;
use crate::plan::resources::expr_planners;
use crate::plan::{Parameters, Scope};

/// Compiled expressions over the rows of a table.
#[derive(Debug)]
pub(crate) struct StoredExpressions {
    compiled: Arc<RowExpressions>,
    inputs: Inputs<'static>,
    /// The types of the columns that hold the values.
    types: Vec<PgType>,
}

pub(crate) fn with_default_settings(scope: &Scope) -> Scope {
    let format = SessionFormat::default();
    Scope { planners: expr_planners(&format), format, fast_path: true, ..scope.clone() }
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
    if planned.exists(varies).unwrap_or(true) {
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

impl StoredExpressions {
    /// Compiles stored texts, each for a column of a type.
    pub(crate) fn new(
        scope: &Scope,
        table: &Arc<TableInfo>,
        expressions: Vec<(String, PgType)>,
    ) -> Result<Self, SqlError> {
        let (scope, none) = (with_default_settings(scope), Parameters::default());
        let items: Vec<_> = expressions
            .iter()
            .enumerate()
            .map(|(place, (text, _))| format!("{text} AS \"\u{1}{place}\""))
            .collect();
        let name = [&table.schema, &table.name].map(|name| quote_identifier(name)).join(".");
        let sql = format!("SELECT {} FROM {name}", items.join(", "));
        // No statement has this text.
        let key = format!("STORED {} {sql}", table.id).into();
        let compiled = RowExpressions::of(&scope, (&key, &none), || {
            let rows = MemTable::try_new(codec::nullable_schema(table), vec![Vec::new()])
                .map_err(|error| sql_error(&error))?;
            Ok((scope.replacing(table, Arc::new(rows)), parse_query(&sql)?))
        });
        let compiled = compiled.ok_or_else(|| {
            SqlError::unsupported(
                "this expression in a generated column or an index is not supported",
            )
        })?;
        let types = expressions.into_iter().map(|(_, pg_type)| pg_type).collect();
        Ok(Self { compiled, inputs: Inputs::new(&scope, &none).detached(), types })
    }

    /// Their values for rows with all columns of the table.
    pub(crate) fn values(&self, columns: &[ArrayRef]) -> Result<Vec<ArrayRef>, SqlError> {
        let computed = self
            .compiled
            .apply(&[columns.to_vec()], &self.inputs)
            .map_err(|error| sql_error(&error))?;
        let value = |(place, to): (usize, &PgType)| match computed.first() {
            Some(batch) => {
                // A quoted literal has the type `text` by now.
                let from =
                    Some(self.compiled.columns[place].pg_type).filter(|own| *own != PgType::Text);
                assign_array(
                    batch.column(place),
                    from.unwrap_or(PgType::Unknown),
                    *to,
                    "",
                    &SessionFormat::default(),
                )
            }
            None => Ok(datafusion::arrow::array::new_empty_array(&to.arrow_type())),
        };
        self.types.iter().enumerate().map(value).collect()
    }
}

/// The first expression is the index's predicate.
impl Evaluate for StoredExpressions {
    fn evaluate(&self, columns: &[ArrayRef]) -> Result<(Vec<bool>, Vec<ArrayRef>), SqlError> {
        let mut values = self.values(columns)?;
        let wanted = values.remove(0);
        Ok((
            (0..wanted.len())
                .map(|row| wanted.is_valid(row) && wanted.as_boolean().value(row))
                .collect(),
            values,
        ))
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
    let predicate = computed.predicate.as_deref();
    let mut expressions = vec![(predicate.unwrap_or("true").to_owned(), PgType::Bool)];
    for (id, text) in &computed.expressions {
        let guarded = predicate.map_or_else(
            || text.clone(),
            |predicate| format!("CASE WHEN {predicate} THEN {text} END"),
        );
        expressions.extend(
            index.positions_of(&[*id]).next().map(|at| (guarded, index.columns[at].pg_type)),
        );
    }
    Entries::new(table, index, Some(Box::new(StoredExpressions::new(scope, table, expressions)?)))
}

/// Computes the generated columns of rows that are about to be written.
pub(crate) fn generate(
    scope: &Scope,
    table: &Arc<TableInfo>,
    columns: &mut [ArrayRef],
) -> Result<(), SqlError> {
    let generated = scope.snapshot.generated(table.id).filter_map(|(id, text)| {
        let position = table.positions_of(&[id]).next()?;
        Some((position, (text.to_owned(), table.columns[position].pg_type)))
    });
    let (positions, expressions): (Vec<_>, Vec<_>) = generated.unzip();
    if !positions.is_empty() {
        let values = StoredExpressions::new(scope, table, expressions)?.values(columns)?;
        positions.into_iter().zip(values).for_each(|(position, values)| columns[position] = values);
    }
    Ok(())
}
