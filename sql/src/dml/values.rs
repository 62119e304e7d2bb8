//! Evaluates VALUES and defaults: constants directly, other expressions as formulas.

use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use datafusion::arrow::array::{ArrayRef, Int64Array, new_null_array};
use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::FutureExt;
use meridian_sql_catalog::OwnedBy;
use meridian_sql_catalog::{ColumnInfo, SequenceInfo, TableInfo};
use meridian_sql_parser::parameters::placeholder;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_parser::{identifier, parse_expression};
use meridian_sql_types::assign::{self, assign, assign_array};
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState, text};

use crate::error_mapping::sql_error;
use crate::expr::{Request, Routines, value_at};
use crate::plan::compiled::{Formula, Inputs};
use crate::plan::{Parameters, Scope};

/// A value of a row that is to be written, and its type; quoted literals have none.
pub(super) enum Given {
    /// A quoted literal: the column says what it is.
    Text(String),
    /// A value with a type.
    Value(ScalarValue, PgType),
}

/// Evaluates the expressions of one statement.
pub(super) struct Evaluator<'s> {
    scope: &'s Scope,
    parameters: &'s Parameters,
    routines: &'s Routines,
}

impl<'s> Evaluator<'s> {
    pub(super) fn new(
        scope: &'s Scope,
        parameters: &'s Parameters,
        routines: &'s Routines,
    ) -> Self {
        Self { scope, parameters, routines }
    }

    pub(super) fn format(&self) -> &SessionFormat {
        &self.scope.format
    }

    /// The value of an expression, ready for its column.
    pub(super) async fn value(
        &self,
        expr: &ast::Expr,
        column: &ColumnInfo,
    ) -> Result<ScalarValue, SqlError> {
        self.given(expr).await?.assign(column, &self.scope.format)
    }

    /// The value of an argument. Unlike that of a column, an array may have several dimensions.
    pub(super) async fn argument(
        &self,
        expr: &ast::Expr,
        pg_type: PgType,
    ) -> Result<ScalarValue, SqlError> {
        let (format, name) = (&self.scope.format, "parameter".to_owned());
        match self.given(expr).await? {
            given if !pg_type.is_array() => given.assign(
                &ColumnInfo { id: 0, name, pg_type, nullable: true, default: None },
                format,
            ),
            Given::Text(written) => text::parse(pg_type, &written, format),
            Given::Value(value, source) => {
                let source = if value.data_type().is_null() { PgType::Unknown } else { source };
                assign::check(source, pg_type, &name)?;
                assign::cast(&value, source, pg_type, format)
            }
        }
    }

    /// A constant or a parameter.
    pub(super) fn constant(&self, expr: &ast::Expr) -> Result<Option<Given>, SqlError> {
        if let Some(position) = placeholder(expr) {
            let value =
                self.parameters.values.get(position).zip(self.parameters.types.get(position));
            return Ok(value.map(|(value, pg_type)| Given::Value(value.clone(), *pg_type)));
        }
        constant(expr, &self.scope.format)
    }

    /// Any expression without columns and subqueries.
    async fn given(&self, expr: &ast::Expr) -> Result<Given, SqlError> {
        if let Some(given) = self.constant(expr)? {
            return Ok(given);
        }
        let formula = Formula::of(self.scope, (expr, &expr.to_string().into()), self.parameters)?;
        let value =
            formula.evaluate(&Inputs::new(self.scope, self.parameters), self.routines).await?;
        Ok(Given::Value(value, formula.pg_type))
    }
}

