//! Decodes keys and values into Arrow columns.

use std::sync::Arc;

use datafusion::arrow::array::builder::NullBufferBuilder;
use datafusion::arrow::array::types::{
    ArrowPrimitiveType, Date32Type, Decimal128Type, Decimal256Type, Float32Type, Float64Type,
    Int16Type, Int32Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
    Time64MicrosecondType, TimestampMicrosecondType,
};
use datafusion::arrow::array::{
    Array, ArrayRef, BinaryBuilder, BooleanBuilder, FixedSizeBinaryBuilder, ListArray,
    PrimitiveBuilder, StringBuilder, make_array,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{Field, SchemaRef};
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use meridian_storage::row_value::{Reader, Stored};
use meridian_storage::{KeyReader, KeyValue};

use super::RowCodec;
use super::column::{LENGTH, interval_from_bytes};
use super::key::{KeyStep, corrupted, loses, steps};
use super::malformed;
use crate::error::SqlError;
use crate::numeric::unconstrained;
use crate::pg_type::PgType;

/// Collects rows into batches of some columns.
pub struct RowDecoder {
    schema: SchemaRef,
    builders: Vec<Builder>,
    rows: usize,
    /// The key's columns up to the last one that is wanted, each with its builder if it is.
    key: Vec<(KeyStep, Option<usize>)>,
    /// The wanted columns that a value may hold: id and builder, by id.
    value: Vec<(u32, usize)>,
    /// For each builder, what the key said where the value may say it more exactly.
    held: Vec<Option<KeyValue>>,
}

impl RowDecoder {
    pub(super) fn new(codec: &RowCodec, projection: &[usize], capacity: usize) -> Self {
        let table = codec.schema();
        let slot = |position: usize| projection.iter().position(|wanted| *wanted == position);
        let mut key: Vec<_> = steps(table)
            .into_iter()
            .zip(&table.key)
            .map(|(step, column)| (step, slot(column.position)))
            .collect();
        let used = key.iter().rposition(|(_, slot)| slot.is_some()).map_or(0, |last| last + 1);
        key.truncate(used);
        let value = codec
            .stored
            .iter()
            .filter_map(|position| Some((table.columns[*position].id, slot(*position)?)))
            .collect();
        let builders = projection
            .iter()
            .map(|position| Builder::new(table.columns[*position].pg_type, capacity))
            .collect();
        let held = vec![None; projection.len()];
        Self { schema: codec.arrow_schema(projection), builders, rows: 0, key, value, held }
    }

    /// The rows collected so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows
    }

    /// Whether no row has been collected.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// The schema of the batches.
    #[must_use]
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Adds a row.
    ///
    /// # Errors
    /// `XX001` for bytes that are no row of this table; the decoder is of no further use then.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), SqlError> {
        if !self.key.is_empty() {
            self.read_key(key)?;
        }
        if !self.value.is_empty() {
            self.read_value(value)?;
        }
        self.rows += 1;
        Ok(())
    }

    fn read_key(&mut self, key: &[u8]) -> Result<(), SqlError> {
        let mut reader = KeyReader::new(key);
        reader.table().map_err(|error| corrupted(&error))?;
        for (step, slot) in &self.key {
            if step.own_id {
                reader.table().map_err(|error| corrupted(&error))?;
            }
            let value = reader.value(step.kind, step.order).map_err(|error| corrupted(&error))?;
            let Some(slot) = *slot else { continue };
            let builder = &mut self.builders[slot];
            if builder.key_loses {
                self.held[slot] = Some(value);
            } else {
                builder.append_key(value)?;
            }
        }
        Ok(())
    }

    fn read_value(&mut self, value: &[u8]) -> Result<(), SqlError> {
        let mut reader = Reader::new(value)?;
        for (id, slot) in &self.value {
            let builder = &mut self.builders[*slot];
            // `read_key` replaces a held value for each row, so one that is left over does no harm.
            match reader.with_column(*id, |column| builder.append_stored(column))? {
                Some(appended) => appended?,
                None => match self.held[*slot].take() {
                    Some(key) => builder.append_key(key)?,
                    None => builder.append_null(),
                },
            }
        }
        Ok(())
    }

    /// The batch of the rows collected; the decoder then begins the next one.
    ///
    /// # Errors
    /// `XX001` if the columns don't fit the schema.
    pub fn finish(&mut self) -> Result<RecordBatch, SqlError> {
        let columns = self.builders.iter_mut().map(Builder::finish).zip(self.schema.fields());
        let columns = columns.map(|(column, field)| {
            if field.is_nullable() || column.null_count() == 0 {
                Ok(column)
            } else {
                filled(&column)
            }
        });
        let columns = columns.collect::<Result<_, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows));
        self.rows = 0;
        RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options).map_err(
            |error| SqlError::corrupted(format!("stored rows do not match their table: {error}")),
        )
    }
}

