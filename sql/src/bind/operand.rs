//! The values that a statement assigns to columns and arguments.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast::{self};
use meridian_sql_catalog::{ColumnInfo, SequenceInfo};
use meridian_sql_parser::parameters::placeholder;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState, assign, text};

use crate::error_mapping::sql_error;
use crate::expr::{Input, Request};
use crate::plan::cache::{CacheKey, Cached};
use crate::plan::object_names;
use crate::plan::scalar::{Evaluator, Scalar, ScalarSyntax};
use crate::plan::{ParameterType, Scope, fields_of};

/// Where the value of a column comes from.
#[derive(Clone, Debug)]
pub(crate) enum Operand {
    /// It has the column's type already.
    Constant(ScalarValue),
    /// A constant or a default whose error is reported only if it is used.
    Invalid(SqlError),
    Parameter(usize),
    /// A column of the source's row, with its type.
    Column(usize, PgType),
    Scalar(Arc<Scalar>),
    NextValue(Arc<SequenceInfo>),
    /// The hidden key of a table without a primary key.
    RowId,
}

impl Cached for Operand {}

impl Operand {
    /// A constant or a parameter, which need no planning.
    pub(super) fn simple(
        expr: &ast::Expr,
        column: &ColumnInfo,
        format: &SessionFormat,
    ) -> Option<Self> {
        if let Some(position) = placeholder(expr) {
            return Some(Self::Parameter(position));
        }
        let value = constant(expr, format).transpose()?.and_then(|it| it.assign(column, format));
        Some(value.map_or_else(Self::Invalid, Self::Constant))
    }

    pub(crate) fn null(column: &ColumnInfo) -> Result<Self, SqlError> {
        ScalarValue::try_new_null(&column.pg_type.arrow_type())
            .map(Self::Constant)
            .map_err(|e| sql_error(&e))
    }

    pub(crate) fn needs_session(&self) -> bool {
        matches!(self, Self::NextValue(_)) || matches!(self, Self::Scalar(it) if it.needs_session)
    }
}

/// A value before it is converted to the type of its column.
enum Given {
    /// A quoted literal, which has no type of its own.
    Text(String),
    Value(ScalarValue, PgType),
}

impl Given {
    fn assign(self, column: &ColumnInfo, format: &SessionFormat) -> Result<ScalarValue, SqlError> {
        match (self, column.pg_type) {
            (Self::Text(text), to) => text::parse_stored(to, &text, format),
            (Self::Value(value, from), to) if assign::is_unchanged(&value, from, to) => Ok(value),
            (Self::Value(ScalarValue::Int32(value), _), PgType::Int8) => {
                Ok(value.map(i64::from).into())
            }
            (Self::Value(value, from), to) => {
                assign::assign(&value, from, to, &column.name, format)
            }
        }
    }
}

impl Evaluator<'_> {
    /// The value of a column for one row of the source. `rows` is the number of rows that are known to
    /// need a value, so that a sequence is asked once for all of them.
    pub(crate) async fn value(
        &self,
        operand: &Operand,
        column: &ColumnInfo,
        source: &[ScalarValue],
        rows: usize,
    ) -> Result<ScalarValue, SqlError> {
        let scope = self.scope;
        let given = match operand {
            Operand::Constant(value) => return Ok(value.clone()),
            Operand::Invalid(error) => return Err(error.clone()),
            Operand::Parameter(position) => self.parameter(*position)?,
            Operand::Column(position, of) => Given::Value(source[*position].clone(), *of),
            Operand::Scalar(scalar) => {
                Given::Value(self.evaluate(scalar, source).await?, scalar.pg_type)
            }
            Operand::NextValue(sequence) => loop {
                if let Some(value) = scope.numbers.take(&scope.snapshot, sequence, 1).pop() {
                    break Given::Value(value.into(), PgType::Int8);
                }
                self.inputs
                    .routines
                    .ask(Request::Reserve { sequence: Arc::clone(sequence), count: rows as u64 })
                    .await?;
            },
            Operand::RowId => return Ok(self.row_ids(1)?.next().into()),
        };
        self.with_object_name(given, column.pg_type)?.assign(column, &scope.format)
    }

    /// The hidden keys of so many new rows of a table without a primary key.
    pub(crate) fn row_ids(
        &self,
        rows: usize,
    ) -> Result<impl Iterator<Item = i64> + use<>, SqlError> {
        if self.scope.deterministic {
            return Err(not_deterministic());
        }
        let now = u64::try_from(self.inputs.now).unwrap_or_default();
        Ok(self.scope.resources.row_ids.take(now, rows as u64))
    }

    /// See [`object_names::for_assignment`].
    fn with_object_name(&self, given: Given, to: PgType) -> Result<Given, SqlError> {
        let (value, from) = match given {
            Given::Value(value, from) => (value, from),
            Given::Text(name) if to.is_oid() => (name.into(), PgType::Unknown),
            text @ Given::Text(_) => return Ok(text),
        };
        object_names::for_assignment(self.scope, value, from, to)
            .map(|(value, of)| Given::Value(value, of))
    }

    fn parameter(&self, position: usize) -> Result<Given, SqlError> {
        let value = self.inputs.get(Input::Parameter(position)).map_err(|e| sql_error(&e))?;
        Ok(Given::Value(value, self.parameters.types[position]))
    }

    /// The value of an argument: an expression without columns and subqueries. Unlike that of a column,
    /// an array may have several dimensions.
    pub(crate) async fn argument(
        &self,
        expr: &ast::Expr,
        pg_type: PgType,
    ) -> Result<ScalarValue, SqlError> {
        let (format, name) = (&self.scope.format, "parameter".to_owned());
        let given = match (placeholder(expr), constant(expr, format)?) {
            (Some(position), _) => self.parameter(position)?,
            (_, Some(given)) => given,
            _ => {
                let scalar = shared_scalar(self.scope, expr, &self.parameters.planned_types())?;
                Given::Value(self.evaluate(&scalar, &[]).await?, scalar.pg_type)
            }
        };
        match self.with_object_name(given, pg_type)? {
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
}

/// Binds an expression without columns. Statements that differ elsewhere share the result.
pub(super) fn shared_scalar(
    scope: &Scope,
    expr: &ast::Expr,
    types: &[ParameterType],
) -> Result<Arc<Scalar>, SqlError> {
    let mut used = BTreeMap::new();
    let _: ControlFlow<()> = visit_expressions(expr, |inner| {
        used.extend(placeholder(inner).and_then(|at| Some((at, types.get(at)?.clone()))));
        ControlFlow::Continue(())
    });
    let key = CacheKey::new(scope, expr.to_string(), used.into_values().collect());
    scope.cached(key, || Scalar::new(scope, ScalarSyntax::alone(expr), &fields_of(types)))
}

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

/// Whether the expression is a quoted literal, which has no type of its own.
pub(crate) fn is_literal(expr: &ast::Expr) -> bool {
    matches!(constant(expr, &SessionFormat::default()), Ok(Some(Given::Text(_))))
}

/// The expression, unless it is the keyword DEFAULT.
pub(super) fn unless_default(expr: &ast::Expr) -> Option<&ast::Expr> {
    let is_keyword =
        |it: &ast::Ident| it.quote_style.is_none() && it.value.eq_ignore_ascii_case("default");
    (!matches!(expr, ast::Expr::Identifier(name) if is_keyword(name))).then_some(expr)
}