/// Checks that a default fits its column. It takes no value of a sequence.
pub(crate) fn check_default(
    scope: &Scope,
    default: &str,
    column: &ColumnInfo,
) -> Result<(), SqlError> {
    let (expr, none, routines) =
        (parse_expression(default)?, Parameters::default(), Routines::default());
    if next_of(scope, None, &expr).is_some() {
        return assign::check(PgType::Int8, column.pg_type, &column.name);
    }
    if !scope.routines_in(&expr).is_empty() {
        // The default depends on the sequences that it names, so they must exist.
        let missing = visit_expressions(&expr, |call| {
            match sequence_argument(call, &["nextval", "setval"]) {
                Some(name) if scope.sequence_in_text(&name).is_none() => ControlFlow::Break(name),
                _ => ControlFlow::Continue(()),
            }
        });
        if let ControlFlow::Break(name) = missing {
            let message = format!("relation \"{name}\" does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
        }
        let formula = Formula::of(scope, (&expr, &default.into()), &none)?;
        return assign::check(formula.pg_type, column.pg_type, &column.name);
    }
    // Only routines wait.
    match Evaluator::new(scope, &none, &routines).value(&expr, column).now_or_never() {
        // As in PostgreSQL, a value that is too long fails only when it is used.
        Some(Err(error)) if error.sqlstate != SqlState::STRING_DATA_RIGHT_TRUNCATION => Err(error),
        _ => Ok(()),
    }
}

impl Given {
    /// As a value of the column.
    pub(super) fn assign(
        self,
        column: &ColumnInfo,
        format: &SessionFormat,
    ) -> Result<ScalarValue, SqlError> {
        match self {
            Self::Text(text) => text::parse_stored(column.pg_type, &text, format),
            Self::Value(value, pg_type) => match direct(&value, column.pg_type) {
                Some(value) => Ok(value),
                None => assign(&value, pg_type, column.pg_type, &column.name, format),
            },
        }
    }
}

/// The conversions of integers that bulk inserts consist of.
fn direct(value: &ScalarValue, target: PgType) -> Option<ScalarValue> {
    match (value, target) {
        (ScalarValue::Int32(Some(_)), PgType::Int4)
        | (ScalarValue::Int64(Some(_)), PgType::Int8) => Some(value.clone()),
        (ScalarValue::Int32(Some(value)), PgType::Int8) => {
            Some(ScalarValue::Int64(Some(i64::from(*value))))
        }
        _ => None,
    }
}

/// A constant as it is written.
fn constant(expr: &ast::Expr, format: &SessionFormat) -> Result<Option<Given>, SqlError> {
    use ast::Value;
    Ok(match expr {
        ast::Expr::Nested(inner) => constant(inner, format)?,
        ast::Expr::Value(value) => match &value.value {
            Value::Number(digits, _) => Some(number(digits, format)?),
            Value::SingleQuotedString(text)
            | Value::EscapedStringLiteral(text)
            | Value::UnicodeStringLiteral(text) => Some(Given::Text(text.clone())),
            Value::DollarQuotedString(quoted) => Some(Given::Text(quoted.value.clone())),
            Value::Boolean(value) => {
                Some(Given::Value(ScalarValue::Boolean(Some(*value)), PgType::Bool))
            }
            Value::Null => Some(Given::Value(ScalarValue::Null, PgType::Unknown)),
            _ => None,
        },
        ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } => match expr.as_ref() {
            ast::Expr::Value(value) => match &value.value {
                Value::Number(digits, _) => Some(number(&format!("-{digits}"), format)?),
                _ => None,
            },
            _ => None,
        },
        ast::Expr::TypedString(typed) => {
            match (typed.value.clone().into_string(), PgType::from_sql(&typed.data_type)) {
                (Some(text), Ok(pg_type)) => {
                    Some(Given::Value(text::parse(pg_type, &text, format)?, pg_type))
                }
                _ => None,
            }
        }
        _ => None,
    })
}

fn number(digits: &str, format: &SessionFormat) -> Result<Given, SqlError> {
    let digits = digits.replace('_', "");
    if let Ok(value) = digits.parse::<i32>() {
        return Ok(Given::Value(ScalarValue::Int32(Some(value)), PgType::Int4));
    }
    if let Ok(value) = digits.parse::<i64>() {
        return Ok(Given::Value(ScalarValue::Int64(Some(value)), PgType::Int8));
    }
    match text::parse(PgType::UnboundedNumeric, &digits, format) {
        Ok(value) => Ok(Given::Value(value, PgType::UnboundedNumeric)),
        // More digits than a decimal holds, such as 1e300: the column's type reads it as it can.
        Err(error) if error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => Ok(Given::Text(digits)),
        Err(error) => Err(error),
    }
}

/// The defaults of a table's columns.
pub(super) struct Defaults<'e> {
    evaluator: &'e Evaluator<'e>,
    /// Parsed when they are first needed.
    defaults: Vec<OnceLock<Result<Value, SqlError>>>,
}

/// What a column has where nothing is given.
enum Value {
    Null,
    /// The next number of a sequence, which needs no planning.
    Next(Arc<SequenceInfo>),
    Of(Box<ast::Expr>),
}

/// The constant first argument of a call of one of these functions.
fn sequence_argument(expr: &ast::Expr, functions: &[&str]) -> Option<String> {
    let ast::Expr::Function(call) = expr else { return None };
    let ast::FunctionArguments::List(list) = &call.args else { return None };
    let ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(argument)) = list.args.first()? else {
        return None;
    };
    let argument = match argument {
        ast::Expr::Cast { expr, .. } => expr.as_ref(),
        other => other,
    };
    let ast::Expr::Value(value) = argument else { return None };
    let name = call.name.to_string();
    let name = name.strip_prefix("pg_catalog.").unwrap_or(&name);
    let is_called = functions.iter().any(|function| name.eq_ignore_ascii_case(function));
    let has_arity = list.args.len() == 1 || !name.eq_ignore_ascii_case("nextval");
    value.value.clone().into_string().filter(|_| is_called && has_arity)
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

