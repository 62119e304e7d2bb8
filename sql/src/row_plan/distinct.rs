//! Removes duplicate rows in a row plan.

use std::collections::BTreeSet;

use datafusion::arrow::array::BooleanArray;
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::execution::memory_pool::MemoryReservation;
use futures::StreamExt;

use crate::exec::scan::operator::Batches;

/// About how much memory a remembered row takes beside its bytes.
const ROW_OVERHEAD: usize = 48;

/// Whether two values of a type are duplicates exactly if they have the same bytes.
pub(super) fn supports(of: &DataType) -> bool {
    use DataType::{Binary, Boolean, Date32, Decimal128, FixedSizeBinary, Timestamp, Utf8};
    of.is_integer()
        || matches!(
            of,
            Utf8 | Binary | FixedSizeBinary(_) | Boolean | Date32 | Timestamp(..) | Decimal128(..)
        )
}

/// The first of each set of equal rows.
pub(super) fn run(input: Batches, schema: &Schema, memory: MemoryReservation) -> Result<Batches> {
    let fields = schema.fields().iter().map(|field| SortField::new(field.data_type().clone()));
    let (converter, mut seen) = (RowConverter::new(fields.collect())?, BTreeSet::new());
    let only_new = move |batch: Result<RecordBatch>| {
        let (batch, mut bytes) = (batch?, 0);
        let rows = converter.convert_columns(batch.columns())?;
        let is_new = rows.iter().map(|row| {
            let is_new = seen.insert(Box::<[u8]>::from(row.data()));
            bytes += usize::from(is_new) * (row.data().len() + ROW_OVERHEAD);
            Some(is_new)
        });
        let is_new: BooleanArray = is_new.collect();
        memory.try_grow(bytes)?;
        Ok(filter_record_batch(&batch, &is_new)?)
    };
    let is_wanted = |batch: &Result<RecordBatch>| !matches!(batch, Ok(it) if it.num_rows() == 0);
    Ok(input.map(only_new).filter(move |batch| std::future::ready(is_wanted(batch))).boxed())
}
