//! Encodes and decodes single rows. Values of the common types need no arrays; the others go through
//! the code for batches.

use datafusion::arrow::array::new_null_array;
use datafusion::arrow::datatypes::Field;
use datafusion::common::{DataFusionError, ScalarValue};
use meridian_storage::KeyValue;
use meridian_storage::row_value::{Reader, Stored, Writer};

use super::column::Column;
use super::decode::{Builder, filled};
use super::malformed;
use super::{RowCodec, key};
use crate::{PgType, SqlError};

fn internal(error: DataFusionError) -> SqlError {
    SqlError::internal(error.to_string())
}

impl RowCodec {
    /// The key of a row that has all columns in the table's order.
    ///
    /// # Errors
    /// `XX000` if the values are not those of the columns.
    pub fn key_of_row(&self, row: &[ScalarValue]) -> Result<Vec<u8>, SqlError> {
        let schema = &self.schema;
        if row.len() != schema.columns.len() {
            return Err(SqlError::internal("a row with another number of columns than its table"));
        }
        let values = schema
            .key
            .iter()
            .map(|it| to_key(&row[it.position], schema.columns[it.position].pg_type));
        let mut failure = None;
        let key = key::encode(
            schema,
            values.map_while(|it| it.map_err(|error| failure = Some(error)).ok()),
        );
        failure.map_or(Ok(key), Err)
    }

    /// The key and the value of a row that has all columns in the table's order.
    ///
    /// # Errors
    /// As [`Self::key_of_row`].
    pub fn encode_scalars(&self, row: &[ScalarValue]) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
        let key = self.key_of_row(row)?;
        let size = |position: &usize| match &row[*position] {
            ScalarValue::Utf8(Some(text)) => text.len() + 4,
            _ => 8,
        };
        let mut writer = Writer::with_capacity(4 + self.stored.iter().map(size).sum::<usize>());
        for &position in self.stored.iter() {
            let (value, column) = (&row[position], &self.schema.columns[position]);
            if let Some(stored) = to_stored(value, column.pg_type) {
                writer.put(column.id, stored);
                continue;
            }
            if value.is_null() {
                continue;
            }
            let array = value.to_array().map_err(internal)?;
            let values = Column::new(array.as_ref(), column.pg_type)?;
            if self.schema.key.iter().all(|key| key.position != position) || values.key_loses(0) {
                values.write(0, column.id, &mut writer);
            }
        }
        Ok((key, writer.finish()))
    }

    /// Decodes one row, with all columns in the table's order.
    ///
    /// # Errors
    /// `XX001` for bytes that are no row of this table.
    pub fn decode_scalars(&self, key: &[u8], value: &[u8]) -> Result<Vec<ScalarValue>, SqlError> {
        self.decode_wanted(key, value, |_| true)
    }

    /// Decodes some columns of one row, each of which is named once.
    ///
    /// # Errors
    /// As [`Self::decode_scalars`].
    pub fn decode_projection(
        &self,
        key: &[u8],
        value: &[u8],
        projection: &[usize],
    ) -> Result<Vec<ScalarValue>, SqlError> {
        let mut is_wanted = vec![false; self.fields.len()];
        projection.iter().for_each(|position| is_wanted[*position] = true);
        let mut row = self.decode_wanted(key, value, |position| is_wanted[position])?;
        Ok(projection
            .iter()
            .map(|at| std::mem::replace(&mut row[*at], ScalarValue::Null))
            .collect())
    }

    /// A row in the table's order, whose other columns may be left NULL.
    fn decode_wanted(
        &self,
        key: &[u8],
        value: &[u8],
        is_wanted: impl Fn(usize) -> bool,
    ) -> Result<Vec<ScalarValue>, SqlError> {
        let mut row: Vec<_> = self.fields.iter().map(|_| ScalarValue::Null).collect();
        if self.schema.key.iter().any(|column| is_wanted(column.position)) {
            let key = self.decode_key(key)?;
            if key.len() < self.schema.key.len() {
                return Err(SqlError::corrupted("a stored row's key is incomplete"));
            }
            for (column, value) in self.schema.key.iter().zip(key) {
                row[column.position] = value;
            }
        }
        let mut reader = Reader::new(value)?;
        let mut next = reader.column()?;
        for &position in self.stored.iter().filter(|position| is_wanted(**position)) {
            let column = &self.schema.columns[position];
            while next.is_some_and(|(id, _)| id < column.id) {
                next = reader.column()?;
            }
            if let Some((_, stored)) = next.filter(|(id, _)| *id == column.id) {
                row[position] = from_stored(stored, column.pg_type)?;
            } else if row[position].is_null() {
                row[position] = absent(&self.fields[position])?;
            }
        }
        Ok(row)
    }
}