impl<'e> Defaults<'e> {
    pub(super) fn new(evaluator: &'e Evaluator<'e>, table: &TableInfo) -> Self {
        Self { evaluator, defaults: table.columns.iter().map(|_| OnceLock::new()).collect() }
    }

    fn of(&self, table: &TableInfo, position: usize) -> Result<&Value, SqlError> {
        let parsed = self.defaults[position].get_or_init(|| {
            let column = &table.columns[position];
            let of_domain = || {
                self.evaluator
                    .scope
                    .snapshot
                    .column_type(table.id, column.id)?
                    .domain()?
                    .default
                    .as_ref()
            };
            let Some(text) = column.default.as_ref().or_else(of_domain) else {
                return Ok(Value::Null);
            };
            let expr = parse_expression(text)?;
            Ok(match next_of(self.evaluator.scope, Some(&table.schema), &expr) {
                Some(sequence) => Value::Next(sequence),
                None => Value::Of(Box::new(expr)),
            })
        });
        parsed.as_ref().map_err(SqlError::clone)
    }

    /// New default values for the column of so many rows.
    pub(super) async fn array(
        &self,
        table: &TableInfo,
        position: usize,
        rows: usize,
    ) -> Result<ArrayRef, SqlError> {
        if table.columns[position].is_hidden() {
            let scope = self.evaluator.scope;
            if scope.deterministic {
                return Err(not_deterministic());
            }
            let now = u64::try_from(scope.now.timestamp_micros()).unwrap_or_default();
            let ids = scope.resources.row_ids.take(now, rows as u64);
            return Ok(Arc::new(Int64Array::from_iter_values(ids)));
        }
        let column = &table.columns[position];
        match self.of(table, position)? {
            Value::Next(sequence) if rows > 0 => {
                let scope = self.evaluator.scope;
                // As in PostgreSQL, an identity column needs no privilege on its sequence.
                if scope.authority.is_some()
                    && !matches!(scope.snapshot.sequence_of(table.id, column.id), Some((own, OwnedBy::Always | OwnedBy::ByDefault)) if own.id == sequence.id)
                {
                    scope.require(sequence.id, "Uw")?;
                }
                let mut numbers = scope.numbers.take(&scope.snapshot, sequence, rows);
                while numbers.len() < rows {
                    let (missing, own) = (rows - numbers.len(), Arc::clone(sequence));
                    self.evaluator
                        .routines
                        .ask(Request::Reserve { sequence: own, count: missing as u64 })
                        .await?;
                    numbers.extend(scope.numbers.take(&scope.snapshot, sequence, missing));
                }
                let (numbers, format) = (Int64Array::from(numbers), &self.evaluator.scope.format);
                let (from, to) = (PgType::Int8, column.pg_type);
                assign_array(&(Arc::new(numbers) as _), from, to, &column.name, format)
            }
            Value::Of(expr) if rows > 0 => Box::pin(self.evaluate(expr, column, rows)).await,
            _ => Ok(new_null_array(&column.pg_type.arrow_type(), rows)),
        }
    }

    async fn evaluate(
        &self,
        expr: &ast::Expr,
        column: &ColumnInfo,
        rows: usize,
    ) -> Result<ArrayRef, SqlError> {
        let scope = self.evaluator.scope.for_stored_expressions();
        let evaluator = Evaluator { scope: &scope, ..*self.evaluator };
        let values = match evaluator.constant(expr)? {
            Some(given) => given.assign(column, &scope.format)?.to_array_of_size(rows),
            None => {
                let formula =
                    Formula::of(&scope, (expr, &expr.to_string().into()), evaluator.parameters)?;
                let (inputs, mut values) = (Inputs::new(&scope, evaluator.parameters), Vec::new());
                for _ in 0..rows {
                    let value = formula.evaluate(&inputs, evaluator.routines).await?;
                    values
                        .push(Given::Value(value, formula.pg_type).assign(column, &scope.format)?);
                }
                ScalarValue::iter_to_array(values)
            }
        };
        values.map_err(|e| sql_error(&e))
    }

    /// A new default value for the column; NULL if it has none.
    pub(super) async fn value(
        &self,
        table: &TableInfo,
        position: usize,
    ) -> Result<ScalarValue, SqlError> {
        value_at(&self.array(table, position, 1).await?, 0).map_err(|e| sql_error(&e))
    }
}

/// Whether the expression is a quoted literal, which has no type of its own.
pub(super) fn is_literal(expr: &ast::Expr) -> bool {
    matches!(constant(expr, &SessionFormat::default()), Ok(Some(Given::Text(_))))
}

/// Whether the expression is the keyword DEFAULT.
pub(super) fn is_default(expr: &ast::Expr) -> bool {
    matches!(
        expr,
        ast::Expr::Identifier(ident)
            if ident.quote_style.is_none() && ident.value.eq_ignore_ascii_case("default")
    )
}