/// The column with placeholders for NULLs. A NOT NULL column is absent only if it is new, and the
/// transaction that added it has rewritten every row, so this version is read but never returned.
/// Reads of the past leave such columns out (`TabletTable::then`).
pub(super) fn filled(column: &ArrayRef) -> Result<ArrayRef, SqlError> {
    let data = column.to_data().into_builder().nulls(None).build();
    data.map(make_array).map_err(|error| {
        SqlError::corrupted(format!("stored rows do not match their table: {error}"))
    })
}

/// Builds the array of one column.
pub(super) struct Builder {
    array: ArrayBuilder,
    /// Whether the value may say more exactly what the key says.
    key_loses: bool,
}

enum ArrayBuilder {
    Bool(BooleanBuilder),
    Int2(PrimitiveBuilder<Int16Type>),
    Int4(PrimitiveBuilder<Int32Type>),
    Int8(PrimitiveBuilder<Int64Type>),
    Float4(PrimitiveBuilder<Float32Type>),
    Float8(PrimitiveBuilder<Float64Type>),
    Numeric(PrimitiveBuilder<Decimal128Type>),
    Free(PrimitiveBuilder<Decimal256Type>),
    Text(StringBuilder),
    Bytes(BinaryBuilder),
    Date(PrimitiveBuilder<Date32Type>),
    Time(PrimitiveBuilder<Time64MicrosecondType>),
    Timestamp(PrimitiveBuilder<TimestampMicrosecondType>),
    Interval(PrimitiveBuilder<IntervalMonthDayNanoType>),
    Uuid(FixedSizeBinaryBuilder),
    List(Box<Lists>),
}

/// Builds arrays of arrays.
struct Lists {
    elements: Builder,
    /// Where each row's elements end.
    ends: Vec<i32>,
    nulls: NullBufferBuilder,
}

impl Lists {
    fn append_null(&mut self) {
        self.ends.extend(self.ends.last().copied());
        self.nulls.append_null();
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), SqlError> {
        let mut reader = Reader::new(bytes)?;
        let Some((LENGTH, Stored::Int(length))) = reader.column()? else { return Err(malformed()) };
        let length = i32::try_from(length).ok().filter(|length| *length >= 0);
        let before = self.ends.last().copied().unwrap_or_default();
        let end = length.and_then(|length| before.checked_add(length)).ok_or_else(malformed)?;
        let mut stored = reader.column()?;
        for (id, _) in (LENGTH + 1..).zip(before..end) {
            match stored {
                Some((found, element)) if found == id => {
                    self.elements.append_stored(element)?;
                    stored = reader.column()?;
                }
                _ => self.elements.append_null(),
            }
        }
        if stored.is_some() {
            return Err(malformed());
        }
        self.ends.push(end);
        self.nulls.append_non_null();
        Ok(())
    }

    fn finish(&mut self) -> ArrayRef {
        let elements = self.elements.finish();
        let field = Arc::new(Field::new_list_field(elements.data_type().clone(), true));
        let ends = std::mem::replace(&mut self.ends, vec![0]);
        let offsets = OffsetBuffer::new(ends.into());
        Arc::new(ListArray::new(field, offsets, elements, self.nulls.finish()))
    }
}