/// The value of a column that a row does not store.
fn absent(field: &Field) -> Result<ScalarValue, SqlError> {
    let value = match field.is_nullable() {
        true => ScalarValue::try_new_null(field.data_type()),
        false => ScalarValue::try_from_array(&filled(&new_null_array(field.data_type(), 1))?, 0),
    };
    value.map_err(internal)
}

pub(super) fn to_key(value: &ScalarValue, pg_type: PgType) -> Result<KeyValue, SqlError> {
    Ok(match (value, pg_type) {
        (ScalarValue::Int32(Some(value)), PgType::Int4) => KeyValue::Int((*value).into()),
        (ScalarValue::Int64(Some(value)), PgType::Int8) => KeyValue::Int(*value),
        (ScalarValue::Utf8(Some(text)), _) if pg_type.is_string() => KeyValue::Text(text.clone()),
        _ if value.is_null() => KeyValue::Null,
        _ => Column::new(value.to_array().map_err(internal)?.as_ref(), pg_type)?.key_value(0),
    })
}

pub(super) fn from_key(value: KeyValue, pg_type: PgType) -> Result<ScalarValue, SqlError> {
    match value {
        KeyValue::Int(value) => from_stored(Stored::Int(value), pg_type),
        KeyValue::Text(text) => Ok(text.into()),
        other => built(pg_type, |builder| builder.append_key(other)),
    }
}

fn to_stored(value: &ScalarValue, pg_type: PgType) -> Option<Stored<'_>> {
    Some(match (value, pg_type) {
        (ScalarValue::Boolean(value), PgType::Bool) => Stored::Bool((*value)?),
        (ScalarValue::Int16(value), PgType::Int2) => Stored::Int((*value)?.into()),
        (ScalarValue::Int32(value), PgType::Int4) | (ScalarValue::Date32(value), PgType::Date) => {
            Stored::Int((*value)?.into())
        }
        (ScalarValue::Int64(value), PgType::Int8) => Stored::Int((*value)?),
        (ScalarValue::Decimal128(digits, ..), _) if value.data_type() == pg_type.arrow_type() => {
            Stored::Int((*digits)?.try_into().ok()?)
        }
        (ScalarValue::TimestampMicrosecond(value, _), PgType::Timestamp | PgType::Timestamptz) => {
            Stored::Fixed8((*value)?.to_le_bytes())
        }
        (ScalarValue::Utf8(text), _) if pg_type.is_string() => {
            Stored::Bytes(text.as_ref()?.as_bytes())
        }
        _ => return None,
    })
}

fn from_stored(stored: Stored<'_>, pg_type: PgType) -> Result<ScalarValue, SqlError> {
    Ok(match (stored, pg_type) {
        (Stored::Bool(value), PgType::Bool) => value.into(),
        (Stored::Int(value), PgType::Int4) => i32::try_from(value).map_err(|_| malformed())?.into(),
        (Stored::Int(value), PgType::Int2) => i16::try_from(value).map_err(|_| malformed())?.into(),
        (Stored::Int(value), PgType::Int8) => value.into(),
        (Stored::Fixed4(bytes), PgType::Float4) => f32::from_le_bytes(bytes).into(),
        (Stored::Fixed8(bytes), PgType::Float8) => f64::from_le_bytes(bytes).into(),
        (Stored::Fixed8(bytes), PgType::Timestamp) => {
            ScalarValue::TimestampMicrosecond(Some(i64::from_le_bytes(bytes)), None)
        }
        (Stored::Int(digits), PgType::Numeric { precision, scale }) => {
            ScalarValue::Decimal128(Some(digits.into()), precision, scale)
        }
        (Stored::Bytes(bytes), _) if pg_type.is_string() => {
            std::str::from_utf8(bytes).map_err(|_| malformed())?.into()
        }
        _ => built(pg_type, |builder| builder.append_stored(stored))?,
    })
}

fn built(
    pg_type: PgType,
    append: impl FnOnce(&mut Builder) -> Result<(), SqlError>,
) -> Result<ScalarValue, SqlError> {
    let mut builder = Builder::new(pg_type, 1);
    append(&mut builder)?;
    ScalarValue::try_from_array(&builder.finish(), 0).map_err(internal)
}
