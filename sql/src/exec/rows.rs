//! Converts between single rows and Arrow's batches.

use std::sync::Arc;
use std::task::Poll;

use datafusion::arrow::array::{ArrayRef, RecordBatchOptions};
use datafusion::arrow::datatypes::{Field, FieldRef, Schema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::{Result, ScalarValue};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};

use super::memory::size_of_rows;
use super::scan::operator::Batches;
use crate::expr::{MANY_ROWS, Row, column_of, value_at};

/// Rows become a batch when they are so many, or so large.
const BATCH_ROWS: usize = 2_048;
const BATCH_BYTES: usize = 1 << 20;

pub(crate) type Rows = BoxStream<'static, Result<Row>>;

/// The result of a plan, in the form that its last operator produces.
pub(crate) enum Output {
    Rows(Rows),
    Batches(Batches),
}

impl Output {
    pub(crate) fn into_rows(self) -> Rows {
        match self {
            Self::Rows(rows) => rows,
            Self::Batches(batches) => {
                batches.map_ok(|it| stream::iter(rows_of(it))).try_flatten().boxed()
            }
        }
    }

    /// Keeps the columns at these positions.
    pub(crate) fn project(self, columns: Arc<[usize]>) -> Self {
        match self {
            Self::Rows(rows) => {
                Self::Rows(rows.map_ok(move |row| projection(&row, &columns)).boxed())
            }
            Self::Batches(batches) => {
                Self::Batches(batches.map(move |batch| Ok(batch?.project(&columns)?)).boxed())
            }
        }
    }

    /// A batch never waits for more than its first row.
    pub(crate) fn into_batches(self, schema: &SchemaRef) -> Batches {
        let (mut rows, mut ready) = match self {
            Self::Batches(batches) => return batches,
            Self::Rows(rows) => (rows.fuse(), RowSet::new(schema)),
        };
        let batches = stream::poll_fn(move |task| {
            while ready.batches.is_empty() {
                match rows.poll_next_unpin(task)? {
                    Poll::Ready(Some(row)) => ready.push(row)?,
                    _ if !ready.is_empty() => ready.compact()?,
                    ended_or_pending => return ended_or_pending.map(|_| None),
                }
            }
            Poll::Ready(ready.batches.pop().map(Ok))
        });
        batches.boxed()
    }
}

fn projection(row: &[ScalarValue], columns: &[usize]) -> Row {
    columns.iter().map(|at| row[*at].clone()).collect()
}

pub(crate) fn rows_of(batch: RecordBatch) -> impl Iterator<Item = Result<Row>> {
    (0..batch.num_rows()).map(move |place| {
        let mut row = Row::with_capacity(batch.num_columns());
        for column in batch.columns() {
            row.push(value_at(column, place)?);
        }
        Ok(row)
    })
}

/// Replaces one column of some rows.
pub(crate) fn set_column(rows: &mut [Row], position: usize, values: &ArrayRef) -> Result<()> {
    for (place, row) in rows.iter_mut().enumerate() {
        row[position] = value_at(values, place)?;
    }
    Ok(())
}