impl Builder {
    pub fn new(pg_type: PgType, capacity: usize) -> Self {
        fn primitive<T: ArrowPrimitiveType>(
            pg_type: PgType,
            capacity: usize,
        ) -> PrimitiveBuilder<T> {
            PrimitiveBuilder::with_capacity(capacity).with_data_type(pg_type.arrow_type())
        }
        use ArrayBuilder as A;
        let array = match pg_type {
            PgType::Bool => A::Bool(BooleanBuilder::with_capacity(capacity)),
            PgType::Int2 => A::Int2(primitive(pg_type, capacity)),
            PgType::Int4 => A::Int4(primitive(pg_type, capacity)),
            PgType::Int8 => A::Int8(primitive(pg_type, capacity)),
            PgType::Float4 => A::Float4(primitive(pg_type, capacity)),
            PgType::Float8 => A::Float8(primitive(pg_type, capacity)),
            PgType::Numeric { .. } => A::Numeric(primitive(pg_type, capacity)),
            PgType::UnboundedNumeric => A::Free(primitive(pg_type, capacity)),
            PgType::Bytea => A::Bytes(BinaryBuilder::with_capacity(capacity, capacity * 16)),
            PgType::Date => A::Date(primitive(pg_type, capacity)),
            PgType::Time => A::Time(primitive(pg_type, capacity)),
            PgType::Timestamp | PgType::Timestamptz => A::Timestamp(primitive(pg_type, capacity)),
            PgType::Interval => A::Interval(primitive(pg_type, capacity)),
            PgType::Uuid => A::Uuid(FixedSizeBinaryBuilder::with_capacity(capacity, 16)),
            PgType::Array(element) => A::List(Box::new(Lists {
                elements: Self::new(element.plain(), capacity),
                ends: vec![0],
                nulls: NullBufferBuilder::new(capacity),
            })),
            // The codec was made of types that are stored: the rest are strings.
            _ => A::Text(StringBuilder::with_capacity(capacity, capacity * 16)),
        };
        Self { array, key_loses: loses(pg_type) }
    }

    fn append_null(&mut self) {
        match &mut self.array {
            ArrayBuilder::Bool(builder) => builder.append_null(),
            ArrayBuilder::Int2(builder) => builder.append_null(),
            ArrayBuilder::Int4(builder) => builder.append_null(),
            ArrayBuilder::Int8(builder) => builder.append_null(),
            ArrayBuilder::Float4(builder) => builder.append_null(),
            ArrayBuilder::Float8(builder) => builder.append_null(),
            ArrayBuilder::Numeric(builder) => builder.append_null(),
            ArrayBuilder::Free(builder) => builder.append_null(),
            ArrayBuilder::Text(builder) => builder.append_null(),
            ArrayBuilder::Bytes(builder) => builder.append_null(),
            ArrayBuilder::Date(builder) => builder.append_null(),
            ArrayBuilder::Time(builder) => builder.append_null(),
            ArrayBuilder::Timestamp(builder) => builder.append_null(),
            ArrayBuilder::Interval(builder) => builder.append_null(),
            ArrayBuilder::Uuid(builder) => builder.append_null(),
            ArrayBuilder::List(builder) => builder.append_null(),
        }
    }

    pub fn append_key(&mut self, value: KeyValue) -> Result<(), SqlError> {
        use ArrayBuilder as A;
        let misfit = || SqlError::corrupted("a stored row's key doesn't fit its table");
        match (&mut self.array, value) {
            (_, KeyValue::Null) => self.append_null(),
            (A::Bool(builder), KeyValue::Bool(value)) => builder.append_value(value),
            (A::Int2(builder), KeyValue::Int(value)) => {
                builder.append_value(i16::try_from(value).map_err(|_| misfit())?);
            }
            (A::Int4(builder), KeyValue::Int(value)) => {
                builder.append_value(i32::try_from(value).map_err(|_| misfit())?);
            }
            (A::Int8(builder), KeyValue::Int(value)) => builder.append_value(value),
            (A::Float4(builder), KeyValue::Float(value)) => {
                #[expect(clippy::cast_possible_truncation, reason = "it was a real before")]
                builder.append_value(value as f32);
            }
            (A::Float8(builder), KeyValue::Float(value)) => builder.append_value(value),
            (A::Numeric(builder), KeyValue::Decimal(value)) => builder.append_value(value),
            (A::Free(builder), KeyValue::Bytes(value)) => {
                builder.append_value(unconstrained::from_key(&value).ok_or_else(misfit)?);
            }
            (A::Text(builder), KeyValue::Text(value)) => builder.append_value(value),
            (A::Bytes(builder), KeyValue::Bytes(value)) => builder.append_value(value),
            (A::Date(builder), KeyValue::Date(value)) => builder.append_value(value),
            (A::Time(builder), KeyValue::Time(value)) => builder.append_value(value),
            (A::Timestamp(builder), KeyValue::Timestamp(value)) => builder.append_value(value),
            (A::Interval(builder), KeyValue::Interval(micros)) => {
                builder.append_value(spread(micros).ok_or_else(misfit)?);
            }
            (A::Uuid(builder), KeyValue::Uuid(value)) => {
                builder.append_value(value).map_err(|_| misfit())?;
            }
            _ => return Err(misfit()),
        }
        Ok(())
    }

