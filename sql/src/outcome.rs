//! The result of a statement.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::Schema;
use datafusion::arrow::record_batch::RecordBatch;
use futures::StreamExt;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use meridian_sql_types::{ColumnDescription, SqlError};

use crate::copy::CopyWriter;
use crate::error_mapping::sql_error;

/// The result of a statement.
pub enum Outcome {
    /// Rows, as they come. Dropping the stream stops the work.
    Rows {
        /// What the batches' columns are, in their order.
        columns: Arc<[ColumnDescription]>,
        /// The rows.
        batches: BoxStream<'static, Result<RecordBatch, SqlError>>,
        /// The command tag, to which the number of rows is appended if `counted`.
        tag: &'static str,
        /// Whether the tag ends with the number of rows.
        counted: bool,
    },
    /// The client is to send rows of so many columns: [`Session::copy`](crate::session::Session::copy).
    CopyIn {
        /// How many.
        columns: usize,
        /// In the binary format.
        binary: bool,
    },
    /// Rows for COPY ... TO STDOUT.
    CopyOut {
        /// What the batches' columns are, in their order.
        columns: Arc<[ColumnDescription]>,
        /// The rows.
        batches: BoxStream<'static, Result<RecordBatch, SqlError>>,
        /// How they are written.
        writer: CopyWriter,
    },
    /// Done, with the complete command tag.
    Done {
        /// For example `INSERT 0 3`.
        tag: String,
    },
    /// There was nothing to do.
    Empty,
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rows { columns, tag, .. } => {
                f.debug_struct("Rows").field("columns", columns).field("tag", tag).finish()
            }
            Self::CopyIn { columns, binary } => {
                f.debug_struct("CopyIn").field("columns", columns).field("binary", binary).finish()
            }
            Self::CopyOut { columns, .. } => {
                f.debug_struct("CopyOut").field("columns", columns).finish_non_exhaustive()
            }
            Self::Done { tag } => f.debug_struct("Done").field("tag", tag).finish(),
            Self::Empty => f.write_str("Empty"),
        }
    }
}

/// Whether a transaction block is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// Outside of a transaction block.
    Idle,
    /// Inside.
    InTransaction,
    /// Inside, after an error.
    Failed,
}

/// A result that is known already.
pub(crate) fn result_rows(
    columns: Vec<ColumnDescription>,
    arrays: Vec<ArrayRef>,
    tag: &'static str,
    counted: bool,
) -> Result<Outcome, SqlError> {
    let fields: Vec<_> =
        columns.iter().map(|column| column.pg_type.field(&column.name, true)).collect();
    let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)
        .map_err(|e| sql_error(&e.into()))?;
    let batches = futures::stream::iter([Ok(batch)]).boxed();
    Ok(Outcome::Rows { columns: columns.into(), batches, tag, counted })
}

impl Outcome {
    /// Converts the errors that come from its rows.
    pub(crate) fn map_errors(
        mut self,
        convert: impl Fn(SqlError) -> SqlError + Send + 'static,
    ) -> Self {
        if let Self::Rows { batches, .. } | Self::CopyOut { batches, .. } = &mut self {
            let rows = std::mem::replace(batches, futures::stream::empty().boxed());
            *batches = rows.map_err(convert).boxed();
        }
        self
    }
}
