//! Casts to composite types and to the row types of tables. In a plan, such a value is a struct with the
//! names and types of the columns.

use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, StringArray, StructArray, new_null_array,
};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Fields};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::sql::sqlparser::ast::Expr;
use meridian_sql_parser::build;
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState, assign};

use super::Scope;

/// The start of the name of a cast's function; the id of the type or table follows.
const PREFIX: &str = "meridian_row_";

/// The cast of a value to the row type with this id.
pub(super) fn cast(value: Expr, id: u64) -> Expr {
    build::call(&format!("{PREFIX}{id}"), vec![value])
}

/// The function with this name, if it is that of a cast.
pub(super) fn function(scope: &Scope, name: &str) -> Option<Arc<ScalarUDF>> {
    let columns = scope.snapshot.row_columns(name.strip_prefix(PREFIX)?.parse().ok()?)?;
    Some(Arc::new(ScalarUDF::from(RowCast {
        name: name.to_owned(),
        fields: columns.iter().map(|(name, pg_type)| pg_type.field(name, true)).collect(),
        format: scope.format.to_string(),
        signature: Signature::any(1, Volatility::Stable),
    })))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct RowCast {
    name: String,
    fields: Fields,
    /// The session's settings for reading and writing text.
    format: String,
    signature: Signature,
}

/// The fields of a row's text, `(1,"a b",)`. An empty one is NULL.
fn fields_of(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim().strip_prefix('(')?.chars().peekable();
    let (mut fields, mut field, mut is_quoted) = (Vec::new(), None::<String>, false);
    loop {
        match rest.next()? {
            '\\' => field.get_or_insert_default().push(rest.next()?),
            '"' if is_quoted && rest.next_if_eq(&'"').is_some() => {
                field.get_or_insert_default().push('"');
            }
            '"' => (is_quoted, field) = (!is_quoted, field.or(Some(String::new()))),
            ',' if !is_quoted => fields.push(field.take()),
            ')' if !is_quoted => {
                fields.push(field);
                return rest.next().is_none().then_some(fields);
            }
            other => field.get_or_insert_default().push(other),
        }
    }
}

impl RowCast {
    /// The columns of rows that are given as texts.
    fn split(&self, texts: &StringArray) -> Result<Vec<(ArrayRef, PgType)>, SqlError> {
        let width = self.fields.len();
        let row = |text: Option<&str>| match text {
            None => Ok(vec![None; width]),
            Some(text) => fields_of(text).filter(|it| it.len() == width).ok_or_else(|| {
                let message = format!("malformed record literal: \"{text}\"");
                SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
            }),
        };
        let rows = texts.iter().map(row).collect::<Result<Vec<_>, _>>()?;
        let column = |at: usize| rows.iter().map(|row| row[at].as_deref()).collect::<StringArray>();
        Ok((0..width).map(|at| (Arc::new(column(at)) as ArrayRef, PgType::Unknown)).collect())
    }

    fn convert(&self, values: &ArrayRef) -> Result<ArrayRef> {
        let columns = match values.data_type() {
            DataType::Utf8 => self.split(values.as_string()).map_err(external)?,
            DataType::Struct(fields) => {
                let types = fields.iter().map(|it| PgType::of_field(it));
                values.as_struct().columns().iter().cloned().zip(types).collect()
            }
            _ => return Ok(new_null_array(&DataType::Struct(self.fields.clone()), values.len())),
        };
        let format = SessionFormat::parse(&self.format).map_err(external)?;
        let converted = columns.into_iter().zip(&self.fields).map(|((column, from), field)| {
            if column.data_type().is_null() {
                return Ok(new_null_array(field.data_type(), column.len()));
            }
            let to = PgType::of_field(field);
            match from {
                // The input of a type refuses what a cast would cut.
                PgType::Unknown => assign::assign_array(&column, from, to, field.name(), &format),
                _ => assign::cast_array(&column, from, to, &format),
            }
            .map_err(external)
        });
        let columns = converted.collect::<Result<_>>()?;
        Ok(Arc::new(StructArray::try_new(self.fields.clone(), columns, values.nulls().cloned())?))
    }
}

impl ScalarUDFImpl for RowCast {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Struct(self.fields.clone()))
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let Some(given) = args.arg_fields.first() else { return internal_err!("no argument") };
        let detail = match given.data_type() {
            DataType::Struct(own) if own.len() < self.fields.len() => "Input has too few columns.",
            DataType::Struct(own) if own.len() > self.fields.len() => "Input has too many columns.",
            DataType::Struct(_) | DataType::Utf8 | DataType::Null => {
                return Ok(Arc::new(Field::new(&self.name, self.return_type(&[])?, true)));
            }
            _ => "Input is no row.",
        };
        let message = format!("cannot cast type {} to a row type", PgType::of_field(given));
        Err(external(SqlError::new(SqlState::CANNOT_COERCE, message).detail(detail)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match args.args.first() {
            Some(ColumnarValue::Array(values)) => self.convert(values).map(ColumnarValue::Array),
            Some(ColumnarValue::Scalar(value)) => {
                let row = self.convert(&value.to_array()?)?;
                ScalarValue::try_from_array(&row, 0).map(ColumnarValue::Scalar)
            }
            None => internal_err!("no argument"),
        }
    }
}