    pub fn append_stored(&mut self, value: Stored<'_>) -> Result<(), SqlError> {
        use ArrayBuilder as A;
        match (&mut self.array, value) {
            (A::Bool(builder), Stored::Bool(value)) => builder.append_value(value),
            (A::Int2(builder), Stored::Int(value)) => {
                builder.append_value(i16::try_from(value).map_err(|_| malformed())?);
            }
            (A::Int4(builder), Stored::Int(value)) => {
                builder.append_value(i32::try_from(value).map_err(|_| malformed())?);
            }
            (A::Int8(builder), Stored::Int(value)) => builder.append_value(value),
            (A::Time(builder), Stored::Int(value)) => builder.append_value(value),
            (A::Float4(builder), Stored::Fixed4(bytes)) => {
                builder.append_value(f32::from_le_bytes(bytes));
            }
            (A::Float8(builder), Stored::Fixed8(bytes)) => {
                builder.append_value(f64::from_le_bytes(bytes));
            }
            (A::Numeric(builder), Stored::Int(value)) => builder.append_value(i128::from(value)),
            (A::Numeric(builder), Stored::Fixed16(bytes)) => {
                builder.append_value(i128::from_le_bytes(bytes));
            }
            (A::Free(builder), Stored::Bytes(bytes)) => {
                builder.append_value(unconstrained::from_bytes(bytes).ok_or_else(malformed)?);
            }
            (A::Text(builder), Stored::Bytes(bytes)) => {
                builder.append_value(std::str::from_utf8(bytes).map_err(|_| malformed())?);
            }
            (A::Bytes(builder), Stored::Bytes(bytes)) => builder.append_value(bytes),
            (A::Date(builder), Stored::Int(value)) => {
                builder.append_value(i32::try_from(value).map_err(|_| malformed())?);
            }
            (A::Timestamp(builder), Stored::Fixed8(bytes)) => {
                builder.append_value(i64::from_le_bytes(bytes));
            }
            (A::Interval(builder), Stored::Fixed16(bytes)) => {
                builder.append_value(interval_from_bytes(bytes));
            }
            (A::Uuid(builder), Stored::Fixed16(bytes)) => {
                builder.append_value(bytes).map_err(|_| malformed())?;
            }
            (A::List(builder), Stored::Bytes(bytes)) => builder.append(bytes)?,
            _ => return Err(malformed()),
        }
        Ok(())
    }

    pub fn finish(&mut self) -> ArrayRef {
        match &mut self.array {
            ArrayBuilder::Bool(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Int2(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Int4(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Int8(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Float4(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Float8(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Numeric(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Free(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Text(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Bytes(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Date(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Time(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Timestamp(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Interval(builder) => Arc::new(builder.finish()),
            ArrayBuilder::Uuid(builder) => Arc::new(builder.finish()),
            ArrayBuilder::List(builder) => builder.finish(),
        }
    }
}

/// An interval that compares equal to one of so many microseconds: days, and the rest as time.
/// Months are used if the days overflow, and the time takes what fits into neither.
fn spread(micros: i128) -> Option<IntervalMonthDayNano> {
    const MICROS_PER_DAY: i128 = 86_400_000_000;
    let clamped = |count: i128| count.clamp(i32::MIN.into(), i32::MAX.into());
    let all_days = micros.div_euclid(MICROS_PER_DAY);
    let months = if i32::try_from(all_days).is_ok() { 0 } else { clamped(all_days / 30) };
    let days = clamped(all_days - months * 30);
    let time = i64::try_from(micros - (months * 30 + days) * MICROS_PER_DAY).ok()?;
    Some(IntervalMonthDayNano::new(
        i32::try_from(months).ok()?,
        i32::try_from(days).ok()?,
        time.checked_mul(1000)?,
    ))
}
