//! The result of a routine's statement, row by row.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};

use super::variables::{Fields, Typed};
use crate::context::StatementContext;
use crate::error_mapping::sql_error;
use crate::exec::memory;
use crate::exec::rows::Output;
use crate::expr::{Row, value_at};
use crate::outcome::Outcome;
use crate::reply::Reply;

pub(super) struct Rows {
    /// `None` if the statement returns no rows.
    pub(super) columns: Option<Arc<[ColumnDescription]>>,
    /// The rows of a write that returns only a few. It then has no batches, and reserves no memory.
    few: std::vec::IntoIter<Row>,
    /// The schema of those rows.
    schema: Option<SchemaRef>,
    batches: BoxStream<'static, Result<RecordBatch, SqlError>>,
    /// The current batch, and its next row.
    current: Option<(RecordBatch, usize)>,
    /// How many rows it has returned so far, or else how many it has changed.
    pub(super) count: u64,
    /// How many rows all nodes would agree on, during a re-execution.
    pub(super) limit: u64,
    /// Keeps the rows that are held in memory within the limits.
    memory: Option<MemoryReservation>,
}

/// An empty reservation within the memory limits of one query.
pub(super) fn reservation(context: &StatementContext) -> MemoryReservation {
    let runtime =
        memory::limited(&context.resources().runtime, context.settings().max_query_memory());
    MemoryConsumer::new("routine").register(&runtime.memory_pool)
}

impl Rows {
    pub(super) fn of_reply(reply: Reply) -> Result<Self, SqlError> {
        Ok(match reply {
            Reply::Written { count, returned: None, .. } => {
                Self { count, ..Self::of(Outcome::Empty) }
            }
            Reply::Written { returned: Some((shape, rows)), .. } if rows.is_small() => {
                let few = rows.into_rows().collect::<Result<Vec<_>, _>>();
                let few = few.map_err(|error| sql_error(&error))?.into_iter();
                let (columns, schema) = (Some(shape.columns), Some(shape.schema));
                Self { columns, few, schema, ..Self::of(Outcome::Empty) }
            }
            other => Self::of(other.into_outcome()?),
        })
    }

    pub(super) fn of(outcome: Outcome) -> Self {
        let (columns, batches, count) = match outcome {
            // Callers ask again after the last row, which not every stream allows.
            Outcome::Rows { columns, batches, .. } => (Some(columns), batches.fuse().boxed(), None),
            Outcome::Done { tag } => (
                None,
                futures::stream::empty().boxed(),
                tag.rsplit(' ').next().and_then(|it| it.parse().ok()),
            ),
            _ => (None, futures::stream::empty().boxed(), None),
        };
        Self {
            columns,
            few: Vec::new().into_iter(),
            schema: None,
            batches,
            current: None,
            count: count.unwrap_or(0),
            limit: u64::MAX,
            memory: None,
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Fields>, SqlError> {
        let row = match self.few.next() {
            Some(row) => Some(row),
            None => self.next_of_batch().await?,
        };
        let (Some(row), Some(columns)) = (row, &self.columns) else { return Ok(None) };
        self.count += 1;
        if self.count > self.limit {
            return Err(not_deterministic());
        }
        let field = |(column, value): (&ColumnDescription, _)| {
            (column.name.clone(), Typed::new(column.pg_type, value))
        };
        Ok(Some(columns.iter().zip(row).map(field).collect()))
    }

    async fn next_of_batch(&mut self) -> Result<Option<Row>, SqlError> {
        while self.current.as_ref().is_none_or(|(batch, next)| *next == batch.num_rows()) {
            let Some(batch) = self.batches.try_next().await? else { return Ok(None) };
            self.current = Some((batch, 0));
        }
        let Some((batch, next)) = &mut self.current else { return Ok(None) };
        *next += 1;
        let row = batch.columns().iter().map(|values| value_at(values, *next - 1));
        row.collect::<Result<_, _>>().map(Some).map_err(|error| sql_error(&error))
    }

    /// A row of NULLs.
    pub(super) fn nulls(&self) -> Result<Fields, SqlError> {
        let columns = self.columns.as_deref().unwrap_or_default();
        columns.iter().map(|it| Ok((it.name.clone(), Typed::null(it.pg_type)?))).collect()
    }

    /// Runs the statement to its end, and returns the number of its rows.
    pub(super) async fn finish(mut self) -> Result<u64, SqlError> {
        self.count += self.few.len() as u64;
        self.count += self.current.map_or(0, |(batch, next)| (batch.num_rows() - next) as u64);
        while let Some(batch) = self.batches.try_next().await? {
            self.count += batch.num_rows() as u64;
        }
        if self.count > self.limit { Err(not_deterministic()) } else { Ok(self.count) }
    }

    /// Reads all rows ahead, because the transaction may end before the last one is used.
    pub(super) async fn hold(&mut self, context: &StatementContext) -> Result<(), SqlError> {
        // A lack of memory on one node must not change what a re-execution does.
        self.memory = (!context.is_deterministic()).then(|| reservation(context));
        if self.few.len() as u64 > self.limit {
            return Err(not_deterministic());
        }
        let (mut held, mut count) = (Vec::new(), 0);
        while let Some(batch) = self.batches.try_next().await? {
            count += batch.num_rows() as u64;
            if count > self.limit {
                return Err(not_deterministic());
            }
            if let Some(memory) = &self.memory {
                memory.try_grow(memory::size_of_rows(&batch)).map_err(|error| sql_error(&error))?;
            }
            held.push(Ok(batch));
        }
        self.batches = futures::stream::iter(held).boxed();
        Ok(())
    }

    /// All rows, of which none may have been read.
    pub(super) fn into_batches(self) -> BoxStream<'static, Result<RecordBatch, SqlError>> {
        let Some(schema) = self.schema else { return self.batches };
        let rows = Output::Rows(futures::stream::iter(self.few).map(Ok).boxed());
        rows.into_batches(&schema).map_err(|error| sql_error(&error)).boxed()
    }

    /// Refuses a statement that returns no rows.
    pub(super) fn of_query(self) -> Result<Self, SqlError> {
        match self.columns {
            Some(_) => Ok(self),
            None => Err(SqlError::new(
                SqlState::INVALID_CURSOR_DEFINITION,
                "cannot open a statement without rows as a cursor",
            )),
        }
    }
}