/// A schema with these fields, all of which may be NULL.
pub(crate) fn nullable<'f>(fields: impl IntoIterator<Item = &'f FieldRef>) -> SchemaRef {
    let fields = fields.into_iter().map(|field| Field::clone(field).with_nullable(true));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

/// A batch that may have no columns.
pub(crate) fn batch_of(
    schema: &SchemaRef,
    columns: Vec<ArrayRef>,
    rows: usize,
) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

/// Rows in memory. Many rows are held as batches, which are several times smaller.
#[derive(Clone, Debug)]
pub(crate) struct RowSet {
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
    /// The rows after those of the batches, and their size.
    tail: Vec<Row>,
    tail_bytes: usize,
    compacted_bytes: usize,
}

impl RowSet {
    pub(crate) fn new(schema: &SchemaRef) -> Self {
        Self::of(schema, Vec::new())
    }

    pub(crate) fn of(schema: &SchemaRef, batches: Vec<RecordBatch>) -> Self {
        Self {
            schema: Arc::clone(schema),
            batches,
            tail: Vec::new(),
            tail_bytes: 0,
            compacted_bytes: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tail.is_empty() && self.batches.is_empty()
    }

    /// The size of the rows that were pushed, without the last incomplete batch.
    pub(crate) fn bytes(&self) -> usize {
        self.compacted_bytes
    }

    /// Whether all rows that were pushed take more bytes as batches. It builds one only if they may.
    pub(crate) fn exceeds(&mut self, limit: usize) -> Result<bool> {
        if self.compacted_bytes + self.tail_bytes > limit && !self.tail.is_empty() {
            self.compact_and_count()?;
        }
        Ok(self.compacted_bytes > limit)
    }

    pub(crate) fn push(&mut self, row: Row) -> Result<()> {
        self.tail_bytes += row.iter().map(ScalarValue::size).sum::<usize>();
        self.tail.push(row);
        if self.tail.len() == BATCH_ROWS || self.tail_bytes > BATCH_BYTES {
            self.compact_and_count()?;
        }
        Ok(())
    }

    /// Adds the rows of another set with the same schema.
    pub(crate) fn append(&mut self, other: Self) -> Result<()> {
        if !other.batches.is_empty() && !self.tail.is_empty() {
            self.compact()?;
        }
        self.batches.extend(other.batches);
        other.tail.into_iter().try_for_each(|row| self.push(row))
    }

    /// Returns its rows, and is empty afterwards.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(&self.schema))
    }

    fn compact_and_count(&mut self) -> Result<()> {
        self.compact()?;
        self.compacted_bytes += self.batches.last().map_or(0, size_of_rows);
        Ok(())
    }

    fn compact(&mut self) -> Result<()> {
        #[cfg(test)]
        crate::tests::BATCHES.set(crate::tests::BATCHES.get() + 1);
        let mut rows: Vec<_> = self.tail.drain(..).map(Vec::into_iter).collect();
        let column = |field: &FieldRef| {
            column_of(rows.iter_mut().filter_map(Iterator::next).collect(), field.data_type())
        };
        let columns = self.schema.fields().iter().map(column).collect::<Result<_>>()?;
        let batch = batch_of(&self.schema, columns, rows.len())?;
        self.tail_bytes = 0;
        self.batches.push(batch);
        Ok(())
    }

    pub(crate) fn into_rows(self) -> impl Iterator<Item = Result<Row>> {
        self.batches.into_iter().flat_map(rows_of).chain(self.tail.into_iter().map(Ok))
    }

    /// Whether its rows are faster to use singly than as a batch.
    pub(crate) fn is_small(&self) -> bool {
        self.batches.is_empty() && self.tail.len() < MANY_ROWS
    }

    /// Some columns of its rows, as batches if those are many.
    pub(crate) fn project(&self, columns: &Arc<[usize]>) -> Result<Output> {
        if !self.is_small() {
            return Ok(self.clone().into_output()?.project(Arc::clone(columns)));
        }
        let rows: Vec<_> = self.tail.iter().map(|row| Ok(projection(row, columns))).collect();
        Ok(Output::Rows(stream::iter(rows).boxed()))
    }

    /// Its rows, as batches if they are many.
    pub(crate) fn into_output(self) -> Result<Output> {
        Ok(match self.is_small() {
            true => Output::Rows(stream::iter(self.tail).map(Ok).boxed()),
            false => Output::Batches(stream::iter(self.into_batches()?).map(Ok).boxed()),
        })
    }

    pub(crate) fn into_batches(mut self) -> Result<Vec<RecordBatch>> {
        if !self.tail.is_empty() {
            self.compact()?;
        }
        Ok(self.batches)
    }
}
