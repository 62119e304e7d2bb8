//! Sorts the rows of a row plan, which are expected to be few.

use std::sync::Arc;

use datafusion::arrow::array::UInt64Array;
use datafusion::arrow::compute::{
    SortColumn, SortOptions, concat_batches, lexsort_to_indices, take_record_batch,
};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::Result;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::{self, SortExpr};
use datafusion::physical_expr::PhysicalSortExpr;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_sql_functions::arithmetic::checked::checked;
use meridian_truetime::Env;

use crate::compute_task;
use crate::exec::memory::size_of_rows;
use crate::exec::rows::nullable;
use crate::exec::scan::operator::Batches;
use crate::plan::Scope;

/// The most rows of a batch of the result.
const BATCH_ROWS: usize = 8_192;
/// A sort of more rows than that, or of more bytes than this, leaves the session's thread.
const INLINE_BYTES: usize = 4 << 20;

/// An ORDER BY, and how many rows are wanted. Equal rows keep their order.
#[derive(Clone, Debug)]
pub(super) struct Sort {
    pub(super) order: Arc<[PhysicalSortExpr]>,
    pub(super) fetch: Option<usize>,
}

impl Sort {
    pub(super) fn new(scope: &Scope, sort: &logical_expr::Sort) -> Option<Self> {
        let schema = Some(sort.input.schema()).filter(|it| !it.fields().is_empty())?;
        let key = |by: &SortExpr| {
            let expr = Some(&by.expr).filter(|it| !it.is_volatile())?;
            let expr = scope.physical_expression(expr, schema).and_then(checked).ok()?;
            let options = SortOptions { descending: !by.asc, nulls_first: by.nulls_first };
            Some(PhysicalSortExpr::new(expr, options))
        };
        Some(Self { order: sort.expr.iter().map(key).collect::<Option<_>>()?, fetch: sort.fetch })
    }

    pub(super) fn run(self, mut input: Batches, env: Env, memory: MemoryReservation) -> Batches {
        let mut sorter = Sorter { sort: self, held: Vec::new(), memory };
        let started = async move {
            let mut rows = 0;
            while let Some(batch) = input.try_next().await? {
                rows += batch.num_rows();
                sorter.add(batch)?;
                if rows > BATCH_ROWS || sorter.memory.size() > INLINE_BYTES {
                    let sorted = stream::once(sorter.add_all(input)).try_flatten();
                    return Ok(compute_task::stream(&env, sorted.boxed(), false));
                }
            }
            sorter.finish()
        };
        stream::once(started).try_flatten().boxed()
    }
}

/// One execution of a sort.
struct Sorter {
    sort: Sort,
    held: Vec<RecordBatch>,
    memory: MemoryReservation,
}

impl Sorter {
    /// With a limit, it keeps no more than twice as many rows as are wanted.
    fn add(&mut self, batch: RecordBatch) -> Result<()> {
        self.memory.try_grow(size_of_rows(&batch))?;
        self.held.push(batch);
        let rows = || self.held.iter().map(RecordBatch::num_rows).sum::<usize>();
        if self.held.len() > 1 && self.sort.fetch.is_some_and(|fetch| rows() / 2 > fetch) {
            self.held = Vec::from_iter(self.take_sorted()?);
        }
        Ok(())
    }

    async fn add_all(mut self, mut rest: Batches) -> Result<Batches> {
        while let Some(batch) = rest.try_next().await? {
            self.add(batch)?;
        }
        self.finish()
    }

    fn finish(mut self) -> Result<Batches> {
        let Some(sorted) = self.take_sorted()? else { return Ok(stream::empty().boxed()) };
        let (rows, memory) = (sorted.num_rows(), self.memory);
        let slices = (0..rows).step_by(BATCH_ROWS).map(move |start| {
            let _reserved = &memory;
            Ok(sorted.slice(start, BATCH_ROWS.min(rows - start)))
        });
        Ok(stream::iter(slices).boxed())
    }

    /// The first of the held rows, which the reservation covers in their place afterwards.
    fn take_sorted(&mut self) -> Result<Option<RecordBatch>> {
        let Some(first) = self.held.first() else { return Ok(None) };
        let schema = nullable(first.schema().fields());
        self.memory.try_grow(self.memory.size())?;
        let all = concat_batches(&schema, &std::mem::take(&mut self.held))?;
        let keys = self.sort.order.iter().map(|key| key.evaluate_to_sort_column(&all));
        let mut keys = keys.collect::<Result<Vec<_>>>()?;
        let positions = UInt64Array::from_iter_values(0..all.num_rows() as u64);
        keys.push(SortColumn { values: Arc::new(positions), options: None });
        let sorted = take_record_batch(&all, &lexsort_to_indices(&keys, self.sort.fetch)?)?;
        self.memory.try_resize(size_of_rows(&sorted))?;
        Ok(Some(sorted))
    }
}
